/** What a restart, a return and the walk of a simulated node touch, and where they go on after a crash. */
import { expect, test } from "bun:test";
import { scrubStreamCount } from "../../src/engine/s3/chunks/repair/scrubber.ts";
import { prefixes } from "../../src/engine/s3/metadata/schema.ts";
import { onlyComputes } from "../only-computes.ts";
import { A, B, Background, C, D } from "./background-bench.ts";

onlyComputes();

const DAY_MS = 86_400_000;
/** More than a sample has. */
const MANY = 1_400;

function many(): Background {
  const bench = new Background();
  bench.checkers.check = () => null;
  bench.fill("k", MANY);
  bench.run(35_000);
  return bench;
}
const idsOf = (bench: Background): string[] => bench.cluster.chunksAt(A).ids().sort();
const isReady = (bench: Background): boolean =>
  bench.cluster.isGateOpen(C) && bench.at(C).table.hasRefilled;

test("a restart looks at a sample, and at all chunks if the oldest, the newest or a hundredth are missing", () => {
  const bench = many();
  const touchedByRestart = (lost: string[]): number =>
    bench.filesTouched(C, () => {
      bench.restart(C, lost);
      bench.until(() => isReady(bench));
      expect(bench.cluster.chunksAt(C).ids().length).toBe(MANY);
    }).size;
  const ids = idsOf(bench);
  expect(touchedByRestart([])).toBeLessThan(1_100);
  expect(touchedByRestart([ids[5]!, ids[1_200]!])).toBe(MANY);
  expect(touchedByRestart([ids.at(-2)!, ids[1_200]!])).toBe(MANY);
  expect(touchedByRestart(ids.slice(1_150, 1_162))).toBe(MANY);
});

test("a node that has lost all its files finds that out, although its oldest and newest chunks are rows", () => {
  const bench = new Background();
  bench.checkers.check = () => null;
  const fillFiles = (prefix: string): string[] => {
    const before = new Set(idsOf(bench));
    bench.fill(prefix, 10);
    return idsOf(bench).filter((id) => !before.has(id));
  };
  bench.fill("old", 1_030, 500);
  fillFiles("deleted");
  bench.run(35_000);
  const files = fillFiles("file");
  bench.wait(Array.from({ length: 10 }, (_, at) => bench.clients.remove(A, `deleted${at}`)));
  bench.fill("new", 40, 500);
  bench.run(35_000);
  bench.restart(C, files);
  // Among millions of rows, the random draws would miss these few files. Here they find nothing.
  const read = bench.at(C).read.bind(bench.at(C));
  bench.at(C).read = (work) =>
    read((rows) => {
      const page = rows.page.bind(rows);
      rows.page = (prefix, from, count, ...rest) =>
        count === 1 ? [] : page(prefix, from, count, ...rest);
      return work(rows);
    });
  bench.until(() => isReady(bench));
  expect(bench.cluster.chunksAt(C).ids()).toEqual(expect.arrayContaining(files));
});

/** The node c has lost all its chunks, and has fetched most of them. */
function refilling(): Background {
  const bench = many();
  bench.world.filesOf(C, "chunks").syncMs = [300, 300];
  bench.restart(C, idsOf(bench));
  bench.until(() => (bench.at(C).table.check.progress?.share ?? 0) > 0.7, 600_000);
  return bench;
}

test("a refill tells its progress, and after a crash goes on where it was, before the node is ready", () => {
  const bench = refilling();
  const { check } = bench.at(C).table;
  expect([check.isRefilling, check.progress!.remainingMs! > 0]).toEqual([true, true]);
  bench.restart(C);
  const { repairer } = bench.at(C).table;
  const visit = repairer.visit.bind(repairer);
  let visitedCount = 0;
  repairer.visit = (chunks, ...rest) => {
    visitedCount += chunks.length;
    return visit(chunks, ...rest);
  };
  bench.until(() => isReady(bench), 600_000);
  expect(visitedCount).toBeWithin(1, MANY * 0.7);
  expect(bench.cluster.chunksAt(C).ids().length).toBe(MANY);
});

test("a refill begins again if copies that it had fetched are gone after a restart", () => {
  const bench = refilling();
  bench.restart(C, idsOf(bench).slice(0, 2));
  bench.until(() => isReady(bench), 600_000);
  expect(bench.cluster.chunksAt(C).ids().length).toBe(MANY);
});

test("the walk is due by the date, and after a crash goes on where it was", () => {
  const bench = many();
  bench.wait([bench.scrub(C)]);
  const [ids, endedMs] = [idsOf(bench), bench.at(C).table.scrubber.schedule.endedMs];
  bench.checkers.damageCopy(C, ids[1_300]!, 0);
  bench.world.filesOf(C, "chunks").transferMs = [20, 20];
  bench.world.skewClock(C, 6 * DAY_MS);
  expect(bench.filesTouched(C, () => bench.run(20_000)).size).toBe(0);
  bench.world.skewClock(C, 2 * DAY_MS);
  bench.filesTouched(C, (touched) => bench.until(() => touched.size > 1_100, 120_000));
  bench.restart(C);
  bench.until(() => isReady(bench));
  const touched = bench.filesTouched(C, () =>
    bench.until(() => bench.at(C).table.scrubber.schedule.endedMs !== endedMs),
  );
  expect([touched.has(ids[0]!), touched.has(ids[1_300]!)]).toEqual([false, true]);
  expect(bench.cluster.chunksAt(C).isIntact({ id: ids[1_300]!, size: 1_500, holders: [] })).toBe(
    true,
  );
});

test("the walk reads faster where one stream would need over half its period", () => {
  const counts = [0, 1e12, 20e12, 1e16].map((bytes) => scrubStreamCount(bytes, 7 * DAY_MS));
  expect(counts).toEqual([1, 1, 4, 64]);
});

test("the others rest while a node is down, and it fetches what it missed from both, many in a version", () => {
  const bench = new Background();
  bench.checkers.check = () => null;
  bench.fill("first", 1);
  bench.run(5_000);
  bench.world.crashNode(C);
  bench.fill("k", 600);
  bench.run(20_000);
  const read = bench.at(B).read.bind(bench.at(B));
  let owedReads = 0;
  bench.at(B).read = (work) =>
    read((rows) => {
      const page = rows.page.bind(rows);
      rows.page = (prefix, ...rest) => {
        if (prefix === prefixes.owed) owedReads++;
        return page(prefix, ...rest);
      };
      return work(rows);
    });
  bench.run(20_000);
  expect(owedReads).toBe(0);
  const version = bench.cluster.versionAt(A);
  bench.world.startNode(C);
  bench.until(() => isReady(bench));
  expect(bench.cluster.chunksAt(C).ids().length).toBe(601);
  expect(bench.cluster.versionAt(A) - version).toBeLessThan(100);
  for (const id of [A, B])
    expect(bench.at(id).table.store.traffic.readBytes).toBeGreaterThan(200 * 1_500);
});

test("a lost chunk is tried again alone", () => {
  const bench = new Background();
  bench.fill("k", 10);
  const [lost] = idsOf(bench) as [string];
  for (const id of [A, B]) bench.checkers.damageCopy(id, lost, null);
  bench.restart(C, [lost]);
  bench.until(() => isReady(bench));
  bench.rounds();
  bench.run(35_000);
  expect([...bench.filesTouched(C, () => bench.run(70_000))]).toEqual([lost]);
});

test("rebalancing is not repeated by a restart, and follows each walk", () => {
  const bench = new Background(4);
  bench.fill("first", 1);
  bench.run(10_000);
  bench.world.crashNode(D);
  bench.run(20_000);
  bench.fill("k", 12);
  bench.world.startNode(D);
  bench.run(30_000);
  const before = bench.cluster.chunksAt(D).ids().length;
  expect(before).toBeLessThan(2);
  bench.world.skewClock(D, 3_600_000);
  bench.until(() => bench.cluster.chunksAt(D).ids().length > before + 3);
});

test("a node with a data disk takes no further sample until S3 changes, and one without does", () => {
  const bench = new Background();
  bench.fill("k", 8);
  const touchedInPeriod = (): number => bench.filesTouched(C, () => bench.run(610_000)).size;
  touchedInPeriod();
  expect(touchedInPeriod()).toBe(8);
  const { deps } = bench.at(C).table;
  const disks = deps.chunkDisks().map((disk) => ({ ...disk, isApart: true }));
  deps.chunkDisks = () => disks;
  expect(touchedInPeriod()).toBe(0);
  bench.fill("new", 1);
  expect(touchedInPeriod()).toBe(9);
});
