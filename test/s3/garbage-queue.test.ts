/** The periodic collection looks at what was freed, and at new chunks that did not become live. */
import { expect, test } from "bun:test";
import { GC_QUEUE_LAG_MAX } from "../../src/engine/s3/metadata/garbage.ts";
import { keyParts, prefixes } from "../../src/engine/s3/metadata/schema.ts";
import { outcomeText } from "../../src/engine/sim/s3/replies.ts";
import { A, B, Background, C, FILE_BYTES } from "./background-bench.ts";
import { Master, MEMBERS } from "./master.ts";

const queuedAt = (bench: Background): number =>
  [...bench.cluster.rowsAt(bench.cluster.newest())!.scan(prefixes.garbage)].length;
const storedAt = (bench: Background): number[] =>
  bench.cluster.ids.map((id) => bench.cluster.chunksAt(id).ids().length);

/** The first sweep is over. */
function filled(count: number): Background {
  const bench = new Background();
  bench.fill("k", count);
  bench.rounds();
  return bench;
}

test("a round frees a deleted object without listing the disk or looking at a live chunk", () => {
  const bench = filled(20);
  bench.wait([bench.clients.remove(A, "k3")]);
  bench.world.filesOf(B, "chunks").listLater = () => {
    throw new Error("the disk is listed");
  };
  const touched = bench.filesTouched(B, () =>
    expect(bench.rounds()).toEqual(Array(3).fill("0 waiting, 1 deleted")),
  );
  expect([touched.size, storedAt(bench), queuedAt(bench)]).toEqual([1, [19, 19, 19], 0]);
  expect(bench.at(B).table.lastCollect?.live).toEqual({ chunks: 19, bytes: 19 * 1_516 });
});

test("queued garbage waits for its grace period, also after a restart, and for a backup", () => {
  const bench = filled(2);
  bench.wait([bench.clients.remove(A, "k0")]);
  expect(bench.rounds([B], 5_000)).toEqual(["1 waiting, 0 deleted"]);
  bench.restart(B);
  bench.run(6_000);
  expect(bench.rounds([B], 5_000)).toEqual(["1 waiting, 0 deleted"]);
  bench.run(5_000);
  bench.at(B).table.collector.hold("backup", 3_000);
  bench.wait([bench.clients.remove(A, "k1")]);
  expect(bench.rounds([B], 0)).toEqual(["1 waiting, 1 deleted"]);
  bench.run(3_000);
  expect(bench.rounds([B], 0)).toEqual(["0 waiting, 1 deleted"]);
});

test("the queue keeps its rows for a node that is down, and a power cut brings no garbage back", () => {
  const bench = filled(3);
  bench.world.crashNode(C);
  bench.wait([bench.clients.remove(A, "k0")]);
  bench.rounds([A, B]);
  expect([storedAt(bench), queuedAt(bench)]).toEqual([[2, 2, 3], 1]);
  bench.world.startNode(C);
  bench.run(5_000);
  bench.rounds([C]);
  bench.restart(C);
  expect([storedAt(bench), queuedAt(bench)]).toEqual([[2, 2, 2], 0]);
});

test("a freed chunk above its floor stays in the queue until the floor has passed it", () => {
  const bench = filled(1);
  bench.fill("late", 1);
  bench.run(3_000);
  bench.wait([bench.clients.remove(A, "late0")]);
  bench.wait([bench.round(B)]);
  expect(storedAt(bench)).toEqual([2, 2, 2]);
  bench.rounds();
  expect(storedAt(bench)).toEqual([1, 1, 1]);
});

test("the chunk of a refused write goes in the next round, or after the next walk if its node restarts", () => {
  const bench = filled(1);
  const refused = [A, B].map((via) => bench.clients.put(via, "once", FILE_BYTES, { isOnce: true }));
  bench.wait(refused);
  bench.run(1_000);
  expect(refused.map((each) => outcomeText(each)?.slice(0, 3)).sort()).toEqual(["200", "412"]);
  bench.restart(C);
  bench.run(15_000);
  bench.rounds();
  expect(storedAt(bench)).toEqual([2, 2, 3]);
  bench.world.skewClock(C, 3_600_000);
  bench.until(() => bench.at(C).table.scrubber.schedule.endedMs !== null);
  bench.rounds();
  expect(storedAt(bench)).toEqual([2, 2, 2]);
});

test("the leader erases the rows that all have passed, and does not wait for ever for one member", () => {
  const master = new Master();
  master.upgrade();
  const stamps = ["x", "y"].map((key) => {
    master.put(key, { chunk: master.newChunk(10) });
    return master.delete(key).stamp;
  });
  const queued = () =>
    Array.from(master.rows.scan(prefixes.garbage), ({ key }) => keyParts.number(key));
  const report = (at: number, stamp: number) =>
    master.run({ kind: "collected", node: MEMBERS[at]!, below: stamp + 1 });
  report(0, stamps[0]!);
  report(1, stamps[0]!);
  expect(queued()).toEqual(stamps);
  master["version"] += GC_QUEUE_LAG_MAX;
  report(0, stamps[0]!);
  expect(queued()).toEqual([stamps[1]!]);
});

test("a node that has missed erased rows of the queue sweeps its disks", () => {
  const bench = filled(2);
  bench.wait([bench.clients.remove(A, "k0")]);
  bench.rounds([A, B]);
  const { queue } = bench.at(C).table.collector as never as { queue: object };
  Object.defineProperties(queue, { hasGap: { value: true }, drain: { *value() {} } });
  bench.rounds([C]);
  expect(storedAt(bench)).toEqual([1, 1, 1]);
});

/** Leaves the node's disk no room for new chunks. */
const fillDisk = (bench: Background, id: typeof A): void =>
  bench.world.filesOf(id, "chunks").leaveFree(2 ** 20);

test("a node that is short of space frees its garbage within seconds, also if another node wrote it", () => {
  const bench = filled(1);
  bench.run(15_000);
  bench.fill("late", 1);
  fillDisk(bench, B);
  bench.wait([bench.clients.remove(A, "late0")]);
  bench.run(25_000);
  expect(storedAt(bench)).toEqual([2, 1, 2]);
});

test("a node that is short of space keeps what a backup holds, also through a restart", () => {
  const bench = filled(1);
  fillDisk(bench, B);
  bench.at(B).table.collector.hold("backup", 60_000);
  bench.wait([bench.clients.remove(A, "k0")]);
  bench.run(30_000);
  bench.restart(B);
  fillDisk(bench, B);
  bench.run(11_000); // until the backup renews its hold
  bench.at(B).table.collector.hold("backup", 30_000);
  bench.run(29_000);
  expect(storedAt(bench)).toEqual([1, 1, 1]);
  bench.run(5_000);
  expect(storedAt(bench)).toEqual([1, 0, 1]);
});

test("a long sweep does not keep a node that is short of space from the queue, and still ends", () => {
  const bench = filled(100);
  const { collector } = bench.at(B).table;
  const { saved } = collector as never as { saved: { value: { sweep: object | null } } };
  const bytesEach = collector.storedBytes / 100;
  bench.wait([bench.clients.remove(A, "k0")]);
  bench.wait([
    bench.clients.operate(B, "sweep", function* () {
      yield* collector.sweepSoon();
      return "due";
    }),
  ]);
  fillDisk(bench, B);
  expect(bench.rounds([B])).toEqual(["0 waiting, 1 deleted"]);
  expect(saved.value.sweep).not.toBeNull();
  bench.run(30_000);
  expect([saved.value.sweep, storedAt(bench)[1]]).toEqual([null, 99]);
  expect(collector.storedBytes / bytesEach).toBeWithin(99, 101);
});
