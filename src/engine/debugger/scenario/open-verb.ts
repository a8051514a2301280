/**
 * The verb `open`, which replaces a session's world by a built-in fixture. A fixture's name also works
 * alone, and after the other words that people try.
 */
import { EngineError } from "../../base/errors.ts";
import { nearestWord } from "../../base/nearest.ts";
import { parseCalls, printCalls, type VerbCall } from "../grammar/grammar.ts";
import type { Area } from "../verbs/area.ts";
import { fixtureLines, fixturesOf, suggestionLines } from "./help.ts";

const OPENING = /^(open|world|repl|use|switch|fixture) /;

/** Opens the fixture that the call names, and returns the answer. Null if the call is another verb's. */
export function openFixture(
  areas: readonly Area[],
  call: VerbCall,
  replaceWorld: (worldLine: VerbCall) => readonly string[],
): readonly string[] | null {
  const typed = printCalls([call]);
  const wanted = typed.replace(OPENING, "");
  const fixtures = fixturesOf(areas);
  const fixture = fixtures.find(({ name }) => name === wanted);
  if (fixture !== undefined)
    return [...replaceWorld(parseCalls(fixture.worldLine).flat()), ...suggestionLines(fixture)];
  if (call[0]?.value !== "open") return null;
  if (call.length === 1) return fixtureLines(areas);
  const names = fixtures.map(({ name }) => name);
  const guess = nearestWord(wanted, names) ?? names.find((name) => name.startsWith(wanted));
  throw new EngineError(
    "NOT_FOUND",
    `open: no fixture ${wanted}; ${guess === undefined ? "`cairn repl FILE` opens one of your own" : `did you mean \`open ${guess}\`?`}`,
  );
}
