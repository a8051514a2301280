/**
 * Records of the hash index: 10 bytes of a hash and a 6-byte index, big-endian, so they sort by
 * hash and then by index. 80 bits can collide, so every hit must be checked against the full hash.
 * Hot path: sorting and searching work on byte arrays, without an object per record.
 */
import { dataViewOf } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { HASH_BYTES, type Hash, type LogId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";

/** Selects an index: `i` maps a leaf hash to its log index, and `j` to a storage node's sequence number. */
export type IndexSpace = "i" | "j";
/** The hash at an index. Returns null or throws LOG_RANGE if there is none any more. */
export type FullHashAt = (index: number) => Hash | null;

/**
 * Maps hashes to indexes. Candidates that `fullHashAt` does not confirm are skipped: other hashes
 * with the same prefix, and records from a truncated end.
 */
export interface HashIndex {
  /**
   * For each hash, the index at which `fullHashAt` has it, or −1. A log has no duplicates; if it
   * did, either index could be returned.
   */
  find(
    snap: Snapshot,
    log: LogId,
    space: IndexSpace,
    hashes: Uint8Array,
    fullHashAt: FullHashAt,
  ): Float64Array;
  /**
   * Returns the writes that index `hashes` from `firstIndex` on. Call it at most once per batch.
   * `newCount` paces the run merges: it counts the hashes for which no merge work has been done yet.
   */
  insertOps(
    snap: Snapshot,
    log: LogId,
    space: IndexSpace,
    hashes: Uint8Array,
    firstIndex: number,
    newCount?: number,
  ): Op[];
}

export const RECORD_BYTES = 16;
const RECORD_WORDS = RECORD_BYTES / 4;
export const PREFIX_BYTES = 10;
const INDEX_LIMIT = 2 ** 48;

/** The first 6 bytes of a hash or index record, as a number. */
export const prefixHigh = (view: DataView, at: number): number =>
  view.getUint32(at) * 0x1_0000 + view.getUint16(at + 4);
export const prefixLow = (view: DataView, at: number): number => view.getUint32(at + 6);
const recordIndex = (view: DataView, at: number): number =>
  view.getUint16(at + 10) * 0x1_0000_0000 + view.getUint32(at + 12);

/** Unsorted records for hashes at indexes from `firstIndex` on. */
export function toIndexRecords(hashes: Uint8Array, firstIndex: number): Uint8Array {
  const count = hashes.length / HASH_BYTES;
  invariant(
    firstIndex >= 0 && firstIndex + count <= INDEX_LIMIT,
    `index ${firstIndex} + ${count} in 6 bytes`,
  );
  const records = new Uint8Array(count * RECORD_BYTES);
  const view = dataViewOf(records);
  const from = dataViewOf(hashes);
  for (let i = 0; i < count; i++) {
    for (let at = 0; at < PREFIX_BYTES; at += 4)
      view.setInt32(i * RECORD_BYTES + at, from.getInt32(i * HASH_BYTES + at));
    const upper = Math.floor((firstIndex + i) / 0x1_0000_0000);
    view.setUint16(i * RECORD_BYTES + 10, upper);
    view.setUint32(i * RECORD_BYTES + 12, firstIndex + i - upper * 0x1_0000_0000);
  }
  return records;
}

/** The radix sort covers the leading 32 bits, in digits of 11, 11 and 10 bits. */
const DIGIT_BITS = 11;
const DIGIT_MASK = (1 << DIGIT_BITS) - 1;
const digitStarts = new Uint32Array(1 << DIGIT_BITS);

/** Returns the indexes of `count` items, `stride` bytes apart, sorted by their first 4 bytes (stable radix sort). */
export function sortedByHash(view: DataView, count: number, stride: number): Uint32Array {
  const keys = new Int32Array(count);
  let items = new Uint32Array(count);
  for (let i = 0; i < count; i++) {
    keys[i] = view.getInt32(i * stride);
    items[i] = i;
  }
  let sorted = new Uint32Array(count);
  for (let shift = 0; shift < 32; shift += DIGIT_BITS) {
    sortByDigit(keys, items, sorted, shift);
    [items, sorted] = [sorted, items];
  }
  return items;
}

function sortByDigit(keys: Int32Array, from: Uint32Array, to: Uint32Array, shift: number): void {
  digitStarts.fill(0);
  for (let i = 0; i < keys.length; i++) {
    const digit = ((keys[i] as number) >>> shift) & DIGIT_MASK;
    digitStarts[digit] = (digitStarts[digit] as number) + 1;
  }
  for (let digit = 0, start = 0; digit <= DIGIT_MASK; digit++) {
    const count = digitStarts[digit] as number;
    digitStarts[digit] = start;
    start += count;
  }
  for (let i = 0; i < from.length; i++) {
    const item = from[i] as number;
    const digit = ((keys[item] as number) >>> shift) & DIGIT_MASK;
    const at = digitStarts[digit] as number;
    to[at] = item;
    digitStarts[digit] = at + 1;
  }
}

/** The records, sorted and without duplicates. */
export function sortRecords(records: Uint8Array): Uint8Array {
  const count = records.length / RECORD_BYTES;
  const order = sortedByHash(dataViewOf(records), count, RECORD_BYTES);
  const from = asInt32s(records);
  const sorted = new Int32Array(count * RECORD_WORDS);
  for (let i = 0; i < count; i++) copyRecord(from, order[i] as number, sorted, i);
  return withoutRepeats(insertionSort(new Uint8Array(sorted.buffer)));
}

/**
 * Records or hashes as 32-bit words, for copying and comparing. A view if they are word-aligned,
 * otherwise a copy. They are signed, since the runtime holds a larger integer as a float.
 */
export function asInt32s(records: Uint8Array): Int32Array {
  const aligned = records.byteOffset % 4 === 0 ? records : records.slice();
  return new Int32Array(aligned.buffer, aligned.byteOffset, aligned.length / 4);
}

export function copyRecord(
  from: Int32Array,
  fromRecord: number,
  to: Int32Array,
  toRecord: number,
): void {
  for (let word = 0; word < RECORD_WORDS; word++)
    to[toRecord * RECORD_WORDS + word] = from[fromRecord * RECORD_WORDS + word] as number;
}

/**
 * Finishes with an insertion sort. It is cheap, because only records with equal high bits can be
 * out of order.
 */
function insertionSort(records: Uint8Array): Uint8Array {
  const view = dataViewOf(records);
  for (let i = RECORD_BYTES; i < records.length; i += RECORD_BYTES) {
    for (
      let at = i;
      at > 0 && compareRecords(view, at - RECORD_BYTES, view, at) > 0;
      at -= RECORD_BYTES
    ) {
      const lower = records.slice(at, at + RECORD_BYTES);
      records.copyWithin(at, at - RECORD_BYTES, at);
      records.set(lower, at - RECORD_BYTES);
    }
  }
  return records;
}

function withoutRepeats(records: Uint8Array): Uint8Array {
  const view = dataViewOf(records);
  let end = Math.min(RECORD_BYTES, records.length);
  for (let at = end; at < records.length; at += RECORD_BYTES) {
    if (compareRecords(view, end - RECORD_BYTES, view, at) === 0) continue;
    if (at !== end) records.copyWithin(end, at, at + RECORD_BYTES);
    end += RECORD_BYTES;
  }
  return end === records.length ? records : records.slice(0, end);
}

export function compareRecords(a: DataView, aAt: number, b: DataView, bAt: number): number {
  return (
    prefixHigh(a, aAt) - prefixHigh(b, bAt) ||
    prefixLow(a, aAt) - prefixLow(b, bAt) ||
    recordIndex(a, aAt) - recordIndex(b, bAt)
  );
}

export const samePrefix = (a: DataView, aAt: number, b: DataView, bAt: number): boolean =>
  prefixHigh(a, aAt) === prefixHigh(b, bAt) && prefixLow(a, aAt) === prefixLow(b, bAt);

/** Byte offset of the first record whose prefix is not below the one at `hashAt` of `hash`. */
function lowerBound(records: DataView, hash: DataView, hashAt: number): number {
  const high = prefixHigh(hash, hashAt);
  const low = prefixLow(hash, hashAt);
  let from = 0;
  let to = records.byteLength / RECORD_BYTES;
  while (from < to) {
    const middle = (from + to) >>> 1;
    const difference =
      prefixHigh(records, middle * RECORD_BYTES) - high ||
      prefixLow(records, middle * RECORD_BYTES) - low;
    if (difference < 0) from = middle + 1;
    else to = middle;
  }
  return from * RECORD_BYTES;
}

/** The hashes being looked up, and their indexes once found; −1 until then. */
export type HashSearch = {
  readonly hashes: Uint8Array;
  readonly view: DataView;
  readonly fullHashAt: FullHashAt;
  readonly found: Float64Array;
};

export function newHashSearch(hashes: Uint8Array, fullHashAt: FullHashAt): HashSearch {
  return {
    hashes,
    view: dataViewOf(hashes),
    fullHashAt,
    found: new Float64Array(hashes.length / HASH_BYTES).fill(-1),
  };
}

/** Checks a candidate `index` against the full i-th hash of the search, and records it if they match. */
export function confirmHit(
  { hashes, fullHashAt, found }: HashSearch,
  i: number,
  index: number,
): boolean {
  const full = fullHash(fullHashAt, index);
  if (full === null) return false;
  for (let byte = 0; byte < HASH_BYTES; byte++)
    if (full[byte] !== hashes[i * HASH_BYTES + byte]) return false;
  found[i] = index;
  return true;
}

/** Returns the hash at an index, or null if that part of the log has since been truncated. */
function fullHash(fullHashAt: FullHashAt, index: number): Hash | null {
  try {
    return fullHashAt(index);
  } catch (error) {
    if (error instanceof EngineError && error.code === "LOG_RANGE") return null;
    throw error;
  }
}

/** Looks up hash i in sorted records. Every record with its prefix is a candidate. */
export function searchRecords(search: HashSearch, i: number, records: DataView): void {
  const hashAt = i * HASH_BYTES;
  for (
    let at = lowerBound(records, search.view, hashAt);
    at < records.byteLength;
    at += RECORD_BYTES
  )
    if (
      !samePrefix(records, at, search.view, hashAt) ||
      confirmHit(search, i, recordIndex(records, at))
    )
      return;
}
