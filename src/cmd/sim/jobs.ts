/**
 * Runs seeds in several processes. A range is split into jobs, each a `cairn debug sim run` that reports
 * every seed. The hash over all seeds does not depend on the split.
 */
import { availableParallelism } from "node:os";
import { EngineError } from "../../engine/base/errors.ts";
import {
  joinHashes,
  type SeedRange,
  type SeedsReport,
  seedBoundOptions,
} from "../../engine/debugger/seeds/seeds.ts";
import { helperEnvironment, selfCommand } from "../../engine/os/self.ts";
import type { SeedBounds } from "../../engine/sim/seeds/seed-options.ts";

/** Up to this many seeds run in the current process. */
const SEEDS_ALONE_MAX = 50;
/**
 * The most seeds for one child process, about four minutes of work. Large jobs amortise the JIT's
 * warm-up, during which ten seeds take three times as long.
 */
const SEEDS_A_JOB_MAX = 500;
/** The heap size hint of a job's process. It exceeds a node's, so that garbage is collected less often. */
const HEAP_HINT_BYTES = 1_024 * 1_024 * 1_024;

type Job = { readonly area: string; readonly bounds: SeedBounds; readonly signal: AbortSignal };

/** The environment variable that marks a child process as a job. */
const JOB = "CAIRN_SEEDS_JOB";
const isJob = process.env[JOB] !== undefined;

/** Whether this process runs the seeds itself, because they are few or because it is already a child job. */
export const runsSeedsInProcess = ({ from, to }: SeedRange): boolean =>
  isJob || to - from <= SEEDS_ALONE_MAX;

/** In a job, reports each finished seed to the parent. */
export const reportSeedDone = (): void => void (isJob && process.send?.("seed"));

export async function runSeedJobs(
  range: SeedRange,
  job: Job,
  onProgress: (seeds: number) => void,
): Promise<SeedsReport> {
  const count = range.to - range.from;
  const each = Math.min(SEEDS_A_JOB_MAX, Math.ceil(count / availableParallelism()));
  const starts = Array.from({ length: Math.ceil(count / each) }, (_, i) => range.from + i * each);
  const reports: SeedsReport[] = new Array(starts.length);
  let next = 0;
  let done = 0;
  const worker = async (): Promise<void> => {
    while (next < starts.length && !job.signal.aborted) {
      const at = next++;
      const from = starts[at] as number;
      const part = { from, to: Math.min(from + each, range.to) };
      let untold = part.to - from;
      const notify = (): void => {
        if (untold-- > 0) onProgress(++done);
      };
      reports[at] = await runJob(part, job, notify);
      while (untold > 0) notify(); // a job's last messages may arrive after its exit, or never
    }
  };
  await Promise.all(Array.from({ length: availableParallelism() }, worker));
  return joined(reports.filter((report) => report !== undefined));
}

async function runJob(
  { from, to }: SeedRange,
  { area, bounds, signal }: Job,
  onSeed: () => void,
): Promise<SeedsReport> {
  const words = [
    "debug",
    "sim",
    "run",
    "--area",
    area,
    "--seeds",
    `${from}..${to - 1}`,
    "--json",
    ...seedBoundOptions(bounds),
  ];
  const env = { ...helperEnvironment(HEAP_HINT_BYTES), [JOB]: "1" };
  const child = Bun.spawn(selfCommand(...words), {
    stdin: "ignore",
    stdout: "pipe",
    stderr: "inherit",
    env,
    ipc: onSeed,
  });
  const stop = (): void => child.kill();
  signal.addEventListener("abort", stop, { once: true });
  const text = await new Response(child.stdout).text();
  const status = await child.exited;
  signal.removeEventListener("abort", stop);
  if (status !== 0 && status !== 8)
    throw new EngineError(
      "FAILED",
      `seeds ${from}..${to - 1} exited with status ${child.signalCode ?? status}`,
    );
  return JSON.parse(text) as SeedsReport;
}

function joined(reports: readonly SeedsReport[]): SeedsReport {
  const marks = new Map<string, number>();
  for (const report of reports)
    for (const [name, count] of Object.entries(report.marks))
      marks.set(name, (marks.get(name) ?? 0) + count);
  return {
    seeds: reports.reduce((sum, report) => sum + report.seeds, 0),
    events: reports.reduce((sum, report) => sum + report.events, 0),
    traceHash: joinHashes(reports.map(({ traceHash }) => traceHash)),
    violations: reports.flatMap((report) => report.violations),
    marks: Object.fromEntries([...marks].sort(([a], [b]) => (a < b ? -1 : 1))),
  };
}
