/**
 * The timeouts of elections (docs/design/progress.md). They are short on fast disks and links. They
 * grow with this member's fsync latency, and with each round that timed out while its replies were in
 * flight. A member that is merely alone does not back off.
 */
import { adaptiveTimeout, backedOffMs, decayedPeakMs } from "../base/progress.ts";
import type { PaxosState, StepContext } from "./state.ts";

/** Returns when the oldest vote write in flight was issued, or null. */
export const voteWriteSinceMs = ({ writing }: PaxosState): number | null =>
  writing.values().find(({ purpose }) => purpose.kind === "vote")?.sinceMs ?? null;

/** Returns the timeout of an election step. `floorMs` is the timeout on fast disks and links. */
export function roundTimeoutMs({ state, monotonicMs }: StepContext, floorMs: number): number {
  const flushMs = Math.max(
    decayedPeakMs(state.pacing.flushTime, monotonicMs),
    monotonicMs - (voteWriteSinceMs(state) ?? monotonicMs),
  );
  return Math.max(
    backedOffMs(floorMs, state.pacing.lateRounds.count),
    adaptiveTimeout(floorMs, flushMs),
  );
}

/** Whether slow disks or links have lengthened the election rounds. */
export function areRoundsLong(ctx: StepContext): boolean {
  const { electMs } = ctx.state.config.timing;
  return roundTimeoutMs(ctx, electMs) > electMs;
}

/** Whether this member's recent vote writes were slow enough to lengthen the election rounds. */
export function isDiskSlow({ state, monotonicMs }: StepContext): boolean {
  const { electMs } = state.config.timing;
  return adaptiveTimeout(electMs, decayedPeakMs(state.pacing.flushTime, monotonicMs)) > electMs;
}

/** Lengthens the timeouts, because a message of the election in `epoch` arrived after it had timed out. */
export function backOff(state: PaxosState, epoch: number): void {
  const { phase } = state;
  const { lateRounds } = state.pacing;
  if (phase === "leading" || phase === "following" || epoch <= lateRounds.epoch) return;
  state.pacing.lateRounds = { count: lateRounds.count + 1, epoch };
}

/** A leader is known, so the next election begins with short timeouts. */
export function resetBackoff(state: PaxosState): void {
  state.pacing.lateRounds = { count: 0, epoch: state.votes.epoch };
}
