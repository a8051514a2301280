/**
 * Stores bundles and single entries as rows of the `log` database (docs/design/storage.md). The up
 * to 255 entries after the last full bundle have one row each. A full bundle is one row, or several
 * if it exceeds the value limit: a value of exactly VALUE_BYTES_MAX bytes continues under the same
 * key plus one byte. All parts of a bundle form one key range.
 */
import { concatBytes, readU64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import type { LogId } from "../../base/ids.ts";
import { logKeys } from "../../store/keys.ts";
import { VALUE_BYTES_MAX } from "../../store/limits.ts";
import { BUNDLE_COUNT, bundleOf, ENTRY_BYTES_MAX, entryAt, LENGTH_BYTES } from "./entry.ts";

const PART_COUNT_MAX = Math.ceil(
  (BUNDLE_COUNT * (LENGTH_BYTES + ENTRY_BYTES_MAX)) / VALUE_BYTES_MAX,
);

const partKey = (log: LogId, n: number, part: number): Uint8Array =>
  part === 0 ? logKeys.bundle(log, n) : concatBytes(logKeys.bundle(log, n), Uint8Array.of(part));

/**
 * Full bundle n, or undefined. The bytes are borrowed: valid until the next read, and read-only.
 */
export function peekBundle(snap: Snapshot, log: LogId, n: number): Uint8Array | undefined {
  const first = snap.peek("log", logKeys.bundle(log, n));
  return first === undefined || first.length < VALUE_BYTES_MAX
    ? first
    : joinParts(snap, log, n, first);
}

/** A copy of full bundle n. */
export const readBundle = (snap: Snapshot, log: LogId, n: number): Uint8Array | undefined =>
  peekBundle(snap, log, n)?.slice();

/** Each part is copied once. The pages beyond the bundle's end are never touched, and cost nothing. */
function joinParts(snap: Snapshot, log: LogId, n: number, first: Uint8Array): Uint8Array {
  const bundle = new Uint8Array(PART_COUNT_MAX * VALUE_BYTES_MAX);
  let length = 0;
  let part: Uint8Array | undefined = first;
  for (let count = 1; part !== undefined; count++) {
    bundle.set(part, length);
    length += part.length;
    const isLast: boolean = part.length < VALUE_BYTES_MAX || count === PART_COUNT_MAX;
    part = isLast ? undefined : snap.peek("log", partKey(log, n, count));
  }
  return bundle.subarray(0, length);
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

/** Removes single entries `[from, to)`. */
export const dropTail = (log: LogId, from: number, to: number): Op => ({
  op: "delRange",
  key: logKeys.tail(log, from),
  end: logKeys.tail(log, to),
});

/** Single entries `[from, to)`, stopping at the first missing one. */
export function tailEntries(snap: Snapshot, log: LogId, from: number, to: number): Uint8Array[] {
  const entries: Uint8Array[] = [];
  for (const [key, entry] of snap.range("log", logKeys.tail(log, from), logKeys.tail(log, to))) {
    if (readU64be(key, key.length - 8) !== from + entries.length) break;
    entries.push(entry);
  }
  return entries;
}

/** The same as a bundle. */
export const readTail = (snap: Snapshot, log: LogId, from: number, to: number): Uint8Array =>
  bundleOf(tailEntries(snap, log, from, to));

/** Single entries `[from, to)` of a bundle whose first entry has index `start`. */
export function putTail(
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
