/**
 * The way into the REPL on a terminal: the list of built-in fixtures, which the user opens by
 * number or name, and the first commands that each suggests.
 */
import { parseCalls, printCalls } from "../engine/sim/scenario/grammar.ts";
import type { Fixture } from "./fixtures.ts";
import type { ReplSession } from "./session.ts";

export function menuLines(fixtures: readonly Fixture[]): string[] {
  const width = Math.max(0, ...fixtures.map(({ name }) => name.length));
  return [
    "New here? Run `cairn tour` in your shell for guided tours.",
    "",
    ...fixtures.map(({ name, about }, at) => `  ${at + 1}  ${name.padEnd(width)}  ${about}`),
    "",
    "Type a number or a name to open a cluster, or build your own with `world`.",
  ];
}

export const suggestionLines = ({ suggestions }: Fixture): string[] =>
  suggestions.length === 0
    ? []
    : ["Try, in this order:", ...suggestions.map((line) => `  ${line}`)];

/** Lets the user open a fixture by typing its name or its number in the menu. */
export function withFixtureMenu(session: ReplSession, fixtures: readonly Fixture[]): ReplSession {
  const named = (text: string): Fixture | undefined =>
    fixtures.find(({ name }, at) => text === name || text === String(at + 1));
  return {
    ...session,
    answer(calls) {
      const typed = printCalls(calls);
      const fixture = named(typed.replace(/^(help|world) /, ""));
      if (fixture === undefined) return session.answer(calls);
      if (typed.startsWith("help "))
        return [fixture.about, `  ${fixture.worldLine}`, ...suggestionLines(fixture)];
      const printed = session.answer(parseCalls(fixture.worldLine));
      return session.failures().length > 0 ? printed : [...printed, ...suggestionLines(fixture)];
    },
    completions(words) {
      const verbs = session.completions(words);
      if (verbs.length > 0 || words.length > 1) return verbs;
      return fixtures.map(({ name }) => name).filter((name) => name.startsWith(words[0] ?? ""));
    },
  };
}
