/**
 * Whose vote counts: which map of members applies, and which disk it names for each.
 */
import { equalBytes } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  type ClusterMap,
  findVoter,
  isVoterDisk,
  type PaxosMember,
} from "../cluster/cluster-map.ts";
import type { CoreState } from "./state.ts";

export const selfOf = (state: CoreState): PaxosMember | null =>
  findVoter(state.map, state.config.self);

/** Whether this node may vote: the map names its disk, and its stored votes can be trusted. */
export function canVote(state: CoreState): boolean {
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

/** The newest known cluster map: chosen, or proposed by this leader. */
export const newestMap = ({ leading, map }: CoreState): ClusterMap =>
  leading?.maps.at(-1)?.map ?? map;

/**
 * The cluster map in which to look up a peer, normally the newest. A member that is being removed is
 * found in the last committed map, since its removal may need its vote.
 */
export const mapForPeer = (state: CoreState, peer: NodeId): ClusterMap =>
  findVoter(newestMap(state), peer) === null ? state.map : newestMap(state);

/** The map that decides a version: the newest one from a lower version. */
export const mapForVersion = ({ leading, map }: CoreState, version: number): ClusterMap =>
  leading?.maps.findLast((each) => each.version < version)?.map ?? map;

/** Whether the sender is not a member, or has a disk ID other than the one in the cluster map. */
export function isUnknownDisk(
  state: CoreState,
  from: string,
  sender: { readonly birth: Uint8Array; readonly last: number },
): boolean {
  const member = findVoter(newestMap(state), from);
  if (member === null) return true;
  // If the sender is further ahead, our map may be the outdated one.
  return sender.last <= state.last && !equalBytes(member.birth, sender.birth);
}
