/**
 * `npm test`: runs the build, the linter, the type checker, the dead-code check and then the tests, even if an earlier
 * step fails. Failures are repeated at the end. The last line is always `N passed, N failed` (and `, N skipped`), where
 * each check counts as one test. The exit status is 0 only if nothing failed.
 *
 * `--tier ci` adds `*.long.test.ts`, which run beside the quick tests, and `*.ci.test.ts`, which run afterwards, so that
 * a mistake that a quick test finds is reported early. `--forbid-skips` makes a skipped test a failure. Other arguments select test files by
 * substring; only the build then runs before them.
 */
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";

const TEST_TIMEOUT_MS = 60_000; // one test; a hang is a failure with a name, not a stuck job
const WORKERS_MIN = 2; // on one core too: half of the time tests wait
const END_LINE = /^Ran \d+ tests? across/;
const COUNT_LINE = /^\s*(\d+) (pass|fail|skip|todo|errors?)$/;
const FILE_LINE = /^test\/\S+\.test\.ts:$/;
const RESULT_LINE = /^\((pass|fail|skip|todo)\) /;
const REPEATS_LINE = /^\d+ tests? failed:$/; // bun's own list, of names alone
const ERROR_LINES_MAX = 60; // of what was printed before a test that failed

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

/** Each counts as one test. The build comes first: the tests run what it made. */
const checks: readonly (readonly [name: string, command: string[]])[] = [
  ["build", [process.execPath, "scripts/build-binary/build.ts"]],
  ["lint", [bin("biome"), "check", "--error-on-warnings"]],
  ["types of the source alone", [bin("tsc"), "-p", "tsconfig.src.json"]],
  ["types", [bin("tsc"), "-p", "."]],
  ["types of the page", [bin("tsc"), "-p", "src/engine/page"]],
  ["dead code", [bin("knip"), "--no-progress"]],
];
for (const [name, command] of positionals.length === 0 ? checks : checks.slice(0, 1)) {
  const child = Bun.spawn(command, { stdin: "ignore", stdout: "inherit", stderr: "inherit" });
  const passed = (await child.exited) === 0;
  total[passed ? "passed" : "failed"] += 1;
  process.stderr.write(`${passed ? "(pass)" : "(fail)"} ${name}\n`);
}

const isSlow = (file: string): boolean => file.endsWith(".ci.test.ts");
const isQuick = (file: string): boolean => !isSlow(file) && !file.endsWith(".long.test.ts");
const files = [...new Bun.Glob("test/**/*.test.ts").scanSync()]
  .filter(
    (file) =>
      (values.tier === "ci" || isQuick(file)) &&
      (positionals.length === 0 || positionals.some((part) => file.includes(part))),
  )
  .sort();
for (const group of [files.filter((file) => !isSlow(file)), files.filter(isSlow)])
  if (group.length > 0) await runTests(group);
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

/** Bun's summary goes to stderr, which is read on its way through. */
async function runTests(paths: readonly string[]): Promise<void> {
  const child = Bun.spawn(
    [
      process.execPath,
      "test",
      `--timeout=${TEST_TIMEOUT_MS}`,
      `--preload=${import.meta.dir}/own-ports.ts`,
      `--parallel=${Math.max(WORKERS_MIN, availableParallelism())}`,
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
    process.stderr.write(chunk);
    const lines = (rest + chunk).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const plain = Bun.stripANSI(line);
      said.push(plain);
      if (FILE_LINE.test(plain)) file = plain;
      else if (REPEATS_LINE.test(plain)) file = "";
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
  // A crash, or a test that ends the process, leaves no summary and is one failure. Bun counts a file that does not load.
  const failed = (await child.exited) === 0 && ended ? 0 : 1;
  total.passed += counted.get("pass") ?? 0;
  total.failed += Math.max(failed, counted.get("fail") ?? 0, counted.get("error") ?? 0);
  total.skipped += (counted.get("skip") ?? 0) + (counted.get("todo") ?? 0);
}
