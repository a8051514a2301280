/**
 * Parses the command line into a command, its options and its arguments. cac holds the command
 * table, matches commands and checks arity. It never sees a value, because it would turn `0012`
 * into 12: values are read by node:util's parseArgs and validated here against their declared
 * forms.
 */
import { parseArgs } from "node:util";
import { cac } from "cac";
import { EngineError } from "../../engine/base/errors.ts";
import { nearestWord } from "../../engine/base/nearest.ts";
import { type CommandMatch, commandsInGroup, matchCommand, unknownCommandError } from "./names.ts";
import {
  type ArgSpec,
  type ArgValues,
  type CommandSpec,
  commonOptions,
  commonOptionsOf,
  envVariableOf,
  type GivenOption,
  type OptionSpec,
  type OptionValues,
} from "./spec.ts";
import { parseCount, parseDuration, parseSize } from "./units.ts";

export type ParsedCommandLine =
  | {
      readonly kind: "run";
      readonly spec: CommandSpec;
      readonly options: OptionValues;
      readonly args: ArgValues;
      readonly words: readonly string[];
      readonly given: readonly GivenOption[];
    }
  | { readonly kind: "help"; readonly topic: string }
  | { readonly kind: "version" };

export function parseCommandLine(
  words: readonly string[],
  specs: readonly CommandSpec[],
): ParsedCommandLine {
  const lead = leadingOptions(words);
  const rest = words.slice(lead.length);
  if (lead.includes("--version") || rest[0] === "--version") return { kind: "version" };
  if (lead.includes("--help") || lead.includes("-h"))
    return { kind: "help", topic: rest.join(" ") };
  if (rest[0] === "help") return { kind: "help", topic: rest.slice(1).join(" ") };
  const group = rest.slice(
    0,
    Math.max(
      0,
      rest.findIndex((word) => word === "--help" || word === "-h"),
    ),
  );
  if (group.length > 0 && (isGroup(group, specs) || matchCommand(group, specs) === null))
    return { kind: "help", topic: group.join(" ") };
  const { spec, wordCount } = findCommand(rest, specs);
  const declared = [...spec.options, ...commonOptionsOf(spec)];
  const { options, positionals, given } = readOptions(
    [...lead, ...rest.slice(wordCount)],
    declared,
    spec,
  );
  if (options["help"] === true) return { kind: "help", topic: spec.name };
  return { kind: "run", spec, options, args: bindArgs(spec, positionals), words, given };
}

/** Common options may come before the command: `cairn --json merge status`. */
export function leadingOptions(words: readonly string[]): readonly string[] {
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

function findCommand(words: readonly string[], specs: readonly CommandSpec[]): CommandMatch {
  const [first] = words;
  if (first === undefined) throw new EngineError("USAGE", "no command given");
  if (first.startsWith("-")) throw unknownOption(first, commonOptions, null);
  const found = matchCommand(words, specs);
  if (found === null) throw unknownCommandError(words, specs);
  const isStray =
    found.spec.args.length === 0 &&
    words[found.wordCount]?.startsWith("-") === false &&
    commandsInGroup(words.slice(0, found.wordCount), specs).length > 0;
  if (isStray) throw unknownCommandError(words, specs);
  return found;
}

/** Whether the words name a group of commands, and not a command of that name. */
const isGroup = (words: readonly string[], specs: readonly CommandSpec[]): boolean =>
  commandsInGroup(words, specs).length > 0 && !specs.some(({ name }) => name === words.join(" "));

type Raw = {
  readonly options: OptionValues;
  readonly positionals: readonly string[];
  readonly given: readonly GivenOption[];
};

function readOptions(
  words: readonly string[],
  declared: readonly OptionSpec[],
  spec: CommandSpec,
): Raw {
  const config = Object.fromEntries(
    declared.flatMap(({ name, spellings = [], short, type: form }) => {
      const type = form === "flag" ? ("boolean" as const) : ("string" as const);
      return [
        ...spellings.map((each) => [each, { type, multiple: true }]),
        [name, { type, multiple: true, ...(short === undefined ? {} : { short }) }],
      ];
    }),
  );
  const { tokens } = parseArgs({
    args: [...words],
    options: config,
    strict: false,
    allowPositionals: true,
    tokens: true,
  });
  const values = new Map<string, (string | number | boolean)[]>();
  const positionals: string[] = [];
  const typed: GivenOption[] = [];
  for (const token of tokens) {
    if (token.kind === "positional") positionals.push(token.value);
    if (token.kind !== "option") continue;
    const option = declared.find(({ name, spellings = [] }) =>
      [name, ...spellings].includes(token.name),
    );
    if (option === undefined) throw unknownOption(token.rawName, declared, spec);
    const given = values.get(option.name) ?? [];
    if (given.length > 0 && option.many !== true && option.type !== "flag")
      throw new EngineError(
        "BAD_OPTION",
        `${token.rawName} is given twice: ${JSON.stringify(given[0])} and ${JSON.stringify(token.value)}`,
      );
    const value = readValue(option, token);
    given.push(value);
    typed.push({ name: option.name, value });
    values.set(option.name, given);
  }
  return {
    options: Object.fromEntries(
      declared.map((option) => [
        option.name,
        settle(option, values.get(option.name) ?? fromVariable(option)),
      ]),
    ),
    positionals,
    given: typed,
  };
}

/** Reads an option from its environment variable. An empty variable counts as unset. */
function fromVariable(option: OptionSpec): (string | number | boolean)[] | undefined {
  const name = envVariableOf(option);
  const value = option.hasVariable === true ? process.env[name] : undefined;
  if (!value) return undefined;
  if (option.type !== "flag") return [parseOptionValue(option, name, value)];
  return ["1", "true"].includes(
    String(parseOptionValue({ ...option, type: ["1", "true", "0", "false"] }, name, value)),
  )
    ? [true]
    : undefined;
}

/** The final value of an option: the given value, the list of values, or the default. */
function settle(
  option: OptionSpec,
  given: (string | number | boolean)[] | undefined,
): OptionValues[string] {
  if (option.type === "flag") return given !== undefined;
  if (option.many === true) return (given ?? []).filter((each) => typeof each !== "boolean");
  return (
    given?.[0] ??
    (option.default === undefined
      ? undefined
      : parseOptionValue(option, `--${option.name}`, option.default))
  );
}

function readValue(
  option: OptionSpec,
  token: { rawName: string; value: string | undefined; inlineValue: boolean | undefined },
): string | number | boolean {
  const { rawName, value, inlineValue } = token;
  if (option.type === "flag") {
    if (value !== undefined)
      throw new EngineError(
        "BAD_OPTION",
        `${rawName} takes no value, got ${JSON.stringify(value)}`,
      );
    return true;
  }
  if (value === undefined)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} needs a value: ${rawName} ${option.value ?? expectedText(option)}`,
    );
  if (inlineValue === false && value.length > 1 && value.startsWith("-"))
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} needs a value, but ${JSON.stringify(value)} follows; if that is the value, write --${option.name}=${value}`,
    );
  return parseOptionValue(option, rawName, value);
}

function parseOptionValue(option: OptionSpec, rawName: string, value: string): string | number {
  const read = parseByType(option.type, value);
  if (read === null)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, expected ${expectedText(option)}`,
    );
  if (option.type === "duration" && read === 0 && option.mayBeZero !== true)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, which would expire at once: expected ${expectedText(option)}`,
    );
  if (option.type === "duration" && Number(read) > TIMER_MS_MAX && option.isAge !== true)
    throw new EngineError(
      "BAD_OPTION",
      `${rawName} is ${JSON.stringify(value)}, above the maximum of 596h`,
    );
  return read;
}

/** The longest delay that a timer supports: 2^31 - 1. */
const TIMER_MS_MAX = 2_147_483_647;

function parseByType(type: OptionSpec["type"], value: string): string | number | null {
  switch (type) {
    case "count":
      return parseCount(value);
    case "duration":
      return parseDuration(value);
    case "size":
      return parseSize(value);
    case "string":
    case "flag":
      return value;
    default:
      return type.includes(value) ? value : null;
  }
}

function expectedText({ type }: OptionSpec): string {
  switch (type) {
    case "count":
      return "a whole number";
    case "duration":
      return "a duration such as 500ms, 10s or 5m";
    case "size":
      return "a size such as 4096, 64M or 1G";
    case "string":
    case "flag":
      return "a string";
    default:
      return `one of ${type.join(", ")}`;
  }
}

function unknownOption(
  word: string,
  declared: readonly OptionSpec[],
  spec: CommandSpec | null,
): EngineError {
  const name = word.replace(/=.*/s, "");
  const guess = nearestWord(
    /^--endpoint(s|-url)$/.test(name) ? "--cluster" : name,
    declared.map((option) => `--${option.name}`),
  );
  const asArgument =
    spec === null || spec.args.length === 0
      ? ""
      : `; to pass it as an argument, put it after --: \`cairn ${[spec.name, "--", ...spec.args.map(argUsage)].join(" ")}\``;
  const wayOut = guess === null ? asArgument : `; did you mean ${guess}?`;
  return new EngineError(
    "USAGE",
    `\`${spec === null ? "cairn" : `cairn ${spec.name}`}\` has no option ${JSON.stringify(name)}${wayOut}`,
  );
}

/** cac checks the arity: it gets the command's signature and the words, and matches them up. */
function bindArgs(spec: CommandSpec, positionals: readonly string[]): ArgValues {
  const cli = cac("cairn");
  const mapped = spec.name.replaceAll(" ", "-"); // cac never matches a name of two words
  let bound: ArgValues = {};
  cli
    .command(`${mapped} ${spec.args.map(argUsage).join(" ")}`)
    .action((...values: (string | string[] | undefined)[]) => {
      bound = Object.fromEntries(spec.args.map((arg, index) => [arg.name, values[index]]));
    });
  cli.parse(["", "", mapped], { run: false });
  cli.args = positionals;
  cli.options = {};
  try {
    cli.runMatchedCommand();
  } catch (cause) {
    const usage = `cairn ${[spec.name, ...spec.args.map(argUsage)].join(" ")}`;
    throw new EngineError(
      "USAGE",
      `${positionals.length === 1 ? "1 argument" : `${positionals.length} arguments`} given, expected \`${usage}\``,
      { cause },
    );
  }
  return bound;
}

/** Formats an argument in cac's notation: `<file>`, `[file]` or `[...files]`. */
export function argUsage({ name, optional, many }: ArgSpec): string {
  const inner = many === true ? `...${name}` : name;
  return optional === true ? `[${inner}]` : `<${inner}>`;
}
