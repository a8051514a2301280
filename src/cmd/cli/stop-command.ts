/**
 * Stops a shell command started for the user (`up --run`, `lock`, `bench --beside`), together with
 * everything that it started, since a signalled shell leaves its children running. Whatever
 * survives SIGTERM is killed later, even if the shell has exited.
 */
import { readFileSync } from "node:fs";

/** A command that does not exit on SIGTERM is killed after this time. */
const STOP_MS = 5_000;
const LOOK_EVERY_MS = 25;

/** Resolves when the command and its descendants have exited, as far as the system shows. */
export async function stopCommand(child: Bun.Subprocess, withinMs = STOP_MS): Promise<void> {
  const told = withChildren(child.pid).map((pid) => ({ pid, start: startOf(pid) }));
  const left = (): number[] =>
    told.flatMap(({ pid, start }) => (start !== null && startOf(pid) === start ? [pid] : []));
  for (const { pid } of told) signal(pid, "SIGTERM");
  const killer = setTimeout(() => child.kill("SIGKILL"), withinMs); // also works without /proc
  for (
    const untilMs = performance.now() + withinMs;
    left().length > 0 && performance.now() < untilMs;
  )
    await Bun.sleep(LOOK_EVERY_MS);
  for (const pid of left().flatMap(withChildren)) signal(pid, "SIGKILL");
  await child.exited;
  clearTimeout(killer);
}

/** A process followed by all its descendants. */
function withChildren(pid: number): number[] {
  try {
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").match(/\d+/g) ?? [];
    return [pid, ...children.flatMap((child) => withChildren(Number(child)))];
  } catch {
    return [pid]; // it has exited, or there is no /proc
  }
}

/**
 * A process's start time, which distinguishes it from a later one with the same pid. Null if it has
 * exited or is a zombie.
 */
function startOf(pid: number): string | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    // The command name before it may contain spaces.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return fields[0] === "Z" ? null : (fields[19] ?? null);
  } catch {
    return null;
  }
}

function signal(pid: number, name: "SIGTERM" | "SIGKILL"): void {
  try {
    process.kill(pid, name);
  } catch {} // it ended meanwhile
}
