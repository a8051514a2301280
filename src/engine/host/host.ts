/**
 * What a service needs from its node: clocks, timers, its own replica, its peers and its files.
 * Volumes, S3 chunks and log repair do no I/O in any other way. `node/host` is the real
 * implementation and `sim/host` the simulated one (docs/design/host.md).
 */

import type { EngineError } from "../base/errors.ts";
import type { NodeId } from "../base/ids.ts";
import type { Answer, WireRequest } from "../wire/messages.ts";
import type { Files } from "./files.ts";
import { DEAD_LINK_MS } from "./link-watch.ts";
import type { MarkText } from "./mark.ts";
import { Future, type Task, until } from "./task.ts";

export type Host = {
  readonly self: NodeId;
  /** The service's folder in the node's directory. */
  readonly files: Files;
  members(): readonly NodeId[];
  /** The clock of leases. Unlike timers, it goes on while the machine is suspended. */
  monotonicMs(): number;
  /** The wall clock. Never compared for safety. */
  timeMs(): number;
  /** A random integer from 1 to 2^48. The sequence does not repeat after a VM snapshot is restored. */
  random(): number;
  /**
   * Runs `work` after `ms`, or after the pending input if `ms` is 0. `name` labels the timer in traces.
   * Returns a function that cancels the timer.
   */
  timer(ms: number, name: string, work: () => void): () => void;
  /** Sends a request to this node's replica. A failure or an unknown outcome is a `refused` answer. */
  ask(request: WireRequest, timeoutMs?: number): Future<Answer>;
  /**
   * Sends a request to a member, on links that Paxos does not share. A lost link, or no progress for
   * `CALL_TIMEOUT_MS`, is a `refused` answer.
   */
  call(to: NodeId, request: WireRequest): Future<Answer>;
  mark(name: string, text?: MarkText): void;
  /** Stops the node. The service gets no further event. */
  halt(error: EngineError): void;
};

export const CALL_TIMEOUT_MS = DEAD_LINK_MS;

/** The start of the names of timers for upkeep, which a resting node may fire late, together with others. */
export const PERIODIC_PREFIX = "periodic-";

/** Waits for `ms`. A wait of 0 only yields to other work. */
export const sleep = (host: Pick<Host, "timer">, ms: number, name: string): Task =>
  until((done) => host.timer(ms, name, done));

/** Waits for a future, but no longer than `ms`. Returns whether it is done. */
export function* waitAtMost<T>(
  host: Pick<Host, "timer">,
  ms: number,
  future: Future<T>,
): Task<boolean> {
  if (future.isDone) return true;
  const first = new Future<void>();
  first.awaits = future;
  const cancel = host.timer(ms, "timeout", () => first.resolve());
  future.onDone(() => first.resolve());
  yield* first;
  cancel();
  return future.isDone;
}
