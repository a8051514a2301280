/**
 * Finds the roles and removals that the cluster has committed and a node's config still lacks. Every
 * member reads them from its replicated store, even one that was down.
 */
import type { NewMember } from "../../admin/operate.ts";
import { equalBytes } from "../../base/bytes.ts";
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

/** A removed member stays connected for this many checks, so that it can learn of its removal, and then exits. */
export const REMOVAL_GRACE_CHECKS = 5;

/**
 * Decides when a node exits because it was removed. That takes a map with this very disk, and then a later
 * one without its name. A map that merely lacks it proves nothing, since a joining node has such maps too.
 * So a node that a supervisor starts again after its removal stays up, and is not restarted in a loop.
 */
export class OwnRemoval {
  private readonly id: NodeId;
  private readonly birth: Uint8Array;
  /** The version of the newest map that had this disk, or null if this process has seen none. */
  private memberVersion: number | null = null;
  private absentCount = 0;

  constructor(id: NodeId, birth: Uint8Array) {
    this.id = id;
    this.birth = birth;
  }

  /** Takes the committed map of a complete store, once in each check. Returns true when it is time to exit. */
  check(map: ClusterMap): boolean {
    const member = anyMemberOf(map, this.id);
    if (member !== null && equalBytes(member.birth, this.birth)) this.memberVersion = map.version;
    const isRemoved =
      member === null && this.memberVersion !== null && map.version > this.memberVersion;
    this.absentCount = isRemoved ? this.absentCount + 1 : 0;
    return this.absentCount === REMOVAL_GRACE_CHECKS;
  }
}

/** A member's committed address: null if it was removed, undefined if the config's applies. */
export function addressOf(snap: Snapshot, id: NodeId): Address | null | undefined {
  const row = snap.get("replicated", replicatedKeys.memberAddress(id));
  return row === undefined ? undefined : memberAddressRow.decode(row).address;
}

type Address = Pick<NewMember, "peer" | "log" | "admin">;
