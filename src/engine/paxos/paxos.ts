/**
 * One Paxos replica: elector, collector, proposer, acceptor, learner, leases, trim and clients as
 * one core (docs/design/paxos.md). Each event goes to its part. Afterwards all pending work
 * advances: the write queue, reads, updates for followers, and apply. The functions at the end
 * exchange plain values with store sync, through assembly/.
 */
import { equalBytes } from "../base/bytes.ts";
import { answer, arm, mark } from "../base/effect-list.ts";
import type { Clocks, Event, Snapshot } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { unreachable } from "../base/invariant.ts";
import { recordResponse, slowestMs } from "../base/progress.ts";
import { localKeys } from "../store/keys.ts";
import { hashAt, historyIn, replicatedOf, ZERO_HASH } from "../store/versions.ts";
import { type Answer, type AnswerOf, type Request, refused } from "../wire/messages.ts";
import { onAcceptStored, onBegin, onCollect } from "./acceptor.ts";
import { compareBallots, sameBallot } from "./ballot.ts";
import {
  forward,
  onCall,
  onCallRefused,
  onClient,
  onLinkLost,
  onResult,
  onVersion,
  onVersionReq,
  pumpReads,
  READ_TIMER,
  SWEEP_TIMER,
  sweep,
  sweepLater,
} from "./clients.ts";
import type { Member } from "./cluster-map.ts";
import { choose as chooseFound, onCollectTimer, onLast, onPromiseStored } from "./collector.ts";
import { moveAhead, refuse, scopeOf } from "./effects.ts";
import { join, onAck, onElect, onElectRefused, onElectTimer, onVictory } from "./elector.ts";
import { GATHER_TIMER, onGatherTimer } from "./gather.ts";
import {
  advanceHandover,
  endHandover,
  HANDOVER_TIMER,
  onOfferFailed,
  onRelease,
  onStepAside,
} from "./handover.ts";
import { APPLY_TIMER, apply, applySoon, onApplied, onApplyTimer } from "./history.ts";
import {
  FETCH_TIMER,
  fetchAwaited,
  fetchOn,
  onFetchTimer,
  onRecent,
  onRecentRefused,
  onRecentReq,
} from "./learner.ts";
import { onCommit, onLeaderLost, onLease, onLeaseAck, renew, takeUp } from "./lease.ts";
import { announce, askAnew, isOfEarlierRun, keepRegressed, onOwn, onReturn } from "./peers.ts";
import {
  BYSTANDER_TIMER,
  beginBehind,
  choose,
  onAccept,
  onBeginAnswered,
  onBeginRefused,
  onBystanderTimer,
  onTellTimer,
  onTrim,
  pump,
  TELL_TIMER,
  tell,
} from "./proposer.ts";
import { isSettled, leaseHolds, leasesHold, othersOf } from "./queries.ts";
import { load, loadVotes } from "./records.ts";
import { knownOf } from "./remembered.ts";
import { checkFormats } from "./services/formats.ts";
import { type Service, serviceOf } from "./services/services.ts";
import { waitingLayer } from "./services/view.ts";
import {
  armElection,
  COLLECT_TIMER,
  demote,
  ELECT_TIMER,
  fall,
  probe,
  quietMs,
  RENEW_TIMER,
  see,
} from "./standing.ts";
import { enter, type PaxosEffect, type PaxosState, type Turn } from "./state.ts";
import { trimInFlight } from "./trim.ts";

/** The cap on a measured fsync time. A longer one was a stall, which must not slow the next minutes' elections. */
const FLUSH_MS_MAX = 1_500;
const SPACE_TIMER = "space";
const SPACE_MS = 500;

/** Whether a request is one for the replica: of Paxos itself, or of a service. */
export const isPaxosRequest = (services: readonly Service[], body: Request): boolean =>
  body.kind.startsWith("paxos.") || serviceOf(services, body) !== null;

export function stepPaxos(
  state: PaxosState,
  services: readonly Service[],
  event: Event<Request, Answer>,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const turn: Turn = {
    state,
    services,
    snap,
    timeMs: event.timeMs,
    monotonicMs: event.monotonicMs,
    out: [],
  };
  take(turn, event);
  if (!isAmongMany(event, services)) goOn(turn);
  return turn.out;
}

/** Client requests that arrive together share one proposal, or are read from one state. */
const isAmongMany = (event: Event<Request, Answer>, services: readonly Service[]): boolean =>
  event.kind === "request" && event.more === true && serviceOf(services, event.body) !== null;

function take(turn: Turn, event: Event<Request, Answer>) {
  if (event.kind === "request" || event.kind === "message")
    turn.state.unansweredMs.delete(event.from);
  switch (event.kind) {
    case "start":
      return onStart(turn);
    case "request":
      onRequest(turn, event);
      if ("cluster" in event.body) askAnew(turn, event.from);
      return;
    case "message":
      return onMessage(turn, event.from, event.requestId, event.body);
    case "timer":
      return onTimer(turn, event.timer);
    case "stored":
      return onStored(turn, event.ticket);
    case "full":
      return onFull(turn, event.ticket);
    case "lost":
      return onLost(turn, event.peer);
    default:
      return unreachable(event);
  }
}

type RequestEvent = Extract<Event<Request, Answer>, { kind: "request" }>;

/** Advances all work that the last event may have unblocked. */
function goOn(turn: Turn): void {
  const { state } = turn;
  if (state.phase === "syncing") return;
  if (state.leading !== null) choose(turn, state.leading);
  if (state.collecting !== null) chooseFound(turn, state.collecting);
  pump(turn);
  fetchAwaited(turn);
  const from = turn.out.length;
  if (state.phase === "following" && state.leader !== null && state.queue.length > 0)
    forward(turn, state.leader);
  pumpReads(turn);
  moveAhead(turn, from);
  tell(turn);
  if (state.handover !== null) advanceHandover(turn, state.handover);
  apply(turn);
}

/** Starts the replica. It skips an unfinished election epoch, in which it may already have acked. */
function onStart(turn: Turn) {
  const { state, snap, timeMs, monotonicMs } = turn;
  state.run = timeMs;
  load(state, snap);
  if (state.epoch % 2 === 1) state.epoch++;
  state.quietUntilMs = monotonicMs + quietMs(state);
  if (snap.get("local", localKeys.synchronizing()) !== undefined) return enter(turn, "syncing");
  checkFormats(turn.services, snap);
  mark(
    turn,
    "paxos.starts",
    `versions ${state.first} to ${state.last}, ${state.accepted.size} accepted above`,
  );
  // Sent before any other request, so that peers can discard replies from our previous process.
  announce(turn, true);
  probe(turn);
  armElection(turn);
}

/**
 * Elections never advance an epoch or round by this much. Adopting such a number could leave no
 * room for a later election.
 */
const LEAP_MAX = 2 ** 32;

function leaps({ state }: Turn, body: Request | Answer): boolean {
  const { round } =
    "ballot" in body ? body.ballot : "promised" in body ? body.promised : { round: 0 };
  return (
    ("epoch" in body ? body.epoch : 0) > state.epoch + LEAP_MAX ||
    round > state.seen.round + LEAP_MAX
  );
}

function onRequest(turn: Turn, { id, from, body, timeoutMs }: RequestEvent) {
  const { state } = turn;
  if ("cluster" in body) {
    if (leaps(turn, body))
      return refuse(turn, id, "epoch", `${from} is at a round or epoch that no elections lead to`);
    if (!equalBytes(body.cluster, state.config.cluster)) {
      mark(turn, "paxos.foreign", `${from} is of another cluster`);
      return answer(
        turn,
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
      state.leading?.away.delete(from);
      applySoon(state);
      return answer(turn, id, probeReply(turn));
    case "paxos.return":
      return onReturn(turn, id, from, body);
    case "paxos.elect":
      return onElect(turn, id, from, body);
    case "paxos.victory":
      return onVictory(turn, id, from, body);
    case "paxos.collect":
      return onCollect(turn, id, from, body);
    case "paxos.begin":
      return onBegin(turn, id, from, body);
    case "paxos.commit":
      return onCommit(turn, id, from, body);
    case "paxos.lease":
      return (body.leaseMs === 0 ? onRelease : onLease)(turn, id, from, body);
    case "paxos.recent-req":
      if (onRecentReq(turn, id, body)) beginBehind(turn, from);
      return;
    case "paxos.call":
      return onCall(turn, id, from, body);
    case "paxos.version-req":
      return onVersionReq(turn, id, from);
    case "paxos.step-aside":
      return onStepAside(turn, id, from, body);
    case "paxos.trim":
      return onTrim(turn, id);
    default:
      return onClient(turn, id, from, body, timeoutMs);
  }
}

/**
 * Builds a probe reply, in any phase. It reports only what is on disk, because a forced sync clears
 * another store if this one has its versions.
 */
function probeReply({ state, snap }: Turn): AnswerOf<"paxos.probe-reply"> {
  const { promised, phase, leader, leading } = state;
  const { first, last } = historyIn(snap);
  const hash = hashAt(replicatedOf(snap), last) ?? ZERO_HASH;
  const quorum = leading === null ? [] : [...leading.heldUntilMs.keys()].sort((a, b) => a - b);
  const synchronizing = phase === "syncing";
  return {
    kind: "paxos.probe-reply",
    ...scopeOf(state),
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

function onMessage(turn: Turn, from: NodeId, requestId: number, body: Answer) {
  const { state } = turn;
  if (
    state.phase === "syncing" ||
    ("cluster" in body && (!equalBytes(body.cluster, state.config.cluster) || leaps(turn, body)))
  )
    return mark(turn, "paxos.unheard");
  if (isOfEarlierRun(state, from, requestId))
    return mark(
      turn,
      "paxos.earlier-run",
      `${body.kind} of ${from} answers what its earlier run was asked`,
    );
  switch (body.kind) {
    case "paxos.probe-reply":
      see(state, body.promised);
      if (!body.synchronizing) takeUp(turn, from, body.first, body.last);
      if (body.leader === from) join(turn, from);
      return;
    case "cluster.is":
      return; // the join succeeded; the next versions will show it
    case "paxos.own":
      return onOwn(turn, from, body);
    case "paxos.ack":
      return onAck(turn, from, body);
    case "paxos.last":
      return onLast(turn, from, body);
    case "paxos.accept":
      onBeginAnswered(turn, from, requestId);
      return onAccept(turn, from, body);
    case "paxos.lease-ack":
      return onLeaseAck(turn, from, requestId, body);
    case "paxos.recent":
      return onRecent(turn, from, requestId, body);
    case "paxos.result":
      return onResult(turn, requestId, body);
    case "paxos.version":
      return onVersion(turn, requestId, body.version);
    case "paxos.refused":
      return onRefused(turn, from, requestId, body);
    case "paxos.noted":
      return;
    default:
      return mark(turn, "paxos.unheard", `${body.kind} from ${from} answers nothing`);
  }
}

/** All refusals share one message type. Each part handles what concerns it. */
function onRefused(
  turn: Turn,
  from: NodeId,
  requestId: number,
  body: AnswerOf<"paxos.refused">,
): void {
  onCallRefused(turn, from, requestId, body.why);
  onOfferFailed(turn, from, requestId);
  onRecentRefused(turn, from, requestId, body);
  onBeginAnswered(turn, from, requestId);
  onBeginRefused(turn, from, body);
  onElectRefused(turn, from, body);
}

function onTimer(turn: Turn, timer: string) {
  if (timer === SWEEP_TIMER) return sweep(turn);
  if (timer === SPACE_TIMER) {
    turn.state.isFull = false;
    return keepRegressed(turn);
  }
  if (timer === READ_TIMER) {
    turn.state.isReadingLater = false;
    return;
  }
  if (timer === HANDOVER_TIMER) return endHandover(turn);
  if (timer === APPLY_TIMER) return onApplyTimer(turn);
  if (turn.state.phase === "syncing") return;
  if (timer === ELECT_TIMER) return onElectTimer(turn);
  if (timer === TELL_TIMER) return onTellTimer(turn);
  if (timer === GATHER_TIMER) return onGatherTimer(turn);
  if (timer === BYSTANDER_TIMER) return onBystanderTimer(turn);
  if (timer === RENEW_TIMER) return renew(turn);
  if (timer === COLLECT_TIMER) return onCollectTimer(turn);
  if (timer === FETCH_TIMER) return onFetchTimer(turn);
}

function onStored(turn: Turn, ticket: number): void {
  const { state } = turn;
  const write = state.writing.get(ticket);
  state.writing.delete(ticket);
  if (write === undefined) return;
  const { purpose, sinceMs } = write;
  if (purpose.kind !== "apply")
    recordResponse(
      state.flushTime,
      Math.min(turn.monotonicMs - sinceMs, FLUSH_MS_MAX),
      turn.monotonicMs,
    );
  if (purpose.kind !== "apply" && compareBallots(purpose.ballot, state.storedPromise) > 0)
    state.storedPromise = purpose.ballot;
  if (purpose.kind === "apply") {
    onApplied(turn, purpose.upTo, sinceMs);
    fetchOn(turn);
  } else if (state.isInDoubt) readAgain(turn);
  else if (purpose.kind === "accept") {
    onAcceptStored(turn, purpose.version, purpose.ballot);
    // A good moment to merge the overlay: no client is waiting for this member.
    waitingLayer(state);
  } else onPromiseStored(turn, purpose.ballot);
  if (state.isInDoubt) readAgain(turn);
}

/** A write did not fit on the disk. It is retried after a delay. */
function onFull(turn: Turn, ticket: number): void {
  const { state } = turn;
  const purpose = state.writing.get(ticket)?.purpose;
  state.writing.delete(ticket);
  state.isFull = true;
  arm(turn, SPACE_TIMER, SPACE_MS);
  if (purpose?.kind === "apply") onStoreFull(turn, purpose.upTo);
  else onVotesFull(turn);
  if (purpose?.kind === "accept" && purpose.asked !== null)
    refuse(turn, purpose.asked, "busy", `no room for version ${purpose.version}`);
  readAgain(turn);
}

/**
 * The store is full: chosen versions wait in memory, and no vote is in doubt. If its votes still
 * fit, this member would keep winning elections, so it ranks itself last. It keeps leading until
 * another member has stored what did not fit here.
 */
function onStoreFull(turn: Turn, upTo: number): void {
  const { state, monotonicMs } = turn;
  state.applying = "idle";
  state.refusedUpTo ??= upTo;
  demote(turn, "its store is full");
  const { leading, refusedUpTo } = state;
  if (leading === null) return;
  const { ballot, reached } = leading;
  const votes = ({ number, birth }: Member): boolean =>
    sameBallot(knownOf(state.memory, number, birth), ballot);
  const hasRoom = (member: Member): boolean =>
    leaseHolds(leading, member, monotonicMs) && (reached.get(member.number) ?? 0) >= refusedUpTo;
  if (!othersOf(state).some((member) => hasRoom(member) && votes(member))) return;
  // If re-elected anyway, wait for further versions before stepping down again.
  state.refusedUpTo = state.last + 1;
  fall(turn);
}

/**
 * A promise or an entry did not fit. Later writes may have succeeded, so the member does not vote
 * until all have finished and the disk is reread.
 */
function onVotesFull(turn: Turn): void {
  const { state } = turn;
  state.isInDoubt = true;
  state.fetchNext = null;
  // The fetch's request and timer may have followed a sync write that was also rejected.
  state.fetching = null;
  state.isSweeping = false; // and the deadline timer may have followed this write
  sweepLater(turn);
  mark(turn, "paxos.full", "disk full: votes nothing until it has been read again");
  demote(turn, "its disk is full");
  fall(turn);
}

/** Reloads promises and accepted entries from disk, which is authoritative. */
function readAgain(turn: Turn): void {
  const { state, snap } = turn;
  if (!state.isInDoubt || state.writing.size > 0) return;
  const { epoch } = state;
  loadVotes(state, snap);
  state.epoch = Math.max(epoch, state.epoch);
  state.isInDoubt = false;
}

function onLost(turn: Turn, peer: NodeId): void {
  const { state } = turn;
  // Store sync has a link to its own node. A leader that loses it still leads, and keeps its holds.
  if (peer === state.config.self) return;
  if (state.unansweredMs.has(peer) || peer === state.leader)
    state.unansweredMs.set(peer, Number.NEGATIVE_INFINITY);
  if (peer === state.leader) onLeaderLost(turn);
  state.leading?.inflights.delete(peer);
  onLinkLost(turn, peer);
  onOfferFailed(turn, peer, null);
  if (state.fetching?.peer === peer) state.fetching = null;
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
  /** This node leads, every value it found and one of its own are chosen, and a majority's leases hold. */
  readonly isSettledLeader: boolean;
  /** A trim is proposed: a hold granted now would not stop it. */
  readonly isTrimming: boolean;
  /** The peer that showed that this node needs a store sync, or null. */
  readonly mustSync: NodeId | null;
  /** This disk is an old copy and needs `cairn node replace`. */
  readonly isRegressed: boolean;
  /** A write found no space. Voting or applying is suspended until one succeeds. */
  readonly isFull: boolean;
  /** The longest that a vote has lately taken to reach the disk, up to `FLUSH_MS_MAX`. */
  readonly flushMs: number;
};

export function factsOf(state: PaxosState, monotonicMs: number): ReplicaFacts {
  const { phase, leader, epoch, first, last, applied, mustSync, isRegressed } = state;
  return {
    phase,
    leader,
    epoch,
    round: (state.leading?.ballot ?? state.leaderBallot).round,
    first,
    last,
    applied,
    isSettledLeader: isSettled(state) && leasesHold(state, monotonicMs),
    isTrimming: trimInFlight(state),
    mustSync,
    isRegressed,
    isFull: state.isFull || state.refusedUpTo !== null,
    flushMs: Math.round(slowestMs(state.flushTime, monotonicMs)),
  };
}

/** Records the lowest version that live holds protect from trimming, or null if there is no hold. */
export function setHeld(state: PaxosState, lowest: number | null): void {
  state.held = lowest;
}

/** Records whether anyone, such as a KV watcher, is waiting for versions to be applied. */
export function setFollowed(state: PaxosState, isFollowed: boolean): void {
  state.isFollowed = isFollowed;
}

/** `sync/synchronizing` is on disk, or about to be: from here on this node does not vote, lead or serve. */
export function beginSync(
  state: PaxosState,
  services: readonly Service[],
  { timeMs, monotonicMs }: Clocks,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const turn: Turn = { state, services, snap, timeMs, monotonicMs, out: [] };
  fall(turn);
  enter(turn, "syncing");
  turn.out.push({ kind: "disarm", timer: ELECT_TIMER });
  return turn.out;
}

/** The sync flag is cleared: reloads all state and looks for a leader. */
export function endSync(
  state: PaxosState,
  services: readonly Service[],
  { timeMs, monotonicMs }: Clocks,
  snap: Snapshot,
): readonly PaxosEffect[] {
  const turn: Turn = { state, services, snap, timeMs, monotonicMs, out: [] };
  const { epoch, promised } = state;
  checkFormats(services, snap);
  load(state, snap);
  state.epoch = Math.max(epoch, state.epoch);
  // On a stalled disk, a vote from before the sync may still be in flight. Do not vote until it can
  // be read back.
  if (compareBallots(promised, state.promised) > 0) state.promised = promised;
  if (state.writing.size > 0) state.isInDoubt = true;
  see(state, promised);
  state.mustSync = null;
  state.fetching = null;
  state.fetchNext = null;
  enter(turn, "looking");
  probe(turn);
  announce(turn, false);
  armElection(turn);
  return turn.out;
}
