/** What the test command prints about each file or check, and at its end. */
import type { Counts, Outcome } from "./run-file.ts";

const PASSED_LINE = /^\(pass\) /;
/** A test that passes can still say something, in a line that begins with `note:`. */
const NOTABLE_LINE = /^(\((skip|todo)\)|note:) /;

/** One line with the result and the cost, followed by the lines of the output that matter. */
export function reportText(name: string, outcome: Outcome, isVerbose: boolean): string {
  const { passed, failed, skipped, seconds, cpuSeconds, output } = outcome;
  const counts = [
    `${passed} passed`,
    ...(failed > 0 ? [`${failed} failed`] : []),
    ...(skipped > 0 ? [`${skipped} skipped`] : []),
  ];
  const cost = `${seconds.toFixed(1).padStart(6)} s ${cpuSeconds.toFixed(1).padStart(6)} s CPU`;
  const headline = `${failed > 0 ? "FAIL" : "ok  "}${cost}  ${name}: ${counts.join(", ")}`;
  const isShown = (line: string): boolean =>
    isVerbose || (failed > 0 ? !PASSED_LINE.test(line) : NOTABLE_LINE.test(line));
  return `${[headline, ...output.trimEnd().split("\n").filter(isShown)].join("\n")}\n`;
}

type Outcomes = ReadonlyMap<string, Outcome>;

export function totalOf(outcomes: Outcomes): Counts {
  const total: Counts = { passed: 0, failed: 0, skipped: 0 };
  for (const outcome of outcomes.values())
    for (const count of ["passed", "failed", "skipped"] as const) total[count] += outcome[count];
  return total;
}

/** What a run repeats at its end: that tests were skipped, and each failure. */
export function failuresText(outcomes: Outcomes): string {
  const { skipped } = totalOf(outcomes);
  const failures = [...outcomes.values()].flatMap((outcome) => outcome.failures);
  const skips = `\n${skipped} tests were SKIPPED: the lines marked (skip) say which, and what is missing\n`;
  const repeated = `\nWhat failed:\n\n${failures.join("\n\n")}\n\n`;
  return (skipped > 0 ? skips : "") + (failures.length > 0 ? repeated : "");
}

/** The last line of a run. */
export const countsText = ({ passed, failed, skipped }: Counts): string =>
  `${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ""}\n`;
