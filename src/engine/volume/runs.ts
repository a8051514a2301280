/**
 * Checksums and slices of runs (consecutive blocks with their data). The owner computes one CRC-32 for
 * each block, seeded with the volume and the block number, so a correct block in the wrong place fails
 * too. The same four bytes are checked when a mirror receives the block and whenever anyone reads it.
 */
import { readU32be, writeU32be } from "../base/bytes.ts";
import { AREA_BLOCKS } from "../wire/volume-layers.ts";
import { BLOCK_BYTES, type BlockRun, bodyBytes, DATA, SUM_BYTES } from "../wire/volume-messages.ts";

/** Blocks `[first, first + count)`. */
export type BlockRange = { readonly first: number; readonly count: number };
/** A number of consecutive blocks of one kind. */
export type Extent = { readonly kind: number; readonly count: number };

export const blockSum = (volume: number, block: number, bytes: Uint8Array, at: number): number =>
  Bun.hash.crc32(bytes.subarray(at, at + BLOCK_BYTES), (volume ^ block) >>> 0);

/** Hashes content that checksums cannot distinguish: all blocks that end in their own CRC-32 share a `blockSum`. */
export const contentHashOf = (bytes: Uint8Array): number =>
  Number(BigInt.asUintN(32, Bun.hash.xxHash3(bytes)));

/** Returns the offset of block `index` in a write's buffer, where all checksums precede the data. */
export const dataOffset = ({ count }: BlockRange, index: number): number =>
  count * SUM_BYTES + index * BLOCK_BYTES;

export function fillSums(volume: number, run: BlockRun): void {
  for (let index = 0; index < run.count; index++) {
    const sum = blockSum(volume, run.first + index, run.body, dataOffset(run, index));
    writeU32be(run.body, index * SUM_BYTES, sum);
  }
}

export function sumsMatch(volume: number, run: BlockRun): boolean {
  if (run.kind !== DATA) return true;
  for (let index = 0; index < run.count; index++) {
    const sum = blockSum(volume, run.first + index, run.body, dataOffset(run, index));
    if (sum !== readU32be(run.body, index * SUM_BYTES)) return false;
  }
  return true;
}

/** Cuts a sub-range, with its checksums and data, out of a run of consecutive blocks. */
export function sliceRun(run: BlockRun, { first, count }: BlockRange): BlockRun {
  if (count === run.count) return run;
  const body = new Uint8Array(bodyBytes(run.kind, count));
  if (run.kind === DATA) {
    const [from, to] = [first - run.first, first - run.first + count];
    body.set(run.body.subarray(from * SUM_BYTES, to * SUM_BYTES));
    body.set(run.body.subarray(dataOffset(run, from), dataOffset(run, to)), count * SUM_BYTES);
  }
  return { kind: run.kind, first, count, epoch: run.epoch, seq: run.seq, body };
}

/** Copies `count` blocks of a run, from block `first` on, to `target` at `at`. */
export function copyBlocks(
  run: BlockRun,
  first: number,
  count: number,
  target: Uint8Array,
  at: number,
): void {
  const from = dataOffset(run, first - run.first);
  if (run.kind === DATA) target.set(run.body.subarray(from, from + count * BLOCK_BYTES), at);
  else target.fill(0, at, at + count * BLOCK_BYTES);
}

/** Appends a block to a list of ascending ranges. */
export function addBlock(ranges: { first: number; count: number }[], block: number): void {
  const last = ranges[ranges.length - 1];
  if (last !== undefined && last.first + last.count === block) last.count++;
  else ranges.push({ first: block, count: 1 });
}

export function addExtent(
  extents: { kind: number; count: number }[],
  kind: number,
  count: number,
): void {
  const last = extents[extents.length - 1];
  if (last?.kind === kind) last.count += count;
  else extents.push({ kind, count });
}

export const blocksIn = (ranges: readonly BlockRange[]): number =>
  ranges.reduce((sum, { count }) => sum + count, 0);

export const overlaps = (a: BlockRange, b: BlockRange): boolean =>
  a.first < b.first + b.count && b.first < a.first + a.count;

/** Formats a block range in bytes, such as `[4096, 8192)`. */
export function rangeText({ first, count }: BlockRange): string {
  const [area, offset] = [Math.floor(first / AREA_BLOCKS), (first % AREA_BLOCKS) * BLOCK_BYTES];
  return `[${offset}, ${offset + count * BLOCK_BYTES})${area === 0 ? "" : ` of area ${area}`}`;
}

/** Intersects two lists of ranges, which must both be in ascending order. */
export function intersection(
  left: readonly BlockRange[],
  right: readonly BlockRange[],
): BlockRange[] {
  const both: BlockRange[] = [];
  for (let a = 0, b = 0; ;) {
    const one = left[a];
    const other = right[b];
    if (one === undefined || other === undefined) return both;
    const first = Math.max(one.first, other.first);
    const end = Math.min(one.first + one.count, other.first + other.count);
    if (end > first) both.push({ first, count: end - first });
    if (end === one.first + one.count) a++;
    else b++;
  }
}

/** The block after the last of these ranges. */
export const endOfLast = (ranges: readonly BlockRange[]): number =>
  ranges.reduce((end, { first, count }) => Math.max(end, first + count), 0);
