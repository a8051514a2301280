/** Snapshots in the cases that seeds do not reach: races in Paxos, old stores, lost blocks, full disks. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { Future, spawn, type Task } from "../../src/engine/host/task.ts";
import { STORY_LIMITS } from "../../src/engine/sim/volume/area.ts";
import { type IoRequest, sectorsOf } from "../../src/engine/sim/volume/connection.ts";
import { rot } from "../../src/engine/sim/volume/rot.ts";
import { VolumeStory } from "../../src/engine/sim/volume/story.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { commandOwner } from "../../src/engine/volume/asking.ts";
import type { LayerCommand } from "../../src/engine/volume/layers/commands.ts";
import {
  type Asking,
  cloneSnapshot,
  deleteSnapshot,
  listSnapshots,
  rollBack,
  takeSnapshot,
} from "../../src/engine/volume/layers/operator.ts";
import { readBytes } from "../../src/engine/volume/layers/transfer.ts";
import { isUntidy, PLAIN, readySnapshots, treeOf } from "../../src/engine/volume/layers/tree.ts";
import type { Request } from "../../src/engine/wire/messages.ts";
import { DATA } from "../../src/engine/wire/volume-messages.ts";

setDefaultTimeout(120_000);
const [a, b, c] = [nodeId("a"), nodeId("b"), nodeId("c")];
const BLOCK = 4_096;

function served() {
  const story = new VolumeStory({ seed: 1, nodeCount: 3, recording: false, limits: STORY_LIMITS });
  const volume = story.create({ name: "v", sizeBytes: 1_024 * BLOCK, answer: "applied" });
  const { cluster } = story;
  const io = (request: IoRequest, via = a) => {
    story.ask(volume, { client: via, via, label: "" }, request, () => "");
    const [sent] = volume.clients.get(via)!.open;
    runFor(cluster.world, 5_000, () => !story.isWaiting);
    return sent?.outcome;
  };
  return {
    story,
    volume,
    cluster,
    world: cluster.world,
    map: () => story.mapOf(volume),
    write: (first: number, count: number, byte: number, via = a, isFua = true) => {
      const sectors = sectorsOf({ first, count });
      return io({ kind: "write", content: DATA, sectors, value: byte * 0x0101_0101, isFua }, via);
    },
    on: <T>(snapshot: string, command: (asking: Asking) => Task<T>, name = "v"): T =>
      cluster.finish(a, 60_000, (node) => command({ node, name, snapshot, timeoutMs: 5_000 })),
    paxos: (request: Request) =>
      cluster.finish(a, 5_000, function* ({ host }) {
        return yield* host.ask(request);
      }),
    owner: () => cluster.activeOwner(volume.map.id)!,
    /** The next call of this task of the owner waits, until the result is called. */
    hold: <Name extends string>(
      part: Record<Name, (...words: never[]) => Task<unknown>>,
      name: Name,
    ) => {
      const [real, gate] = [part[name].bind(part), new Future<void>()];
      part[name] = function* (...words) {
        part[name] = real;
        yield* gate;
        return yield* real(...words);
      };
      return () => {
        cluster.act(a, () => gate.resolve());
        runFor(cluster.world, 500);
      };
    },
    merge: () => {
      runFor(cluster.world, 60_000, () => !isUntidy(treeOf(story.mapOf(volume))));
      expect(treeOf(story.mapOf(volume)).freed).toEqual([]);
    },
  };
}

const byteAt = (block: number) =>
  function* (asking: Asking): Task<number | undefined> {
    return (yield* readBytes(asking, block * BLOCK, BLOCK))[0];
  };

test("Paxos refuses to take a clone's snapshot or volume away, and a clone of a snapshot that is gone", () => {
  const { on, map, paxos, world } = served();
  on("one", takeSnapshot);
  on("one", (asking) => cloneSnapshot(asking, { name: "clone" }));
  runFor(world, 1_000);
  const { id, name, version, tree } = map();
  const without = { ...map(), version: version + 1, tree: { ...tree!, snapshots: [] } };
  expect(paxos({ kind: "volume.swap", map: without })).toMatchObject({ map: { version } });
  expect(paxos({ kind: "volume.delete", name, id })).toMatchObject({ code: "VOLUME_CONFLICT" });
  const origin = { volume: id, volumeName: name, snapshot: 7, snapshotName: "gone" };
  const orphan = { ...map(), id: 8, name: "orphan", tree: { ...PLAIN, origin } };
  expect(paxos({ kind: "volume.create", map: orphan })).toMatchObject({ code: "NOT_FOUND" });
});

test("a map from before its snapshots gets the tree that the mirrors have", () => {
  const { on, map, paxos, write, cluster, world } = served();
  write(0, 2, 0xaa);
  on("one", takeSnapshot);
  write(0, 1, 0xbb);
  runFor(world, 1_000);
  paxos({ kind: "volume.swap", map: { ...map(), version: map().version + 1, tree: undefined } });
  cluster.kill(a);
  world.startNode(a);
  runFor(world, 10_000);
  on("two", takeSnapshot);
  expect([on("one", byteAt(0)), on("two", byteAt(0))]).toEqual([0xaa, 0xbb]);
});

test("a block without a good copy stays an error through a merge, and spoils no other", () => {
  const { on, write, cluster, world, merge, map } = served();
  write(0, 2, 0xaa);
  on("one", takeSnapshot);
  write(8, 8, 0xbb);
  on("two", takeSnapshot);
  runFor(world, 2_000);
  for (const id of [a, b, c])
    expect(rot(cluster.nodeOf(id)!, world.filesOf(id), "v", 0)).not.toBeNull();
  on("one", deleteSnapshot);
  merge();
  expect(map().tree?.layers).toHaveLength(2);
  expect(() => on("two", byteAt(0))).toThrow("cannot be read at 0");
  expect(on("two", byteAt(1))).toBe(0xaa);
});

test("snapshots are taken, and a deletion frees blocks, although the disks are full", () => {
  const { on, write, cluster, world, volume } = served();
  write(0, 48, 0xaa);
  on("one", takeSnapshot);
  write(0, 32, 0xbb);
  const used = () => cluster.activeOwner(volume.map.id)!.state.allocatedBytes()!;
  const { snapshots } = on("", (asking) => listSnapshots(asking, true));
  expect(snapshots).toMatchObject([{ name: "one", heldBytes: 32 * BLOCK }]);
  const before = used();
  for (const id of [a, b, c]) world.filesOf(id).leaveFree(0);
  runFor(world, 1_000);
  for (let at = 0; at < 20; at++) on(`more${at}`, takeSnapshot);
  on("one", deleteSnapshot);
  runFor(world, 5_000);
  expect(before - used()).toBe(32 * BLOCK);
});

test("a rollback is refused while a client is attached, and disconnects one that was cut off", () => {
  const { on, write, world, volume } = served();
  write(0, 1, 0xaa, c);
  on("one", takeSnapshot);
  write(0, 1, 0xbb, c);
  expect(() => on("one", rollBack)).toThrow("v is open, by c via c");
  world.pauseNode(c);
  runFor(world, 3_000);
  on("one", rollBack);
  volume.history.acceptLoss();
  world.resumeNode(c);
  runFor(world, 3_000);
  const client = volume.clients.get(c)!;
  write(0, 1, 0xcc, c);
  on("two", takeSnapshot);
  expect([client.isAlive, on("two", byteAt(0))]).toEqual([false, 0xaa]);
});

test("a volume takes 128 snapshots, and all of them survive a restart", () => {
  const { on, write, world } = served();
  for (let at = 0; at < 128; at++) {
    write(at % 4, 1, at + 1);
    on(`${at}`.padEnd(64, "-"), takeSnapshot);
  }
  expect(() => on("more", takeSnapshot)).toThrow("v has 128 snapshots");
  for (const id of [a, b, c]) world.crashNode(id);
  for (const id of [a, b, c]) world.startNode(id);
  runFor(world, 10_000);
  for (const at of [0, 64, 127]) expect(on(`${at}`.padEnd(64, "-"), byteAt(at % 4))).toBe(at + 1);
});

/** The snapshot is deleted, and the owner is about to move block 0 down into the larger layer. */
function merging() {
  const all = served();
  all.write(0, 8, 0xaa);
  all.on("one", takeSnapshot);
  all.write(0, 1, 0xbb);
  const go = all.hold(all.owner().reads, "fetchRuns");
  all.on("one", deleteSnapshot);
  runFor(all.world, 500);
  expect(all.map().tree?.layers).toHaveLength(3);
  return { ...all, go };
}

test("a client's write beats the copy of a merge", () => {
  const { write, go, merge, on } = merging();
  write(0, 1, 0xcc);
  go();
  merge();
  on("two", takeSnapshot);
  expect(on("two", byteAt(0))).toBe(0xcc);
});

test("a new owner goes on with a merge, and keeps what was written meanwhile", () => {
  const { write, merge, on, cluster, world } = merging();
  write(0, 1, 0xcc);
  cluster.kill(a);
  world.startNode(a);
  runFor(world, 10_000);
  merge();
  on("two", takeSnapshot);
  expect([on("two", byteAt(0)), on("two", byteAt(1))]).toEqual([0xcc, 0xaa]);
});

test("a merge waits for a read that has located its block", () => {
  const { go, cluster, owner, merge } = merging();
  const { reads, views } = owner();
  const [read, data] = [reads.read.bind(reads), new Uint8Array(BLOCK)];
  let resume = () => {};
  reads.read = (...words) => {
    resume = () => read(...words);
  };
  cluster.act(a, () => views.read({ first: 0, count: 1 }, data, 0, () => {}));
  go();
  cluster.act(a, resume);
  merge();
  expect(data[0]).toBe(0xbb);
});

test("a merge waits for a read of the deleted snapshot", () => {
  const { write, on, hold, owner, cluster, world } = served();
  write(0, 8, 0xaa);
  on("one", takeSnapshot);
  write(20, 1, 0xbb);
  const go = hold(owner().views, "locate");
  const reads: Future<number | undefined>[] = [];
  cluster.act(a, (node) => {
    reads.push(spawn(byteAt(20)({ node, name: "v", snapshot: "one", timeoutMs: 5_000 })));
  });
  runFor(world, 10);
  on("one", deleteSnapshot);
  runFor(world, 500);
  go();
  expect(reads[0]?.result()).toBe(0);
});

test("a block is trimmed only after the write that hides it is durable", () => {
  const { write, on, hold, owner, world } = served();
  write(0, 8, 0xaa);
  on("one", takeSnapshot);
  const { state, views, writes } = owner();
  const go = hold(views, "firstHeld");
  on("one", deleteSnapshot);
  write(0, 1, 0xbb, a, false);
  const [{ newest }, submit] = [state.window, writes.submit.bind(writes)];
  const durable: number[] = [];
  writes.submit = (...words) => {
    durable.push(state.quorumOf((peer) => peer.durable));
    return submit(...words);
  };
  go();
  runFor(world, 500);
  expect(durable[0]).toBeGreaterThanOrEqual(newest);
});

test("a snapshot is listed only once it is durable", () => {
  const { write, on, cluster, world, map, owner } = served();
  on("zero", takeSnapshot);
  for (const id of [a, b, c]) world.filesOf(id).syncMs = [300, 300];
  write(0, 1, 0xaa, a, false);
  const { state } = owner();
  const { newest } = state.window;
  cluster.act(a, (node) => {
    spawn(takeSnapshot({ node, name: "v", snapshot: "one", timeoutMs: 5_000 }));
  });
  runFor(world, 5_000, () => readySnapshots(map()).length === 2);
  expect(readySnapshots(map())).toHaveLength(2);
  expect(state.quorumOf((peer) => peer.durable)).toBeGreaterThanOrEqual(newest);
});

test("a late repeat of a command neither brings a snapshot back nor rolls back again", () => {
  const { on, map, write, volume, world } = served();
  const send = (command: LayerCommand) =>
    on("", ({ node }) => commandOwner(node, "v", command, 5_000));
  const take = { kind: "snapshot", id: 7, name: "one" } as const;
  const back = { kind: "rollback", id: 7, branch: 8 } as const;
  send(take);
  send(back);
  send({ ...back, branch: 9 });
  write(0, 1, 0xaa);
  volume.clients.get(a)!.giveUp("closed");
  runFor(world, 1_000);
  send(back);
  on("one", deleteSnapshot);
  send(take);
  expect(map().tree?.snapshots).toEqual([]);
  on("two", takeSnapshot);
  expect(on("two", byteAt(0))).toBe(0xaa);
});
