/**
 * The way into the REPL on a terminal: the list of built-in fixtures, which the user opens by
 * number.
 */

import { parseCalls, printCalls } from "../engine/debugger/grammar/grammar.ts";
import type { Fixture } from "../engine/debugger/verbs/area.ts";
import type { ReplSession } from "./session.ts";

export function menuLines(fixtures: readonly Fixture[]): string[] {
  const width = Math.max(0, ...fixtures.map(({ name }) => name.length));
  const numberOf = (at: number): string => String(at + 1).padStart(3);
  return [
    "New here? Run `cairn tour` in your shell for guided tours.",
    "",
    ...fixtures.map(({ name, about }, at) => `${numberOf(at)}  ${name.padEnd(width)}  ${about}`),
    "",
    "Type a number or a name to open a cluster, or build your own with `world`.",
  ];
}

/** Lets the user open a fixture by its number in the menu, and completes the names. */
export function withFixtureMenu(session: ReplSession, fixtures: readonly Fixture[]): ReplSession {
  return {
    ...session,
    answer(calls) {
      const fixture = fixtures.find((_, at) => printCalls(calls) === String(at + 1));
      return session.answer(fixture === undefined ? calls : parseCalls(`open ${fixture.name}`));
    },
    completions(words) {
      const verbs = session.completions(words);
      if (verbs.length > 0 || words.length > 1) return verbs;
      return fixtures.map(({ name }) => name).filter((name) => name.startsWith(words[0] ?? ""));
    },
    get name() {
      return session.name;
    },
  };
}
