/**
 * Leader leases (docs/design/paxos.md). A follower promises not to vote for another leader for a while,
 * and the leader serves reads locally while a majority's leases are valid. The leader counts from
 * sending, minus a margin for clock drift; the follower counts from receipt. A lease writes nothing to
 * disk. LEASE also carries the newest chosen version and its chain hash. `core/leases.ts` has these
 * rules, and this file the messages and the timeouts.
 */

import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { decayedPeakMs, recordResponse, transferMs } from "../base/progress.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { type Ballot, ballotText, sameBallot } from "./ballot.ts";
import { pickBystanders } from "./bystanders.ts";
import { findVoter, isNonVoter, majorityOf, nonVotersOf } from "./cluster/cluster-map.ts";
import {
  countLeaseAck,
  forgetOldLeases,
  grantLease,
  grantOwnLease,
  leaseHolds,
  recordLeaseSent,
  whyNoLease,
} from "./core/leases.ts";
import { requeueReads } from "./core/reads.ts";
import { canVote } from "./core/voters.ts";
import { isBelowPromise, observeBallot, raiseEpoch } from "./core/votes.ts";
import { envelope, refuse, sendPaxos, writeVote } from "./effects.ts";
import { becomeLooking, ELECT_TIMER, RENEW_TIMER, rankSelfLast } from "./eligibility.ts";
import { commitP99Us } from "./gather.ts";
import { hasApplyCapacity } from "./history.ts";
import { lowestVersion } from "./inflights.ts";
import { endLargeProbe, sendLargeProbe } from "./large-probe.ts";
import { checkChainHash, commitUpTo, fetchFrom, flagIfNeedsSync } from "./learner.ts";
import { resendBegins } from "./proposer.ts";
import { isMajorityPresent, otherVoters } from "./queries.ts";
import { chosenHash, putVote } from "./records.ts";
import { recordAckGap } from "./silence.ts";
import { firstOrFreeSpace, onSpaceReport } from "./space.ts";
import type { LeaderState } from "./state/leader.ts";
import { type StepContext, setPaxosPhase } from "./state.ts";
import { resetBackoff } from "./timeouts.ts";
import { isNearlyCaughtUp } from "./trim.ts";

/**
 * A leader steps down after this many lease periods without a majority's acks, so that another
 * can lead.
 */
const LEASES_MISSED_MAX = 2;

/** An ack is ignored if its lease was sent this many lease periods ago. */
const LEASES_REMEMBERED = 10;
/** A follower waits at most this many lease periods for a leader whose leases have been late. */
const LEASES_AWAITED_MAX = 4;
/**
 * A leader that is short of CPU time stalls for up to this multiple of its usual delay, as when it loads
 * and compiles a service for its first client.
 */
const STALL_FACTOR = 16;

/** A disk that takes this long for one write counts as hung, and so does a leader for one version. */
const HUNG_MS = 10_000;
/** A leader steps down after a write stalls this long if only its own disk delays clients, before they time out. */
const OUTPACED_MS = 2_500;

/** Gives every member, this one included, a new lease. */
export function renewLeaderLease(ctx: StepContext) {
  const { state, monotonicMs } = ctx;
  const { leading } = state;
  if (leading === null) return;
  const { pacing } = leading;
  const { leaseMs, renewMs } = state.config.timing;
  // Discount the time that this process was stalled: it sent no leases, and acks may be waiting unread.
  pacing.lastHeldMs += Math.max(0, monotonicMs - pacing.renewedMs - 2 * renewMs);
  pacing.renewedMs = monotonicMs;
  if (isMajorityPresent(state, monotonicMs)) pacing.lastHeldMs = monotonicMs;
  if (monotonicMs - pacing.lastHeldMs > LEASES_MISSED_MAX * leaseMs) {
    mark(
      ctx,
      "paxos.minority",
      `no majority held a lease for ${LEASES_MISSED_MAX * leaseMs} ms: stands down`,
    );
    return becomeLooking(ctx);
  }
  const hindrance = whyOthersShouldLead(ctx, leading);
  if (hindrance !== null) {
    // Leases are small and need no disk, so renewing them would keep the others from leading.
    rankSelfLast(ctx, hindrance);
    return becomeLooking(ctx);
  }
  resendBegins(ctx, leading);
  forgetOldLeases(leading, LEASES_REMEMBERED * leaseMs, monotonicMs);
  grantOwnLease(state, leading, monotonicMs);
  pacing.announced = state.last;
  pacing.announcedToBystanders = state.last;
  pickBystanders(ctx, leading);
  for (const { id } of otherVoters(state))
    recordLeaseSent(leading, sendLease(ctx, leading, id), monotonicMs);
  for (const { id } of nonVotersOf(state.map)) sendLease(ctx, leading, id); // non-voters only learn who leads
  armTimer(ctx, RENEW_TIMER, renewMs);
}

/** Why this leader does no work that a majority without it could do, or null. */
function whyOthersShouldLead(ctx: StepContext, leading: LeaderState): string | null {
  const { state, monotonicMs } = ctx;
  const responding = otherVoters(state).filter((each) => leaseHolds(leading, each, monotonicMs));
  const dropsLarge = endLargeProbe(ctx, leading);
  if (responding.length < majorityOf(state.map)) return null;
  if (dropsLarge) return "its links drop large packets";
  const [oldest] = state.writing.values();
  const writingMs = monotonicMs - (oldest?.sinceMs ?? monotonicMs);
  if (writingMs > HUNG_MS) return `its disk has not stored anything for ${HUNG_MS / 1_000} s`;
  if (writingMs > OUTPACED_MS && isOutpaced(ctx, leading))
    return "writes wait for its disk, and for no other";
  return isVersionOverdue(ctx, leading)
    ? `it has committed nothing for ${HUNG_MS / 1_000} s, though the others answer`
    : null;
}

/** Whether the oldest version in flight has taken longer than any working disk and link would. */
function isVersionOverdue({ state, monotonicMs }: StepContext, { pacing }: LeaderState): boolean {
  const sentMs = pacing.sentAtMs.get(state.last + 1) ?? monotonicMs;
  const bytes = state.votes.accepted.get(state.last + 1)?.batch.length ?? 0;
  return monotonicMs - Math.max(sentMs, pacing.progressMs) > HUNG_MS + transferMs(bytes);
}

/** Whether writes wait for this member's store, while a majority without it has applied everything. */
function isOutpaced({ state, monotonicMs }: StepContext, leading: LeaderState): boolean {
  if (state.clients.queue.length === 0 || hasApplyCapacity(state)) return false;
  const ahead = otherVoters(state).filter(
    (member) =>
      leaseHolds(leading, member, monotonicMs) &&
      leading.trimming.reached.get(member.number) === state.last,
  );
  return ahead.length >= majorityOf(state.map);
}

function sendLease(ctx: StepContext, leading: LeaderState, to: NodeId): number {
  const { state, monotonicMs } = ctx;
  const { leaseMs } = state.config.timing;
  const { ballot } = leading;
  const announcement = {
    ...chosenFor(ctx, leading, to),
    first: state.first,
    commitP99Us: commitP99Us(leading, monotonicMs),
  };
  return sendPaxos(ctx, to, {
    kind: "paxos.lease",
    ...envelope(state),
    ballot,
    leaseMs,
    ...announcement,
  });
}

/**
 * Returns the chosen version that a LEASE announces to a follower. A lease overtakes large BEGINs, and
 * if it named their versions, the follower would fetch them too.
 */
function chosenFor(
  { state, snap }: StepContext,
  leading: LeaderState,
  to: NodeId,
): Pick<RequestOf<"paxos.lease">, "reached" | "hash"> {
  const inflights = leading.pacing.inflights.get(to);
  const reached = inflights === undefined ? state.last : lowestVersion(inflights) - 1;
  const hash =
    reached < state.last && reached >= state.first ? chosenHash(state, snap, reached) : null;
  return hash === null ? { reached: state.last, hash: state.lastHash } : { reached, hash };
}

/** Returns true if a LEASE comes from the newest known leader. Otherwise it refuses the request, or halts. */
export function admitsLease(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.lease">,
) {
  const { state, monotonicMs } = ctx;
  const { ballot } = body;
  observeBallot(state, ballot);
  const why = whyNoLease(state, from, ballot, monotonicMs);
  if (why === "stranger") return refuse(ctx, id, why, `no lease for ${from} here`);
  if (why === "busy") return refuse(ctx, id, why, "no lease before the disk was read again");
  if (why === "promised")
    return refuse(
      ctx,
      id,
      why,
      `${ballotText(state.votes.promised)} is promised, ${from} leads under less`,
    );
  if (why !== null) return refuse(ctx, id, why, `a lease of ${state.votes.lease?.leader} runs`);
  return checkChainHash(ctx, from, body.reached, body.hash);
}

export function onLease(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.lease">,
) {
  const { state } = ctx;
  // A new disk has only the voters of its config, and this leader may have joined after those.
  if (state.phase !== "syncing" && !canVote(state) && findVoter(state.map, from) === null)
    catchUpFrom(ctx, from, body.first, body.reached);
  if (admitsLease(ctx, id, from, body) !== true) return;
  const { ballot } = body;
  follow(ctx, from, body);
  // Report `applied`, which trimming relies on: versions that are only in memory die with this
  // process.
  emitAnswer(ctx, id, {
    kind: "paxos.lease-ack",
    ...envelope(state),
    ballot,
    first: firstOrFreeSpace(state),
    last: state.applying.applied,
  });
}

function follow(
  ctx: StepContext,
  from: NodeId,
  { ballot, leaseMs, reached, first, epoch }: RequestOf<"paxos.lease">,
): void {
  const { state, monotonicMs } = ctx;
  if (state.leading !== null || state.phase === "collecting" || state.phase === "electing")
    becomeLooking(ctx);
  if (!sameBallot(state.leaderBallot, ballot)) requeueReads(state.clients);
  if (state.phase === "looking")
    mark(ctx, "paxos.follows", `follows ${from} under ballot ${ballotText(ballot)}`);
  const silenceMs = allowedSilenceMs(ctx, ballot, leaseMs);
  // Grant the lease even without a vote: the leader may already know that this disk is a voter.
  grantLease(state, from, { ballot, leaseMs }, monotonicMs);
  state.leader = from;
  state.leaderBallot = ballot;
  state.pacing.ignoredCandidate = null;
  state.pacing.fruitlessAcks = 0;
  state.pacing.repeatedAcks = 0;
  resetBackoff(state);
  setPaxosPhase(ctx, "following");
  if (epoch > state.votes.epoch && epoch % 2 === 0) {
    raiseEpoch(state, epoch);
    writeVote(ctx, { kind: "vote", ballot: state.votes.promised }, [putVote(state)]);
  }
  armTimer(ctx, ELECT_TIMER, silenceMs, state.config.timing.electMs);
  if (!flagIfNeedsSync(ctx, from, first)) {
    state.mustSync = null;
    commitUpTo(ctx, from, ballot, reached);
  }
}

/** Records how late this lease has come, and returns how long to wait for the next one. */
function allowedSilenceMs(
  { state, monotonicMs }: StepContext,
  ballot: Ballot,
  leaseMs: number,
): number {
  const { config } = state;
  const { lease } = state.votes;
  const { leaseDelay } = state.pacing;
  const limitMs = LEASES_AWAITED_MAX * leaseMs;
  if (lease !== null && sameBallot(lease.ballot, ballot)) {
    const delayMs = monotonicMs - (lease.untilMs - leaseMs + config.timing.renewMs);
    // A longer gap was an outage, and says nothing about the leader's pace.
    if (delayMs < limitMs) recordResponse(leaseDelay, delayMs, monotonicMs);
  }
  return Math.min(
    limitMs,
    Math.max(leaseMs, Math.floor(STALL_FACTOR * decayedPeakMs(leaseDelay, monotonicMs))),
  );
}

export function onLeaseAck(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  body: AnswerOf<"paxos.lease-ack">,
) {
  const { state } = ctx;
  const { leading } = state;
  if (isNonVoter(state.map, from)) return;
  const ack = countLeaseAck(state, from, requestId, body);
  if (leading === null || ack === null) return mark(ctx, "paxos.late-lease-ack");
  const { member, isCounted } = ack;
  onSpaceReport(state.applying, member.number, body.first);
  leading.trimming.reached.set(
    member.number,
    Math.max(body.last, leading.trimming.reached.get(member.number) ?? 0),
  );
  if (!isCounted)
    return mark(ctx, "paxos.old-birth", `a lease of another disk of ${from} does not count`);
  recordAckGap(ctx, leading, member);
  leading.pacing.ackedMs.set(member.number, ctx.monotonicMs);
  leading.trimming.heardAtVersion.set(member.number, state.last);
  if (isNearlyCaughtUp(state, body.last))
    leading.trimming.nearAtBytes.set(member.number, leading.trimming.proposedBytes);
}

/** Handles a lost link to the leader. It is not merely slow, so the election starts as soon as its lease ends. */
export function onLeaderLost(ctx: StepContext): void {
  const { state, monotonicMs } = ctx;
  const { leaseMs, electMs } = state.config.timing;
  const isExtended = STALL_FACTOR * state.pacing.leaseDelay.peakMs > leaseMs;
  if (state.phase === "following" && state.votes.lease !== null && isExtended)
    armTimer(
      ctx,
      ELECT_TIMER,
      Math.ceil(Math.max(0, state.votes.lease.untilMs - monotonicMs)),
      electMs,
    );
}

/** Handles COMMIT, unless its ballot is below this member's promise. From a follower, it reports lost writes. */
export function onCommit(
  ctx: StepContext,
  id: number,
  from: NodeId,
  { ballot, reached }: RequestOf<"paxos.commit">,
) {
  const { state } = ctx;
  emitAnswer(ctx, id, { kind: "paxos.noted" });
  if (state.leading !== null && sameBallot(state.leading.ballot, ballot))
    return sendLargeProbe(ctx, state.leading, from);
  if (state.phase === "syncing" || state.leading !== null || isBelowPromise(state, ballot))
    return mark(ctx, "paxos.late-commit");
  commitUpTo(ctx, from, ballot, reached);
}

/** Fetches versions from a peer that is further ahead, unless this member leads. */
export function catchUpFrom(ctx: StepContext, peer: NodeId, first: number, last: number): void {
  const { state } = ctx;
  if (state.leading === null && !flagIfNeedsSync(ctx, peer, first) && last > state.last)
    fetchFrom(ctx, peer);
}
