/**
 * Stop conditions for long-running commands: a signal, or the exit of a parent that holds stdin.
 * Both are promises of null, to be raced against work that has a non-null result. Neither stops
 * anything itself.
 */

/** Null, once it is aborted. */
export const aborted = (signal: AbortSignal): Promise<null> =>
  new Promise((end) => {
    if (signal.aborted) end(null);
    signal.addEventListener("abort", () => end(null), { once: true });
  });

/** Null, when whoever started us is gone or wants us to stop. `process.stdin.pause()` lets the process end before that. */
export const inputEnd = (): Promise<null> =>
  new Promise((end) => {
    const over = (): void => end(null);
    process.stdin.once("end", over).once("close", over).once("error", over).resume();
  });

/** What the work has to say, or null where the signal comes first: then nobody waits for it any more. */
export async function untilTold<T>(work: Promise<T>, signal: AbortSignal): Promise<T | null> {
  const told = Promise.withResolvers<null>();
  const end = (): void => told.resolve(null);
  signal.addEventListener("abort", end, { once: true });
  if (signal.aborted) end();
  try {
    return await Promise.race([work, told.promise]);
  } finally {
    signal.removeEventListener("abort", end); // a watch comes by here many times
  }
}

/** Work that leaves nothing behind: what breaks off since it was told to stop is no error, and the signal is the exit status. Null then. */
export async function unlessTold<T>(work: Promise<T>, signal: AbortSignal): Promise<T | null> {
  try {
    return await work;
  } catch (error) {
    if (!signal.aborted) throw error;
    return null;
  }
}
