/**
 * How long a leader keeps history for a member that is down or far behind (docs/design/paxos.md). A
 * replay costs what the member missed, and a sync costs the whole store. So versions are kept while
 * they are small compared with the store, and with the free space that any member has reported.
 */
import type { PaxosMember } from "./cluster/cluster-map.ts";
import { isFirstTerm } from "./queries.ts";
import type { ApplyingState } from "./state/applying.ts";
import type { LeaderState } from "./state/leader.ts";
import type { PaxosState } from "./state.ts";

/** A store below this size syncs in a moment, so no extra history is kept for absent members. */
const STORE_BYTES_MIN = 16 * 1_024 * 1_024;
const STORE_SHARE = 1 / 4;
/** The share of free space for kept versions. With its history rows, a version takes about twice its size. */
const FREE_SPACE_SHARE = 1 / 8;

function budgetBytes({ storeBytes, roomBytes, peerFreeBytes: rooms }: ApplyingState): number {
  if (storeBytes < STORE_BYTES_MIN) return 0;
  return Math.min(
    storeBytes * STORE_SHARE,
    Math.min(roomBytes, ...rooms.values()) * FREE_SPACE_SHARE,
  );
}

/** The oldest version that trimming keeps for a lagging member, or null if it will need a full store sync. */
export function oldestKeptFor(
  state: PaxosState,
  leading: LeaderState,
  { number }: PaxosMember,
): number | null {
  const budget = budgetBytes(state.applying);
  if (budget <= 0) return null;
  const reached = leading.trimming.reached.get(number);
  // A member that has never replied to this leader may need any version, until the first trim.
  if (reached === undefined && (isFirstTerm(leading) || leading.trimming.trimVersion > 0))
    return null;
  const from = reached === undefined ? state.first : reached + 1;
  if (from < state.first) return null;
  return missedBytes(state, leading, number, from) <= budget ? from : null;
}

/** Estimates the size of the versions that a member missed, from the average size of this leader's versions. */
function missedBytes(
  { last }: PaxosState,
  leading: LeaderState,
  member: number,
  from: number,
): number {
  const { ownVersion } = leading;
  const { proposedBytes, nearAtBytes } = leading.trimming;
  const nearAt = nearAtBytes.get(member);
  if (nearAt !== undefined) return proposedBytes - nearAt;
  return (proposedBytes * (last + 1 - from)) / Math.max(1, last + 1 - ownVersion);
}
