/**
 * The Paxos acceptor (docs/design/paxos.md). Each promise and accept is durable before its reply is
 * sent. It makes no promise while a lease that it granted may still be valid. It accepts nothing
 * below its promise, and no version whose predecessor it lacks. It reports every accepted value to
 * a collector. `core/votes.ts` has these rules, and this file the messages and the limits.
 */
import { equalBytes } from "../base/bytes.ts";
import { emitAnswer, halt } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { ACCEPTED_COUNT_MAX } from "../wire/paxos-messages.ts";
import { type Ballot, ballotText, compareBallots, sameBallot } from "./ballot.ts";
import { findVoter } from "./cluster/cluster-map.ts";
import type { PaxosEntry } from "./core/state.ts";
import { canVote, isUnknownDisk } from "./core/voters.ts";
import {
  acceptChosen,
  acceptEntry,
  hasPredecessor,
  isBelowPromise,
  isPromiseUnstored,
  observeBallot,
  promise,
} from "./core/votes.ts";
import { envelope, refuse, writeVote } from "./effects.ts";
import { becomeLooking, isDiskBacklogged, whyAbstains } from "./eligibility.ts";
import { checkChainHash, commitUpTo, fetchFrom } from "./learner.ts";
import { unappliedAt } from "./queries.ts";
import { chosenHash, decodedEntry, putAccepted, putVote } from "./records.ts";
import { recordPeerAck } from "./remembered.ts";
import type { PaxosEffect, PaxosState, StepContext } from "./state.ts";

/** Limit on accepted but unapplied bytes: after a restart they must all fit in one LAST frame. */
const ACCEPTED_BYTES_MAX = 12 * 1_024 * 1_024;
/** Accept slots reserved for new leaders' first versions, without which they cannot serve reads. */
const OWN_COUNT = 32;
const OWN_BYTES = 64 * 1_024;

export function onCollect(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.collect">,
) {
  const { state } = ctx;
  observeBallot(state, body.ballot);
  const why = isUnknownDisk(state, from, body) ? "stranger" : whyAbstains(ctx);
  if (why !== null)
    return refuse(ctx, id, why, `no promise of ${ballotText(body.ballot)} to ${from}`);
  if (body.last + 1 < state.first)
    return refuse(
      ctx,
      id,
      "behind",
      `${from} has last ${body.last}, the first here is ${state.first}`,
    );
  if (isBelowPromise(state, body.ballot))
    return refuse(ctx, id, "promised", `${ballotText(state.votes.promised)} is promised`);
  // A former leader may hold more accepted versions than one LAST reply can carry.
  if (state.votes.accepted.has(Math.max(body.last, state.last) + ACCEPTED_COUNT_MAX + 1))
    return refuse(
      ctx,
      id,
      "behind",
      `${from} has last ${body.last}, and more than ${ACCEPTED_COUNT_MAX} versions above are accepted here`,
    );
  if (!checkChainHash(ctx, from, body.last, body.hash)) return;
  becomeLooking(ctx);
  const accepted = promise(state, body.ballot, body.last, ctx.monotonicMs);
  const asker = findVoter(state.map, from);
  if (asker !== null) recordPeerAck(state.memory, asker.number, body.birth, body.ballot, 0);
  writeVote(ctx, { kind: "vote", ballot: body.ballot }, [putVote(state)]);
  emitAnswer(ctx, id, lastOf(ctx, body.ballot, accepted));
}

/** Builds LAST, the reply to COLLECT: this member's accepted values and its newest chosen version. */
function lastOf(
  { state, snap }: StepContext,
  ballot: Ballot,
  accepted: readonly PaxosEntry[],
): AnswerOf<"paxos.last"> {
  const { first, last } = state;
  const hash = chosenHash(state, snap, last) ?? state.lastHash;
  return {
    kind: "paxos.last",
    ...envelope(state),
    ballot,
    first,
    last,
    hash,
    accepted: accepted.map(({ version, ballot: under, batch }) => ({
      version,
      ballot: under,
      batch,
    })),
  };
}

export function onBegin(
  ctx: StepContext,
  id: number,
  from: NodeId,
  body: RequestOf<"paxos.begin">,
) {
  const { state } = ctx;
  const { ballot, version } = body;
  observeBallot(state, ballot);
  if (!canVote(state))
    return refuse(
      ctx,
      id,
      state.phase === "syncing" ? "synchronizing" : state.isInDoubt ? "busy" : "stranger",
      `version ${version} of ${from} is not accepted`,
    );
  if (isBelowPromise(state, ballot))
    return refuse(
      ctx,
      id,
      "promised",
      `${ballotText(state.votes.promised)} is promised, version ${version} comes under ${ballotText(ballot)}`,
    );
  commitUpTo(ctx, from, ballot, Math.min(body.reached, version - 1));
  // A version that has just been chosen may have removed this member, or named another disk for it.
  if (!canVote(state))
    return refuse(ctx, id, "stranger", `version ${version} of ${from} is not accepted`);
  const entry = decodedEntry(version, ballot, body.batch);
  if (entry === null)
    return refuse(ctx, id, "gap", `version ${version} of ${from} does not decode`);
  const isFollowed = state.phase === "following" && sameBallot(ballot, state.leaderBallot);
  if (compareBallots(ballot, state.votes.promised) > 0 && !isFollowed) becomeLooking(ctx);
  if (isDiskBacklogged(state))
    return refuse(ctx, id, "busy", `${state.writing.size} writes are on their way to disk`);
  if (version <= state.last) return onChosenBegin(ctx, id, from, entry);
  if (!fits(ctx, id, from, entry, body.reached)) return;
  if (isBeingWritten(state, entry))
    return refuse(ctx, id, "busy", `version ${version} of ${from} is on its way to disk`);
  accept(ctx, entry, id);
}

/**
 * Whether this entry is already being written. The leader resends until it is accepted, and a
 * stalled disk would otherwise queue a write for every resend, ahead of its vote.
 */
function isBeingWritten({ votes }: PaxosState, { version, ballot }: PaxosEntry): boolean {
  const known = votes.accepted.get(version);
  return known !== undefined && !known.stored && sameBallot(known.ballot, ballot);
}

/**
 * Handles a BEGIN for a version that is already chosen: our reply was lost, or a deposed leader is
 * still proposing another value.
 */
function onChosenBegin(ctx: StepContext, id: number, from: NodeId, entry: PaxosEntry) {
  const { version, ballot, hash } = entry;
  const { state, snap } = ctx;
  const own = chosenHash(state, snap, version);
  if (own === null) return refuse(ctx, id, "trimmed", `version ${version} is trimmed here`);
  if (!equalBytes(own, hash))
    return refuse(
      ctx,
      id,
      "stale",
      `version ${version} of ${from} is another than the one chosen here`,
    );
  acceptChosen(state, entry, own);
  const waiting = unappliedAt(state, version);
  const vote = isPromiseUnstored(state, ballot) ? [putVote(state)] : [];
  const rows = [...vote, ...(waiting === undefined ? [] : [putAccepted({ ...waiting, ballot })])];
  // The version is chosen, but reaches the store only with the next apply.
  if (rows.length > 0) writeVote(ctx, { kind: "vote", ballot }, rows);
  emitAnswer(ctx, id, { kind: "paxos.accept", ...envelope(state), ballot, version });
}

/**
 * Whether version v + 1 follows the v that this member has. If not, the BEGIN is refused.
 * A deposed leader may unknowingly build on another v. That proves a fork only if it claims that
 * its v is chosen.
 */
function fits(
  ctx: StepContext,
  id: number,
  from: NodeId,
  entry: PaxosEntry,
  reached: number,
): boolean {
  const { state } = ctx;
  if (hasPredecessor(state, entry)) return hasRoom(ctx, id, from, entry);
  if (entry.version === state.last + 1) {
    const text = `version ${entry.version} of ${from} does not follow the ${state.last} chosen here`;
    if (reached >= state.last) halt(ctx, "PAXOS_FORK", text);
    else refuse(ctx, id, "stale", text);
    return false;
  }
  refuse(ctx, id, "gap", `version ${entry.version} of ${from} comes before the one below it`);
  if (!state.votes.accepted.has(entry.version - 1)) fetchFrom(ctx, from);
  return false;
}

function hasRoom(ctx: StepContext, id: number, from: NodeId, entry: PaxosEntry): boolean {
  const { accepted } = ctx.state.votes;
  const { applied, unapplied, unappliedBytes } = ctx.state.applying;
  const count = accepted.size + unapplied.length;
  let bytes = entry.batch.length + unappliedBytes;
  if (accepted.has(entry.version)) return true;
  for (const other of accepted.values()) bytes += other.batch.length;
  const [countLeft, bytesLeft] = entry.ops.length === 1 ? [0, 0] : [OWN_COUNT, OWN_BYTES];
  if (count < ACCEPTED_COUNT_MAX - countLeft && bytes <= ACCEPTED_BYTES_MAX - bytesLeft)
    return true;
  refuse(ctx, id, "busy", `${count} versions above ${applied} are accepted and not applied`);
  // Fetching after the next store commit makes the leader resend at once, not at the next renewal.
  ctx.state.pacing.fetchNext = from;
  return false;
}

/** Accepts an entry: writes it, then answers the BEGIN with ID `requested`, which is null for a local accept. */
export function accept(ctx: StepContext, entry: PaxosEntry, requested: number | null): void {
  const { state, out } = ctx;
  const { version, ballot } = entry;
  const { cluster, epoch, birth } = envelope(state);
  const reply: PaxosEffect | null =
    requested === null
      ? null
      : {
          kind: "answer",
          id: requested,
          body: { kind: "paxos.accept", cluster, epoch, birth, ballot, version },
        };
  if (!acceptEntry(state, entry)) {
    if (reply !== null) out.push(reply); // our earlier reply was lost
    return;
  }
  // Later writes may succeed after one is rejected for space, so each includes the promise until
  // that is known to be on disk.
  const rows = isPromiseUnstored(state, ballot)
    ? [putVote(state), putAccepted(entry)]
    : [putAccepted(entry)];
  writeVote(ctx, { kind: "accept", version, ballot, beginId: requested }, rows);
  if (reply !== null) out.push(reply);
}
