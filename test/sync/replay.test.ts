/**
 * A copy of several snapshots is made whole by replaying what came since the first, while its
 * provider goes on and answers come late: a root that is newer than what is here, and versions that
 * were asked for twice.
 */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import type { Frame } from "../../src/engine/sim/world/network.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { MIB, SYNC_TIMING } from "../../src/engine/sync/state.ts";
import { type AnswerOf, answers } from "../../src/engine/wire/messages.ts";
import { SyncCluster } from "./sync-cluster.ts";

const C = nodeId("c");

/** A copy of two snapshots. */
function copyOfTwo(): SyncCluster {
  const cluster = new SyncCluster({ keys: 60, flushMs: [5, 5] });
  cluster.begin();
  cluster.start("c");
  expect(
    cluster.runUntil(() => (cluster.state(C)?.requester.durable?.number ?? 0) >= 4, 5_000),
  ).toBe(true);
  for (let n = 0; n < 30; n++) cluster.put(n * 2);
  cluster.fileBytes = 64 * MIB;
  return cluster;
}

/** One such version fills an answer. */
const putLarge = (cluster: SyncCluster): void =>
  cluster.decide([{ op: "put", key: utf8("kv/large"), value: new Uint8Array(600 * 1_024) }]);

/** What is held of a kind, once there are so many. */
function held(cluster: SyncCluster, kind: string, count = 1): Frame[] {
  const { network } = cluster.world;
  const rule = { kind, from: "*", to: "*" };
  network.hold(rule);
  expect(cluster.runUntil(() => network.held.length >= count, 60_000)).toBe(true);
  return network.release(rule);
}

/** Soon enough that nothing had to be asked again. */
function joins(cluster: SyncCluster): void {
  expect(cluster.runUntil(() => cluster.isJoined(C), 8_000)).toBe(true);
  expect([
    cluster.world.violations,
    cluster.markCount("sync.mismatch"),
    cluster.markCount("sync.abandoned"),
  ]).toEqual([[], 0, 0]);
}

test("if the root is newer than the copy, versions are replayed exactly up to it", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  const asked = held(cluster, "sync.verify-req");
  for (let n = 0; n < 5; n++) cluster.put(n);
  for (const frame of asked) courier.launch(frame, 0);
  const more = held(cluster, "sync.recent-req");
  for (let n = 0; n < 5; n++) cluster.put(n);
  for (const frame of more) courier.launch(frame, 0);
  cluster.runUntil(() => cluster.state(C).requester.awaited !== 0, 1_000);
  cluster.world.pauseDisk(C);
  expect(cluster.state(C).requester.ahead).toBeNull();
  cluster.runFor(SYNC_TIMING.keepaliveMs + 1_000); // what is not durable is not read
  cluster.world.resumeDisk(C);
  joins(cluster);
  expect(cluster.markCount("sync.late-recent")).toBe(0);
});

test("repeated versions are skipped, since they follow an earlier state", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  const [first, again] = held(cluster, "sync.recent", 2);
  courier.launch(first!, 0);
  const roots = held(cluster, "sync.verify-req");
  courier.launch(again!, 0);
  cluster.runFor(100);
  for (const frame of roots) courier.launch(frame, 0);
  joins(cluster);
  expect(cluster.markCount("sync.late-recent")).toBe(1);
});

test("the next versions are requested once while earlier ones are written, and duplicates do not replace them", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  for (let n = 0; n < 4; n++) putLarge(cluster);
  const [first, again] = held(cluster, "sync.recent", 2);
  cluster.world.pauseDisk(C);
  courier.launch(first!, 0);
  const next = held(cluster, "sync.recent");
  courier.launch(again!, 0);
  cluster.runFor(10);
  for (const frame of next) courier.launch(frame, 0);
  cluster.runFor(10);
  cluster.world.resumeDisk(C);
  joins(cluster);
  expect(cluster.markCount("sync.late-recent")).toBe(1);
});

test("a provider that has trimmed the next versions causes a new transfer", () => {
  const cluster = copyOfTwo();
  const [frame] = held(cluster, "sync.recent");
  const body = answers.decode(frame!.bytes) as AnswerOf<"sync.recent">;
  cluster.world.courier.launch({ ...frame!, bytes: answers.encode({ ...body, batches: [] }) }, 0);
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([cluster.world.violations, cluster.markCount("sync.abandoned")]).toEqual([[], 1]);
});

test("a root that comes again changes nothing, nor one that is older than the copy", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  const [first, again] = held(cluster, "sync.verify", 2);
  const body = answers.decode(first!.bytes) as AnswerOf<"sync.verify">;
  courier.launch({ ...first!, bytes: answers.encode({ ...body, version: 1 }) }, 0);
  for (const frame of [again!, ...held(cluster, "sync.verify")]) courier.launch(frame, 0);
  joins(cluster);
  expect(cluster.markCount("sync.late-verify")).toBe(2);
});

test("a provider that is given up while the flag is cleared gets no more requests", () => {
  const cluster = copyOfTwo();
  expect(cluster.runUntil(() => cluster.markCount("sync.verified") > 0, 60_000)).toBe(true);
  cluster.world.pauseDisk(C);
  cluster.world.crashNode(nodeId("b"));
  cluster.runFor(100);
  cluster.world.resumeDisk(C);
  expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
  expect([cluster.world.violations, cluster.markCount("sync.abandoned")]).toEqual([[], 1]);
});

test("of two reordered roots, the copy is compared with the one that it has reached", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  const roots = held(cluster, "sync.verify-req", 2).map((frame) => {
    putLarge(cluster);
    courier.launch(frame, 0);
    return held(cluster, "sync.verify")[0]!;
  });
  cluster.world.pauseDisk(C);
  courier.launch(roots[1]!, 0);
  expect(cluster.runUntil(() => cluster.state(C).requester.ahead !== null, 1_000)).toBe(true);
  courier.launch(roots[0]!, 0);
  cluster.runFor(10);
  cluster.world.resumeDisk(C);
  joins(cluster);
});

test("late versions change nothing while the local root is computed", () => {
  const cluster = copyOfTwo();
  const { courier } = cluster.world;
  expect(cluster.runUntil(() => cluster.state(C).requester.phase === "verifying", 60_000)).toBe(
    true,
  );
  cluster.world.crashNode(C);
  const [first, again] = held(cluster, "sync.recent", 2); // that there are none: every row was here
  courier.launch(first!, 0);
  for (const frame of [...held(cluster, "sync.verify"), again!]) courier.launch(frame, 0);
  joins(cluster);
  expect(cluster.markCount("sync.late-recent")).toBe(1);
});

test("the trims after a long hold are replayed in several commits", () => {
  const cluster = copyOfTwo();
  const asked = held(cluster, "sync.recent-req");
  const rowOf = (n: number): Uint8Array => replicatedKeys.history("kv", n);
  const before = cluster.last;
  for (let n = 0; n < 40; n++)
    cluster.decide([{ op: "delRange", key: rowOf(500 * n), end: rowOf(500 * (n + 1)) }]);
  for (const frame of asked) cluster.world.courier.launch(frame, 0);
  const positions = new Set<number>();
  cluster.runUntil(
    () =>
      positions
        .add(Math.max(before, cluster.state(C).requester.durable?.position ?? 0))
        .has(cluster.last),
    8_000,
  );
  expect([...positions].map((position) => position - before)).toEqual([0, 9, 18, 27, 36, 40]);
  joins(cluster);
});
