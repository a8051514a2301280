/**
 * A mirror's table of blocks: kind, stamp and checksum in 16 bytes each, 256 blocks to a page.
 * Pages are loaded from `table.<extent>` on demand. A page that the journal has changed stays in
 * memory until a checkpoint stores it. On disk every entry carries a 16-bit check of its own,
 * because a page may be torn; an entry that fails it reads as unknown. Hot path.
 */
import { readU32be } from "../../base/bytes.ts";
import { DATA, HOLE, type Run, SUM_BYTES, UNKNOWN } from "../../wire/volume-messages.ts";
import type { BlockFiles } from "../host.ts";
import { compareStamps, NO_STAMP, type Stamp } from "../stamp.ts";

export const PAGE_BLOCKS = 256;
export const PAGES_PER_EXTENT = 1_024;
/** An extent is 1 GiB of the volume. */
export const EXTENT_BLOCKS = PAGE_BLOCKS * PAGES_PER_EXTENT;
export const EXTENTS_MAX = 8_192;
/** An entry is four little-endian words: checksum, epoch, low half of seq, high half with kind. */
export const ENTRY_WORDS = 4;
const PAGE_BYTES = PAGE_BLOCKS * ENTRY_WORDS * 4;
/** 16 MiB of unchanged pages, which describe 4 GiB of the volume. */
const CACHED_PAGES_MAX = 4_096;
const WORD = 2 ** 32;

export const sumAt = (words: Uint32Array, index: number): number =>
  words[index * ENTRY_WORDS] as number;
export const kindAt = (words: Uint32Array, index: number): number =>
  (words[index * ENTRY_WORDS + 3] as number) & 3;
const epochAt = (words: Uint32Array, index: number): number =>
  words[index * ENTRY_WORDS + 1] as number;
const seqAt = (words: Uint32Array, index: number): number =>
  ((words[index * ENTRY_WORDS + 3] as number) >>> 2) * WORD +
  (words[index * ENTRY_WORDS + 2] as number);
export const stampAt = (words: Uint32Array, index: number): Stamp => ({
  epoch: epochAt(words, index),
  seq: seqAt(words, index),
});
/** Positive if the entry is newer than the stamp. */
export const compareAt = (words: Uint32Array, index: number, stamp: Stamp): number =>
  epochAt(words, index) - stamp.epoch || seqAt(words, index) - stamp.seq;

export function setUnknown(words: Uint32Array, index: number): void {
  const at = index * ENTRY_WORDS + 3;
  words[at] = (words[at] as number) | UNKNOWN;
}

export type Page = {
  readonly words: Uint32Array;
  /** For each block, its offset in the journal, or 0 if the extent has it. Null: all are 0. */
  journalAt: Float64Array | null;
};
export type ExtentRow = { readonly number: number; top: Stamp; readonly stored: Uint8Array };

const BLANK: Page = { words: new Uint32Array(PAGE_BLOCKS * ENTRY_WORDS), journalAt: null };

export class BlockTable {
  /** Pages with blocks in the journal, by page number. */
  readonly dirty = new Map<number, Page>();
  readonly extents = new Map<number, ExtentRow>();
  private readonly cached = new Map<number, Page>();
  private readonly files: BlockFiles;
  private readonly folder: string;

  constructor(files: BlockFiles, folder: string, extents: readonly Readonly<ExtentRow>[]) {
    this.files = files;
    this.folder = folder;
    for (const row of extents) this.extents.set(row.number, { ...row });
  }

  /** The page that holds this block. Not to be changed. */
  pageOf(block: number): Page {
    const number = block >>> 8;
    const found = this.dirty.get(number) ?? this.cached.get(number);
    if (found !== undefined) return found;
    if (!this.isStored(number)) return BLANK;
    const page = { words: this.load(number), journalAt: null };
    this.cache(number, page);
    return page;
  }

  /**
   * Enters a run whose data starts at `journalAt`; the blocks follow each other there in steps of
   * `stepBytes`. Returns by how much the number of data blocks grew.
   */
  set(run: Run, journalAt: number, stepBytes: number): number {
    const { kind, first, count, epoch, seq, body } = run;
    const high = (Math.floor(seq / WORD) << 2) | kind;
    let grown = kind === DATA ? count : 0;
    for (let done = 0; done < count; ) {
      const { words, journalAt: offsets } = this.change(first + done, run);
      for (let index = (first + done) & 255; index < PAGE_BLOCKS && done < count; index++, done++) {
        if (kindAt(words, index) === DATA) grown--;
        const at = index * ENTRY_WORDS;
        words[at] = kind === DATA ? readU32be(body, done * SUM_BYTES) : 0;
        words[at + 1] = epoch;
        words[at + 2] = seq;
        words[at + 3] = high;
        offsets[index] = journalAt + done * stepBytes;
      }
    }
    return grown;
  }

  /**
   * The first block from `block` on whose page was ever written, or `end`.
   * With `after`, skips extents that have no newer stamp.
   */
  nextTouched(block: number, end: number, after: Stamp | null = null): number {
    let at = block;
    while (at < end) {
      const extent = this.extents.get(Math.floor(at / EXTENT_BLOCKS));
      if (extent === undefined || (after !== null && compareStamps(extent.top, after) <= 0))
        at = (Math.floor(at / EXTENT_BLOCKS) + 1) * EXTENT_BLOCKS;
      else if (this.dirty.has(at >>> 8) || this.isStored(at >>> 8)) return at;
      else at = ((at >>> 8) + 1) * PAGE_BLOCKS;
    }
    return end;
  }

  /**
   * Writes the entries of a dirty page whose journal records lie before `cut`. The other entries
   * keep what the disk has: their records may not be durable. Returns false if the disk is full.
   */
  store(number: number, page: Page, cut: number): boolean {
    const offsets = page.journalAt as Float64Array;
    const isPartial = offsets.some((offset) => offset >= cut);
    const words = page.words.slice();
    if (isPartial) {
      const before = this.isStored(number) ? this.load(number) : BLANK.words;
      for (let index = 0; index < PAGE_BLOCKS; index++) {
        if ((offsets[index] as number) < cut) continue;
        for (let at = index * ENTRY_WORDS; at < (index + 1) * ENTRY_WORDS; at++)
          words[at] = before[at] as number;
      }
    }
    for (let index = 0; index < PAGE_BLOCKS; index++) {
      const at = index * ENTRY_WORDS + 3;
      words[at] = (words[at] as number) | (checkOf(words, index, number) << 16);
    }
    if (!this.files.write(this.fileOf(number), offsetOf(number), new Uint8Array(words.buffer)))
      return false;
    const { stored } = this.extents.get(number >>> 10) as ExtentRow;
    const bit = number % PAGES_PER_EXTENT;
    stored[bit >>> 3] = (stored[bit >>> 3] as number) | (1 << (bit & 7));
    if (isPartial) page.journalAt = offsets.map((offset) => (offset < cut ? 0 : offset));
    else {
      page.journalAt = null;
      this.dirty.delete(number);
      this.cache(number, page);
    }
    return true;
  }

  fileOf(pageNumber: number): string {
    return `${this.folder}/table.${pageNumber >>> 10}`;
  }

  private change(block: number, stamp: Stamp): { words: Uint32Array; journalAt: Float64Array } {
    const number = block >>> 8;
    let extent = this.extents.get(number >>> 10);
    if (extent === undefined) {
      extent = {
        number: number >>> 10,
        top: NO_STAMP,
        stored: new Uint8Array(PAGES_PER_EXTENT / 8),
      };
      this.extents.set(extent.number, extent);
    }
    if (compareStamps(stamp, extent.top) > 0) extent.top = { epoch: stamp.epoch, seq: stamp.seq };
    let page = this.dirty.get(number);
    if (page === undefined) {
      const { words } = this.pageOf(block);
      page = {
        words: words === BLANK.words ? words.slice() : words,
        journalAt: new Float64Array(PAGE_BLOCKS),
      };
      this.cached.delete(number);
      this.dirty.set(number, page);
    }
    return page as { words: Uint32Array; journalAt: Float64Array };
  }

  private isStored(number: number): boolean {
    const bit = number % PAGES_PER_EXTENT;
    return ((this.extents.get(number >>> 10)?.stored[bit >>> 3] ?? 0) & (1 << (bit & 7))) !== 0;
  }

  private load(number: number): Uint32Array {
    const words = new Uint32Array(PAGE_BLOCKS * ENTRY_WORDS);
    this.files.read(
      this.fileOf(number),
      offsetOf(number),
      new Uint8Array(words.buffer),
      0,
      PAGE_BYTES,
    );
    for (let index = 0; index < PAGE_BLOCKS; index++) {
      const at = index * ENTRY_WORDS;
      const check = (words[at + 3] as number) >>> 16;
      words[at + 3] = (words[at + 3] as number) & 0xffff;
      if (check === checkOf(words, index, number)) continue;
      words.fill(HOLE, at, at + ENTRY_WORDS);
      setUnknown(words, index);
    }
    return words;
  }

  private cache(number: number, page: Page): void {
    if (this.cached.size >= CACHED_PAGES_MAX)
      this.cached.delete(this.cached.keys().next().value as number);
    this.cached.set(number, page);
  }
}

const offsetOf = (pageNumber: number): number => (pageNumber % PAGES_PER_EXTENT) * PAGE_BYTES;

/** Depends on the block number, and is never 0, so a zeroed sector does not read as holes. */
function checkOf(words: Uint32Array, index: number, pageNumber: number): number {
  let hash = pageNumber * PAGE_BLOCKS + index + 1;
  for (let at = index * ENTRY_WORDS; at < (index + 1) * ENTRY_WORDS; at++) {
    hash = Math.imul(hash ^ (words[at] as number), 0x9e3779b1);
    hash ^= hash >>> 15;
  }
  return Math.imul(hash, 0x85ebca77) >>> 16 || 1;
}
