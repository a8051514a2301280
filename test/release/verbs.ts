/** The commands and REPL scenarios of an earlier release's tree are still understood. Their output may differ. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { checkExample } from "../../scripts/docs/example.ts";
import { commandsIn, readPages, scenariosIn, wordsOf } from "../../scripts/docs/pages.ts";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { registry } from "../../src/cmd/registry.ts";
import { parseScenario } from "../../src/engine/debugger/grammar/grammar.ts";
import { agrees } from "../../src/engine/debugger/scenario/compare.ts";

/**
 * Simulated traces may change between releases. These scenarios wait for one outcome of a race, and
 * are run with today's outcome in its place. The report lists them.
 */
const CHANGED_OUTCOMES: { path: string; was: string; is: string }[] = [];

/** Applies the changelog's upgrade step for saved scenarios. */
const upgraded = (text: string): string =>
  text
    .replaceAll("kv cas", "kv put")
    .replaceAll(/--expect-(?=absent|version)/g, "--if-")
    .replaceAll(/--expect(?![\w-])/g, "--if-value")
    .replaceAll(/(?<=kv put \S+ \S+ )expect=/g, "--if-value ");

function readScenario(tree: string, path: string): string {
  const text = upgraded(readFileSync(join(tree, path), "utf8"));
  const change = CHANGED_OUTCOMES.find((each) => each.path === path);
  if (change === undefined) return text;
  if (!text.includes(change.was)) throw new Error(`${path} can leave CHANGED_OUTCOMES`);
  return text.replace(change.was, change.is);
}

function refusalOf(line: string): string[] {
  try {
    parseCommandLine(wordsOf(line), registry);
    return [];
  } catch (error) {
    return [`cairn ${line}: ${error}`];
  }
}

/** The errors that a scenario now meets, and whether `sim run` would still pass it. */
function replay(path: string, text: string): { newErrors: string[]; isAlike: boolean } {
  const codeOf = (line: string) => /^error\[\w+\]/.exec(line)?.[0];
  const now = parseScenario(checkExample(path, text).transcript);
  const recorded = parseScenario(text);
  const newErrors = recorded.flatMap(({ answer, lineNumber }, at) =>
    now[at]!.answer.filter(
      (line) => codeOf(line) !== undefined && !answer.map(codeOf).includes(codeOf(line)),
    ).map((line) => `${path}:${lineNumber}: ${line}`),
  );
  const isAlike = recorded.every((stanza, at) => agrees("answers", stanza, now[at]!.answer));
  return { newErrors, isAlike };
}

export function checkVerbs(tree: string): string[] {
  const pages = readPages(tree);
  const commands = pages.flatMap(({ text }) => commandsIn(text));
  const scenarios = [
    ...pages.flatMap(({ path, text }) => scenariosIn(text).map((each) => [path, each] as const)),
    ...[...new Bun.Glob("fixtures/{scenarios,tours}/**/*.txt").scanSync(tree)]
      .filter((path) => !path.includes("/cli/"))
      .map((path) => [path, readScenario(tree, path)] as const),
  ];
  const replays = scenarios.map((each) => replay(...each));
  const faults = [...commands.flatMap(refusalOf), ...replays.flatMap(({ newErrors }) => newErrors)];
  if (faults.length > 0) throw new Error(faults.join("\n"));
  return [
    `${commands.length} commands parse, and ${scenarios.length} scenarios meet no new error`,
    `${replays.filter(({ isAlike }) => isAlike).length} scenarios answer alike, apart from wording`,
    ...CHANGED_OUTCOMES.map(({ path, was, is }) => `${path} waited for ${is} in place of ${was}`),
  ];
}
