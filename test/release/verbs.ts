/** The commands and REPL scenarios of an earlier release's tree are still understood. Their output may differ. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { checkExample } from "../../scripts/docs/example.ts";
import { commandsIn, readPages, scenariosIn, wordsOf } from "../../scripts/docs/pages.ts";
import { parseWords } from "../../src/cmd/cli/parse.ts";
import { registry } from "../../src/cmd/registry.ts";
import { parseStory } from "../../src/engine/sim/story/grammar.ts";

function refusalOf(line: string): string[] {
  try {
    parseWords(wordsOf(line), registry);
    return [];
  } catch (error) {
    return [`cairn ${line}: ${error}`];
  }
}

function newErrorsOf(path: string, text: string): string[] {
  const codeOf = (line: string) => /^error\[\w+\]/.exec(line)?.[0];
  const now = parseStory(checkExample(path, text).transcript);
  return parseStory(text).flatMap(({ answer, lineNumber }, at) =>
    now[at]!.answer.filter(
      (line) => codeOf(line) !== undefined && !answer.map(codeOf).includes(codeOf(line)),
    ).map((line) => `${path}:${lineNumber}: ${line}`),
  );
}

export function checkVerbs(tree: string): string[] {
  const pages = readPages(tree);
  const commands = pages.flatMap(({ text }) => commandsIn(text));
  const scenarios = [
    ...pages.flatMap(({ path, text }) => scenariosIn(text).map((each) => [path, each] as const)),
    ...[...new Bun.Glob("fixtures/{scenarios,tours}/**/*.txt").scanSync(tree)]
      .filter((path) => !path.includes("/cli/"))
      .map((path) => [path, readFileSync(join(tree, path), "utf8")] as const),
  ];
  const faults = [
    ...commands.flatMap(refusalOf),
    ...scenarios.flatMap((each) => newErrorsOf(...each)),
  ];
  if (faults.length > 0) throw new Error(faults.join("\n"));
  return [`${commands.length} commands parse, and ${scenarios.length} scenarios meet no new error`];
}
