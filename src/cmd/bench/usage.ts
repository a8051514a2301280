/**
 * Resource usage of a cluster's processes, read from /proc (Linux only): CPU time, bytes written
 * and peak resident memory, grouped by role (daemon, merge step, loop, `up`). It samples a few
 * times a second, and an exited process keeps its last sample. Its only effect on a process is to
 * reset the memory peak.
 */
import { readdirSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { readTextOrNull } from "../../engine/store/os/file-system.ts";

export type ProcessUsage = {
  readonly cpuMicros: number;
  readonly writtenBytes: number;
  readonly peakBytes: number;
};
type Seen = ProcessUsage & {
  readonly part: string;
  /** Peak memory since the peaks were last reset. */
  readonly lateBytes: number;
};

/** USER_HZ: Linux reports CPU time to all programs in hundredths of a second. */
const TICK_MICROS = 10_000;
const SAMPLE_MS = 250;
/** Resets a process's peak resident memory to its current value (proc(5), clear_refs). */
const RESET_PEAK = "5\n";

/** Watches a process and all its descendants. */
export class UsageWatch implements Disposable {
  private readonly root: number;
  private readonly seen = new Map<number, Seen>();
  private readonly timer: ReturnType<typeof setInterval>;

  constructor(root: number) {
    this.root = root;
    this.poll();
    this.timer = setInterval(() => this.poll(), SAMPLE_MS);
  }

  [Symbol.dispose](): void {
    clearInterval(this.timer);
  }

  /** The usage so far, summed by process role. Memory is that of the role's largest process. */
  byPart(): ReadonlyMap<string, ProcessUsage> {
    this.poll();
    const parts = new Map<string, ProcessUsage>();
    for (const { part, cpuMicros, writtenBytes, peakBytes } of this.seen.values()) {
      const sum = parts.get(part) ?? { cpuMicros: 0, writtenBytes: 0, peakBytes: 0 };
      parts.set(part, {
        cpuMicros: sum.cpuMicros + cpuMicros,
        writtenBytes: sum.writtenBytes + writtenBytes,
        peakBytes: Math.max(sum.peakBytes, peakBytes),
      });
    }
    return parts;
  }

  /** The process with the highest peak memory since the last call, and its role. */
  peakSinceLast(): { readonly part: string; readonly bytes: number } {
    this.poll();
    let peak = { part: "", bytes: 0 };
    for (const [pid, seen] of this.seen) {
      if (seen.lateBytes > peak.bytes) peak = { part: seen.part, bytes: seen.lateBytes };
      this.seen.set(pid, { ...seen, lateBytes: 0 });
      try {
        writeFileSync(`/proc/${pid}/clear_refs`, RESET_PEAK);
      } catch {
        // The process has exited, or peaks cannot be reset here and so cover the whole run.
      }
    }
    return peak;
  }

  private poll(): void {
    const children = childrenByParent();
    const pids = [this.root];
    for (const pid of pids) {
      pids.push(...(children.get(pid) ?? []));
      const found = readProcess(pid);
      if (found === null) continue;
      this.seen.set(pid, {
        ...found,
        peakBytes: Math.max(found.peakBytes, this.seen.get(pid)?.peakBytes ?? 0),
      });
    }
  }
}

/** The CPU time of this process, the benchmark's client. */
export function ownCpuMicros(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

function childrenByParent(): Map<number, number[]> {
  const children = new Map<number, number[]>();
  for (const name of readdirSync("/proc")) {
    const pid = Number(name);
    const parent = Number.isNaN(pid) ? undefined : statFields(pid)?.[1];
    if (parent === undefined) continue;
    children.getOrInsert(Number(parent), []).push(pid);
  }
  return children;
}

/** The fields after the command name, which may contain spaces: state, ppid, … */
function statFields(pid: number): string[] | null {
  const stat = readText(pid, "stat");
  return stat === null ? null : stat.slice(stat.lastIndexOf(")") + 2).split(" ");
}

function readProcess(pid: number): Seen | null {
  const fields = statFields(pid);
  const words = readText(pid, "cmdline");
  const status = readText(pid, "status");
  if (fields === null || words === null || words === "" || status === null) return null; // the process has just exited
  const peakBytes = numberAfter(status, "VmHWM:") * 1_024;
  return {
    part: partOf(words.split("\0")),
    cpuMicros: (Number(fields[11]) + Number(fields[12])) * TICK_MICROS,
    // `write_bytes` counts a whole large folio for each page written: nearly twice what a disk gets.
    writtenBytes: numberAfter(readText(pid, "io") ?? "", "wchar:"),
    peakBytes,
    lateBytes: peakBytes,
  };
}

/** A process's role: `node.a`, `up`, a merge step such as `queue`, or `loop` for `merge run`. */
function partOf(words: readonly string[]): string {
  const at = words.findIndex((word) => word === "node" || word === "merge" || word === "up");
  const behind = (flag: string): string => basename(words[words.indexOf(flag) + 1] ?? "");
  const step = words[at + 1] ?? "";
  if (words[at] === "node") return `node.${behind("--dir")}`;
  if (words[at] !== "merge") return words[at] ?? "other";

  return step === "run" ? "loop" : step;
}

function numberAfter(text: string, label: string): number {
  const at = text.indexOf(label);
  return at < 0 ? 0 : Number.parseInt(text.slice(at + label.length), 10);
}

/** Reads a file below /proc/PID. Returns null if the process has exited. */
const readText = (pid: number, file: string): string | null =>
  readTextOrNull(`/proc/${pid}/${file}`);
