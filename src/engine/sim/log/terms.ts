/**
 * Promotion in a simulated merge cluster: a node's config under a term, and following a term as a
 * real node's host does (`node/log/term-watch.ts`). A node reads the terms from the register's
 * disk, which stands for its own replica of the store.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import {
  type Following,
  follow,
  ORDER_FILE,
  promisedBy,
  termsAfter,
} from "../../log/merge/promotion/follow.ts";
import type { Term } from "../../paxos/services/register.ts";
import { treeIterate } from "../../store/tree.ts";
import { applyFlush, type DiskImage, DiskSnapshot, flushesOf, setFile } from "../world/disk.ts";

type Roles = Pick<MergeConfig, "primary" | "secondaries" | "backupquorum">;

/** The new primary leaves the secondaries, and the previous one joins them. */
export function rolesUnder({ primary, secondaries }: Roles, term: Term): Roles {
  return {
    primary: nodeId(term.primary),
    secondaries: [...secondaries, primary].filter((id) => id !== term.primary).sort(),
    backupquorum: term.backupquorum,
  };
}

export type Followed = Following & { readonly term: Term; readonly disk: DiskImage };

/** The node's disk after it has followed the newest term, or null if it already follows that. */
export function followedDisk(
  disk: DiskImage,
  config: MergeConfig,
  register: { readonly id: NodeId; readonly disk: DiskImage },
): Followed | null {
  const snap = new DiskSnapshot(disk, config.self);
  const { epoch } = promisedBy(snap, config);
  const missed = termsAfter(new DiskSnapshot(register.disk, register.id), config.log, epoch);
  if (missed === null) return null;
  const following = follow(snap, config, missed);
  const folder = `${config.folder}/`;
  const bare = [...treeIterate(disk.files, utf8(folder), utf8(`${folder}~`))]
    .map(([path]) => fromUtf8(path))
    .filter((path) => ORDER_FILE.test(path.slice(folder.length)))
    .reduce((rest, path) => setFile(rest, path, null), disk);
  const flushes = flushesOf({ db: "log", batch: following.batch });
  return { ...following, term: missed.last, disk: flushes.reduce(applyFlush, bare) };
}
