/**
 * `npm test`: runs the build, and then the linter, the type checker, the dead-code check and the tests, even if another
 * step fails. It prints a line for each file, and failures in full, which are repeated at the end. The last line is
 * always `N passed, N failed` (and `, N skipped`), where each check counts as one test. The exit status is 0 only if
 * nothing failed.
 *
 * `--tier ci` adds `*.long.test.ts` and `*.ci.test.ts`. `--tier campaign` runs only `*.campaign.test.ts`.
 * `--forbid-skips` makes a skipped test a failure, `--record-times` keeps what each file took, and `--verbose` prints
 * every test. Other arguments select test files by substring; of the checks only the build then runs.
 *
 * Tests of real nodes wait much of the time. The checks and the files that call `onlyComputes` run beside them at a
 * low priority, and use the time that is left over. Once the others have ended, the rest run at the usual priority.
 * If they end first, the shortest of the other files take that time.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { reportText } from "./tests/report.ts";
import { type Counts, type How, type Outcome, runCommand, runFile } from "./tests/run-file.ts";
import { COMPUTING_SETTINGS, SHORT_RUN_SETTINGS } from "./tests/runtime.ts";
import { costText, recordedTimes, recordTimes } from "./tests/times.ts";

/** Two on one core too, because tests wait half of the time. */
const WORKER_COUNT = Math.max(2, availableParallelism());
const ONLY_COMPUTES = /^onlyComputes\(\);$/m;
/**
 * These campaign files keep two cores busy. Beside another file, nodes would take each other for silent. The nodes in
 * containers share one cgroup, and so get the share of a single program.
 */
const RUNS_ALONE = /^test\/(limits\/\w+|faults\/(zones|containers)|node\/retire)\.campaign\./;
/** At the lowest priority, a job would hardly move beside other busy programs. */
const LOW_PRIORITY = ["nice", "-n", "10"];
/** These lie below the ports of outgoing connections. */
const PORTS = { first: 10_100, end: 32_000 };
/** The files of each tier, by the word before `.test.ts`. */
const TIERS: Readonly<Record<string, readonly string[]>> = {
  quick: [""],
  ci: ["", "long", "ci"],
  campaign: ["campaign"],
};
const CHECKS: readonly (readonly [name: string, ...command: string[]])[] = [
  ["lint", "node_modules/.bin/biome", "check", "--error-on-warnings"],
  ["types", "node_modules/.bin/tsc", "-p", "tsconfig.src.json"],
  ["types of the page", "node_modules/.bin/tsc", "-p", "src/engine/page"],
  ["types of the console", "node_modules/.bin/tsc", "-p", "src/engine/console"],
  ["dead code", "node_modules/.bin/knip", "--no-progress"],
];

type Job = (how: How) => Promise<void>;

const { values, positionals } = parseArgs({
  options: {
    tier: { type: "string", default: "quick" },
    "forbid-skips": { type: "boolean", default: false },
    "record-times": { type: "boolean", default: false },
    verbose: { type: "boolean", default: false },
  },
  allowPositionals: true,
});
if (!Object.hasOwn(TIERS, values.tier)) {
  const tiers = Object.keys(TIERS).join(", ");
  process.stderr.write(`--tier is ${JSON.stringify(values.tier)}, expected one of ${tiers}\n`);
  process.exit(2);
}

// A command that is given no cluster must not find a login of the developer's.
const stateHome = mkdtempSync(join(tmpdir(), "cairn-state-"));
process.env["XDG_STATE_HOME"] = stateHome;
process.on("exit", () => rmSync(stateHome, { recursive: true, force: true }));

const total: Counts = { passed: 0, failed: 0, skipped: 0 };
const failures: string[] = [];
const times = new Map<string, Outcome>();
const recorded = recordedTimes();

const kindOf = (file: string): string => /\.(long|ci|campaign)\.test\.ts$/.exec(file)?.[1] ?? "";
const secondsOf = (file: string): number => recorded.get(file)?.seconds ?? 0;
const files = [...new Bun.Glob("test/**/*.test.ts").scanSync()]
  .filter((file) => TIERS[values.tier]?.includes(kindOf(file)))
  .filter((file) => positionals.length === 0 || positionals.some((part) => file.includes(part)))
  .sort()
  .sort((a, b) => secondsOf(b) - secondsOf(a));
const {
  computing = [],
  waiting = [],
  alone = [],
} = Object.groupBy(files, (file) => {
  if (RUNS_ALONE.test(file)) return "alone";
  return ONLY_COMPUTES.test(readFileSync(file, "utf8")) ? "computing" : "waiting";
});
const checks = positionals.length === 0 && values.tier !== "campaign" ? CHECKS : [];
const lowJobs = [...checks.map(checkJob), ...computing.map(fileJob)];
const waitingJobs = waiting.map(fileJob);

// The tests run what the build makes.
await checkJob(["build", process.execPath, "scripts/build-binary/build.ts"])({
  prefix: [],
  env: {},
});
const computingHow: How = { prefix: [], env: COMPUTING_SETTINGS };
const lowHow: How = { ...computingHow, prefix: waiting.length > 0 ? LOW_PRIORITY : [] };
const waitingHow: How = { prefix: [], env: values.tier === "campaign" ? {} : SHORT_RUN_SETTINGS };
await work(alone.map(fileJob), 0, waitingHow);
await Promise.all(
  Array.from({ length: WORKER_COUNT }, (_, at) => [
    work(lowJobs, WORKER_COUNT + at, lowHow).then(() =>
      work(mayHelp(at) ? waitingJobs : [], WORKER_COUNT + at, waitingHow, "shortest"),
    ),
    work(waitingJobs, at, waitingHow).then(() => work(lowJobs, at, computingHow)),
  ]).flat(),
);
if (files.length === 0 && positionals.length > 0) {
  total.failed += 1;
  process.stderr.write(`no test file matches ${positionals.join(" ")}\n`);
}

if (values["record-times"]) recordTimes(times);
process.stderr.write(`\n${costText(times)}`);
const skips = total.skipped > 0 ? `, ${total.skipped} skipped` : "";
if (total.skipped > 0)
  process.stderr.write(
    `\n${total.skipped} tests were SKIPPED: the lines marked (skip) say which, and what is missing\n`,
  );
if (failures.length > 0) process.stderr.write(`\nWhat failed:\n\n${failures.join("\n\n")}\n\n`);
process.exitCode = total.failed > 0 || (values["forbid-skips"] && total.skipped > 0) ? 1 : 0;
process.stdout.write(`${total.passed} passed, ${total.failed} failed${skips}\n`);

/** Every second worker of low priority helps with the other files, but not beside a campaign's drills. */
function mayHelp(worker: number): boolean {
  return worker % 2 === 0 && values.tier !== "campaign";
}

/** Each worker draws ports from a range of its own, so none takes those of a cluster that is down. */
async function work(
  jobs: Job[],
  worker: number,
  how: How,
  order: "longest" | "shortest" = "longest",
): Promise<void> {
  const size = Math.floor((PORTS.end - PORTS.first) / (2 * WORKER_COUNT));
  const first = PORTS.first + worker * size;
  const env = { ...how.env, CAIRN_TIER: values.tier, CAIRN_PORTS: `${first}-${first + size - 1}` };
  const next = (): Job | undefined => (order === "longest" ? jobs.shift() : jobs.pop());
  for (let job = next(); job !== undefined; job = next()) await job({ ...how, env });
}

function fileJob(file: string): Job {
  return async (how) => report(file, await runFile(file, how));
}

/** A check counts as one test. */
function checkJob([name, ...command]: (typeof CHECKS)[number]): Job {
  return async (how) => {
    const { isOk, ...ended } = await runCommand(command, how);
    const output = `${ended.output}${isOk ? "(pass)" : "(fail)"} ${name}\n`;
    const counts = { passed: Number(isOk), failed: Number(!isOk), skipped: 0 };
    report(name, { ...ended, ...counts, output, failures: isOk ? [] : [output] });
  };
}

function report(name: string, outcome: Outcome): void {
  for (const count of ["passed", "failed", "skipped"] as const) total[count] += outcome[count];
  failures.push(...outcome.failures);
  times.set(name, outcome);
  process.stderr.write(reportText(name, outcome, values.verbose));
}
