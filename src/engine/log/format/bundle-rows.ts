/**
 * Stores bundles and single entries as rows of the `log` database (docs/design/storage.md). The up
 * to 255 entries after the last full bundle have one row each. A full bundle is one row, or several
 * if it exceeds the value limit: a value of exactly VALUE_BYTES_MAX bytes continues under the same
 * key plus one byte. All parts of a bundle form one key range.
 */
import { concatBytes, readU64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { LogId } from "../../base/ids.ts";
import { logKeys } from "../../store/keys.ts";
import { VALUE_BYTES_MAX } from "../../store/limits.ts";
import { BUNDLE_WIDTH, ENTRY_BYTES_MAX, entryAt, LENGTH_BYTES, putEntry } from "./entry.ts";

const RECORD_BYTES_MAX = LENGTH_BYTES + ENTRY_BYTES_MAX;
const PART_COUNT_MAX = Math.ceil((BUNDLE_WIDTH * RECORD_BYTES_MAX) / VALUE_BYTES_MAX);

const NO_BYTES = new Uint8Array(0);

const partKey = (log: LogId, n: number, part: number): Uint8Array =>
  part === 0 ? logKeys.bundle(log, n) : concatBytes(logKeys.bundle(log, n), Uint8Array.of(part));

/** The first row of full bundle n, or undefined. It is borrowed: valid until the next read, and read-only. */
export const peekBundle = (snap: Snapshot, log: LogId, n: number): Uint8Array | undefined =>
  snap.peek("log", logKeys.bundle(log, n));

export const hasContinuation = (row: Uint8Array): boolean => row.length === VALUE_BYTES_MAX;

/** Reads full entry bundle `n` into a new buffer, joining its rows if it has several. */
export function readBundle(snap: Snapshot, log: LogId, n: number): Uint8Array | undefined {
  const first = peekBundle(snap, log, n);
  if (first === undefined || !hasContinuation(first)) return first?.slice();
  return sliceBundleRows(snap, log, n, first, {
    from: 0,
    to: BUNDLE_WIDTH,
    bytesMax: Number.POSITIVE_INFINITY,
  });
}

/**
 * Copies entries `[from, to)` of a bundle that spans several rows. Entries beyond `bytesMax` may be
 * left out. The unused memory pages of the buffer are never touched, and cost nothing.
 */
export function sliceBundleRows(
  snap: Snapshot,
  log: LogId,
  n: number,
  first: Uint8Array,
  { from, to, bytesMax }: { readonly from: number; readonly to: number; readonly bytesMax: number },
): Uint8Array {
  const cut = new Uint8Array(Math.min(bytesMax + RECORD_BYTES_MAX, (to - from) * RECORD_BYTES_MAX));
  const offsets = [0];
  let next = 0;
  let rowAt = 0;
  // The previous row's last byte, since an entry's two-byte length may straddle two rows.
  let lastByte = 0;
  for (let count = 1, row: Uint8Array | undefined = first; row !== undefined; count++) {
    while (next + LENGTH_BYTES <= rowAt + row.length && offsets.length <= BUNDLE_WIDTH) {
      next +=
        LENGTH_BYTES + (row[next - rowAt] ?? lastByte) * 256 + (row[next - rowAt + 1] as number);
      offsets.push(next);
    }
    const start = offsets[from] ?? Number.POSITIVE_INFINITY;
    const end = Math.min(offsets[to] ?? Number.POSITIVE_INFINITY, start + cut.length);
    if (start < rowAt + row.length && end > rowAt)
      cut.set(row.subarray(Math.max(0, start - rowAt), end - rowAt), Math.max(0, rowAt - start));
    lastByte = row.at(-1) ?? 0;
    rowAt += row.length;
    row =
      hasContinuation(row) && count < PART_COUNT_MAX
        ? snap.peek("log", partKey(log, n, count))
        : undefined;
  }
  if (offsets.length !== BUNDLE_WIDTH + 1 || next !== rowAt)
    throw new EngineError(
      "STORE_CORRUPT",
      `bundle ${n}: its ${rowAt} bytes are not ${BUNDLE_WIDTH} entries`,
    );
  const ends = offsets.slice(from, to + 1).map((at) => at - (offsets[from] as number));
  return cut.subarray(
    0,
    ends.findLast((end) => end <= cut.length),
  );
}

export function putBundle(log: LogId, n: number, bundle: Uint8Array): Op[] {
  const ops: Op[] = [];
  for (let at = 0; at <= bundle.length; at += VALUE_BYTES_MAX)
    ops.push({
      op: "put",
      key: partKey(log, n, ops.length),
      value: bundle.subarray(at, at + VALUE_BYTES_MAX),
    });
  return ops;
}

/** Removes full bundles `[from, to)`. */
export const dropBundles = (log: LogId, from: number, to: number): Op => ({
  op: "delRange",
  key: logKeys.bundle(log, from),
  end: logKeys.bundle(log, to),
});

/** Deletes the rows of entries `[from, to)`, which are not yet part of a full bundle. */
export const dropEntryRows = (log: LogId, from: number, to: number): Op => ({
  op: "delRange",
  key: logKeys.tail(log, from),
  end: logKeys.tail(log, to),
});

/** A buffer that joins single-row entries into a bundle. The entries below `next` fill its first `used` bytes. */
export type BundleTail = { bytes: Uint8Array; used: number; next: number };

export const newBundleTail = (next: number): BundleTail => ({ bytes: NO_BYTES, used: 0, next });

/**
 * Appends the single-row entries below `to` to `tail`, up to the first missing one. Returns false if it
 * stops early, after more than `bytesMax`. It reserves `spareBytes`, so that 16 MiB are copied only
 * once.
 */
export function readTail(
  snap: Snapshot,
  log: LogId,
  tail: BundleTail,
  {
    to,
    bytesMax,
    spareBytes = 0,
  }: { readonly to: number; readonly bytesMax: number; readonly spareBytes?: number },
): boolean {
  const usedMax = tail.used + bytesMax;
  const rows = snap.range("log", logKeys.tail(log, tail.next), logKeys.tail(log, to), {
    isBorrowed: true,
  });
  for (const [key, entry] of rows) {
    if (readU64be(key, key.length - 8) !== tail.next) break;
    if (tail.used > usedMax) return false;
    if (entry.length > ENTRY_BYTES_MAX)
      throw new EngineError("STORE_CORRUPT", `entry ${tail.next} has ${entry.length} bytes`);
    const { bytes, used } = tail;
    if (used + LENGTH_BYTES + entry.length + spareBytes > bytes.length) {
      // Most bundles hold entries of equal length.
      const guess = (to - tail.next) * (LENGTH_BYTES + entry.length);
      tail.bytes = new Uint8Array(used + Math.max(used, guess) + spareBytes);
      if (used > 0) tail.bytes.set(bytes.subarray(0, used));
    }
    tail.used = putEntry(tail.bytes, used, entry);
    tail.next++;
  }
  return true;
}

/** Stores entries `[from, to)` as one row each. The bundle's first entry has index `start`. */
export function putEntryRows(
  log: LogId,
  bundle: Uint8Array,
  offsets: Uint32Array,
  range: { readonly start: number; readonly from: number; readonly to: number },
): Op[] {
  const ops: Op[] = [];
  for (let index = range.from; index < range.to; index++)
    ops.push({
      op: "put",
      key: logKeys.tail(log, index),
      value: entryAt(bundle, offsets, index - range.start),
    });
  return ops;
}
