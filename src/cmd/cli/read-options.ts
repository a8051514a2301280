/**
 * Reads the words after a command's name into its options and arguments, with node:util's parseArgs.
 * Each refusal carries guesses at what was meant, which `parse.ts` tries.
 */
import { parseArgs } from "node:util";
import { EngineError, type ErrorCode } from "../../engine/base/errors.ts";
import { invariant } from "../../engine/base/invariant.ts";
import { likelyTypo } from "./guesses.ts";
import { expectedText, parseOptionValue } from "./option-values.ts";
import { type CommandWords, Refusal } from "./refusal.ts";
import { type CommandSpec, declaredOptionsOf, type GivenOption, type OptionSpec } from "./spec.ts";
import { asksForFormat, onlyReads, optionGuesses, respelled } from "./usual-options.ts";

/** An argument, and its place among the words. */
export type Positional = { readonly value: string; readonly index: number };

export type OptionReading = {
  /** The words after the command's name, with every option in Cairn's spelling. */
  readonly words: CommandWords;
  readonly given: readonly GivenOption[];
  readonly positionals: readonly Positional[];
  /** The words with `--` before the user's program, if Cairn took a word from behind it. */
  readonly withSeparator: CommandWords | null;
};

type Token = NonNullable<ReturnType<typeof parseArgs>["tokens"]>[number];
type OptionToken = Extract<Token, { kind: "option" }>;

function tokensOf(words: CommandWords, declared: readonly OptionSpec[]): readonly Token[] {
  const options = Object.fromEntries(
    declared.flatMap(({ name, spellings = [], short, type: form }) => {
      const type = form === "flag" ? ("boolean" as const) : ("string" as const);
      return [
        ...spellings.map((each) => [each, { type, multiple: true }]),
        [name, { type, multiple: true, ...(short === undefined ? {} : { short }) }],
      ];
    }),
  );
  const args = [...words];
  return parseArgs({ args, options, strict: false, allowPositionals: true, tokens: true }).tokens;
}

/** A refusal of the words after a command's name. Its guesses are such words too. */
export const refusalOf = (
  spec: CommandSpec,
  code: ErrorCode,
  message: string,
  guesses: readonly CommandWords[] = [],
): Refusal =>
  new Refusal(
    code,
    message,
    guesses.map((words) => [...spec.name.split(" "), ...words]),
    { spec },
  );

export function readOptions(typed: CommandWords, spec: CommandSpec): OptionReading {
  let words = typed;
  // Each round puts one option into Cairn's spelling, so this many are enough.
  for (let round = 0; ; round++) {
    const reading = readOrRespell(words, spec);
    if ("given" in reading) return reading;
    invariant(round <= 2 * typed.length, "an option is respelled only once or twice");
    words = reading;
  }
}

/** Reads the words, or returns them with the first option that needs it respelled. */
function readOrRespell(words: CommandWords, spec: CommandSpec): OptionReading | CommandWords {
  const declared = declaredOptionsOf(spec);
  const programAt = spec.args.findIndex(({ isProgram }) => isProgram === true);
  const given: GivenOption[] = [];
  const positionals: Positional[] = [];
  let withSeparator: CommandWords | null = null;
  const tokens = tokensOf(words, declared);
  const argumentCount = tokens.filter(({ kind }) => kind === "positional").length;
  for (const token of tokens) {
    const { index } = token;
    if (token.kind === "positional") {
      positionals.push({ value: token.value, index });
      continue;
    }
    const program = positionals[programAt];
    if (program !== undefined) withSeparator = words.toSpliced(program.index, 0, "--");
    if (token.kind !== "option") continue;
    const option = declared.find(({ name, spellings = [] }) =>
      [name, ...spellings].includes(token.name),
    );
    if (option === undefined || asksForFormat(spec, option.name, token.value)) {
      const unknown = { spec, words, index, argumentsBefore: positionals.length, argumentCount };
      // An option behind the user's program is the program's, whatever it means to other tools.
      const same = withSeparator === null ? respelled(unknown) : null;
      if (same !== null) return same;
      const guesses =
        withSeparator === null
          ? (asArgument(words, index, spec) ?? optionGuesses(unknown))
          : [withSeparator];
      const name = JSON.stringify(words[index]?.replace(/=.*/s, ""));
      throw refusalOf(spec, "USAGE", `\`cairn ${spec.name}\` has no option ${name}`, guesses);
    }
    // Go's programs write `--flag=true`. A variable could still set a flag that is left out.
    if (option.type === "flag" && token.value === "true") return words.with(index, token.rawName);
    if (option.type === "flag" && token.value === "false" && option.hasVariable !== true)
      return words.toSpliced(index, 1);
    const earlier = given.find(({ name }) => name === option.name);
    if (earlier !== undefined && option.many !== true && option.type !== "flag")
      throw refusalOf(
        spec,
        "BAD_OPTION",
        `${token.rawName} is given twice: ${JSON.stringify(earlier.value)} and ${JSON.stringify(token.value)}`,
      );
    given.push({ name: option.name, value: readValue(option, token, words, spec) });
  }
  return { words, given, positionals, withSeparator };
}

/** The guess that a word such as `-5` is an argument, which belongs behind `--`. Null for any other word. */
function asArgument(words: CommandWords, index: number, spec: CommandSpec): CommandWords[] | null {
  if (spec.args.length === 0 || /^--?[a-zA-Z][\w-]*(=|$)/.test(words[index] ?? "")) return null;
  const later = words.findIndex((word, at) => at > index && /^--[a-z]/.test(word));
  const [args, options] =
    later === -1 ? [words.slice(index), []] : [words.slice(index, later), words.slice(later)];
  return [[...words.slice(0, index), ...options, "--", ...args]];
}

function readValue(
  option: OptionSpec,
  { rawName, value, inlineValue, index }: OptionToken,
  words: CommandWords,
  spec: CommandSpec,
): string | number | boolean {
  const refuse = (message: string, ...replacements: (readonly string[])[]): Refusal =>
    refusalOf(
      spec,
      "BAD_OPTION",
      message,
      replacements.map((each) => words.toSpliced(index, inlineValue === false ? 2 : 1, ...each)),
    );
  const long = `--${option.name}`;
  if (option.type === "flag") {
    if (value === undefined) return true;
    // In `kv delete --prefix=app/`, the value is the argument.
    const guesses = mayBeArgument(value, spec) ? [[long, value]] : [];
    throw refuse(`${rawName} takes no value, got ${JSON.stringify(value)}`, ...guesses);
  }
  if (value === undefined)
    throw refuse(
      `${rawName} needs a value: ${option.type === "string" ? (option.value ?? "a string") : expectedText(option)}`,
      ...(onlyReads(spec) ? [[]] : []),
    );
  if (inlineValue === false && value.length > 1 && value.startsWith("-"))
    throw refuse(
      `${rawName} needs a value, but ${JSON.stringify(value)} follows; if that is the value, write ${long}=${value}`,
    );
  if (option.name === "output" && value === "json")
    throw refuse(
      `${rawName} names a file, and "json" may mean a file or the format`,
      ["--json"],
      [long, "./json"],
    );
  try {
    return parseOptionValue(option, rawName, value);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    const lower = value.toLowerCase();
    const meant =
      typeof option.type === "string" ? lower.replace(/[,_]/g, "") : likelyTypo(lower, option.type);
    throw refuse(error.message, ...(meant === null || meant === value ? [] : [[long, meant]]));
  }
}

/** Whether a flag's value may be the command's argument, and is no way to turn the flag on or off. */
const mayBeArgument = (value: string, spec: CommandSpec): boolean =>
  spec.args.length > 0 && !/^(-.*|true|false|yes|no|on|off|0|1|)$/i.test(value);
