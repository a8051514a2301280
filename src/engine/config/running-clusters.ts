/**
 * A registry of the clusters that `cairn up` runs for this user: one small file each in the state
 * directory. A client command without `--cluster` uses the newest. A file whose process is gone is
 * ignored and removed.
 */

import { mkdir, readdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { exactly, flag, number, optional, orNull, parseShaped, text } from "../base/shape.ts";
import { processStartId } from "../os/process-mark.ts";
import { CLUSTER_FILE_LIMIT, readText } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";
import { stateFolder } from "../os/state-folder.ts";
import { readCluster } from "./cluster-file.ts";
import { loadForCommand } from "./seal/for-command.ts";

const entryShape = {
  format: exactly(1),
  pid: number,
  started: optional(orNull(text)),
  dir: text,
  timeMs: number,
  isStarting: optional(flag),
};

type RunningCluster = {
  readonly dir: string;
  readonly timeMs: number;
  /** Its nodes or its first volumes are not ready yet. */
  readonly isStarting?: boolean | undefined;
};

const runningFolder = (): string => join(stateFolder(), "running");

/**
 * Registers this process as running the cluster in `dir`, and returns a function that unregisters
 * it. A cluster that lives for one command counts as the oldest, since a user who names no cluster
 * rarely means that one.
 */
export async function registerCluster(
  dir: string,
  { isForCommand = false, isStarting = false } = {},
): Promise<() => Promise<void>> {
  await mkdir(runningFolder(), { recursive: true, mode: 0o700 });
  const path = join(runningFolder(), `${process.pid}.json`);
  const line = {
    format: 1,
    pid: process.pid,
    started: processStartId(process.pid),
    dir,
    timeMs: isForCommand ? 0 : Date.now(),
    isStarting,
  };
  await replaceFile(path, `${JSON.stringify(line)}\n`, 0o600);
  return () => rm(path, { force: true });
}

/** The clusters of the running `up` commands, newest first. */
export async function runningClusters(): Promise<RunningCluster[]> {
  const names = await readdir(runningFolder()).catch(() => []);
  const all: RunningCluster[] = [];
  for (const name of names) {
    if (!/^[0-9]+\.json$/.test(name)) continue;
    const path = join(runningFolder(), name);
    const found = await readEntry(path);
    if (found === null) await rm(path, { force: true });
    else all.push(found);
  }
  return all.sort((a, b) => b.timeMs - a.timeMs);
}

/** The directory of a cluster that the newest one must not be taken for, since one of the two is a trial. */
export async function rivalOfNewest([newest, ...older]: readonly RunningCluster[]): Promise<
  string | null
> {
  if (newest === undefined) return null;
  for (const { dir } of older.filter(({ timeMs }) => timeMs > 0))
    if ((await isTrial(newest.dir)) || (await isTrial(dir))) return dir;
  return null;
}

async function isTrial(dir: string): Promise<boolean> {
  const cluster = await readCluster(dir).catch(() => null);
  const nodeDir = cluster?.nodes[0]?.dir;
  const node = nodeDir ? await loadForCommand(nodeDir).catch(() => null) : null;
  return node?.isTrial === true;
}

async function readEntry(path: string): Promise<RunningCluster | null> {
  // The file may have been removed since the listing.
  const entry = parseShaped(entryShape, await readText(path, CLUSTER_FILE_LIMIT).catch(() => ""));
  return entry !== null && isAlive(entry.pid, entry.started) ? entry : null;
}

function isAlive(pid: number, started: unknown): boolean {
  if (typeof started === "string") return processStartId(pid) === started;
  try {
    process.kill(pid, 0); // without /proc, only the pid can be checked
    return true;
  } catch {
    return false;
  }
}
