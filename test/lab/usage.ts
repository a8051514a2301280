/** What the nodes of a lab use, and whether that grows. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";

const MIB = 2 ** 20;
const TICKS_PER_SECOND = 100;
const GROWTH_MAX = 1.15;
/** By so much, three nodes may also grow. */
const SLACK = { memoryMiB: 32, descriptors: 8, threads: 8, diskMiB: 64 } as const;
/** Each of three mirrors starts a checkpoint at 512 MiB, and has a segment in use. */
const JOURNALS_MIB_MAX = 3 * (512 + 16);

/** The log is meant to grow, and the volumes' journals are up to their limit. `diskMiB` is the rest. */
export type Usage = Record<keyof typeof SLACK | "logMiB" | "journalsMiB" | "cpuSeconds", number>;

/** Child processes and files may vanish while they are counted. */
function unlessGone(count: () => void): void {
  try {
    count();
  } catch (error) {
    if (!["ENOENT", "ESRCH"].includes((error as { code: string }).code)) throw error;
  }
}

function addProcess(usage: Usage, pid: number): void {
  const read = (name: string): string => readFileSync(`/proc/${pid}/${name}`, "utf8");
  usage.memoryMiB += Number(/RssAnon:\s*(\d+)/.exec(read("status"))?.[1] ?? 0) / 1_024;
  usage.descriptors += readdirSync(`/proc/${pid}/fd`).length;
  usage.threads += readdirSync(`/proc/${pid}/task`).length;
  for (const ticks of read("stat").split(") ")[1]!.split(" ").slice(11, 15))
    usage.cpuSeconds += Number(ticks) / TICKS_PER_SECOND;
  for (const child of read(`task/${pid}/children`).match(/\d+/g) ?? [])
    unlessGone(() => addProcess(usage, Number(child)));
}

function addFiles(usage: Usage, dir: string, path: string): void {
  const stat = statSync(join(dir, path));
  const mib = (stat.blocks * 512) / MIB;
  if (path.startsWith("log/")) usage.logMiB += mib;
  else if (/^volumes\/.*\/journal\./.test(path)) usage.journalsMiB += mib;
  else usage.diskMiB += mib;
  if (!stat.isDirectory()) return;
  for (const name of readdirSync(join(dir, path)))
    unlessGone(() => addFiles(usage, dir, join(path, name)));
}

/** The nodes are added up, since their roles may move. */
export function usageOf(pids: readonly number[], dirs: readonly string[]): Usage {
  const usage = {
    memoryMiB: 0,
    descriptors: 0,
    threads: 0,
    diskMiB: 0,
    logMiB: 0,
    journalsMiB: 0,
    cpuSeconds: 0,
  };
  for (const pid of pids) addProcess(usage, pid);
  for (const dir of dirs) addFiles(usage, dir, "");
  return usage;
}

/** Compares the last quarter of the samples with the second. The first is the warm-up. */
export function growth(samples: readonly Usage[]): string[] {
  const quarter = Math.floor(samples.length / 4);
  const found: string[] = [];
  for (const what of Object.keys(SLACK) as (keyof typeof SLACK)[]) {
    // Garbage on disk rises and falls, so its peaks are compared. The others have their medians.
    const level = (part: readonly Usage[]): number =>
      part
        .map((sample) => Math.round(sample[what]))
        .sort((a, b) => a - b)
        .at(what === "diskMiB" ? -1 : quarter >> 1)!;
    const [before, after] = [
      level(samples.slice(quarter, 2 * quarter)),
      level(samples.slice(-quarter)),
    ];
    if (after > GROWTH_MAX * before + SLACK[what])
      found.push(`${what} grew from ${before} to ${after}`);
  }
  if (samples.some(({ journalsMiB }) => journalsMiB > JOURNALS_MIB_MAX))
    found.push(`journalsMiB exceeded ${JOURNALS_MIB_MAX}`);
  return found;
}
