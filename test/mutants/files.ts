/** Finds the source files and the test files that deliberate bugs refer to. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";

export const ROOT = join(import.meta.dir, "..", "..");
export const ENGINE = join(ROOT, "src", "engine");

/** The campaign tier is left out, because CI must be able to catch any bug. */
const TEST_SUFFIXES = [".test.ts", ".long.test.ts", ".ci.test.ts"];

let pathsByWord: Map<string, Set<string>> | undefined;

/** The paths of the engine's files that contain every word of `text`. */
export function sourcesWithWordsOf(text: string): string[] {
  pathsByWord ??= indexWords();
  const paths = wordsOf(text).map((word) => pathsByWord?.get(word) ?? new Set<string>());
  return [...paths.reduce((common, next) => common.intersection(next))].sort();
}

function indexWords(): Map<string, Set<string>> {
  const index = new Map<string, Set<string>>();
  for (const path of new Bun.Glob("**/*.ts").scanSync({ cwd: ENGINE, absolute: true }))
    for (const word of new Set(wordsOf(readFileSync(path, "utf8"))))
      index.set(word, (index.get(word) ?? new Set<string>()).add(path));
  return index;
}

const wordsOf = (text: string): string[] => text.match(/\w+/g) ?? [];

/** The path of a test file, whatever its tier. If several tiers have the name, the title decides. */
export function testPathOf([name, title]: readonly [string, string]): string {
  const stem = join(ROOT, "test", name.replace(/(\.long|\.ci)?(\.test\.ts)?$/, ""));
  const paths = TEST_SUFFIXES.map((suffix) => stem + suffix).filter((path) => existsSync(path));
  const path = paths.find((each) => readFileSync(each, "utf8").includes(title)) ?? paths[0];
  if (path === undefined) throw new Error(`CI has no test file named ${name}`);
  return path;
}
