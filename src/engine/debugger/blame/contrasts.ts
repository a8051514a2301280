/**
 * What `why` and each `explain` compare between a session and its replay without a fault.
 */

import type { TracedEvent } from "../../sim/world/causes.ts";
import { routineNounOf, shapeOf } from "../../sim/world/fold.ts";
import { printCalls, type VerbCall } from "../grammar/grammar.ts";
import { isPeriodic } from "../verbs/cause-of.ts";
import type { Contrast } from "./blame.ts";
import type { RequestOutcome, Rerun } from "./rerun.ts";

/** A request is late if it takes this much longer, and also half as long again. */
const LATE_MS_MIN = 10;
/** Matches durations, ages, the numbers of listed events and the version of a read, which nearly any fault shifts. */
const TIMING = /read at \d+|^\d+ +\d+ms|, after \d+ ms| \(\d+ s old\)|\b[\d.]+ ?m?s\b/g;

/** The lines of `other` that `actual` lacks, or else what `other` lacks. */
function lineDifferences(actual: readonly string[], other: readonly string[]): string[] {
  const onlyIn = (lines: readonly string[], rest: readonly string[]): string[] => {
    const known = new Set(rest.map((line) => line.replace(TIMING, "")));
    return lines.filter((line) => !known.has(line.replace(TIMING, "")));
  };
  const added = onlyIn(other, actual);
  return added.length > 0
    ? added
    : onlyIn(actual, other).map((line) => `the answer lacks "${line}"`);
}

function requestDifferences(actual: RequestOutcome, other: RequestOutcome): string[] {
  const linesOf = ({ command, lines, openCount }: RequestOutcome): string[] =>
    openCount > 0 ? [`\`${command}\` has no answer yet`] : lines;
  const differences = lineDifferences(linesOf(actual), linesOf(other));
  const isLate = actual.tookMs - other.tookMs >= Math.max(LATE_MS_MIN, other.tookMs / 2);
  return differences.length === 0 && isLate
    ? [`\`${actual.command}\` takes ${other.tookMs} ms, not ${actual.tookMs} ms`]
    : differences;
}

/** Whether the command with this index has an event like this one. It may have, if its events are forgotten. */
function hasLike({ stage, ends }: Rerun, at: number, { text }: TracedEvent): boolean {
  const { causes } = stage.sim.world.trace;
  const shape = shapeOf(text);
  for (let number = (ends[at - 1] ?? 0) + 1; number <= (ends[at] ?? 0); number++) {
    const event = causes.at(number);
    if (event === null || shapeOf(event.text) === shape) return true;
  }
  return false;
}

/**
 * Compares the request of the event's command, and those that ended at the event. If they are the same,
 * it looks for the event itself. With `isLatest`, every request counts that was open during the last command.
 */
export const eventContrast =
  (event: TracedEvent, isLatest: boolean): Contrast =>
  (actual, other) => {
    const own = actual.ends.findIndex((end) => end >= event.number);
    const isMeant = (at: number, { openCount, endedAt }: RequestOutcome): boolean =>
      isLatest
        ? openCount > 0 || endedAt > (actual.ends.at(-2) ?? 0) || at === actual.ends.length - 1
        : at === own || endedAt === event.number;
    const differences = [...actual.requests].reverse().flatMap(([at, outcome]) => {
      const changed = other.requests.get(at);
      return changed !== undefined && isMeant(at, outcome)
        ? requestDifferences(outcome, changed)
        : [];
    });
    const isCommand = actual.ends[own - 1] === event.number - 1;
    const isRoutine = isPeriodic(event) || routineNounOf(event.text) !== null;
    // An answer is judged by its request alone, since it may come during another command.
    if (differences.length > 0 || own < 1 || isCommand || isRoutine || event.kind === "answer")
      return differences;
    const command = printCalls(actual.commands.slice(own, own + 1));
    return hasLike(other, own, event)
      ? []
      : [`\`${command}\` does not lead to event ${event.number}, or to one like it`];
  };

/** Compares what a verb says about the present state, and gives the first line that differs. */
export const answerContrast =
  (call: VerbCall): Contrast =>
  (actual, other) => {
    const [now, without] = [actual.stage.look(call), other.stage.look(call)];
    const isRefusedAlike = now.code !== null && now.code === without.code;
    return isRefusedAlike ? [] : lineDifferences(now.lines, without.lines).slice(0, 1);
  };
