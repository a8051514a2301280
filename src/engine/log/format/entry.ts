/**
 * Entry bundles (C2SP tlog-tiles): each entry is a big-endian uint16 length and its bytes, with no
 * other framing. The format is the same on the wire, on disk and over HTTP, so bundles join by
 * concatenation. Entries are never copied: offsets point into the bundle, and results are views of
 * it.
 */
import { joinBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";

/** The largest entry, limited by its two-byte length prefix. */
export const ENTRY_BYTES_MAX = 65_535;
/** The number of entries in a full bundle, which equals the hashes in a full tile. */
export const BUNDLE_WIDTH = 256;
/** The size of the length prefix before each entry in a bundle. */
export const LENGTH_BYTES = 2;
/** Cap on the initial offsets array, since an empty first entry says nothing about the others. */
const GUESS_COUNT_MAX = 16_384;

/** Encodes entries as a bundle. Throws LOG_ENTRY_TOO_LARGE. */
export function encodeBundle(entries: readonly Uint8Array[]): Uint8Array {
  let total = 0;
  for (const entry of entries) {
    if (entry.length > ENTRY_BYTES_MAX)
      throw new EngineError(
        "LOG_ENTRY_TOO_LARGE",
        `an entry of ${entry.length} bytes, at most ${ENTRY_BYTES_MAX}`,
      );
    total += LENGTH_BYTES + entry.length;
  }
  const bundle = new Uint8Array(total);
  let at = 0;
  for (const entry of entries) at = putEntry(bundle, at, entry);
  return bundle;
}

/** Writes an entry's record, and returns where it ends. */
export function putEntry(bundle: Uint8Array, at: number, entry: Uint8Array): number {
  bundle[at] = entry.length >> 8;
  bundle[at + 1] = entry.length;
  bundle.set(entry, at + LENGTH_BYTES);
  return at + LENGTH_BYTES + entry.length;
}

/** The end offset of the record at `at`. Throws LOG_ENCODING if it is truncated. */
function recordEnd(bundle: Uint8Array, at: number): number {
  const end =
    at + LENGTH_BYTES > bundle.length
      ? Number.POSITIVE_INFINITY
      : at + LENGTH_BYTES + (bundle[at] as number) * 256 + (bundle[at + 1] as number);
  if (end > bundle.length)
    throw new EngineError(
      "LOG_ENCODING",
      `bundle of ${bundle.length} bytes: the entry at byte ${at} is truncated`,
    );
  return end;
}

/** The number of entries. Throws LOG_ENCODING if the bytes are not a bundle. */
export function entryCountOf(bundle: Uint8Array): number {
  let count = 0;
  for (let at = 0; at < bundle.length; at = recordEnd(bundle, at)) count++;
  return count;
}

/**
 * The start of each record (length and bytes), followed by the bundle's length: count + 1 numbers.
 * Throws LOG_ENCODING.
 */
export function bundleOffsets(bundle: Uint8Array): Uint32Array {
  // most bundles hold entries of equal length, so estimate the count from the first
  const guess = bundle.length === 0 ? 0 : Math.ceil(bundle.length / recordEnd(bundle, 0));
  let offsets = new Uint32Array(1 + Math.min(guess, GUESS_COUNT_MAX));
  let count = 0;
  for (let at = 0; at < bundle.length;) {
    at = recordEnd(bundle, at);
    if (++count === offsets.length) offsets = larger(offsets);
    offsets[count] = at;
  }
  return count + 1 === offsets.length ? offsets : offsets.slice(0, count + 1);
}

function larger(offsets: Uint32Array): Uint32Array<ArrayBuffer> {
  const next = new Uint32Array(offsets.length * 2);
  next.set(offsets);
  return next;
}

/** A view of entry i, without its length. */
export function entryAt(bundle: Uint8Array, offsets: Uint32Array, i: number): Uint8Array {
  return bundle.subarray((offsets[i] as number) + LENGTH_BYTES, offsets[i + 1]);
}

/** A view of entries `[from, to)` as a bundle of their own. */
export function sliceBundle(
  bundle: Uint8Array,
  offsets: Uint32Array,
  range: { readonly from: number; readonly to: number },
): Uint8Array {
  return bundle.subarray(offsets[range.from], offsets[range.to]);
}

/** Concatenates bundles. Parts that follow each other in one buffer are not copied. */
export function joinBundles(parts: readonly Uint8Array[]): Uint8Array {
  const [first = new Uint8Array(0)] = parts;
  if (parts.length <= 1) return first;
  let bytes = 0;
  for (const part of parts) {
    if (part.byteOffset !== first.byteOffset + bytes || part.buffer !== first.buffer)
      return joinBytes(parts);
    bytes += part.length;
  }
  return new Uint8Array(first.buffer, first.byteOffset, bytes);
}
