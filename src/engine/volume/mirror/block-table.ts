/**
 * A mirror's table of blocks: kind, stamp and checksum in 16 bytes each, 256 blocks to a page.
 * Pages are loaded from `table.<extent>` on demand. A page that the journal has changed stays in
 * memory until a checkpoint stores it. On disk every entry carries a 16-bit check of its own,
 * because a page may be torn; an entry that fails it reads as unknown. Hot path.
 */
import { readU32be } from "../../base/bytes.ts";
import type { Files } from "../../host/files.ts";
import { DATA, HOLE, type Run, SUM_BYTES, UNKNOWN, ZERO } from "../../wire/volume-messages.ts";
import type { Range } from "../runs.ts";
import { compareStamps, NO_STAMP, type Stamp } from "../stamp.ts";
import type { MirrorBudget } from "./budget.ts";

export const PAGE_BLOCKS = 256;
export const PAGES_PER_EXTENT = 1_024;
/** An extent is 1 GiB of the volume. */
export const EXTENT_BLOCKS = PAGE_BLOCKS * PAGES_PER_EXTENT;
export const EXTENTS_MAX = 8_192;
/** An entry is four little-endian words: checksum, epoch, low half of seq, high half with kind. */
export const ENTRY_WORDS = 4;
const PAGE_BYTES = PAGE_BLOCKS * ENTRY_WORDS * 4;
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

/** Whether a block of this kind has space in its extent. Zeros are provisioned, and holes are not. */
export const takesSpace = (kind: number): boolean => kind === DATA || kind === ZERO;

export const hasBit = (bits: Uint8Array, bit: number): boolean =>
  ((bits[bit >>> 3] as number) & (1 << (bit & 7))) !== 0;

function setBit(bits: Uint8Array, bit: number, isSet: boolean): void {
  const [byte, mask] = [bits[bit >>> 3] as number, 1 << (bit & 7)];
  bits[bit >>> 3] = isSet ? byte | mask : byte & ~mask;
}

export function setUnknown(words: Uint32Array, index: number): void {
  const at = index * ENTRY_WORDS + 3;
  words[at] = (words[at] as number) | UNKNOWN;
}

export type Page = {
  readonly words: Uint32Array;
  /** For each block, its offset in the journal, or 0 if the extent has it. Null: all are 0. */
  journalAt: Float64Array | null;
};
/** `backed` has a bit for each block that has space in its extent now. */
export type DirtyPage = {
  readonly words: Uint32Array;
  journalAt: Float64Array;
  readonly backed: Uint8Array;
};
export type ExtentRow = { readonly number: number; top: Stamp; readonly stored: Uint8Array };
/** `touched` has a bit for each page that is stored or dirty. */
type Extent = ExtentRow & { readonly touched: Uint8Array };

const BLANK: Page = { words: new Uint32Array(PAGE_BLOCKS * ENTRY_WORDS), journalAt: null };

export class BlockTable {
  /** Pages with blocks in the journal, by page number. */
  readonly dirty = new Map<number, DirtyPage>();
  readonly extents = new Map<number, Extent>();
  /** Blocks that the next checkpoint gives space to, and blocks whose space it frees. */
  owedBlocks = 0;
  freedBlocks = 0;
  private readonly budget: MirrorBudget;
  private readonly cached = new Map<number, Page>();
  private readonly files: Files;
  private readonly folder: string;

  constructor(
    files: Files,
    budget: MirrorBudget,
    folder: string,
    extents: readonly Readonly<ExtentRow>[],
  ) {
    this.files = files;
    this.folder = folder;
    this.budget = budget;
    for (const row of extents)
      this.extents.set(row.number, { ...row, touched: Uint8Array.from(row.stored) });
    budget.add(folder, this);
  }

  get cachedCount(): number {
    return this.cached.size;
  }

  /** The blocks of a range that would need more space if they were written. */
  unplacedIn({ first, count }: Range): number {
    let found = 0;
    for (let block = first; block < first + count; block++)
      if (!takesSpace(kindAt(this.pageOf(block).words, block & 255))) found++;
    return found;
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
      const { words, journalAt: offsets, backed } = this.change(first + done, run);
      for (let index = (first + done) & 255; index < PAGE_BLOCKS && done < count; index++, done++) {
        const before = kindAt(words, index);
        if (before === DATA) grown--;
        if (takesSpace(before) !== takesSpace(kind)) {
          if (hasBit(backed, index)) this.freedBlocks += takesSpace(kind) ? -1 : 1;
          else this.owe(takesSpace(kind) ? 1 : -1);
        }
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
      else {
        const { number, touched } = extent;
        let page = (at >>> 8) % PAGES_PER_EXTENT;
        if (hasBit(touched, page)) return at;
        while (page < PAGES_PER_EXTENT && !hasBit(touched, page))
          page = touched[page >>> 3] === 0 ? (page | 7) + 1 : page + 1;
        at = number * EXTENT_BLOCKS + page * PAGE_BLOCKS;
      }
    }
    return end;
  }

  /**
   * Writes the entries of a dirty page whose journal records lie before `cut`. The other entries
   * keep what the disk has: their records may not be durable. Returns false if the disk is full.
   */
  store(number: number, page: DirtyPage, cut: number): boolean {
    const offsets = page.journalAt;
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
    if (!this.files.writeNow(this.fileOf(number), offsetOf(number), new Uint8Array(words.buffer)))
      return false;
    setBit((this.extents.get(number >>> 10) as Extent).stored, number % PAGES_PER_EXTENT, true);
    if (isPartial) page.journalAt = offsets.map((offset) => (offset < cut ? 0 : offset));
    else {
      this.dirty.delete(number);
      this.budget.pageStored();
      if (this.dirty.size === 0) this.budget.dirtyTables--;
      this.cache(number, { words: page.words, journalAt: null });
    }
    return true;
  }

  /** A checkpoint has given the blocks `[from, to)` of a page their space, or has freed it. */
  placed({ words, backed }: DirtyPage, from: number, to: number): void {
    for (let index = from; index < to; index++) {
      const isBacked = takesSpace(kindAt(words, index));
      if (isBacked === hasBit(backed, index)) continue;
      setBit(backed, index, isBacked);
      if (isBacked) this.owe(-1);
      else this.freedBlocks--;
    }
  }

  /** Forgets the page that has been cached the longest. */
  evict(): void {
    this.uncache(this.cached.keys().next().value as number);
  }

  fileOf(pageNumber: number): string {
    return `${this.folder}/table.${pageNumber >>> 10}`;
  }

  private owe(blocks: number): void {
    this.owedBlocks += blocks;
    this.budget.owedBlocks += blocks;
  }

  private change(block: number, stamp: Stamp): DirtyPage {
    const number = block >>> 8;
    let extent = this.extents.get(number >>> 10);
    if (extent === undefined) {
      extent = {
        number: number >>> 10,
        top: NO_STAMP,
        stored: new Uint8Array(PAGES_PER_EXTENT / 8),
        touched: new Uint8Array(PAGES_PER_EXTENT / 8),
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
        backed: new Uint8Array(PAGE_BLOCKS / 8),
      };
      for (let index = 0; words !== BLANK.words && index < PAGE_BLOCKS; index++)
        if (takesSpace(kindAt(words, index))) setBit(page.backed, index, true);
      this.uncache(number);
      if (this.dirty.size === 0) this.budget.dirtyTables++;
      this.dirty.set(number, page);
      this.budget.dirtyPages++;
      setBit(extent.touched, number % PAGES_PER_EXTENT, true);
    }
    return page;
  }

  private isStored(number: number): boolean {
    const extent = this.extents.get(number >>> 10);
    return extent !== undefined && hasBit(extent.stored, number % PAGES_PER_EXTENT);
  }

  private load(number: number): Uint32Array {
    const words = new Uint32Array(PAGE_BLOCKS * ENTRY_WORDS);
    this.files.readNow(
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
    this.budget.makeCacheRoom();
    this.cached.set(number, page);
    this.budget.cachedPages++;
  }

  private uncache(number: number): void {
    if (this.cached.delete(number)) this.budget.cachedPages--;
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
