/**
 * Shrinks a failing seed by delta debugging. It omits actions as long as the same
 * invariant still fails: first halves, then smaller parts, down to single actions. The result is
 * one command line that reproduces the failure. The same seed always shrinks to the same actions.
 */
import { EngineError } from "../../base/errors.ts";
import type { SeedBounds, SeedReport } from "../../sim/seeds/seed-options.ts";
import { ActionRecording } from "../../sim/world/tape.ts";
import type { Area } from "../verbs/area.ts";
import { runSeedToViolation } from "./seeds.ts";

/** Maximum reruns of the seed. Each takes a fraction of a second. */
const TRIES_MAX = 400;

export type ShrinkResult = {
  readonly seed: number;
  readonly invariant: string;
  /** The number of actions in the full run, and those that remain. */
  readonly actionCount: number;
  readonly actions: readonly number[];
  /** The event at which the invariant broke, in the full and in the shrunk run. */
  readonly at: { readonly whole: number; readonly shrunk: number };
  readonly tries: number;
  readonly lines?: SeedReport["lines"];
};

type Wanted = SeedBounds & { readonly seed: number };

/** Shrinks a failing seed, or returns null if it passes. `between` runs after each attempt, and may throw to stop. */
export async function shrinkSeed(
  area: Area,
  wanted: Wanted,
  between: (left: number, tries: number) => Promise<void>,
): Promise<ShrinkResult | null> {
  const tape = new ActionRecording();
  const { violation: whole, lines } = runOn(area, wanted, tape);
  if (whole === null) return null;
  const name = firstWord(whole.invariant);
  let best = {
    actions: Array.from({ length: tape.actionCount }, (_, number) => number),
    violation: whole,
    lines,
  };
  let tries = 0;
  for (let parts = 2; best.actions.length > 0 && tries < TRIES_MAX;) {
    const size = Math.ceil(best.actions.length / parts);
    let smaller: typeof best | null = null;
    // Try removing the last actions first, since those after the violation never matter.
    for (
      let from = best.actions.length - size;
      smaller === null && from > -size && tries < TRIES_MAX;
      from -= size
    ) {
      const actions = best.actions.filter((_, at) => at < from || at >= from + size);
      const { violation, lines } = runOn(area, wanted, tape.rewind(actions));
      tries++;
      await between(best.actions.length, tries);
      if (violation !== null && firstWord(violation.invariant) === name)
        smaller = { actions, violation, lines };
    }
    if (smaller !== null) {
      best = smaller;
      parts = Math.max(2, parts - 1);
    } else if (size <= 1) break;
    else parts = Math.min(best.actions.length, parts * 2);
  }
  const { actions, violation } = best;
  return {
    seed: wanted.seed,
    invariant: violation.invariant,
    actionCount: tape.actionCount,
    actions,
    at: { whole: whole.at, shrunk: violation.at },
    tries,
    lines: best.lines,
  };
}

/** Runs a seed with only these actions. */
export function runActions(area: Area, wanted: Wanted, actions: readonly number[]): SeedReport {
  return runOn(area, wanted, tapeOf(area, wanted).rewind(actions));
}

/** Replays only these actions of a seed. Returns the trace up to the violation, and the messages then in flight. */
export function replayToViolation(
  area: Area,
  wanted: Wanted,
  actions: readonly number[],
): ReturnType<typeof runSeedToViolation> {
  return runSeedToViolation(area, wanted.seed, {
    ...wanted,
    tape: tapeOf(area, wanted).rewind(actions),
  });
}

function tapeOf(area: Area, wanted: Wanted): ActionRecording {
  const tape = new ActionRecording();
  runOn(area, wanted, tape);
  return tape;
}

function runOn(area: Area, { seed, ...bounds }: Wanted, tape: ActionRecording): SeedReport {
  if (area.runSeed === undefined)
    throw new EngineError("NOT_FOUND", `area ${area.name} has no seed runs`);
  return area.runSeed(seed, { ...bounds, tape });
}

/** Formats action numbers as the command accepts them, such as `3,17..20`. */
export function printActions(actions: readonly number[]): string {
  const parts: string[] = [];
  for (let at = 0; at < actions.length;) {
    const from = actions[at] as number;
    let to = from;
    while (actions[at + 1] === to + 1) to = actions[++at] as number;
    parts.push(to === from ? `${from}` : `${from}..${to}`);
    at++;
  }
  return parts.length === 0 ? "none" : parts.join(",");
}

const ACTIONS_MAX = 100_000;

/** Parses a list of action numbers. Throws BAD_OPTION. */
export function parseActions(text: string): readonly number[] {
  if (text === "none") return [];
  const actions = new Set<number>();
  for (const part of text.split(",")) {
    const [, first, last = first] = /^(\d{1,6})(?:\.\.(\d{1,6}))?$/.exec(part) ?? [];
    if (first === undefined || Number(last) < Number(first) || Number(last) >= ACTIONS_MAX)
      throw new EngineError(
        "BAD_OPTION",
        `--deeds ${text}: expected numbers and ranges below ${ACTIONS_MAX}, like 3,17..20, or none`,
      );
    for (let number = Number(first); number <= Number(last); number++) actions.add(number);
  }
  return [...actions].sort((a, b) => a - b);
}

const firstWord = (text: string): string => text.split(" ", 1)[0] ?? "";
