/**
 * A mirror's table of blocks. Pages (`table-page.ts`) are loaded on demand. A page that the journal
 * has changed stays in memory until a checkpoint stores it. Hot path.
 */

import { readU32be } from "../../base/bytes.ts";
import { invariant } from "../../base/invariant.ts";
import type { Files } from "../../host/files.ts";
import { type Task, whenAll } from "../../host/task.ts";
import { BLOCK_BYTES, type BlockRun, DATA, SUM_BYTES } from "../../wire/volume-messages.ts";
import type { BlockRange } from "../runs.ts";
import { compareStamps, NO_STAMP, type Stamp } from "../stamp.ts";
import type { MirrorBudget } from "./budget.ts";
import {
  addEntrySums,
  blankPage,
  ENTRY_WORDS,
  EXTENT_BLOCKS,
  EXTENTS_MAX,
  hasBit,
  kindAt,
  PAGE_BLOCKS,
  PAGES_PER_EXTENT,
  pageFileParts,
  pageNumberOf,
  setBit,
  type TablePage,
  takesSpace,
  U32_RANGE,
  verifyEntrySums,
} from "./table-page.ts";
import type { WriteQueue } from "./write-queue.ts";

/** A table page with changes in the journal. `backed` has a bit for each block whose slot has disk space. */
export type DirtyPage = TablePage & {
  journalAt: Float64Array;
  readonly journaled: Uint8Array;
  readonly backed: Uint8Array;
};
/** Metadata of 1 GiB of blocks: the newest transaction written there, and a bit per table page that is on disk. */
export type ExtentRow = { readonly number: number; top: Stamp; readonly stored: Uint8Array };
/** An extent's metadata in memory. `touched` has a bit for each table page that is on disk or dirty. */
type Extent = ExtentRow & { readonly touched: Uint8Array };

const BLANK = blankPage();
/** A pseudo-extent without blocks, whose `top` stores the mirror's position when it last dropped an extent. */
const FORGETTING_EXTENT = EXTENTS_MAX - 1;

export class BlockTable {
  /** Pages with blocks in the journal, by page number. */
  readonly dirty = new Map<number, DirtyPage>();
  readonly extents = new Map<number, Extent>(); // the extents that were written, by number
  /** The number of blocks for which the next checkpoint must allocate disk space. */
  pendingBlocks = 0;
  /** The number of trimmed blocks whose disk space the next checkpoint frees. */
  freedBlocks = 0;
  /** Whether each block has two alternating places (slots) on disk. Mirror format 1 uses only slot 0. */
  hasSlots = false;
  /** The pages whose blocks may still take disk space in their unused slot, least recently written first. */
  readonly spare = new Set<number>();
  /** For each extent dropped since the last resync began, the newest transaction that had written to it. */
  private readonly forgotten = new Map<number, Stamp>();
  private readonly budget: MirrorBudget;
  private readonly cached = new Map<number, TablePage>(); // clean pages by number, oldest first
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
  unplacedIn({ first, count }: BlockRange): number {
    let found = 0;
    for (let block = first; block < first + count; block++)
      if (!takesSpace(kindAt(this.pageOf(block).words, block & 255))) found++;
    return found;
  }

  /** Returns a page as the last checkpoint stored it, and leaves the cache as it is. */
  storedPage(number: number): TablePage {
    return this.isStored(number) ? this.load(number) : BLANK;
  }

  /** Returns the page that holds this block. The caller must not change it. */
  pageOf(block: number): TablePage {
    const number = pageNumberOf(block);
    const found = this.dirty.get(number) ?? this.cached.get(number);
    if (found !== undefined) return found;
    if (!this.isStored(number)) return BLANK;
    const page = this.load(number);
    this.cache(number, page);
    return page;
  }

  /** Whether the range's table pages are cached, so that `pageOf` would not wait for the disk. */
  isInCache({ first, count }: BlockRange): boolean {
    for (let number = pageNumberOf(first); number * PAGE_BLOCKS < first + count; number++) {
      if (this.dirty.has(number) || this.cached.has(number) || !this.isStored(number)) continue;
      const page = blankPage();
      for (const [at, bytes] of pageFileParts(number, page))
        if (this.files.readCached(this.fileOf(number), at, bytes, 0, bytes.length) === null)
          return false;
      verifyEntrySums(number, page);
      this.cache(number, page);
    }
    return true;
  }

  /** Brings the pages of a range into the kernel's cache. */
  *prefetch({ first, count }: BlockRange): Task {
    const unused = blankPage();
    for (
      let block = first;
      block < first + count;
      block = (pageNumberOf(block) + 1) * PAGE_BLOCKS
    ) {
      if (this.isInCache({ first: block, count: 1 })) continue;
      const file = this.fileOf(pageNumberOf(block));
      const parts = pageFileParts(pageNumberOf(block), unused);
      yield* whenAll(parts.map(([at, bytes]) => this.files.read(file, at, bytes)));
    }
  }

  /**
   * Updates the entries of a written block range, whose data is in `slot`, or else in the journal.
   * `journalAt` is the offset of that data, or of the record. Returns by how much the number of data
   * blocks grew.
   */
  set(run: BlockRun, journalAt: number, slot: number | null): number {
    const { kind, first, count, epoch, seq, body } = run;
    const high = (Math.floor(seq / U32_RANGE) << 2) | kind;
    const isJournaled = kind === DATA && slot === null;
    let grown = kind === DATA ? count : 0;
    for (let done = 0; done < count;) {
      const number = pageNumberOf(first + done);
      const page = this.change(first + done, run);
      const { words } = page;
      let leavesSpace = false;
      for (let index = (first + done) & 255; index < PAGE_BLOCKS && done < count; index++, done++) {
        if (kindAt(words, index) === DATA) grown--;
        this.count(page, index, -1);
        const at = index * ENTRY_WORDS;
        words[at] = kind === DATA ? readU32be(body, done * SUM_BYTES) : 0;
        words[at + 1] = epoch;
        words[at + 2] = seq;
        words[at + 3] = high;
        page.journalAt[index] = journalAt + (isJournaled ? done * BLOCK_BYTES : 0);
        setBit(page.journaled, index, isJournaled);
        if (slot !== null) leavesSpace = moveTo(page, index, slot, true) || leavesSpace;
        this.count(page, index, 1);
      }
      if (leavesSpace) this.addSpare(number);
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
      if (extent === undefined) at = this.nextExtent(at, end);
      else if (after !== null && compareStamps(extent.top, after) <= 0)
        at = (Math.floor(at / EXTENT_BLOCKS) + 1) * EXTENT_BLOCKS;
      else {
        const { number, touched } = extent;
        let page = pageNumberOf(at) % PAGES_PER_EXTENT;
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
  *store(number: number, page: DirtyPage, cut: number, writes: WriteQueue): Task<boolean> {
    const isNewer = (offset: number): boolean => offset >= cut;
    // The read of the stored page below must not wait for the disk.
    if (this.isStored(number) && page.journalAt.some(isNewer))
      for (const [at, bytes] of pageFileParts(number, blankPage()))
        if (this.files.readCached(this.fileOf(number), at, bytes, 0, bytes.length) === null)
          yield* this.files.read(this.fileOf(number), at, bytes);
    const stored = { ...page, words: page.words.slice(), slots: page.slots.slice() };
    if (page.journalAt.some(isNewer)) {
      const before = this.isStored(number) ? this.load(number) : BLANK;
      for (let index = 0; index < PAGE_BLOCKS; index++) {
        if (!isNewer(page.journalAt[index] as number)) continue;
        stored.slots[index] = before.slots[index] as number;
        for (let at = index * ENTRY_WORDS; at < (index + 1) * ENTRY_WORDS; at++)
          stored.words[at] = before.words[at] as number;
      }
    }
    addEntrySums(number, stored);
    const parts = pageFileParts(number, stored).slice(0, this.hasSlots ? 2 : 1);
    const written = parts.map(([at, bytes]) => writes.attempt(this.fileOf(number), at, bytes));
    yield* whenAll(written);
    if (!written.every((each) => each.result())) return false;
    const extent = this.extents.get(number >>> 10);
    invariant(extent !== undefined, "the table lists the extent of each dirty page");
    setBit(extent.stored, number % PAGES_PER_EXTENT, true);
    if (page.journalAt.some(isNewer)) {
      page.journalAt = page.journalAt.map((offset) => (isNewer(offset) ? offset : 0));
      for (let index = 0; index < PAGE_BLOCKS; index++)
        if (page.journalAt[index] === 0) setBit(page.journaled, index, false);
    } else {
      this.dirty.delete(number);
      this.budget.pageStored();
      if (this.dirty.size === 0) this.budget.dirtyTables--;
      this.cache(number, {
        words: page.words,
        slots: page.slots,
        journalAt: null,
        journaled: null,
      });
    }
    return true;
  }

  /** Records that a checkpoint has allocated or freed the space of a range in a slot. */
  placed(page: DirtyPage, { first, count }: BlockRange, slot: number, isBacked: boolean): void {
    for (let index = first & 255; index < (first & 255) + count; index++) {
      this.count(page, index, -1);
      if (moveTo(page, index, slot, isBacked)) this.addSpare(pageNumberOf(first));
      this.count(page, index, 1);
    }
  }

  /** Drops an extent, as if it had never been written. Returns false if it has a dirty page. */
  forget(extent: number, prefix: Stamp): boolean {
    const pages = Array.from(
      { length: PAGES_PER_EXTENT },
      (_, at) => extent * PAGES_PER_EXTENT + at,
    );
    if (pages.some((number) => this.dirty.has(number))) return false;
    for (const number of pages) {
      this.uncache(number);
      this.dropSpare(number);
    }
    this.forgotten.set(extent, this.extents.get(extent)?.top ?? NO_STAMP);
    this.extents.delete(extent);
    const none = new Uint8Array(PAGES_PER_EXTENT / 8);
    const row = { number: FORGETTING_EXTENT, top: prefix, stored: none, touched: none.slice() };
    this.extents.set(FORGETTING_EXTENT, row);
    return true;
  }

  /** The mirror's position when it last dropped an extent. A partial resync cannot start before it. */
  get forgottenAt(): Stamp {
    return this.extents.get(FORGETTING_EXTENT)?.top ?? NO_STAMP;
  }

  /** Clears the record of dropped extents for a resync. A full resync also resets `forgottenAt`. */
  beginResync(isWhole: boolean): void {
    this.forgotten.clear();
    if (isWhole) this.extents.delete(FORGETTING_EXTENT);
  }

  /** Whether a late resync copy is older than the trims of a dropped extent, and so must not be written. */
  isOutdated(run: BlockRun): boolean {
    const top = this.forgotten.get(Math.floor(run.first / EXTENT_BLOCKS));
    return top !== undefined && takesSpace(run.kind) && compareStamps(run, top) <= 0;
  }

  addSpare(pageNumber: number): void {
    this.dropSpare(pageNumber);
    this.spare.add(pageNumber);
    this.budget.sparePages++;
  }

  dropSpare(pageNumber: number): void {
    if (this.spare.delete(pageNumber)) this.budget.sparePages--;
  }

  /** Evicts the page that has been cached the longest. */
  evict(): void {
    const [oldest] = this.cached.keys();
    invariant(oldest !== undefined, "only a table that caches a page is asked to evict one");
    this.uncache(oldest);
  }

  fileOf(pageNumber: number): string {
    return `${this.folder}/table.${pageNumber >>> 10}`;
  }

  /** The start of the first extent after this block's that may have been written, or `end`. */
  private nextExtent(block: number, end: number): number {
    const after = Math.floor(block / EXTENT_BLOCKS) + 1;
    const last = Math.min(end / EXTENT_BLOCKS, after + this.extents.size);
    for (let number = after; number < last; number++)
      if (this.extents.has(number)) return number * EXTENT_BLOCKS;
    let next = end;
    // For a long gap, scanning the list of extents is faster.
    if (last * EXTENT_BLOCKS < end)
      for (const number of this.extents.keys())
        if (number >= after) next = Math.min(next, number * EXTENT_BLOCKS);
    return next;
  }

  /** Adds a block to the space that the next checkpoint takes or frees, or with -1 takes it out. */
  private count({ words, backed }: DirtyPage, index: number, sign: number): void {
    const needsSpace = takesSpace(kindAt(words, index));
    if (needsSpace === hasBit(backed, index)) return;
    if (!needsSpace) this.freedBlocks += sign;
    else {
      this.pendingBlocks += sign;
      this.budget.pendingBlocks += sign;
    }
  }

  private change(block: number, stamp: Stamp): DirtyPage {
    const number = pageNumberOf(block);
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
      const found = this.pageOf(block);
      const { words, slots } = found === BLANK ? blankPage() : found;
      page = {
        words,
        slots,
        journalAt: new Float64Array(PAGE_BLOCKS),
        journaled: new Uint8Array(PAGE_BLOCKS / 8),
        backed: new Uint8Array(PAGE_BLOCKS / 8),
      };
      for (let index = 0; found !== BLANK && index < PAGE_BLOCKS; index++)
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

  private load(number: number): TablePage {
    const page = blankPage();
    for (const [at, bytes] of pageFileParts(number, page))
      this.files.readNow(this.fileOf(number), at, bytes, 0, bytes.length);
    verifyEntrySums(number, page);
    return page;
  }

  private cache(number: number, page: TablePage): void {
    this.budget.makeCacheRoom();
    this.cached.set(number, page);
    this.budget.cachedPages++;
  }

  private uncache(number: number): void {
    if (this.cached.delete(number)) this.budget.cachedPages--;
  }
}

/** Moves a block to a slot, and returns whether its other slot still takes space. */
function moveTo(
  { slots, backed }: DirtyPage,
  index: number,
  slot: number,
  isBacked: boolean,
): boolean {
  const leavesSpace = slots[index] !== slot && hasBit(backed, index);
  slots[index] = slot;
  setBit(backed, index, isBacked);
  return leavesSpace;
}
