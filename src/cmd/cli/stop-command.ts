/**
 * Stops a shell command started for the user (`up --run`, `bench --beside`), together with
 * everything that it started, since a signalled shell leaves its children running. Whatever
 * survives SIGTERM is killed later, even if the shell has exited.
 */
import { readFileSync } from "node:fs";

/** A command that does not end on SIGTERM is killed after this. */
const STOP_MS = 5_000;
const LOOK_EVERY_MS = 25;

/** Resolves when none of them runs any more, as far as the system tells. */
export async function stopCommand(child: Bun.Subprocess): Promise<void> {
  const told = withChildren(child.pid).map((pid) => ({ pid, start: startOf(pid) }));
  const left = (): number[] =>
    told.flatMap(({ pid, start }) => (start !== null && startOf(pid) === start ? [pid] : []));
  for (const { pid } of told) signal(pid, "SIGTERM");
  const killer = setTimeout(() => child.kill("SIGKILL"), STOP_MS); // also where the system tells nothing
  for (
    const untilMs = performance.now() + STOP_MS;
    left().length > 0 && performance.now() < untilMs;
  )
    await Bun.sleep(LOOK_EVERY_MS);
  for (const pid of left().flatMap(withChildren)) signal(pid, "SIGKILL");
  await child.exited;
  clearTimeout(killer);
}

/** A process and all that it started, itself first. */
function withChildren(pid: number): number[] {
  try {
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").match(/\d+/g) ?? [];
    return [pid, ...children.flatMap((child) => withChildren(Number(child)))];
  } catch {
    return [pid]; // it ended, or this system does not tell
  }
}

/** When a process began, which tells it from a later one of the same number; null where it ended, be it that nobody has asked how yet. */
function startOf(pid: number): string | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" "); // the name before it may hold blanks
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
