/**
 * Sums up the runs of a rehearsal, for scripts and for people. It says what happened in these runs, and
 * never that a plan is safe.
 */
import { pluralized } from "../../base/text.ts";
import type { DataLoss } from "../../sim/probes/client.ts";
import { errorLine } from "../../sim/world/error-line.ts";
import { printCalls } from "../grammar/grammar.ts";
import {
  type Assumption,
  lossText,
  outageText,
  type RunVerdict,
  secondsText,
} from "../subjects/verdict.ts";
import type { RefusedStep, Rehearsal, RehearsalRun } from "./rehearsal.ts";

/** The outcomes, from the best to the worst. */
const OUTCOMES = ["ok", "unknown", "refused", "outage", "loss"] as const;
export type RehearsalOutcome = (typeof OUTCOMES)[number];

/** With flushes of 700 ms, a real failover of the log takes about nine times as long as a simulated one. */
const SLOW_FACTOR = 10;
const FAST_PARTS: Assumption = {
  text: "how much longer the slow parts in `cairn status` make a pause",
  isOptimistic: true,
};

/** A finding that several runs share. Its text is from the first of them. */
type Found<T> = T & { readonly firstRun: number; readonly runs: number };

export type RehearsalReport = {
  readonly outcome: RehearsalOutcome;
  readonly plan: string;
  readonly runs: number;
  /** How many runs had each outcome. */
  readonly outcomes: Readonly<Record<RehearsalOutcome, number>>;
  /** The first run with the worst outcome, and the command that injected its extra fault. */
  readonly worstRun: { readonly number: number; readonly fault: string | null };
  readonly services: readonly ServiceReport[];
  readonly refusals: readonly Found<RefusedStep>[];
  readonly losses: readonly Found<{ readonly service: string; readonly text: string }>[];
  /** The losses that occur even without the plan. */
  readonly earlierLosses: readonly string[];
  /** The facts on which the plan depends, and which the world lacks. */
  readonly unknowns: readonly string[];
  readonly unchecked: readonly string[];
};

type ServiceReport = {
  readonly service: string;
  /** The longest outage among the runs in which the service came back. */
  readonly longestOutageMs: number;
  /** The number of runs in which the service stayed down. */
  readonly downRuns: number;
  readonly withoutPlan: { readonly longestOutageMs: number; readonly staysDown: boolean } | null;
};

export function summarizeRehearsal(
  { plan, baseline, runs }: Rehearsal,
  outageMsMax = Number.POSITIVE_INFINITY,
): RehearsalReport {
  const assumptionsOf = ({ verdict }: RehearsalRun): readonly Assumption[] => {
    const mayExceed = verdict.outages.some(
      ({ longestMs }) => longestMs * SLOW_FACTOR > outageMsMax,
    );
    return verdict.hasSlowPart && mayExceed
      ? [...verdict.assumptions, FAST_PARTS]
      : verdict.assumptions;
  };
  const outcomeOf = (run: RehearsalRun): RehearsalOutcome => {
    const { outages } = run.verdict;
    const assumptions = assumptionsOf(run);
    if (assumptions.some(({ isOptimistic }) => !isOptimistic)) return "unknown";
    if (lossesOf(run, baseline).length > 0) return "loss";
    if (outages.some(({ staysDown, longestMs }) => staysDown || longestMs > outageMsMax))
      return "outage";
    if (run.refusal !== null) return "refused";
    return assumptions.length > 0 ? "unknown" : "ok";
  };
  const rankOf = (run: RehearsalRun): number => OUTCOMES.indexOf(outcomeOf(run));
  const worst = runs.reduce((first, run) => (rankOf(run) > rankOf(first) ? run : first));
  const countOf = (outcome: RehearsalOutcome): number =>
    runs.filter((run) => outcomeOf(run) === outcome).length;
  const [ok = 0, unknown = 0, refused = 0, outage = 0, loss = 0] = OUTCOMES.map(countOf);
  return {
    outcome: outcomeOf(worst),
    plan: printCalls(plan),
    runs: runs.length,
    outcomes: { ok, unknown, refused, outage, loss },
    worstRun: { number: worst.number, fault: worst.fault },
    services: servicesOf(runs, baseline),
    refusals: found(
      runs,
      ({ refusal }) => (refusal === null ? [] : [refusal]),
      ({ step, code }) => `${step} ${code}`,
    ),
    losses: found(
      runs,
      (run) => lossesOf(run, baseline),
      ({ service }) => service,
    ),
    earlierLosses: baseline.losses.map(lossText),
    unknowns: [...new Set(runs.flatMap(assumptionsOf).map(({ text }) => text))],
    unchecked: [...new Set(runs.flatMap(({ verdict }) => verdict.unchecked))],
  };
}

/** What a run lost beyond the baseline, in one text for each service. */
function lossesOf(
  { verdict }: RehearsalRun,
  baseline: RunVerdict,
): { service: string; text: string }[] {
  const isNew = ({ service, noun, count }: DataLoss): boolean =>
    !baseline.losses.some(
      (old) => old.service === service && old.noun === noun && old.count >= count,
    );
  const byService = Map.groupBy(verdict.losses.filter(isNew), ({ service }) => service);
  return [
    ...[...byService].map(([service, same]) => ({ service, text: same.map(lossText).join("; ") })),
    ...verdict.violations
      .slice(0, 1)
      .map((invariant) => ({ service: "invariants", text: `an invariant broke: ${invariant}` })),
  ];
}

function found<T>(
  runs: readonly RehearsalRun[],
  itemsOf: (run: RehearsalRun) => readonly T[],
  keyOf: (item: T) => string,
): Found<T>[] {
  const all = runs.flatMap((run) => itemsOf(run).map((item) => ({ item, number: run.number })));
  return [...Map.groupBy(all, ({ item }) => keyOf(item)).values()].flatMap((same) =>
    same.slice(0, 1).map(({ item, number }) => ({ ...item, firstRun: number, runs: same.length })),
  );
}

function servicesOf(runs: readonly RehearsalRun[], baseline: RunVerdict): ServiceReport[] {
  const all = runs.flatMap(({ verdict }) => verdict.outages);
  return [...Map.groupBy(all, ({ service }) => service)].map(([service, outages]) => {
    const ended = outages.filter(({ staysDown }) => !staysDown);
    const usual = baseline.outages.find((each) => each.service === service);
    return {
      service,
      longestOutageMs: Math.max(0, ...ended.map(({ longestMs }) => longestMs)),
      downRuns: outages.length - ended.length,
      withoutPlan:
        usual === undefined
          ? null
          : { longestOutageMs: usual.longestMs, staysDown: usual.staysDown },
    };
  });
}

export function reportLines(report: RehearsalReport): string[] {
  const { runs, refusals, losses, earlierLosses, unknowns, unchecked, outcome } = report;
  const where = ({ runs: count, firstRun }: Found<object>): string =>
    `in ${count} of ${pluralized(runs, "run")}, first in run ${firstRun}`;
  return [
    ...tableLines(report),
    ...refusals.flatMap((each) => [
      `\`${each.step}\` was refused ${where(each)}:`,
      `  ${errorLine(each.code, each.message)}`,
    ]),
    ...losses.flatMap((each) => [`data was lost ${where(each)}:`, `  ${each.text}`]),
    ...earlierLosses.map((text) => `without the plan, too: ${text}`),
    ...unchecked.map((text) => `not checked: ${text}`),
    ...unknowns.map((text) => `not known: ${text}`),
    `${outcome}: ${conclusionOf(report)}`,
  ];
}

function conclusionOf({ outcome, runs, refusals, services, unknowns }: RehearsalReport): string {
  if (outcome === "loss") return "acknowledged data is gone";
  if (outcome === "unknown") return `the plan depends on ${unknowns.at(-1)}`;
  const noLoss = `no loss in ${pluralized(runs, "run")}${refusals.length === 0 ? "" : ", up to the refusals"}`;
  const down = services.filter(({ downRuns }) => downRuns > 0).map(({ service }) => service);
  if (down.length > 0) return `${noLoss}; still down: ${down.join(", ")}`;
  const [longest] = services.toSorted((a, b) => b.longestOutageMs - a.longestOutageMs);
  if (longest === undefined || longest.longestOutageMs === 0) return `${noLoss}, and no pause`;
  return `${noLoss}; the longest pause is ${secondsText(longest.longestOutageMs)}, of ${longest.service}`;
}

function tableLines({ services }: RehearsalReport): string[] {
  const rows = services.map(({ service, longestOutageMs, downRuns, withoutPlan }) => [
    service,
    downRuns > 0 ? `stays down in ${pluralized(downRuns, "run")}` : secondsText(longestOutageMs),
    withoutPlan === null
      ? "-"
      : outageText({ service, longestMs: withoutPlan.longestOutageMs, ...withoutPlan }),
  ]);
  return alignColumns([["SERVICE", "LONGEST OUTAGE", "WITHOUT THE PLAN"], ...rows]);
}

export function alignColumns(all: readonly (readonly string[])[]): string[] {
  const widthOf = (column: number): number =>
    Math.max(...all.map((row) => row[column]?.length ?? 0));
  return all.map((row) =>
    row
      .map((cell, column) => cell.padEnd(widthOf(column)))
      .join("  ")
      .trimEnd(),
  );
}
