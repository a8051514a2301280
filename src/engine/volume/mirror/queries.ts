/**
 * What a mirror answers about its blocks: their data with stamps, their kinds, their table
 * entries, and which of them changed. Each answer is bounded, and the caller asks again for more.
 */
import { writeU32be } from "../../base/bytes.ts";
import type { Task } from "../../host/task.ts";
import { END_BLOCK } from "../../wire/volume-layers.ts";
import {
  BLOCK_BYTES,
  type BlockRun,
  bodyBytes,
  DATA,
  HOLE,
  ITEMS_MAX,
  NO_BODY,
  SUM_BYTES,
  UNKNOWN,
} from "../../wire/volume-messages.ts";
import {
  addBlock,
  addExtent,
  type BlockRange,
  contentHashOf,
  dataOffset,
  type Extent,
  sliceRun,
} from "../runs.ts";
import type { Stamp } from "../stamp.ts";
import type { BlockStore } from "./store.ts";
import {
  compareAt,
  ENTRY_WORDS,
  kindAt,
  PAGE_BLOCKS,
  pageNumberOf,
  setUnknown,
  stampAt,
  sumAt,
} from "./table-page.ts";

/** The most block table pages that one query examines: 256 MiB of the volume. */
const PAGES_MAX = 256;

const pageEnd = (block: number, end: number): number =>
  Math.min(end, (pageNumberOf(block) + 1) * PAGE_BLOCKS);

/** Brings the table pages that one answer from `first` on will look at into the page cache. */
export function* prefetchTable(
  { table }: BlockStore,
  first: number,
  after: Stamp | null,
  end = END_BLOCK,
): Task {
  let block = table.nextTouched(first, end, after);
  for (let pages = 0; block < end && pages < PAGES_MAX; pages++) {
    yield* table.prefetch({ first: block, count: 1 });
    block = table.nextTouched(pageEnd(block, end), end, after);
  }
}

/** Reads blocks with the IDs of the transactions that wrote them. A block with a bad checksum is `UNKNOWN`. */
export function readBlockRuns(store: BlockStore, { first, count }: BlockRange): BlockRun[] {
  const runs: BlockRun[] = [];
  for (let block = first; block < first + count;) {
    const { words } = store.table.pageOf(block);
    const index = block & 255;
    const kind = kindAt(words, index);
    const stamp = stampAt(words, index);
    const lengthMax = pageEnd(block, first + count) - block;
    let length = 1;
    while (
      length < lengthMax &&
      kindAt(words, index + length) === kind &&
      compareAt(words, index + length, stamp) === 0
    )
      length++;
    const body = kind === DATA ? new Uint8Array(bodyBytes(kind, length)) : NO_BODY;
    const run = { kind, first: block, count: length, epoch: stamp.epoch, seq: stamp.seq, body };
    block += length;
    if (kind !== DATA) {
      runs.push(run);
      continue;
    }
    for (let step = 0; step < length; step++)
      writeU32be(body, step * SUM_BYTES, sumAt(words, index + step));
    const bad = store.read(run.first, length, body, dataOffset(run, 0));
    if (bad === null) runs.push(run);
    else
      for (let each = run.first; each < block; each++) {
        const one = sliceRun(run, { first: each, count: 1 });
        runs.push(bad.includes(each) ? { ...one, kind: UNKNOWN, body: NO_BODY } : one);
      }
  }
  return runs;
}

/** Returns the block status (data, zero or hole) of a range. It may cover only the range's beginning. */
export function extentsOf({ table }: BlockStore, { first, count }: BlockRange): Extent[] {
  const extents: { kind: number; count: number }[] = [];
  const end = first + count;
  for (
    let block = first, pages = 0;
    block < end && pages < PAGES_MAX && extents.length < ITEMS_MAX - PAGE_BLOCKS;
    pages++
  ) {
    const touched = table.nextTouched(block, end);
    if (touched > block) addExtent(extents, HOLE, touched - block);
    const { words } = table.pageOf(touched);
    for (block = touched; block < pageEnd(touched, end); block++)
      addExtent(extents, kindAt(words, block & 255), 1);
  }
  return extents;
}

/** The table entries of a range. With `isDeep`, blocks whose data fails its checksum are unknown. */
export function entriesOf(
  store: BlockStore,
  { first, count }: BlockRange,
  isDeep: boolean,
): Uint8Array {
  const entries = new Uint32Array(count * ENTRY_WORDS);
  const buffer = new Uint8Array(isDeep ? PAGE_BLOCKS * BLOCK_BYTES : 0);
  for (let block = first; block < first + count; block = pageEnd(block, first + count)) {
    const index = block & 255;
    const length = pageEnd(block, first + count) - block;
    const { words } = store.table.pageOf(block);
    entries.set(
      words.subarray(index * ENTRY_WORDS, (index + length) * ENTRY_WORDS),
      (block - first) * ENTRY_WORDS,
    );
    if (isDeep)
      for (const bad of store.read(block, length, buffer, 0) ?? [])
        setUnknown(entries, bad - first);
  }
  return new Uint8Array(entries.buffer);
}

/** The table entries of a range, with a hash of each block's content in place of its checksum. */
export function hashesOf(store: BlockStore, range: BlockRange): Uint8Array {
  const entries = new Uint32Array(entriesOf(store, range, false).buffer);
  const data = new Uint8Array(range.count * BLOCK_BYTES);
  for (const bad of store.read(range.first, range.count, data, 0) ?? [])
    setUnknown(entries, bad - range.first);
  for (let index = 0; index < range.count; index++) {
    const block = data.subarray(index * BLOCK_BYTES, (index + 1) * BLOCK_BYTES);
    if (kindAt(entries, index) === DATA) entries[index * ENTRY_WORDS] = contentHashOf(block);
  }
  return new Uint8Array(entries.buffer);
}

/** Finds the blocks from `first` on that are unknown, or were written by a transaction in `(after, upTo]`. */
export const findChangedBlocks = (
  store: BlockStore,
  first: number,
  after: Stamp,
  upTo: Stamp,
): Found =>
  findBlocks(
    store,
    first,
    after,
    (words, index) =>
      (compareAt(words, index, after) > 0 && compareAt(words, index, upTo) <= 0) ||
      kindAt(words, index) === UNKNOWN,
  );

type Found = { readonly ranges: BlockRange[]; readonly next: number };

/** Finds the blocks from `first` on that `isWanted` accepts, skipping extents unchanged since `after`. */
export function findBlocks(
  { table }: BlockStore,
  first: number,
  after: Stamp,
  isWanted: (words: Uint32Array, index: number) => boolean,
): Found {
  const ranges: { first: number; count: number }[] = [];
  let block = table.nextTouched(first, END_BLOCK, after);
  for (
    let pages = 0;
    block < END_BLOCK && pages < PAGES_MAX && ranges.length < ITEMS_MAX - PAGE_BLOCKS;
    pages++
  ) {
    const { words } = table.pageOf(block);
    for (const end = pageEnd(block, END_BLOCK); block < end; block++)
      if (isWanted(words, block & 255)) addBlock(ranges, block);
    block = table.nextTouched(block, END_BLOCK, after);
  }
  return { ranges, next: block };
}
