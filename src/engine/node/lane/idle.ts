/**
 * Releases the memory of an idle lane (worker thread). The runtime collects a worker's garbage, but
 * drops compiled code only on an idle main thread, and that code is about half of a lane's heap.
 */

/** A worker counts as idle if it has used less than this share of a core since the last check. */
const RESTING_SHARE = 0.02;
/** The interval between idle checks. It is long, because code must be recompiled after the heap is shrunk. */
export const IDLE_CHECK_MS = 300_000;

export type IdleDeps = { cpuMs(): number; shrink(): void };

export const REAL_IDLE_DEPS: IdleDeps = {
  cpuMs() {
    const { user, system } = process.threadCpuUsage();
    return (user + system) / 1_000;
  },
  shrink: () => Bun.shrink(),
};

/** Returns the check to run every `IDLE_CHECK_MS`. It shrinks the heap once after each busy period. */
export function idleHeapShrinker(deps: IdleDeps): () => void {
  let lookedMs = 0;
  let hasWorked = true;
  return () => {
    const cpuMs = deps.cpuMs();
    const isResting = cpuMs - lookedMs < RESTING_SHARE * IDLE_CHECK_MS;
    if (isResting && hasWorked) deps.shrink();
    hasWorked = !isResting;
    lookedMs = cpuMs;
  };
}
