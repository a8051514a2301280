/** Waits for what another process or a socket is about to do. Every test that polls does it here. */

/** Whatever comes at all comes by then, also on a machine that is several times slower and busy. */
const GIVE_UP_MS = 30_000;
const PAUSE_MS_MAX = 25;

/** Asks until the answer is the one wanted. Fails with the last answer when the time is over. */
export async function eventually<T>(
  ask: () => Promise<T> | T,
  isWanted: (value: T) => boolean,
  withinMs = GIVE_UP_MS,
  describe: (value: T) => string = (value) => `still ${JSON.stringify(value)}`,
): Promise<T> {
  const startMs = performance.now();
  for (;;) {
    const value = await ask();
    if (isWanted(value)) return value;
    const waitedMs = performance.now() - startMs;
    if (waitedMs > withinMs) throw new Error(`after ${withinMs} ms ${describe(value)}`);
    await Bun.sleep(Math.min(PAUSE_MS_MAX, 2 + waitedMs / 10));
  }
}

/** `what` goes into the failure: the thing that was expected, or what is there instead. */
export async function until(
  holds: () => boolean,
  what: string | (() => string) = String(holds),
): Promise<void> {
  const describe = (): string => `still waiting: ${typeof what === "string" ? what : what()}`;
  await eventually(holds, (isTrue) => isTrue, GIVE_UP_MS, describe);
}
