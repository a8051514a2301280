/**
 * The way into the REPL on a terminal: the list of built-in fixtures, which the user opens by
 * number or name, and the first commands that each suggests.
 */
import { parseCalls } from "../engine/sim/story/grammar.ts";
import type { Fixture } from "./fixtures.ts";
import type { Session } from "./session.ts";

export function menuLines(fixtures: readonly Fixture[]): string[] {
  const width = Math.max(0, ...fixtures.map(({ name }) => name.length));
  return [
    "New here? `cairn tour` has guided tours.",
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

/** Adds the fixtures' names and numbers to a session's verbs. Each stands for a `world` line. */
export function withFixtures(session: Session, fixtures: readonly Fixture[]): Session {
  const named = (word: string | undefined): Fixture | undefined =>
    fixtures.find(({ name }, at) => word === name || word === String(at + 1));
  return {
    name: session.name,
    answer: (calls) =>
      calls.length === 1
        ? (fixtureAnswer(calls[0]?.map(({ value }) => value)) ?? session.answer(calls))
        : session.answer(calls),
    completions(words) {
      const [typed = ""] = words;
      const names = words.length === 1 && typed !== "" ? fixtures.map(({ name }) => name) : [];
      const own = session.completions(words);
      return own.length > 0 ? own : names.filter((name) => name.startsWith(typed));
    },
  };

  function fixtureAnswer([first, second, third]: readonly string[] = []): string[] | null {
    const asked = first === "help" && third === undefined ? named(second) : undefined;
    if (asked !== undefined)
      return [asked.about, `  ${asked.worldLine}`, ...suggestionLines(asked)];
    const chosen = second === undefined ? named(first) : undefined;
    if (chosen === undefined) return null;
    const said = session.answer(parseCalls(chosen.worldLine));
    return said[0]?.startsWith("error[") ? [...said] : [...said, ...suggestionLines(chosen)];
  }
}
