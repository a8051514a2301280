/**
 * Completes the last word of a command line from the command table. `cairn complete -- WORD…`
 * prints `candidate TAB meaning` lines, then `:4`, or `:0` if file names are also valid. This is
 * the protocol of the common completion libraries. Words are compared and never expanded.
 */
import { commandMatches, groupOf, matchCommand, startsWithWords } from "./names.ts";
import {
  type CommandSpec,
  command,
  commonOptions,
  declaredOptionsOf,
  type OptionSpec,
} from "./spec.ts";

export type ShellCandidate = { readonly value: string; readonly description: string };
export type Completion = {
  readonly candidates: readonly ShellCandidate[];
  /** Whether the shell should also offer file names. */
  readonly files: boolean;
  /** Set if the word is a free-form value, for which the command table has no candidates. */
  readonly slot?: CompletionSlot;
};
/** An argument or option of a command. `prefix` is `--name=` if the value is typed in that form. */
export type CompletionSlot = {
  readonly command: string;
  readonly name: string;
  readonly isOption: boolean;
  readonly prefix: string;
};
type Suggest = (slot: CompletionSlot, cluster: string | undefined) => Promise<Completion | null>;

export function completeCommandLine(
  words: readonly string[],
  specs: readonly CommandSpec[],
): Completion {
  const shown = specs.filter((spec) => spec.hidden !== true);
  const { before: typed, current } = splitAtCursor(words);
  const before = resolveAliases(typed, shown);
  const spec = matchCommand(before, shown)?.spec;
  const declared = spec === undefined ? commonOptions : declaredOptionsOf(spec);
  return matching(candidatesFor({ before, current, spec, declared, shown }), current);
}

/** Replaces the aliases of commands with the names that the help shows. */
function resolveAliases(
  words: readonly string[],
  shown: readonly CommandSpec[],
): readonly string[] {
  if (words.length === 0 || nextWords(words, shown).length > 0) return words;
  const group = groupOf(words, shown);
  if (group.length === words.length && nextWords(group, shown).length > 0) return group;
  const [named = null] = commandMatches(words, shown);
  if (named !== null) return [...named.spec.name.split(" "), ...words.slice(named.wordCount)];
  const withDebug = ["debug", ...words];
  return nextWords(withDebug, shown).length > 0 ? withDebug : words;
}

const matching = (found: Completion, current: string): Completion => ({
  ...found,
  candidates: found.candidates.filter(({ value }) => value.startsWith(current)),
});

/** Completes a command line from the command table or, for a free-form argument, with the values of `suggest`. */
async function completeValues(
  words: readonly string[],
  specs: readonly CommandSpec[],
  suggest: Suggest,
  cluster: string | undefined,
): Promise<Completion> {
  const found = completeCommandLine(words, specs);
  const { slot } = found;
  if (slot === undefined) return found;
  const { before, current } = splitAtCursor(words);
  const typed = joinOptionValues(before).findLast((word) => word.startsWith("--cluster="));
  const suggested = await suggest(slot, typed?.slice("--cluster=".length) ?? cluster);
  if (suggested === null) return found;
  const candidates = suggested.candidates.map((each) => ({
    ...each,
    value: slot.prefix + each.value,
  }));
  return matching({ ...suggested, candidates }, current);
}

/** Rewrites each option that takes a value, and that value, as one word: `--name=value`. */
function joinOptionValues(
  words: readonly string[],
  declared: readonly OptionSpec[] = commonOptions,
): string[] {
  const joined: string[] = [];
  for (const word of words.filter((each) => each !== "=")) {
    const open = optionAwaitingValue(joined.at(-1), declared);
    if (open === undefined) joined.push(word);
    else joined.splice(-1, 1, `--${open.name}=${word}`);
  }
  return joined;
}

const optionAwaitingValue = (
  word: string | undefined,
  declared: readonly OptionSpec[],
): OptionSpec | undefined =>
  declared.find(
    ({ name, short, type }) => type !== "flag" && (word === `--${name}` || word === `-${short}`),
  );

/** Splits off the word being completed. Drops the `=` that bash passes as a word of its own in `--wait=se`. */
function splitAtCursor(words: readonly string[]): { before: readonly string[]; current: string } {
  const before = words.slice(0, -1);
  const current = words.at(-1) ?? "";
  if (current === "=" && before.at(-1)?.startsWith("--")) return { before, current: "" };
  return {
    before: before.at(-1) === "=" && before.at(-2)?.startsWith("--") ? before.slice(0, -1) : before,
    current,
  };
}

type Cursor = {
  readonly before: readonly string[];
  readonly current: string;
  readonly spec: CommandSpec | undefined;
  readonly declared: readonly OptionSpec[];
  readonly shown: readonly CommandSpec[];
};

function candidatesFor({ before, current, spec, declared, shown }: Cursor): Completion {
  if (before.includes("--")) return { candidates: [], files: true };
  const command = spec?.name ?? "";
  const open = optionAwaitingValue(before.at(-1), declared);
  if (open !== undefined) return valuesOf(command, open, "");
  const inline = declared.find(
    ({ name, type }) => type !== "flag" && current.startsWith(`--${name}=`),
  );
  if (inline !== undefined) return valuesOf(command, inline, `--${inline.name}=`);
  if (current.startsWith("-"))
    return {
      candidates: declared.map(({ name, description }) => ({ value: `--${name}`, description })),
      files: false,
    };
  const help = before[0] === "help";
  const next = nextWords(help ? before.slice(1) : before, shown);
  if (before.length === 0)
    return {
      candidates: [...next, { value: "help", description: "Show help on a command" }],
      files: false,
    };
  if (spec === undefined || next.length > 0) return { candidates: next, files: false };
  const given = joinOptionValues(before.slice(command.split(" ").length), declared).filter(
    (word) => word === "-" || !word.startsWith("-"),
  );
  const arg = spec.args[given.length] ?? spec.args.find(({ many }) => many === true);
  if (arg === undefined) return { candidates: [], files: false };
  return {
    candidates: [],
    files: true,
    slot: { command, name: arg.name, isOption: false, prefix: "" },
  };
}

function valuesOf(
  command: string,
  { name, type, description }: OptionSpec,
  prefix: string,
): Completion {
  if (type === "string")
    return { candidates: [], files: true, slot: { command, name, isOption: true, prefix } };
  if (typeof type === "string") return { candidates: [], files: false };
  return { candidates: type.map((word) => ({ value: prefix + word, description })), files: false };
}

/** The distinct words that can follow `before` in a command's name. A name's last word comes with its summary. */
function nextWords(before: readonly string[], shown: readonly CommandSpec[]): ShellCandidate[] {
  const found = new Map<string, string>();
  for (const { name, summary } of shown) {
    const words = name.split(" ");
    const word = words[before.length];
    if (word === undefined || !startsWithWords(words, before)) continue;
    if (words.length === before.length + 1) found.set(word, summary);
    else if (!found.has(word)) found.set(word, `${word} commands`);
  }
  return [...found].map(([value, description]) => ({ value, description }));
}

/** The command that the shells call. The registry is passed in: this command is part of it. */
export const completeCommand = (
  specs: () => readonly CommandSpec[],
  suggest: Suggest,
): CommandSpec =>
  command({
    name: "complete",
    summary: "Print the completions of the last word",
    hidden: true,
    args: [
      {
        name: "words",
        optional: true,
        many: true,
        description: "the words typed so far, after --; the last one is to be completed",
      },
    ],
    options: [],
    errors: [],
    examples: ["cairn complete -- merge f"],
    async run(ctx) {
      const { candidates, files } = await completeValues(
        ctx.args.words,
        specs(),
        suggest,
        ctx.cluster,
      );
      const lines = candidates
        .map(({ value, description }) => `${value}\t${description}\n`)
        .join("");
      const rows = candidates.map(({ value, description }) => ({ value, means: description }));
      await ctx.answer({ candidates: rows, files }, `${lines}:${files ? 0 : 4}\n`);
    },
  });
