/** The filters of the hash index beyond their cache, which is turned down here. */
import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Op, Snapshot } from "../../../src/engine/base/effects.ts";
import { nextBytes, prng } from "../../../src/engine/base/prng.ts";
import { FilterCache } from "../../../src/engine/log/format/hash-filter.ts";
import { sortedRunIndex } from "../../../src/engine/log/format/hash-runs.ts";
import { openDisk } from "../../../src/engine/node/store/disk.ts";
import { PageFile } from "../../../src/engine/store/lmdb/pages.ts";
import { LOG } from "./grow.ts";
import { MapSnapshot } from "./map-snapshot.ts";

/** One run, whose filter has six whole rows and part of a seventh. */
const COUNT = 50_001;
const ROW_BYTES = 252 * 64;
const random = prng(1);
const hashes = nextBytes(random, 32 * COUNT);
const ops: Op[] = sortedRunIndex().insertOps(new MapSnapshot(), LOG, "i", hashes, 0);
const hashAt = (at: number): Uint8Array => hashes.subarray(32 * at, 32 * at + 32);
const SOME = hashes.subarray(0, 32 * 2_000);
const THEIR_INDEXES = Array.from({ length: 2_000 }, (_, at) => at);

function finder(cache: FilterCache) {
  const index = sortedRunIndex(cache);
  return (snap: Snapshot, asked: Uint8Array) => [...index.find(snap, LOG, "i", asked, hashAt)];
}

function filled(): MapSnapshot {
  const snap = new MapSnapshot();
  snap.apply(ops);
  return snap;
}

test("a look-up beyond the cache reads less than a kibibyte, and what fits stays cached", () => {
  const bytesEachWith = (bytesMax: number): number => {
    const [snap, cache] = [filled(), new FilterCache(bytesMax)];
    const find = finder(cache);
    expect(find(snap, SOME)).toEqual(THEIR_INDEXES);
    snap.readBytes = 0;
    for (let at = 0; at < 200; at++) expect(find(snap, nextBytes(random, 32))).toEqual([-1]);
    expect(cache.bytes).toBeLessThanOrEqual(bytesMax);
    return snap.readBytes / 200;
  };
  expect(bytesEachWith(0)).toBeWithin(700, 1_024);
  expect(bytesEachWith(3 * ROW_BYTES)).toBeWithin(300, 600);
  expect(bytesEachWith(7 * ROW_BYTES)).toBeLessThan(100);
});

test("a damaged piece of a filter hides no hash", () => {
  const [snap, find] = [filled(), finder(new FilterCache(0))];
  find(snap, SOME);
  spyOn(snap, "peekSlice").mockImplementation((_db, _key, from, to) => new Uint8Array(to - from));
  expect(find(snap, SOME)).toEqual(THEIR_INDEXES);
});

test("filters that are no longer used give their memory to a larger one", () => {
  const cache = new FilterCache(1_000_000);
  const [snap, find] = [filled(), finder(cache)];
  for (let run = 0; run < 1_000; run++) cache.filter(`merged elsewhere ${run}`, 32);
  find(snap, SOME);
  expect(cache.bytes).toBeGreaterThan(6 * ROW_BYTES);
});

test("on a real disk, such a look-up reads no whole row of a filter", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cairn-filter-"));
  await using closers = new AsyncDisposableStack();
  closers.defer(() => rmSync(dir, { recursive: true }));
  const disk = closers.adopt(await openDisk(dir), (each) => each.close());
  await disk.write({ db: "log", batch: ops });
  const [snap, find] = [closers.use(disk.snapshot()), finder(new FilterCache(0))];
  find(snap, SOME);
  using wholeRows = spyOn(snap, "peek");
  expect(find(snap, SOME)).toEqual(THEIR_INDEXES);
  using reads = spyOn(PageFile.prototype, "read");
  expect(new Set(find(snap, nextBytes(random, 32 * 1_000)))).toEqual(new Set([-1]));
  const bytes = reads.mock.calls.reduce(
    (sum, [into, , length]) => sum + (length ?? into.length),
    0,
  );
  expect(wholeRows).not.toHaveBeenCalled();
  expect(bytes / 1_000).toBeWithin(700, 1_024);
});
