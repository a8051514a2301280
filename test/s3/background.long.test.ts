/** The background work of simulated S3 nodes: damage outlives a restart, and rebalancing keeps its rate. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import type { S3Settings } from "../../src/engine/s3/chunks/deps.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";

const [A, D] = ["a", "d"] as [NodeId, NodeId];

function begun(nodeCount: number, settings: Partial<S3Settings>): S3Sim {
  const sim = new S3Sim({ seed: 1, nodeCount, settings });
  sim.cluster.begin();
  return sim;
}

test("a lost chunk is still known after a power cut, until its object is deleted", () => {
  const sim = begun(3, { blockBytes: 1_000 });
  const { cluster, clients, checkers, world } = sim;
  const known = (isLost: boolean) =>
    cluster.ids.map((id) => cluster.nodeAt(id)?.table.repairer.failures(isLost).length);
  sim.wait([clients.put(A, "x", 2_500)]);
  runFor(world, 1_000);
  const [chunk = ""] = cluster.chunksAt(A).ids();
  for (const id of cluster.ids) checkers.damageCopy(id, chunk, 1);
  sim.wait(cluster.ids.map((id) => sim.scrub(id)));
  expect(known(true)).toEqual([1, 1, 1]);

  for (const id of cluster.ids) world.crashNode(id, "none");
  for (const id of cluster.ids) world.startNode(id);
  runFor(world, 500);
  expect(known(false)).toEqual([1, 1, 1]);
  runFor(world, 10_000);
  expect(known(true)).toEqual([1, 1, 1]);

  sim.wait([clients.remove(A, "x")]);
  runFor(world, 5_000);
  expect(known(true)).toEqual([0, 0, 0]);
  expect(cluster.nodeAt(A)?.lane.chunks.markedDamaged()).toEqual([]);
});

/** The times at which a node that missed all writes takes over chunks of 128 KiB. */
function takenAtMs(rebalanceBytesPerSecond: number): number[] {
  const sim = begun(4, { rebalanceBytesPerSecond });
  const { cluster, clients, world } = sim;
  world.crashNode(D);
  runFor(world, 20_000);
  for (let at = 0; at < 8; at++) sim.wait([clients.put(A, `k${at}`, 128 * 1_024)]);
  world.startNode(D);
  const times: number[] = [];
  runFor(world, 60_000, () => {
    while (times.length < cluster.chunksAt(D).ids().length) times.push(world.nowMs);
    return false;
  });
  return times;
}

test("a node takes over its share of chunks no faster than its rate, and none at rate 0", () => {
  const times = takenAtMs(64 * 1_024);
  expect(times.length).toBeGreaterThan(3);
  for (const [at, ms] of times.slice(1).entries()) expect(ms - times[at]!).toBeWithin(2_000, 2_500);
  expect(takenAtMs(0)).toEqual([]);
});
