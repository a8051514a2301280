/**
 * Read-only queries on a replica's state, shared by the parts of Paxos.
 */

import { CLOCK_MARGIN } from "../base/effects.ts";
import type { NodeId } from "../base/ids.ts";
import {
  type ClusterMap,
  findVoter,
  isVoterDisk,
  majorityOf,
  type PaxosMember,
} from "./cluster-map.ts";
import type { ChosenEntry, LeaderState, PaxosState } from "./state.ts";

/** Returns a version's entry if it is chosen but not yet applied to the store. */
export const unappliedAt = ({ unapplied }: PaxosState, version: number): ChosenEntry | undefined =>
  unapplied[version - (unapplied[0]?.version ?? 0)];

export const selfOf = (state: PaxosState): PaxosMember | null =>
  findVoter(state.map, state.config.self);

/** The voting members other than this node. */
export const otherVoters = ({ map, config }: PaxosState): readonly PaxosMember[] =>
  map.members.filter(({ id }) => id !== config.self);

/** Whether this node may vote: the map names its disk, and its stored votes can be trusted. */
export function canVote(state: PaxosState): boolean {
  const self = selfOf(state);
  return (
    state.phase !== "syncing" &&
    !state.isInDoubt &&
    !state.isRegressed &&
    state.config.isBackup !== true &&
    self !== null &&
    isVoterDisk(state.map, self.number, state.config.birth)
  );
}

export const hasGrantedLease = ({ lease }: PaxosState, monotonicMs: number): boolean =>
  lease !== null && lease.untilMs > monotonicMs;

/** Whether a planned change of leader is under way, or has just ended. */
export const isInSuccession = ({ succession }: PaxosState, monotonicMs: number): boolean =>
  succession !== null && succession.untilMs > monotonicMs;

export const isSuccessor = (
  state: PaxosState,
  { number }: PaxosMember,
  monotonicMs: number,
): boolean => isInSuccession(state, monotonicMs) && state.succession?.number === number;

/** The newest known cluster map: chosen, or proposed by this leader. */
export const newestMap = ({ leading, map }: PaxosState): ClusterMap =>
  leading?.maps.at(-1)?.map ?? map;

/**
 * The cluster map in which to look up a peer, normally the newest. A member that is being removed is
 * found in the last committed map, since its removal may need its vote.
 */
export const mapForPeer = (state: PaxosState, peer: NodeId): ClusterMap =>
  findVoter(newestMap(state), peer) === null ? state.map : newestMap(state);

/** The map that decides a version: the newest one from a lower version. */
export const mapForVersion = ({ leading, map }: PaxosState, version: number): ClusterMap =>
  leading?.maps.findLast((each) => each.version < version)?.map ?? map;

/** Whether this is the cluster's very first leader, so that no earlier leader can have granted a trim hold. */
export const isFirstTerm = ({ ownVersion }: LeaderState): boolean => ownVersion === 1;

export const isLeaderReady = ({ leading, last }: PaxosState): boolean =>
  leading !== null && last >= leading.ownVersion;

/** Whether a member's lease holds at this moment, as the leader counts it. */
export const leaseHolds = (
  { heldUntilMs }: LeaderState,
  { number }: Pick<PaxosMember, "number">,
  monotonicMs: number,
): boolean => (heldUntilMs.get(number) ?? 0) > monotonicMs;

/** Whether a majority has acked a lease lately, however late. That is enough to propose, but not to read. */
export function isMajorityPresent(
  { leading, map, config }: PaxosState,
  monotonicMs: number,
): boolean {
  if (leading === null) return false;
  const sinceMs = monotonicMs - config.timing.leaseMs * (1 - CLOCK_MARGIN);
  let count = 0;
  for (const { id, number } of map.members)
    if (id === config.self || (leading.ackedMs.get(number) ?? sinceMs) > sinceMs) count++;
  return count >= majorityOf(map);
}

/** Whether a majority's leases hold at this moment, this member's own included. */
export function hasLeaseQuorum({ leading, map, config }: PaxosState, monotonicMs: number): boolean {
  if (leading === null) return false;
  let count = 0;
  for (const member of map.members)
    if (member.id === config.self || leaseHolds(leading, member, monotonicMs)) count++;
  return count >= majorityOf(map);
}
