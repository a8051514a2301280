/**
 * Resolves arguments to a command by its name or an alias, and suggests commands for unknown names.
 */
import { EngineError } from "../../engine/base/errors.ts";
import { nearestWord } from "../../engine/base/nearest.ts";
import type { CommandSpec } from "./spec.ts";

const GUESSES_MAX = 3;

/** Maps the command words of other tools to the Cairn commands that the user may have meant. */
const SYNONYMS: ReadonlyMap<string, readonly string[]> = new Map(
  Object.entries({
    add: ["create"],
    check: ["verify", "scrub"],
    copy: ["cp"],
    create: ["add", "init"],
    del: ["delete", "remove"],
    delete: ["prune"],
    etcd: ["kv"],
    failover: ["promote"],
    health: ["status"],
    info: ["status"],
    ls: ["list"],
    member: ["node"],
    remove: ["delete"],
    rm: ["delete", "remove"],
    set: ["put"],
    show: ["status", "get"],
    start: ["run", "up"],
    stop: ["drain"],
    upgrade: ["finalize"],
  }),
);

export const startsWithWords = (words: readonly string[], start: readonly string[]): boolean =>
  start.every((word, index) => words[index] === word);

const spellingsOf = (spec: CommandSpec): string[][] =>
  [spec.name, ...(spec.spellings ?? [])].map((name) => name.split(" "));

/** The commands for developers and for rare repairs. */
const DEBUG = /^((paxos|sync|store|sim|bench) |(volume (diff|txns)|capture)$)/;

/** Returns the command under the name that the help lists. */
export const withDebugPrefix = (spec: CommandSpec): CommandSpec =>
  DEBUG.test(spec.name) ? underDebug(spec) : spec;

/** Moves a command under `cairn debug`. Its name without `debug` remains as an alias. */
const underDebug = (spec: CommandSpec): CommandSpec => ({
  ...spec,
  name: `debug ${spec.name}`,
  spellings: [spec.name, ...(spec.spellings ?? []).flatMap((each) => [each, `debug ${each}`])],
  examples: spec.examples.map((line) =>
    line.replaceAll(`cairn ${spec.name}`, `cairn debug ${spec.name}`),
  ),
});

export type CommandMatch = { readonly spec: CommandSpec; readonly wordCount: number };

/** Finds the command whose name or alias is the longest prefix of `words`. */
export function matchCommand(
  words: readonly string[],
  specs: readonly CommandSpec[],
): CommandMatch | null {
  const found = specs.flatMap((spec) =>
    spellingsOf(spec)
      .filter((spelling) => startsWithWords(words, spelling))
      .map(({ length }) => ({ spec, wordCount: length })),
  );
  return found.sort((a, b) => b.wordCount - a.wordCount)[0] ?? null;
}

/** The commands whose name or alias starts with `words` and continues after them. */
export const commandsInGroup = (
  words: readonly string[],
  specs: readonly CommandSpec[],
): CommandSpec[] =>
  specs.filter(
    (spec) =>
      spec.hidden !== true &&
      spellingsOf(spec).some((each) => each.length > words.length && startsWithWords(each, words)),
  );

/** The subcommands of a group, as the help names them. */
function verbsOf(group: readonly string[], specs: readonly CommandSpec[]): string[] {
  const verbs = commandsInGroup(group, specs).flatMap(({ name }) => {
    const words = name.split(" ");
    const own =
      words[0] === "debug" && group.length > 0 && group[0] !== "debug" ? words.slice(1) : words;
    return startsWithWords(own, group) ? (own[group.length] ?? []) : [];
  });
  return [...new Set(verbs)];
}

/** Builds the error for an unknown or incomplete command. */
export function unknownCommandError(
  typed: readonly string[],
  specs: readonly CommandSpec[],
): EngineError {
  const end = typed.findIndex((word) => word.startsWith("-"));
  const words = typed.slice(0, end === -1 ? undefined : end);
  let depth = 0;
  while (depth < words.length && commandsInGroup(words.slice(0, depth + 1), specs).length > 0)
    depth++;
  const group = words.slice(0, depth);
  if (depth === words.length)
    return new EngineError(
      "USAGE",
      `\`cairn ${group.join(" ")}\` needs a subcommand: ${verbsOf(group, specs).join(", ")}`,
    );
  const guesses = guessesFor(group, words.slice(depth), specs).map((each) => `\`cairn ${each}\``);
  const advice = guesses.length === 0 ? "" : `; did you mean ${guesses.join(" or ")}?`;
  const wanted = words.slice(0, depth + 1).join(" ");
  return new EngineError("USAGE", `unknown command ${JSON.stringify(wanted)}${advice}`);
}

/** Suggests commands: a synonym in the same group, else the same word in another group, else a typo's correction. */
function guessesFor(
  group: readonly string[],
  [word = "", next = ""]: readonly string[],
  specs: readonly CommandSpec[],
): string[] {
  const verbs = verbsOf(group, specs);
  const inGroup = (verb: string): string => [...group, verb].join(" ");
  const synonyms = SYNONYMS.get(word) ?? [];
  const synonym = synonyms.find((each) => verbs.includes(each));
  if (synonym !== undefined) return [inGroup(synonym)];
  const names = commandsInGroup(group.slice(0, 1), specs).map(({ name }) => name);
  for (const end of [`${word} ${next}`, word, ...synonyms]) {
    const holders = names.flatMap(
      (name) => new RegExp(`^.* ${RegExp.escape(end)}(?= |$)`).exec(name) ?? [],
    );
    if (holders.length > 0) return [...new Set(holders)].slice(0, GUESSES_MAX);
  }
  const guess = nearestWord(word, group.length === 0 ? [...verbs, "help"] : verbs);
  return guess === null ? [] : [inGroup(guess)];
}
