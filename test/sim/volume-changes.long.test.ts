/** What counts as unchanged: marks, changed blocks and stale mirrors, after a cluster has gone back. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { Future, spawn, until } from "../../src/engine/host/task.ts";
import { deleteOrphanSnapshots } from "../../src/engine/node/volume/backup-snapshots.ts";
import { readMirror } from "../../src/engine/sim/volume/audit.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { backupSnapshotName } from "../../src/engine/volume/layers/identity.ts";
import {
  deleteSnapshot,
  findSnapshot,
  listSnapshots,
  type SnapshotRequest,
  takeSnapshot,
} from "../../src/engine/volume/layers/operator.ts";
import { requestExtents } from "../../src/engine/volume/layers/snapshot-disk.ts";
import { changedRanges } from "../../src/engine/volume/layers/transfer.ts";
import { EXTENT_BLOCKS } from "../../src/engine/volume/mirror/table-page.ts";
import { deleteVolume } from "../../src/engine/volume/operator/operator.ts";
import { AREA_BLOCKS } from "../../src/engine/wire/volume-layers.ts";
import { a, BLOCK, b, byteAt, c, served } from "./served-volume.ts";

setDefaultTimeout(120_000);
const NIGHTLY = backupSnapshotName("0000000a", "a");

/** The offsets of the blocks that have changed, or "everything". */
const since = (mark: string) =>
  function* (asking: SnapshotRequest) {
    const { isFull, ranges } = yield* changedRanges(asking, 0, mark);
    return isFull ? "everything" : ranges.map(({ offset }) => offset);
  };

test("the mark of a backup outlives its snapshot, many others and a restart", () => {
  const { disk, on, cluster, world, map } = served();
  disk.write(0, 4, 0xaa);
  const { mark } = on(NIGHTLY, takeSnapshot);
  on(NIGHTLY, deleteSnapshot);
  for (let hour = 0; hour < 20; hour++) {
    on("hourly", takeSnapshot);
    on("hourly", deleteSnapshot);
  }
  cluster.kill(a);
  world.startNode(a);
  runFor(world, 10_000);
  disk.write(9, 1, 0xbb);
  on("now", takeSnapshot);
  expect(on("now", since(mark))).toEqual([9 * BLOCK]);
  // An earlier release put the volume's id first.
  expect(on("now", since(mark.replace(/^\d+/, `${map().id}`)))).toBe("everything");
});

test("a mark of a history that was abandoned for a copy counts for nothing", () => {
  const { disk, on, copyAll, world } = served();
  disk.write(0, 4, 0xaa);
  const shared = on("shared", takeSnapshot);
  runFor(world, 1_000);
  const revert = copyAll();
  disk.write(0, 1, 0xbb);
  const abandoned = on("abandoned", takeSnapshot);
  revert();
  disk.write(9, 1, 0xcc);
  on("now", takeSnapshot);
  expect(on("now", byteAt(0))).toBe(0xaa);
  expect(on("now", since(abandoned.mark))).toBe("everything");
  expect(on("now", since(shared.mark))).toEqual([9 * BLOCK]);
});

test("a snapshot that two histories complete has another mark in each", () => {
  const { disk, on, copyAll, world, cluster, map } = served();
  disk.write(0, 4, 0xaa);
  cluster.act(a, (node) => {
    spawn(takeSnapshot({ node, name: "v", snapshot: "one", timeoutMs: 5_000 }));
  });
  runFor(world, 5_000, () => map().tree?.snapshots[0]?.isReady === false);
  const revert = copyAll();
  runFor(world, 1_000);
  const [first] = on("", (asking) => listSnapshots(asking, false)).snapshots;
  revert();
  on("now", takeSnapshot);
  expect(on("one", byteAt(0))).toBe(0xaa);
  expect(on("now", since(first!.mark))).toBe("everything");
});

test("after a recovery, every block has changed since an earlier snapshot, also in a clone", () => {
  const { disk, on, clone, cluster, recoverFromC, world } = served();
  disk.write(0, 1, 0xaa);
  on("one", takeSnapshot);
  clone("one", [c]);
  const { mark } = on("mine", takeSnapshot, "clone");
  function* changedInFirstTwo(asking: SnapshotRequest) {
    const [{ id: volume }, { id }] = yield* findSnapshot(asking);
    const part = { volume, snapshot: 0, range: { first: 0, count: 2 } };
    return (yield* requestExtents(asking.node, part, id))?.map(({ kind }) => kind);
  }
  const both = () => [on("one", changedInFirstTwo), on("mine", changedInFirstTwo, "clone")];
  expect(both()).toEqual([[0], [0]]);
  runFor(world, 1_000);
  cluster.kill(c);
  disk.write(5, 1, 0xbb);
  recoverFromC();
  expect(both()).toEqual([[1], [1]]);
  on("later", takeSnapshot, "clone");
  expect(on("later", since(mark), "clone")).toBe("everything");
});

test("a mirror that was not put back with the others keeps no block of its own history", () => {
  const { disk, copyAll, cluster, world, map } = served();
  const nextEpoch = (): void => {
    cluster.kill(disk.owner().state.host.self);
    for (const id of [a, b]) world.startNode(id);
    runFor(world, 10_000);
  };
  disk.write(0, 2, 0xaa);
  runFor(world, 1_000);
  const revert = copyAll();
  cluster.claim(b, disk.id);
  runFor(world, 10_000);
  disk.write(0, 1, 0xbb);
  runFor(world, 1_000);
  revert(c);
  disk.write(1, 1, 0xcc);
  nextEpoch();
  world.startNode(c);
  runFor(world, 20_000, () => cluster.isWhole(disk.id));
  const held = readMirror(cluster, map(), c, { first: 0, count: 2 });
  expect([held?.[0], held?.[BLOCK]]).toEqual([0xaa, 0xcc]);
});

type Served = ReturnType<typeof served>;

/**
 * Runs one seed twice, so that both runs have the same epoch and session, as after the machines were
 * put back to a copy of their memory. The second run gets the mirror `c` of the first.
 */
function withMirrorOf(steps: Record<"common" | "abandoned" | "present", (all: Served) => void>) {
  const first = served();
  const second = served();
  for (const all of [first, second]) {
    steps.common(all);
    runFor(all.world, 1_000);
  }
  steps.abandoned(first);
  second.cluster.kill(c);
  steps.present(second);
  runFor(second.world, 2_000);
  expect(second.map().session).toBe(first.map().session);
  second.world.filesOf(c).restore(first.world.filesOf(c).copy());
  second.world.startNode(c);
  runFor(second.world, 20_000);
  expect(second.cluster.isWhole(second.disk.id)).toBe(true);
  return (block: number) => readMirror(second.cluster, second.map(), c, { first: block, count: 1 });
}

const fill = ({ disk }: Served) => disk.write(0, 4, 0xaa);

test("a mirror that was left out of a revert in one epoch keeps no block of its own", () => {
  const held = withMirrorOf({
    common: fill,
    abandoned: ({ disk }) => disk.write(0, 1, 0xbb),
    present: ({ disk }) => disk.write(1, 1, 0xcc),
  });
  expect([held(0)?.[0], held(1)?.[0]]).toEqual([0xaa, 0xcc]);
});

test("a mirror that was left out of a revert in one epoch keeps no other content under the same stamp", () => {
  const held = withMirrorOf({
    common: fill,
    abandoned: ({ disk }) => disk.write(0, 1, 0xbb),
    present: ({ disk }) => disk.write(0, 1, 0xcc),
  });
  expect([held(0)?.[0], held(1)?.[0]]).toEqual([0xcc, 0xaa]);
});

test("a mirror that was left out of a revert gets the writes that its prefix seems to cover", () => {
  const held = withMirrorOf({
    common: fill,
    abandoned: ({ disk }) => disk.write(0, 1, 0xbb),
    present: ({ disk }) => [disk.write(1, 1, 0xcc), disk.write(0, 1, 0xdd)],
  });
  expect([held(0)?.[0], held(1)?.[0]]).toEqual([0xdd, 0xcc]);
});

test("a mirror that was left out of a revert in the middle of a resync keeps none of its copies", () => {
  const held = withMirrorOf({
    common: fill,
    abandoned: ({ disk, cluster, world }) => {
      cluster.kill(c);
      disk.write(0, 1, 0xbb);
      runFor(world, 2_000);
      const { calls } = disk.owner().state.node;
      const reply = calls.reply.bind(calls);
      calls.reply = function* (node, call, ms) {
        if (call.kind === "volume.join") yield* new Future<void>();
        return yield* reply(node, call, ms);
      };
      world.startNode(c);
      runFor(world, 5_000);
      expect(disk.owner().state.peerOf(c)?.resync).toMatchObject({ sentBytes: BLOCK });
    },
    present: ({ disk }) => disk.write(1, 1, 0xcc),
  });
  expect([held(0)?.[0], held(1)?.[0]]).toEqual([0xaa, 0xcc]);
});

test("a mirror that was left out of a revert gets back the snapshot that it had deleted", () => {
  const held = withMirrorOf({
    common: (all) => {
      all.disk.write(0, 48, 0xaa);
      all.on("s", takeSnapshot);
      all.disk.write(1, 1, 0xbb);
    },
    abandoned: (all) => {
      all.on("s", deleteSnapshot);
      all.merge();
      runFor(all.world, 2_000);
      expect(all.filesOn(c)).not.toContain(`table.${AREA_BLOCKS / EXTENT_BLOCKS}`);
    },
    present: ({ disk }) => disk.write(9, 1, 0xcc),
  });
  expect(held(1)?.[0]).toBe(0xbb);
});

test("a clean mirror that comes back with writes which the owner never made is resynced", () => {
  const first = served();
  const { disk, cluster, world, map } = served();
  for (const each of [first.disk, disk]) each.write(0, 4, 0xaa);
  first.disk.write(0, 1, 0xbb);
  cluster.kill(c);
  world.filesOf(c).restore(first.world.filesOf(c).copy());
  world.startNode(c);
  runFor(world, 10_000);
  expect(cluster.isWhole(disk.id)).toBe(true);
  expect(readMirror(cluster, map(), c, { first: 0, count: 1 })?.[0]).toBe(0xaa);
});

test("a volume whose snapshots are all in use gives a backup one more, which no store has", () => {
  const { disk, on, cluster, world, map } = served();
  for (let at = 0; at < 128; at++) on(`s${at}`, takeSnapshot);
  disk.write(0, 1, 0xaa);
  const { mark } = on(NIGHTLY, takeSnapshot);
  disk.write(0, 1, 0xbb);
  const readOnB = () =>
    cluster.finish(b, 60_000, (node) =>
      byteAt(0)({ node, name: "v", snapshot: NIGHTLY, timeoutMs: 5_000 }),
    );
  expect(readOnB()).toBe(0xaa);
  expect(cluster.nodeOf(b)!.mapOf(disk.id)!.tree!.snapshots).toHaveLength(128);
  expect(() => on("more", takeSnapshot)).toThrow("v has 128 snapshots");
  on("s0", deleteSnapshot);
  on("more", takeSnapshot);
  expect(readOnB()).toBe(0xaa);
  cluster.finish(b, 60_000, (node) =>
    deleteOrphanSnapshots(node, () => until((done) => done(true))),
  );
  on(NIGHTLY, takeSnapshot);
  expect(on(NIGHTLY, since(mark))).toEqual([0]);
  cluster.kill(a);
  world.startNode(a);
  runFor(world, 10_000);
  expect(readOnB).toThrow("has no snapshot named");
  expect([map().tree?.layers.length, disk.byteAt(0)]).toEqual([129, 0xbb]);
});

test("the snapshot of a backup does not keep a volume from being deleted", () => {
  const { on } = served();
  on(NIGHTLY, takeSnapshot);
  expect(on("", ({ node }) => deleteVolume(node, "v", 5_000))).toMatchObject({ deleted: true });
});
