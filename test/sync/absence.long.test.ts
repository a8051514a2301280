/** A member that was away from a store of 18 MiB replays what it missed, unless that is much. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { PaxosCheckers } from "../../src/engine/sim/paxos/checkers.ts";
import { kvPutRequest, PaxosClients } from "../../src/engine/sim/paxos/clients.ts";
import { PaxosCluster } from "../../src/engine/sim/paxos/world.ts";
import { diffDisks } from "../../src/engine/sim/world/disk.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { DEFAULT_LIMITS, SYNC_TIMING } from "../../src/engine/sync/state.ts";

const [A, C] = [nodeId("a"), nodeId("c")];
const [KEEP_COUNT, MISSED_COUNT] = [20, 200];

/** Whether the others still had what `c` lacked, and how many versions they keep after its return. */
function absence(missedValueBytes: number): { wasKept: boolean; keptCount: number } {
  const sync = { limits: DEFAULT_LIMITS, timing: SYNC_TIMING, isResuming: true, holdsAll: false };
  const cluster = new PaxosCluster({
    seed: 1,
    nodeCount: 3,
    recording: false,
    keepCount: KEEP_COUNT,
    sync: { ...sync, mode: "full" },
  });
  const { world } = cluster;
  const clients = new PaxosClients(cluster, new PaxosCheckers(cluster));
  const write = (count: number, bytes: number, keyOf: (at: number) => string): void => {
    for (let at = 0; at < count; at++) {
      clients.ask(A, kvPutRequest(keyOf(at), new Uint8Array(bytes)));
      runFor(world, 40);
    }
    runFor(world, 3_000);
  };
  cluster.startNodes();
  runFor(world, 3_000);
  write(18, 1_000_000, (at) => `old${at}`);
  write(130, 1, () => "new");
  const { last } = cluster.stateOf(C)!;
  world.crashNode(C);
  write(MISSED_COUNT, missedValueBytes, () => "new");
  expect(cluster.stateOf(A)!.last).toBeGreaterThanOrEqual(last + MISSED_COUNT);
  const wasKept = cluster.stateOf(A)!.first <= last + 1;
  world.startNode(C);
  runFor(world, 60_000);
  expect(diffDisks(world.node(A).disk, world.node(C).disk, "replicated", 1)).toEqual([]);
  return { wasKept, keptCount: cluster.stateOf(A)!.last - cluster.stateOf(A)!.first };
}

test("a member that misses many small versions replays them, and they are trimmed afterwards", () => {
  const { wasKept, keptCount } = absence(10);
  expect(wasKept).toBe(true);
  expect(keptCount).toBeLessThan(2 * KEEP_COUNT);
});

test("a member that misses more than a quarter of the store's bytes is left to a sync", () => {
  expect(absence(40_000).wasKept).toBe(false);
});
