/**
 * Repeats a request whose command the leader refused because a row changed after the gateway had read
 * it. That is no error of the client: the next attempt judges the request by the new rows.
 */
import type { Task } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { S3Call } from "../call.ts";

const RETRY_MS = 5_000;
const RACE = "ConditionalRequestConflict";

/** Retries `attempt` after each race. If the rows keep changing, it throws SlowDown, which clients retry. */
export function* retryOnRace<T>(call: S3Call, message: string, attempt: () => Task<T>): Task<T> {
  const { deps } = call.services.table;
  const untilMs = deps.monotonicMs() + RETRY_MS;
  while (deps.monotonicMs() < untilMs) {
    try {
      return yield* attempt();
    } catch (error) {
      if (!(error instanceof S3Error) || error.code !== RACE) throw error;
    }
    yield* readBarrier(deps);
  }
  throw new S3Error("SlowDown", message);
}

/** Returns an error handler that treats this code from the leader as a race to retry. */
export const rethrowAsRace =
  (code: S3Error["code"]) =>
  (error: unknown): never => {
    throw error instanceof S3Error && error.code === code ? new S3Error(RACE) : error;
  };
