/**
 * The answer of `whatif` as data, which `--json` prints, and how a row follows from two runs.
 */
import type { NodeId } from "../../base/ids.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import type { Design } from "../steps/designs.ts";
import { factTexts } from "../subjects/fact-text.ts";
import { type Change, changesFrom, type Fact, isTrouble } from "../subjects/facts.ts";
import { lossText, type Outage } from "../subjects/verdict.ts";
import type { Outcome } from "../verbs/trial.ts";

type FinalRead = { readonly verb: string; readonly lines: readonly string[] };

/** What one run ended with. */
export type Run = {
  /** The result of `outcome`, or null if a broken invariant ended that verb. */
  readonly outcome: Outcome | null;
  readonly errors: readonly VerbFailure[];
  readonly reads: readonly FinalRead[];
  readonly syncEndedMs: number | null;
  /** The time that the verbs before `outcome` took. */
  readonly verbsMs: number;
  readonly traceHash: string;
  /** The facts after one more round of manual work, if there is any, and the service that failed in it. */
  readonly next: { readonly facts: readonly Fact[] | null; readonly pauses: readonly Outage[] };
  readonly violation: string | null;
};

export type WhatIfRow = {
  /** The number and name of the step after which the fault came, or of the message before which it did. */
  readonly number: number;
  readonly name: string;
  /** The facts that sum up the design's work, in words. It is empty if the verbs run no design. */
  readonly ending: string;
  /** How much later a store sync ended than without the fault, or null if one of the two never ended. */
  readonly laterMs: number | null;
  /** The errors of the fault and the verbs. */
  readonly errors: readonly VerbFailure[];
  /** The last line of each verb that reads the result. */
  readonly answers: readonly string[];
  /** Each of those verbs, with the lines that it does not print without the fault. */
  readonly reads: readonly (FinalRead & { readonly newLines: readonly string[] })[];
  /** How the end differs from that of the run without the fault. */
  readonly changes: readonly Change[];
  /** What one more round of a log that does not merge by itself changes in the row's world. */
  readonly nextRound: readonly Change[];
  /** Whether every event is the same as without the fault. */
  readonly hasNoEffect: boolean;
  /** Whether the run never reached the place of the fault. */
  readonly isMissed: boolean;
  readonly pauses: readonly Outage[];
  /** The first broken invariant, and the losses that the probes found. */
  readonly broken: readonly string[];
  /** The verbs that give this row when they are typed. */
  readonly commands: string;
};

/** The run without the fault. Its facts are those that sum it up, and those that are trouble. */
export type Baseline = Pick<WhatIfRow, "errors" | "pauses"> & { readonly facts: readonly Fact[] };

export type WhatIfReport = {
  /** The design after whose steps the fault came, or null if it came before each message. */
  readonly design: string | null;
  /** The nodes that stood for each role that the fault names. */
  readonly roles: Readonly<Record<string, readonly NodeId[]>>;
  /** The number of steps or messages. There are fewer rows after an interruption, or beyond the limit. */
  readonly placeCount: number;
  readonly baseline: Baseline;
  readonly rows: readonly WhatIfRow[];
};

const pausesOf = ({ outcome, next }: Run): Outage[] => [...(outcome?.pauses ?? []), ...next.pauses];

export function baselineOf(run: Run, design: Design | null): Baseline {
  const summary = run.outcome?.summaries.get(design?.name ?? "") ?? [];
  const facts = run.outcome?.facts.filter((fact) => summary.includes(fact) || isTrouble(fact));
  return { facts: facts ?? [], errors: run.errors, pauses: pausesOf(run) };
}

/** `survey` has the design that the verbs run, and when their sync ends without fault and probes. */
export function claimsOf(
  run: Run,
  baseline: Run,
  survey: { readonly design: Design | null; readonly syncEndedMs: number | null },
): Omit<WhatIfRow, "number" | "name" | "commands" | "hasNoEffect"> {
  const { outcome, errors, reads, syncEndedMs, next, violation } = run;
  const facts = outcome?.facts ?? [];
  const name = survey.design?.name;
  const ending = factTexts(outcome?.summaries.get(name ?? "") ?? []).join("; ");
  const losses = outcome?.losses.map((loss) => `the probes find that ${lossText(loss)}`) ?? [];
  return {
    laterMs:
      syncEndedMs === null || survey.syncEndedMs === null ? null : syncEndedMs - survey.syncEndedMs,
    ending: name === undefined ? "" : ending || `the ${name} never begins`,
    errors,
    answers: reads.flatMap(({ lines }) => lines.at(-1) ?? []),
    reads: reads.map((read, at) => ({
      ...read,
      newLines: read.lines.filter((line) => !baseline.reads[at]?.lines.includes(line)),
    })),
    changes: outcome === null ? [] : changesFrom(baseline.outcome?.facts ?? [], facts),
    nextRound: changesFrom(facts, next.facts ?? facts).filter(({ service }) => service === "log"),
    isMissed: outcome?.isMissed ?? false,
    pauses: pausesOf(run),
    broken: [...(violation === null ? [] : [violation]), ...losses],
  };
}
