/**
 * The effects that the parts of Paxos share: requests, refusals, and the two kinds of write.
 */

import { u64be } from "../base/bytes.ts";
import { emitAnswer, mark } from "../base/effect-list.ts";
import type { Op, WriteBatch } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { acceptsKeys } from "../store/keys.ts";
import type { WireRequest } from "../wire/messages.ts";
import { flushPeerAcks } from "./remembered.ts";
import type { PaxosState, PaxosWrite, StepContext } from "./state.ts";

/**
 * The fields of every Paxos message. BEGIN and ACCEPT list them explicitly, to save each put the
 * cost of a spread.
 */
export const envelope = ({
  config,
  votes,
}: PaxosState): {
  readonly cluster: Uint8Array;
  readonly epoch: number;
  readonly birth: Uint8Array;
} => ({
  cluster: config.cluster,
  epoch: votes.epoch,
  birth: config.birth,
});

export function sendPaxos(
  { state, out, monotonicMs }: StepContext,
  to: NodeId,
  body: WireRequest,
): number {
  if (!state.pacing.unansweredMs.has(to)) state.pacing.unansweredMs.set(to, monotonicMs);
  const requestId = ++state.lastRequestId;
  out.push({ kind: "send", to, requestId, body });
  return requestId;
}

/** The reasons for which a member refuses a request. */
export type PaxosRefusal =
  | "stranger"
  | "synchronizing"
  | "quiet"
  | "leased"
  | "behind"
  | "promised"
  | "epoch"
  | "rank"
  | "gap"
  | "stale"
  | "trimmed"
  | "not-leader"
  | "resigned"
  | "unfit"
  | "busy";

export function refuse(ctx: StepContext, id: number, why: PaxosRefusal, text: string): void {
  const { state } = ctx;
  mark(ctx, `paxos.${why}`, text);
  const { first, last } = state;
  emitAnswer(ctx, id, {
    kind: "paxos.refused",
    ...envelope(state),
    why,
    promised: state.votes.promised,
    first,
    last,
    leader: state.leader ?? "",
  });
}

/**
 * Commits this member's vote state, along with what it remembers of its peers. Effects listed after
 * it wait for it. It also deletes the accepted rows of applied versions, which are redundant by
 * then.
 */
export function writeVote(
  { state, out, monotonicMs }: StepContext,
  purpose: PaxosWrite,
  rows: WriteBatch,
): void {
  const { applying } = state;
  const batch: Op[] = [];
  if (applying.applied > applying.dropped && !state.isRegressed) {
    batch.push(
      {
        op: "delRange",
        key: acceptsKeys.accepted(0),
        end: acceptsKeys.accepted(applying.applied + 1),
      },
      { op: "put", key: acceptsKeys.applied(), value: u64be(applying.applied) },
    );
    applying.dropped = applying.applied;
  }
  for (const row of rows) batch.push(row);
  flushPeerAcks(state.memory, batch);
  out.push({ kind: "write", ticket: ticketOf(state, purpose, monotonicMs), db: "accepts", batch });
}

/**
 * Moves the effects from index `from` on ahead of this step's writes. They depend on none of them,
 * and a write may stall or be rejected.
 */
export function moveBeforeWrites({ out }: StepContext, from: number): void {
  if (from === out.length) return;
  const write = out.findIndex(({ kind }) => kind === "write");
  if (write >= 0 && write < from) out.splice(write, 0, ...out.splice(from));
}

/** Commits chosen versions to the store. This write and the vote writes do not wait for each other. */
export function writeApply(
  { state, out, monotonicMs }: StepContext,
  upTo: number,
  batch: WriteBatch,
): void {
  const ticket = ticketOf(state, { kind: "apply", upTo }, monotonicMs);
  out.push({ kind: "write", ticket, db: "replicated", batch });
}

function ticketOf(state: PaxosState, purpose: PaxosWrite, sinceMs: number): number {
  state.writing.set(++state.lastTicket, { purpose, sinceMs });
  return state.lastTicket;
}
