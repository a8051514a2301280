/**
 * A hold that lapses while its provider still waits to apply what the leader had: a trim may pass,
 * so the hold that follows is another one, and the transfer counts on what that one says.
 */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { SYNC_TIMING } from "../../src/engine/sync/state.ts";
import { SyncCluster } from "./sync-cluster.ts";

const [B, C] = [nodeId("b"), nodeId("c")];

const renewals = { kind: "hold.renew", from: "b", to: "a" };

/** b holds for c, and does not get as far as the leader was; then its renewals are lost, and what it held is trimmed. */
function lapsed(): SyncCluster {
  const cluster = new SyncCluster({ keys: 30, flushMs: [1, 1] });
  cluster.begin();
  cluster.runFor(SYNC_TIMING.holdWaitMs + 1_000);
  cluster.lagging.add(B);
  for (let n = 0; n < 8; n++) cluster.put(n);
  cluster.world.pauseDisk(C); // it waits for itself: else it would ask somebody else by then
  cluster.start("c");
  expect(cluster.runUntil(() => cluster.markCount("sync.first-later") > 0, 5_000)).toBe(true);
  cluster.world.network.hold(renewals);
  expect(cluster.runUntil(() => cluster.markCount("hold.expired") > 0, 60_000)).toBe(true);
  for (let n = 0; n < 8; n++) cluster.put(n);
  expect(cluster.trim()).toBe(true);
  return cluster;
}

/** b applies all of that, and c is copied to in the end. */
function ends(cluster: SyncCluster): void {
  cluster.endLag(B);
  cluster.world.resumeDisk(C);
  cluster.runUntil(() => cluster.isJoined(C), 120_000);
  expect(cluster.world.violations).toEqual([]);
  expect(cluster.isJoined(C)).toBe(true);
}

test("a hold granted after a lapse and a trim is compared with its own first version", () => {
  const cluster = lapsed();
  cluster.world.network.release(renewals);
  expect(cluster.runUntil(() => cluster.markCount("hold.anew") > 0, 60_000)).toBe(true);
  ends(cluster);
  expect(cluster.markCount("sync.provider-aborts")).toBe(0);
});

test("no snapshot is taken under a lapsed hold, whose first version may be gone", () => {
  const cluster = lapsed();
  ends(cluster);
  expect(cluster.markCount("sync.provider-aborts")).toBe(1);
});
