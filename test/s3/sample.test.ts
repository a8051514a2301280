/** How a node learns that it has lost many copies: from a sample of its chunks, or from a reader. */
import { expect, test } from "bun:test";
import { toPromise } from "../../src/engine/host/task.ts";
import { sampleChunks } from "../../src/engine/s3/chunks/chunk-rows.ts";
import type { S3Deps } from "../../src/engine/s3/chunks/deps.ts";
import { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import {
  bootOf,
  chunkIdOf,
  chunkRow,
  counterOf,
  rowKeys,
} from "../../src/engine/s3/metadata/schema.ts";
import { Background, C } from "./background-bench.ts";

/** The argument has the counters of each boot's chunks. */
function samplerOf(...boots: number[][]): (seed: number) => Promise<string[]> {
  const rows = new S3Rows({ get: () => null, range: () => [] }, 1);
  const value = chunkRow.encode({
    size: 1,
    holders: [C],
    shards: [],
    isReduced: false,
    isUnconverted: false,
  });
  for (const [at, counters] of boots.entries())
    for (const counter of counters) rows.put(rowKeys.chunk(chunkIdOf(at + 1, counter)), value);
  return async (seed) => {
    const ports = {
      read: (work: (rows: S3Rows) => unknown) => work(rows),
      timer: (_ms: number, _name: string, work: () => void) => setImmediate(work),
      random: () => seed,
    };
    return (await toPromise(sampleChunks(ports as unknown as S3Deps))).map(({ id }) => id);
  };
}
const upTo = (count: number): number[] => Array.from({ length: count }, (_, at) => at);

test("each sample is another, and has some of every hundredth of the chunks", async () => {
  const sample = samplerOf(upTo(5_000), ...upTo(100).map(() => [0]));
  const seen = new Set<string>();
  for (const seed of upTo(5)) {
    const ids = await sample(seed);
    expect(new Set(ids.map((id) => Math.floor(counterOf(id) / 50))).size).toBe(100);
    expect(ids.filter((id) => !seen.has(id)).length).toBeWithin(150, 1_100);
    for (const id of ids) seen.add(id);
  }
});

test("a boot whose chunks were nearly all deleted does not take the whole sample", async () => {
  const ids = await samplerOf(upTo(1_024), upTo(1_000), [0, 1e9])(1);
  expect(ids.filter((id) => bootOf(id) === 2 && counterOf(id) < 900).length).toBeGreaterThan(40);
});

test("one missing copy that a reader meets begins the check of all, and a flipped bit does not", () => {
  const bench = new Background();
  bench.fill("k", 8);
  bench.run(15_000);
  const ids = bench.cluster.chunksAt(C).ids().sort();
  const touchedAfterReport = (): number =>
    bench.filesTouched(C, () => {
      bench.at(C).table.store.suspect(ids[0]!);
      bench.run(6_000);
    }).size;
  bench.checkers.damageCopy(C, ids[0]!, 0);
  expect(touchedAfterReport()).toBe(1);
  for (const id of ids) bench.checkers.damageCopy(C, id, null);
  expect(touchedAfterReport()).toBe(8);
  expect(bench.cluster.chunksAt(C).ids().sort()).toEqual(ids);
  expect(touchedAfterReport()).toBe(1);
});
