/**
 * Runs the build, and then checks and files of tests on all cores. It prints a line for each, and
 * failures in full.
 *
 * Tests of real nodes wait much of the time. The checks and the files that call `onlyComputes` run beside them at a
 * low priority, and use the time that is left over. Once the others have ended, the rest run at the usual priority.
 * If they end first, the last of the other files take that time.
 */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, tmpdir } from "node:os";
import { join } from "node:path";
import type { Check } from "./checks.ts";
import { reportText } from "./report.ts";
import { type How, type Outcome, runCommand, runFile } from "./run-file.ts";
import { COMPUTING_SETTINGS, SHORT_RUN_SETTINGS } from "./runtime.ts";
import { kindOf } from "./tiers.ts";

/** Two on one core too, because tests wait half of the time. */
const WORKER_COUNT = Math.max(2, availableParallelism());
const ONLY_COMPUTES = /^onlyComputes\(\);$/m;
/**
 * These campaign files keep two cores busy. Beside another file, nodes would take each other for silent. The container
 * lab runs a whole Kubernetes.
 */
const RUNS_ALONE =
  /^test\/(limits\/\w+|faults\/zones|containers\/(engines|csi)|node\/retire)\.campaign\./;
/** At the lowest priority, a job would hardly move beside other busy programs. */
const LOW_PRIORITY = ["nice", "-n", "10"];
/** These lie below the ports of outgoing connections. */
const PORTS = { first: 10_100, end: 32_000 };
const BUILD: Check = ["build", process.execPath, "scripts/build-binary/build.ts"];

export type TestRun = {
  readonly tier: string;
  /** The files start in this order. */
  readonly files: readonly string[];
  readonly checks: readonly Check[];
  readonly isVerbose: boolean;
  /** Whether the first failure ends the run. All jobs then share one queue, the checks last. */
  readonly bails?: boolean;
  /** Is called when the build, a check or a file has ended. */
  readonly onOutcome?: (name: string, outcome: Outcome) => void;
};

type Job = {
  readonly name: string;
  readonly lane: "alone" | "waiting" | "computing";
  /** The runtime's settings. */
  readonly env: How["env"];
  run(how: How): Promise<Outcome>;
};

/** Returns the outcome of each job that ran to its end. */
export async function runAll(run: TestRun): Promise<Map<string, Outcome>> {
  const { tier, bails = false } = run;
  const outcomes = new Map<string, Outcome>();
  const stop = new AbortController();
  // A command that is given no cluster must not find a login of the developer's.
  const stateHome = mkdtempSync(join(tmpdir(), "cairn-state-"));
  process.on("exit", () => rmSync(stateHome, { recursive: true, force: true }));

  /** Each worker draws ports from a range of its own, so none takes those of a cluster that is down. */
  async function work(
    next: () => Job | undefined,
    worker: number,
    prefix: readonly string[] = [],
  ): Promise<void> {
    const size = Math.floor((PORTS.end - PORTS.first) / (2 * WORKER_COUNT));
    const first = PORTS.first + worker * size;
    const ports = `${first}-${first + size - 1}`;
    const env = { XDG_STATE_HOME: stateHome, CAIRN_TIER: tier, CAIRN_PORTS: ports };
    for (let job = next(); job !== undefined && !stop.signal.aborted; job = next()) {
      const outcome = await job.run({ prefix, env: { ...job.env, ...env }, signal: stop.signal });
      if (stop.signal.aborted) return;
      outcomes.set(job.name, outcome);
      process.stderr.write(reportText(job.name, outcome, run.isVerbose));
      run.onOutcome?.(job.name, outcome);
      if (bails && outcome.failed > 0) stop.abort();
    }
  }

  const files = run.files.map((file) => fileJob(file, tier));
  const checks = run.checks.map(checkJob);
  const workers = Array.from({ length: WORKER_COUNT }, (_, at) => at);
  // The tests run what the build makes.
  await work(inTurn([{ ...checkJob(BUILD), env: {} }]), 0);
  if (bails) {
    const next = inTurn([...files, ...checks]);
    await Promise.all(workers.map((at) => work(next, at)));
    return outcomes;
  }
  const lanes = Object.groupBy([...checks, ...files], ({ lane }) => lane);
  const { alone = [], waiting = [], computing = [] } = lanes;
  const lowPrefix = waiting.length > 0 ? LOW_PRIORITY : [];
  await work(inTurn(alone), 0);
  await Promise.all(
    workers.flatMap((at) => [
      work(inTurn(computing), WORKER_COUNT + at, lowPrefix).then(() =>
        work(() => (mayHelp(at, tier) ? waiting.pop() : undefined), WORKER_COUNT + at),
      ),
      work(inTurn(waiting), at).then(() => work(inTurn(computing), at)),
    ]),
  );
  return outcomes;
}

const inTurn = (jobs: Job[]) => (): Job | undefined => jobs.shift();

/** Every second worker of low priority helps with the other files, but not in the campaign tier. */
function mayHelp(worker: number, tier: string): boolean {
  return worker % 2 === 0 && tier !== "campaign";
}

function fileJob(file: string, tier: string): Job {
  const job = { name: file, run: (how: How) => runFile(file, how) };
  if (RUNS_ALONE.test(file)) return { ...job, lane: "alone", env: {} };
  if (ONLY_COMPUTES.test(readFileSync(file, "utf8")))
    return { ...job, lane: "computing", env: COMPUTING_SETTINGS };
  const hasUserSettings = tier === "campaign" || kindOf(file) === "drill";
  return { ...job, lane: "waiting", env: hasUserSettings ? {} : SHORT_RUN_SETTINGS };
}

function checkJob([name, ...command]: Check): Job {
  const run = async (how: How): Promise<Outcome> => {
    const { isOk, ...ended } = await runCommand(command, how);
    const output = `${ended.output}${isOk ? "(pass)" : "(fail)"} ${name}\n`;
    const counts = { passed: Number(isOk), failed: Number(!isOk), skipped: 0 };
    return { ...ended, ...counts, output, failures: isOk ? [] : [output] };
  };
  return { name, lane: "computing", env: COMPUTING_SETTINGS, run };
}
