import { expect, setDefaultTimeout, test } from "bun:test";
import type { Cluster } from "../cluster/cluster.ts";
import { ServiceLoad } from "../cluster/service-load.ts";
import { leaderOf, mustRun, openNodes, restartUnderLoad } from "./rolling.ts";

setDefaultTimeout(180_000);

/** How often the node has waited in vain for a leader's lease. */
async function silencesOf(cluster: Cluster, id: string): Promise<number> {
  const metrics = await (await fetch(`${cluster.admin(id)}/metrics`)).text();
  return Number(/mark="paxos\.leader-silent"\} (\d+)/.exec(metrics)?.[1] ?? 0);
}

test("three nodes are restarted in turn, and clients of the others see no error", async () => {
  await using cluster = await openNodes();
  const load = await ServiceLoad.prepare(cluster);
  // The first stop is the leader's, by SIGTERM alone.
  const leader = (await leaderOf(cluster, "a"))!;
  const others = cluster.ids.filter((id) => id !== leader);
  await mustRun(cluster, "node", "drain", others[1]!, "--timeout", "60s");
  // The start may have taken two elections, if a member had promised a higher ballot before it.
  const silences = (): Promise<number[]> =>
    Promise.all(others.map((id) => silencesOf(cluster, id)));
  const before = await silences();
  expect((await restartUnderLoad(cluster, load, leader, false)).wasLeader).toBe(true);
  expect(load.errors).toEqual([]);
  expect(await silences()).toEqual(before);
  // The node that was drained first holds the reservation.
  for (const id of others.toReversed()) await restartUnderLoad(cluster, load, id, true);
  expect(load.errors).toEqual([]);
  expect(await load.lost("a")).toEqual([]);
});
