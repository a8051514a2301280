/**
 * Reads the rows of chunks for background work: one, a sample, or all in batches.
 */
import { sleep } from "../../host/host.ts";
import type { Task } from "../../host/task.ts";
import type { Row, Rows } from "../metadata/rows.ts";
import {
  bootOf,
  bootRow,
  type Chunk,
  type ChunkId,
  chunkIdOf,
  chunkRow,
  FIRST_CHUNK,
  keyParts,
  prefixes,
  rowKeys,
} from "../metadata/schema.ts";
import { PAGE_ROWS, type S3Ports, scanPages } from "./ports.ts";

/** A batch is copied before any of it is listed, and is repeated after a restart. */
export const BATCH_BYTES_MAX = 256 * 1_024 * 1_024;
/** A sample has the oldest chunks, and the last ones of the newest and of the current boots. */
const SAMPLE = { oldestCount: 1_024, bootCount: 32, lastCount: 32 };

export const chunkIn = ({ key, value }: Row): Chunk => ({
  id: keyParts.chunk(key),
  ...chunkRow.decode(value),
});

export function chunkAt(rows: Rows, id: ChunkId): Chunk | null {
  const row = rows.get(rowKeys.chunk(id), chunkRow);
  return row && { id, ...row };
}

/** Cuts chunks into runs that end where their cost reaches `costMax`. */
export function* batchesOf(
  chunks: readonly Chunk[],
  costMax = BATCH_BYTES_MAX,
  costOf = ({ size }: Chunk): number => size,
): Generator<readonly [Chunk, ...Chunk[]]> {
  let [batch, cost] = [[] as Chunk[], 0];
  for (const [at, chunk] of chunks.entries()) {
    batch.push(chunk);
    cost += costOf(chunk);
    if (cost < costMax && at < chunks.length - 1) continue;
    yield batch as [Chunk, ...Chunk[]];
    [batch, cost] = [[], 0];
  }
}

/** Passes the chunks from `first` on to `work`, in the order of their IDs. */
export function scanChunks(
  ports: S3Ports,
  work: (batch: readonly [Chunk, ...Chunk[]]) => Task,
  first: ChunkId = FIRST_CHUNK,
  prefix: Uint8Array = prefixes.chunk,
): Task {
  function* visit(page: readonly Row[]): Task {
    for (const batch of batchesOf(page.map(chunkIn))) yield* work(batch);
  }
  return scanPages(ports, prefix, visit, rowKeys.chunk(first));
}

/** For each current boot, its first chunk that may still be committed. */
export const floorsIn = (rows: Rows): ChunkId[] =>
  Array.from(rows.scan(prefixes.boot), ({ key, value }) =>
    chunkIdOf(keyParts.number(key), bootRow.decode(value).floor),
  );

/** Whether there are so few chunks that the sample has them all. */
export const isSampleWhole = (rows: Rows): boolean =>
  rows.page(prefixes.chunk, prefixes.chunk, SAMPLE.oldestCount).length < SAMPLE.oldestCount;

/** The oldest chunks, and the newest, which are those that an old copy of a disk lacks. */
export function* sampleChunks(ports: S3Ports): Task<Chunk[]> {
  const found = new Map<ChunkId, Chunk>();
  const add = (prefix: Uint8Array, first: ChunkId, count: number): void => {
    for (const row of ports.read((rows) => rows.page(prefix, rowKeys.chunk(first), count)))
      found.set(keyParts.chunk(row.key), chunkIn(row));
  };
  add(prefixes.chunk, FIRST_CHUNK, SAMPLE.oldestCount);
  if (found.size < SAMPLE.oldestCount) return [...found.values()];
  const newest = (yield* bootsWithChunks(ports)).slice(-SAMPLE.bootCount);
  for (const boot of new Set([...newest, ...ports.read(floorsIn).map(bootOf)])) {
    const counter = ports.read((rows) => lastCounterOf(rows, boot)) - SAMPLE.lastCount + 1;
    add(rowKeys.chunksOf(boot), chunkIdOf(boot, Math.max(0, counter)), SAMPLE.lastCount);
    yield* sleep(ports, 1, "scan");
  }
  return [...found.values()];
}

function* bootsWithChunks(ports: S3Ports): Task<number[]> {
  for (const boots: number[] = []; ; ) {
    const from = rowKeys.chunksOf((boots.at(-1) ?? 0) + 1);
    const row = ports.read((rows) => rows.first(prefixes.chunk, from));
    if (row === null) return boots;
    if (boots.push(keyParts.number(row.key)) % PAGE_ROWS === 0) yield* sleep(ports, 1, "scan");
  }
}

/** Rows can only be read forwards, so this bisects. */
function lastCounterOf(rows: Rows, boot: number): number {
  const hasFrom = (counter: number): boolean =>
    rows.first(rowKeys.chunksOf(boot), rowKeys.chunk(chunkIdOf(boot, counter))) !== null;
  let [low, high] = [0, 1];
  while (hasFrom(high)) [low, high] = [high, 2 * high];
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (hasFrom(middle)) low = middle;
    else high = middle;
  }
  return low;
}
