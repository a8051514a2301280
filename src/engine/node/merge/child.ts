/**
 * Runs the merge loop (`cairn merge run`) as a child of the primary's daemon, and restarts it if it
 * dies. The child exits when its stdin closes, which also happens if the daemon is killed, so a
 * loop never outlives its node.
 */
import type { NodeId } from "../../base/ids.ts";
import { describeFailure } from "../driver.ts";
import { nodeEnvironment, selfCommand, tellChild } from "../os/self.ts";

const RESTART_FIRST_MS = 200;
const RESTART_MAX_MS = 10_000;
/** A loop that ran this long was healthy: the next restart is quick again. */
const HEALTHY_MS = 30_000;
/**
 * Running steps must end within this time, or their process is killed. They resume from their
 * files.
 */
const CLOSE_MS = 5_000;

export type MergeChild = {
  /** Hints that this storage node has new entries. Dropped if no loop is running. */
  ready(storage: NodeId): void;
  close(): Promise<void>;
};
type Child = Bun.Subprocess<"pipe", "ignore", "inherit">;

export function startMergeChild(dir: string, note: (text: string) => void): MergeChild {
  const stop = Promise.withResolvers<void>();
  let stopping = false;
  let current: Child | null = null;
  const running = keepRunning(dir, note, {
    promise: stop.promise,
    isSet: () => stopping,
    started: (child) => {
      current = child;
    },
  });
  return {
    ready: (storage) => {
      if (!stopping && current !== null) void tellChild(current, `ready ${storage}`);
    },
    close: () => {
      stopping = true;
      stop.resolve();
      return running;
    },
  };
}

type Stop = { readonly promise: Promise<void>; isSet(): boolean; started(child: Child): void };

async function keepRunning(dir: string, note: (text: string) => void, stop: Stop): Promise<void> {
  for (
    let waitMs = RESTART_FIRST_MS;
    !stop.isSet();
    waitMs = Math.min(waitMs * 2, RESTART_MAX_MS)
  ) {
    const startedMs = performance.now();
    try {
      await runOnce(dir, note, stop);
    } catch (error) {
      note(`the merge loop could not be started: ${describeFailure(error).detail}`);
    }
    if (stop.isSet()) return;
    if (performance.now() - startedMs > HEALTHY_MS) waitMs = RESTART_FIRST_MS;
    await Promise.race([stop.promise, Bun.sleep(waitMs)]);
  }
}

async function runOnce(dir: string, note: (text: string) => void, stop: Stop): Promise<void> {
  const words = selfCommand("merge", "run", "--dir", dir, "--stdin");
  const child = Bun.spawn(words, {
    stdin: "pipe",
    stdout: "ignore",
    stderr: "inherit",
    env: nodeEnvironment(),
  });
  stop.started(child);
  await Promise.race([stop.promise, child.exited]);
  if (!stop.isSet())
    return note(`the merge loop exited with ${child.exitCode ?? child.signalCode}; restarting it`);
  await child.stdin.end();
  const killer = setTimeout(() => child.kill("SIGKILL"), CLOSE_MS);
  await child.exited;
  clearTimeout(killer);
}
