/**
 * The demo of the merge's process layout: one step is frozen, another is killed, and the log goes
 * on.
 */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { type DemoCluster, findDemoNode } from "./cluster.ts";

export type StepsReport = {
  /** The process of each step, before any was disturbed. */
  readonly pids: Readonly<Record<string, number>>;
  readonly frozen: string;
  readonly killed: string;
};

/** How often to read a step's lock file, which is empty for a moment whenever the step takes the lock. */
const READS_MAX = 200;
const READ_AGAIN_MS = 25;

/** Runs `work` while the last storage node's fetcher is frozen, after killing the queue step. */
export async function withMergeStepFaults<T>(
  { nodes, keys }: DemoCluster,
  say: (text: string) => void,
  work: () => Promise<T>,
): Promise<{ readonly steps: StepsReport; readonly result: T }> {
  const folder = join(findDemoNode(nodes, keys.primary).dir, "merge");
  const fetchers = nodes.map(({ id }) => `fetch.${id}`);
  const backups = keys.secondaries.map((id) => `backup.${id}`);
  const pids: Record<string, number> = {};
  say("each step of the merge is a process:");
  for (const group of [fetchers, ["queue"], backups, ["dist"]]) {
    for (const step of group) pids[step] = await lastOwner(folder, step);
    say(`  ${group.map((step) => `${step} ${pids[step]}`).join(", ")}`);
  }
  const steps = { pids, frozen: fetchers.at(-1) ?? "", killed: "queue" };
  say(`kill -STOP ${steps.frozen}, kill -9 ${steps.killed}, and keep adding`);
  signal(pids[steps.frozen], "SIGSTOP");
  signal(pids[steps.killed], "SIGKILL");
  try {
    const result = await work();
    const pid = await lastOwner(folder, steps.killed);
    say(`the other fetchers listed every entry, and ${steps.killed} is now process ${pid}`);
    return { steps, result };
  } finally {
    signal(pids[steps.frozen], "SIGCONT");
  }
}

/** The process that last ran the step; 0 if none has. */
async function lastOwner(folder: string, step: string): Promise<number> {
  for (let reads = 0; reads < READS_MAX; reads++) {
    const pid = Number(await readFile(join(folder, `lock.${step}`), "utf8").catch(() => ""));
    if (pid > 0) return pid;
    await Bun.sleep(READ_AGAIN_MS);
  }
  return 0;
}

function signal(pid: number | undefined, name: NodeJS.Signals): void {
  try {
    if (pid !== undefined && pid > 0) process.kill(pid, name);
  } catch {
    // The step's process was idle and has exited.
  }
}
