/**
 * REPL history: one line per entry, newest last, in the user's state directory. A line is appended
 * before it runs, so a hang-up loses none, and several prompts can share the file. Read and write
 * errors are ignored, since they must never keep the REPL from working.
 */

import { appendFileSync, mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { readText, SCENARIO_LIMIT } from "../engine/os/read-whole.ts";
import { replaceFile } from "../engine/os/replace-file.ts";
import { stateFolder } from "../engine/os/state-folder.ts";

/** The number of REPL history lines that are kept. */
export const HISTORY_COUNT_MAX = 1_000;
/** A longer line is not saved, which keeps the file small enough to read. */
const LINE_LENGTH_MAX = 4_096;

/**
 * The history file's path. The live prompt has its own, so that the up arrow never replays an
 * experiment on real data.
 */
export function historyFile(isLive: boolean): string {
  return join(stateFolder(), isLive ? "live-history" : "repl-history");
}

/** Reads the history, newest line first as readline expects, and trims the file if it has grown long. */
export async function openHistory(file: string): Promise<string[]> {
  const text = await readText(file, SCENARIO_LIMIT).catch(() => "");
  const lines = text.split("\n").filter((line) => line !== "");
  const kept = [...new Set(lines.toReversed())].slice(0, HISTORY_COUNT_MAX);
  if (lines.length > 2 * HISTORY_COUNT_MAX)
    await replaceFile(file, `${kept.toReversed().join("\n")}\n`, 0o600).catch(() => {});
  return kept;
}

export function appendHistory(file: string, line: string): void {
  if (line.length > LINE_LENGTH_MAX) return;
  try {
    mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
    appendFileSync(file, `${line}\n`, { mode: 0o600 });
  } catch {
    // The home directory may be read-only or full.
  }
}
