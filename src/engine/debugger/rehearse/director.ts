/**
 * The verb `rehearse` of a session. It reads the plan, prints the report, and remembers the runs, so that
 * one of them can be opened.
 */
import { EngineError } from "../../base/errors.ts";
import {
  isComment,
  linesIn,
  parseCalls,
  printCalls,
  type VerbCall,
  type Word,
  withoutComment,
} from "../grammar/grammar.ts";
import type { VerbInfo } from "../grammar/verb-info.ts";
import { VerbArgs } from "../grammar/words.ts";
import type { ShouldStop, VerbOutcome } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import { verdictLines } from "../subjects/verdict.ts";
import { DEFAULT_RUN_COUNT, type Rehearsal, type RehearsalRequest, rehearse } from "./rehearsal.ts";
import { type RehearsalReport, reportLines, summarizeRehearsal } from "./report.ts";

export const rehearseVerb: VerbInfo = {
  name: "rehearse",
  usages: [`"PLAN" [runs=${DEFAULT_RUN_COUNT}] [faults=0|1] [max-outage=TIME]`, "open RUN"],
  example: 'rehearse "node drain b; crash b" runs=1',
  summary:
    "run a plan from the present state under many schedules, with clients on all services, and report refusals, outages and lost writes; faults=1 adds a crash, a cut or a stalled disk to each run; with max-outage, a longer pause is an outage; open replays one run here",
};

/** How a session parses and validates the steps of a plan. */
export type PlanStepReader = Pick<RehearsalRequest, "whatIsWrong"> & {
  prepared(typed: VerbCall): VerbCall;
};

export class RehearsalRunner {
  readonly timeline: Timeline;
  private readonly reader: PlanStepReader;
  private last: Rehearsal | null = null;

  constructor(timeline: Timeline, reader: PlanStepReader) {
    this.timeline = timeline;
    this.reader = reader;
  }

  /** Runs a rehearsal. Returns null if it is interrupted before the end of its first run. */
  rehearse(
    text: string,
    options: Pick<RehearsalRequest, "runCount" | "hasFault" | "outageMsMax">,
    shouldStop: ShouldStop,
  ): RehearsalReport | null {
    const { prepared, whatIsWrong } = this.reader;
    const plan = planIn(text).map(prepared);
    const rehearsal = rehearse(
      this.timeline,
      { plan, whatIsWrong, ...options },
      shouldStop,
      this.last,
    );
    if (rehearsal === null) return null;
    this.last = rehearsal;
    return summarizeRehearsal(rehearsal, options.outageMsMax);
  }

  answer(call: VerbCall, shouldStop: ShouldStop): Pick<VerbOutcome, "answer" | "failure"> {
    const words = new VerbArgs(rehearseVerb.name, withKeys(call));
    if (words.flag("open")) return { answer: this.open(words, shouldStop), failure: null };
    const text = words.next(/^/);
    if (text === null || words.next(/^(?!--)/) !== null)
      throw words.refuse('the plan goes in quotes, as in `rehearse "node drain b; crash b"`');
    const runCount = words.count("runs", DEFAULT_RUN_COUNT);
    const hasFault = words.count("faults", 0, 1) === 1;
    const outageMsMax = words.has("max-outage") ? words.ms("max-outage", 0) : undefined;
    words.done();
    const report = this.rehearse(text, { runCount, hasFault, outageMsMax }, shouldStop);
    if (report === null)
      return { answer: ["interrupted before the end of the first run"], failure: null };
    const { number } = report.worstRun;
    const answer = [
      ...(report.runs < runCount ? [`interrupted after ${report.runs} of ${runCount} runs`] : []),
      ...reportLines(report),
      ...(report.outcome === "ok" ? [] : [`\`rehearse open ${number}\` replays that run here`]),
    ];
    const message = `the outcome is ${report.outcome}`;
    return { answer, failure: report.outcome === "ok" ? null : { code: "DIFFERENCES", message } };
  }

  private open(words: VerbArgs, shouldStop: ShouldStop): readonly string[] {
    const number = words.count("run");
    words.done();
    const { last } = this;
    if (last === null) throw new EngineError("NOT_FOUND", "nothing was rehearsed in this world");
    const run = last.runs[number - 1];
    if (run === undefined)
      throw new EngineError("NOT_FOUND", `no run ${number}: expected 1 to ${last.runs.length}`);
    // The final verdict is left out, so the world stays as the plan left it, with the clients still
    // running.
    const calls = [...last.base, ...run.calls.slice(0, -1)];
    if (!this.timeline.become(calls, shouldStop))
      return [`interrupted; \`rehearse open ${number}\` continues`];
    return [
      `run ${number} is open after its last step; \`goto ${last.base.length}\` leaves it`,
      `its commands: ${printCalls(run.calls.slice(0, -1))}`,
      "`verdict` goes on to its end:",
      ...verdictLines(run.verdict).map((line) => `  ${line}`),
    ];
  }
}

/** A plan has its steps on one line, between `; `, or on several lines. */
function planIn(text: string): VerbCall[] {
  const lines = linesIn(text).filter((line) => !isComment(line));
  const steps = lines.map((line) => withoutComment(line).replace(/;$/, "")).filter(Boolean);
  if (steps.length === 0)
    throw new EngineError("PARSE", "the plan is empty; `run 5s` rehearses doing nothing");
  return steps.flatMap((line, at) => parseCalls(line, at + 1));
}

/** Takes the options of `cairn rehearse` too: `--runs 5` and `--runs=5` are `runs=5`. */
function withKeys(call: VerbCall): VerbCall {
  const left = [...call];
  const words: Word[] = [];
  for (let word = left.shift(); word !== undefined; word = left.shift()) {
    const [, key, value] = /^--(runs|faults|max-outage)(?:=(.*))?$/.exec(word.value) ?? [];
    const given = key === undefined ? undefined : (value ?? left.shift()?.value);
    words.push(key === undefined || given === undefined ? word : { key, value: given });
  }
  return words;
}
