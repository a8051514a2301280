/**
 * `rehearse`: runs a plan from the present state of a world, under many schedules
 * (docs/design/simulator.md). Each run is a list of ordinary verbs. It leaves the world as it was.
 */
import { EngineError, type ErrorCode } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { nextBelow, pickRandom, prng } from "../../base/prng.ts";
import { FAULT_KINDS } from "../../sim/probes/fault.ts";
import { parseCalls, printCalls, type VerbCall } from "../grammar/grammar.ts";
import type { ShouldStop, VerbRunner } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import type { RunVerdict } from "../subjects/verdict.ts";

export const DEFAULT_RUN_COUNT = 20;
export const RUNS_MAX = 1_000;

export type RehearsalRequest = {
  readonly plan: readonly VerbCall[];
  readonly runCount: number;
  /** Whether each run gets an extra fault at a random moment. */
  readonly hasFault: boolean;
  /** A longer pause of a service counts as an outage. If unset, only a service that stays down counts. */
  readonly outageMsMax?: number | undefined;
  /** Explains why no verb accepts a step. */
  whatIsWrong(step: VerbCall): string;
};

export type RefusedStep = {
  readonly step: string;
  readonly code: ErrorCode;
  readonly message: string;
};

export type RehearsalRun = {
  /** The run's number, starting at 1. */
  readonly number: number;
  /** The commands that the run executed. Plan steps after a refused step are left out. */
  readonly calls: readonly VerbCall[];
  /** The command that injected the run's extra fault, or null. */
  readonly fault: string | null;
  readonly refusal: RefusedStep | null;
  readonly verdict: RunVerdict;
};

export type Rehearsal = {
  readonly plan: readonly VerbCall[];
  /** The commands that lead to the state from which every run begins. */
  readonly base: readonly VerbCall[];
  /** The verdict of a run without the plan. Whatever goes wrong there is not caused by the plan. */
  readonly baseline: RunVerdict;
  /** The finished runs, which are fewer than requested after an interruption. */
  readonly runs: readonly RehearsalRun[];
};

/** A step of the plan, or a verb that the rehearsal adds. */
type Step = { readonly call: VerbCall; readonly isOfPlan: boolean };

/** The error codes that mean the plan itself is invalid, whatever the schedule. */
const BAD_INPUT: readonly ErrorCode[] = ["PARSE", "UNKNOWN_NODE", "BAD_NODE_NAME", "BAD_OPTION"];
const OWN_VERBS = ["workload", "verdict", "schedule"];
/** The operator's pause between two steps. The minimum is the clients' polling interval. */
const PAUSE_MS = { min: 100, max: 1_000 };
const FAULT_MS = { min: 1_000, max: 8_000 };

const NO_FINDINGS = { outages: [], losses: [], violations: [], unchecked: [] };

const added = (line: string): Step[] => parseCalls(line).map((call) => ({ call, isOfPlan: false }));

/**
 * Runs a plan, or throws if it is invalid. Returns null if interrupted before the end of the first run.
 * It reuses the baseline of an `earlier` rehearsal from the same state.
 */
export function rehearse(
  timeline: Timeline,
  request: RehearsalRequest,
  shouldStop: ShouldStop,
  earlier: Rehearsal | null,
): Rehearsal | null {
  const { plan, runCount } = request;
  const base = timeline.done;
  mustBeRehearsable(timeline.stage, request);
  const play = (number: number, request: RehearsalRequest, name: string): RehearsalRun | null => {
    const stops: ShouldStop = (progress) => shouldStop(() => `${name}: ${progress()}`);
    return timeline.aside((stage) => playRun(stage, number, request, stops), stops);
  };
  const stepless = { ...request, plan: [], hasFault: false };
  const runs: RehearsalRun[] = [];
  let baseline = earlier !== null && Bun.deepEquals(earlier.base, base) ? earlier.baseline : null;
  for (let number = 1; number <= runCount; number++) {
    const run = play(number, request, `run ${number} of ${runCount}`);
    // The baseline comes after the first run, so that a misspelt step is rejected at once.
    baseline ??= run && (play(1, stepless, "without the plan")?.verdict ?? null);
    if (run === null || baseline === null) break;
    runs.push(run);
  }
  return baseline && { plan, base, baseline, runs };
}

function mustBeRehearsable(
  stage: VerbRunner,
  { plan, runCount, whatIsWrong }: RehearsalRequest,
): void {
  if (!stage.area.verbs.some(({ name }) => name === "verdict"))
    throw new EngineError(
      "USAGE",
      `a rehearsal needs whole nodes, and \`world ${stage.area.name}\` has only a part of them; use the fixture node-three, or a real cluster`,
    );
  if (runCount < 1 || runCount > RUNS_MAX)
    throw new EngineError("BAD_OPTION", `${runCount} runs: expected 1 to ${RUNS_MAX}`);
  for (const step of plan) {
    const name = step[0]?.value ?? "";
    if (OWN_VERBS.includes(name))
      throw new EngineError("PARSE", `${name} cannot be a step: each run does that itself`);
    // Check each step now, since one after a refusal never runs, and its typo would show only in
    // production.
    if (!stage.knows(step)) throw new EngineError("PARSE", whatIsWrong(step));
  }
}

function playRun(
  stage: VerbRunner,
  number: number,
  request: RehearsalRequest,
  stops: ShouldStop,
): RehearsalRun | null {
  const { steps, fault } = stepsOf(stage, number, request);
  const calls: VerbCall[] = [];
  let refusal: RefusedStep | null = null;
  /** The step that is blamed for a request that fails between two steps. */
  let blamed: VerbCall | null = null;
  for (const { call, isOfPlan } of steps) {
    if (isOfPlan && refusal !== null) continue;
    if (stops(() => printCalls([call]))) return null;
    const wasWaiting = stage.open.isWaiting();
    const { answer, kept, isInterrupted, failure } = stage.perform(call, stops);
    if (isInterrupted) return null;
    if (answer === null) throw new EngineError("PARSE", request.whatIsWrong(call));
    calls.push(kept ?? call);
    if (isOfPlan && !wasWaiting) blamed = call;
    if (failure?.code === "INPUT_TOO_LARGE") {
      const assumption = {
        text: `more than a world can simulate: ${failure.message}`,
        isOptimistic: false,
      };
      return {
        number,
        calls,
        fault,
        refusal,
        verdict: { ...NO_FINDINGS, assumptions: [assumption] },
      };
    }
    // The verdict lists the violations that the checkers have found.
    if (failure === null || (failure.code === "VIOLATION" && stage.sim.world.violations.length > 0))
      continue;
    if (!(isOfPlan || wasWaiting) || BAD_INPUT.includes(failure.code))
      throw new EngineError(failure.code, failure.message);
    refusal ??= { step: printCalls([isOfPlan ? call : (blamed ?? call)]), ...failure };
  }
  const verdict = stage.open.verdict();
  invariant(verdict !== null, "a run ends with its verdict");
  return { number, calls, fault, refusal, verdict };
}

function stepsOf(
  { sim }: VerbRunner,
  number: number,
  { plan, hasFault }: RehearsalRequest,
): { steps: Step[]; fault: string | null } {
  const rng = prng(number);
  const drawMs = ({ min, max }: typeof PAUSE_MS): number => min + nextBelow(rng, max - min + 1);
  const pause = (): Step[] => added(`run ${drawMs(PAUSE_MS)}ms show=none`);
  const groups = plan.map((call) => [...pause(), { call, isOfPlan: true }]);
  const fault = hasFault
    ? `fault ${pickRandom(rng, FAULT_KINDS)} ${pickRandom(rng, sim.world.nodeIds())} after=${drawMs(PAUSE_MS)}ms for=${drawMs(FAULT_MS)}ms`
    : null;
  if (fault !== null) groups.splice(nextBelow(rng, groups.length + 1), 0, added(fault));
  const opening = added(`break off; schedule ${number}; auto on; workload on`);
  return { steps: [...opening, ...groups.flat(), ...added("verdict")], fault };
}
