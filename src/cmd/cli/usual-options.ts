/**
 * What an option means that a command does not declare. Other tools' spellings of the same thing
 * work. For those that are only close, and for typing errors, it makes corrected lines.
 */
import { wordTable } from "../../engine/base/usual-words.ts";
import { likelyTypo } from "./guesses.ts";
import type { CommandWords } from "./refusal.ts";
import { type CommandSpec, declaredOptionsOf, type OptionSpec } from "./spec.ts";

/** Spellings with the same meaning. The first option that the command has is taken. */
const SAME_OPTIONS = wordTable({
  "y, assume-yes, no-confirm": ["yes"],
  "q, silent": ["quiet", "keys-only"],
  quiet: ["keys-only"],
  "r, R, recurse": ["recursive"],
  "f, follow, w, watch": ["follow", "watch"],
  "command-timeout, request-timeout": ["timeout"],
  "max-items, max-keys": ["limit"],
  "replicas, copies": ["mirrors"],
  "endpoint-url": ["endpoint"],
  "data-dir": ["dir", "data"],
});

/** Spellings whose meaning is close, or differs between tools. Each option that the command has is offered. */
const RELATED_OPTIONS = wordTable({
  "server, host, H, addr, address": ["cluster"],
  "n, nb, nonblock, no-wait": ["dry-run", "limit", "nodes", "wait=0"],
  "w, E": ["wait"],
  "r, R, recursive, recurse": ["prefix"],
  "max, tail, lines, count, number": ["limit"],
  "s, L, capacity": ["size"],
  "d, data, dir, directory, path": ["dir", "data"],
  "t, dial-timeout, connect-timeout": ["timeout"],
  "expire, expires, expires-in, expiry, ex": ["ttl", "expires"],
  "nx, if-not-exists, no-clobber": ["if-absent"],
  "consistency=s": ["local"],
  "modify-index=0": ["if-absent"],
  "modify-index": ["if-version"],
  stale: ["local"],
  "j, pretty": ["json"],
});

const FORMAT_OPTIONS = ["o", "w", "output", "format", "write-out", "output-format"];
const JSON_FORMATS = ["json", "jsonl", "ndjson"];
const TEXT_FORMATS = ["text", "table", "simple", "plain", "wide"];

/** Whether `--output` has a format as its value, as in other tools. A secret never goes to a file of that name. */
export const asksForFormat = (spec: CommandSpec, name: string, value = ""): boolean =>
  spec.printsSecret === true &&
  name === "output" &&
  [...JSON_FORMATS, ...TEXT_FORMATS].includes(value);

/** These options change only what other tools show, so a line without them does the same. */
const DISPLAY_OPTIONS = `
  v verbose debug q quiet silent P progress no-progress only-show-errors color no-color human-readable
  no-cli-pager`
  .trim()
  .split(/\s+/);
/** The last words of commands that change nothing. */
const READING_VERBS = "list status head du tail doctor version get watch".split(" ");

export const onlyReads = ({ name }: CommandSpec): boolean =>
  READING_VERBS.includes(name.replace(/.* /, ""));

/** An option that the command does not declare, and where it stands. */
export type UnknownOption = {
  readonly spec: CommandSpec;
  /** The words after the command's name. */
  readonly words: CommandWords;
  readonly index: number;
  /** How many arguments stand before it. */
  readonly argumentsBefore: number;
  /** How many arguments the whole line has. */
  readonly argumentCount: number;
};

type Parts = { readonly name: string; readonly inline: string | undefined };

function partsOf(word: string): Parts {
  const [, name = "", inline] = /^-+([^=]*)(?:=(.*))?$/s.exec(word) ?? [];
  return { name, inline };
}

const joined = (name: string, inline: string | undefined): string =>
  inline === undefined ? `--${name}` : `--${name}=${inline}`;

/** Drops what may vary between spellings of a long option: `--dryrun`, `--dry_run` and `--dryRun`. */
const normalized = (name: string): string =>
  name.length === 1 ? name : name.toLowerCase().replace(/[-_]/g, "");

const namesOf = ({ name, short = name, spellings = [] }: OptionSpec): string[] => [
  name,
  short,
  ...spellings,
];

/** The main name of the option that `typed` stands for, or null. */
function mainNameOf(typed: string, spec: CommandSpec): string | null {
  const declared = declaredOptionsOf(spec);
  const own = declared.find((each) => namesOf(each).map(normalized).includes(normalized(typed)));
  if (own !== undefined) return own.name;
  const asksFirst = spec.errors.includes("NEEDS_ANSWER") && ["f", "force"].includes(typed);
  const usual = asksFirst ? ["yes"] : (SAME_OPTIONS.get(typed) ?? []);
  return usual.find((each) => declared.some(({ name }) => name === each)) ?? null;
}

/** The words with the option in Cairn's spelling, or null if Cairn has none with the same meaning. */
export function respelled(unknown: UnknownOption): CommandWords | null {
  const { spec, words, index, argumentsBefore, argumentCount } = unknown;
  const word = words[index] ?? "";
  const { name, inline } = partsOf(word);
  const replaced = (...others: string[]): CommandWords => words.toSpliced(index, 1, ...others);
  const format = FORMAT_OPTIONS.includes(name) ? (inline ?? words[index + 1] ?? "") : "";
  const count = inline === undefined ? 2 : 1;
  if (JSON_FORMATS.includes(format)) return words.toSpliced(index, count, "--json");
  if (TEXT_FORMATS.includes(format)) return words.toSpliced(index, count);
  const main = mainNameOf(name, spec);
  if (main !== null) return replaced(joined(main, inline));
  // A command that can hide its progress shows it anyway.
  if (
    ["P", "progress"].includes(name) &&
    inline === undefined &&
    mainNameOf("no-progress", spec) !== null
  )
    return replaced();
  // An argument may have its name before it, as in `--name db`. With one argument, also after it.
  const position = spec.args.findIndex((arg) => arg.name === name);
  if (position === argumentsBefore || (position === 0 && spec.args.length === 1)) {
    // etcdctl's `--prefix` is a flag, which Go's programs also write with `=true` or `=false`.
    if (name === "prefix" && inline === "false") return null;
    if (name === "prefix" && (inline ?? "true") === "true") return replaced();
    // A name without its value must not leave the argument to its default, such as stdin.
    if (inline === undefined) return argumentCount > position ? replaced() : null;
    return inline.startsWith("-") ? null : replaced(inline);
  }
  if (word.startsWith("--") || name.length < 2) return null;
  const [letter = "", ...letters] = name;
  if (FORMAT_OPTIONS.includes(letter) && JSON_FORMATS.includes(name.slice(1)))
    return replaced("--json");
  const flags = [letter, ...letters].map((each) => mainNameOf(each, spec));
  const isFlag = (flag: string | null): boolean =>
    declaredOptionsOf(spec).some((each) => each.name === flag && each.type === "flag");
  return inline === undefined && flags.every(isFlag)
    ? replaced(...flags.map((each) => `--${each}`))
    : null;
}

/** Lines that the user may have meant, the likeliest first. The parser tries them before it prints any. */
export function optionGuesses({ spec, words, index }: UnknownOption): CommandWords[] {
  const { name, inline } = partsOf(words[index] ?? "");
  const next = words[index + 1]?.startsWith("-") === false ? words[index + 1] : undefined;
  const value = inline ?? next;
  const replaced = (...others: string[]): CommandWords => words.toSpliced(index, 1, ...others);
  const replacedWithValue = (...others: string[]): CommandWords =>
    words.toSpliced(index, inline === undefined && next !== undefined ? 2 : 1, ...others);
  const declared = declaredOptionsOf(spec);
  const has = (typed: string): boolean =>
    declared.some((each) => each.name === partsOf(`--${typed}`).name);
  // Docker writes `--opt size=1G`.
  if (["o", "opt"].includes(name) && value?.includes("=") && has(value))
    return [replacedWithValue(`--${value}`)];
  // flock writes `-c LINE` for a line that a shell runs.
  if (
    ["c", "command"].includes(name) &&
    value !== undefined &&
    spec.args.some(({ isProgram }) => isProgram)
  )
    return [[...replacedWithValue(), "--", "sh", "-c", value]];
  const withValue = RELATED_OPTIONS.get(`${name}=${value}`)?.filter(has) ?? [];
  if (withValue.length > 0) return withValue.map((each) => replacedWithValue(`--${each}`));
  const related = RELATED_OPTIONS.get(name)?.filter(has) ?? [];
  const typo = likelyTypo(
    name,
    declared.map((each) => each.name),
  );
  const meant = related.length > 0 || typo === null ? related : [typo];
  if (meant.length > 0) return meant.map((each) => replaced(joined(each, inline)));
  if (FORMAT_OPTIONS.includes(name) && onlyReads(spec)) return [replacedWithValue("--json")];
  // Consul's --cas says nothing that its --modify-index does not.
  const isImplied = name === "cas" && words.some((word) => partsOf(word).name === "modify-index");
  if (isImplied || DISPLAY_OPTIONS.includes(name)) return [replaced()];
  return name === "region" ? [replacedWithValue()] : [];
}
