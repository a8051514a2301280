/**
 * Waiting that a signal cuts short: what loops that run until they are told to stop do between two rounds. It never rejects:
 * the loop looks at the signal itself.
 */
import { setTimeout } from "node:timers/promises";

export const pause = (forMs: number, signal: AbortSignal): Promise<void> =>
  forMs > 0 && !signal.aborted
    ? setTimeout(forMs, undefined, { signal }).catch(() => {})
    : Promise.resolve();
