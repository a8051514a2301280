/**
 * An operator's pause stops a sync after each of its steps, changes nothing while it lasts, and always
 * ends. The cluster's checkers see to it that a half-copied store stays flagged.
 */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { SYNC_DESIGN } from "../../src/engine/debugger/steps/designs.ts";
import { isPaused, PAUSE_MS_MAX, pauseCall } from "../../src/engine/sync/pause.ts";
import { PAUSE_STEPS } from "../../src/engine/sync/phases.ts";
import { type Options, SyncCluster } from "./sync-cluster.ts";

const [B, C] = [nodeId("b"), nodeId("c")];
const STEPS = Object.keys(PAUSE_STEPS);
const MODES = ["full", "delta"] as const;
const stepsOf = (mode: string): string[] =>
  STEPS.filter((step) => mode === "full" || step !== "clear");
const CASES = MODES.flatMap((mode) => stepsOf(mode).map((step) => [mode, step] as const));
/** Longer than every timeout of a transfer. */
const LONG_MS = 70_000;

const stepOf = (cluster: SyncCluster): string | null => {
  const { requester } = cluster.state(C);
  return isPaused(requester) ? (requester.pause?.step ?? null) : null;
};

function pausedAfter(step: string, forMs: number, options: Options = {}): SyncCluster {
  const cluster = new SyncCluster({ keys: 60, flushMs: [1, 3], ...options });
  cluster.begin({ upTo: 40 });
  cluster.start("c");
  cluster.report(C, pauseCall(step, forMs));
  expect(cluster.runUntil(() => stepOf(cluster) !== null, 5_000)).toBe(true);
  expect(stepOf(cluster)).toBe(step);
  return cluster;
}

function expectWhole(cluster: SyncCluster): void {
  expect(cluster.runUntil(cluster.isWhole, 120_000)).toBe(true);
  expect([cluster.state(C).requester.pause, cluster.world.violations]).toEqual([null, []]);
}

test("the steps have the names and numbers of the design", () => {
  for (const [name, number] of Object.entries(PAUSE_STEPS))
    expect(SYNC_DESIGN.steps[number - 1]?.name).toBe(name);
});

test.each(CASES)("a %s copy stands still after %s, until the pause is forgotten", (mode, step) => {
  const cluster = pausedAfter(step, LONG_MS + 10_000, { mode });
  const { dbs } = cluster.diskOf(C);
  cluster.put(1);
  cluster.runFor(LONG_MS);
  expect(stepOf(cluster)).toBe(step);
  expect(cluster.diskOf(C).dbs.local).toBe(dbs.local);
  expect(cluster.diskOf(C).dbs.replicated).toBe(dbs.replicated);
  const holdCount = cluster.state(cluster.leader ?? C).holds.size;
  expect([cluster.isFlagged(C), holdCount]).toEqual(step === "probe" ? [false, 0] : [true, 1]);
  expectWhole(cluster);
  expect(cluster.markCount("sync.abandoned")).toBe(0);
});

test.each(MODES)("a %s copy is stepped through all its steps", (mode) => {
  const cluster = pausedAfter("probe", PAUSE_MS_MAX, { mode });
  const seen = stepsOf(mode).map(() => {
    const step = stepOf(cluster);
    cluster.put(2);
    cluster.report(C, { kind: "sync.resume", isOneStep: true });
    cluster.runFor(2_000);
    return step;
  });
  expect(seen).toEqual(stepsOf(mode));
  expectWhole(cluster);
});

test.each(STEPS.slice(1))("a pause after %s ends with its provider", (step) => {
  const cluster = pausedAfter(step, PAUSE_MS_MAX, { nodes: 5 });
  cluster.restarts = false;
  cluster.world.crashNode(cluster.state(C).requester.provider ?? B);
  expect(cluster.runUntil(() => cluster.isJoined(C), LONG_MS)).toBe(true);
  expect([cluster.markCount("sync.paused"), cluster.world.violations]).toEqual([1, []]);
});

test("a newer snapshot does not move a paused copy, which then replays", () => {
  const cluster = pausedAfter("ack", PAUSE_MS_MAX);
  const { local } = cluster.diskOf(C).dbs;
  cluster.put(3);
  cluster.fileBytes += 2 ** 30;
  cluster.runFor(20_000);
  expect(cluster.markCount("sync.snapshot-old")).toBe(1);
  expect(cluster.diskOf(C).dbs.local).toBe(local);
  cluster.report(C, { kind: "sync.resume", isOneStep: false });
  expectWhole(cluster);
});

test("a pause for an earlier step only renews the time, and one for a later step goes there", () => {
  const cluster = pausedAfter("ack", 10_000);
  cluster.report(C, pauseCall("clear", 30_000));
  cluster.runFor(20_000);
  expect([stepOf(cluster), cluster.markCount("sync.paused")]).toEqual(["ack", 1]);
  cluster.report(C, pauseCall("13"));
  cluster.runFor(2_000);
  expect(stepOf(cluster)).toBe("consistent");
});

test("an unknown step and a pause without a bound are refused", () => {
  expect(() => pauseCall("8")).toThrow("choose from: probe (2), clear (4)");
  expect(() => pauseCall("toString")).toThrow("cannot pause");
  expect(() => pauseCall("ack", PAUSE_MS_MAX + 1)).toThrow("expected 1ms to 10m");
  expect(() => pauseCall("ack", 0)).toThrow("expected 1ms to 10m");
});

test("a snapshot that is announced while no chunk waits does not move a paused copy", () => {
  const limits = { chunkBytes: 1 << 20, chunkKeys: 6, windowChunks: 1, windowBytes: 8 << 20 };
  const cluster = pausedAfter("ack", PAUSE_MS_MAX, { limits });
  const { local } = cluster.diskOf(C).dbs;
  cluster.put(3);
  cluster.fileBytes += 2 ** 30;
  cluster.runFor(20_000);
  expect([cluster.state(C).requester.waiting.size, cluster.markCount("sync.snapshot-old")]).toEqual(
    [0, 1],
  );
  expect(cluster.diskOf(C).dbs.local).toBe(local);
});

test("a resumed copy pauses only once its new flag is durable", () => {
  const cluster = pausedAfter("ack", PAUSE_MS_MAX, { flushMs: [200, 200] });
  cluster.world.crashNode(C);
  cluster.start("c");
  cluster.report(C, pauseCall("clear"));
  cluster.runUntil(() => stepOf(cluster) !== null, 5_000);
  expect([stepOf(cluster), cluster.state(C).requester.awaited]).toEqual(["clear", 0]);
});

test("a node that is paused after its probe decides nothing from a further one", () => {
  const cluster = pausedAfter("probe", PAUSE_MS_MAX);
  cluster.restarts = false;
  cluster.world.crashNode(B);
  cluster.report(C, { kind: "sync.force" });
  cluster.runFor(20_000);
  expect([stepOf(cluster), cluster.markCount("sync.force-refused")]).toEqual(["probe", 0]);
});

test("a step changes nothing before the pause is reached", () => {
  const cluster = new SyncCluster();
  cluster.begin();
  cluster.start("c");
  cluster.report(C, pauseCall("clear"));
  cluster.report(C, { kind: "sync.resume", isOneStep: true });
  cluster.runFor(2_000);
  expect(stepOf(cluster)).toBe("clear");
});
