/**
 * The daemon's checks of its store: a full check at the start after a failed write, and the scrub
 * that runs in the background.
 */

import type { EventLog } from "../events/event-log.ts";
import type { Disk } from "../store/disk.ts";
import { recheck, scrub } from "../store/recheck.ts";

/**
 * How often a slow start reports progress: well within the time that `cairn up` waits for output.
 */
const PROGRESS_EVERY_MS = 10_000;

/** This is slow for a large store, so it reports progress to whoever is waiting for the node. */
export async function recheckAtStart(dir: string, disk: Disk, events: EventLog): Promise<void> {
  let rows = 0;
  const timer = setInterval(
    () => events.note(`checking every row after a failed write or a damaged row: ${rows} so far`),
    PROGRESS_EVERY_MS,
  );
  try {
    const checked = await recheck(dir, disk, (count) => {
      rows = count;
    });
    if (checked !== null)
      events.note(
        `checked ${checked} rows after a failed write or a damaged row: every checksum is right`,
      );
  } finally {
    clearInterval(timer);
  }
}

export type ScrubHooks = {
  mark(name: string, text: string): void;
  fail(error: unknown): void;
};

/** Returns the function that stops the scrub. */
export function startScrub(dir: string, disk: Disk, hooks: ScrubHooks): () => void {
  const stop = new AbortController();
  scrub(dir, disk, stop.signal, (rows) => hooks.mark("store.read-whole", `${rows} rows`)).catch(
    hooks.fail,
  );
  return () => stop.abort();
}
