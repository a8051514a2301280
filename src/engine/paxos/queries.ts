/**
 * Read-only queries on a replica's state, shared by the parts of Paxos.
 */

import { CLOCK_MARGIN } from "../base/effects.ts";
import { majorityOf, type PaxosMember } from "./cluster/cluster-map.ts";
import type { ChosenEntry } from "./state/applying.ts";
import type { LeaderState } from "./state/leader.ts";
import type { PaxosState } from "./state.ts";

/** Returns a version's entry if it is chosen but not yet applied to the store. */
export const unappliedAt = (
  { applying: { unapplied } }: PaxosState,
  version: number,
): ChosenEntry | undefined => unapplied[version - (unapplied[0]?.version ?? 0)];

/** The voting members other than this node. */
export const otherVoters = ({ map, config }: PaxosState): readonly PaxosMember[] =>
  map.members.filter(({ id }) => id !== config.self);

/** Whether a planned change of leader is under way, or has just ended. */
export const isInSuccession = ({ pacing }: PaxosState, monotonicMs: number): boolean =>
  pacing.succession !== null && pacing.succession.untilMs > monotonicMs;

export const isSuccessor = (
  state: PaxosState,
  { number }: PaxosMember,
  monotonicMs: number,
): boolean => isInSuccession(state, monotonicMs) && state.pacing.succession?.number === number;

/** Whether this is the cluster's very first leader, so that no earlier leader can have granted a trim hold. */
export const isFirstTerm = ({ ownVersion }: LeaderState): boolean => ownVersion === 1;

/** Whether a majority has acked a lease lately, however late. That is enough to propose, but not to read. */
export function isMajorityPresent(
  { leading, map, config }: PaxosState,
  monotonicMs: number,
): boolean {
  if (leading === null) return false;
  const sinceMs = monotonicMs - config.timing.leaseMs * (1 - CLOCK_MARGIN);
  let count = 0;
  for (const { id, number } of map.members)
    if (id === config.self || (leading.pacing.ackedMs.get(number) ?? sinceMs) > sinceMs) count++;
  return count >= majorityOf(map);
}
