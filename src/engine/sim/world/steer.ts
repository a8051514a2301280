/**
 * Runs a world until it is idle, for a duration, or until a condition holds. Every loop is bounded
 * and returns why it ended.
 */
import type { AnyWorld } from "./any-world.ts";

/** Any run of the simulator stops after this many events, since something is evidently looping. */
const RUN_EVENTS_MAX = 1_000_000;
/** Virtual time that a run without a limit may take. */
const RUN_MS_MAX = 10 * 60_000;

export type RunEnd = "quiet" | "met" | "time" | "bound";

/** Runs everything that is due right now. */
export const runNow = (world: AnyWorld): RunEnd => runFor(world, 0);

/** Runs until only periodic timers are left, or the condition holds. */
export function runUntil(world: AnyWorld, met: () => boolean = () => false): RunEnd {
  if (met()) return "met";
  let isMet = false;
  const endMs = world.nowMs + RUN_MS_MAX;
  const end = runWhile(world, () => {
    isMet = met();
    return !isMet && !world.idle && (world.nextMs() ?? endMs) < endMs;
  });
  return isMet ? "met" : end === "quiet" && !world.idle ? "bound" : end;
}

/** Runs for `ms` of virtual time and moves the clock to the end of it, unless `met` holds earlier. */
export function runFor(world: AnyWorld, ms: number, met: () => boolean = () => false): RunEnd {
  const endMs = world.nowMs + ms;
  let isMet = false;
  const end = runWhile(world, () => {
    isMet = met();
    return !isMet && (world.nextMs() ?? Number.POSITIVE_INFINITY) <= endMs;
  });
  if (isMet) return "met";
  // A fault between two events may have let more time pass.
  if (end === "quiet") world.advanceTo(Math.max(endMs, world.nowMs));
  return end === "quiet" ? "time" : end;
}

export function runWhile(world: AnyWorld, goesOn: () => boolean): RunEnd {
  for (let count = 0; goesOn(); count++) {
    if (count === RUN_EVENTS_MAX) return "bound";
    if (!world.step()) return "quiet";
  }
  return "quiet";
}
