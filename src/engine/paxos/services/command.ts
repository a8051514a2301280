/**
 * A client's request on its way through Paxos, and the answer that a service gives it.
 */
import type { Op } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Answer, WireRequest } from "../../wire/messages.ts";

/** A request that waits for an outcome: from a client of this node, or forwarded by a follower. */
export type AwaitedCall = {
  readonly id: number;
  readonly isForwarded: boolean;
  readonly deadlineMs: number;
  /** The extended deadline of a write that waits behind large versions or on slow disks. */
  readonly queuedUntilMs?: number | undefined;
};
export type PaxosCommand = AwaitedCall & { readonly from: NodeId; readonly body: WireRequest };
export type CallOutcome = AwaitedCall & {
  readonly body: Answer;
  /** The part of the proposal that this request wrote, by which the debugger finds a row's writer. */
  readonly ops?: readonly Op[];
};
