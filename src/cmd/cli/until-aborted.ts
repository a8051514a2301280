/**
 * Stop conditions for long-running commands: a signal, or the exit of a parent that holds stdin.
 * Both are promises of null, to be raced against work that has a non-null result. Neither stops
 * anything itself.
 */

/** Resolves to null on abort. */
export const whenAborted = (signal: AbortSignal): Promise<null> =>
  new Promise((end) => {
    if (signal.aborted) end(null);
    signal.addEventListener("abort", () => end(null), { once: true });
  });

/**
 * Resolves to null when stdin ends, which means that our parent is gone or wants us to stop.
 * `process.stdin.pause()` lets the process exit earlier.
 */
export const whenStdinEnds = (): Promise<null> =>
  new Promise((end) => {
    const over = (): void => end(null);
    process.stdin.once("end", over).once("close", over).once("error", over).resume();
  });

/** The work's result, or null if the signal aborts first. The work is then abandoned. */
export async function raceAbort<T>(work: Promise<T>, signal: AbortSignal): Promise<T | null> {
  const stopRequested = Promise.withResolvers<null>();
  const end = (): void => stopRequested.resolve(null);
  signal.addEventListener("abort", end, { once: true });
  if (signal.aborted) end();
  try {
    return await Promise.race([work, stopRequested.promise]);
  } finally {
    signal.removeEventListener("abort", end); // a watch calls this many times
  }
}

/** Awaits work that has no side effects. Returns null instead of throwing if it fails after `signal` has aborted. */
export async function nullIfAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | null> {
  try {
    return await work;
  } catch (error) {
    if (!signal.aborted) throw error;
    return null;
  }
}
