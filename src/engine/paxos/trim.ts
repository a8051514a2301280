/**
 * Trimming of old versions (docs/design/paxos.md). A committed proposal erases `[first, t)` of Paxos
 * and of every service's history in one batch. `t` is computed from committed state only. It keeps the
 * newest `keepCount` versions and removes at most 500 at a time. It never passes a store sync's hold,
 * or a current or just-departed follower that can still catch up. Unless an operator asks, it also
 * keeps what a member has missed, within the limits of `absence.ts`. A long backlog is spread over
 * several store commits.
 */
import type { OwedWork } from "../base/backlog.ts";
import { readU64be } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { binarySearch } from "../base/search.ts";
import { replicatedKeys } from "../store/keys.ts";
import { putNumber, SINGLE_DELETES_MAX } from "../store/versions.ts";
import { oldestKeptFor } from "./absence.ts";
import { hasLeaseQuorum } from "./core/leases.ts";
import { isLeaderReady } from "./core/reads.ts";
import { isFirstTerm } from "./queries.ts";
import { historyVersion, type PaxosService } from "./services/services.ts";
import { type View, viewAt } from "./services/view.ts";
import { isMajorityLowOnSpace, LOW_SPACE_BATCH } from "./space.ts";
import type { PaxosState, StepContext } from "./state.ts";
import { trimLimitText } from "./trim-limit.ts";

/** The number of recent versions that a real node keeps when the history is trimmed. */
export const KEEP_COUNT = 500;
/** A trim is worth a proposal only once the newest version is this far from the oldest. */
export const trimDueCount = (keepCount: number): number => keepCount + Math.ceil(keepCount / 2);
export const isTrimDue = ({ first, last, config }: PaxosState): boolean =>
  last - first >= trimDueCount(config.keepCount);
export const TRIM_COUNT_MAX = 500;
/** A member that lags by more than this plus `lagCount` is far behind. */
const CATCH_UP_COUNT_MAX = 1_000;

export const isNearlyCaughtUp = ({ last, config }: PaxosState, reached: number): boolean =>
  last - reached <= config.lagCount + CATCH_UP_COUNT_MAX;

/**
 * Whether one more trim would make the next commit erase more rows than it can delete one by one;
 * the store must then be committed first. After a hold ends, trims follow each other at once, and
 * one commit would otherwise erase the whole backlog as a range and block the node meanwhile.
 */
export const isTrimBacklogFull = ({ applying }: PaxosState): boolean =>
  applying.erasedCount + TRIM_COUNT_MAX > SINGLE_DELETES_MAX;

export const trimInFlight = ({ leading, last }: PaxosState): boolean =>
  leading !== null && leading.trimming.trimVersion > last;

/** The version up to which trimming may go, and what limits it. Shown by `status` and `explain`. */
function trimLimit(
  state: PaxosState,
  monotonicMs: number,
  isAsked: boolean,
): { readonly limit: number; readonly by: string } {
  const { leading, last, config, first } = state;
  const { applied, held } = state.applying;
  const best = { limit: last + 1 - config.keepCount, by: "keep" };
  lower(
    best,
    first + (isMajorityLowOnSpace(state, monotonicMs) ? LOW_SPACE_BATCH : TRIM_COUNT_MAX),
    "count",
  );
  lower(best, applied + 1, "apply");
  if (held !== null) lower(best, held, "hold");
  for (const member of state.map.members) {
    const { id, number } = member;
    if (!isAsked && leading !== null && id !== config.self)
      lower(best, oldestKeptFor(state, leading, member) ?? best.limit, id);
    const reached = leading?.trimming.reached.get(number);
    if (reached === undefined) {
      // The member may have gone down along with the previous leader, or been that leader.
      if (
        id !== config.self &&
        leading !== null &&
        !isFirstTerm(leading) &&
        leading.ownVersion >= last - config.keepCount
      )
        lower(best, first, id);
      continue;
    }
    const isJoined = (leading?.heldUntilMs.get(number) ?? 0) > monotonicMs;
    // A stopped member has lost its unapplied versions. That alone should not force a sync.
    const hasJustLeft =
      reached + 1 >= first &&
      (leading?.trimming.heardAtVersion.get(number) ?? 0) >= last - config.keepCount;
    if ((isJoined || hasJustLeft) && isNearlyCaughtUp(state, reached)) lower(best, reached + 1, id);
  }
  if (isTrimBacklogFull(state)) lower(best, first, "commit");
  return best;
}

function lower(best: { limit: number; by: string }, limit: number, by: string): void {
  if (limit >= best.limit) return;
  best.limit = limit;
  best.by = by;
}

/** How much longer a new leader must not trim, because store syncs may still rely on its predecessor's holds. */
export const trimWaitMs = ({ leading, config }: PaxosState, monotonicMs: number): number =>
  leading === null || isFirstTerm(leading)
    ? 0
    : Math.max(0, Math.ceil(leading.sinceMs + config.timing.trimWaitMs - monotonicMs));

/**
 * For operators: how far this leader could trim now, and what limits it. `trimFacts` returns null
 * if this node does not lead.
 */
export type TrimFacts = {
  readonly first: number;
  readonly next: number;
  readonly by: string;
  readonly waitMs: number;
};

export function trimFacts(
  state: PaxosState,
  monotonicMs: number,
  isAsked = false,
): TrimFacts | null {
  const { leading, first } = state;
  if (leading === null || !isLeaderReady(state) || !hasLeaseQuorum(state, monotonicMs)) return null;
  const waitMs = trimWaitMs(state, monotonicMs);
  if (waitMs > 0) return { first, next: first, by: "new-leader", waitMs };
  if (trimInFlight(state)) return { first, next: first, by: "trim", waitMs: 0 };
  const { limit, by } = trimLimit(state, monotonicMs, isAsked);
  return { first, next: Math.max(first, limit), by, waitMs: 0 };
}

/** The trim that is due, if something keeps this leader from it. */
export function owedTrim(state: PaxosState, monotonicMs: number): OwedWork[] {
  const { first, last, config } = state;
  const facts = trimFacts(state, monotonicMs);
  if (facts?.next !== first || !isTrimDue(state)) return [];
  const subject = `the versions ${first} to ${last - config.keepCount}`;
  return [{ job: "trimming", subject, reason: trimLimitText(facts) }];
}

/**
 * The operations of a trim that is due, or null. `isAsked`: an operator requested it, however
 * little there is to remove.
 */
export function dueTrimOps(ctx: StepContext, isAsked = false): Op[] | null {
  const { state, monotonicMs, services } = ctx;
  const { first, last } = state;
  if (!isAsked && !isTrimDue(state)) return null;
  if (state.applying.applied < first) return null; // the usual case on a busy leader
  const limit = trimFacts(state, monotonicMs, isAsked)?.next ?? first;
  if (limit === first) return null;
  // committed state only: what is merely proposed may never be chosen
  const view = viewAt(ctx, last);
  const ops = trimVersions(first, limit);
  for (const service of services) ops.push(...trimHistory(service, view, limit));
  return ops;
}

/** Returns the operations that erase versions `[first, limit)`. */
export const trimVersions = (first: number, limit: number): Op[] => [
  { op: "delRange", key: replicatedKeys.version(first), end: replicatedKeys.version(limit) },
  putNumber(replicatedKeys.first(), limit),
];

/** Returns the operations that erase a service's history below version `limit`. */
function trimHistory({ name }: PaxosService, view: View, limit: number): Op[] {
  const raw = view.get(replicatedKeys.serviceFirst(name));
  const first = raw === null ? 1 : (readU64be(raw.value) ?? 1);
  const versionOf = (n: number): number => {
    const row = view.get(replicatedKeys.history(name, n));
    return row === null ? limit : historyVersion(row.value); // past the newest row
  };
  const next = binarySearch(first, first + TRIM_COUNT_MAX, (n) => versionOf(n) >= limit);
  if (next === first) return [];
  return [
    {
      op: "delRange",
      key: replicatedKeys.history(name, first),
      end: replicatedKeys.history(name, next),
    },
    putNumber(replicatedKeys.serviceFirst(name), next),
  ];
}
