/** How much a provider keeps in flight on a thin link, on a long one, and towards a slow disk. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { DEFAULT_LIMITS } from "../../src/engine/sync/state.ts";
import { onlyComputes } from "../only-computes.ts";
import { B, C, MIB } from "../sim/slow-links.ts";
import { type Options, SyncCluster } from "./sync-cluster.ts";

onlyComputes();

/** Returns the most bytes that were in flight during a copy of 16 MB. */
function peakBytesWith(options: Options): number {
  const cluster = new SyncCluster({ ...options, limits: DEFAULT_LIMITS });
  const value = new Uint8Array(125_000);
  for (let at = 0; at < 128; at++)
    cluster.decide([{ op: "put", key: utf8(`kv/large/${at}`), value }]);
  cluster.begin({ upTo: 140 });
  cluster.start(C);
  let peak = 0;
  const isJoined = cluster.runUntil(() => {
    for (const { inFlight: flying } of cluster.state(B).transfers.values())
      peak = Math.max(
        peak,
        flying.values().reduce((sum, { bytes }) => sum + bytes, 0),
      );
    return cluster.isJoined(C);
  });
  expect([isJoined, cluster.markCount("sync.sent-again"), cluster.world.violations]).toEqual([
    true,
    0,
    [],
  ]);
  return peak;
}

test("a copy keeps the queue of a thin link short", () => {
  expect(peakBytesWith({ link: { mbitPerSecond: 20 } })).toBeWithin(MIB / 2, 1.5 * MIB);
});

test("a copy keeps more in flight than a long link holds", () => {
  expect(peakBytesWith({ link: { mbitPerSecond: 200, delayMs: [40, 40] } })).toBeGreaterThan(
    4 * MIB,
  );
});

test("a slow disk gets whole commits", () => {
  expect(peakBytesWith({ flushMs: [1_000, 1_000] })).toBeGreaterThan(3 * MIB);
});
