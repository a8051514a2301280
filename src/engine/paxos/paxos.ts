/**
 * One Paxos replica: elector, collector, proposer, acceptor, learner, leases, trim and clients as
 * one core (docs/design/paxos.md). Each event goes to its part. Afterwards all pending work
 * advances: the write queue, reads, updates for followers, and apply. The functions at the end
 * exchange plain values with store sync, through assembly/.
 */

import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { Clocks, Event, Snapshot } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { unreachable } from "../base/invariant.ts";
import { decayedPeakMs, recordResponse } from "../base/progress.ts";
import { pluralized } from "../base/text.ts";
import { localKeys } from "../store/keys.ts";
import { chainHashAt, replicatedOf, versionsIn, ZERO_HASH } from "../store/versions.ts";
import { type Answer, type AnswerOf, refused, type WireRequest } from "../wire/messages.ts";
import { onBegin, onCollect } from "./acceptor.ts";
import { sameBallot } from "./ballot.ts";
import {
  armExpiry,
  EXPIRY_TIMER,
  expireRequests,
  forwardToLeader,
  onCallRefused,
  onClientRequest,
  onForwardedCall,
  onForwardResult,
  onLinkLost,
} from "./clients.ts";
import type { PaxosMember } from "./cluster/cluster-map.ts";
import {
  advanceCollect as chooseFound,
  onCollectReply,
  onCollectTimer,
  onPromiseStored,
} from "./collector.ts";
import { hasLeaseQuorum, leaseHolds, startQuiet } from "./core/leases.ts";
import { isLeaderReady } from "./core/reads.ts";
import {
  isBelowPromise,
  markEntryStored,
  markPromiseStored,
  observeBallot,
  raiseEpoch,
  raisePromise,
} from "./core/votes.ts";
import { envelope, moveBeforeWrites, refuse } from "./effects.ts";
import { onAck, onElect, onElectRefused, onElectTimer, onVictory, requestJoin } from "./elector.ts";
import {
  armElection,
  becomeLooking,
  COLLECT_TIMER,
  ELECT_TIMER,
  probeVersions,
  RENEW_TIMER,
  rankSelfLast,
} from "./eligibility.ts";
import { GATHER_TIMER, onGatherTimer } from "./gather.ts";
import {
  advanceHandover,
  endHandover,
  HANDOVER_TIMER,
  onLeaseRelease,
  onReleaseAnswered,
  onStepAside,
  tryNextSuccessor,
} from "./handover.ts";
import { APPLY_TIMER, applyBacklog, applySoon, onApplied, onApplyTimer } from "./history.ts";
import { countProbeAnswer } from "./large-probe.ts";
import {
  FETCH_TIMER,
  fetchAwaited,
  onFetchRefused,
  onFetchReply,
  onFetchRequest,
  onFetchTimer,
  resumeFetch,
} from "./learner.ts";
import {
  catchUpFrom,
  onCommit,
  onLeaderLost,
  onLease,
  onLeaseAck,
  renewLeaderLease,
} from "./lease.ts";
import {
  announceReturn,
  onOwnVotes,
  onPeerReturn,
  predatesRestart,
  requestOwnVotes,
  saveOldCopyFlag,
} from "./peers.ts";
import {
  BYSTANDER_TIMER,
  markChosen,
  NOTIFY_TIMER,
  notifyFollowers,
  onAccept,
  onBeginAnswered,
  onBeginRefused,
  onBystanderTimer,
  onNotifyTimer,
  onTrim,
  pumpProposals,
  sendMissedBegins,
} from "./proposer.ts";
import { otherVoters } from "./queries.ts";
import { onReadVersion, onVersionReq, pumpReads, READ_TIMER } from "./reads.ts";
import { loadReplica, loadVotes } from "./records.ts";
import { newestAckOf } from "./remembered.ts";
import { checkFormats } from "./services/formats.ts";
import { type PaxosService, serviceOf } from "./services/services.ts";
import { mergeWaiting } from "./services/view.ts";
import { type PaxosEffect, type PaxosState, type StepContext, setPaxosPhase } from "./state.ts";
import { trimInFlight } from "./trim.ts";

/** The cap on a measured fsync time. A longer one was a stall, which must not slow the next minutes' elections. */
const FLUSH_MS_MAX = 1_500;
const SPACE_TIMER = "space";
const SPACE_MS = 500;

/** Whether the Paxos replica handles this request: a Paxos message, or a request to one of its services. */
export const isPaxosRequest = (services: readonly PaxosService[], body: WireRequest): boolean =>
  body.kind.startsWith("paxos.") || serviceOf(services, body) !== null;

export function stepPaxos(
  state: PaxosState,
  services: readonly PaxosService[],
  event: Event<WireRequest, Answer>,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const ctx: StepContext = {
    state,
    services,
    snap,
    timeMs: event.timeMs,
    monotonicMs: event.monotonicMs,
    out: [],
  };
  take(ctx, event);
  if (!isAmongMany(event, services)) advanceAll(ctx);
  return ctx.out;
}

/** Whether more client requests follow at once. Processing then waits, so that they share a proposal or a view. */
const isAmongMany = (
  event: Event<WireRequest, Answer>,
  services: readonly PaxosService[],
): boolean =>
  event.kind === "request" && event.more === true && serviceOf(services, event.body) !== null;

function take(ctx: StepContext, event: Event<WireRequest, Answer>) {
  if (event.kind === "request" || event.kind === "message")
    ctx.state.pacing.unansweredMs.delete(event.from);
  switch (event.kind) {
    case "start":
      return onStart(ctx);
    case "request":
      onRequest(ctx, event);
      if ("cluster" in event.body) requestOwnVotes(ctx, event.from);
      return;
    case "message":
      return onMessage(ctx, event.from, event.requestId, event.body);
    case "timer":
      return onTimer(ctx, event.timer);
    case "stored":
      return onStored(ctx, event.ticket);
    case "full":
      return onFull(ctx, event.ticket);
    case "lost":
      return onLost(ctx, event.peer);
    default:
      return unreachable(event);
  }
}

type RequestEvent = Extract<Event<WireRequest, Answer>, { kind: "request" }>;

/** Advances all work that the last event may have unblocked. */
function advanceAll(ctx: StepContext): void {
  const { state } = ctx;
  if (state.phase === "syncing") return;
  if (state.leading !== null) markChosen(ctx, state.leading);
  if (state.collecting !== null) chooseFound(ctx, state.collecting);
  pumpProposals(ctx);
  fetchAwaited(ctx);
  const from = ctx.out.length;
  if (state.phase === "following" && state.leader !== null && state.clients.queue.length > 0)
    forwardToLeader(ctx, state.leader);
  pumpReads(ctx);
  moveBeforeWrites(ctx, from);
  notifyFollowers(ctx);
  if (state.handover !== null) advanceHandover(ctx, state.handover);
  applyBacklog(ctx);
}

/** Starts the replica. It skips an unfinished election epoch, in which it may already have acked. */
function onStart(ctx: StepContext) {
  const { state, snap, timeMs, monotonicMs } = ctx;
  state.clients.run = timeMs;
  loadReplica(state, snap);
  if (state.votes.epoch % 2 === 1) raiseEpoch(state, state.votes.epoch + 1);
  startQuiet(state, monotonicMs);
  if (snap.get("local", localKeys.synchronizing()) !== undefined)
    return setPaxosPhase(ctx, "syncing");
  checkFormats(ctx.services, snap);
  const versions = state.last === 0 ? "no versions" : `versions ${state.first} to ${state.last}`;
  mark(
    ctx,
    "paxos.starts",
    `has ${versions}, and ${pluralized(state.votes.accepted.size, "undecided proposal")}`,
  );
  // Sent before any other request, so that peers can discard replies from our previous process.
  announceReturn(ctx, true);
  probeVersions(ctx);
  armElection(ctx);
}

/** The largest believable jump in a peer's epoch or round. Adopting more could exhaust the numbers for elections. */
const LEAP_MAX = 2 ** 32;

function leaps({ state }: StepContext, body: WireRequest | Answer): boolean {
  const { round } =
    "ballot" in body ? body.ballot : "promised" in body ? body.promised : { round: 0 };
  return (
    ("epoch" in body ? body.epoch : 0) > state.votes.epoch + LEAP_MAX ||
    round > state.votes.seen.round + LEAP_MAX
  );
}

function onRequest(ctx: StepContext, { id, from, body, timeoutMs }: RequestEvent) {
  const { state } = ctx;
  if ("cluster" in body) {
    if (leaps(ctx, body))
      return refuse(ctx, id, "epoch", `${from} is at a round or epoch that no elections lead to`);
    if (!equalBytes(body.cluster, state.config.cluster)) {
      mark(ctx, "paxos.foreign", `${from} is of another cluster`);
      return emitAnswer(
        ctx,
        id,
        refused(
          "NOT_ALLOWED",
          `${state.config.self}: a message of cluster ${body.cluster.toHex()}`,
        ),
      );
    }
  }
  switch (body.kind) {
    case "paxos.probe":
      state.leading?.pacing.away.delete(from);
      applySoon(state);
      return emitAnswer(ctx, id, probeReply(ctx));
    case "paxos.return":
      return onPeerReturn(ctx, id, from, body);
    case "paxos.elect":
      return onElect(ctx, id, from, body);
    case "paxos.victory":
      return onVictory(ctx, id, from, body);
    case "paxos.collect":
      return onCollect(ctx, id, from, body);
    case "paxos.begin":
      return onBegin(ctx, id, from, body);
    case "paxos.commit":
      return onCommit(ctx, id, from, body);
    case "paxos.lease":
      return (body.leaseMs === 0 ? onLeaseRelease : onLease)(ctx, id, from, body);
    case "paxos.recent-req":
      if (onFetchRequest(ctx, id, body)) sendMissedBegins(ctx, from);
      return;
    case "paxos.call":
      return onForwardedCall(ctx, id, from, body);
    case "paxos.version-req":
      return onVersionReq(ctx, id, from);
    case "paxos.step-aside":
      return onStepAside(ctx, id, from, body);
    case "paxos.trim":
      return onTrim(ctx, id);
    default:
      return onClientRequest(ctx, id, from, body, timeoutMs);
  }
}

/**
 * Builds a probe reply. It reports only versions on disk, since a forced sync may wipe the asker's
 * store on the strength of it.
 */
function probeReply({ state, snap }: StepContext): AnswerOf<"paxos.probe-reply"> {
  const { phase, leader, leading } = state;
  const { promised } = state.votes;
  const { first, last } = versionsIn(snap);
  const hash = chainHashAt(replicatedOf(snap), last) ?? ZERO_HASH;
  const quorum = leading === null ? [] : [...leading.heldUntilMs.keys()].sort((a, b) => a - b);
  const synchronizing = phase === "syncing";
  return {
    kind: "paxos.probe-reply",
    ...envelope(state),
    first,
    last,
    hash,
    floor: 0,
    synchronizing,
    promised,
    quorum,
    leader: leader ?? "",
  };
}

function onMessage(ctx: StepContext, from: NodeId, requestId: number, body: Answer) {
  const { state } = ctx;
  if (
    state.phase === "syncing" ||
    ("cluster" in body && (!equalBytes(body.cluster, state.config.cluster) || leaps(ctx, body)))
  )
    return mark(ctx, "paxos.unheard");
  if (predatesRestart(state, from, requestId))
    return mark(
      ctx,
      "paxos.earlier-run",
      `${body.kind} of ${from} answers what its earlier run was asked`,
    );
  countProbeAnswer(ctx, requestId);
  switch (body.kind) {
    case "paxos.probe-reply":
      observeBallot(state, body.promised);
      if (!body.synchronizing) catchUpFrom(ctx, from, body.first, body.last);
      if (body.leader === from) requestJoin(ctx, from);
      return;
    case "cluster.is":
      return; // the join succeeded; the next versions will show it
    case "paxos.own":
      return onOwnVotes(ctx, from, body);
    case "paxos.ack":
      return onAck(ctx, from, body);
    case "paxos.last":
      return onCollectReply(ctx, from, body);
    case "paxos.accept":
      onBeginAnswered(ctx, from, requestId);
      return onAccept(ctx, from, body);
    case "paxos.lease-ack":
      return onLeaseAck(ctx, from, requestId, body);
    case "paxos.recent":
      return onFetchReply(ctx, from, requestId, body);
    case "paxos.result":
      return onForwardResult(ctx, requestId, body);
    case "paxos.version":
      return onReadVersion(ctx, requestId, body.version);
    case "paxos.refused":
      return onRefused(ctx, from, requestId, body);
    case "paxos.noted":
      return onReleaseAnswered(ctx, from, requestId);
    default:
      return mark(ctx, "paxos.unheard", `${body.kind} from ${from} answers nothing`);
  }
}

/** All refusals share one message type. Each part handles what concerns it. */
function onRefused(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  body: AnswerOf<"paxos.refused">,
): void {
  onCallRefused(ctx, from, requestId, body.why);
  onReleaseAnswered(ctx, from, requestId);
  tryNextSuccessor(ctx, from, requestId);
  onFetchRefused(ctx, from, requestId, body);
  onBeginAnswered(ctx, from, requestId);
  onBeginRefused(ctx, from, body);
  onElectRefused(ctx, from, body);
}

function onTimer(ctx: StepContext, timer: string) {
  if (timer === EXPIRY_TIMER) return expireRequests(ctx);
  if (timer === SPACE_TIMER) {
    ctx.state.applying.isFull = false;
    return saveOldCopyFlag(ctx);
  }
  if (timer === READ_TIMER) {
    ctx.state.clients.isReadingLater = false;
    return;
  }
  if (timer === HANDOVER_TIMER) return endHandover(ctx);
  if (timer === APPLY_TIMER) return onApplyTimer(ctx);
  if (ctx.state.phase === "syncing") return;
  if (timer === ELECT_TIMER) return onElectTimer(ctx);
  if (timer === NOTIFY_TIMER) return onNotifyTimer(ctx);
  if (timer === GATHER_TIMER) return onGatherTimer(ctx);
  if (timer === BYSTANDER_TIMER) return onBystanderTimer(ctx);
  if (timer === RENEW_TIMER) return renewLeaderLease(ctx);
  if (timer === COLLECT_TIMER) return onCollectTimer(ctx);
  if (timer === FETCH_TIMER) return onFetchTimer(ctx);
}

function onStored(ctx: StepContext, ticket: number): void {
  const { state } = ctx;
  const write = state.writing.get(ticket);
  state.writing.delete(ticket);
  if (write === undefined) return;
  const { purpose, sinceMs } = write;
  if (purpose.kind !== "apply")
    recordResponse(
      state.pacing.flushTime,
      Math.min(ctx.monotonicMs - sinceMs, FLUSH_MS_MAX),
      ctx.monotonicMs,
    );
  if (purpose.kind !== "apply") markPromiseStored(state, purpose.ballot);
  if (purpose.kind === "apply") {
    onApplied(ctx, purpose.upTo, sinceMs);
    resumeFetch(ctx);
  } else if (state.isInDoubt) readAgain(ctx);
  else if (purpose.kind === "accept") {
    markEntryStored(state, purpose.version, purpose.ballot);
    // A good moment to merge the overlay: no client is waiting for this member.
    mergeWaiting(state.applying);
  } else onPromiseStored(ctx, purpose.ballot);
  if (state.isInDoubt) readAgain(ctx);
}

/** A write did not fit on the disk. It is retried after a delay. */
function onFull(ctx: StepContext, ticket: number): void {
  const { state } = ctx;
  const purpose = state.writing.get(ticket)?.purpose;
  state.writing.delete(ticket);
  state.applying.isFull = true;
  armTimer(ctx, SPACE_TIMER, SPACE_MS);
  if (purpose?.kind === "apply") onStoreFull(ctx, purpose.upTo);
  else onVotesFull(ctx);
  if (purpose?.kind === "accept" && purpose.beginId !== null)
    refuse(ctx, purpose.beginId, "busy", `no room for version ${purpose.version}`);
  readAgain(ctx);
}

/**
 * The store is full: chosen versions wait in memory, and no vote is in doubt. If its votes still
 * fit, this member would keep winning elections, so it ranks itself last. It keeps leading until
 * another member has stored what did not fit here.
 */
function onStoreFull(ctx: StepContext, upTo: number): void {
  const { state, monotonicMs } = ctx;
  const { applying } = state;
  applying.stage = "idle";
  applying.refusedUpTo ??= upTo;
  rankSelfLast(ctx, "its store is full");
  const { leading } = state;
  const { refusedUpTo } = applying;
  if (leading === null) return;
  const { ballot } = leading;
  const { reached } = leading.trimming;
  const votes = ({ number, birth }: PaxosMember): boolean =>
    sameBallot(newestAckOf(state.memory, number, birth), ballot);
  const hasRoom = (member: PaxosMember): boolean =>
    leaseHolds(leading, member, monotonicMs) && (reached.get(member.number) ?? 0) >= refusedUpTo;
  if (!otherVoters(state).some((member) => hasRoom(member) && votes(member))) return;
  // If re-elected anyway, wait for further versions before stepping down again.
  applying.refusedUpTo = state.last + 1;
  becomeLooking(ctx);
}

/**
 * A promise or an entry did not fit. Later writes may have succeeded, so the member does not vote
 * until all have finished and the disk is reread.
 */
function onVotesFull(ctx: StepContext): void {
  const { state } = ctx;
  state.isInDoubt = true;
  state.pacing.fetchNext = null;
  // The fetch's request and timer may have followed a sync write that was also rejected.
  state.pacing.fetching = null;
  state.clients.isSweeping = false; // the deadline timer may have been dropped with this write
  armExpiry(ctx);
  mark(ctx, "paxos.full", "disk full: votes nothing until it has been read again");
  rankSelfLast(ctx, "its disk is full");
  becomeLooking(ctx);
}

/** Reloads promises and accepted entries from disk, which is authoritative. */
function readAgain(ctx: StepContext): void {
  const { state, snap } = ctx;
  if (!state.isInDoubt || state.writing.size > 0) return;
  loadVotes(state, snap);
  state.isInDoubt = false;
}

function onLost(ctx: StepContext, peer: NodeId): void {
  const { state } = ctx;
  const { pacing } = state;
  // Store sync has a link to its own node. A leader that loses it still leads, and keeps its trim
  // holds.
  if (peer === state.config.self) return;
  if (pacing.unansweredMs.has(peer) || peer === state.leader)
    pacing.unansweredMs.set(peer, Number.NEGATIVE_INFINITY);
  if (peer === state.leader) onLeaderLost(ctx);
  state.leading?.pacing.inflights.delete(peer);
  onLinkLost(ctx, peer);
  onReleaseAnswered(ctx, peer, null);
  tryNextSuccessor(ctx, peer, null);
  if (pacing.fetching?.peer === peer) pacing.fetching = null;
}

// ------------------------------------------------------------------ interface to store sync

export type ReplicaFacts = {
  readonly phase: PaxosState["phase"];
  readonly leader: NodeId | null;
  /** The election epoch, counting failed elections too: a follower's may be above its leader's. */
  readonly epoch: number;
  /** The round of the ballot under which this node leads or follows. The leader and its followers agree on it. */
  readonly round: number;
  readonly first: number;
  readonly last: number;
  readonly applied: number;
  /** Whether this node leads, has got its first own version chosen, and holds a majority's leases. */
  readonly isSettledLeader: boolean;
  /** Whether a trim is in flight, which a trim hold granted now could not stop. */
  readonly isTrimming: boolean;
  /** The peer that showed that this node needs a store sync, or null. */
  readonly mustSync: NodeId | null;
  /** Whether this disk is an old copy that has lost acknowledged data, and needs `cairn node replace`. */
  readonly isRegressed: boolean;
  /** A write found no space. Voting or applying is suspended until one succeeds. */
  readonly isFull: boolean;
  /** The longest that a vote has lately taken to reach the disk, up to `FLUSH_MS_MAX`. */
  readonly flushMs: number;
};

export function replicaFacts(state: PaxosState, monotonicMs: number): ReplicaFacts {
  const { phase, leader, first, last, mustSync, isRegressed } = state;
  return {
    phase,
    leader,
    epoch: state.votes.epoch,
    round: (state.leading?.ballot ?? state.leaderBallot).round,
    first,
    last,
    applied: state.applying.applied,
    isSettledLeader: isLeaderReady(state) && hasLeaseQuorum(state, monotonicMs),
    isTrimming: trimInFlight(state),
    mustSync,
    isRegressed,
    isFull: state.applying.isFull || state.applying.refusedUpTo !== null,
    flushMs: Math.round(decayedPeakMs(state.pacing.flushTime, monotonicMs)),
  };
}

/** Sets the lowest version that running store syncs protect from trimming, or null if there are none. */
export function setTrimHold(state: PaxosState, lowest: number | null): void {
  state.applying.held = lowest;
}

/** Records whether anyone, such as a KV watcher, is waiting for versions to be applied. */
export function setWatched(state: PaxosState, isFollowed: boolean): void {
  state.applying.isFollowed = isFollowed;
}

/** Suspends the replica for a store sync: from here on it does not vote, lead or serve. */
export function beginSync(
  state: PaxosState,
  services: readonly PaxosService[],
  { timeMs, monotonicMs }: Clocks,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const ctx: StepContext = { state, services, snap, timeMs, monotonicMs, out: [] };
  becomeLooking(ctx);
  setPaxosPhase(ctx, "syncing");
  ctx.out.push({ kind: "disarm", timer: ELECT_TIMER });
  return ctx.out;
}

/** Resumes the replica after a store sync: reloads all state and looks for a leader. */
export function endSync(
  state: PaxosState,
  services: readonly PaxosService[],
  { timeMs, monotonicMs }: Clocks,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const ctx: StepContext = { state, services, snap, timeMs, monotonicMs, out: [] };
  const { promised } = state.votes;
  checkFormats(services, snap);
  loadReplica(state, snap);
  // On a stalled disk, a vote from before the sync may still be in flight. Do not vote until it can
  // be read back.
  if (!isBelowPromise(state, promised)) raisePromise(state, promised);
  if (state.writing.size > 0) state.isInDoubt = true;
  observeBallot(state, promised);
  state.mustSync = null;
  state.pacing.fetching = null;
  state.pacing.fetchNext = null;
  setPaxosPhase(ctx, "looking");
  probeVersions(ctx);
  announceReturn(ctx, false);
  armElection(ctx);
  return ctx.out;
}
