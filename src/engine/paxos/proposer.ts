/**
 * The proposer: the leader's side of Paxos (docs/design/paxos.md). A batch is sent to followers while
 * it is written locally. A version is chosen once a majority of all voting members has it on disk, and
 * versions are chosen in order. At most four new versions are in flight. Waiting writes share a
 * proposal, and may wait briefly for more (gather.ts).
 */

import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { Op } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import { adaptiveTimeout, decayedPeakMs } from "../base/progress.ts";
import { pluralized } from "../base/text.ts";
import { encodeBatch, encodedBatchBytes } from "../store/batch.ts";
import { replicatedKeys } from "../store/keys.ts";
import { type Answer, type AnswerOf, refused } from "../wire/messages.ts";
import { accept } from "./acceptor.ts";
import { type Ballot, ballotText, compareBallots } from "./ballot.ts";
import { broadcastAfterMs, clearBystanders, LAZY_COMMIT_MS } from "./bystanders.ts";
import { armExpiry, queueNoOpReplies, replyWhenChosen, respond, setQueue } from "./clients.ts";
import {
  type ClusterMap,
  findVoter,
  isVoterDisk,
  majorityOf,
  mapInBatch,
  nonVotersOf,
  type PaxosMember,
  putMap,
} from "./cluster/cluster-map.ts";
import { openTerm } from "./core/collect.ts";
import {
  closeProposal,
  countAccept,
  newestHash,
  nextChosen,
  recordProposal,
} from "./core/commit.ts";
import { leaseHolds } from "./core/leases.ts";
import { isLeaderReady } from "./core/reads.ts";
import type { PaxosEntry } from "./core/state.ts";
import { newestMap, selfOf } from "./core/voters.ts";
import { observeBallot } from "./core/votes.ts";
import { envelope, moveBeforeWrites, sendPaxos } from "./effects.ts";
import { becomeLooking, PENDING_WRITES_MAX } from "./eligibility.ts";
import { GATHER_TIMER, recordLatency, shouldBatch } from "./gather.ts";
import { hasClientCapacity, learn } from "./history.ts";
import {
  areInflightsFull,
  expireInflights,
  hasVersion,
  LARGE_BATCH_BYTES,
  newInflights,
} from "./inflights.ts";
import { isMajorityPresent, otherVoters } from "./queries.ts";
import { paxosEntry } from "./records.ts";
import { recordPeerAck } from "./remembered.ts";
import type { CallOutcome } from "./services/command.ts";
import { evaluate, PROPOSAL_BYTES_MAX, serviceOf } from "./services/services.ts";
import { viewAt } from "./services/view.ts";
import { timeoutReason } from "./silence.ts";
import {
  admitBySpace,
  deductSpace,
  isMajorityLowOnSpace,
  NO_SPACE_REPLY,
  opsThatFit,
} from "./space.ts";
import { type LeaderState, newLeaderState } from "./state/leader.ts";
import type { PaxosState, StepContext } from "./state.ts";
import { dueTrimOps, trimFacts } from "./trim.ts";
import { tryBypassQueue } from "./urgent.ts";

const IN_FLIGHT_MAX = 4;
/**
 * A new leader may find thousands of versions. At most this many beyond the newest chosen one are
 * sent, or followers would refuse them.
 */
const AHEAD_COUNT_MAX = PENDING_WRITES_MAX / 2;
/** The pause after a proposal that took long to evaluate, in which votes and leases are handled. */
const REST_MS = 1;
/**
 * A COMMIT waits this long for a BEGIN to piggyback on: a client that writes sequentially sends its
 * next value by then. Under load the wait is LAZY_COMMIT_MS.
 */
const PIGGYBACK_MS = 5;
export const NOTIFY_TIMER = "tell";
export const BYSTANDER_TIMER = "bystanders";

/**
 * Starts leading: proposes the found values again under this ballot, then a version of its own. The
 * leader is settled once that is chosen.
 */
export function startLeading(ctx: StepContext, ballot: Ballot, found: readonly PaxosEntry[]): void {
  const { state, monotonicMs } = ctx;
  const leading = newLeaderState(openTerm(state, ballot, found), state.last, monotonicMs);
  state.leading = leading;
  state.leader = state.config.self;
  state.mustSync = null; // another member supplied the missing versions
  mark(
    ctx,
    "paxos.leads",
    `leads epoch ${state.votes.epoch} under ballot ${ballotText(ballot)}, with ${pluralized(found.length, "proposal")} to finish after version ${state.last}`,
  );
  for (const entry of found) begin(ctx, leading, { ...entry, ballot, stored: false });
  const genesis = [
    putMap({ ...state.map, version: leading.ownVersion }),
    ...(state.config.foundingOps ?? []),
  ];
  propose(ctx, leading, newestMap(state).version === 0 ? genesis : [], []);
  setQueue(
    state,
    state.clients.queue.filter((command) => !tryBypassQueue(ctx, command)),
  );
}

/** Proposes the next version, to the active followers and to the local disk. */
function propose(
  ctx: StepContext,
  leading: LeaderState,
  operations: readonly Op[],
  outcomes: readonly CallOutcome[],
): void {
  const { state } = ctx;
  const version = leading.newest + 1;
  const prev = newestHash(state, leading);
  const batch: Op[] = [
    ...operations,
    { op: "put", key: replicatedKeys.proposer(), value: leading.name },
  ];
  const entry = paxosEntry(version, leading.ballot, encodeBatch(batch, prev), { batch, prev });
  deductSpace(state.applying, entry.batch.length);
  leading.trimming.proposedBytes += entry.batch.length;
  replyWhenChosen(ctx, entry, outcomes);
  begin(ctx, leading, entry);
}

function begin(ctx: StepContext, leading: LeaderState, entry: PaxosEntry): void {
  const { state } = ctx;
  const map = recordProposal(state, leading, entry);
  if (map !== null) clearBystanders(leading);
  if (entry.version <= state.last + AHEAD_COUNT_MAX) sendBegins(ctx, leading, entry);
  accept(ctx, entry, null);
}

/**
 * Sends BEGIN ahead of this step's writes. If it waited for the previous version's write, later
 * steps' versions would overtake it and find a gap (with 64 clients, 1% of versions then waited for
 * a renewal).
 */
function sendBegins(ctx: StepContext, leading: LeaderState, entry: PaxosEntry): void {
  const { out, state, monotonicMs } = ctx;
  const { pacing } = leading;
  pacing.sentAtMs.set(entry.version, monotonicMs);
  pacing.announced = state.last;
  const from = out.length;
  for (const { id } of state.map.members) {
    if (id === state.config.self || pacing.bystanders.has(id) || pacing.away.has(id)) continue;
    if (pacing.inflights.get(id)?.isBehind !== true) sendBegin(ctx, leading, id, entry);
  }
  if (pacing.bystanders.size > 0) {
    pacing.withheldVersion = entry.version;
    passBy(ctx, leading);
  }
  moveBeforeWrites(ctx, from);
}

/** Sends BEGIN to a follower, unless that version is already in flight to it or its window is full. */
function sendBegin(
  ctx: StepContext,
  leading: LeaderState,
  to: NodeId,
  { ballot, version, batch }: PaxosEntry,
): void {
  const { state, monotonicMs } = ctx;
  const inflights = leading.pacing.inflights.getOrInsertComputed(to, newInflights);
  const isLarge = batch.length >= LARGE_BATCH_BYTES;
  if (isLarge && hasVersion(inflights, version)) return;
  if (areInflightsFull(inflights)) {
    inflights.isBehind = true;
    return;
  }
  const { cluster, epoch, birth } = envelope(state);
  const requestId = sendPaxos(ctx, to, {
    kind: "paxos.begin",
    cluster,
    epoch,
    birth,
    ballot,
    version,
    batch,
    reached: state.last,
  });
  if (!isLarge) return;
  if (inflights.begins.size === 0) inflights.progressMs = monotonicMs;
  inflights.begins.set(requestId, { version, bytes: batch.length });
}

/** Removes a large BEGIN from a follower's in-flight window once the follower has accepted or refused it. */
export function onBeginAnswered(
  { state, monotonicMs }: StepContext,
  from: NodeId,
  requestId: number,
): void {
  const inflights = state.leading?.pacing.inflights.get(from);
  if (inflights?.begins.delete(requestId) === true) inflights.progressMs = monotonicMs;
}

/**
 * Resends versions that a follower has not accepted for a renewal period, or longer on slow disks:
 * the message or its reply was lost.
 */
export function resendBegins(ctx: StepContext, leading: LeaderState): void {
  const { state, monotonicMs } = ctx;
  const answerMs = adaptiveTimeout(
    state.config.timing.renewMs,
    decayedPeakMs(state.pacing.flushTime, monotonicMs),
  );
  for (const inflights of leading.pacing.inflights.values())
    expireInflights(inflights, answerMs, monotonicMs);
  leading.pacing.away.clear();
  beginFor(ctx, leading, otherVoters(state), answerMs);
}

/**
 * Sends the versions that have been in flight for `sinceMs` to those of `members` that have not
 * accepted them.
 */
function beginFor(
  ctx: StepContext,
  leading: LeaderState,
  members: readonly PaxosMember[],
  sinceMs: number,
): void {
  const { state, monotonicMs } = ctx;
  for (
    let version = state.last + 1;
    version <= Math.min(leading.newest, state.last + AHEAD_COUNT_MAX);
    version++
  ) {
    const entry = state.votes.accepted.get(version);
    if (
      entry === undefined ||
      monotonicMs - (leading.pacing.sentAtMs.get(version) ?? monotonicMs) < sinceMs
    )
      continue;
    for (const { id, number } of members)
      if (leading.accepts.get(version)?.has(number) !== true) sendBegin(ctx, leading, id, entry);
  }
}

/** Sends the versions in flight to a follower that has just caught up, and so can now accept them. */
export function sendMissedBegins(ctx: StepContext, to: NodeId): void {
  const { state } = ctx;
  const { leading } = state;
  const member = findVoter(state.map, to);
  if (leading === null || member === null || leading.pacing.away.has(to)) return;
  leading.trimming.heardAtVersion.set(member.number, state.last);
  hasCaughtUp(leading, to);
  if (!leading.pacing.bystanders.has(to)) beginFor(ctx, leading, [member], 0);
}

function hasCaughtUp(leading: LeaderState, follower: NodeId): void {
  const inflights = leading.pacing.inflights.get(follower);
  if (inflights !== undefined) inflights.isBehind = false;
}

function passBy(ctx: StepContext, leading: LeaderState): void {
  if (!leading.pacing.isWithholding) armTimer(ctx, BYSTANDER_TIMER, LAZY_COMMIT_MS);
  leading.pacing.isWithholding = true;
}

/**
 * Notifies bystanders and non-voters of chosen versions. A version that is still not chosen goes to all
 * followers, which then stay active.
 */
export function onBystanderTimer(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { leading } = state;
  if (leading === null) return;
  const { pacing } = leading;
  pacing.isWithholding = false;
  if (
    pacing.withheldVersion > state.last &&
    monotonicMs - (pacing.sentAtMs.get(state.last + 1) ?? monotonicMs) >= broadcastAfterMs(state)
  ) {
    clearBystanders(leading);
    pacing.withheldVersion = 0;
    const present = otherVoters(state).filter(({ id }) => !pacing.away.has(id));
    beginFor(ctx, leading, present, 0);
  } else if (pacing.announcedToBystanders < state.last) {
    pacing.announcedToBystanders = state.last;
    for (const { id } of otherVoters(state))
      if (pacing.bystanders.has(id)) sendCommit(ctx, leading, id);
    for (const { id } of nonVotersOf(state.map)) sendCommit(ctx, leading, id);
  }
  if (pacing.withheldVersion > state.last) passBy(ctx, leading);
}

function sendCommit(ctx: StepContext, { ballot }: LeaderState, to: NodeId): void {
  const { state } = ctx;
  sendPaxos(ctx, to, { kind: "paxos.commit", ...envelope(state), ballot, reached: state.last });
}

/**
 * Proposes as much as the window, the apply lag and the leases allow, then a trim if one is due and
 * there is room.
 */
export function pumpProposals(ctx: StepContext): void {
  const { state } = ctx;
  const { leading } = state;
  if (leading === null) return;
  if (selfOf(state) === null) {
    mark(ctx, "paxos.removed", "is no member any more");
    becomeLooking(ctx);
    return;
  }
  if (state.handover?.offer === null) return;
  while (state.clients.queue.length > 0 && mayPropose(ctx, leading) && proposeQueue(ctx, leading));
  if (!hasTrimRoom(state, leading)) return;
  const trim = dueTrimOps(ctx);
  if (trim !== null) proposeTrim(ctx, leading, trim);
}

const hasTrimRoom = ({ last }: PaxosState, leading: LeaderState): boolean =>
  leading.newest - last < IN_FLIGHT_MAX && leading.maps.length === 0;

/**
 * Handles an operator's trim request. If anything can be trimmed, the proposal's outcome is the
 * reply. Otherwise the reply gives the reason.
 */
export function onTrim(ctx: StepContext, id: number) {
  const { state, monotonicMs } = ctx;
  const { leading, config } = state;
  const facts = trimFacts(state, monotonicMs, true);
  if (leading === null || facts === null) {
    const text = `${config.self} does not lead with a majority's leases: ${state.leader === null ? timeoutReason(state, monotonicMs) : `it follows ${state.leader}`}`;
    return emitAnswer(ctx, id, refused("PAXOS_NO_QUORUM", text, { retry: true }));
  }
  const hasRoom = hasTrimRoom(state, leading);
  const ops = hasRoom ? dueTrimOps(ctx, true) : null;
  if (ops === null)
    return emitAnswer(ctx, id, {
      kind: "paxos.trimmed",
      ...facts,
      ...(hasRoom ? {} : { by: "proposals" }),
      next: facts.first,
      version: 0,
    });
  const outcome: CallOutcome = {
    id,
    isForwarded: false,
    deadlineMs: monotonicMs + config.timing.requestMs,
    body: { kind: "paxos.trimmed", ...facts, version: leading.newest + 1 },
  };
  armExpiry(ctx); // before the write, which may hang
  proposeTrim(ctx, leading, ops, [outcome]);
}

/**
 * Makes one proposal from the queue. Returns false if the rest must wait for the versions in
 * flight.
 */
function proposeQueue(ctx: StepContext, leading: LeaderState): boolean {
  const { state, services } = ctx;
  const isDrained = leading.newest === state.last;
  const isAlone = isNextAlone(ctx);
  if (isAlone && !(isDrained && isLeaderReady(state))) return false; // earlier proposals must be committed first
  const { now, later, full } = admitBySpace(state, leading, ctx.monotonicMs);
  if (full.length > 0) {
    for (const command of full) respond(ctx, command, NO_SPACE_REPLY, state.last);
    setQueue(state, [...now, ...later]);
    return true;
  }
  const { operations, outcomes, left, isSpent } = evaluate(
    services,
    now,
    viewAt(ctx, leading.newest),
    leading.newest + 1,
    leading.clients.histories,
    ctx.timeMs,
    {
      monotonicMs: ctx.monotonicMs,
      isTight: isMajorityLowOnSpace(state, ctx.monotonicMs),
      opsMax: opsThatFit(state, leading, ctx.monotonicMs),
      memory: leading.clients.memory,
    },
  );
  if (isSpent) {
    leading.pacing.isResting = true;
    armTimer(ctx, GATHER_TIMER, REST_MS);
  }
  const isLarge = encodedBatchBytes(operations, state.lastHash) > 2 * PROPOSAL_BYTES_MAX;
  if (isLarge && !isDrained) {
    leading.clients.histories.clear(); // this evaluation is discarded
    return false;
  }
  setQueue(state, later.length === 0 ? left : [...left, ...later]);
  const refusal = isAlone ? refusalOf(ctx, leading, mapInBatch(operations)) : null;
  if (refusal !== null) {
    leading.clients.histories.clear();
    for (const outcome of outcomes) respond(ctx, outcome, refusal, leading.newest);
  } else if (operations.length > 0) propose(ctx, leading, operations, outcomes);
  else queueNoOpReplies(ctx, outcomes, leading.newest);
  return !isLarge;
}

/**
 * Refuses a membership change after which the available members would not be a majority: the
 * cluster could decide nothing, not even to undo it. A joining node counts as available, since it
 * asked to join. A replacement disk does not.
 */
function refusalOf(
  { state, monotonicMs }: StepContext,
  leading: LeaderState,
  next: ClusterMap | null,
): Answer | null {
  if (next === null) return null;
  const isThere = (member: PaxosMember): boolean =>
    findVoter(state.map, member.id) === null ||
    (isVoterDisk(state.map, member.number, member.birth) &&
      (member.id === state.config.self || leaseHolds(leading, member, monotonicMs)));
  const absent = next.members.filter((member) => !isThere(member)).map(({ id }) => id);
  const wanted = majorityOf(next);
  if (next.members.length - absent.length >= wanted) return null;
  const text = `a majority would then be ${wanted} of ${next.members.length} members, and ${absent.join(", ")} would be unavailable`;
  return refused("PAXOS_NO_QUORUM", text, { retry: true });
}

/** Whether the next queued command must be proposed alone, as a membership change must. */
function isNextAlone({ state, services }: StepContext): boolean {
  const [next] = state.clients.queue;
  return next !== undefined && serviceOf(services, next.body)?.isAlone(next.body) === true;
}

function proposeTrim(
  ctx: StepContext,
  leading: LeaderState,
  ops: readonly Op[],
  outcomes: readonly CallOutcome[] = [],
): void {
  leading.trimming.trimVersion = leading.newest + 1;
  mark(
    ctx,
    "paxos.trim",
    `trim [${ctx.state.first}, ${trimEnd(ops)}) is proposed as version ${leading.trimming.trimVersion}`,
  );
  propose(ctx, leading, ops, outcomes);
}

const trimEnd = (ops: readonly Op[]): string => {
  const [first] = ops;
  return first?.op === "delRange" ? String(Number(`0x${first.end.slice(-8).toHex()}`)) : "?";
};

/**
 * Whether clients' writes may be proposed now. That needs a majority's recent acks, so that writes in a
 * minority fail definitely instead of being left in doubt.
 */
function mayPropose(ctx: StepContext, leading: LeaderState): boolean {
  const { state, monotonicMs } = ctx;
  if (
    leading.pacing.isResting ||
    leading.newest - state.last >= IN_FLIGHT_MAX ||
    !hasClientCapacity(state) ||
    !isMajorityPresent(state, monotonicMs)
  )
    return false;
  // A membership change is in flight alone.
  return leading.maps.length === 0 && !shouldBatch(ctx, leading);
}

export function onAccept(ctx: StepContext, from: NodeId, body: AnswerOf<"paxos.accept">) {
  const { state } = ctx;
  const { leading } = state;
  const member = countAccept(state, from, body);
  if (leading === null || member === null) return mark(ctx, "paxos.late-accept");
  recordPeerAck(state.memory, member.number, body.birth, body.ballot, body.version);
  leading.trimming.heardAtVersion.set(member.number, state.last);
  if (body.version === leading.newest) hasCaughtUp(leading, from);
  if (leading.accepts.has(body.version))
    leading.pacing.awaitedCounts.set(from, 1 + (leading.pacing.awaitedCounts.get(from) ?? 0));
  markChosen(ctx, leading);
}

/**
 * Marks the versions that a majority has as chosen, in order. The leader's disk counts like any
 * other, once the entry is durable. The apply lag is not checked: there was room when they were
 * proposed, or the leader needs them to become settled.
 */
export function markChosen(ctx: StepContext, leading: LeaderState): void {
  const { state } = ctx;
  for (let next = nextChosen(state, leading); next !== null; next = nextChosen(state, leading)) {
    const { version } = next;
    recordLatency(ctx, leading, version);
    if (!learn(ctx, next)) return;
    // Announce a membership change at once: whoever elects the next leader must know the voters,
    // even if this leader dies now or was just removed.
    if (mapInBatch(next.ops) !== null)
      for (const { id } of otherVoters(state)) sendCommit(ctx, leading, id);
    if (state.map.nonVoters !== undefined) passBy(ctx, leading);
    closeProposal(leading, version);
    leading.pacing.sentAtMs.delete(version);
    leading.pacing.progressMs = ctx.monotonicMs;
    const ahead =
      version + AHEAD_COUNT_MAX <= leading.newest
        ? state.votes.accepted.get(version + AHEAD_COUNT_MAX)
        : undefined;
    if (ahead !== undefined) sendBegins(ctx, leading, ahead);
  }
}

/**
 * Sends COMMIT to followers, unless a BEGIN or LEASE has carried it: at once if a follower's client is
 * waiting, otherwise after a short timer.
 */
export function notifyFollowers(ctx: StepContext): void {
  const { state } = ctx;
  const { leading } = state;
  if (leading === null) return;
  const { pacing } = leading;
  if (pacing.announced >= state.last) {
    if (pacing.announceWhen === "now") pacing.announceWhen = "never";
    return;
  }
  if (pacing.announceWhen !== "now") {
    if (pacing.announceWhen === "never")
      armTimer(ctx, NOTIFY_TIMER, pacing.bystanders.size > 0 ? LAZY_COMMIT_MS : PIGGYBACK_MS);
    pacing.announceWhen = "soon";
    return;
  }
  pacing.announceWhen = "never";
  pacing.announced = state.last;
  for (const { id } of otherVoters(state))
    if (!pacing.bystanders.has(id)) sendCommit(ctx, leading, id);
}

export function onNotifyTimer({ state }: StepContext): void {
  if (state.leading?.pacing.announceWhen === "soon") state.leading.pacing.announceWhen = "now";
}

/** Handles a refusal. If the member promised a newer ballot, this leader is deposed. */
export function onBeginRefused(
  ctx: StepContext,
  from: NodeId,
  body: AnswerOf<"paxos.refused">,
): void {
  const { state } = ctx;
  observeBallot(state, body.promised);
  if (body.why === "synchronizing" || body.why === "stranger") state.leading?.pacing.away.add(from);
  if (body.why === "busy" && state.leading !== null)
    state.leading.pacing.progressMs = ctx.monotonicMs;
  if (state.leading === null || compareBallots(body.promised, state.leading.ballot) <= 0) return;
  mark(ctx, "paxos.deposed", `${from} promised ${ballotText(body.promised)}`);
  becomeLooking(ctx);
}
