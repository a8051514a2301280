/**
 * Leadership transfer before a planned stop (docs/design/paxos.md). The leader finishes the versions
 * in flight, stops leading, and only then releases its followers with a lease of 0 ms that names a
 * successor. The successor stands at once. Election and collect are the usual ones, so a lost or
 * repeated message costs time, never safety.
 */
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import { CLIENT, type NodeId } from "../base/ids.ts";
import { type RequestOf, refused } from "../wire/messages.ts";
import { setQueue } from "./clients.ts";
import type { PaxosMember } from "./cluster/cluster-map.ts";
import { dropLease, leaseHolds, releaseOf } from "./core/leases.ts";
import { selfOf } from "./core/voters.ts";
import { envelope, refuse, sendPaxos } from "./effects.ts";
import { campaignNow } from "./elector.ts";
import { becomeLooking, whyAbstains } from "./eligibility.ts";
import { commitUpTo, flagIfNeedsSync } from "./learner.ts";
import { admitsLease } from "./lease.ts";
import { otherVoters } from "./queries.ts";
import type { ClientState } from "./state/clients.ts";
import type { LeaderState } from "./state/leader.ts";
import { expectSuccessor, type Handover, type PaxosState, type StepContext } from "./state.ts";
import { roundTimeoutMs } from "./timeouts.ts";

export const HANDOVER_TIMER = "handover";
/** The timeout of a leadership transfer. The request is then answered, and a member that still leads continues. */
const HANDOVER_MS = 2_000;
/** The most versions that a successor may lack, since clients wait while it fetches them. */
const BEHIND_COUNT_MAX = 256;

/**
 * Handles the node's own request to step aside. It is answered once another member leads, if one
 * can, its followers know that it has resigned, and the requests that its clients had open are answered.
 */
export function onStepAside(
  ctx: StepContext,
  id: number,
  from: NodeId,
  { forMs }: RequestOf<"paxos.step-aside">,
): void {
  const { state, monotonicMs } = ctx;
  if (from !== CLIENT) {
    emitAnswer(ctx, id, refused("NOT_ALLOWED", `${from} cannot make another node step aside`));
    return;
  }
  state.pacing.demotedUntilMs = Math.max(state.pacing.demotedUntilMs, monotonicMs + forMs);
  if (state.handover === null) armTimer(ctx, HANDOVER_TIMER, roundTimeoutMs(ctx, HANDOVER_MS));
  state.handover ??= { requestIds: [], offer: null, unreleased: new Map() };
  state.handover.requestIds.push(id);
}

/** Advances a leadership transfer: resigns once nothing is in flight, and ends once another member leads. */
export function advanceHandover(ctx: StepContext, handover: Handover): void {
  const { state, monotonicMs } = ctx;
  const { leading } = state;
  if (leading !== null && handover.offer === null) {
    const successors = successorsOf(state, leading, monotonicMs);
    // Outcomes that wait for a version or a lease would be lost with the leadership.
    const isBusy = leading.newest > state.last || state.clients.reads.length > 0;
    if (successors.length === 0) endHandover(ctx);
    else if (!isBusy) resign(ctx, handover, leading, successors);
    return;
  }
  const hasLeader = state.leader !== null;
  const mayGetLeader = (handover.offer?.successors.length ?? 0) > 0;
  const awaitsFollowers = leading === null && handover.unreleased.size > 0;
  const isAwaited = hasOpenRequests(state.clients) || awaitsFollowers;
  if (hasLeader ? !isAwaited : !mayGetLeader) endHandover(ctx);
}

export function endHandover(ctx: StepContext): void {
  const { state } = ctx;
  for (const id of state.handover?.requestIds ?? []) emitAnswer(ctx, id, { kind: "paxos.noted" });
  state.handover = null;
  ctx.out.push({ kind: "disarm", timer: HANDOVER_TIMER });
}

const hasOpenRequests = ({
  queue,
  forwards,
  reads,
  due,
  versionRequest: request,
}: ClientState): boolean =>
  queue.length + forwards.size + reads.length + due.length > 0 || request !== null;

/** Lists the followers that could take over, best first. Those spared from voting lag, so they come last. */
function successorsOf(state: PaxosState, leading: LeaderState, monotonicMs: number): PaxosMember[] {
  const lag = ({ id }: PaxosMember): number => Number(leading.pacing.bystanders.has(id));
  return otherVoters(state)
    .filter(
      (member) => leaseHolds(leading, member, monotonicMs) && !leading.pacing.away.has(member.id),
    )
    .sort((a, b) => lag(a) - lag(b) || a.rank - b.rank || a.number - b.number);
}

function resign(
  ctx: StepContext,
  handover: Handover,
  { ballot }: LeaderState,
  successors: PaxosMember[],
): void {
  const { state } = ctx;
  dropLease(state);
  // From here on this member serves no read under the ballot, so nobody needs its leases.
  becomeLooking(ctx);
  handover.offer = { ballot, successors, requestId: 0 };
  const releases = offer(ctx, handover.offer);
  for (const { id } of successors) handover.unreleased.set(id, releases.get(id) ?? 0);
  for (const { id, isForwarded } of state.clients.queue)
    if (isForwarded) refuse(ctx, id, "resigned", "a forwarded write is left to the next leader");
  setQueue(
    state,
    state.clients.queue.filter(({ isForwarded }) => !isForwarded),
  );
}

/**
 * Releases the followers' leases, and returns the IDs of those requests. The successor's comes last, so
 * that the others are free to vote for it.
 */
function offer(ctx: StepContext, offered: NonNullable<Handover["offer"]>): Map<NodeId, number> {
  const { state } = ctx;
  const [successor] = offered.successors;
  const requestIds = new Map<NodeId, number>();
  if (successor === undefined) return requestIds;
  mark(ctx, "paxos.hands-over", `hands the leadership to ${successor.id}`);
  expectSuccessor(ctx, successor.number);
  const release: RequestOf<"paxos.lease"> = {
    kind: "paxos.lease",
    ...envelope(state),
    ...releaseOf(state, offered.ballot),
    reached: state.last,
    hash: state.lastHash,
    first: state.first,
    commitP99Us: successor.number,
  };
  for (const { id } of otherVoters(state))
    if (id !== successor.id) requestIds.set(id, sendPaxos(ctx, id, release));
  offered.requestId = sendPaxos(ctx, successor.id, release);
  return requestIds.set(successor.id, offered.requestId);
}

/** Stops waiting for a follower that has answered its release, or a later request. `requestId` is null if its link was lost. */
export function onReleaseAnswered(
  { state: { handover } }: StepContext,
  from: NodeId,
  requestId: number | null,
): void {
  const awaitedId = handover?.unreleased.get(from);
  if (awaitedId !== undefined && (requestId ?? awaitedId) >= awaitedId)
    handover?.unreleased.delete(from);
}

/** Tries the next successor after one has refused. `requestId` is null if its link was lost. */
export function tryNextSuccessor(ctx: StepContext, from: NodeId, requestId: number | null): void {
  const { handover, leader } = ctx.state;
  const offered = handover?.offer ?? null;
  if (offered === null || leader !== null || offered.successors[0]?.id !== from) return;
  if (requestId !== null && requestId !== offered.requestId) return;
  offered.successors.shift();
  offer(ctx, offered);
}

/** Handles a resigning leader's lease of 0 ms. If it arrives late, it must not end a newer leader's lease. */
export function onLeaseRelease(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.lease">,
): void {
  const { state, monotonicMs } = ctx;
  const { ballot, first, reached, commitP99Us: successor } = body;
  if (admitsLease(ctx, id, from, body) !== true) return;
  dropLease(state);
  if (state.phase !== "electing") becomeLooking(ctx);
  if (!flagIfNeedsSync(ctx, from, first)) commitUpTo(ctx, from, ballot, reached);
  expectSuccessor(ctx, successor);
  const isNamed = selfOf(state)?.number === successor;
  const isFit =
    whyAbstains(ctx) === null &&
    monotonicMs >= state.pacing.demotedUntilMs &&
    state.mustSync === null &&
    reached - state.last <= BEHIND_COUNT_MAX;
  if (isNamed && !isFit) {
    refuse(ctx, id, "unfit", "declines the leadership");
    return;
  }
  emitAnswer(ctx, id, { kind: "paxos.noted" });
  if (isNamed && state.phase === "looking") campaignNow(ctx);
}
