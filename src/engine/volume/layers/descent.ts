/**
 * Decides whether a snapshot descends from an earlier moment of its volume, so that only the blocks
 * with newer stamps can differ (docs/design/snapshots.md). Stamps alone never decide that: a cluster
 * that is restored from a copy reuses them.
 */
import { EngineError } from "../../base/errors.ts";
import type { LayerTree, Snapshot } from "../../wire/volume-layers.ts";
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { compareStamps, LAST_STAMP } from "../stamp.ts";
import { isBackupId, isFinalSnapshotId } from "./identity.ts";
import { snapshotOf, treeOf } from "./tree.ts";

/** A snapshot's position in its volume's history: the branch, and the last transaction that it contains. */
export type SnapshotPoint = Pick<Snapshot, "branch" | "stamp">;
type Maps = { mapOf(volume: number): VolumeMap | undefined };

/** Encodes a snapshot's position as a token for incremental backups. */
export const changeTokenOf = ({ id, branch, stamp }: Snapshot): string =>
  [id, branch, stamp.epoch, stamp.seq].join(".");

/** Whether a backup's change token names exact content. Tokens from earlier releases do not. */
export const isContentToken = (mark: string): boolean =>
  isFinalSnapshotId(Number.parseInt(mark, 10));

/**
 * Returns the ID of a change token's snapshot while that is kept, since the layers then tell the exact
 * difference. Otherwise it returns the token's point in time, if `later` provably descends from it.
 * Throws BAD_OPTION.
 */
export function diffBaseOfToken(
  mark: string,
  node: Maps,
  map: VolumeMap,
  later: Snapshot,
): number | SnapshotPoint | null {
  if (!/^\d{1,15}(\.\d{1,15}){3}$/.test(mark))
    throw new EngineError("BAD_OPTION", `${JSON.stringify(mark)} is not the mark of a snapshot`);
  const [id = 0, branch = 0, epoch = 0, seq = 0] = mark.split(".").map(Number);
  const moment = { branch, stamp: { epoch, seq } };
  const kept = snapshotOf(map, id);
  const isOfThisHistory = kept !== undefined || treeOf(map).spent.includes(id);
  if (!isContentToken(mark) || !isOfThisHistory || !isCloneBaseIntact(node, map)) return null;
  if (kept !== undefined && !isBackupId(id) && !wasRecovered(kept)) return id;
  return descendsFrom(later, moment) ? moment : null;
}

/** Whether `later` is known to descend from `earlier`. With equal stamps, either may be the later one. */
export const descendsFrom = (later: SnapshotPoint, earlier: SnapshotPoint): boolean =>
  later.branch === earlier.branch &&
  !wasRecovered(later) &&
  compareStamps(later.stamp, earlier.stamp) > 0;

/** Marks all snapshots as unusable for diffs, since a recovery may have rolled their blocks back unnoticed. */
export const flagRecovered = ({ snapshots }: LayerTree): Snapshot[] =>
  snapshots.map((each) => ({ ...each, stamp: LAST_STAMP }));

export const wasRecovered = ({ stamp }: SnapshotPoint): boolean => stamp.epoch === LAST_STAMP.epoch;

/** Whether the blocks that a clone inherits are known never to have changed. */
export function isCloneBaseIntact(node: Maps, map: VolumeMap): boolean {
  const { origin } = treeOf(map);
  if (origin === null) return true;
  const parent = node.mapOf(origin.volume);
  const snapshot = parent && snapshotOf(parent, origin.snapshot);
  if (parent === undefined || snapshot === undefined) return false;
  return !wasRecovered(snapshot) && isCloneBaseIntact(node, parent);
}
