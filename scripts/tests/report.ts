/** What the test command prints about one file or check. */
import type { Outcome } from "./run-file.ts";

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
