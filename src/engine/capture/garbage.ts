/**
 * Forces garbage collection while a capture is read. That never yields, so gigabytes would pile up.
 */

const STEPS_PER_COLLECTION = 24;

let stepCount = 0;

/** Forces a garbage collection every few calls. Call it after work that leaves a few megabytes of garbage. */
export function gcPeriodically(): void {
  if (++stepCount % STEPS_PER_COLLECTION === 0) Bun.gc(true);
}
