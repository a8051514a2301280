/**
 * Finds the roles and removals that the cluster has committed and a node's config still lacks. Every
 * member reads them from its replicated store, even one that was down.
 */
import type { NewMember } from "../../admin/operate.ts";
import type { Snapshot } from "../../base/effects.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  anyMemberOf,
  type ClusterMap,
  memberAddressRow,
  settingsOf,
} from "../../paxos/cluster/cluster-map.ts";
import { replicatedKeys } from "../../store/keys.ts";
import { areSameRoles, decidedRoles, type RoleHolder } from "./roles.ts";

/** How often a node applies committed membership changes. Until it does, it rejects a member's new keys. */
export const MEMBER_CHECK_MS = 1_000;

/** Returns the members whose configured roles differ from the committed ones, with the committed roles. */
export const changedRoles = (map: ClusterMap, members: readonly RoleHolder[]): RoleHolder[] =>
  members.flatMap(({ id, roles: configured }) => {
    const decided = anyMemberOf(map, id) && settingsOf(map, id).roles;
    const roles = decided === null ? configured : decidedRoles(configured, decided);
    return areSameRoles(roles, configured) ? [] : [{ id, roles }];
  });

/** Returns the configured members in `known` that the cluster has removed. A node never drops itself. */
export const removedMembersIn = (
  snap: Snapshot,
  map: ClusterMap,
  self: NodeId,
  known: readonly NodeId[],
): NodeId[] =>
  known.filter(
    (id) => id !== self && anyMemberOf(map, id) === null && addressOf(snap, id) === null,
  );

/** A member's committed address: null if it was removed, undefined if the config's applies. */
export function addressOf(snap: Snapshot, id: NodeId): Address | null | undefined {
  const row = snap.get("replicated", replicatedKeys.memberAddress(id));
  return row === undefined ? undefined : memberAddressRow.decode(row).address;
}

type Address = Pick<NewMember, "peer" | "log" | "admin">;
