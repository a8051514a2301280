/**
 * A storage node that is about to lose its role (docs/design/log.md). No further receipt may rely on
 * its disk, and it adopts its spares, so that the operator's command can wait until all that it holds
 * is signed. The role and that command judge by the same row, the cluster map in the node's store.
 */
import type { Snapshot } from "../../../base/effects.ts";
import { unlessDamaged } from "../../../base/errors.ts";
import type { NodeId } from "../../../base/ids.ts";
import { anyMemberOf, decodeMap, settingsOf } from "../../../paxos/cluster/cluster-map.ts";
import { replicatedKeys } from "../../../store/keys.ts";
import { type AnswerOf, refused } from "../../../wire/messages.ts";
import type { MergeConfig } from "../config.ts";

export type StorageLeave = {
  /** The answer to a client's add. */
  readonly ofAdds: AnswerOf<"refused">;
  /** The answer to another node's copy. It is null if too few others remain, as the quorum is about to be lowered. */
  readonly ofCopies: AnswerOf<"refused"> | null;
};

/** What this node refuses because it is leaving, or null if it stays. */
export function storageLeaveOf(snap: Snapshot, config: MergeConfig): StorageLeave | null {
  const raw = unlessDamaged(() => snap.get("replicated", replicatedKeys.clusterMap()));
  if (raw === undefined) return null;
  const map = decodeMap(raw);
  const stays = (id: NodeId): boolean =>
    anyMemberOf(map, id) !== null && !settingsOf(map, id).refusesEntries;
  if (stays(config.self)) return null;
  const no = refused("NOT_READY", `${config.self} is giving up the storage role`, { retry: true });
  const hasOthers = config.storages.filter(stays).length >= config.storagequorum;
  return { ofAdds: no, ofCopies: hasOthers ? no : null };
}
