/** A simulated cluster of three nodes with the volume `v`, and what tests of snapshots do with it. */
import { expect } from "bun:test";
import { crc32 } from "node:zlib";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import { Future, type Task, until } from "../../src/engine/host/task.ts";
import type { VolumeCluster } from "../../src/engine/sim/volume/cluster.ts";
import { type IoRequest, sectorsOf } from "../../src/engine/sim/volume/connection.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { Disk, IoError } from "../../src/engine/volume/disk.ts";
import { cloneSnapshot, type SnapshotRequest } from "../../src/engine/volume/layers/operator.ts";
import { readBytes } from "../../src/engine/volume/layers/transfer.ts";
import { needsCleanup, treeOf } from "../../src/engine/volume/layers/tree.ts";
import { recoverVolume } from "../../src/engine/volume/operator/operator.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { bodyBytes, DATA, HOLE } from "../../src/engine/wire/volume-messages.ts";

export const a = nodeId("a");
export const b = nodeId("b");
export const c = nodeId("c");
export const BLOCK = 4_096;
/** A direct write of one of these bytes ends in the CRC-32 of its last block, so that both have one checksum. */
export const SELF_CHECKED = [0xe1, 0xe2];

export function served(sizeBytes = 1_024 * BLOCK, windowBytes = SCENARIO_LIMITS.windowBytes) {
  const limits = { ...SCENARIO_LIMITS, windowBytes, syncBytes: windowBytes / 4 };
  const scenario = new ScriptedVolumes({ seed: 1, nodeCount: 3, recording: false, limits });
  const volume = scenario.create({ name: "v", sizeBytes, answer: "applied" });
  const { cluster } = scenario;
  const io = (request: IoRequest, via = a) => {
    scenario.ask(volume, { client: via, via, label: "" }, request, () => "");
    const [sent] = volume.clients.get(via)!.open;
    runFor(cluster.world, 5_000, () => !scenario.isWaiting);
    return sent?.outcome;
  };
  const on = <T>(snapshot: string, command: (asking: SnapshotRequest) => Task<T>, name = "v"): T =>
    cluster.finish(a, 60_000, (node) => command({ node, name, snapshot, timeoutMs: 5_000 }));
  const paxos = (request: WireRequest) =>
    cluster.finish(a, 5_000, function* ({ host }) {
      return yield* host.ask(request);
    });
  return {
    scenario,
    volume,
    disk: direct(cluster, volume.map.id),
    cluster,
    world: cluster.world,
    map: () => scenario.mapOf(volume),
    write: (first: number, count: number, byte: number, via = a, isFua = true) => {
      const sectors = sectorsOf({ first, count });
      return io({ kind: "write", content: DATA, sectors, value: byte * 0x0101_0101, isFua }, via);
    },
    on,
    paxos,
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
    /** Clones a snapshot of `v`, and waits for the clone's owner. */
    clone: (snapshot: string, nodes?: NodeId[]) => {
      const name = "clone";
      on(snapshot, (asking) => cloneSnapshot(asking, { name, on: nodes }));
      const map = cluster
        .nodeOf(a)!
        .maps()
        .find((each) => each.name === name)!;
      cluster.wake(a, map);
      runFor(cluster.world, 10_000, () => cluster.isWhole(map.id));
      return direct(cluster, map.id);
    },
    /** The disks of a and b are lost, and the volume is recovered from c, which must be down. */
    recoverFromC: () => {
      for (const id of [a, b]) cluster.kill(id);
      for (const id of [a, b]) cluster.world.filesOf(id).restore(new Map());
      for (const id of [a, b, c]) cluster.world.startNode(id);
      runFor(cluster.world, 5_000);
      cluster.finish(c, 60_000, (node) => recoverVolume(node, "v", 30_000));
      runFor(cluster.world, 10_000, () => cluster.isWhole(volume.map.id));
    },
    /** Copies every machine. The result puts them back, and starts all but those that it is given. */
    copyAll: () => {
      const { world } = cluster;
      const copies = [a, b, c].map((id) => ({ id, files: world.filesOf(id).copy() }));
      const map = scenario.mapOf(volume);
      return (...spared: NodeId[]) => {
        // The store gets the old map as a change, which no volume code can tell from the old row.
        const { version } = scenario.mapOf(volume);
        paxos({ kind: "volume.swap", map: { ...map, version: version + 1 } });
        for (const id of [a, b, c]) cluster.kill(id);
        for (const { id, files } of copies.filter((each) => !spared.includes(each.id))) {
          world.filesOf(id).restore(files);
          world.startNode(id);
        }
        runFor(world, 10_000);
      };
    },
    /** The table files and extent files of `v` on a node. */
    filesOn: (id: NodeId) =>
      cluster.world
        .filesOf(id)
        .list("v")
        .filter((name) => /^(table|extent)/.test(name)),
    merge: () => {
      runFor(cluster.world, 60_000, () => !needsCleanup(treeOf(scenario.mapOf(volume))));
      expect(treeOf(scenario.mapOf(volume)).freed).toEqual([]);
    },
  };
}

export const byteAt = (block: number) =>
  function* (asking: SnapshotRequest): Task<number | undefined> {
    return (yield* readBytes(asking, block * BLOCK, BLOCK))[0];
  };

/** Requests at a volume's owner, which no history judges. */
export function direct(cluster: VolumeCluster, id: number) {
  const owner = () => cluster.activeOwner(id)!;
  const client = { id: "direct", unreadBytes: () => 0, resume() {}, close() {} };
  const ask = <T>(request: (disk: Disk, done: (result: T) => void) => void): T =>
    cluster.finish(owner().state.host.self, 60_000, function* () {
      const disk = owner().connect(client);
      const result = yield* until<T>((done) => request(disk, done));
      disk.close();
      return result;
    });
  const submit = (kind: number, first: number, count: number, byte: number) => {
    const body = new Uint8Array(bodyBytes(kind, count)).fill(byte);
    if (SELF_CHECKED.includes(byte))
      Buffer.from(body.buffer).writeUInt32LE(crc32(body.subarray(-BLOCK, -4)), body.length - 4);
    const write = { kind, first, count, body, keepHead: 0, keepTail: 0 };
    return (
      ask<IoError | null>((disk, done) => disk.write({ ...write, done })) ??
      ask<IoError | null>((disk, done) => disk.flush(done))
    );
  };
  return {
    id,
    owner,
    write: (first: number, count: number, byte: number) => submit(DATA, first, count, byte),
    trim: (first: number, count: number) => submit(HOLE, first, count, 0),
    isKnownHole: (first: number) =>
      ask<boolean | undefined>((disk, done) => done(disk.isKnownHole?.({ first, count: 1 }))),
    /** The first byte of a block, or the error. */
    byteAt: (first: number) => {
      const data = new Uint8Array(BLOCK).fill(0xee);
      const range = { first, count: 1 };
      return ask<IoError | null>((disk, done) => disk.read(range, data, 0, done)) ?? data[0];
    },
  };
}
