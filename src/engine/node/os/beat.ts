/**
 * One timer for the periodic work of a thread. Waking a thread costs more than most of that work, and
 * separate timers would drift apart.
 */

export const BEAT_MS = 250;

type Repeated = { readonly beats: number; readonly work: () => void };

const repeated = new Set<Repeated>();
let timer: Timer | undefined;
let beatCount = 0;

function beat(): void {
  beatCount++;
  for (const each of [...repeated])
    if (beatCount % each.beats === 0 && repeated.has(each)) each.work();
}

/**
 * Runs `work` periodically, and returns a function that stops it. If the period is a multiple of
 * `BEAT_MS`, the first run may come early. The timer does not keep the process alive.
 */
export function repeatEvery(periodMs: number, work: () => void): () => void {
  if (periodMs % BEAT_MS !== 0) {
    const own = setInterval(work, periodMs).unref();
    return () => clearInterval(own);
  }
  const each = { beats: periodMs / BEAT_MS, work };
  repeated.add(each);
  timer ??= setInterval(beat, BEAT_MS).unref();
  return () => {
    if (!repeated.delete(each) || repeated.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  };
}

/** Waits for the next tick of this period, or until the signal aborts. The promise never rejects. */
export function nextBeat(periodMs: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = (): void => {
      stop();
      signal.removeEventListener("abort", end);
      resolve();
    };
    const stop = repeatEvery(periodMs, end);
    signal.addEventListener("abort", end);
  });
}
