/**
 * Finds by experiment which faults of a session have changed the thing that `why` or an `explain` is
 * asked about: it replays the session without each of them, and compares.
 */
import { EngineError } from "../../base/errors.ts";
import { pluralized } from "../../base/text.ts";
import { reportError } from "../../sim/world/error-line.ts";
import type { History, SessionSim } from "../verbs/session-access.ts";
import { type Fault, faultsIn } from "./faults.ts";
import { type Rerun, rerun } from "./rerun.ts";

/** Describes how the thing differs in a run without some faults. It is empty if the thing is the same. */
export type Contrast = (actual: Rerun, other: Rerun) => string[];

/** Only the latest faults are tried: at most this many, and fewer if their replays would take more steps. */
const FAULTS_MAX = 16;
const STEPS_MAX = 500_000;
const DIFFERENCES_SHOWN_MAX = 2;

/** Puts the faults that changed the thing before the answer about it, also if that is an error. */
export function withBlame(
  sim: SessionSim,
  contrast: Contrast,
  answer: () => readonly string[] | null,
): string[] | null {
  try {
    const lines = answer();
    return lines && [...blameLines(sim, contrast), ...lines];
  } catch (error) {
    if (!(error instanceof EngineError) || error.code === "PARSE") throw error;
    const blamed = blameLines(sim, contrast);
    if (blamed.length === 0) throw error;
    return [...blamed, reportError(sim.world, error.code, error.message)];
  }
}

function blameLines({ session: { history } }: SessionSim, contrast: Contrast): string[] {
  const faults = faultsIn(history?.commands() ?? []);
  if (history === null || faults.length === 0) return [];
  return experiment(history, faults, contrast) ?? ["interrupted before every fault was tried"];
}

/** Returns null if interrupted. */
function experiment(history: History, all: readonly Fault[], contrast: Contrast): string[] | null {
  const actual = rerun(history, [], null);
  if (actual === null) return null;
  const stepCount = actual.stepCounts.reduce((sum, count) => sum + count, 1);
  const faults = all.slice(-Math.min(FAULTS_MAX, Math.ceil(STEPS_MAX / stepCount)));
  const without = (omitted: readonly Fault[]): string[] | null => {
    const other = rerun(history, omitted, actual);
    return other && contrast(actual, other);
  };

  const lines: string[] = [];
  for (const fault of faults) {
    const differences = without([fault]);
    if (differences === null) return null;
    lines.push(...causeLines(actual, [fault], differences));
  }
  if (lines.length === 0 && faults.length > 1) {
    const joint = jointCause(faults, without);
    if (joint === null) return null;
    lines.push(...causeLines(actual, joint.faults, joint.differences));
  }
  const untried = all.length - faults.length;
  return untried === 0 ? lines : [...lines, `not tried: ${pluralized(untried, "earlier fault")}`];
}

/**
 * If two faults would each do the same harm, leaving out one changes nothing. This leaves out all,
 * and then puts back each that is not to blame. Returns null if interrupted.
 */
function jointCause(
  all: readonly Fault[],
  without: (omitted: readonly Fault[]) => string[] | null,
): { faults: readonly Fault[]; differences: string[] } | null {
  let [faults, differences] = [all, without(all)];
  for (const fault of all) {
    if (differences === null || differences.length === 0 || faults.length === 2) break;
    const others = faults.filter((each) => each !== fault);
    const remaining = without(others);
    if (remaining?.length !== 0) [faults, differences] = [others, remaining];
  }
  return differences && { faults, differences };
}

function causeLines({ ends }: Rerun, faults: readonly Fault[], differences: string[]): string[] {
  if (differences.length === 0) return [];
  const names = faults.map(({ at, name }) =>
    at === 0 ? name : `${name} (event ${(ends[at - 1] ?? 0) + 1})`,
  );
  return [
    `because of ${names.join(" and ")}; without ${faults.length === 1 ? "it" : "them"}:`,
    ...differences.slice(0, DIFFERENCES_SHOWN_MAX).map((line) => `  ${line}`),
  ];
}
