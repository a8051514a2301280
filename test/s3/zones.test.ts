/** Where chunks go in a cluster with zones or unequal disks, and when a write is acknowledged there. */
import { expect, test } from "bun:test";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { isMisweighted, type Topology, zoneCount } from "../../src/engine/base/zones.ts";
import { DEFAULT_SETTINGS, type S3Deps } from "../../src/engine/s3/chunks/deps.ts";
import { Placement, preferredNodes } from "../../src/engine/s3/chunks/placement.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { outcomeText } from "../../src/engine/sim/s3/replies.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { assignZonesRequest } from "../../src/engine/sim/seeds/zones.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";

const IDS = [..."abcdef"].map(nodeId);
const [A, B, C, D] = IDS as [NodeId, NodeId, NodeId, NodeId];
const CHUNKS = Array.from({ length: 2_000 }, (_, at) => chunkIdOf(7, at));

const placesOf = (zones: string, capacities: readonly number[] = []): Topology =>
  IDS.map((id, at) => ({
    id,
    zone: zones.charAt(at),
    configured: "",
    capacityBytes: capacities[at] ?? 0,
  }));

function placementAt(self: NodeId, places: Topology): Placement {
  const ports = {
    self,
    settings: DEFAULT_SETTINGS,
    members: () => IDS,
    leaving: () => [],
    places: () => places,
    monotonicMs: () => 0,
  };
  return new Placement(ports as unknown as S3Deps);
}

test("without zones and with equal capacities, chunks belong where earlier releases put them", () => {
  const hash = (id: string, node: string): number => Bun.hash.xxHash32(`${id}/${node}`);
  const earlier = CHUNKS.map((id) => IDS.toSorted((a, b) => hash(id, a) - hash(id, b)).slice(0, 3));
  for (const places of [[], placesOf("", Array(6).fill(1e12))]) {
    const placement = placementAt(A, places);
    expect(CHUNKS.map((id) => placement.homes(id))).toEqual(earlier);
    expect(CHUNKS.map((id) => placement.targets(id))).toEqual(earlier);
  }
});

test("a node gets chunks in proportion to its capacity, and small differences count for nothing", () => {
  const places = placesOf("xxyyzz", [3e12, 1e12, 1e12, 1e12, 1e12, 1e12]);
  const homes = Array.from({ length: 20_000 }, (_, at) =>
    preferredNodes(IDS, chunkIdOf(7, at), places),
  );
  const countOn = (node: NodeId): number => homes.filter((each) => each.includes(node)).length;
  expect(countOn(A) + countOn(B)).toBe(homes.length);
  expect(countOn(A) / countOn(B)).toBeWithin(2.8, 3.2);
  const measured = (a: number) =>
    new Map([
      [A, a],
      [B, 1e12],
    ]);
  expect([1.2e12, 1.3e12].map((a) => isMisweighted([], measured(a)))).toEqual([false, true]);
  expect([2.6e12, 1e12].map((a) => isMisweighted(places, measured(a)))).toEqual([false, true]);
});

test("targets and further copies lie in as many zones as answer", () => {
  const places = placesOf("xxxyyz");
  const placement = placementAt(A, places);
  const spreads = () => new Set(CHUNKS.map((id) => zoneCount(places, placement.targets(id))));
  expect(spreads()).toEqual(new Set([3]));
  expect(new Set(CHUNKS.map((id) => placement.order(id, [A, D])[0]))).toEqual(
    new Set([nodeId("f")]),
  );
  placement.failed(nodeId("f"));
  expect(spreads()).toEqual(new Set([2]));
});

test("moves that are decided at the same time never leave a chunk in one zone", () => {
  const triples = IDS.flatMap((a) => IDS.flatMap((b) => IDS.map((c) => [a, b, c]))).filter(
    (each) => new Set(each).size === 3,
  );
  for (const places of ["xxxyyy", "xxxxyy", "xxyyzz", "xxyyzw"].map((zones) => placesOf(zones)))
    for (const id of CHUNKS.slice(0, 12))
      for (const before of triples.filter((each) => zoneCount(places, each) > 1)) {
        let holders = before;
        for (const mover of preferredNodes(IDS, id, places)
          .sort()
          .filter((node) => !before.includes(node))) {
          const displaced = placementAt(mover, places).displaced(id, before);
          const leaving = holders.find((node) => displaced.includes(node));
          holders = holders.map((node) => (node === leaving ? mover : node));
          expect(zoneCount(places, holders)).toBeGreaterThan(1);
        }
      }
});

function begun(nodeCount: number) {
  const sim = new S3Sim({ seed: 1, nodeCount, settings: { blockBytes: 1_000 } });
  const { cluster, clients, world, checkers } = sim;
  cluster.begin();
  let count = 0;
  return {
    sim,
    name(zones: string): void {
      cluster.run(A, function* ({ deps }) {
        yield* deps.ask(assignZonesRequest(cluster.ids, zones));
      });
      runFor(world, 500);
    },
    put: () => clients.put(A, `k${++count}`, 2_500),
    holders: () => checkers.chunks.map(({ holders }) => holders.toSorted().join("")),
  };
}

test("a write waits for the only store in another zone while that is slow, and not once it is down", () => {
  const { sim, name, put, holders } = begun(3);
  const { world } = sim;
  name("xxy");
  world.pauseNode(C);
  const slow = put();
  runFor(world, 3_000);
  expect(outcomeText(slow)).toBeNull();
  world.resumeNode(C);
  sim.wait([slow]);
  expect(holders()).toEqual(["abc"]);
  world.crashNode(C);
  sim.wait([put()]);
  expect(holders()).toEqual(["abc", "ab"]);
});

test("the only store in another zone gets a write, although it has a backlog", () => {
  const { sim, name, put, holders } = begun(3);
  const { world } = sim;
  world.diskFaults(C).flushMs = 4_000;
  for (let round = 0; round < 3; round++) {
    sim.wait([put()]);
    runFor(world, 1_100);
  }
  name("xxy");
  world.diskFaults(C).flushMs = 0;
  sim.wait([put()]);
  expect(holders()).toEqual(["ab", "ab", "ab", "abc"]);
});

test("the only store in another zone gets a write after a download found it slow", () => {
  const { sim, name, put, holders } = begun(3);
  name("xxy");
  sim.cluster.nodeAt(A)?.table.mover.router.failed(C, true);
  sim.wait([put()]);
  sim.cluster.nodeAt(A)?.table.mover.router.failed(C);
  sim.wait([put()]);
  expect(holders()).toEqual(["abc", "ab"]);
});

test("a write that misses the other zone is refused while a store answers there, and taken once none does", () => {
  for (const lost of [[D], [D, nodeId("e")]]) {
    const { sim, name, put, holders } = begun(5);
    name("xxxyy");
    for (const id of lost) sim.world.crashNode(id);
    const statuses = (): Set<unknown> => {
      const puts = Array.from({ length: 12 }, put);
      sim.wait(puts);
      return new Set(puts.map((each) => outcomeText(each)?.slice(0, 3)));
    };
    expect(statuses()).toEqual(new Set(lost.length === 1 ? ["200", "503"] : ["200"]));
    expect(holders().every((each) => each.includes("e"))).toBe(lost.length === 1);
    expect(statuses()).toEqual(new Set(["200"]));
  }
});

test("existing chunks are counted by the zone that alone has them, and then spread", () => {
  const { sim, name, put, holders } = begun(5);
  const { cluster, world } = sim;
  const confined = () => cluster.nodeAt(A)?.table.rebalancer.lastSurvey?.confined.get("x") ?? 0;
  sim.wait(Array.from({ length: 30 }, put));
  const inX = holders().filter((each) => each === "abc").length;
  expect(inX).toBeGreaterThan(0);
  world.pauseNode(nodeId("e"));
  sim.wait([sim.scrub(D)]);
  name("xxxyz");
  runFor(world, 3_000);
  expect(confined()).toBeGreaterThanOrEqual(inX);
  world.resumeNode(nodeId("e"));
  runFor(world, 90_000, () => holders().every((each) => each.endsWith("de")) && confined() === 0);
  expect([holders().filter((each) => !each.endsWith("de")), confined(), world.violations]).toEqual([
    [],
    0,
    [],
  ]);
});
