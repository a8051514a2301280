/**
 * One world of a session, and how a command runs in it: the area's verbs first, then the general
 * ones. A command can be interrupted between two events. It is then kept with `stop-after=N`, which
 * stops a replay at the same event.
 */

import { EngineError, errorTable } from "../../base/errors.ts";
import { BrokenInvariant } from "../../base/invariant.ts";
import { worstStatus } from "../../operations/worst-status.ts";
import { NO_CAUSE } from "../../sim/world/causes.ts";
import { errorLine, reportError } from "../../sim/world/error-line.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import { withBlame } from "../blame/blame.ts";
import { answerContrast } from "../blame/contrasts.ts";
import { diagramVerb } from "../diagram/verb.ts";
import { expandCommand, startsWithName } from "../grammar/commands.ts";
import { printCalls, type VerbCall } from "../grammar/grammar.ts";
import { VerbArgs } from "../grammar/words.ts";
import { COMMAND_PREFIX } from "../inspect/chain.ts";
import { costVerb } from "../inspect/cost.ts";
import { stateVerb } from "../inspect/state-verb.ts";
import { inspectVerbs } from "../inspect/verbs.ts";
import { setWhyTarget, whyVerbs } from "../inspect/why.ts";
import { StepWatcher } from "../steps/progress.ts";
import { type Area, type RunningSim, runVerb, type Verb } from "../verbs/area.ts";
import { Breakpoints, breakVerb } from "../verbs/breaks.ts";
import { NO_SESSION, type SessionAccess, type SessionSim } from "../verbs/session-access.ts";
import { Trial } from "../verbs/trial.ts";
import { type ScenarioSim, worldVerbs } from "../verbs/verbs.ts";
import { waitingVerb } from "../waiting/verb.ts";
import { forEachNode, inOwnVerbs, type NodesOfWord } from "./node-lists.ts";
import { castFault, rolesIn } from "./question.ts";
import { runVerbs } from "./run-verb.ts";
import { trialVerbs } from "./trial-verbs.ts";

/** Called between events to decide whether to stop. `progress` describes how far the command is. */
export type ShouldStop = (progress: () => string) => boolean;

export type VerbOutcome = {
  /** The output, or null if no verb accepts these arguments. */
  readonly answer: readonly string[] | null;
  /** The command that has the same effect in a replay. Null if nothing changed. */
  readonly kept: VerbCall | null;
  readonly isInterrupted: boolean;
  /** The verb's error, or null if it succeeded. */
  readonly failure: VerbFailure | null;
};

const STOP_AFTER = "stop-after";
const NODE_FAULTS =
  "crash stop restart reboot isolate pause suspend resume partition heal disk clock slow lose-disk".split(
    " ",
  );
const EVENTS_PER_POLL = 16;

export const generalVerbs: readonly Verb<SessionSim>[] = [
  breakVerb,
  ...worldVerbs,
  ...runVerbs,
  ...inspectVerbs,
  stateVerb,
  costVerb,
  waitingVerb,
  ...whyVerbs,
  diagramVerb,
  ...trialVerbs,
];

/** Interrupts a verb. It is not an EngineError, so that no verb mistakes it for its own failure. */
class Stopped extends Error {}

export class VerbRunner {
  readonly area: Area;
  readonly sim: ScenarioSim;

  /** Creates the area's world from `words`, the arguments after `world AREA`. */
  constructor(area: Area, words: VerbCall) {
    const own = area.open(words);
    const steps = new StepWatcher(
      own.world,
      own.subjects.map(({ design }) => design),
    );
    const open = withStepCondition(own, steps);
    const trial = new Trial(open, steps, (call) => this.mustDispatch(call));
    this.area = area;
    this.sim = { world: open.world, open, breaks: new Breakpoints(), steps, trial };
  }

  /** Whether a checkpoint can be taken now. */
  get isPlain(): boolean {
    return this.sim.trial.isAtRest && this.open.isPlain();
  }

  get open(): RunningSim {
    return this.sim.open;
  }

  /** Runs a command. It stops early, as if it were interrupted, once `isFarEnough` holds between two events. */
  perform(
    given: VerbCall,
    shouldStop: ShouldStop,
    {
      session = NO_SESSION,
      isFarEnough,
    }: { session?: SessionAccess; isFarEnough?: () => boolean } = {},
  ): VerbOutcome {
    const { world } = this.sim;
    const { causes } = world.trace;
    const call = given.filter(({ key }) => key !== STOP_AFTER);
    const limit = stopAfterOf(given);
    world.trace.failure = null;
    if (this.isReading(call)) {
      const answer = this.dispatch(call, session);
      return { answer, kept: null, isInterrupted: false, failure: world.trace.failure };
    }

    const [firstEvent, firstViolation] = [world.eventCount, world.violations.length];
    causes.beginGroup();
    world.trace.watcher?.cut();
    const command = causes.add(`${COMMAND_PREFIX}${printCalls([call])}`, NO_CAUSE);
    const count = (): number => world.eventCount - firstEvent;
    const where = (): string => `at ${world.nowMs}ms, after ${count()} events`;
    let isInterrupted = false;
    let pollAt = 0;
    causes.current = command;
    world.beforeEvent = () => {
      if (!world.trace.recording) return; // a verb's silent preparation runs to its end
      causes.beginGroup();
      if (count() >= limit) throw new Stopped();
      isInterrupted = isFarEnough?.() === true;
      if (isInterrupted) throw new Stopped();
      if (count() < pollAt) return;
      pollAt = count() + EVENTS_PER_POLL;
      isInterrupted = shouldStop(where);
      if (isInterrupted) throw new Stopped();
    };
    const { answer, isFailed } = this.attempt(call, where);
    world.beforeEvent = null;
    world.trace.watcher?.cut();

    // A verb that failed partway is kept, since its effects so far remain.
    if (isFailed && count() === 0 && causes.last === command) {
      causes.removeLast();
      return { answer, kept: null, isInterrupted, failure: world.trace.failure };
    }
    setWhyTarget(world, command, answer ?? []);
    const violations = world.violations
      .slice(firstViolation)
      .map(({ invariant }) => reportError(world, "VIOLATION", invariant));
    return {
      answer: [...(answer ?? []), ...violations],
      kept: isInterrupted ? [...call, { key: STOP_AFTER, value: String(count()) }] : given,
      isInterrupted,
      failure: world.trace.failure,
    };
  }

  private attempt(
    call: VerbCall,
    where: () => string,
  ): Pick<VerbOutcome, "answer"> & { isFailed: boolean } {
    try {
      const answer = this.dispatch(call, NO_SESSION);
      return { answer, isFailed: answer === null };
    } catch (error) {
      if (error instanceof Stopped) return { answer: [`interrupted ${where()}`], isFailed: false };
      const failure = toVerbFailure(error);
      this.sim.world.trace.failure = failure;
      return { answer: [failureLine(failure)], isFailed: true };
    }
  }

  /** The answer of a verb that only reads, and the code of its error. */
  look(call: VerbCall): { lines: readonly string[]; code: string | null } {
    const { trace } = this.sim.world;
    trace.failure = null;
    const lines = this.attempt(call, () => "").answer ?? [];
    return { lines, code: (trace.failure as VerbFailure | null)?.code ?? null };
  }

  /** Runs a verb of a fault, in the middle of the present command. */
  private mustDispatch(call: VerbCall): void {
    if (this.dispatch(call, NO_SESSION) === null)
      throw new EngineError("PARSE", `${printCalls([call])}: no verb takes these words`);
  }

  /** Runs the verbs that a command maps to. Returns null as soon as a verb rejects its arguments. */
  private dispatch(call: VerbCall, session: SessionAccess): readonly string[] | null {
    const { trace } = this.sim.world;
    const answers: (readonly string[])[] = [];
    const failures: VerbFailure[] = [];
    for (const each of this.expand(this.withRolesCast(call))) {
      const answer = this.runVerb(each, session);
      if (answer === null) return null;
      answers.push(answer);
      if (trace.failure !== null) failures.push(trace.failure);
      trace.failure = null;
    }
    const statuses = failures.map(({ code }): number => errorTable[code].exit);
    trace.failure = failures[statuses.indexOf(worstStatus(statuses))] ?? null;
    return answers.flat();
  }

  /** Lets a fault name a role, as it may in `whatif`. */
  private withRolesCast(call: VerbCall): VerbCall {
    if (!NODE_FAULTS.includes(call[0]?.value ?? "") || rolesIn([call]).length === 0) return call;
    const { world, trial } = this.sim;
    return castFault(call, { nodes: world.nodeIds(), roles: trial.roles(), frame: null });
  }

  /** The calls of verbs that a typed call stands for: one for each of its nodes, with commands translated. */
  private expand(call: VerbCall): VerbCall[] {
    const { verbs } = this.area;
    const all = [...generalVerbs, ...verbs];
    const nodesOf: NodesOfWord = (word) => this.nodesOf(word);
    return inOwnVerbs(call, all, nodesOf)
      .flatMap((each) => forEachNode(each, all, nodesOf))
      .flatMap((each) => expandCommand(each, verbs));
  }

  private nodesOf(word: string): readonly string[] | null {
    const nodes: readonly string[] = this.sim.world.nodeIds();
    const names = word.split(",");
    if (names.every((name) => nodes.includes(name))) return names;
    return word === "all" ? nodes : null;
  }

  /** Two-word area verbs take precedence over one-word verbs. An area may add usages to a general verb. */
  private runVerb(call: VerbCall, session: SessionAccess): readonly string[] | null {
    const [first, second, ...rest] = call;
    const name = first?.value ?? "";
    const { open, trial } = this.sim;
    if (name === "when") return trial.arm(call.slice(1), (verb) => this.knows(verb));
    const runOwn = (verb: string, words: VerbCall): readonly string[] | null =>
      this.area.verbs.some((each) => each.name === verb && each.isExplaining)
        ? withBlame({ ...this.sim, session }, answerContrast(call), () => open.run(verb, words))
        : open.run(verb, words);
    const long =
      second === undefined || second.key !== null ? null : runOwn(`${name} ${second.value}`, rest);
    return (
      long ??
      runOwn(name, call.slice(1)) ??
      runVerb(generalVerbs, { ...this.sim, session }, name, call.slice(1))
    );
  }

  /** Whether the call begins with the name of a verb. Throws PARSE for a command whose words are wrong. */
  knows(call: VerbCall): boolean {
    const verbs = [...generalVerbs, ...this.area.verbs];
    return this.expand(call).every((each) => verbs.some(({ name }) => startsWithName(each, name)));
  }

  /** Whether a call only reads the world. Throws PARSE if a command's arguments are invalid. */
  isReading(call: VerbCall): boolean {
    const words = call.filter(({ key }) => key !== STOP_AFTER);
    return this.expand(words).every((each) => this.isReadingVerb(each));
  }

  private isReadingVerb([first, second]: VerbCall): boolean {
    if (first?.value === "break") return second === undefined || second.value === "list";
    const named = (name: string) =>
      [...generalVerbs, ...this.area.verbs].filter((verb) => verb.name === name);
    const long = named(`${first?.value} ${second?.value}`);
    return (long.length > 0 ? long : named(first?.value ?? "")).every(
      (verb) => verb.isReading === true,
    );
  }
}

/** `resync` stands for `volume.resync-start`, `volume.resync-done` and so on. */
const marksNamed = (open: RunningSim, word: string): string[] =>
  (open.marks ?? []).filter((mark) => `.${mark}-`.includes(`.${word}-`));

/** Adds the condition `step(8)` to those of a world, and the bare names of steps and marks. */
const withStepCondition = (open: RunningSim, watcher: StepWatcher): RunningSim => ({
  ...open,
  condition(text) {
    if (open.conditionNames.includes(text)) return open.condition(text);
    const isStep = watcher.designs.some(({ design }) =>
      design.steps.some(({ name }) => name === text),
    );
    const step = isStep ? text : /^step\((.*)\)$/i.exec(text)?.[1];
    if (step !== undefined) return watcher.condition(step, { countsTaken: true });
    const marks = marksNamed(open, text);
    if (marks.length === 0) return open.condition(text);
    const count = (): number =>
      marks.reduce((sum, mark) => sum + (open.world.trace.marks.get(mark) ?? 0), 0);
    const before = count();
    return () => count() > before;
  },
  explain(text) {
    const shortfall = open.explain(text);
    const marks = open.conditionNames.includes(text) ? [] : marksNamed(open, text);
    if (marks.length === 0) return shortfall;
    const meaning = `it waits for a new mark ${marks.join(" or ")}, and earlier ones do not count`;
    return { ...shortfall, facts: [meaning, ...shortfall.facts] };
  },
});

function stopAfterOf(call: VerbCall): number {
  const words = call.filter(({ key }) => key === STOP_AFTER);
  return new VerbArgs(call[0]?.value ?? "", words).count(STOP_AFTER, Number.POSITIVE_INFINITY);
}

export const failureLine = ({ code, message }: VerbFailure): string => errorLine(code, message);

/** Converts an EngineError or a broken invariant into a verb's failure, and rethrows anything else. */
export function toVerbFailure(error: unknown): VerbFailure {
  if (!(error instanceof EngineError || error instanceof BrokenInvariant)) throw error;
  return { code: error instanceof EngineError ? error.code : "VIOLATION", message: error.message };
}
