/**
 * An insertion-ordered set of leaf hashes, for finding duplicates within a batch. It uses open
 * addressing on the hashes' first bytes, in typed arrays: plain data, without an object or string
 * per entry (hot path of the storage role and the queue handler). Each hash has its own probe step,
 * because a few million tries would let a client craft neighbouring hashes and force linear scans.
 */
import { asInt32s } from "../format/hash-record.ts";

export type HashTable = {
  count: number;
  /** The hashes, with a capacity of `slots.length / 2`. The first `count` are in use. */
  hashes: Uint8Array;
  /** Each slot has a hash's number plus one, or 0. Invariant: 2^n slots, at most half used. */
  slots: Int32Array;
};

const SLOTS_MIN = 64;

export const emptyTable = (countHint = 0): HashTable => {
  let slots = SLOTS_MIN;
  while (slots < countHint * 2) slots *= 2;
  return { count: 0, hashes: new Uint8Array(slots * 16), slots: new Int32Array(slots) };
};

/** Returns a view of the table's hashes, in insertion order. */
export const tableHashes = (table: HashTable): Uint8Array =>
  table.hashes.subarray(0, table.count * 32);

/** Returns the insertion index of the hash at offset `at` of `from`, or -1 if it is not in the table. */
export function tableFind(table: HashTable, from: Uint8Array, at: number): number {
  return (table.slots[slotOf(table, from, at)] as number) - 1;
}

/** Adds the hash at offset `at` of `from` unless it is present, and returns its insertion index. */
export function tableAdd(table: HashTable, from: Uint8Array, at: number): number {
  if (table.count * 2 >= table.slots.length) grow(table);
  const slot = slotOf(table, from, at);
  const known = table.slots[slot] as number;
  if (known !== 0) return known - 1;
  for (let i = 0; i < 32; i++) table.hashes[table.count * 32 + i] = from[at + i] as number;
  table.slots[slot] = ++table.count;
  return table.count - 1;
}

/** The slot that holds this hash, or the free one where it belongs. */
function slotOf(table: HashTable, from: Uint8Array, at: number): number {
  const mask = table.slots.length - 1;
  const step =
    ((from[at + 4] as number) << 16) |
    ((from[at + 5] as number) << 8) |
    (from[at + 6] as number) |
    1; // an odd stride visits every slot
  let slot =
    (((from[at] as number) << 24) |
      ((from[at + 1] as number) << 16) |
      ((from[at + 2] as number) << 8) |
      (from[at + 3] as number)) &
    mask;
  for (;;) {
    const number = table.slots[slot] as number;
    if (number === 0 || isSameHashAt(table.hashes, (number - 1) * 32, from, at)) return slot;
    slot = (slot + step) & mask;
  }
}

/** Whether two 32-byte hashes inside larger arrays are equal. */
export function isSameHashAt(a: Uint8Array, aAt: number, b: Uint8Array, bAt: number): boolean {
  for (let i = 0; i < 32; i++) if (a[aAt + i] !== b[bAt + i]) return false;
  return true;
}

function grow(table: HashTable): void {
  const larger = new Uint8Array(table.hashes.length * 2);
  larger.set(tableHashes(table));
  table.hashes = larger;
  table.slots = new Int32Array(table.slots.length * 2);
  for (let i = 0; i < table.count; i++) table.slots[slotOf(table, larger, i * 32)] = i + 1;
}

/** A copy of the chosen hashes, in order. */
export function pickHashes(hashes: Uint8Array, chosen: readonly number[]): Uint8Array {
  const first = chosen[0] ?? 0;
  if (chosen.every((number, i) => number === first + i))
    return hashes.slice(first * 32, (first + chosen.length) * 32);
  const words = asInt32s(hashes);
  const picked = new Int32Array(chosen.length * 8);
  for (let i = 0; i < chosen.length; i++)
    for (let word = 0; word < 8; word++)
      picked[i * 8 + word] = words[(chosen[i] as number) * 8 + word] as number;
  return new Uint8Array(picked.buffer);
}
