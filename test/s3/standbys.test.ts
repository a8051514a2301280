/** A write that is left with one store gets its second copy on a standby, in the simulator. */
import { expect, test } from "bun:test";
import { type NodeId, nodeId } from "../../src/engine/base/ids.ts";
import { outcomeText } from "../../src/engine/sim/s3/replies.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { markCount } from "../sim/slow-links.ts";

const [A, B, C, D, E] = [..."abcde"].map(nodeId) as [NodeId, NodeId, NodeId, NodeId, NodeId];
const BLOCK = 1_000;

function begun(nodeCount = 3) {
  const sim = new S3Sim({ seed: 1, nodeCount, settings: { blockBytes: BLOCK } });
  const { cluster, clients, world, checkers } = sim;
  cluster.begin();
  sim.wait([clients.put(A, "first", BLOCK)]);
  const holders = (): string[] => checkers.chunks.map((each) => each.holders.toSorted().join(""));
  return { sim, world, clients, holders, placement: cluster.nodeAt(A)!.table.placement };
}

test.each([BLOCK / 2, BLOCK, 40.5 * BLOCK])(
  "a node that still counts as down replaces one that stops, in a write of %d bytes",
  (bytes) => {
    const { sim, world, clients, holders, placement } = begun();
    placement.failed(B);
    world.crashNode(C);
    const put = clients.put(A, "k", bytes);
    sim.wait([put]);
    expect(outcomeText(put)).toStartWith("200");
    expect(holders().at(-1)).toBe("ab");
    world.startNode(C);
    world.crashNode(A);
    runFor(world, 5_000);
    const get = clients.get(B, "k");
    sim.wait([get]);
    expect(outcomeText(get)).toStartWith("200");
  },
);

test("a store that was dropped as slow replaces one that stops later in the same write", () => {
  const { sim, world, clients, holders } = begun();
  const toB = { kind: "chunk.write", from: A, to: B };
  world.network.hold(toB);
  world.diskFaults(C).flushMs = 3_000;
  const put = clients.put(A, "k", 40.5 * BLOCK);
  runFor(world, 1_500);
  expect(outcomeText(put)).toBeNull();
  expect(markCount(world, "table.slow-store")).toBe(1);
  world.network.release(toB);
  world.crashNode(C);
  sim.wait([put]);
  expect(outcomeText(put)).toStartWith("200");
  expect(holders().at(-1)).toBe("ab");
});

test("a standby that does not take the copy is not counted, and the next one is tried", () => {
  for (const [refusing, outcome] of [
    [[D], "200"],
    [[E], "200"],
    [[D, E], "503"],
  ] as const) {
    const { sim, world, clients, holders, placement } = begun(5);
    for (const node of [C, D, E]) placement.failed(node);
    placement.standbys = () => [D, E];
    world.crashNode(B);
    for (const to of refusing) world.network.hold({ kind: "chunk.write", from: A, to });
    const put = clients.put(A, "k", 2.5 * BLOCK);
    sim.wait([put]);
    expect(outcomeText(put)).toStartWith(outcome);
    expect(holders().slice(1)).toEqual(outcome === "200" ? [refusing[0] === D ? "ae" : "ad"] : []);
  }
});

test("a write fails before its whole body is stored if no standby answers", () => {
  const { sim, world, clients, placement } = begun(5);
  for (const node of [C, D, E]) placement.failed(node);
  for (const to of [C, D, E]) world.network.hold({ kind: "chunk.ping", from: A, to });
  world.crashNode(B);
  const { store } = sim.cluster.nodeAt(A)!.table;
  const before = store.traffic.writtenBytes;
  const put = clients.put(A, "k", 200 * BLOCK);
  sim.wait([put]);
  expect(outcomeText(put)).toStartWith("503");
  expect(store.traffic.writtenBytes - before).toBeLessThan(100 * BLOCK);
});
