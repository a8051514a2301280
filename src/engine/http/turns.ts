/**
 * Waiting for a turn at costly work. A request whose client has left meanwhile is dropped, so clients
 * that time out and retry do not make the queue longer.
 */
import { EngineError } from "../base/errors.ts";
import type { Semaphore } from "../base/semaphore.ts";
import type { HttpRequest } from "./types.ts";

export const clientLeftError = (): EngineError => new EngineError("TIMEOUT", "the client has left");

/** Runs `work` in one of the slots. A client that has only closed its side is served if it need not wait. */
export async function inClientTurn<Result>(
  slots: Semaphore,
  client: Pick<HttpRequest, "signal" | "isHalfClosed">,
  work: () => Promise<Result>,
): Promise<Result> {
  const mustWait = !slots.tryTake();
  if (mustWait) await slots.take();
  try {
    if (mustWait && (client.signal.aborted || client.isHalfClosed?.() === true))
      throw clientLeftError();
    return await work();
  } finally {
    slots.release();
  }
}
