/** Which parts are called slow, and that a slow part is not called lost. */
import { expect, test } from "bun:test";
import { statusLines } from "../../src/cmd/status/screen.ts";
import type { NodeStatus, Timings } from "../../src/engine/admin/answers.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { RecentLatency } from "../../src/engine/base/recent-times.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { slowParts } from "../../src/engine/health/slow-parts.ts";
import { metricsText } from "../../src/engine/http/metrics.ts";
import { overviewMetrics } from "../../src/engine/node/overview/metrics.ts";
import { assessWorld } from "../../src/engine/sim/operations/assessment.ts";
import { simulatedMetrics } from "../../src/engine/sim/operations/reports.ts";
import { areas } from "../../src/repl/areas.ts";

const QUIET: Timings = { flushMs: {}, openFlushMs: {}, roundTripMs: {}, timerDelayMs: 0 };

/** Null stands for a node of release 0.5.0. */
function named(reports: Record<string, Partial<Timings> | null>): string[] {
  const nodes = Object.entries(reports).map(([id, timings]) => ({
    id,
    status: (timings === null ? {} : { timings: { ...QUIET, ...timings } }) as NodeStatus,
  }));
  return slowParts(nodes).map(({ text }) => text);
}

function session(line: string) {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type(`world node; volume delete v; ${line}`);
  const { operations } = scenario.open!.memory as NodeSim;
  return {
    type,
    node: (id: string) => operations.nodeAt(nodeId(id))!,
    overview: () => assessWorld(operations).overview,
  };
}

test("a hiccup never moves the usual time, whenever it comes", () => {
  for (let beginMs = 0; beginMs < 70_000; beginMs += 1_000) {
    const times = new RecentLatency();
    for (let nowMs = 0; nowMs < 80_000; nowMs += 1_000) {
      times.record(nowMs >= beginMs && nowMs < beginMs + 5_000 ? 9_000 : 2, nowMs);
      expect(times.usualMs(nowMs)).toBe(nowMs < 10_000 ? null : 2);
    }
  }
});

test("a figure is forgotten after a minute", () => {
  const times = new RecentLatency();
  for (const nowMs of [0, 15_000, 30_000]) times.record(1_200, nowMs, 2);
  expect([times.usualMs(59_000), times.usualMs(60_000)]).toEqual([600, null]);
});

test("each disk of a node is judged by itself", () => {
  const flushMs = { store: 99, "/mnt/1": 1_250 };
  expect(named({ a: { flushMs, openFlushMs: { store: 4_000, chunks: 7_000 } } })).toEqual([
    "the data disk /mnt/1 of node a: a flush takes 1.3 s",
    "the disk of node a that has chunks/: a flush has not returned for 7.0 s",
  ]);
});

test("a link is slow if every end that measures it says so", () => {
  expect(
    named({ a: null, b: { roundTripMs: { a: 200, c: 200 } }, c: { roundTripMs: { b: 1 } } }),
  ).toEqual(["the link between a and b: a round trip takes 200 ms"]);
});

test("a shortage of CPU time is not blamed on disks or links", () => {
  const a = { timerDelayMs: 60, flushMs: { store: 200 }, roundTripMs: { b: 200 } };
  expect(named({ a, b: { roundTripMs: { a: 200 } } })).toEqual([
    "node a is short of CPU time: its timers run 60 ms late",
  ]);
});

test("a slow disk shows on the screen and in the metrics of a healthy cluster", () => {
  const { node, overview } = session("slow disk b 600ms; run 20s show=none");
  expect(overview()).toMatchObject({ state: "healthy", problems: [] });
  expect(statusLines(overview())).toContain(
    "slow: the disk of node b that has store/: a flush takes 600 ms",
  );
  expect(simulatedMetrics(node("b"))).toContain('cairn_disk_flush_seconds{disk="store"} 0.6\n');
  expect(metricsText(overviewMetrics(overview()))).toContain(
    'cairn_cluster_slow_part_seconds{kind="disk",node="b",name="store"} 0.6\n',
  );
});

test("a chunk store that uploads avoid is not lost, but one that answers no ping is", () => {
  const { node, type } = session("run 1s show=none");
  const { s3, monitor, monotonicMs } = node("b");
  for (const id of ["b", "c"]) s3.table.placement.failed(nodeId(id));
  expect(monitor.sample(monotonicMs()).down).toEqual([]);
  type("crash c; run 3s show=none");
  expect(monitor.sample(monotonicMs()).down).toEqual([nodeId("c")]);
  type("start c; run 3s show=none");
  expect(monitor.sample(monotonicMs()).down).toEqual([]);
});

test("on slow disks, entries may wait longer before the log counts as stalled", () => {
  const { type, overview } = session("log add text=x; slow disk all 1s");
  const write = (count: number): void => {
    for (let done = 0; done < count; done++) type("kv put k v start; run 5s show=none");
  };
  write(4);
  expect(overview().problems).toEqual([]);
  write(8);
  expect(overview().log?.signing).toBe("blocked");
});

test("members whose acks have been late are given more time, but not for ever", () => {
  const { node, type } = session("run 1s show=none");
  const standStill = (ms: number): void => type(`pause b; pause c; run ${ms}ms show=none`);
  const seen = () => [node("a").replica.silent().length, node("a").health().ready];
  standStill(1_000);
  expect(seen()).toEqual([2, false]);
  type("resume b; resume c; run 1s show=none");
  standStill(1_000);
  expect(seen()).toEqual([0, true]);
  type("resume b; run 3s show=none");
  expect(seen()).toEqual([1, true]);
});
