/**
 * The learner: how a follower finds out what is chosen (docs/design/paxos.md). A COMMIT, alone or
 * carried by BEGIN or LEASE, covers the entries that it accepted under the same ballot. Everything
 * else is fetched, at most 1 MiB at a time. If the peer has already trimmed the missing versions, a
 * store sync is needed.
 */
import { equalBytes } from "../base/bytes.ts";
import { armTimer, emitAnswer, halt, mark } from "../base/effect-list.ts";
import type { Hash, NodeId } from "../base/ids.ts";
import { adaptiveTimeout } from "../base/progress.ts";
import { batchOf, recentBatches, replicatedOf } from "../store/versions.ts";
import type { AnswerOf, RequestOf } from "../wire/messages.ts";
import { RECENT_COUNT_MAX } from "../wire/paxos-messages.ts";
import { type Ballot, NO_BALLOT } from "./ballot.ts";
import { isNonVoter } from "./cluster/cluster-map.ts";
import { nextCommitted } from "./core/commit.ts";
import { envelope, moveBeforeWrites, refuse, sendPaxos } from "./effects.ts";
import { hasApplyCapacity, learn } from "./history.ts";
import { unappliedAt } from "./queries.ts";
import { chosenHash, decodedEntry } from "./records.ts";
import type { StepContext } from "./state.ts";

export const FETCH_TIMER = "fetch";
/**
 * After this long a fetch may be sent again, since a trim may overtake a node that waits. A late
 * reply is still used. The time grows on a link where fetches take longer.
 */
const FETCH_MS = 250;

/** Learns versions up to `reached`, as far as they were accepted under this ballot. */
export function commitUpTo(ctx: StepContext, from: NodeId, ballot: Ballot, reached: number): void {
  const { state } = ctx;
  while (hasApplyCapacity(state)) {
    const next = nextCommitted(state, ballot, reached);
    if (next === null) break;
    if (!learn(ctx, next)) return;
  }
  if (state.last < reached && hasApplyCapacity(state)) fetchFrom(ctx, from); // otherwise the next message that carries `reached` resumes the fetch
}

export function fetchFrom(ctx: StepContext, peer: NodeId): void {
  const { state } = ctx;
  const { pacing } = state;
  if (pacing.fetching !== null) return;
  if (!hasApplyCapacity(state)) {
    pacing.fetchNext = peer;
    return;
  }
  pacing.fetchNext = null;
  const from = ctx.out.length;
  const requestId = sendPaxos(ctx, peer, {
    kind: "paxos.recent-req",
    ...envelope(state),
    from: state.last + 1,
  });
  pacing.fetching = { peer, requestId, sentMs: ctx.monotonicMs };
  armTimer(ctx, FETCH_TIMER, adaptiveTimeout(FETCH_MS, pacing.fetchTookMs));
  moveBeforeWrites(ctx, from);
}

/** Fetches the versions that a non-voter's clients await, without waiting for the leader's next COMMIT. */
export function fetchAwaited(ctx: StepContext): void {
  const { state } = ctx;
  const { pacing } = state;
  if (pacing.awaited === 0 || pacing.fetching !== null) return;
  const { leader, last, map, config } = state;
  const { awaited } = pacing;
  pacing.awaited = 0;
  if (awaited > last && leader !== null && isNonVoter(map, config.self)) fetchFrom(ctx, leader);
}

/** Resumes a catch-up that was waiting for a store commit. */
export function resumeFetch(ctx: StepContext): void {
  const { pacing, leading } = ctx.state;
  const { fetchNext } = pacing;
  pacing.fetchNext = null;
  if (fetchNext !== null && leading === null) fetchFrom(ctx, fetchNext);
}

/** The fetch timed out. The next peer that shows a newer version is asked. */
export function onFetchTimer(ctx: StepContext): void {
  endFetch(ctx);
}

function endFetch({ state, monotonicMs }: StepContext): void {
  const { pacing } = state;
  if (pacing.fetching !== null) pacing.fetchTookMs = monotonicMs - pacing.fetching.sentMs;
  pacing.fetching = null;
}

/**
 * Sends as many versions from `from` on as fit. Returns true if the peer then has all of them. A
 * syncing node also replays from these.
 */
export function onFetchRequest(
  ctx: StepContext,
  id: number,
  { from }: RequestOf<"paxos.recent-req">,
): boolean {
  const { state, snap } = ctx;
  if (from < state.first) {
    refuse(
      ctx,
      id,
      "trimmed",
      `versions from ${from} are asked for, the first here is ${state.first}`,
    );
    return false;
  }
  const rows = replicatedOf(snap);
  const batchAt = (version: number): Uint8Array | undefined =>
    unappliedAt(state, version)?.batch ?? batchOf(rows, version);
  const batches = recentBatches(batchAt, from, state.last, RECENT_COUNT_MAX);
  emitAnswer(ctx, id, {
    kind: "paxos.recent",
    ...envelope(state),
    from,
    last: state.last,
    batches,
  });
  return from + batches.length > state.last;
}

export function onFetchReply(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  body: AnswerOf<"paxos.recent">,
) {
  const { state } = ctx;
  if (state.pacing.fetching?.requestId === requestId) endFetch(ctx);
  else mark(ctx, "paxos.late-recent");
  if (state.leading !== null) return; // a leader determines what is chosen itself
  for (const [at, batch] of body.batches.entries()) {
    if (body.from + at !== state.last + 1) continue; // already learned another way
    // Learn all of it regardless of the backlog: one reply is bounded and is applied in one commit.
    if (!learnFetched(ctx, body.from + at, batch)) return;
  }
  if (state.last < body.last && body.batches.length > 0) fetchFrom(ctx, from);
}

function learnFetched(ctx: StepContext, version: number, batch: Uint8Array): boolean {
  const entry = decodedEntry(version, NO_BALLOT, batch);
  if (entry !== null) return learn(ctx, entry);
  mark(ctx, "paxos.bad-batch", `version ${version} does not decode`);
  return false;
}

/** Handles a refused fetch: the peer has trimmed the versions that this node lacks. */
export function onFetchRefused(
  ctx: StepContext,
  from: NodeId,
  requestId: number,
  body: AnswerOf<"paxos.refused">,
): void {
  const { state } = ctx;
  if (state.pacing.fetching?.requestId !== requestId) return;
  state.pacing.fetching = null;
  flagIfNeedsSync(ctx, from, body.first);
}

/**
 * Checks a peer's first version. If this node cannot catch up to it, a sync is needed and this
 * returns true.
 */
export function flagIfNeedsSync(ctx: StepContext, peer: NodeId, first: number): boolean {
  const { state } = ctx;
  if (state.last + 1 >= first) return false;
  if (state.mustSync === null)
    mark(
      ctx,
      "paxos.must-sync",
      `cannot catch up from version ${state.last}: ${peer} has trimmed all before ${first}`,
    );
  state.mustSync = peer;
  return true;
}

/**
 * Compares a peer's hash of a version with ours. A mismatch means that agreement is broken, and
 * this node halts.
 */
export function checkChainHash(
  ctx: StepContext,
  peer: NodeId,
  version: number,
  hash: Hash,
): boolean {
  const { state, snap } = ctx;
  if (version > state.last || version < state.first) return true;
  const own = chosenHash(state, snap, version);
  if (own === null || equalBytes(own, hash)) return true;
  halt(
    ctx,
    "PAXOS_FORK",
    `version ${version} is ${own.toHex().slice(0, 16)} here and ${hash.toHex().slice(0, 16)} at ${peer}`,
  );
  return false;
}
