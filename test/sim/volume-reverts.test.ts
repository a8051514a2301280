/**
 * The machines a and b are put back to a copy of their memory, and the clean mirror c is not. Writes and
 * takeovers follow before the owner has marked c stale.
 */

import { expect, setDefaultTimeout, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { readMirror } from "../../src/engine/sim/volume/audit.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { missingSource } from "../../src/engine/volume/owner/takeover.ts";
import { a, BLOCK, b, c, served } from "./served-volume.ts";

setDefaultTimeout(120_000);
type Writes = readonly (readonly [block: number, byte: number])[];

/**
 * Runs one seed twice. The first run makes the abandoned writes, and c of the second run receives what c of
 * the first was sent. Until `reconnect`, no write of the second run reaches c, as on a dead connection.
 */
function reverted(abandoned: Writes, present: Writes, windowBytes?: number) {
  const first = served(undefined, windowBytes);
  const all = served(undefined, windowBytes);
  const { cluster, world, disk, map } = all;
  const copies = { volume: disk.id, to: c, stamp: null };
  for (const each of [first, all]) {
    each.disk.write(0, 4, 0xaa);
    runFor(each.world, 1_000);
  }
  const mirror = first.cluster.nodeOf(c)!;
  const receive = mirror.receive.bind(mirror);
  mirror.receive = (from, message) => {
    const copy = structuredClone(message);
    if (copy.kind === "volume.write") cluster.act(c, (node) => node.receive(from, copy));
    receive(from, message);
  };
  cluster.gate.mute.add(c);
  runFor(first.world, 10_000);
  for (const [block, byte] of abandoned) first.disk.write(block, 1, byte);
  runFor(first.world, 100);
  runFor(world, 20);
  const { position } = cluster.nodeOf(c)!.localMirror("v")!.open!.store;
  expect(position.applied).toBe(1 + abandoned.length);
  cluster.gate.add("hold", copies);
  for (const [block, byte] of present) expect(disk.write(block, 1, byte)).toBeNull();
  expect(disk.owner().state.peerOf(c)?.counts).toBe(true);
  return {
    ...all,
    reconnect: () => cluster.gate.clear(),
    /** The first byte of blocks 0 to 2 on each mirror, once all are clean. */
    mirrors: () => {
      runFor(world, 5_000);
      runFor(world, 30_000, () => cluster.isWhole(disk.id));
      expect(cluster.isWhole(disk.id)).toBe(true);
      const bytesOn = (id: NodeId) => {
        const held = readMirror(cluster, map(), id, { first: 0, count: 3 });
        return [0, 1, 2].map((block) => held?.[block * BLOCK]);
      };
      return [a, b, c].map(bytesOn);
    },
  };
}

const writes = (...blocksAndBytes: number[]): Writes =>
  blocksAndBytes.flatMap((block, at) => (at % 2 === 0 ? [[block, blocksAndBytes[at + 1]!]] : []));
const CASES: readonly (readonly [string, abandoned: Writes, present: Writes, bytes: number[]])[] = [
  ["as many writes", writes(0, 0xbb), writes(1, 0xcc), [0xaa, 0xcc, 0xaa]],
  ["the same block", writes(0, 0xbb), writes(0, 0xcc), [0xcc, 0xaa, 0xaa]],
  ["fewer writes", writes(0, 0xbb), writes(1, 0xcc, 2, 0xdd), [0xaa, 0xcc, 0xdd]],
  ["more writes", writes(0, 0xbb, 1, 0xbb, 2, 0xbb), writes(1, 0xcc), [0xaa, 0xcc, 0xaa]],
  ["the same last write", writes(0, 0xbb, 2, 0xdd), writes(1, 0xcc, 2, 0xdd), [0xaa, 0xcc, 0xdd]],
];

for (const [name, abandoned, present, bytes] of CASES) {
  test(`a mirror with ${name} of an abandoned history is resynced when it attaches again`, () => {
    const { cluster, disk, reconnect, mirrors } = reverted(abandoned, present);
    const { replicator, state } = disk.owner();
    cluster.act(a, () => replicator.detach(state.peerOf(c)!, "the connection to it broke"));
    reconnect();
    expect(mirrors()).toEqual([bytes, bytes, bytes]);
  });

  test(`a mirror with ${name} of an abandoned history is resynced if its link never broke`, () => {
    const { reconnect, mirrors } = reverted(abandoned, present);
    reconnect();
    expect(mirrors()).toEqual([bytes, bytes, bytes]);
  });

  test(`a takeover leaves out a mirror with ${name} of an abandoned history`, () => {
    const { cluster, disk, reconnect, mirrors } = reverted(abandoned, present);
    cluster.act(a, (node) => node.resign(disk.id));
    cluster.claim(c, disk.id);
    reconnect();
    expect(mirrors()).toEqual([bytes, bytes, bytes]);
  });

  test(`a mirror with ${name} of an abandoned history is compared after it missed a takeover`, () => {
    const { cluster, world, disk, reconnect, mirrors } = reverted(abandoned, present);
    cluster.kill(c);
    cluster.act(a, (node) => node.resign(disk.id));
    reconnect();
    runFor(world, 10_000);
    world.startNode(c);
    expect(mirrors()).toEqual([bytes, bytes, bytes]);
  });
}

test("a takeover leaves out a mirror whose trail no longer reaches back to the copy", () => {
  const abandoned = Array.from({ length: 2_100 }, () => [0, 0xbb] as const);
  const { cluster, disk, reconnect, mirrors } = reverted(abandoned, writes(1, 0xcc), 512 * 1_024);
  cluster.act(a, (node) => node.resign(disk.id));
  reconnect();
  const bytes = [0xaa, 0xcc, 0xaa];
  expect(mirrors()).toEqual([bytes, bytes, bytes]);
});

test("a takeover leaves out a mirror that has writes of an epoch which the map never had", () => {
  const first = served();
  const { cluster, world, disk, map, paxos } = served();
  for (const each of [first.disk, disk]) each.write(0, 4, 0xaa);
  runFor(first.world, 1_000);
  first.cluster.claim(b, disk.id);
  runFor(first.world, 10_000);
  first.disk.write(0, 1, 0xbb);
  runFor(first.world, 1_000);
  runFor(world, 1_000);
  // The claim of epoch 2 came to nothing in this history.
  paxos({ kind: "volume.swap", map: { ...map(), version: map().version + 1, epoch: 2 } });
  for (const id of [a, b, c]) cluster.kill(id);
  world.filesOf(c).restore(first.world.filesOf(c).copy());
  for (const id of [a, b, c]) world.startNode(id);
  runFor(world, 20_000);
  expect(cluster.isWhole(disk.id)).toBe(true);
  expect(readMirror(cluster, map(), c, { first: 0, count: 1 })?.[0]).toBe(0xaa);
});

for (const [name, abandoned, present, bytes] of CASES.slice(0, 2))
  test(`a mirror with ${name} of an abandoned history is resynced after it lost its trail`, () => {
    const { cluster, disk, reconnect, mirrors } = reverted(abandoned, present);
    const { replicator, state } = disk.owner();
    cluster.nodeOf(c)!.localMirror("v")!.open!.trail.clear();
    cluster.act(a, () => replicator.detach(state.peerOf(c)!, "the connection to it broke"));
    reconnect();
    expect(mirrors()).toEqual([bytes, bytes, bytes]);
  });

test("a takeover that cannot choose between two histories waits until one is stopped", () => {
  const { cluster, world, disk, reconnect, mirrors } = reverted(writes(0, 0xbb), writes(1, 0xcc));
  cluster.kill(a);
  reconnect();
  runFor(world, 10_000);
  expect(cluster.activeOwner(disk.id)).toBeUndefined();
  expect(missingSource(cluster.ownersOf(disk.id)[0]!.state)).toContain("different histories");
  world.startNode(a);
  runFor(world, 10_000);
  expect(cluster.activeOwner(disk.id)).toBeUndefined();
  cluster.kill(c);
  runFor(world, 10_000);
  world.startNode(c);
  const bytes = [0xaa, 0xcc, 0xaa];
  expect(mirrors()).toEqual([bytes, bytes, bytes]);
});

for (const [name, abandoned, present, bytes] of CASES)
  test(`a takeover keeps one whole history if a mirror with ${name} has lost its trail`, () => {
    const { cluster, disk, reconnect, mirrors } = reverted(abandoned, present);
    cluster.nodeOf(c)!.localMirror("v")!.open!.trail.clear();
    cluster.act(a, (node) => node.resign(disk.id));
    cluster.claim(b, disk.id);
    reconnect();
    const others = [0, 1, 2].map((at) => abandoned.find(([block]) => block === at)?.[1] ?? 0xaa);
    const kept = abandoned.length > present.length ? others : bytes;
    expect(mirrors()).toEqual([kept, kept, kept]);
  });
