/**
 * Finds membership changes that the cluster has committed and this node's `config.toml` still
 * lacks: added and removed members, their roles, and new keys of members that lost their identity. Every
 * member reads them from its replicated store, even one that was down. Only keys of the disk that
 * the cluster map names, or of an invited disk, count. Makes no decisions itself.
 */

import { join } from "node:path";
import type { MemberKeys } from "../../admin/operate.ts";
import { equalBytes, fromUtf8 } from "../../base/bytes.ts";
import type { Snapshot } from "../../base/effects.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { putClusterNode } from "../../config/cluster-file.ts";
import { CONFIG_FILE, type NodeConfig } from "../../config/config.ts";
import {
  withMember,
  withMemberValues,
  withoutMember,
  withRoles,
} from "../../config/member-text.ts";
import { withReachableQuorums } from "../../config/term-text.ts";
import {
  addressOf,
  changedRoles,
  MEMBER_CHECK_MS,
  REMOVAL_GRACE_CHECKS,
  removedMembersIn,
} from "../../operations/members/decided.ts";
import { INVITEE_ROLES } from "../../operations/members/roles.ts";
import { repeatEvery } from "../../os/beat.ts";
import { endpointText } from "../../os/endpoint.ts";
import {
  anyMemberOf,
  type ClusterMap,
  decodeMap,
  memberKeysRow,
  settingsOf,
} from "../../paxos/cluster/cluster-map.ts";
import { AFTER_ALL_NAMES, replicatedKeys } from "../../store/keys.ts";
import { publicKeyText, publicKeyTexts } from "../../wire/identity.ts";
import { describeFailure } from "../driver.ts";
import type { LineLogger } from "../events/event-log.ts";
import { type EditConfig, roleHoldersOf, sameKeys } from "../live-config.ts";
import type { Disk } from "../store/disk.ts";

export type MembershipHooks = {
  /** Whether the store is complete. During a sync it is not, and cannot be trusted. */
  isWhole(): boolean;
  take(edit: EditConfig): Promise<unknown>;
  /** Receives the committed map at each check. */
  sawMap?(map: ClusterMap): void;
  readonly logLine: LineLogger;
};

export type MembershipWatch = {
  /**
   * Records that new keys were given for this member. An operator's keys hold until the cluster decides
   * again. Keys from a decision are compared with the store again, since a later decision may have
   * replaced them.
   */
  told(id: string, isDecided: boolean): void;
  close(): void;
};

type Watched = Pick<NodeConfig, "members" | "self" | "dir" | "merge">;

export function watchDecidedMembers(
  disk: Pick<Disk, "snapshot">,
  node: Watched,
  hooks: MembershipHooks,
): MembershipWatch {
  /** The members' public keys to skip: those already written to the config, or overridden by an operator. */
  const passed = new Set<string>();
  /** How many checks have seen each member as removed. */
  const farewells = new Map<NodeId, number>();
  const poll = async (): Promise<void> => {
    if (!hooks.isWhole()) return;
    const { map, taken, removed } = read(disk, (snap) => decidedIn(snap, node));
    if (map !== null) hooks.sawMap?.(map);
    const failures: unknown[] = [];
    /**
     * A failure does not hold up the other members, and is retried: it may be waiting for the
     * removal of a member with the same address.
     */
    const attempt = (work: Promise<void>): Promise<void> =>
      work.catch((error: unknown) => void failures.push(error));
    for (const each of taken) await attempt(take(each));
    // Roles are applied only if all else succeeded, so that no quorum is lowered to fit a partial
    // change.
    if (map !== null && failures.length === 0) await attempt(takeRoles(map));
    const isComplete = failures.length === 0;
    for (const id of removed) await attempt(dropMember(id, isComplete));
    if (failures.length > 0) throw failures[0];
  };
  const take = async ({ member, isNew, edit }: Taken): Promise<void> => {
    if (!isNew && passed.has(member.key)) return;
    await hooks.take(edit);
    passed.add(member.key);
    hooks.logLine(
      isNew
        ? `${member.id} was added to the cluster and to config.toml`
        : `${member.id} has a new identity: its keys were updated in config.toml`,
      "info",
    );
  };
  const takeRoles = async (map: ClusterMap): Promise<void> => {
    const changed = changedRoles(map, roleHoldersOf(node));
    if (changed.length === 0) return;
    const { epoch } = node.merge;
    await hooks.take((text) => {
      if (node.merge.epoch !== epoch) return text; // a promotion intervened, so these changes may be stale
      const edited = changed.reduce((all, { id, roles }) => withRoles(all, id, roles), text);
      return withReachableQuorums(edited);
    });
    for (const { id, roles } of changed)
      hooks.logLine(`the roles of ${id} are now: ${roles.join(", ") || "none"}`, "info");
  };
  const dropMember = async (id: NodeId, mayLower: boolean): Promise<void> => {
    const looks = (farewells.get(id) ?? 0) + 1;
    farewells.set(id, looks);
    if (looks < REMOVAL_GRACE_CHECKS) return;
    // Update `cluster.json` here too: the removal command may not have known this directory, or was
    // interrupted.
    await putClusterNode(node.dir, id, null);
    // The config is edited last, because that ends the retries.
    await hooks.take((text) =>
      mayLower ? withReachableQuorums(withoutMember(text, id)) : withoutMember(text, id),
    );
    farewells.delete(id);
    hooks.logLine(`${id} was removed from the cluster and from config.toml`, "info");
  };
  let isPolling = false;
  let trouble = ""; // reported once, not every second
  const look = async (): Promise<void> => {
    if (isPolling) return;
    isPolling = true;
    try {
      await poll();
      trouble = "";
    } catch (error) {
      // for a file that cannot be written, the system's message is enough
      const detail =
        error instanceof Error && "code" in error ? error.message : describeFailure(error).detail;
      if (detail !== trouble)
        hooks.logLine(`could not apply the cluster's membership change: ${detail}`);
      trouble = detail;
    }
    isPolling = false;
  };
  return {
    told(id, isDecided) {
      const row = read(disk, (snap) => snap.get("replicated", replicatedKeys.memberKeys(id)));
      if (row === undefined) return;
      const key = publicKeyText(memberKeysRow.decode(row).key);
      if (isDecided) passed.delete(key);
      else passed.add(key);
    },
    close: repeatEvery(MEMBER_CHECK_MS, look, "upkeep"),
  };
}

function read<T>(disk: Pick<Disk, "snapshot">, work: (snap: Snapshot) => T): T {
  using snap = disk.snapshot();
  return work(snap);
}

type Taken = { readonly member: MemberKeys; readonly isNew: boolean; readonly edit: EditConfig };
type Decided = {
  readonly map: ClusterMap | null;
  readonly taken: readonly Taken[];
  readonly removed: readonly NodeId[];
};

/** Compares the membership in the replicated store with the node's config. Throws STORE_CORRUPT. */
function decidedIn(snap: Snapshot, node: Watched): Decided {
  const raw = snap.get("replicated", replicatedKeys.clusterMap());
  if (raw === undefined) return { map: null, taken: [], removed: [] };
  const map = decodeMap(raw);
  const known = node.members.map(({ name }) => name);
  const others = [...new Set([...known, ...addressed(snap)])].filter((id) => id !== node.self.name);
  return {
    map,
    taken: others.flatMap((id) => takenOf(snap, node, id, map) ?? []),
    removed: removedMembersIn(snap, map, node.self.name, known),
  };
}

/** Returns the config edit for a member with new keys in the store: a whole section, or only the keys. */
function takenOf(
  snap: Snapshot,
  { members, dir }: Watched,
  id: NodeId,
  map: ClusterMap,
): Taken | null {
  const voter = anyMemberOf(map, id);
  const row = snap.get("replicated", replicatedKeys.memberKeys(id));
  const address = addressOf(snap, id) ?? null;
  const isWanted =
    voter !== null ||
    address !== null ||
    snap.get("replicated", replicatedKeys.invitation(id)) !== undefined;
  if (row === undefined || !isWanted) return null;
  const keys = memberKeysRow.decode(row);
  // Ignore the keys of a disk that has been replaced, or is about to be.
  if (voter !== null && !equalBytes(keys.birth, voter.birth)) return null;
  const known = members.find(({ name }) => name === id);
  if (known !== undefined && sameKeys(keys, known)) return null;
  const texts = publicKeyTexts(keys);
  // a member with a new disk keeps its hand-written settings; one that was removed and added again
  // starts afresh
  const isReplaced =
    address === null || (known?.voter === null && endpointText(known.peer) === address.peer);
  // A member that moved keeps its configured roles, since the cluster map does not record the primary.
  const roles = (settingsOf(map, id).roles && known?.roles) ?? INVITEE_ROLES;
  const edit: EditConfig = (text) =>
    isReplaced
      ? withMemberValues(text, id, texts, join(dir, CONFIG_FILE))
      : withMember(text, { name: id, roles, ...address, ...texts });
  return { member: { id, ...texts }, isNew: known === undefined, edit };
}

/** Every member that was ever added or removed. */
function addressed(snap: Snapshot): NodeId[] {
  const from = replicatedKeys.memberAddress("");
  const rows = snap.range("replicated", from, replicatedKeys.memberAddress(AFTER_ALL_NAMES));
  return [...rows].map(([key]) => nodeId(fromUtf8(key.subarray(from.length))));
}
