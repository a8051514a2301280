/** Each deliberate bug that names a test makes that test fail. `MUTANTS=PART` selects the bugs by name. */
import { beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { areas } from "../../src/engine/sim/areas.ts";
import { HANG_MS, onlyComputes } from "../only-computes.ts";
import { mutants } from "./all.ts";
import { ROOT, testPathOf } from "./files.ts";
import { STALE_EDIT, switchedAreas } from "./seeds.ts";

onlyComputes();

const part = process.env["MUTANTS"] ?? "";
const bugs = mutants.filter((bug) => bug.test !== undefined && bug.name.includes(part));
/** What each run of a test printed, with its result as the last line. */
let runs: string[] = [];

beforeAll(async () => {
  const files = new Set(bugs.map((bug) => testPathOf(bug.test!)));
  expect(files.size).toBeGreaterThan(0); // without a file, every test would run
  const options = [`--preload=${join(import.meta.dir, "catchers.ts")}`, `--timeout=${HANG_MS}`];
  const child = Bun.spawn([process.execPath, "test", ...options, ...files], {
    cwd: ROOT,
    env: { ...process.env, MUTANTS: bugs.map(({ name }) => name).join(" ") },
    stdout: "ignore",
    stderr: "pipe",
  });
  const output = Bun.stripANSI(await child.stderr.text());
  expect(output).toMatch(/^Ran \d+ tests? across/m);
  const [results = ""] = output.split(/^\d+ tests? failed:$/m);
  runs = results.split(/(?<=^\((?:pass|fail)\) .*\n)/m);
});

const failedRuns = (name: string): string[] =>
  runs.filter((run) => new RegExp(`^\\(fail\\) .*${RegExp.escape(name)}: `, "m").test(run));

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

test("with every switch off, the code that seeds run behaves as the source does", async () => {
  const traces = (all: typeof areas): unknown[] =>
    all.map((area) => area.runSeed?.(1, { eventsMax: 2_000 }).traceHash);
  expect(traces(await switchedAreas())).toEqual(traces(areas));
});
