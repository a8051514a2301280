/**
 * REPL history: one line per entry, newest last, in the user's state directory. Read and write
 * errors are ignored, since they must never keep the REPL from starting or exiting.
 */
import { mkdir, writeFile } from "node:fs/promises";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { readText, SCENARIO_LIMIT } from "../engine/node/os/read-whole.ts";

/** Older lines are forgotten. */
export const HISTORY_COUNT_MAX = 1_000;

/** `$XDG_STATE_HOME/cairn/repl-history`, by default below `~/.local/state`. */
export function historyFile(env: Readonly<Record<string, string | undefined>>): string {
  return join(env["XDG_STATE_HOME"] || join(homedir(), ".local", "state"), "cairn", "repl-history");
}

/** Newest first, as readline wants it. */
export async function readHistory(file: string): Promise<string[]> {
  const text = await readText(file, SCENARIO_LIMIT).catch(() => "");
  const lines = text.split("\n").filter((line) => line !== "");
  return lines.slice(-HISTORY_COUNT_MAX).reverse();
}

export async function writeHistory(file: string, newestFirst: readonly string[]): Promise<void> {
  const text = newestFirst
    .slice(0, HISTORY_COUNT_MAX)
    .reverse()
    .map((line) => `${line}\n`)
    .join("");
  await mkdir(dirname(file), { recursive: true, mode: 0o700 })
    .then(() => writeFile(file, text, { mode: 0o600 }))
    .catch(() => {});
}
