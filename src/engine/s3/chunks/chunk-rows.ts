/**
 * Reads chunk rows for background work: a single row, a sample, or all rows in batches.
 */
import { nextU32, pickRandom, prng } from "../../base/prng.ts";
import { binarySearch } from "../../base/search.ts";
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { S3Row, S3Rows } from "../metadata/rows.ts";
import {
  bootOf,
  bootRow,
  type Chunk,
  type ChunkId,
  chunkIdOf,
  chunkRow,
  counterOf,
  FIRST_CHUNK,
  keyParts,
  prefixes,
  rowKeys,
} from "../metadata/schema.ts";
import { type S3Deps, scanPages } from "./deps.ts";

/** The size limit of a batch of chunks. Copies are recorded only per batch, so a restart repeats this much. */
export const CHUNK_BATCH_BYTES_MAX = 256 * 1_024 * 1_024;
/** With fewer chunks than this, the sample has them all. */
const WHOLE_COUNT = 1_024;
/** How many chunks a sample takes: the oldest, random ones, and the last written by each recent node process. */
const SAMPLE = { oldestCount: 512, drawnCount: 512, bootCount: 32, lastCount: 32 };
const BOOTS_PER_TURN = 8;
const DRAWS_PER_TURN = 128;

/** The range `[from, to)` of the counters of the live chunks that one boot (a node's process) wrote. */
type BootRange = { readonly boot: number; readonly from: number; readonly to: number };

export const decodeChunkRow = ({ key, value }: S3Row): Chunk => ({
  id: keyParts.chunk(key),
  ...chunkRow.decode(value),
});

/** Splits chunks into batches. A batch ends once its total cost reaches `costMax`. */
export function* batchesOf<T extends Pick<Chunk, "size">>(
  chunks: readonly T[],
  costMax = CHUNK_BATCH_BYTES_MAX,
  costOf = ({ size }: T): number => size,
): Generator<readonly [T, ...T[]]> {
  let batch: T[] = [];
  let cost = 0;
  for (const [at, chunk] of chunks.entries()) {
    batch.push(chunk);
    cost += costOf(chunk);
    if (cost < costMax && at < chunks.length - 1) continue;
    yield batch as [T, ...T[]];
    batch = [];
    cost = 0;
  }
}

/** Passes the chunks from `first` on to `work`, in the order of their IDs. */
export function scanChunks(
  deps: S3Deps,
  work: (batch: readonly [Chunk, ...Chunk[]]) => Task,
  first: ChunkId = FIRST_CHUNK,
  prefix: Uint8Array = prefixes.chunk,
): Task {
  function* visit(page: readonly S3Row[]): Task {
    for (const batch of batchesOf(page.map(decodeChunkRow))) yield* work(batch);
  }
  return scanPages(deps, prefix, visit, rowKeys.chunk(first));
}

/** Returns, for each node's current process, the lowest chunk ID that it may still commit. */
export const commitFloors = (rows: S3Rows): ChunkId[] =>
  Array.from(rows.scan(prefixes.boot), ({ key, value }) =>
    chunkIdOf(keyParts.number(key), bootRow.decode(value).floor),
  );

/** Whether the cluster has so few chunks that `sampleChunks` returns them all. */
export const sampleCoversAll = (rows: S3Rows): boolean =>
  rows.page(prefixes.chunk, prefixes.chunk, WHOLE_COUNT).length < WHOLE_COUNT;

/** Draws a new sample of chunks. It always includes the newest, which an old copy of a disk lacks. */
export function* sampleChunks(deps: S3Deps): Task<Chunk[]> {
  const oldest = deps.read((rows) =>
    rows.page(prefixes.chunk, prefixes.chunk, WHOLE_COUNT).map(decodeChunkRow),
  );
  if (oldest.length < WHOLE_COUNT) return oldest;
  const found = new Map(oldest.slice(0, SAMPLE.oldestCount).map((chunk) => [chunk.id, chunk]));
  const add = (first: ChunkId, count: number): void => {
    const prefix = rowKeys.chunksOf(bootOf(first));
    for (const row of deps.read((rows) => rows.page(prefix, rowKeys.chunk(first), count)))
      found.set(keyParts.chunk(row.key), decodeChunkRow(row));
  };
  const ranges = yield* bootRanges(deps);
  const current = deps.read(commitFloors).map(bootOf);
  for (const [at, { boot, to }] of ranges.entries()) {
    if (at < ranges.length - SAMPLE.bootCount && !current.includes(boot)) continue;
    add(chunkIdOf(boot, Math.max(0, to - SAMPLE.lastCount)), SAMPLE.lastCount);
    yield* sleep(deps, 1, "scan");
  }
  for (const [at, id] of drawIds(ranges, deps.random()).entries()) {
    if (at % DRAWS_PER_TURN === 0) yield* sleep(deps, 1, "scan");
    add(id, 1);
  }
  return [...found.values()];
}

/**
 * Draws random chunk IDs. Half are spread evenly over all counters. For the other half every boot is
 * equally likely, since a boot with many counters may have few chunks left.
 */
function drawIds(ranges: readonly BootRange[], seed: number): ChunkId[] {
  const rng = prng(seed);
  const share = (): number => nextU32(rng) / 2 ** 32;
  const step = ranges.reduce((sum, { from, to }) => sum + to - from, 0) / (SAMPLE.drawnCount / 2);
  const ids: ChunkId[] = [];
  let passed = 0;
  let next = share() * step;
  for (const { boot, from, to } of ranges) {
    for (; next < passed + to - from; next = (ids.length + share()) * step)
      ids.push(chunkIdOf(boot, from + Math.floor(next - passed)));
    passed += to - from;
  }
  while (ranges.length > 0 && ids.length < SAMPLE.drawnCount) {
    const { boot, from, to } = pickRandom(rng, ranges);
    ids.push(chunkIdOf(boot, from + Math.floor(share() * (to - from))));
  }
  return ids;
}

function* bootRanges(deps: S3Deps): Task<BootRange[]> {
  for (const ranges: BootRange[] = []; ;) {
    const start = rowKeys.chunksOf((ranges.at(-1)?.boot ?? 0) + 1);
    const row = deps.read((rows) => rows.first(prefixes.chunk, start));
    if (row === null) return ranges;
    const first = keyParts.chunk(row.key);
    const boot = bootOf(first);
    const to = deps.read((rows) => lastCounterOf(rows, boot)) + 1;
    ranges.push({ boot, from: counterOf(first), to });
    if (ranges.length % BOOTS_PER_TURN === 0) yield* sleep(deps, 1, "scan");
  }
}

/** Finds the counter of a boot's last live chunk, by bisection: rows can only be read forwards. */
function lastCounterOf(rows: S3Rows, boot: number): number {
  const hasFrom = (counter: number): boolean =>
    rows.first(rowKeys.chunksOf(boot), rowKeys.chunk(chunkIdOf(boot, counter))) !== null;
  let [low, high] = [0, 1];
  while (hasFrom(high)) [low, high] = [high, 2 * high];
  return binarySearch(low + 1, high, (counter) => !hasFrom(counter)) - 1;
}
