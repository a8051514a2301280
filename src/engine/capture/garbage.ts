/**
 * Reading a capture is one long step, in which the runtime would let gigabytes of garbage pile up.
 */

const STEPS_PER_COLLECTION = 24;

let stepCount = 0;

/** Called after work that leaves a few megabytes of garbage. */
export function collectPeriodically(): void {
  if (++stepCount % STEPS_PER_COLLECTION === 0) Bun.gc(true);
}
