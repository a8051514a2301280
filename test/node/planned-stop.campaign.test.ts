import { expect, setDefaultTimeout, test } from "bun:test";
import type { Cluster } from "../cluster/cluster.ts";
import { ServiceLoad } from "../cluster/service-load.ts";
import { leaderOf, mustRun, openNodes, restartUnderLoad } from "./rolling.ts";

setDefaultTimeout(180_000);

const marksOf = async (cluster: Cluster, id: string): Promise<string> =>
  (await fetch(`${cluster.admin(id)}/metrics`)).text();

test("three nodes are restarted in turn, and clients of the others see no error", async () => {
  await using cluster = await openNodes();
  const load = await ServiceLoad.prepare(cluster);
  // The first stop is the leader's, by SIGTERM alone.
  const leader = (await leaderOf(cluster, "a"))!;
  const others = cluster.ids.filter((id) => id !== leader);
  await mustRun(cluster, "node", "drain", others[1]!, "--timeout", "60s");
  expect((await restartUnderLoad(cluster, load, leader, false)).wasLeader).toBe(true);
  expect(load.errors).toEqual([]);
  for (const id of others) expect(await marksOf(cluster, id)).not.toContain("paxos.leader-silent");
  // The node that was drained first holds the reservation.
  for (const id of others.toReversed()) await restartUnderLoad(cluster, load, id, true);
  expect(load.errors).toEqual([]);
  expect(await load.lost("a")).toEqual([]);
});
