/** Each deliberate bug that names a test makes that test fail. */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { HANG_MS } from "../only-computes.ts";
import { ROOT, testPathOf } from "./files.ts";
import type { Mutant } from "./mutant.ts";
import { STALE_EDIT } from "./seeds.ts";

/** Adds a test for each of these bugs that names a test. */
export function testNamedCatchers(chosen: readonly Mutant[]): void {
  const bugs = chosen.filter((bug) => bug.test !== undefined);
  if (bugs.length === 0) return; // Without a file, Bun would run every test.
  let runs: string[] = [];
  const failedRuns = (name: string): string[] =>
    runs.filter((run) => new RegExp(`^\\(fail\\) .*${RegExp.escape(name)}: `, "m").test(run));

  beforeAll(async () => {
    runs = await runCatchers(bugs);
  });

  for (const { name, test: catcher } of bugs)
    test(`${name} fails "${catcher?.[1]}"`, () => {
      const [run = "no test failed"] = failedRuns(`with ${name}`);
      expect(run).toContain("(fail)");
      expect(run).not.toMatch(STALE_EDIT);
    });

  test("after the bugs, their tests pass without any, and none has timed out", () => {
    expect(failedRuns("without a bug")).toEqual([]);
    expect(runs.filter((run) => run.includes("timed out after"))).toEqual([]);
  });
}

/** Returns what each run of a test printed, with its result as the last line. */
async function runCatchers(bugs: readonly Mutant[]): Promise<string[]> {
  const files = new Set(bugs.map((bug) => testPathOf(bug.test!)));
  const options = [`--preload=${join(import.meta.dir, "catchers.ts")}`, `--timeout=${HANG_MS}`];
  const child = Bun.spawn([process.execPath, "test", ...options, ...files], {
    cwd: ROOT,
    env: { ...process.env, MUTANTS: bugs.map(({ name }) => name).join(" ") },
    stdout: "ignore",
    stderr: "pipe",
  });
  const output = Bun.stripANSI(await child.stderr.text());
  await child.exited; // Only then does its CPU time count as this file's.
  expect(output).toMatch(/^Ran \d+ tests? across/m);
  const [results = ""] = output.split(/^\d+ tests? failed:$/m);
  return results.split(/(?<=^\((?:pass|fail)\) .*\n)/m);
}
