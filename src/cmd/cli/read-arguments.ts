/**
 * Binds a command's arguments to their names. cac checks their number. It never sees an option,
 * because it would turn `0012` into 12. A refusal carries guesses, which `parse.ts` tries.
 */
import { cac } from "cac";
import { pluralized } from "../../engine/base/text.ts";
import { parseByType } from "./option-values.ts";
import { type OptionReading, refusalOf } from "./read-options.ts";
import { type CommandWords, commandLineOf, Refusal } from "./refusal.ts";
import { type ArgValues, argUsage, type CommandSpec } from "./spec.ts";
import { onlyReads } from "./usual-options.ts";

export function bindArguments(
  spec: CommandSpec,
  reading: OptionReading,
  specs: readonly CommandSpec[],
): ArgValues {
  const cli = cac("cairn");
  const mapped = spec.name.replaceAll(" ", "-"); // cac never matches a name of two words
  let bound: ArgValues = {};
  cli
    .command(`${mapped} ${spec.args.map(argUsage).join(" ")}`)
    .action((...values: (string | string[] | undefined)[]) => {
      bound = Object.fromEntries(spec.args.map((arg, index) => [arg.name, values[index]]));
    });
  cli.parse(["", "", mapped], { run: false });
  cli.args = reading.positionals.map(({ value }) => value);
  cli.options = {};
  try {
    cli.runMatchedCommand();
  } catch {
    throw wrongCount(spec, reading, specs);
  }
  return bound;
}

function wrongCount(
  spec: CommandSpec,
  reading: OptionReading,
  specs: readonly CommandSpec[],
): Refusal {
  const { words, positionals } = reading;
  const missing = spec.args[positionals.length];
  const group = spec.name.split(" ").slice(0, -1);
  const withVerb = (verb: string): CommandWords[] =>
    specs.some(({ name }) => name === [...group, verb].join(" "))
      ? [[...group, verb, ...words]]
      : [];
  if (missing !== undefined) {
    // `volume status` without a name asks for all volumes.
    const guesses = onlyReads(spec) && positionals.length === 0 ? withVerb("list") : [];
    // Without a program, `etcdctl lock` holds the lock until it is interrupted.
    if (missing.isProgram)
      guesses.push([
        ...spec.name.split(" "),
        ...words.filter((word) => word !== "--"),
        "--",
        "sleep",
        "infinity",
      ]);
    const message = `\`cairn ${spec.name}\` needs ${argUsage(missing)}: ${missing.description}`;
    return new Refusal("USAGE", message, guesses, { spec });
  }
  const most =
    spec.args.length === 0 ? "no arguments" : `at most ${pluralized(spec.args.length, "argument")}`;
  // The surplus word may be a secret, which no message may repeat.
  if (spec.options.some(({ name }) => name === "secret-key"))
    return new Refusal("USAGE", `\`cairn ${spec.name}\` takes ${most}`, [], { spec });
  const surplus = JSON.stringify(positionals[spec.args.length]?.value);
  const message = `\`cairn ${spec.name}\` takes ${most}, so ${surplus} is one too many`;
  const { corrections } = refusalOf(spec, "USAGE", message, surplusGuesses(spec, reading));
  // `volume list db` asks for one volume.
  const others = spec.name.endsWith(" list") ? withVerb("status") : [];
  return new Refusal("USAGE", message, [...others, ...corrections], {
    spec,
    shellLines: corrections.length === 0 ? oneLineEach(spec, reading) : [],
  });
}

/** Runs a command that takes one name for each of several. Each asks for its own confirmation. */
function oneLineEach(spec: CommandSpec, { words, positionals }: OptionReading): string[] {
  if (spec.options.some(({ isRequired }) => isRequired)) return [];
  if (spec.args.length !== 1 || !["name", "bucket"].includes(spec.args[0]?.name ?? "")) return [];
  const options = words.filter(
    (word, at) => word !== "--yes" && !positionals.some(({ index }) => index === at),
  );
  const lines = positionals.map(({ value }) => [...spec.name.split(" "), ...options, value]);
  return [lines.map(commandLineOf).join(" && ")];
}

/** Guesses what a surplus argument belongs to: an option, or the word before it. */
function surplusGuesses(
  spec: CommandSpec,
  { words, positionals, given }: OptionReading,
): CommandWords[] {
  const isOpen = (name: string): boolean => !given.some((each) => each.name === name);
  for (const { value, index } of positionals) {
    // `size=1G` lacks its dashes, and `--size 10 GiB` its quotes.
    if (spec.options.some(({ name }) => value.startsWith(`${name}=`)))
      return [words.with(index, `--${value}`)];
    const before = spec.options.find(({ name }) => words[index - 2] === `--${name}`);
    const whole = `${words[index - 1]}${value}`;
    if (/^[a-z]/i.test(value) && (before?.type === "size" || before?.type === "duration"))
      if (parseByType(before.type, whole) !== null) return [words.toSpliced(index - 1, 2, whole)];
  }
  const surplus = positionals.slice(spec.args.length);
  const last = positionals[spec.args.length - 1];
  const separator = separatorOf(spec);
  const withoutSurplus = (all: CommandWords): CommandWords =>
    all.filter((_, at) => !surplus.some(({ index }) => index === at));
  if (last !== undefined && separator !== null) {
    const whole = [last, ...surplus].map(({ value }) => value).join(separator);
    return [withoutSurplus(words.with(last.index, whole))];
  }
  // The options in the examples are those that a command usually needs.
  const examples = spec.examples.slice(0, spec.args.length === 0 ? undefined : 1).join(" ");
  const usual = spec.options.filter(
    ({ name, type }) => type !== "flag" && isOpen(name) && examples.includes(` --${name} `),
  );
  const guesses = surplus.slice(0, 1).flatMap(({ value, index }) =>
    usual
      .filter(({ type }) =>
        type === "string" ? /[/.:]/.test(value) : parseByType(type, value) !== null,
      )
      .slice(0, 1)
      .map(({ name }) => words.toSpliced(index, 0, `--${name}`)),
  );
  if (guesses.length > 0 || spec.args.length > 0 || !onlyReads(spec)) return guesses;
  return [withoutSurplus(words)];
}

/** What joins the parts of a command's last argument, as in `VOLUME:SNAPSHOT`, if its first example has parts. */
function separatorOf({ name, args, examples }: CommandSpec): string | null {
  if (args.at(-1)?.name === "value") return " ";
  const [first = ""] = examples[0]?.slice(`cairn ${name} `.length).split(" ") ?? [];
  return args.length === 1 ? (/^\w+([:/])\w/.exec(first)?.[1] ?? null) : null;
}
