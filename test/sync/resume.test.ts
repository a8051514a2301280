/**
 * A copy that goes on where it stood. Until its provider has a snapshot, trimming is held from the
 * first version on, as for a fresh copy; what the earlier snapshot needs is less, and counts from
 * then on. And a newer snapshot is sent only once the requester said where it stands with that one.
 */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { applyBatch } from "../../src/engine/store/memory.ts";
import { syncRows } from "../../src/engine/sync/records.ts";
import { MIB, SYNC_TIMING } from "../../src/engine/sync/state.ts";
import { SyncCluster } from "./sync-cluster.ts";

const [A, B, C] = [nodeId("a"), nodeId("b"), nodeId("c")];

test("nothing is trimmed between the hold of a resumed copy and its snapshot", () => {
  const cluster = new SyncCluster({ keys: 30 });
  cluster.begin();
  cluster.runFor(SYNC_TIMING.holdWaitMs + 1_000);
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) > 0, 5_000),
  ).toBe(true);
  cluster.world.crashNode(C);
  cluster.lagging.add(B);
  for (let n = 0; n < 9; n++) cluster.put(n);
  expect(cluster.runUntil(() => cluster.world.trace.marks.has("sync.first-later"), 10_000)).toBe(
    true,
  );
  for (let n = 0; n < 9; n++) cluster.put(n);
  expect(cluster.trim()).toBe(false);
  cluster.endLag(B);
  expect(cluster.runUntil(() => cluster.isJoined(C), 120_000)).toBe(true);
  expect([cluster.world.violations, cluster.world.trace.marks.has("sync.resumed")]).toEqual([
    [],
    true,
  ]);
  expect(cluster.runUntil(cluster.isWhole, 120_000) && cluster.trim()).toBe(true);
});

test("a position in an older snapshot does not apply to a newer one", () => {
  const cluster = new SyncCluster({ keys: 30, flushMs: [5, 5] });
  cluster.begin();
  const { courier, network, trace } = cluster.world;
  const starts = { kind: "sync.start", from: "b", to: "c" };
  const release = (): void => {
    for (const [at, frame] of network.release(starts).entries()) courier.launch(frame, at);
  };
  network.hold(starts);
  cluster.start("c");
  expect(cluster.runUntil(() => trace.marks.has("sync.start-again"), 10_000)).toBe(true);
  for (let n = 0; n < 9; n++) cluster.put(n);
  cluster.fileBytes = 64 * MIB; // the snapshot is too old when the first of the two is answered
  release();
  network.hold(starts);
  cluster.runFor(SYNC_TIMING.stallMs / 2);
  release();
  expect(cluster.runUntil(() => cluster.isJoined(C), 120_000)).toBe(true);
  expect([
    cluster.world.violations,
    trace.marks.has("sync.snapshot-old"),
    trace.marks.has("sync.late-ack"),
  ]).toEqual([[], true, true]);
});

test("an acknowledgement of older chunks does not stop a newer start from being resent", () => {
  const cluster = new SyncCluster({ keys: 30, flushMs: [5, 5] });
  cluster.begin();
  const { courier, network, trace } = cluster.world;
  const [starts, acks] = [
    { kind: "sync.start", from: "b", to: "c" },
    { kind: "sync.chunk-ack", from: "c", to: "b" },
  ];
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) > 0, 5_000),
  ).toBe(true);
  network.hold(acks);
  expect(cluster.runUntil(() => trace.marks.has("sync.sent-again"), 10_000)).toBe(true);
  cluster.runFor(SYNC_TIMING.stallMs / 2);
  const late = network.release(acks);
  for (let n = 0; n < 9; n++) cluster.put(n);
  cluster.fileBytes = 64 * MIB; // the snapshot is too old as soon as nothing is on its way
  network.hold(starts);
  for (const [at, frame] of late.slice(0, -1).entries()) courier.launch(frame, at);
  expect(cluster.runUntil(() => trace.marks.has("sync.snapshot-old"), 5_000)).toBe(true);
  expect(network.release(starts).length).toBe(1); // and lost
  for (const frame of late.slice(-1)) courier.launch(frame, 1);
  expect(cluster.runUntil(() => cluster.isJoined(C), 120_000)).toBe(true);
  expect([cluster.world.violations, trace.marks.has("sync.start-again")]).toEqual([[], true]);
});

test("versions that an abandoned copy needs are held until it resumes", () => {
  const cluster = new SyncCluster({ keys: 60, flushMs: [5, 5] });
  cluster.begin();
  cluster.runFor(SYNC_TIMING.holdWaitMs + 1_000);
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) > 0, 5_000),
  ).toBe(true);
  cluster.world.diskFaults(C).fullNext = 1;
  expect(cluster.runUntil(() => cluster.markCount("sync.requester-aborts") > 0, 5_000)).toBe(true);
  cluster.runFor(100);
  for (let n = 0; n < 30; n++) cluster.put(n);
  cluster.trim();
  expect(cluster.runUntil(() => cluster.isJoined(C), 120_000)).toBe(true);
  expect([
    cluster.world.violations,
    cluster.markCount("sync.resumed"),
    cluster.markCount("sync.no-resume"),
  ]).toEqual([[], 1, 0]);
});

test("a copy that is ahead of every provider starts over, after they had time to catch up", () => {
  const cluster = new SyncCluster({ keys: 30, flushMs: [5, 5], nodes: 3 });
  cluster.begin();
  cluster.restarts = false;
  cluster.lagging.add(A);
  const { last } = cluster;
  for (let n = 0; n < 9; n++) cluster.put(n);
  cluster.start("c");
  expect(cluster.runUntil(() => cluster.state(C).requester.phase === "verifying", 10_000)).toBe(
    true,
  );
  expect(cluster.state(C).requester.cursor?.position).toBeGreaterThan(last);
  cluster.world.crashNode(C);
  cluster.world.crashNode(B);
  cluster.start("c");
  expect(cluster.runUntil(() => cluster.isJoined(C), 300_000)).toBe(true);
  expect([
    cluster.world.violations,
    cluster.markCount("sync.copy-ahead") > 0,
    cluster.markCount("sync.resumed"),
  ]).toEqual([[], true, 0]);
});

test("a newer start after the last row does not end the copy", () => {
  const cluster = new SyncCluster({ keys: 60, flushMs: [5, 5] });
  cluster.begin();
  const { trace } = cluster.world;
  cluster.start("c");
  const isLastSent = (): boolean =>
    [...(cluster.state(B)?.transfers.values() ?? [])].some(
      ({ isReady, at, inFlight: flying }) => isReady && at === null && flying.size > 0,
    );
  expect(cluster.runUntil(isLastSent, 60_000)).toBe(true);
  cluster.world.pauseDisk(C);
  cluster.fileBytes = 64 * MIB; // the snapshot is too old when the last chunks are missed
  cluster.runFor(SYNC_TIMING.stallMs + 1_000);
  cluster.world.resumeDisk(C);
  expect(cluster.runUntil(() => trace.marks.has("sync.draining"), 2_000)).toBe(true);
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([
    cluster.world.violations,
    trace.marks.has("sync.snapshot-old"),
    trace.marks.has("sync.foreign"),
  ]).toEqual([[], true, false]);
});

test("after a lost chunk a newer snapshot takes over, and no chunk of the older one is packed from it", () => {
  const cluster = new SyncCluster({
    keys: 60,
    flushMs: [5, 5],
    limits: { chunkBytes: 1 << 20, chunkKeys: 3, windowChunks: 5, windowBytes: 8 << 20 },
  });
  cluster.begin();
  const { network, trace } = cluster.world;
  const chunks = { kind: "sync.chunk", from: "b", to: "c" };
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) >= 4, 5_000),
  ).toBe(true);
  network.hold(chunks);
  expect(cluster.runUntil(() => network.held.length > 0, 1_000)).toBe(true);
  network.release(chunks); // and lost
  cluster.runFor(1_000);
  for (let n = 0; n < 30; n++) cluster.put(n * 2);
  cluster.fileBytes = 64 * MIB;
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([
    cluster.world.violations,
    trace.marks.has("sync.snapshot-old"),
    trace.marks.has("sync.abandoned"),
  ]).toEqual([[], true, false]);
});

test("a start that a newer one overtook does not rewind the copy", () => {
  const cluster = new SyncCluster({ keys: 30, flushMs: [5, 5] });
  cluster.begin();
  const { courier, network } = cluster.world;
  const starts = { kind: "sync.start", from: "b", to: "c" };
  network.hold(starts);
  cluster.start("c");
  expect(cluster.runUntil(() => network.held.length > 0, 10_000)).toBe(true);
  for (let n = 0; n < 9; n++) cluster.put(n);
  cluster.fileBytes = 64 * MIB;
  expect(cluster.runUntil(() => network.held.length > 1, 10_000)).toBe(true);
  for (const [at, frame] of network.release(starts).reverse().entries()) courier.launch(frame, at);
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([
    cluster.world.violations,
    cluster.markCount("sync.start-late"),
    cluster.markCount("sync.abandoned"),
  ]).toEqual([[], 1, 0]);
});

test("a copy whose provider is lost while the last rows are written goes on with another one", () => {
  const cluster = new SyncCluster({ keys: 30, flushMs: [5, 5] });
  cluster.begin();
  cluster.start("c");
  expect(cluster.runUntil(() => cluster.state(C).requester.cursor?.cursor === null, 60_000)).toBe(
    true,
  );
  cluster.world.pauseDisk(C);
  cluster.world.crashNode(B);
  cluster.runFor(100);
  cluster.world.resumeDisk(C);
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([
    cluster.world.violations,
    cluster.markCount("sync.abandoned"),
    cluster.markCount("sync.resumed"),
  ]).toEqual([[], 1, 1]);
});

test("a version that does not follow what was copied is of another history, and stops the node", () => {
  const cluster = new SyncCluster({ keys: 60, flushMs: [5, 5] });
  cluster.begin();
  const { courier, network, processes } = cluster.world;
  const versions = { kind: "sync.recent", from: "b", to: "c" };
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) >= 4, 5_000),
  ).toBe(true);
  for (let n = 0; n < 30; n++) cluster.put(n * 2);
  cluster.fileBytes = 64 * MIB; // the copy is of two snapshots, and replays what came since the first
  network.hold(versions);
  expect(cluster.runUntil(() => network.held.length > 0, 10_000)).toBe(true);
  const { requester } = cluster.state(C);
  requester.cursor = { ...requester.cursor!, positionHash: new Uint8Array(32) };
  for (const frame of network.release(versions)) courier.launch(frame, 0);
  cluster.runFor(100);
  expect(
    [...processes.values()].flatMap(({ end }) => (end?.kind === "halted" ? [end.code] : [])),
  ).toEqual(["PAXOS_FORK"]);
});

test("an interrupted copy of an empty store starts over once the first versions are trimmed", () => {
  const cluster = new SyncCluster();
  cluster.begin({ behind: 0 });
  const [transfer, none] = [new Uint8Array(8), new Uint8Array(32)];
  const rows = [
    syncRows.putFlag({ provider: nodeId("b"), transfer, isForced: false, isCleared: true }),
    syncRows.putCursor({
      ...{ transfer, oldest: 0, oldestHash: none, version: 0, position: 0, positionHash: none },
      ...{ cursor: null, number: 1, digest: none, isDelta: false },
    }),
  ];
  cluster.world.changeDisk(nodeId("c"), (disk) => ({
    ...disk,
    dbs: { ...disk.dbs, local: applyBatch(disk.dbs.local, rows, 0) },
  }));
  cluster.start("c");
  expect([cluster.runUntil(cluster.isWhole, 120_000), cluster.world.violations]).toEqual([
    true,
    [],
  ]);
});
