/**
 * The CSI driver's snapshots. The ID of one is `VOLUME:SNAPSHOT`, as `cairn volume` writes it.
 */
import type { AnswerTo } from "../admin/table.ts";
import { isBackupSnapshot } from "../volume/layers/identity.ts";
import { VOLUME_NAME } from "../volume/map.ts";
import type { CsiCluster } from "./cluster.ts";
import { CsiError, unlessRefused } from "./errors.ts";
import { shortDigest } from "./requests.ts";

export type SnapshotName = { readonly name: string; readonly snapshot: string };
export type SnapshotAnswer = AnswerTo<"POST /volumes/:name/snapshots">;

const CLONING_PREFIX = "csi-cloning.";

/** The name of the snapshot that exists only while a volume is cloned into `clone`. */
export const cloningSnapshotName = (clone: string): string => CLONING_PREFIX + shortDigest(clone);
export const isCloningSnapshot = (name: string): boolean => name.startsWith(CLONING_PREFIX);

export function snapshotNameOf(name: string): string {
  const isReserved = isCloningSnapshot(name) || isBackupSnapshot({ name });
  return VOLUME_NAME.test(name) && !isReserved ? name : `snapshot-${shortDigest(name)}`;
}

/** Returns null for a text that can be no snapshot's ID. */
export function parseSnapshotId(id: string): SnapshotName | null {
  const [name = "", snapshot = "", ...rest] = id.split(":");
  const isValid = VOLUME_NAME.test(name) && VOLUME_NAME.test(snapshot) && rest.length === 0;
  return isValid ? { name, snapshot } : null;
}

export const snapshotsOf = async (
  cluster: CsiCluster,
  name: string,
): Promise<readonly SnapshotAnswer[]> =>
  (await cluster.request("GET /volumes/:name/snapshots", { name })).snapshots;

export const findSnapshot = async (
  cluster: CsiCluster,
  { name, snapshot }: SnapshotName,
): Promise<SnapshotAnswer | undefined> =>
  (await snapshotsOf(cluster, name)).find((each) => each.name === snapshot);

/** Takes a snapshot, unless an earlier try has. */
export const ensureSnapshot = async (
  cluster: CsiCluster,
  { name, snapshot }: SnapshotName,
): Promise<SnapshotAnswer> =>
  (await findSnapshot(cluster, { name, snapshot })) ??
  (await cluster.request("POST /volumes/:name/snapshots", { name, body: { name: snapshot } }));

export async function removeSnapshot(cluster: CsiCluster, named: SnapshotName): Promise<void> {
  const request = cluster.request("DELETE /volumes/:name/snapshots/:snapshot", named);
  await unlessRefused(request, "NOT_FOUND");
}

/** Throws ALREADY_EXISTS if another volume has a snapshot of this name. */
export async function requireUniqueName(cluster: CsiCluster, wanted: SnapshotName): Promise<void> {
  const { snapshot } = wanted;
  for (const { name, snapshotCount } of (await cluster.request("GET /volumes", {})).volumes) {
    if (name === wanted.name || snapshotCount === 0) continue;
    if (await unlessRefused(findSnapshot(cluster, { name, snapshot }), "NOT_FOUND"))
      throw new CsiError("ALREADY_EXISTS", `${name} has a snapshot named ${snapshot} already`);
  }
}
