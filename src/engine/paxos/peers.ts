/**
 * Detects a member that was restored from an old copy of its disk (docs/design/paxos.md). Each member
 * remembers the newest ballot and version that each peer acked or requested, and reports them to that
 * peer when it starts. A peer that has less abstains, as after a disk loss. Any other peer re-accepts
 * what it proposed under its own ballots, because a leader's own vote is acked to nobody. Replies to
 * requests sent before a peer's restart come from its previous process and are dropped.
 */
import { emitAnswer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { acceptsKeys } from "../store/keys.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { ACCEPTED_COUNT_MAX } from "../wire/paxos-messages.ts";
import { accept } from "./acceptor.ts";
import { ballotText, compareBallots } from "./ballot.ts";
import { findVoter, isNonVoter } from "./cluster/cluster-map.ts";
import { discountVotes } from "./core/commit.ts";
import { canVote, newestMap, selfOf } from "./core/voters.ts";
import { isBelowPromise } from "./core/votes.ts";
import { envelope, refuse, sendPaxos, writeVote } from "./effects.ts";
import { becomeLooking } from "./eligibility.ts";
import { otherVoters } from "./queries.ts";
import { decodedEntry } from "./records.ts";
import { newestAckOf } from "./remembered.ts";
import type { PaxosState, StepContext } from "./state.ts";

/** The newest version that this disk holds, accepted or chosen. */
export const newestHeldVersion = ({ last, votes }: PaxosState): number =>
  Math.max(last, ...votes.accepted.keys());

/** Announces to all peers that this member is back. `isAnew` means that the process has just started. */
export function announceReturn(ctx: StepContext, isAnew: boolean): void {
  for (const { id } of otherVoters(ctx.state)) announceTo(ctx, id, isAnew);
}

function announceTo(ctx: StepContext, to: NodeId, isAnew: boolean): void {
  const { state } = ctx;
  state.remindedMs.set(to, ctx.monotonicMs);
  sendPaxos(ctx, to, { kind: "paxos.return", ...envelope(state), isAnew });
}

/**
 * Asks a peer what it remembers of this disk, if it was down when this process started or its reply
 * was lost. This happens as soon as the peer shows up, before it can help elect anyone.
 */
export function requestOwnVotes(ctx: StepContext, from: NodeId): void {
  const { state, monotonicMs } = ctx;
  if (isNonVoter(state.map, state.config.self)) return; // a non-voter has no votes to recover
  if (
    monotonicMs - (state.remindedMs.get(from) ?? Number.NEGATIVE_INFINITY) <
    state.config.timing.renewMs
  )
    return;
  if (state.phase !== "syncing" && otherVoters(state).some(({ id }) => id === from))
    announceTo(ctx, from, false);
}

export function onPeerReturn(
  ctx: StepContext,
  id: number,
  from: NodeId,
  { birth, isAnew }: RequestOf<"paxos.return">,
) {
  const { state } = ctx;
  const member = findVoter(newestMap(state), from);
  if (member === null) return refuse(ctx, id, "stranger", `${from} is no member`);
  if (isAnew) endEarlierRun(state, from, member.number);
  const own = [...state.votes.accepted.values()]
    .filter(({ ballot }) => ballot.member === member.number)
    .sort((a, b) => a.version - b.version);
  const { round, member: by, version } = newestAckOf(state.memory, member.number, birth);
  emitAnswer(ctx, id, {
    kind: "paxos.own",
    ...envelope(state),
    known: { round, member: by },
    version,
    // A former leader may hold more entries than fit a reply. Send the newest, which an old disk copy
    // lacks.
    entries: own
      .slice(-ACCEPTED_COUNT_MAX)
      .map((entry) => ({ version: entry.version, ballot: entry.ballot, batch: entry.batch })),
  });
}

/**
 * Discards promises and accepts from the peer's previous process that have not yet decided
 * anything.
 */
function endEarlierRun(state: PaxosState, from: NodeId, number: number): void {
  state.askedBefore.set(from, state.lastRequestId);
  discountVotes(state, number);
}

/** Whether this replies to a request sent to the peer's previous process. */
export const predatesRestart = (
  { askedBefore }: PaxosState,
  from: NodeId,
  requestId: number,
): boolean => requestId <= (askedBefore.get(from) ?? -1);

/**
 * Handles what a peer remembers of this disk, and re-accepts entries begun under this member's own
 * ballots. They imply its own vote, which only its disk recorded.
 */
export function onOwnVotes(
  ctx: StepContext,
  from: NodeId,
  { known: remembered, version: newest, entries }: AnswerOf<"paxos.own">,
) {
  const { state } = ctx;
  if (state.isInDoubt)
    return mark(
      ctx,
      "paxos.own-early",
      `what ${from} remembers may be on its way to this disk: it is asked again`,
    );
  state.remindedMs.set(from, Number.POSITIVE_INFINITY);
  // Compare with the current state: the peer also remembers what this process has acked since.
  if (compareBallots(state.votes.promised, remembered) < 0 || newestHeldVersion(state) < newest)
    regress(ctx, from, `${newest} under ${ballotText(remembered)}`);
  const self = selfOf(state);
  if (self === null || !canVote(state)) return;
  for (const { version, ballot, batch } of [...entries].sort((a, b) => a.version - b.version)) {
    const known = state.votes.accepted.get(version);
    const isNewer = known === undefined || compareBallots(ballot, known.ballot) > 0;
    if (
      version <= state.last ||
      ballot.member !== self.number ||
      isBelowPromise(state, ballot) ||
      !isNewer
    )
      continue;
    const entry = decodedEntry(version, ballot, batch);
    if (entry === null)
      return mark(ctx, "paxos.bad-batch", `version ${version} of ${from} does not decode`);
    mark(
      ctx,
      "paxos.takes-back",
      `version ${version} under ballot ${ballotText(ballot)}, from ${from}`,
    );
    accept(ctx, entry, null);
  }
}

/** A peer remembers more than this disk has, so it is permanently marked as an old copy. */
function regress(ctx: StepContext, from: NodeId, what: string): void {
  const { state } = ctx;
  if (state.isRegressed) return;
  mark(
    ctx,
    "paxos.old-copy",
    `${from} remembers ${what}, here it is ${newestHeldVersion(state)} under ${ballotText(state.votes.promised)}: votes no more`,
  );
  state.isRegressed = true;
  state.isToldRegressed = true;
  becomeLooking(ctx); // Before the write, so that its timer is not lost if the write is rejected.
  saveOldCopyFlag(ctx);
}

/**
 * Writes the old-copy marker, again after each rejection for space. Without it, a node that had
 * caught up would vote after a restart.
 */
export function saveOldCopyFlag(ctx: StepContext): void {
  const { state, snap } = ctx;
  if (!state.isToldRegressed || snap.get("accepts", acceptsKeys.regressed()) !== undefined) return;
  writeVote(ctx, { kind: "vote", ballot: state.votes.promised }, [
    { op: "put", key: acceptsKeys.regressed(), value: new Uint8Array(1) },
  ]);
}
