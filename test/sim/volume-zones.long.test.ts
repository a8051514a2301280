/** Mirrors in a simulated cluster with zones: where they go, how they move, and when a write is answered. */
import { expect, test } from "bun:test";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import { assignZonesRequest } from "../../src/engine/sim/seeds/zones.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { VolumeLimits } from "../../src/engine/volume/host.ts";
import { createVolume } from "../../src/engine/volume/operator/operator.ts";
import { nodesOf, rankForMirrors } from "../../src/engine/volume/placement.ts";
import type { VolumeMap } from "../../src/engine/wire/volume-messages.ts";
import { a, BLOCK, c, direct } from "./served-volume.ts";

const [d, e] = [nodeId("d"), nodeId("e")];
const sizeBytes = 1_024 * BLOCK;

function begun(nodeCount: number, limits: Partial<VolumeLimits> = {}) {
  const scenario = new ScriptedVolumes({
    seed: 1,
    nodeCount,
    recording: false,
    limits: { ...SCENARIO_LIMITS, ...limits },
  });
  const { cluster } = scenario;
  const { world } = cluster;
  const mapOf = (name: string) =>
    cluster
      .nodeOf(cluster.awakeNode())!
      .maps()
      .find((each) => each.name === name)!;
  return {
    cluster,
    world,
    mapOf,
    name(zones: string): void {
      cluster.act(a, ({ host }) => host.ask(assignZonesRequest(cluster.nodeIds, zones)));
      runFor(world, 500);
    },
    create(on?: NodeId[], writeQuorum?: number) {
      const { map } = scenario.create({ name: "v", sizeBytes, on, writeQuorum });
      runFor(world, 10_000, () => cluster.isWhole(map.id));
      return direct(cluster, map.id);
    },
    mirrors: (name = "v") => nodesOf(mapOf(name)).sort().join(""),
  };
}

test("a node gets mirrors in proportion to its capacity", () => {
  const places = [3, 1].map((capacityBytes, at) => ({
    id: "ab"[at]!,
    zone: "",
    configured: "",
    capacityBytes,
  }));
  const presences = new Map(places.map(({ id }) => [id, "up" as const]));
  const maps: VolumeMap[] = [];
  while (maps.length < 8)
    maps.push({
      mirrors: [{ node: rankForMirrors({ maps, presences, places })[0] }],
    } as unknown as VolumeMap);
  expect(maps.flatMap(nodesOf).sort().join("")).toBe("aaaaaabb");
});

test("a new volume has a mirror in each zone, and one that stays away is replaced within its zone", () => {
  const { name, create, mirrors, cluster, world } = begun(5, {
    replaceMs: 1_000,
    spreadBytesPerSecond: 0,
  });
  name("xxyzz");
  create().write(0, 4, 7);
  expect(mirrors()).toBe("acd");
  cluster.kill(d);
  runFor(world, 8_000);
  expect(mirrors()).toBe("ace");
});

test("a write is not answered by one zone while a mirror in another is clean", () => {
  const { name, create, world, mapOf } = begun(3);
  name("xxy");
  const disk = create();
  world.pauseNode(c);
  expect(disk.write(0, 1, 7)).toBeNull();
  expect(disk.owner().state.peerOf(c)?.counts).toBe(false);
  runFor(world, 2_000);
  expect(mapOf("v").mirrors.map(({ isClean }) => isClean)).toEqual([true, true, false]);
});

test("existing mirrors spread at their rate, and a new owner finishes a move", () => {
  const { name, create, mirrors, cluster, world, mapOf } = begun(5, {
    spreadBytesPerSecond: 1_024 * 1_024,
  });
  const disk = create();
  for (let first = 0; first < 1_024; first += 128) disk.write(first, 128, 7);
  cluster.finish(a, 5_000, (node) =>
    createVolume(node, { name: "unused", sizeBytes, on: [..."abc"] }, 5_000),
  );
  name("xxxyz");
  runFor(world, 20_000, () => mirrors().length === 4);
  runFor(world, 1_500);
  expect(mapOf("v").mirrors.at(-1)).toMatchObject({ isClean: false });
  cluster.kill(a);
  runFor(world, 5_000);
  world.startNode(a);
  runFor(world, 1_000);
  const isDone = () =>
    /^.de$/.test(mirrors()) && mapOf("v").mirrors.every(({ reason }) => reason === "");
  expect(runFor(world, 90_000, isDone)).toBe("met");
  expect([mirrors("unused"), mapOf("v").writeQuorum, disk.byteAt(1_023), world.violations]).toEqual(
    ["ade", 2, 7, []],
  );
});

test("a move to a node that goes down is given up", () => {
  const { name, create, mirrors, cluster, world } = begun(5, {
    spreadBytesPerSecond: 1_024 * 1_024,
  });
  const disk = create();
  for (let first = 0; first < 1_024; first += 128) disk.write(first, 128, 7);
  name("xxyxz");
  expect(runFor(world, 20_000, () => mirrors() === "abce")).toBe("met");
  cluster.kill(e);
  runFor(world, 50_000);
  expect([mirrors(), cluster.isWhole(disk.id)]).toEqual(["abc", true]);
});

test("a new owner waits longer for the only mirror in a second zone", () => {
  const { name, create, cluster, world, mapOf } = begun(5, { spreadBytesPerSecond: 0 });
  name("xxxxy");
  const disk = create([a, nodeId("b"), c, e], 3);
  disk.write(0, 1, 7);
  runFor(world, 1_000);
  const attaches = { kind: "volume.attach", from: "*", to: e };
  world.network.hold(attaches);
  cluster.kill(a);
  const hasClaimed = () => mapOf("v").epoch > 1;
  expect(runFor(world, 20_000, hasClaimed)).toBe("met");
  runFor(world, 1_500);
  for (const frame of world.network.release(attaches)) world.courier.launch(frame, 0);
  runFor(world, 2_000);
  expect(cluster.activeOwner(disk.id)?.state.peerOf(e)).toMatchObject({
    isClean: true,
    lastResync: null,
  });
});
