/**
 * Leader election by rank and epoch (docs/design/paxos.md). The eligible member with the lowest
 * rank wins, and each member acks once per epoch. An election only picks who tries to lead; safety
 * comes from ballots. A member that hears from a live leader neither stands nor acks, so a
 * returning member with a low rank deposes nobody: it is told who leads, and joins.
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { replicatedKeys } from "../store/keys.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import {
  anyMemberOf,
  findVoter,
  invitationRow,
  isVoterDisk,
  majorityOf,
} from "./cluster/cluster-map.ts";
import { startCollect } from "./collector.ts";
import { canVote, isUnknownDisk, selfOf } from "./core/voters.ts";
import { ackCandidate, mayAck, observeBallot, raiseEpoch } from "./core/votes.ts";
import { envelope, refuse, sendPaxos, writeVote } from "./effects.ts";
import {
  armElection,
  becomeLooking,
  ELECT_TIMER,
  probeVersions,
  rankSelfLast,
  whyAbstains,
} from "./eligibility.ts";
import { catchUpFrom } from "./lease.ts";
import { isInSuccession, isSuccessor, otherVoters } from "./queries.ts";
import { putVote } from "./records.ts";
import { type PaxosState, type StepContext, setPaxosPhase } from "./state.ts";
import {
  areRoundsLong,
  backOff,
  isDiskSlow,
  roundTimeoutMs,
  voteWriteSinceMs,
} from "./timeouts.ts";

/** The rank of a member that has demoted itself. */
const LAST_RANK = 2 ** 32 - 1;
/**
 * A candidate that we acked but that did not lead is not acked again for this long: our messages
 * may not reach it.
 */
const SHUNNED_MS = 5_000;
/** After an ack, wait this many election timeouts for the winner. */
const ACK_WAIT = 4;
/** Once a majority has acked, the candidate waits for the others for the election timeout divided by this. */
const LAST_CALL = 5;
/**
 * After this many acks without a majority, a candidate demotes itself. It lacks a link to a needed
 * member, and a lower-priority candidate may have them all. A member that has given it so many shuns it.
 */
const VAIN_ACKS_MAX = 6;

const rankOf = (state: PaxosState, monotonicMs: number): number =>
  monotonicMs < state.pacing.demotedUntilMs ? LAST_RANK : (selfOf(state)?.rank ?? LAST_RANK);

const nextOdd = (epoch: number): number => (epoch % 2 === 0 ? epoch + 1 : epoch + 2);

export function onElectTimer(ctx: StepContext) {
  const { state } = ctx;
  if (state.electing !== null && state.electing.acks.size >= majorityOf(state.map)) return win(ctx);
  // No peer can reply while this member's request still waits for the local disk.
  if (state.phase !== "following" && voteWriteSinceMs(state) !== null) return awaitWinner(ctx);
  const { acked, epoch } = state.votes;
  // Shun a candidate only once per ack: a member that needs a sync never stands, so its epoch does not
  // advance.
  if (
    state.phase === "looking" &&
    acked?.epoch === epoch &&
    acked.candidate !== state.config.self &&
    state.pacing.ignoredCandidate?.epoch !== epoch
  )
    shun(ctx, acked.candidate, epoch);
  if (state.phase === "following") {
    mark(
      ctx,
      "paxos.leader-silent",
      `no lease from ${state.votes.lease?.leader ?? "anyone"} any more`,
    );
    becomeLooking(ctx);
  }
  if (!canVote(state)) probeVersions(ctx); // A disk without a vote learns from any member that answers.
  if (
    whyAbstains(ctx) !== null ||
    state.mustSync !== null ||
    state.phase === "leading" ||
    state.phase === "collecting"
  )
    return armElection(ctx);
  stand(ctx, nextOdd(state.votes.epoch));
}

function shun({ state, monotonicMs }: StepContext, candidate: NodeId, epoch: number): void {
  state.pacing.ignoredCandidate = { candidate, epoch, untilMs: monotonicMs + SHUNNED_MS };
  state.pacing.repeatedAcks = 0;
}

/** Requests to join once the node finds its invitation in its store, which proves that it has copied the store. */
export function requestJoin(ctx: StepContext, leader: NodeId): void {
  const { state, snap } = ctx;
  const { self: id, birth } = state.config;
  const found =
    anyMemberOf(state.map, id) === null
      ? snap.get("replicated", replicatedKeys.invitation(id))
      : undefined;
  const invitation = found === undefined ? null : invitationRow.decode(found);
  if (invitation === null || !equalBytes(invitation.birth, birth)) return;
  sendPaxos(ctx, leader, {
    kind: "cluster.change",
    what: "join",
    id,
    rank: invitation.rank,
    birth,
  });
}

/** Stands for election at once, because the resigned leader has named this member as its successor. */
export const campaignNow = (ctx: StepContext): void => stand(ctx, nextOdd(ctx.state.votes.epoch));

/**
 * Stands for election in an epoch: writes the epoch to disk, then notifies all members. A slow disk
 * skips that write, which only shows that the disk works: a victory waits for a write of its own.
 */
function stand(ctx: StepContext, epoch: number): void {
  const { state } = ctx;
  const self = selfOf(state);
  if (self === null) return;
  const { electMs } = state.config.timing;
  if (state.pacing.fruitlessAcks >= VAIN_ACKS_MAX) {
    state.pacing.fruitlessAcks = 0;
    rankSelfLast(ctx, "others ack it, and never a majority");
  }
  setPaxosPhase(ctx, "electing");
  state.leader = null;
  ackCandidate(state, epoch, state.config.self);
  state.electing = { epoch, acks: new Map([[self.number, state.config.birth]]) };
  if (!isDiskSlow(ctx))
    writeVote(ctx, { kind: "vote", ballot: state.votes.promised }, [putVote(state)]);
  for (const { id } of otherVoters(state)) requestAck(ctx, id);
  armTimer(ctx, ELECT_TIMER, roundTimeoutMs(ctx, electMs), electMs);
}

function requestAck(ctx: StepContext, to: NodeId): void {
  const { state, monotonicMs } = ctx;
  const { first, last } = state;
  sendPaxos(ctx, to, {
    kind: "paxos.elect",
    ...envelope(state),
    rank: rankOf(state, monotonicMs),
    first,
    last,
  });
}

export function onElect(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.elect">,
) {
  const { state } = ctx;
  const { votes } = state;
  const why = isUnknownDisk(state, from, body) ? "stranger" : whyAbstains(ctx);
  if (why !== null) return refuse(ctx, id, why, `no ack to ${from}`);
  if (body.last + 1 < state.first)
    return refuse(
      ctx,
      id,
      "behind",
      `${from} has last ${body.last}, the first here is ${state.first}`,
    );
  // A better candidate with a slower disk would otherwise always be an epoch late.
  if (body.epoch < votes.epoch && shouldAck(ctx, from, body)) backOff(state, body.epoch);
  if (body.epoch < votes.epoch || body.epoch % 2 === 0)
    return refuse(ctx, id, "epoch", `${from} is at epoch ${body.epoch}, here it is ${votes.epoch}`);
  if (!shouldAck(ctx, from, body)) {
    refuse(ctx, id, "rank", `${from} does not rank before this member`);
    if (state.mustSync !== null) return;
    // The other members may have used their ack for that epoch, so stand in the next one.
    if (isOvertaken(ctx, body.epoch)) stand(ctx, nextOdd(body.epoch));
    else if (state.phase === "looking" && votes.acked?.epoch !== body.epoch) stand(ctx, body.epoch);
    // Request the ack again: the first request may have arrived while that member's lease was valid.
    else if (state.electing?.epoch === body.epoch && isDiskSlow(ctx)) requestAck(ctx, from);
    return;
  }
  catchUpFrom(ctx, from, body.first, body.last);
  becomeLooking(ctx);
  // A candidate that hears nobody stands again before the wait for its victory ends.
  state.pacing.repeatedAcks = votes.acked?.candidate === from ? state.pacing.repeatedAcks + 1 : 1;
  if (state.pacing.repeatedAcks >= VAIN_ACKS_MAX) shun(ctx, from, body.epoch);
  ackCandidate(state, body.epoch, from);
  writeVote(ctx, { kind: "vote", ballot: votes.promised }, [putVote(state)]);
  emitAnswer(ctx, id, { kind: "paxos.ack", ...envelope(state) });
  awaitWinner(ctx);
}

/** Whether this candidate should abandon its slow election round, because a rival is already in a later epoch. */
function isOvertaken(ctx: StepContext, epoch: number): boolean {
  const { state } = ctx;
  const { electing, map } = state;
  if (electing === null || !areRoundsLong(ctx) || voteWriteSinceMs(state) !== null) return false;
  return epoch > electing.epoch && electing.acks.size < majorityOf(map);
}

function awaitWinner(ctx: StepContext): void {
  const { electMs } = ctx.state.config.timing;
  armTimer(
    ctx,
    ELECT_TIMER,
    Math.max(roundTimeoutMs(ctx, ACK_WAIT * electMs), 2 * roundTimeoutMs(ctx, electMs)),
    electMs,
  );
}

/**
 * Whether to ack this candidate. There is one ack per epoch, for a better rank. A member gives up
 * its own candidacy for it, but never withdraws an ack.
 */
function shouldAck(ctx: StepContext, from: NodeId, body: RequestOf<"paxos.elect">): boolean {
  const { state, monotonicMs } = ctx;
  const { ignoredCandidate: shunned } = state.pacing;
  const [member, self] = [findVoter(state.map, from), selfOf(state)];
  if (member === null || self === null) return false;
  if (shunned !== null && shunned.candidate === from && shunned.untilMs > monotonicMs) return false;
  if (!mayAck(state, body.epoch, from)) return false;
  if (state.mustSync !== null) return true; // a node that needs a store sync cannot lead
  if (isSuccessor(state, member, monotonicMs)) return true;
  const own = rankOf(state, monotonicMs);
  return body.rank < own || (body.rank === own && member.number < self.number);
}

export function onAck(ctx: StepContext, from: NodeId, body: AnswerOf<"paxos.ack">) {
  const { state } = ctx;
  const { electing } = state;
  const member = findVoter(state.map, from);
  if (state.phase !== "collecting" && body.epoch < state.votes.epoch) backOff(state, body.epoch);
  if (electing === null || electing.epoch !== body.epoch || member === null)
    return mark(ctx, "paxos.late-ack");
  if (!isVoterDisk(state.map, member.number, body.birth))
    return mark(ctx, "paxos.old-birth", `an ack of another disk of ${from} does not count`);
  electing.acks.set(member.number, body.birth);
  state.pacing.fruitlessAcks++;
  // After a handover clients are waiting, and no better candidate is to be expected.
  const wanted = isInSuccession(state, ctx.monotonicMs)
    ? majorityOf(state.map)
    : state.map.members.length;
  if (electing.acks.size >= wanted) win(ctx);
  else if (electing.acks.size === majorityOf(state.map))
    armTimer(ctx, ELECT_TIMER, Math.ceil(state.config.timing.electMs / LAST_CALL));
}

/** Declares victory. An even epoch has one winner, which leads only if its COLLECT succeeds. */
function win(ctx: StepContext): void {
  const { state } = ctx;
  const { electing } = state;
  if (electing === null) return;
  const quorum = [...electing.acks.keys()].sort((a, b) => a - b);
  raiseEpoch(state, electing.epoch + 1);
  writeVote(ctx, { kind: "vote", ballot: state.votes.promised }, [putVote(state)]);
  for (const { id } of otherVoters(state))
    sendPaxos(ctx, id, { kind: "paxos.victory", ...envelope(state), quorum });
  mark(
    ctx,
    "paxos.won",
    `won epoch ${state.votes.epoch} with ${quorum.length} of ${state.map.members.length}`,
  );
  startCollect(ctx);
}

export function onVictory(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.victory">,
) {
  const { state } = ctx;
  emitAnswer(ctx, id, { kind: "paxos.noted" });
  if (body.epoch < state.votes.epoch) backOff(state, body.epoch);
  if (
    state.phase === "syncing" ||
    findVoter(state.map, from) === null ||
    body.epoch <= state.votes.epoch ||
    body.epoch % 2 === 1 ||
    whyAbstains(ctx) !== null
  )
    return mark(ctx, "paxos.late-victory");
  becomeLooking(ctx);
  raiseEpoch(state, body.epoch);
  writeVote(ctx, { kind: "vote", ballot: state.votes.promised }, [putVote(state)]);
  armTimer(
    ctx,
    ELECT_TIMER,
    2 * roundTimeoutMs(ctx, state.config.timing.collectMs),
    state.config.timing.electMs,
  );
}

/** Learns from a peer's refusal: a newer epoch or ballot to start above, or versions to fetch. */
export function onElectRefused(
  ctx: StepContext,
  from: NodeId,
  body: AnswerOf<"paxos.refused">,
): void {
  const { state } = ctx;
  // The shunned candidate does get our messages. Without a third voter, each would keep refusing the
  // other.
  if (body.why === "rank" && state.pacing.ignoredCandidate?.candidate === from)
    state.pacing.ignoredCandidate = null;
  observeBallot(state, body.promised);
  if (state.electing !== null && body.epoch > state.votes.epoch) {
    // The next attempt starts above this epoch, and writes it to disk then.
    raiseEpoch(state, body.epoch);
    becomeLooking(ctx);
  }
  catchUpFrom(ctx, from, body.first, body.last);
}
