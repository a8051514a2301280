/**
 * `cairn backup drill`: restores one backup as a trial of one node, compares what that serves with the
 * backup, and deletes it (docs/design/backup.md).
 */
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { sizeText } from "../../base/text.ts";
import { readCluster } from "../../config/cluster-file.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import { spaceOf } from "../../store/os/file-system.ts";
import { findSeedForKey, withSigningKey } from "../log-key.ts";
import type { Manifest } from "../repository/manifest.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { restoreCluster } from "../restore/cluster.ts";
import { withIsolatedCluster } from "../restore/private-run.ts";
import { type RestoreDestination, savedBytesOf } from "../restore/volume.ts";
import { compareWithBackup, DrillFindings } from "./compare.ts";
import { openDrillFolder } from "./folder.ts";

export type DrillOptions = Omit<RestoreDestination, "cluster"> & {
  /** The directory in which the drill makes its folder. */
  readonly parent: string;
  /** The newest backup, which may have the log's key if this one lacks it. */
  readonly newest: Manifest | null;
};

/** The store's rows take about this many times their size on a disk. */
const ROW_OVERHEAD = 2;

export async function drillBackup(
  saved: OpenBackup,
  options: DrillOptions,
): Promise<DrillFindings> {
  const { parent, newest, timeoutMs, progress, logLine } = options;
  const findings = new DrillFindings();
  const { key, seed } = saved.manifest.log;
  if (findSeedForKey(key, [seed, newest?.log.seed]) === undefined)
    findings.unchecked.push("the log's key, which the backup lacks");
  const log = withSigningKey(saved, { given: undefined, newest, allowsNew: true });
  const backup = { ...saved, manifest: { ...saved.manifest, log } };
  await using folder = await openDrillFolder(parent, logLine);
  mustHaveRoom(parent, backup.manifest);
  await restoreCluster(backup, {
    dir: folder.clusterDir,
    nodeCount: 1,
    hosts: undefined,
    // The real key must sign nothing new.
    hold: { willFork: false, signedSize: log.size },
    timeoutMs,
    progress,
    // The restore's notes are for a cluster that stays.
    logLine: () => {},
  });
  const cluster = await readCluster(folder.clusterDir);
  invariant(cluster !== null, "a trial on this machine has a cluster file");
  await withIsolatedCluster(
    cluster,
    (running) => compareWithBackup(backup, { ...options, cluster: running }, findings),
    { servesS3: true, needsLog: log.checkpoint !== null },
  );
  return findings;
}

/** A drill often runs on a node's machine, so it is refused before it fills a disk. */
function mustHaveRoom(parent: string, { store, objects, volumes }: Manifest): void {
  const space = spaceOf(parent);
  const wantedBytes = volumes.reduce(
    (sum, volume) => sum + savedBytesOf(volume),
    ROW_OVERHEAD * store.bytes + objects.bytes + diskReserveOf(space),
  );
  if (space.freeBytes < wantedBytes)
    throw new EngineError(
      "STORE_FULL",
      `${parent} has ${sizeText(space.freeBytes)} left, and the drill needs about ${sizeText(wantedBytes)}`,
      { hint: "name a directory on a larger disk with --dir" },
    );
}
