/**
 * A sleep that an abort signal cuts short, for use between the rounds of a loop. It never rejects:
 * the loop checks the signal itself.
 */
import { setTimeout } from "node:timers/promises";

export const pause = (forMs: number, signal: AbortSignal): Promise<void> =>
  forMs > 0 && !signal.aborted
    ? setTimeout(forMs, undefined, { signal }).catch(() => {})
    : Promise.resolve();
