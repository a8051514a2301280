/** How the verdicts of a rehearsal's runs become its outcome. */
import { expect, test } from "bun:test";
import type { RehearsalRun } from "../../src/engine/debugger/rehearse/rehearsal.ts";
import { reportLines, summarizeRehearsal } from "../../src/engine/debugger/rehearse/report.ts";
import type { RunVerdict } from "../../src/engine/debugger/subjects/verdict.ts";

const QUIET: RunVerdict = {
  outages: [],
  losses: [],
  violations: [],
  assumptions: [],
  unchecked: [],
};
const DOWN = { outages: [{ service: "kv", longestMs: 9_000, staysDown: true }] };
const lost = (count: number, noun = "key", service = "kv") => ({
  losses: [{ service, noun, count, why: "it is gone" }],
});

type Ended = Partial<RunVerdict> & Partial<Pick<RehearsalRun, "refusal">>;

const reportOn = (
  ends: readonly Ended[],
  baseline: Partial<RunVerdict> = {},
  outageMsMax?: number,
) =>
  summarizeRehearsal(
    {
      plan: [],
      base: [],
      baseline: { ...QUIET, ...baseline },
      runs: ends.map(({ refusal = null, ...verdict }, at) => ({
        number: at + 1,
        calls: [],
        fault: null,
        refusal,
        verdict: { ...QUIET, ...verdict },
      })),
    },
    outageMsMax,
  );

test("the first of the worst runs decides, and a run counts with the worst that it found", () => {
  const refusal = { step: "node drain b", code: "TIMEOUT", message: "" } as const;
  const worst = { refusal, ...DOWN, ...lost(1) };
  expect(reportOn([{}, { refusal }, { refusal, ...DOWN }, worst, worst, {}])).toMatchObject({
    outcome: "loss",
    outcomes: { ok: 2, refused: 1, outage: 1, loss: 2 },
    worstRun: { number: 4 },
  });
});

test("a broken invariant is a loss", () => {
  expect(reportOn([{ violations: ["P-agree"] }])).toMatchObject({
    outcome: "loss",
    losses: [{ text: "an invariant broke: P-agree" }],
  });
});

test("an earlier loss excuses only as much of the same", () => {
  const outcomes = [lost(2), lost(3), lost(1, "version"), lost(1, "key", "s3")].map(
    (run) => reportOn([run], lost(2)).outcome,
  );
  expect(outcomes).toEqual(["ok", "loss", "loss", "loss"]);
});

test("an assumption withholds ok, and hides a finding only if that may rest on it", () => {
  const assuming = (isOptimistic) => ({ assumptions: [{ text: "a fact", isOptimistic }] });
  const runs = [assuming(true), { ...assuming(true), ...DOWN }, { ...assuming(false), ...lost(1) }];
  expect(runs.map((run) => reportOn([{}, run]).outcome)).toEqual(["unknown", "outage", "unknown"]);
  expect(reportLines(reportOn([runs[0]])).at(-1)).toBe("unknown: the plan depends on a fact");
});

test("a pause is an outage only above a given limit, and the last line names the longest", () => {
  const outages = [
    { service: "kv", longestMs: 100 },
    { service: "s3", longestMs: 9_000 },
  ];
  const reports = [undefined, 9_000, 8_999].map((limit) => reportOn([{ outages }], {}, limit));
  expect(reports.map(({ outcome }) => outcome)).toEqual(["ok", "ok", "outage"]);
  const slow = [undefined, 90_000, 89_999].map(
    (limit) => reportOn([{ outages, hasSlowPart: true }], {}, limit).outcome,
  );
  expect(slow).toEqual(["ok", "ok", "unknown"]);
  expect(reportLines(reports[0]).at(-1)).toEndWith("the longest pause is 9.0 s, of s3");
});
