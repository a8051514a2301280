/** The space of snapshots and clones: full disks, tables that are left over, and flattening. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import { type Future, spawn, type Task } from "../../src/engine/host/task.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import {
  cloneSnapshot,
  deleteSnapshot,
  flattenVolume,
  type SnapshotRequest,
  takeSnapshot,
} from "../../src/engine/volume/layers/operator.ts";
import { treeOf } from "../../src/engine/volume/layers/tree.ts";
import { deleteVolume } from "../../src/engine/volume/operator/operator.ts";
import { AREA_BLOCKS } from "../../src/engine/wire/volume-layers.ts";
import { DATA } from "../../src/engine/wire/volume-messages.ts";
import { a, BLOCK, b, byteAt, c, served } from "./served-volume.ts";

setDefaultTimeout(120_000);
/** Free space that leaves room for overwrites only. */
const FULL_BYTES = SCENARIO_LIMITS.reserveBytes + 4 * 1_024 * 1_024;

function* flatten(asking: SnapshotRequest): Task {
  while (!(yield* flattenVolume(asking)).isFlat);
}

test("a full disk takes the same overwrites after a snapshot is deleted, and the merge ends once there is room", () => {
  const { disk, on, world, merge, map } = served();
  disk.write(0, 48, 0xaa);
  on("one", takeSnapshot);
  disk.write(100, 16, 0xbb);
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(FULL_BYTES);
  runFor(world, 2_000);
  expect([disk.write(200, 1, 0xcc), disk.write(100, 1, 0xcc)]).toEqual(["ENOSPC", null]);
  on("one", deleteSnapshot);
  runFor(world, 5_000);
  expect(disk.write(101, 1, 0xcc)).toBeNull();
  on("two", takeSnapshot);
  on("two", deleteSnapshot);
  runFor(world, 10_000);
  expect(disk.write(102, 1, 0xcc)).toBeNull();
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(null);
  merge();
  expect(map().tree?.layers).toHaveLength(1);
  expect([0, 102, 103].map(disk.byteAt)).toEqual([0xaa, 0xcc, 0xbb]);
});

test("a merge does not make a mirror stale that is full", () => {
  const { disk, on, world, map } = served();
  disk.write(0, 48, 0xaa);
  on("one", takeSnapshot);
  disk.write(100, 64, 0xbb);
  runFor(world, 1_000);
  world.filesOf(c).leaveFree(SCENARIO_LIMITS.reserveBytes + 128 * 1_024);
  runFor(world, 2_000);
  on("one", deleteSnapshot);
  runFor(world, 5_000);
  expect(world.trace.marks.get("volume.nospace")).toBeUndefined();
  expect(map().mirrors.map(({ isClean }) => isClean)).toEqual([true, true, true]);
});

test("a mirror that runs full during its resync is clean again after a trim", () => {
  const { disk, cluster, world, owner, hold } = served();
  for (let first = 0; first < 512; first += 128) disk.write(first, 128, 0xaa);
  runFor(world, 40_000);
  cluster.kill(c);
  disk.write(0, 1, 0xbb);
  runFor(world, 3_000);
  const peer = owner().state.peerOf(c)!;
  hold(owner()["reads"], "fetchRuns");
  world.startNode(c);
  expect(runFor(world, 10_000, () => peer.resync?.phase === "streaming")).toBe("met");
  world.filesOf(c).leaveFree(SCENARIO_LIMITS.reserveBytes);
  disk.write(512, 128, 0xcc);
  runFor(world, 2_000, () => peer.resync === null);
  expect(peer).toMatchObject({ isClean: false, isFull: true, resync: null });
  // The owner looks for trouble in each tick, so the next resync must take longer than one.
  world.filesOf(c).transferMs = [2 * SCENARIO_LIMITS.tickMs, 2 * SCENARIO_LIMITS.tickMs];
  disk.trim(0, 1_024);
  expect(runFor(world, 30_000, () => cluster.isWhole(disk.id))).toBe("met");
});

/** The volume has data in the areas 0 to 2, and `deleteAll` leaves it one layer in area 0. */
function layered() {
  const all = served();
  all.disk.write(0, 48, 0xaa);
  for (const at of [1, 2]) {
    all.on(`s${at}`, takeSnapshot);
    all.disk.write(at, 1, at);
  }
  runFor(all.world, 1_000);
  const deleteAll = (): void => {
    for (const name of ["s1", "s2"]) all.on(name, deleteSnapshot);
    all.merge();
    runFor(all.world, 2_000);
  };
  /** The last area has the copy of the tree. */
  const areasOn = (id: typeof a): number[] => [
    ...new Set(all.filesOn(id).map((name) => Math.floor(Number(name.split(".")[1]) / 8_192))),
  ];
  return { ...all, deleteAll, areasOn };
}

test("deleted snapshots leave no table or extent file, and the mirrors open again without them", () => {
  const { disk, world, deleteAll, areasOn } = layered();
  runFor(world, SCENARIO_LIMITS.checkpointIdleMs);
  expect(areasOn(b).toSorted()).toEqual([0, 1, 2, 255]);
  deleteAll();
  for (const id of [a, b, c]) expect(areasOn(id).toSorted()).toEqual([0, 255]);
  for (const id of [a, b, c]) world.crashNode(id);
  for (const id of [a, b, c]) world.startNode(id);
  runFor(world, 10_000);
  expect([0, 1, 2].map(disk.byteAt)).toEqual([0xaa, 1, 2]);
});

test("the tables stay while a stale mirror needs their trims", () => {
  const { cluster, world, deleteAll, areasOn } = layered();
  runFor(world, SCENARIO_LIMITS.checkpointIdleMs);
  cluster.kill(c);
  deleteAll();
  expect(areasOn(b)).toContain(1);
  world.startNode(c);
  runFor(world, 15_000);
  for (const id of [a, b, c]) expect(areasOn(id).toSorted()).toEqual([0, 255]);
});

test("a mirror that comes back from an old copy loses the blocks whose trims are forgotten", () => {
  const { cluster, world, deleteAll, disk } = layered();
  const copy = world.filesOf(c).copy();
  deleteAll();
  cluster.kill(c);
  world.filesOf(c).restore(copy);
  world.startNode(c);
  runFor(world, 10_000);
  expect(cluster.isWhole(disk.id)).toBe(true);
  expect(disk.owner().state.peers.map((peer) => peer.allocatedBlocks)).toEqual([49, 49, 49]);
});

test("a late repair brings no block back into an extent that was forgotten", () => {
  const { cluster, world, deleteAll, disk } = layered();
  const { reads, state } = disk.owner();
  const ranges = [{ first: AREA_BLOCKS + 1, count: 1 }];
  const runs = cluster.finish(a, 5_000, () => reads.fetchRuns(ranges, 0))!;
  expect(runs).toMatchObject([{ kind: DATA }]);
  deleteAll();
  const copy = { kind: "volume.copy", volume: disk.id, link: state.peerOf(c)!.link, runs } as const;
  cluster.finish(a, 5_000, ({ calls }) => calls.reply(c, copy, 5_000));
  runFor(world, 1_000);
  expect(state.peerOf(c)?.allocatedBlocks).toBe(49);
});

test("a clone stores no trim of what its origin does not have", () => {
  const { disk, on, clone } = served(2 ** 30);
  disk.write(9_000, 1, 0xaa);
  on("one", takeSnapshot);
  const thin = clone("one");
  for (let first = 0; first < 2 ** 18; first += 8_192) expect(thin.trim(first, 8_192)).toBeNull();
  expect([thin.owner().state.counters.transactions, thin.byteAt(9_000)]).toEqual([1, 0]);
});

/** The clone has a snapshot, a write and a trim, and inherits blocks that lie far apart. */
function cloned() {
  const all = served(2 ** 30);
  all.disk.write(0, 8, 0xaa);
  all.disk.write(200_000, 1, 0xbb);
  all.on("one", takeSnapshot);
  const copy = all.clone("one");
  copy.write(1, 1, 0xcc);
  all.on("mine", takeSnapshot, "clone");
  copy.write(2, 1, 0xdd);
  copy.trim(3, 1);
  const content = () => [0, 1, 2, 3, 9, 200_000].map(copy.byteAt);
  return { ...all, copy, content };
}

test("a flattened clone and its snapshot stay the same without their origin", () => {
  const { on, content, world } = cloned();
  on("", flatten, "clone");
  runFor(world, 1_000);
  on("", ({ node }) => deleteVolume(node, "v", 5_000, true));
  expect(content()).toEqual([0xaa, 0xcc, 0xdd, 0, 0, 0xbb]);
  expect([1, 2, 3].map((block) => on("mine", byteAt(block), "clone"))).toEqual([0xcc, 0xaa, 0xaa]);
});

test("a clone is flat only once the copies are durable, and a power cut loses none", () => {
  const { on, content, world, cluster, copy } = cloned();
  for (const id of [a, b, c]) world.filesOf(id).syncMs = [300, 300];
  const { state } = copy.owner();
  cluster.act(a, (node) => spawn(flatten({ node, name: "clone", snapshot: "", timeoutMs: 5_000 })));
  runFor(world, 10_000, () => state.proposed?.tree?.origin === null);
  expect(state.quorumOf((peer) => peer.durable)).toBe(state.window.newest);
  for (const id of [a, b, c]) world.crashNode(id);
  for (const id of [a, b, c]) world.startNode(id);
  runFor(world, 15_000);
  on("", flatten, "clone");
  expect(treeOf(copy.owner().state.map).origin).toBeNull();
  expect(content()).toEqual([0xaa, 0xcc, 0xdd, 0, 0, 0xbb]);
});

test("a client's write beats the copy of a flatten", () => {
  const { disk, on, clone, cluster, world, hold, owner } = served();
  disk.write(0, 8, 0xaa);
  on("one", takeSnapshot);
  const copy = clone("one");
  const go = hold(owner().views, "readThrough");
  cluster.act(a, (node) => spawn(flatten({ node, name: "clone", snapshot: "", timeoutMs: 5_000 })));
  runFor(world, 200);
  copy.write(0, 1, 0xbb);
  go();
  on("", flatten, "clone");
  expect([0, 1].map(copy.byteAt)).toEqual([0xbb, 0xaa]);
});

test("a request that a flatten overtakes still finds the inherited blocks", () => {
  const { on, copy, cluster, world } = cloned();
  const { views, state } = copy.owner();
  const locate = views.locate.bind(views);
  views.locate = function* (...words) {
    views.locate = locate;
    const pieces = yield* locate(...words);
    yield* flatten({
      node: cluster.nodeOf(state.host.self)!,
      name: "clone",
      snapshot: "",
      timeoutMs: 5_000,
    });
    return pieces;
  };
  const asked: Future<unknown>[] = [];
  cluster.act(state.host.self, () => asked.push(spawn(views.extents({ first: 0, count: 1 }))));
  runFor(world, 5_000);
  expect(asked[0]?.result()).toEqual([{ kind: DATA, count: 1 }]);
  expect(on("", flattenVolume, "clone")).toMatchObject({
    isFlat: true,
    doneBytes: 2 ** 18 * BLOCK,
  });
});

test("a flatten without room says so, and leaves the clone as it was", () => {
  const { on, content, world } = cloned();
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(FULL_BYTES);
  runFor(world, 2_000);
  expect(() => on("", flatten, "clone")).toThrow("no room");
  expect(content()).toEqual([0xaa, 0xcc, 0xdd, 0, 0, 0xbb]);
});

/** A clone of 16 MiB of data, on nodes that have this much more than a copy must leave free. */
function largeClone(roomMib: number) {
  const all = served(4_096 * BLOCK);
  const { disk, on, clone, world } = all;
  for (let first = 0; first < 4_096; first += 128) disk.write(first, 128, 0xaa);
  on("one", takeSnapshot);
  const copy = clone("one");
  runFor(world, SCENARIO_LIMITS.checkpointIdleMs + 2_000);
  const { reserveBytes, segmentBytes } = SCENARIO_LIMITS;
  const leave = (mib: number): void =>
    world.filesOf(b).leaveFree(reserveBytes + 2 * segmentBytes + mib * 1_024 * 1_024);
  leave(roomMib);
  return { ...all, copy, leave, copiedBytes: () => copy.owner().state.allocatedBytes() };
}

test("a flatten that does not fit is refused before it takes any room, and works once it fits", () => {
  const { on, copy, leave, copiedBytes, world } = largeClone(15);
  const before = copiedBytes();
  expect(() => on("", flatten, "clone")).toThrow(/16 MiB.*no room for that on the node b$/);
  runFor(world, 5_000);
  expect(copiedBytes()).toBe(before);
  leave(64);
  on("", flatten, "clone");
  expect([treeOf(copy.owner().state.map).origin, copy.byteAt(4_095)]).toEqual([null, 0xaa]);
});

test.each([
  ["goes on if the room comes back", true],
  ["gives up if it does not", false],
])("a flatten that loses its room waits, and %s", (_, comesBack) => {
  const { on, copy, leave, copiedBytes, world, hold, owner } = largeClone(64);
  const { mover } = copy.owner().cleanup;
  // One step takes a quarter of the data.
  mover.stepBlocks = () => 1_024;
  const go = hold(owner().views, "readThrough");
  on("", flattenVolume, "clone");
  leave(8);
  go();
  for (let call = 0; call < 20; call++) expect(on("", flattenVolume, "clone").isFlat).toBe(false);
  // The one further block is a page of the table.
  expect(copiedBytes()).toBe(1_025 * BLOCK);
  if (comesBack) {
    leave(64);
    on("", flatten, "clone");
  } else expect(() => on("", flatten, "clone")).toThrow("12 MiB");
  runFor(world, 1_000);
  expect(treeOf(copy.owner().state.map).origin === null).toBe(comesBack);
});

test("a flatten needs no room for what the clone has already", () => {
  const { on, copy, leave } = largeClone(256);
  for (let first = 0; first < 4_096; first += 128) copy.write(first, 128, 0xbb);
  leave(8);
  on("", flatten, "clone");
  expect(treeOf(copy.owner().state.map).origin).toBeNull();
});

test("a clone whose mirrors cannot open on full disks is refused for lack of room", () => {
  const { disk, on, world } = served();
  disk.write(0, 1, 0xaa);
  on("one", takeSnapshot);
  on("one", (asking) => cloneSnapshot(asking, { name: "clone" }));
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(0);
  expect(() => on("", flatten, "clone")).toThrow(expect.objectContaining({ code: "VOLUME_FULL" }));
});

test("a layer that holds only trims keeps its table", () => {
  const { disk, on, world } = served();
  disk.write(0, 1, 0xaa);
  on("one", takeSnapshot);
  disk.trim(0, 1);
  runFor(world, SCENARIO_LIMITS.checkpointIdleMs + 2_000);
  expect([disk.byteAt(0), on("one", byteAt(0))]).toEqual([0, 0xaa]);
});
