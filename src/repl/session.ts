/**
 * The interface between the REPL and what it drives: it runs the verbs of a line and completes
 * words. A simulated world implements it. The interactive loop and the pipe depend on nothing else.
 */
import { EngineError } from "../engine/base/errors.ts";
import { parseCalls, type VerbCall } from "../engine/debugger/grammar/grammar.ts";
import { Scenario, type ScenarioHost } from "../engine/debugger/scenario/script.ts";
import type { Area } from "../engine/debugger/verbs/area.ts";
import type { VerbFailure } from "../engine/sim/world/trace.ts";

export type ReplSession = {
  /** The name shown in the prompt. */
  readonly name: string;
  /** Runs the commands, and returns their combined output as non-empty lines. */
  answer(calls: readonly VerbCall[]): readonly string[];
  /** The same for the lines of a script. */
  answerLines(lines: readonly (readonly VerbCall[])[]): readonly string[];
  /** The errors of the commands that failed in the last call of `answer`. */
  failures(): readonly VerbFailure[];
  /** Completions for the last word. */
  completions(words: readonly string[]): readonly string[];
};

const EXIT_WORDS = ["exit", "quit", "q"];

/** The commands before the first `exit`, or all of them if there is none. */
export function beforeExit(calls: readonly VerbCall[]): readonly VerbCall[] {
  const at = calls.findIndex(([verb]) => EXIT_WORDS.includes(verb?.value ?? ""));
  return at < 0 ? calls : calls.slice(0, at);
}

/**
 * A session on a simulated world. `worldLine` creates or loads the world before the first verb, and
 * its answer is the greeting.
 */
export function simulatedSession(
  areas: readonly Area[],
  worldLine: string | null,
  host: ScenarioHost = {},
): { session: ReplSession; greeting: readonly string[] } {
  const scenario = new Scenario(areas, { keepsCheckpoints: true, corrects: true, ...host });
  const session: ReplSession = {
    get name() {
      const step = scenario.currentStep;
      return step === null ? "cairn" : `[${step}] cairn`;
    },
    answer: (calls) => scenario.answer(calls),
    answerLines: (lines) => scenario.answerLines(lines),
    failures: () => scenario.failures,
    completions: (words) => scenario.completions(words),
  };
  const greeting = worldLine === null ? [] : session.answer(parseCalls(worldLine));
  if (worldLine !== null && scenario.open === null) {
    const [failure] = scenario.failures;
    if (worldLine.startsWith("world real ") && failure !== undefined)
      throw new EngineError(failure.code, failure.message);
    throw new EngineError("PARSE", `${worldLine}: ${greeting.join(" ")}`);
  }
  return { session, greeting };
}
