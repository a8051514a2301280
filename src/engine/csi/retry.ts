/**
 * Repeats the work that a plugin does once after its start, since the cluster may be away at that time.
 */
import { toCsiError } from "./errors.ts";
import type { SupervisorDeps } from "./supervisor.ts";

const RETRY_MS = 5_000;

export type RetryDeps = Pick<SupervisorDeps, "sleep" | "logLine">;

/** Runs `work` until it succeeds, or `until` aborts. `job` completes the words "cannot yet". */
export async function retryUntilDone(
  { sleep, logLine }: RetryDeps,
  job: string,
  until: AbortSignal,
  work: () => Promise<void>,
): Promise<void> {
  while (!until.aborted) {
    try {
      return await work();
    } catch (error) {
      logLine(`cannot yet ${job}: ${toCsiError(error).message}`);
      await sleep(RETRY_MS, until);
    }
  }
}
