/**
 * `npm test`: runs the build, and then the linter, the type checker, the dead-code check and the tests, even if another
 * step fails. Failures are repeated at the end. The last line is always `N passed, N failed` (and `, N skipped`), where
 * each check counts as one test. The exit status is 0 only if nothing failed.
 *
 * `--tier ci` adds `*.long.test.ts`, which run beside the quick tests, and `*.ci.test.ts`, which run afterwards, so that
 * a mistake that a quick test finds is reported early. `--forbid-skips` makes a skipped test a failure. Other arguments select test files by
 * substring; of the checks only the build then runs.
 *
 * Tests of real nodes wait much of the time. The checks and the files that call `onlyComputes` run beside them at the
 * lowest priority, and use the time that is left over.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";

const TEST_TIMEOUT_MS = 120_000; // one test; a hang is a failure with a name, not a stuck job
const WORKERS_MIN = 2; // on one core too: half of the time tests wait
const END_LINE = /^Ran \d+ tests? across/;
const COUNT_LINE = /^\s*(\d+) (pass|fail|skip|todo|errors?)$/;
const FILE_LINE = /^test\/\S+\.test\.ts:$/;
const RESULT_LINE = /^\((pass|fail|skip|todo)\) /;
const REPEATS_LINE = /^\d+ tests? failed:$/; // bun's own list, of names alone
const ERROR_LINES_MAX = 60; // of what was printed before a test that failed
const ONLY_COMPUTES = /^onlyComputes\(\);$/m;
const LOWEST_PRIORITY = ["nice", "-n", "19"];
/** Rough times of the files that take longest. They start first, so that no worker is left alone with one at the end. */
const SECONDS: Readonly<Record<string, number>> = {
  "test/sim/seeds.ci.test.ts": 300,
  "test/install.ci.test.ts": 200,
  "test/transcripts.long.test.ts": 120,
  "test/faults/promotion.ci.test.ts": 100,
  "test/scenarios.test.ts": 100,
  "test/cmd/bench.long.test.ts": 90,
  "test/mutants/tests.long.test.ts": 90,
  "test/cmd/demo.long.test.ts": 80,
  "test/faults/copies.ci.test.ts": 80,
  "test/node/planned-stop.long.test.ts": 80,
  "test/node/retire.ci.test.ts": 80,
  "test/s3/clients.ci.test.ts": 80,
  "test/docs/examples.long.test.ts": 70,
  "test/health/faults.ci.test.ts": 70,
  "test/s3/faults.ci.test.ts": 70,
  "test/volume/failover.ci.test.ts": 70,
  "test/faults/kill.ci.test.ts": 60,
  "test/node/roles.long.test.ts": 60,
};
const USUAL_SECONDS = { quick: 3, other: 25 };

const { values, positionals } = parseArgs({
  options: {
    tier: { type: "string", default: "quick" },
    "forbid-skips": { type: "boolean", default: false },
  },
  allowPositionals: true,
});
if (values.tier !== "quick" && values.tier !== "ci") {
  process.stderr.write(`--tier is ${JSON.stringify(values.tier)}, want quick or ci\n`);
  process.exit(2);
}

const total = { passed: 0, failed: 0, skipped: 0 };
/** A text for each test or hook that failed. */
const failures: string[] = [];
const bin = (name: string): string => `node_modules/.bin/${name}`;

const checks: readonly (readonly [name: string, command: string[]])[] = [
  ["lint", [bin("biome"), "check", "--error-on-warnings"]],
  ["types of the source alone", [bin("tsc"), "-p", "tsconfig.src.json"]],
  ["types", [bin("tsc"), "-p", "."]],
  ["types of the page", [bin("tsc"), "-p", "src/engine/page"]],
  ["dead code", [bin("knip"), "--no-progress"]],
];

const isSlow = (file: string): boolean => file.endsWith(".ci.test.ts");
const isQuick = (file: string): boolean => !isSlow(file) && !file.endsWith(".long.test.ts");
const files = [...new Bun.Glob("test/**/*.test.ts").scanSync()]
  .filter(
    (file) =>
      (values.tier === "ci" || isQuick(file)) &&
      (positionals.length === 0 || positionals.some((part) => file.includes(part))),
  )
  .sort();
const computing = files.filter((file) => ONLY_COMPUTES.test(readFileSync(file, "utf8")));
const waiting = files.filter((file) => !computing.includes(file));
/** The file named by the last heading that was printed. */
let heading = "";

await runCheck("build", [process.execPath, "scripts/build-binary/build.ts"]); // the tests run what it made
const scratch = mkdtempSync(join(tmpdir(), "cairn-timings-"));
const timings = join(scratch, "timings.json");
const timeOf = (file: string): [string, number] => [
  file,
  1_000 * (SECONDS[file] ?? USUAL_SECONDS[isQuick(file) ? "quick" : "other"]),
];
writeFileSync(
  timings,
  JSON.stringify({ version: 1, files: Object.fromEntries(files.map(timeOf)) }),
);
await Promise.all([runWaiting(), runComputing()]);
rmSync(scratch, { recursive: true });
if (files.length === 0 && positionals.length > 0) {
  total.failed += 1;
  process.stderr.write(`no test file matches ${positionals.join(" ")}\n`);
}

const skips = total.skipped > 0 ? `, ${total.skipped} skipped` : "";
if (total.skipped > 0)
  process.stderr.write(
    `\n${total.skipped} tests were SKIPPED: the lines marked (skip) say which, and what is missing\n`,
  );
if (failures.length > 0) process.stderr.write(`\nWhat failed:\n\n${failures.join("\n\n")}\n\n`);
process.exitCode = total.failed > 0 || (values["forbid-skips"] && total.skipped > 0) ? 1 : 0;
process.stdout.write(`${total.passed} passed, ${total.failed} failed${skips}\n`);

async function runWaiting(): Promise<void> {
  await runTests(waiting.filter((file) => !isSlow(file)));
  await runTests(waiting.filter(isSlow));
}

async function runComputing(): Promise<void> {
  if (positionals.length === 0)
    for (const [name, command] of checks) await runCheck(name, [...LOWEST_PRIORITY, ...command]);
  await runTests(computing, waiting.length > 0 ? LOWEST_PRIORITY : []);
}

/** Counts as one test. */
async function runCheck(name: string, command: string[]): Promise<void> {
  const child = Bun.spawn(command, { stdin: "ignore", stdout: "pipe", stderr: "pipe" });
  const said = (await Promise.all([child.stdout.text(), child.stderr.text()])).join("");
  const passed = (await child.exited) === 0;
  const text = `${said}${passed ? "(pass)" : "(fail)"} ${name}`;
  total[passed ? "passed" : "failed"] += 1;
  if (!passed) failures.push(text);
  process.stderr.write(`\n${text}\n`);
  heading = "";
}

/** Bun's summary goes to stderr, which is read on its way through. */
async function runTests(paths: readonly string[], prefix: readonly string[] = []): Promise<void> {
  if (paths.length === 0) return;
  const child = Bun.spawn(
    [
      ...prefix,
      process.execPath,
      "test",
      `--timeout=${TEST_TIMEOUT_MS}`,
      `--preload=${import.meta.dir}/own-ports.ts`,
      `--parallel=${Math.max(WORKERS_MIN, availableParallelism())}`,
      `--timings=${timings}`,
      ...paths.map((path) => `./${path}`),
    ],
    {
      env: { ...process.env, CAIRN_TIER: values.tier },
      stdin: "ignore",
      stdout: "inherit",
      stderr: "pipe",
    },
  );
  const counted = new Map<string, number>();
  let rest = "";
  let ended = false;
  let file = "";
  let said: string[] = []; // since the last result
  for await (const chunk of child.stderr.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const plain = Bun.stripANSI(line);
      said.push(plain);
      if (FILE_LINE.test(plain)) file = plain;
      else if (REPEATS_LINE.test(plain)) file = "";
      else if (heading !== file && file !== "") process.stderr.write(`\n${file}\n`); // another run printed meanwhile
      heading = file;
      process.stderr.write(`${line}\n`);
      const result = RESULT_LINE.exec(plain)?.[1];
      if (result === "fail" && file !== "")
        failures.push([file, ...said.slice(-ERROR_LINES_MAX)].join("\n"));
      if (result !== undefined || plain === file) said = [];
      const [, count, what] = COUNT_LINE.exec(plain) ?? [];
      if (count !== undefined && what !== undefined)
        counted.set(what === "errors" ? "error" : what, Number(count));
      else if (END_LINE.test(line)) ended = true;
      else if (!ended && !line.endsWith("expect() calls")) counted.clear(); // not yet the summary: a test printed it
    }
  }
  if (rest !== "") process.stderr.write(`${rest}\n`);
  // A crash, or a test that ends the process, leaves no summary and is one failure. Bun counts a file that does not load.
  const failed = (await child.exited) === 0 && ended ? 0 : 1;
  total.passed += counted.get("pass") ?? 0;
  total.failed += Math.max(failed, counted.get("fail") ?? 0, counted.get("error") ?? 0);
  total.skipped += (counted.get("skip") ?? 0) + (counted.get("todo") ?? 0);
}
