/**
 * The collect phase, which an election winner runs before it leads (docs/design/paxos.md). It
 * gathers promises and accepted values from a majority, and first learns any newer commits. Then,
 * version by version, it selects the value with the highest ballot among those whose `prev` matches
 * the previous selection. A value that matches nothing cannot have been chosen, and everything
 * above it is dropped. `core/collect.ts` has these rules, and this file the messages and the timeout.
 */
import { armTimer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import { unreachable } from "../base/invariant.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { type Ballot, ballotText, sameBallot } from "./ballot.ts";
import { findVoter } from "./cluster/cluster-map.ts";
import { countOwnPromise, countPromise, nextCollectStep, openCollect } from "./core/collect.ts";
import type { CollectState, PaxosEntry } from "./core/state.ts";
import { selfOf } from "./core/voters.ts";
import { envelope, sendPaxos, writeVote } from "./effects.ts";
import { becomeLooking, COLLECT_TIMER, ELECT_TIMER, rankSelfLast } from "./eligibility.ts";
import { learn } from "./history.ts";
import { checkChainHash, fetchFrom, flagIfNeedsSync } from "./learner.ts";
import { renewLeaderLease } from "./lease.ts";
import { startLeading } from "./proposer.ts";
import { otherVoters } from "./queries.ts";
import { decodedEntry, putVote } from "./records.ts";
import { hasLostAcked, recordPeerAck } from "./remembered.ts";
import { type StepContext, setPaxosPhase } from "./state.ts";
import { backOff, resetBackoff, roundTimeoutMs } from "./timeouts.ts";

/**
 * After this many won elections in a row without a finished collect, the others evidently cannot
 * hear this member, and it ranks itself last for a while.
 */
const FAILED_COLLECTS_MAX = 2;

/**
 * Starts a collect with a ballot above all seen. The member's own promise is durable before COLLECT
 * is sent.
 */
export function startCollect(ctx: StepContext) {
  const { state } = ctx;
  const self = selfOf(state);
  if (self === null) return becomeLooking(ctx);
  setPaxosPhase(ctx, "collecting");
  state.collecting = openCollect(state, self);
  const { ballot } = state.collecting;
  writeVote(ctx, { kind: "vote", ballot }, [putVote(state)]);
  const { first, last, lastHash: hash } = state;
  for (const { id } of otherVoters(state))
    sendPaxos(ctx, id, { kind: "paxos.collect", ...envelope(state), ballot, first, last, hash });
  ctx.out.push({ kind: "disarm", timer: ELECT_TIMER });
  armTimer(ctx, COLLECT_TIMER, roundTimeoutMs(ctx, state.config.timing.collectMs));
}

export function onPromiseStored(ctx: StepContext, ballot: Ballot): void {
  const { collecting } = ctx.state;
  if (collecting !== null && countOwnPromise(collecting, ballot)) advanceCollect(ctx, collecting);
}

export function onCollectReply(ctx: StepContext, from: NodeId, body: AnswerOf<"paxos.last">) {
  const { state } = ctx;
  const { collecting } = state;
  const member = findVoter(state.map, from);
  if (collecting === null || !sameBallot(collecting.ballot, body.ballot) || member === null) {
    backOff(state, body.epoch);
    return mark(ctx, "paxos.late-last");
  }
  if (flagIfNeedsSync(ctx, from, body.first)) return becomeLooking(ctx);
  if (!checkChainHash(ctx, from, body.last, body.hash)) return;
  const accepted = body.accepted.map(({ version, ballot, batch }) =>
    decodedEntry(version, ballot, batch),
  );
  if (!accepted.every((entry) => entry !== null))
    return mark(ctx, "paxos.bad-batch", `an accepted entry of ${from} does not decode`);
  // The peer's `last` may be only in its memory, not yet on its disk.
  const stored = Math.max(0, ...accepted.map(({ version }) => version));
  // A peer reports no entries that are already chosen here, so their absence does not show data loss.
  if (
    hasLostAcked(state.memory, member.number, body.birth, Math.max(stored, body.last, state.last))
  )
    return mark(ctx, "paxos.shows-less", `${from} reports up to ${stored} only`);
  recordPeerAck(state.memory, member.number, body.birth, body.ballot, stored);
  countPromise(collecting, body.ballot, member, { birth: body.birth, last: body.last, accepted });
  if (body.last > state.last) fetchFrom(ctx, from);
  advanceCollect(ctx, collecting);
}

/** Selects the values to propose again, once a majority has promised. Runs after each promise or fetched version. */
export function advanceCollect(ctx: StepContext, collecting: CollectState): void {
  const { state } = ctx;
  const step = nextCollectStep(state, collecting);
  switch (step.kind) {
    case "wait":
      return;
    case "fetch":
      fetchFromNumber(ctx, step.number);
      return;
    case "restart":
      mark(
        ctx,
        "paxos.newer-members",
        `the members changed in version ${state.map.version}: collects again`,
      );
      startCollect(ctx);
      return;
    case "learn":
      mark(
        ctx,
        "paxos.settled-below",
        `a change of members was proposed above ${state.last + step.entries.length}: so much is chosen`,
      );
      for (const entry of step.entries) if (!learn(ctx, entry)) return;
      advanceCollect(ctx, collecting);
      return;
    case "lead":
      endCollect(ctx, collecting.ballot, step.found);
      return;
    default:
      unreachable(step);
  }
}

function endCollect(ctx: StepContext, ballot: Ballot, found: readonly PaxosEntry[]): void {
  const { state } = ctx;
  state.pacing.failedCollects = 0;
  state.pacing.fruitlessAcks = 0;
  resetBackoff(state);
  ctx.out.push({ kind: "disarm", timer: COLLECT_TIMER });
  setPaxosPhase(ctx, "leading");
  const dropped = [...state.votes.accepted.values()].filter(
    ({ version }) => version > state.last + found.length,
  ).length;
  if (dropped > 0)
    mark(
      ctx,
      "paxos.dropped",
      `${dropped} accepted above ${state.last + found.length} follow nothing that could be chosen`,
    );
  startLeading(ctx, ballot, found);
  renewLeaderLease(ctx);
}

function fetchFromNumber(ctx: StepContext, number: number): void {
  const member = ctx.state.map.members.find((each) => each.number === number);
  if (member !== undefined) fetchFrom(ctx, member.id);
}

/** Too few members answered the COLLECT, so the election is lost after all. */
export function onCollectTimer(ctx: StepContext): void {
  const { state } = ctx;
  if (state.collecting === null) return;
  mark(
    ctx,
    "paxos.uncollected",
    `ballot ${ballotText(state.collecting.ballot)}: ${state.collecting.lasts.size} of ${state.map.members.length - 1} answered`,
  );
  if (++state.pacing.failedCollects >= FAILED_COLLECTS_MAX) {
    state.pacing.failedCollects = 0;
    rankSelfLast(ctx, "the others are not heard");
  }
  becomeLooking(ctx);
}
