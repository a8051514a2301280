/**
 * The collect phase, which an election winner runs before it leads (docs/design/paxos.md). It
 * gathers promises and accepted values from a majority, and first learns any newer commits. Then,
 * version by version, it selects the value with the highest ballot among those whose `prev` matches
 * the previous selection. A value that matches nothing cannot have been chosen, and everything
 * above it is dropped.
 */
import { armTimer, mark } from "../base/effect-list.ts";
import type { NodeId } from "../base/ids.ts";
import type { AnswerOf } from "../wire/messages.ts";
import { type Ballot, ballotText, compareBallots, nextBallot, sameBallot } from "./ballot.ts";
import { type ClusterMap, findVoter, isVoterDisk, majorityOf, mapInBatch } from "./cluster-map.ts";
import { envelope, sendPaxos, writeVote } from "./effects.ts";
import {
  becomeLooking,
  COLLECT_TIMER,
  ELECT_TIMER,
  observeBallot,
  rankSelfLast,
} from "./eligibility.ts";
import { learn } from "./history.ts";
import { checkChainHash, fetchFrom, flagIfNeedsSync } from "./learner.ts";
import { renewLeaderLease } from "./lease.ts";
import { startLeading } from "./proposer.ts";
import { otherVoters, selfOf } from "./queries.ts";
import { chainsTo, decodedEntry, putVote } from "./records.ts";
import { hasLostAcked, recordPeerAck } from "./remembered.ts";
import {
  type CollectState,
  type PaxosEntry,
  type PaxosState,
  type StepContext,
  setPaxosPhase,
} from "./state.ts";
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
  const ballot = nextBallot(
    self,
    compareBallots(state.seen, state.promised) > 0 ? state.seen : state.promised,
  );
  observeBallot(state, ballot);
  setPaxosPhase(ctx, "collecting");
  state.promised = ballot;
  state.collecting = { ballot, mapVersion: state.map.version, ownStored: false, lasts: new Map() };
  writeVote(ctx, { kind: "vote", ballot }, [putVote(state)]);
  const { first, last, lastHash: hash } = state;
  for (const { id } of otherVoters(state))
    sendPaxos(ctx, id, { kind: "paxos.collect", ...envelope(state), ballot, first, last, hash });
  ctx.out.push({ kind: "disarm", timer: ELECT_TIMER });
  armTimer(ctx, COLLECT_TIMER, roundTimeoutMs(ctx, state.config.timing.collectMs));
}

export function onPromiseStored(ctx: StepContext, ballot: Ballot): void {
  const { collecting } = ctx.state;
  if (collecting === null || !sameBallot(collecting.ballot, ballot)) return;
  collecting.ownStored = true;
  advanceCollect(ctx, collecting);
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
  collecting.lasts.set(member.number, { birth: body.birth, last: body.last, accepted });
  if (body.last > state.last) fetchFrom(ctx, from);
  advanceCollect(ctx, collecting);
}

/** Selects the values to propose again, once a majority has promised. Runs after each promise or fetched version. */
export function advanceCollect(ctx: StepContext, collecting: CollectState) {
  const { state } = ctx;
  if (!collecting.ownStored) return;
  for (const [number, { last }] of collecting.lasts)
    if (last > state.last) return fetchFromNumber(ctx, number);
  if (state.map.version > collecting.mapVersion) {
    mark(
      ctx,
      "paxos.newer-members",
      `the members changed in version ${state.map.version}: collects again`,
    );
    state.collecting = null;
    return startCollect(ctx);
  }
  const found = select(ctx, collecting);
  const settled = settledBy(found);
  if (settled > 0) {
    mark(
      ctx,
      "paxos.settled-below",
      `a change of members was proposed above ${state.last + settled}: so much is chosen`,
    );
    for (const entry of found.slice(0, settled)) if (!learn(ctx, entry)) return;
    return advanceCollect(ctx, collecting);
  }
  const newest = found.reduce((map: ClusterMap, { ops }) => mapInBatch(ops) ?? map, state.map);
  if (!hasMajority(state, collecting, newest)) return;
  state.failedCollects = 0;
  state.fruitlessAcks = 0;
  resetBackoff(state);
  ctx.out.push({ kind: "disarm", timer: COLLECT_TIMER });
  setPaxosPhase(ctx, "leading");
  const dropped = [...state.accepted.values()].filter(
    ({ version }) => version > state.last + found.length,
  ).length;
  if (dropped > 0)
    mark(
      ctx,
      "paxos.dropped",
      `${dropped} accepted above ${state.last + found.length} follow nothing that could be chosen`,
    );
  startLeading(ctx, collecting.ballot, found);
  renewLeaderLease(ctx);
}

/**
 * How many of the found versions are known to be chosen. A membership change is proposed only when
 * everything below it is chosen. If two changes are found, the first must take effect now, because
 * a majority from before the first need not overlap one from after the second.
 */
function settledBy(found: readonly PaxosEntry[]): number {
  const changes = found.flatMap(({ ops }, at) => (mapInBatch(ops) === null ? [] : [at]));
  return changes.length > 1 ? (changes.at(-1) ?? 0) : 0;
}

function fetchFromNumber(ctx: StepContext, number: number): void {
  const member = ctx.state.map.members.find((each) => each.number === number);
  if (member !== undefined) fetchFrom(ctx, member.id);
}

/**
 * Whether a majority of the chosen map has promised. With one change at a time, it overlaps any
 * majority after the change. Disk IDs are checked against the newest map, including values found by
 * this COLLECT: an older map may name a lost disk, whose promises are forgotten.
 */
function hasMajority(state: PaxosState, { lasts }: CollectState, found: ClusterMap): boolean {
  const counts = (number: number, birth: Uint8Array): boolean =>
    isVoterDisk(
      found.members.some((member) => member.number === number) ? found : state.map,
      number,
      birth,
    );
  let count = 0;
  for (const { id, number } of state.map.members) {
    const birth = id === state.config.self ? state.config.birth : lasts.get(number)?.birth;
    if (birth !== undefined && counts(number, birth)) count++;
  }
  return count >= majorityOf(state.map);
}

/** The values to propose again, consecutive from `last` + 1. */
function select({ state }: StepContext, { lasts }: CollectState): PaxosEntry[] {
  const reported = [
    ...state.accepted.values(),
    ...[...lasts.values()].flatMap(({ accepted }) => accepted),
  ];
  const byVersion = Map.groupBy(reported, ({ version }) => version);
  const found: PaxosEntry[] = [];
  let tip = state.lastHash;
  for (let version = state.last + 1; ; version++) {
    let best: PaxosEntry | null = null;
    for (const entry of byVersion.get(version) ?? []) {
      if (!chainsTo(entry, tip)) continue;
      if (best === null || compareBallots(entry.ballot, best.ballot) > 0) best = entry;
    }
    if (best === null) break;
    found.push(best);
    tip = best.hash;
  }
  return found;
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
  if (++state.failedCollects >= FAILED_COLLECTS_MAX) {
    state.failedCollects = 0;
    rankSelfLast(ctx, "the others are not heard");
  }
  becomeLooking(ctx);
}
