/**
 * Guesses what a refused line meant. The session tries the guesses in order on a copy of its world,
 * and offers the first that is understood. A guess only spells the typed words in another way: it never
 * drops or replaces one. If none works, the verb's usage is shown.
 */
import { EngineError } from "../../base/errors.ts";
import { nearestWord } from "../../base/nearest.ts";
import { relatedWordsFor, sameWordsFor } from "../../base/usual-words.ts";
import { DB_NAMES } from "../world/disk.ts";
import type { VerbFailure } from "../world/trace.ts";
import { verbKeysOf } from "./area.ts";
import { COMMAND_WORDS } from "./command-table.ts";
import { longestVerbs } from "./commands.ts";
import { completionsOf } from "./completion.ts";
import { correctionLine, parseCalls, printCalls, usageLine, type VerbCall } from "./grammar.ts";
import { type HelpContext, homeOf } from "./help.ts";
import type { ShouldStop, VerbRunner } from "./stage.ts";
import type { Timeline } from "./timeline.ts";
import { USUAL_KEYS, USUAL_VERBS } from "./topics/usual-verbs.ts";
import { messageKinds, nearestName } from "./words.ts";

/** Each repair changes a line in one way, given the names of the world's nodes. */
const REPAIRS: readonly ((line: string, node: string) => string)[] = [
  (line) => line.replaceAll(/;(?=\S)/g, "; ").replaceAll(/"(\S+;) (\S+)"/g, "$1 $2"),
  (line) => line.replaceAll(/ (for|from|and|to|the|node|by|of|with)(?= )/g, ""),
  (line) => line.replace(/ (\d+) (ms|s|m|h|sec|seconds?|min|minutes?)$/, " $1$2"),
  (line) => line.replace(/ \+(?=\d)/, " ").replace(/ -(?=\d)/, " back "),
  (line, node) =>
    line
      .replace(new RegExp(`^(drop \\S+) from (${node})$`), "$1 $2->*")
      .replace(/^drop (?!.*next=).*/, "$& next=1"),
  (line) => line.replace(/^((?:write|read) \S+) (\d\w*) (\d\w*)$/, "$1 at=$2 bytes=$3"),
  (line) => line.replace(/^(disk \S+) (eio|errors?)$/, "$1 fail"),
  (line, node) => line.replace(new RegExp(`^(\\S+) (${node}) ([a-z]{3,})`), "$1 $3 $2"),
  (line) => line.replace(/^(run|continue) (?:until|to)[ =](?:step ?)?(\w+)$/, "$1 until=step($2)"),
  (line) => line.replace(/^break (?:at )?(?:step ?)?(\w+)$/, "break step $1"),
  (line, node) => line.replace(new RegExp(`^(\\S+) (\\S+) (${node})$`), "$1 $3 $2"),
  (line, node) => line.replace(new RegExp(` (${node}) (?:to )?(${node})(?= |$)`), " $1->$2"),
];

const GUESSES_MAX = 100;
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
  const question = questionIn(offered, printCalls([call]));
  if (question !== null) return [correctionLine(question)];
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

/** The `whatif` line that a refused one stands for, or else its example. It takes too long to be tried. */
function questionIn({ verbs }: HelpContext, typed: string): string | null {
  const [, opening, rest = ""] = /^(what[ -]?if )?(.*)$/.exec(typed) ?? [];
  const hasVerbs = rest.includes(" during ");
  if (opening === undefined && !hasVerbs) return null;
  if (!hasVerbs && !rest.startsWith("open"))
    return verbs.find(({ name }) => name === "whatif")?.example ?? null;
  const [word = ""] = rest.split(" ");
  const verb =
    USUAL_VERBS.get(word)
      ?.find((line) => /^\w+ \$$/.test(line))
      ?.slice(0, -2) ?? word;
  const line = `whatif ${verb}${rest.slice(word.length)}`;
  return line !== typed && verbs.some(({ name }) => name === verb) ? line : null;
}

/** The lines that the user may have meant, most likely first. */
function guessesFor(offered: HelpContext, call: VerbCall): VerbCall[][] {
  const typed = printCalls([call]);
  const node = offered.nodes.join("|");
  const lines = [typed, ...otherVerbs(offered, call)];
  const reworded = lines.flatMap(callsIn).flatMap((each) => otherArguments(offered, each));
  const withRepairs = (line: string): string[] => [
    line,
    ...REPAIRS.map((repair) => repair(line, node)),
  ];
  const repaired = [...lines, ...reworded].flatMap(withRepairs);
  const completed = lines.flatMap(callsIn).flatMap((each) => completedCalls(offered, each));
  const guesses = new Set([...repaired, ...completed]);
  guesses.delete(typed);
  return [...guesses].slice(0, GUESSES_MAX).map(callsIn);
}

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

/** The call with one argument written in another way. */
function otherArguments(offered: HelpContext, call: VerbCall): string[] {
  const words = wordsOf(call);
  const verbs = longestVerbs(call, offered.verbs);
  const own = offered.verbs.filter(({ name }) => verbs.some(({ standsFor }) => standsFor === name));
  const keys = [...verbs, ...own].flatMap(verbKeysOf);
  const keysLike = (name: string): string[] =>
    keys.filter((key) => key === nearestWord(name, keys) || USUAL_KEYS.get(name)?.includes(key));
  const phases = Object.values(offered.area?.transitions ?? {}).flatMap(Object.keys);
  const states = [...phases, ...DB_NAMES];
  const kinds = verbs.some(({ usages }) => /KIND\]? /.test(usages.join())) ? messageKinds() : [];
  const first = verbs[0]?.name.split(" ").length ?? words.length;
  return call.flatMap(({ key, value }, at) => {
    if (at < first) return [];
    const put = (text: string, count = 1): string => words.toSpliced(at, count, text).join(" ");
    if (/\s/.test(value))
      return key === null && keys.includes("text") ? [put(`text=${words[at]}`)] : [];
    const prefix = key === null ? "" : `${key}=`;
    const name = value.replace(/^--/, "");
    const next = words[at + 1];
    const choices = completionsOf(offered, [...words.slice(0, at), prefix]);
    const isNode = offered.nodes.includes(value);
    return [
      ...(key === null && next !== undefined
        ? keysLike(name).map((each) => put(`${each}=${next}`, 2))
        : []),
      ...(key === null ? [put(name)] : keysLike(key).map((each) => put(`${each}=${value}`))),
      ...(/^[\d.]+$/.test(value) ? [put(`${prefix}${value}s`)] : []),
      put(
        `${prefix}${value.replace(/[a-z]{3,}(?=\)?$)/, (last) => nearestWord(last, states) ?? last)}`,
      ),
      ...(isNode && keys.some((each) => /^(at|via)$/.test(each)) ? [put(`at=${value}`)] : []),
      ...(isNode && keys.includes("volume") ? [put(`on ${value}`)] : []),
      ...choicesLike(value, prefix, [...choices, ...kinds], offered).map((each) => put(each)),
      ...(key === null && !isNode ? keys.filter((each) => isFor(each, value)) : []).map((each) =>
        put(`${each}=${words[at]}`),
      ),
    ];
  });
}

/** Whether a word that was given without a name is likely the value of this argument. */
const isFor = (key: string, value: string): boolean =>
  key === "text" ||
  (key === "bytes" && /^\d/.test(value)) ||
  (key === "until" && value.includes("("));

/** The words that Tab would offer and that are close to `value`. A condition keeps its argument. */
function choicesLike(
  value: string,
  prefix: string,
  choices: readonly string[],
  { area }: HelpContext,
): string[] {
  const [, name = "", argument = "("] = /^([^(]*)(\(.*)?$/s.exec(value) ?? [];
  const stems = choices
    .filter((each) => each.startsWith(prefix))
    .map((each) => each.slice(prefix.length));
  const marks = area?.marks ?? [];
  const parts = [...stems, ...marks].filter((each) => each.endsWith(`.${name}`));
  const like = stems.filter((each) => each.replace("(", "").toLowerCase() === name.toLowerCase());
  const isOwn = (kind: string): boolean => kind.startsWith(`${area?.name}.`);
  const near = name.length > 2 ? nearestName(name, stems) : null;
  return [...parts.filter(isOwn), ...parts, near ?? [], ...like]
    .flat()
    .map((each) => `${prefix}${each.replace(/\($/, () => argument)}`);
}

/** The call with what it lacks taken from its verb's example: the first argument, or the last ones. */
function completedCalls({ verbs, nodes }: HelpContext, call: VerbCall): string[] {
  const words = wordsOf(call);
  return longestVerbs(call, verbs).flatMap(({ name, example }) => {
    const model = wordsOf(callsIn(example)[0]?.filter(({ key }) => key === null) ?? []);
    const first = name.split(" ").length;
    // A size or the name of a volume can be assumed, but not a node, a message or a condition.
    const isAssumable = (word: string): boolean =>
      /^(\d\w*|v)$/.test(word) && !nodes.includes(word);
    const [opening = "", last] = [model[first], model.slice(words.length)];
    return [
      ...(words.length > first && last.every(isAssumable) ? [[...words, ...last]] : []),
      ...(opening === "v" && words[first] !== "v" ? [words.toSpliced(first, 0, opening)] : []),
    ].map((each) => each.join(" "));
  });
}
