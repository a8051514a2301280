/**
 * One page of a mirror's block table: kind, stamp and checksum of 256 blocks in 16 bytes each, and
 * for each block one byte that names the slot which holds its data. In `table.<extent>` the
 * entries of all pages come first, and their slots after them. Format 1 has no slots, so they read
 * as 0. A page may be torn, so every stored entry carries a 16-bit check of its own; an entry that
 * fails it reads as unknown. A wrong slot fails the block's checksum. Hot path.
 */
import { END_BLOCK } from "../../wire/volume-layers.ts";
import { DATA, HOLE, UNKNOWN, ZERO } from "../../wire/volume-messages.ts";
import type { Stamp } from "../stamp.ts";

export const PAGE_BLOCKS = 256;
export const PAGES_PER_EXTENT = 1_024;
/** An extent is 1 GiB of the volume. */
export const EXTENT_BLOCKS = PAGE_BLOCKS * PAGES_PER_EXTENT;
export const EXTENTS_MAX = END_BLOCK / EXTENT_BLOCKS;
/** An entry is four little-endian words: checksum, epoch, low half of seq, high half with kind. */
export const ENTRY_WORDS = 4;
const PAGE_BYTES = PAGE_BLOCKS * ENTRY_WORDS * 4;
export const U32_RANGE = 2 ** 32;

export const pageNumberOf = (block: number): number => Math.floor(block / PAGE_BLOCKS);

export const sumAt = (words: Uint32Array, index: number): number =>
  words[index * ENTRY_WORDS] as number;
export const kindAt = (words: Uint32Array, index: number): number =>
  (words[index * ENTRY_WORDS + 3] as number) & 3;
const epochAt = (words: Uint32Array, index: number): number =>
  words[index * ENTRY_WORDS + 1] as number;
const seqAt = (words: Uint32Array, index: number): number =>
  ((words[index * ENTRY_WORDS + 3] as number) >>> 2) * U32_RANGE +
  (words[index * ENTRY_WORDS + 2] as number);
export const stampAt = (words: Uint32Array, index: number): Stamp => ({
  epoch: epochAt(words, index),
  seq: seqAt(words, index),
});
/** Compares the transaction that last wrote a block with `stamp`. Positive if the block is newer. */
export const compareAt = (words: Uint32Array, index: number, stamp: Stamp): number =>
  epochAt(words, index) - stamp.epoch || seqAt(words, index) - stamp.seq;

/** Whether a block of this kind has space in its extent. Zeros are provisioned, and holes are not. */
export const takesSpace = (kind: number): boolean => kind === DATA || kind === ZERO;

export const hasBit = (bits: Uint8Array, bit: number): boolean =>
  ((bits[bit >>> 3] as number) & (1 << (bit & 7))) !== 0;

export function setBit(bits: Uint8Array, bit: number, isSet: boolean): void {
  const byte = bits[bit >>> 3] as number;
  const mask = 1 << (bit & 7);
  bits[bit >>> 3] = isSet ? byte | mask : byte & ~mask;
}

/** Sets the transaction ID and kind in a block's table entry, but not its checksum. */
export function setEntry(words: Uint32Array, index: number, run: Stamp & { kind: number }): void {
  const at = index * ENTRY_WORDS;
  words[at + 1] = run.epoch;
  words[at + 2] = run.seq;
  words[at + 3] = (Math.floor(run.seq / U32_RANGE) << 2) | run.kind;
}

export function setUnknown(words: Uint32Array, index: number): void {
  const at = index * ENTRY_WORDS + 3;
  words[at] = (words[at] as number) | UNKNOWN;
}

export type TablePage = {
  readonly words: Uint32Array; // the entries, `ENTRY_WORDS` for each block
  readonly slots: Uint8Array; // each block's slot, 0 or 1
  /** For each block, where the journal has its last change, or 0 if it has none. Null: all are 0. */
  journalAt: Float64Array | null;
  /** A bit for each block whose last change left its data in the journal. */
  readonly journaled: Uint8Array | null;
};

export const blankPage = (): TablePage => ({
  words: new Uint32Array(PAGE_BLOCKS * ENTRY_WORDS),
  slots: new Uint8Array(PAGE_BLOCKS),
  journalAt: null,
  journaled: null,
});

/** Returns the file offset and buffer of each of a table page's two parts: its entries, and its slot numbers. */
export function pageFileParts(
  number: number,
  { words, slots }: TablePage,
): [at: number, Uint8Array][] {
  const index = number % PAGES_PER_EXTENT;
  return [
    [index * PAGE_BYTES, new Uint8Array(words.buffer)],
    [PAGES_PER_EXTENT * PAGE_BYTES + index * PAGE_BLOCKS, slots],
  ];
}

/** Adds a 16-bit checksum to each entry of a table page, in place, before the page is written to disk. */
export function addEntrySums(number: number, { words }: TablePage): void {
  for (let index = 0; index < PAGE_BLOCKS; index++) {
    const at = index * ENTRY_WORDS + 3;
    words[at] = (words[at] as number) | (checkOf(words, index, number) << 16);
  }
}

export function verifyEntrySums(number: number, { words, slots }: TablePage): void {
  for (let index = 0; index < PAGE_BLOCKS; index++) {
    const at = index * ENTRY_WORDS;
    const check = (words[at + 3] as number) >>> 16;
    words[at + 3] = (words[at + 3] as number) & 0xffff;
    slots[index] = (slots[index] as number) & 1;
    if (check === checkOf(words, index, number)) continue;
    words.fill(HOLE, at, at + ENTRY_WORDS);
    setUnknown(words, index);
  }
}

/** Computes an entry's checksum. It covers the block number and is never 0, so a zeroed sector counts as damage. */
function checkOf(words: Uint32Array, index: number, pageNumber: number): number {
  let hash = pageNumber * PAGE_BLOCKS + index + 1;
  for (let at = index * ENTRY_WORDS; at < (index + 1) * ENTRY_WORDS; at++) {
    hash = Math.imul(hash ^ (words[at] as number), 0x9e3779b1);
    hash ^= hash >>> 15;
  }
  return Math.imul(hash, 0x85ebca77) >>> 16 || 1;
}
