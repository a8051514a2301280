/**
 * Notices when files change. It polls, because a container's secrets are replaced by switching a link
 * to their folder, which no watch of a file reports.
 */
import { stat } from "node:fs/promises";
import { nextBeat } from "../os/beat.ts";

const POLL_MS = 1_000;

async function stateOf(paths: readonly string[]): Promise<string> {
  const all = await Promise.all(paths.map((path) => stat(path).catch(() => null)));
  return all
    .map((each) => each && `${each.ino} ${each.size} ${each.mtimeMs} ${each.ctimeMs}`)
    .join();
}

/**
 * Calls `changed` once the files have changed and then rested for one poll, since a certificate and its
 * key are written one after the other. Returns a function that stops watching.
 */
export async function watchFiles(
  paths: () => readonly string[],
  changed: () => Promise<void>,
): Promise<() => void> {
  const stop = new AbortController();
  let taken = await stateOf(paths());
  const poll = async (): Promise<void> => {
    for (let last = taken; ;) {
      await nextBeat(POLL_MS, stop.signal);
      const now = await stateOf(paths());
      if (stop.signal.aborted) return;
      if (now === last && now !== taken) {
        taken = now;
        await changed();
      }
      last = now;
    }
  };
  void poll();
  return () => stop.abort();
}
