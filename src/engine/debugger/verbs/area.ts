/**
 * The interface that a subsystem ("area") gives to scenarios and seed runs: how to create its world,
 * its verbs, conditions and status, and how to run one seed. `defineArea` hides the simulation's type,
 * so that one list can hold every area.
 */

import { EngineError } from "../../base/errors.ts";
import type { SeedOptions, SeedReport } from "../../sim/seeds/seed-options.ts";
import type { AnyWorld } from "../../sim/world/any-world.ts";
import type { OpenRequest } from "../../sim/world/requests.ts";
import { withCommands } from "../grammar/commands.ts";
import type { VerbCall } from "../grammar/grammar.ts";
import type { VerbInfo, VerbService } from "../grammar/verb-info.ts";
import { didYouMean, VerbArgs, withFreeTextArgs } from "../grammar/words.ts";
import type { NodeWork, Subject } from "../subjects/subject.ts";
import type { RunVerdict } from "../subjects/verdict.ts";

/** The state that verbs act on. Each area adds its own state beside the world. */
export type Simulation = { readonly world: AnyWorld };

export type Verb<S extends Simulation> = VerbInfo & {
  /** Runs the verb and returns its output. Null if the arguments fit no usage, so that a namesake verb is tried. */
  run(sim: S, words: VerbArgs): readonly string[] | null;
};

/** A condition for `until=NAME` or `until=NAME(argument)`. */
export type Condition<S extends Simulation> = {
  readonly name: string;
  readonly summary: string;
  holds(sim: S, argument: string): boolean;
  /** Whether it stands for the end of background work. Such a state lasts, and is tested only now and then. */
  readonly isJob?: true;
  /** Says why it does not hold. By default, the world's status does. */
  explain?(sim: S, argument: string): Shortfall;
};

/** What keeps a condition false. */
export type Shortfall = {
  /** The values that the condition compares, as lines. */
  readonly facts: readonly string[];
  readonly owed: readonly NodeWork[];
  /** The operator's commands that would do the work, in their order. */
  readonly remedies: readonly string[];
};

export type AreaSpec<S extends Simulation> = {
  readonly name: string;
  readonly summary: string;
  /** An example of the `world` line, such as `world merge storage=a primary=p`. */
  readonly example: string;
  /** The syntax of the `world` line's keys, such as `storage=a,b primary=p …`. */
  readonly usages: readonly string[];
  /** The service that all of the area's verbs belong to, if there is one. */
  readonly service?: VerbService;
  makeWorld(words: VerbArgs): S;
  readonly verbs: readonly Verb<S>[];
  readonly conditions: readonly Condition<S>[];
  /** The lines that the verbs `world` and `status` print. */
  status(sim: S): readonly string[];
  /** The phases of the area's cores and what may follow each, for `help states`. */
  readonly transitions?: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>;
  /**
   * Replacement examples for general verbs, by name, if the defaults use messages that this area
   * lacks.
   */
  readonly examples?: Readonly<Record<string, string>>;
  /** The marks that the area's worlds can reach. Without this, a breakpoint may name any. */
  readonly marks?: readonly string[];
  /**
   * Whether a checkpoint can be taken now: no mutable state may be hidden in a closure or a generator.
   * False by default.
   */
  isPlain?(sim: S): boolean;
  /** Whether a request waits for its answer. By default, only those that were sent with `start` count. */
  isWaiting?(sim: S): boolean;
  /** What the messages that a bare `run` prints leave out about the requests answered since then. */
  answerNotes?(sim: S, sinceMs: number): readonly string[];
  /** The result of the last `verdict` command, in an area that supports rehearsals. */
  verdict?(sim: S): RunVerdict | null;
  /** The world's services, for `steps` and `whatif`. One whose design includes another's steps comes first. */
  subjects?(sim: S): readonly Subject[];
  /** Defaults for fixture files, which follow a real cluster where a `world` line has a simpler default. */
  readonly fixtureDefaults?: Readonly<Record<string, string>>;
  /** The area's nodes always have something in flight, so a run needs an explicit end. */
  readonly isRestless?: boolean;
  /** What `run` prints without `show=`. Everything by default. */
  readonly show?: string;
  runSeed?(seed: number, how?: SeedOptions): SeedReport;
  /** The node counts that the area's seeds support, if the count can be overridden. */
  readonly nodeCounts?: { readonly min: number; readonly max: number };
};

/** A created world, with its area's verbs bound to it. */
export type RunningSim = Simulation & {
  readonly isRestless: boolean;
  readonly show: string;
  readonly marks: readonly string[] | null;
  readonly conditionNames: readonly string[];
  readonly subjects: readonly Subject[];
  /** The area's own state, for checkpoints. */
  readonly memory: object;
  isPlain(): boolean;
  isWaiting(): boolean;
  /** The open requests of all services' clients, oldest first. */
  requests(): readonly OpenRequest[];
  answerNotes(sinceMs: number): readonly string[];
  verdict(): RunVerdict | null;
  status(): readonly string[];
  /** Runs the area's verb of this name. Returns null if there is none, or the arguments do not match it. */
  run(name: string, call: VerbCall): readonly string[] | null;
  /** A test for a condition, `NAME` or `NAME(argument)`; refuses a name it does not have. */
  condition(text: string): () => boolean;
  explain(condition: string): Shortfall & { readonly isJob: boolean };
};

/** A ready-made world. */
export type Fixture = {
  readonly name: string;
  readonly about: string;
  readonly worldLine: string;
  /** The first commands to try, in order. */
  readonly suggestions: readonly string[];
};

export type Area = Pick<
  AreaSpec<Simulation>,
  | "name"
  | "summary"
  | "example"
  | "examples"
  | "usages"
  | "fixtureDefaults"
  | "transitions"
  | "marks"
  | "runSeed"
  | "nodeCounts"
> & {
  readonly verbs: readonly VerbInfo[];
  readonly conditions: readonly Pick<Condition<Simulation>, "name" | "summary">[];
  /** The built-in fixtures of this area, which `open` takes. */
  readonly fixtures?: readonly Fixture[];
  open(call: VerbCall): RunningSim;
};

/** Every world has this condition, which `steps/progress.ts` tests. */
const STEP_CONDITION = {
  name: "step",
  summary: "step(8) or step(snapshot): a design has taken this step; `steps` lists them",
};

/** The virtual time between two tests of a job's condition, which may read every disk. */
const JOB_TEST_MS = 250;

const BROKEN_CONDITION: Condition<Simulation> = {
  name: "broken",
  summary: "broken: an invariant is broken",
  holds: ({ world }) => world.violations.length > 0,
};

export function defineArea<S extends Simulation>(spec: AreaSpec<S>): Area {
  const conditions = [...spec.conditions, BROKEN_CONDITION];
  return {
    ...spec,
    verbs: withCommands(spec.verbs.map((verb) => ({ service: spec.service, ...verb }))),
    conditions: [...conditions, STEP_CONDITION],
    open(call) {
      const words = new VerbArgs(`world ${spec.name}`, call);
      const sim = spec.makeWorld(words);
      words.done();
      return {
        world: sim.world,
        isRestless: spec.isRestless ?? false,
        show: spec.show ?? "all",
        marks: spec.marks ?? null,
        conditionNames: conditions.map(({ name }) => name),
        subjects: spec.subjects?.(sim) ?? [],
        memory: sim,
        isPlain: () => spec.isPlain?.(sim) ?? false,
        isWaiting: () => spec.isWaiting?.(sim) ?? sim.world.trace.started.length > 0,
        requests: () => sim.world.trace.requests.list(),
        answerNotes: (sinceMs) => spec.answerNotes?.(sim, sinceMs) ?? [],
        verdict: () => spec.verdict?.(sim) ?? null,
        status: () => spec.status(sim),
        run: (name, words) => runVerb(spec.verbs, sim, name, words),
        condition: (text) => conditionOf(conditions, sim, text),
        explain(text) {
          const { found, argument } = findCondition(conditions, text);
          const shortfall = found?.explain?.(sim, argument);
          const usual = (): Shortfall => ({ facts: spec.status(sim), owed: [], remedies: [] });
          return { ...(shortfall ?? usual()), isJob: found?.isJob === true };
        },
      };
    },
  };
}

/** Runs the first verb of this name that accepts the call's arguments. Returns null if none does. */
export function runVerb<S extends Simulation>(
  verbs: readonly Verb<S>[],
  sim: S,
  name: string,
  call: VerbCall,
): readonly string[] | null {
  for (const verb of verbs) {
    if (verb.name !== name) continue;
    const given = withFreeTextArgs(call, verb.usages, verbKeysOf(verb));
    if (!knowsKeys(verb, given)) continue;
    const words = new VerbArgs(name, given);
    const answer = verb.run(sim, words);
    if (answer === null) continue;
    words.done();
    return answer;
  }
  return null;
}

/** The `key=` arguments that a verb's usage lines name. */
export const verbKeysOf = ({ usages }: Pick<VerbInfo, "usages">): string[] => [
  ...new Set(
    usages.flatMap((form) => [...form.matchAll(/([A-Za-z][\w.-]*)=/g)].map(([, key = ""]) => key)),
  ),
];

const knowsKeys = (verb: VerbInfo, call: VerbCall): boolean =>
  call.every(({ key }) => key === null || verbKeysOf(verb).includes(key));

function findCondition<S extends Simulation>(
  conditions: readonly Condition<S>[],
  text: string,
): { name: string; argument: string; found: Condition<S> | undefined } {
  const [, name = text, argument = ""] = /^([\w.-]+)(?:\((.*)\))?$/.exec(text) ?? [];
  return { name, argument, found: conditions.find((condition) => condition.name === name) };
}

function conditionOf<S extends Simulation>(
  conditions: readonly Condition<S>[],
  sim: S,
  text: string,
): () => boolean {
  const { name, argument, found } = findCondition(conditions, text);
  const names = conditions.map((each) => each.name);
  if (found === undefined)
    throw new EngineError(
      "PARSE",
      `unknown condition ${text}; choose from: ${names.join(", ") || "none"}${didYouMean(name, names)}`,
    );
  if (found.isJob !== true) return () => found.holds(sim, argument);
  let last = { atMs: Number.NEGATIVE_INFINITY, holds: false };
  return () => {
    const atMs = sim.world.nowMs;
    if (atMs - last.atMs >= JOB_TEST_MS) last = { atMs, holds: found.holds(sim, argument) };
    return last.holds;
  };
}

export function areaNamed(name: string, known: readonly Area[]): Area {
  const found = known.find((area) => area.name === name);
  if (found === undefined)
    throw new EngineError(
      "NOT_FOUND",
      `unknown area ${name}; choose from: ${known.map((area) => area.name).join(", ") || "none"}`,
    );
  return found;
}

/** The trace lines produced while `act` runs. */
export function collectTrace(world: AnyWorld, act: () => void): string[] {
  const before = world.trace.position;
  act();
  return world.trace.since(before);
}
