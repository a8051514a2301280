/**
 * Parses the command line into a command, its options and its arguments. If it refuses a line, it
 * tries the guesses at what was meant, and the refusal carries only those that parse.
 */

import { EngineError } from "../../engine/base/errors.ts";
import { relatedWordsFor, sameWordsFor } from "../../engine/base/usual-words.ts";
import { likelyTypo, unknownCommand } from "./guesses.ts";
import {
  type CommandMatch,
  commandMatches,
  commandsInGroup,
  groupOf,
  matchCommand,
  spellingsOf,
  verbsOf,
} from "./names.ts";
import { settleOption } from "./option-values.ts";
import { etcdctlLineFor } from "./other-clients.ts";
import { bindArguments } from "./read-arguments.ts";
import { readOptions, refusalOf } from "./read-options.ts";
import { type CommandWords, commandLineOf, Refusal } from "./refusal.ts";
import {
  type ArgValues,
  type CommandSpec,
  commonOptions,
  declaredOptionsOf,
  type GivenOption,
  type OptionValues,
} from "./spec.ts";

export type CommandCall = {
  readonly kind: "run";
  readonly spec: CommandSpec;
  readonly options: OptionValues;
  readonly args: ArgValues;
  /** The line in Cairn's own spelling: the command's name, and then its options and arguments. */
  readonly words: CommandWords;
  readonly given: readonly GivenOption[];
  /** A warning that the line may not do what it seems to. */
  readonly warning: string | null;
};
export type ParsedCommandLine =
  CommandCall | { readonly kind: "help"; readonly topic: string } | { readonly kind: "version" };

/** A line may have this many mistakes and still be corrected. */
const MISTAKES_MAX = 5;
const GUESSES_TRIED_MAX = 16;
const CORRECTIONS_MAX = 3;
const HELP_OPTIONS = ["--help", "-h", "-help"];
const VERSION_OPTIONS = ["--version", "-version", "-v", "-V"];

export function parseCommandLine(
  words: CommandWords,
  specs: readonly CommandSpec[],
): ParsedCommandLine {
  try {
    return readCommandLine(words, specs);
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const line = etcdctlLineFor(words);
    if (line === null) throw withTriedCorrections(error, specs);
    const message = `${error.message}; etcdctl works on a cluster too, and takes this line`;
    throw new Refusal(error.code, message, [], { shellLines: [line] });
  }
}

const keepsWords = (typed: CommandWords, guess: CommandWords): boolean =>
  guess.length >= typed.length || guess.some((word) => !typed.includes(word));

/** Replaces a refusal's guesses by the lines that parse after the fewest changes. */
export function withTriedCorrections(refusal: Refusal, specs: readonly CommandSpec[]): Refusal {
  let guesses = refusal.corrections;
  let { spec } = refusal.details;
  const working = new Map<string, CommandWords>();
  for (let mistakes = 0; mistakes < MISTAKES_MAX && working.size === 0; mistakes++)
    guesses = guesses.slice(0, GUESSES_TRIED_MAX).flatMap((guess) => {
      try {
        const call = readCommandLine(guess, specs);
        const words = call.kind === "run" ? call.words : guess;
        if (call.kind !== "help" || isHelpTopic(call.topic, specs))
          working.set(commandLineOf(words), words);
        return [];
      } catch (error) {
        if (!(error instanceof EngineError)) throw error;
        if (!(error instanceof Refusal)) return [];
        spec ??= error.details.spec;
        if (error.details.spec === undefined) return error.corrections;
        // A guessed command that works only without one of the typed arguments does another job.
        return error.corrections.filter((next) => keepsWords(guess, next));
      }
    });
  const corrections = [...working.values()].slice(0, CORRECTIONS_MAX);
  return new Refusal(refusal.code, refusal.message, corrections, { ...refusal.details, spec });
}

function isHelpTopic(topic: string, specs: readonly CommandSpec[]): boolean {
  const words = topic.split(" ");
  return (
    topic === "" ||
    groupOf(words, specs).length === words.length ||
    matchCommand(words, specs) !== null
  );
}

/** Parses a line. The corrections of a refusal are untried guesses. */
export function readCommandLine(
  words: CommandWords,
  specs: readonly CommandSpec[],
): ParsedCommandLine {
  const lead = leadingOptions(words);
  const rest = words.slice(lead.length);
  if (VERSION_OPTIONS.includes(rest[0] ?? "") && (rest[0] === "--version" || rest.length === 1))
    return { kind: "version" };
  if (lead.some((word) => HELP_OPTIONS.includes(word)))
    return { kind: "help", topic: rest.join(" ") };
  const topic = helpTopicOf(rest, specs);
  if (topic !== null) return { kind: "help", topic: topic.join(" ") };
  const { moved, line } = withCommandFirst(rest, specs);
  const options = [...lead, ...moved];
  if (line.length === 0) throw new Refusal("USAGE", "no command given", []);
  const readings = commandMatches(line, specs)
    .filter((match) => !isGroupWithStrayWord(match, line, specs))
    .map(({ spec, wordCount }) => tryReading(spec, [...options, ...line.slice(wordCount)], specs));
  const call = readings.find((each): each is ParsedCommandLine => !(each instanceof Refusal));
  if (call !== undefined) return call;
  if (readings.length > 0) throw readings[0];
  const { code, message, corrections, details } = unknownCommand(line, specs);
  throw new Refusal(
    code,
    message,
    corrections.map((guess) => withOptions(guess, options)),
    details,
  );
}

/** Puts options into a line where they cannot become part of the command's name, or of a user's program. */
const withOptions = (line: CommandWords, options: CommandWords): CommandWords =>
  line.includes("--") ? line.toSpliced(line.indexOf("--"), 0, ...options) : [...line, ...options];

function tryReading(
  spec: CommandSpec,
  words: CommandWords,
  specs: readonly CommandSpec[],
): ParsedCommandLine | Refusal {
  try {
    return readCall(spec, words, specs);
  } catch (error) {
    if (error instanceof Refusal) return error;
    throw error;
  }
}

function readCall(
  spec: CommandSpec,
  typed: CommandWords,
  specs: readonly CommandSpec[],
): ParsedCommandLine {
  const reading = readOptions(typed, spec);
  const { given, withSeparator } = reading;
  const valuesOf = (wanted: string): GivenOption["value"][] =>
    given.flatMap(({ name, value }) => (name === wanted ? [value] : []));
  if (valuesOf("help").length > 0) return { kind: "help", topic: spec.name };
  const declared = declaredOptionsOf(spec);
  const options = Object.fromEntries(
    declared.map((option) => [option.name, settleOption(option, valuesOf(option.name))]),
  );
  const args = bindArguments(spec, reading, specs);
  const missing = declared.find(
    ({ name, isRequired }) => isRequired && options[name] === undefined,
  );
  if (missing !== undefined)
    throw refusalOf(
      spec,
      "USAGE",
      `\`cairn ${spec.name}\` needs --${missing.name}: ${missing.description}`,
    );
  const name = spec.name.split(" ");
  const warning =
    withSeparator === null
      ? null
      : `warning: cairn took words from behind the program as its own. To pass them all to the program, write:\n  ${commandLineOf([...name, ...withSeparator])}`;
  const words = [...name, ...reading.words];
  return { kind: "run", spec, options, args, words, given, warning };
}

/** Common options may come before the command: `cairn --json log status`. */
export function leadingOptions(words: CommandWords): CommandWords {
  let count = 0;
  for (let word = words[0]; word?.startsWith("-") && word !== "--"; word = words[count]) {
    const option = commonOptions.find(
      (each) =>
        word === `--${each.name}` ||
        word === `-${each.short}` ||
        word.startsWith(`--${each.name}=`),
    );
    if (option === undefined) break;
    count += option.type === "flag" || word.includes("=") ? 1 : 2;
  }
  return words.slice(0, count);
}

/** The topic of `help kv put`, `kv help put` or `kv --help`. Null for other lines, and for a command's own `--help`. */
function helpTopicOf(words: CommandWords, specs: readonly CommandSpec[]): CommandWords | null {
  if (!words.some((word) => word === "help" || HELP_OPTIONS.includes(word))) return null;
  const group = groupOf(words, specs);
  const isCommand = matchCommand(words, specs) !== null;
  if (words[group.length] === "help" && !isCommand) return words.toSpliced(group.length, 1);
  const at = words.findIndex((word) => HELP_OPTIONS.includes(word));
  const topic = words.slice(0, at);
  if (at === -1) return null;
  const isGroup = at === group.length && !specs.some(({ name }) => name === topic.join(" "));
  return isGroup || commandMatches(topic, specs).length === 0 ? topic : null;
}

type Reordered = { readonly moved: CommandWords; readonly line: CommandWords };

/**
 * Takes out the options that stand before or within the command's name, as in `backup -r DIR list`.
 * The word behind such an option is its value, unless it continues the name.
 */
function withCommandFirst(words: CommandWords, specs: readonly CommandSpec[]): Reordered {
  if (matchCommand(words, specs) !== null) return { moved: [], line: words };
  const isCommandWord = (word: string): boolean =>
    [...sameWordsFor(word), ...relatedWordsFor(word)].length > 0 ||
    specs.some((spec) => spellingsOf(spec).flat().includes(word));
  const isNamed = (line: CommandWords): boolean => commandMatches(line, specs).length > 0;
  const reorder = (isValue: (word: string) => boolean): Reordered => {
    const moved: string[] = [];
    const line = [...words];
    while (!isNamed(line)) {
      const at = groupOf(line, specs).length;
      const [option = "", next = "-"] = line.slice(at);
      if (!/^--?[a-zA-Z]/.test(option)) break;
      const isFlag =
        option.includes("=") ||
        commonOptions.some(({ name, type }) => type === "flag" && option === `--${name}`);
      moved.push(...line.splice(at, !isFlag && !next.startsWith("-") && isValue(next) ? 2 : 1));
    }
    return { moved, line };
  };
  const likely = reorder((word) => !isCommandWord(word));
  if (isNamed(likely.line)) return likely;
  const other = reorder(() => true);
  if (isNamed(other.line)) return other;
  // A group without a verb keeps its options, from which the verb is guessed.
  const isBareGroup =
    likely.line.length > 0 && groupOf(likely.line, specs).length === likely.line.length;
  return isBareGroup ? { moved: [], line: [...likely.line, ...likely.moved] } : likely;
}

/** Whether a command is also a group, and is followed by what is rather a verb than its argument. */
function isGroupWithStrayWord(
  { spec, wordCount }: CommandMatch,
  words: CommandWords,
  specs: readonly CommandSpec[],
): boolean {
  const [group, [word = "-", next = "-"]] = [words.slice(0, wordCount), words.slice(wordCount)];
  if (word.startsWith("-") || commandsInGroup(group, specs).length === 0) return false;
  if (spec.args.length !== 1 || spec.name !== group.join(" ")) return spec.args.length === 0;
  const verbs = verbsOf(group, specs);
  return (
    sameWordsFor(word).some((each) => verbs.includes(each)) ||
    (!next.startsWith("-") && likelyTypo(word, verbs) !== null)
  );
}
