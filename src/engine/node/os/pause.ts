/**
 * A sleep that an abort signal cuts short, for use between the rounds of a loop. It never rejects:
 * the loop checks the signal itself.
 */
import { setTimeout } from "node:timers/promises";

export const pause = (forMs: number, signal: AbortSignal): Promise<void> =>
  forMs > 0 && !signal.aborted
    ? setTimeout(forMs, undefined, { signal }).catch(() => {})
    : Promise.resolve();

/** Starts a deadline. The result gives the time that is left, and at least 1 ms, for use as a timeout. */
export function countdown(withinMs: number): () => number {
  const untilMs = performance.now() + withinMs;
  return () => Math.max(1, Math.ceil(untilMs - performance.now()));
}
