/** What each file of tests costs. The slowest start first, so that no worker is left alone with one at the end. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import type { Outcome } from "./run-file.ts";
import { kindOf } from "./tiers.ts";

const TIMES_FILE = "fixtures/test-times.txt";
const HEADER =
  "# The seconds and the CPU seconds of each file of tests and each check, on two cores.\n" +
  "# `npm test -- --record-times` writes the lines of the files that it runs.\n";
const SHOWN_COUNT = 10;

export type Times = ReadonlyMap<string, Pick<Outcome, "seconds" | "cpuSeconds">>;

export function recordedTimes(): Times {
  const text = existsSync(TIMES_FILE) ? readFileSync(TIMES_FILE, "utf8") : "";
  const lines = Array.from(text.matchAll(/^ *([\d.]+) +([\d.]+) (\S.*)$/gm));
  return new Map(
    lines.map(([, seconds, cpuSeconds, file = ""]) => [
      file,
      { seconds: Number(seconds), cpuSeconds: Number(cpuSeconds) },
    ]),
  );
}

/** A drill does more in the campaign tier, so that time has a line of its own, as `FILE@campaign`. */
export function timesOfTier(times: Times, tier: string): Times {
  const nameOf = (file: string): string =>
    tier === "campaign" && kindOf(file) === "drill" ? `${file}@${tier}` : file;
  return new Map([...times].map(([file, time]) => [nameOf(file), time]));
}

export function recordTimes(times: Times): void {
  const isGone = (name: string): boolean =>
    name.startsWith("test/") && !existsSync(name.split("@")[0]!);
  const files = [...new Map([...recordedTimes(), ...times])].filter(([name]) => !isGone(name));
  writeFileSync(TIMES_FILE, HEADER + linesOf(new Map(files)).join(""));
}

export function costText(times: Times): string {
  const total = [...times.values()].reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0);
  const lines = linesOf(times).slice(0, SHOWN_COUNT).join("");
  return `${Math.round(total)} s of CPU time in all. The most costly, in seconds and CPU seconds:\n${lines}`;
}

/** The most costly comes first. */
function linesOf(times: Times): string[] {
  const column = (seconds: number): string => seconds.toFixed(1).padStart(6);
  return [...times]
    .sort(([, a], [, b]) => b.cpuSeconds - a.cpuSeconds)
    .map(([file, { seconds, cpuSeconds }]) => `${column(seconds)} ${column(cpuSeconds)} ${file}\n`);
}

/** Sorts files by their recorded time. A slow file without one may take minutes, so it must not start last. */
export function slowestFirst(files: readonly string[], recorded: Times): string[] {
  const secondsOf = (file: string): number =>
    recorded.get(file)?.seconds ?? (kindOf(file) === "" ? 0 : Number.MAX_SAFE_INTEGER);
  return files.toSorted((a, b) => secondsOf(b) - secondsOf(a));
}
