/**
 * Loaded before the test files that catch deliberate bugs, which all run in one process. Every bug is
 * in the source, behind a switch. A test that a bug names runs with that bug on, and at last without
 * any, which shows that it did not fail because of what an earlier run left behind.
 */
import { test } from "bun:test";
import { readFileSync } from "node:fs";
import { mutants } from "./all.ts";
import { testPathOf } from "./files.ts";
import { changing } from "./mutant.ts";
import { switchesOf, switchOn } from "./switched.ts";

type Body = (...values: unknown[]) => unknown;

const chosen = process.env["MUTANTS"]?.split(" ") ?? [];
const bugs = mutants.filter(({ name }) => chosen.includes(name));
const bugsByPath = Map.groupBy(bugs, (bug) => testPathOf(bug.test!));
const caught = new Set<string>();

/** What a file gets in place of `test`. It drops the tests that no bug names. */
export function testOf(path: string) {
  const register = (title: string, body: Body): void => {
    const named = bugsByPath.get(path)!.filter((bug) => title.includes(bug.test![1]));
    let hasRun = false;
    for (const { name } of named)
      test(`with ${name}: ${title}`, async () => {
        if (caught.has(name)) return;
        hasRun = true;
        using _ = switchOn(name);
        try {
          await body();
        } catch (error) {
          caught.add(name);
          throw error;
        }
      });
    if (named.length > 0)
      test(`without a bug: ${title}`, async () => void (hasRun && (await body())));
  };
  const each = (rows: readonly unknown[]) => (title: string, body: Body) => {
    for (const row of rows) register(title, () => (Array.isArray(row) ? body(...row) : body(row)));
  };
  return Object.assign(register, { skipIf: () => register, each });
}

await Bun.plugin(changing(switchesOf(bugs)));
await Bun.plugin({
  name: "catchers",
  setup(build) {
    for (const path of bugsByPath.keys()) {
      const own = `import { testOf } from ${JSON.stringify(import.meta.path)}; const test = testOf(${JSON.stringify(path)});`;
      build.onLoad({ filter: new RegExp(`^${RegExp.escape(path)}$`) }, () => ({
        contents: readFileSync(path, "utf8").replace(
          /\btest\b,?([\w\s,]*\} from "bun:test";)/,
          `$1 ${own}`,
        ),
        loader: "ts",
      }));
    }
  },
});
