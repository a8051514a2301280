/**
 * Finds the verb that a refused line meant. The session tries the nearest verbs on a copy of its world,
 * with the arguments as they were typed, and offers the first that is understood. If none is, the
 * verb's usage is shown.
 */
import { EngineError } from "../../base/errors.ts";
import { nearestWord } from "../../base/nearest.ts";
import { relatedWordsFor, sameWordsFor } from "../../base/usual-words.ts";
import type { VerbFailure } from "../../sim/world/trace.ts";
import { COMMAND_WORDS } from "../grammar/command-table.ts";
import { longestVerbs } from "../grammar/commands.ts";
import {
  correctionLine,
  parseCalls,
  printCalls,
  usageLine,
  type VerbCall,
} from "../grammar/grammar.ts";
import type { ShouldStop, VerbRunner } from "../stage/stage.ts";
import type { Timeline } from "../stage/timeline.ts";
import { USUAL_VERBS } from "../topics/usual-verbs.ts";
import { type HelpContext, homeOf } from "./help.ts";

/** Matches the guesses that act on the session, and so cannot be tried on a copy of its world. */
const SESSION_LINE = /^(undo|goto 1|help|open)$/;

/** A verb that was refused, and the verbs of its line that were therefore skipped. */
type Refused = {
  readonly call: VerbCall;
  readonly failure: VerbFailure;
  readonly skipped: readonly VerbCall[];
};

/** Whether a verb was not understood. */
export const isMisread = (failure: VerbFailure | null | undefined): boolean =>
  ["PARSE", "UNKNOWN_NODE", "BAD_NODE_NAME"].includes(failure?.code ?? "");

/** Whether a verb failed because of its words, and not because of the cluster's state. */
export const isRefusal = (failure: VerbFailure | null | undefined): boolean =>
  isMisread(failure) || failure?.code === "NOT_FOUND";

/** The advice that follows a refusal. The session stays as it is. */
export function correctionLines(
  offered: HelpContext,
  timeline: Timeline,
  { call, failure, skipped }: Refused,
  shouldStop: ShouldStop,
): string[] {
  const guesses = guessesFor(offered, call);
  const isUnderstood = (stage: VerbRunner, guess: VerbCall): boolean => {
    const line = printCalls([guess]);
    if (SESSION_LINE.test(line)) return line !== "undo" || timeline.done.length > 1;
    try {
      // Verbs check their words before they act, so a guess may stop at its first event.
      const { answer, failure } = stage.perform(guess, () => true);
      return answer !== null && !isRefusal(failure);
    } catch (error) {
      if (error instanceof EngineError) return false;
      throw error;
    }
  };
  const firstUnderstood = (stage: VerbRunner, among: VerbCall[][]): VerbCall[] | undefined =>
    among.find((calls) => calls.length > 0 && calls.every((each) => isUnderstood(stage, each)));
  const correctedLine = (stage: VerbRunner): VerbCall[] | undefined => {
    // The arguments of a later verb may depend on what would have run, so only its name is checked.
    const later = (each: VerbCall): VerbCall[] =>
      longestVerbs(each, offered.verbs).length > 0
        ? [each]
        : (firstUnderstood(stage, guessesFor(offered, each)) ?? [each]);
    return firstUnderstood(stage, guesses)?.concat(skipped.flatMap(later));
  };
  const found = guesses.length === 0 ? null : timeline.aside(correctedLine, shouldStop);
  if (found) return [correctionLine(printCalls(found))];
  return failure.code === "PARSE" ? usageLines(offered, call) : [];
}

/** The usage and example of the verb that was meant, and of each condition that the call names. */
function usageLines({ verbs, area }: HelpContext, call: VerbCall): string[] {
  const [meant = call] = [call, ...usualLines(wordsOf(call), 1).flatMap(callsIn)].filter(
    (each) => longestVerbs(each, verbs).length > 0,
  );
  const named = call.slice(1).map(({ value }) => value.replace(/\(.*/s, "").toLowerCase());
  const conditions = (area?.conditions ?? []).filter(({ name }) =>
    named.includes(name.toLowerCase()),
  );
  return longestVerbs(meant, verbs)
    .flatMap(({ name, usages, example }) => [
      ...usages.map((form) => `${name} ${form}`.trim()),
      ...(example === name ? [] : [`for example, ${example}`]),
      ...(usages.join().includes("COND") ? conditions : []).map(
        (each) => `the condition ${each.name}: ${each.summary}`,
      ),
    ])
    .map(usageLine);
}

/** The lines that the user may have meant, most likely first. */
const guessesFor = (offered: HelpContext, call: VerbCall): VerbCall[][] =>
  [...new Set(otherVerbs(offered, call))]
    .filter((line) => line !== printCalls([call]))
    .map(callsIn);

function callsIn(line: string): VerbCall[] {
  try {
    return parseCalls(line);
  } catch (error) {
    if (error instanceof EngineError) return [];
    throw error;
  }
}

const wordsOf = (call: VerbCall): string[] => call.map((word) => printCalls([[word]]));

/** What the REPL has for the word at `length`, with the words after it as arguments. */
const usualLines = (words: readonly string[], length: number): string[] =>
  (USUAL_VERBS.get(words[length - 1] ?? "") ?? []).map((line) =>
    line.replaceAll("$", () => words.slice(length).join(" ")).trim(),
  );

/** The same arguments after another verb: a synonym, one that ends with the typed word, or a near spelling. */
function otherVerbs(offered: HelpContext, call: VerbCall): string[] {
  const names = offered.verbs.map(({ name }) => name);
  const words = wordsOf(call);
  if (longestVerbs(call, offered.verbs).length > 0)
    return words[0] === "add" ? [`log ${words.join(" ")}`] : usualLines(words, 1);
  const lengths = names.some((name) => name.startsWith(`${words[0]} `)) ? [2, 1] : [1];
  const isElsewhere = homeOf(offered, call) !== undefined;
  const isCommand = lengths.length === 1 && COMMAND_WORDS.includes(words[0] ?? "");
  return lengths.flatMap((length) => {
    const word = words[length - 1] ?? "";
    const rest = words.slice(length).join(" ");
    const meanings = [word, ...sameWordsFor(word), ...relatedWordsFor(word)];
    const near =
      isElsewhere || isCommand ? null : nearestWord(words.slice(0, length).join(" "), names);
    const isNamed = (name: string, meant: string): boolean =>
      length === 1 ? name === meant || name.endsWith(` ${meant}`) : name === `${words[0]} ${meant}`;
    const found = meanings.flatMap((meant) => names.filter((name) => isNamed(name, meant)));
    return [
      ...usualLines(words, length).filter(
        (line) => length === 1 || line.startsWith(`${words[0]} `),
      ),
      ...(length === 2 && names.includes(word) ? [`${word} ${rest}`] : []),
      ...[...found, ...(near === null ? [] : [near])].map((name) => `${name} ${rest}`),
    ].map((line) => line.trim());
  });
}
