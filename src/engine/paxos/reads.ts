/**
 * Serves reads (docs/design/paxos.md): a leader from its own state, and a follower once it has the
 * version that the leader names. `core/reads.ts` decides when that is allowed.
 */
import { armTimer, emitAnswer } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { invariant } from "../base/invariant.ts";
import { activateFollower } from "./bystanders.ts";
import { notifyNow, notLeading, respond } from "./clients.ts";
import {
  awaitVersion,
  confirmReads,
  hasVersionFor,
  mayRead,
  type PendingRead,
  versionForFollower,
  versionForRead,
} from "./core/reads.ts";
import { envelope, refuse, sendPaxos } from "./effects.ts";
import { serviceOf } from "./services/services.ts";
import { type View, viewAt } from "./services/view.ts";
import type { StepContext } from "./state.ts";

/** The limit on followers' read-version requests that wait for the leader to be ready. Each node sends only one. */
const EARLY_REQUESTS_MAX = 32;
/**
 * Value bytes read in one step. Hundreds of clients may each want a megabyte, and votes must get
 * through in between.
 */
const READ_BYTES_MAX = 4 * 1_024 * 1_024;
export const READ_TIMER = "read";

/** Answers the reads that are ready, and sends one version request to the leader for all others. */
export function pumpReads(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { clients } = state;
  if (state.leading !== null && state.leading.clients.earlyRequests.length > 0)
    for (const { id, from } of state.leading.clients.earlyRequests.splice(0))
      onVersionReq(ctx, id, from);
  // Check the flag once for both lists of reads, or the first list could starve the second.
  const mayNow = !clients.isReadingLater;
  if (mayNow && clients.reads.length > 0 && state.leading !== null && mayRead(state, monotonicMs))
    clients.reads = readAll(ctx, clients.reads);
  if (clients.reads.length > 0 && state.phase === "following" && state.leader !== null)
    requestVersion(ctx, state.leader);
  if (mayNow && clients.due.length > 0) clients.due = readAll(ctx, clients.due);
}

/**
 * Answers, from one view, the reads whose version this node has reached. Returns the others, and
 * those beyond the byte limit of one step.
 */
function readAll(ctx: StepContext, reads: readonly PendingRead[]): PendingRead[] {
  const { state } = ctx;
  const later: PendingRead[] = [];
  const view = viewAt(ctx, state.last);
  let bytes = 0;
  for (const read of reads)
    if (hasVersionFor(state, read) && bytes < READ_BYTES_MAX) bytes += readNow(ctx, read, view);
    else later.push(read);
  if (bytes >= READ_BYTES_MAX) {
    state.clients.isReadingLater = true;
    armTimer(ctx, READ_TIMER, 0);
  }
  return later;
}

/** Asks the leader which version the waiting reads must see, unless an earlier request is in flight. */
function requestVersion(ctx: StepContext, leader: NodeId): void {
  const { state } = ctx;
  if (state.clients.versionRequest !== null) return;
  const requestId = sendPaxos(ctx, leader, { kind: "paxos.version-req", ...envelope(state) });
  awaitVersion(state.clients, requestId);
}

/** Answers one read and returns the size of its value in bytes. */
function readNow(ctx: StepContext, read: PendingRead, view: View): number {
  const { state, services, monotonicMs } = ctx;
  const version = versionForRead(state, read, monotonicMs);
  if (read.outcome !== null) {
    respond(ctx, read, read.outcome, read.onVersion);
    return 0;
  }
  invariant(read.ask !== null, "a read asks for something");
  const service = serviceOf(services, read.ask);
  invariant(service !== null, `a read of a service, not ${read.ask.kind}`);
  const body = service.read(read.ask, view, version);
  respond(ctx, read, body, version);
  return body.kind === "kv.value" ? (body.value?.length ?? 0) : 0;
}

/**
 * A follower asks which version its reads must see. The leader answers under the same conditions as
 * a read.
 */
export function onVersionReq(ctx: StepContext, id: number, from: NodeId) {
  const { state, monotonicMs } = ctx;
  if (state.leading === null)
    return refuse(ctx, id, notLeading(ctx), "a member asks for a version here");
  const mayAnswer = mayRead(state, monotonicMs);
  // A refusal would stall the follower's reads and writes until the next lease.
  if (!mayAnswer && state.leading.clients.earlyRequests.length < EARLY_REQUESTS_MAX)
    return void state.leading.clients.earlyRequests.push({ id, from });
  if (!mayAnswer)
    return refuse(
      ctx,
      id,
      "not-leader",
      "the leases of a majority do not hold, or older values are not settled",
    );
  activateFollower(ctx, state.leading, from);
  notifyNow(state);
  const version = versionForFollower(state, monotonicMs);
  emitAnswer(ctx, id, { kind: "paxos.version", ...envelope(state), version });
}

export function onReadVersion({ state }: StepContext, requestId: number, version: number): void {
  if (confirmReads(state.clients, requestId, version))
    state.pacing.awaited = Math.max(state.pacing.awaited, version);
}
