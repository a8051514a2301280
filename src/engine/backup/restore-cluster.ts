/**
 * Creates the directories of a new cluster from a backup (docs/design/backup.md). They are built in a
 * folder of their own and moved into place when they are complete. The nodes have new identities and a
 * new cluster ID, so no node of the old cluster can talk to them.
 */
import { lstat, mkdir, readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { sizeText } from "../base/text.ts";
import { SECRET_FILE } from "../node/config/cluster-secret.ts";
import { LOG_KEY_FILE, loadNode, type NodeConfig } from "../node/config/config.ts";
import { createSeedFile } from "../node/config/identity-file.ts";
import { POLICY_FILE } from "../node/config/witness-config.ts";
import { openDisk } from "../node/disk/disk.ts";
import { SYSTEM_NAMES } from "../node/folder/backup.ts";
import {
  CLUSTER_FILE,
  type Cluster,
  createCluster,
  RESTORE_FOLDER,
} from "../node/folder/cluster-folder.ts";
import { afterRestore } from "../node/folder/recover.ts";
import { lockFile } from "../node/os/lock.ts";
import { makeDurableFolder } from "../node/os/make-folder.ts";
import { replaceFile } from "../node/os/replace-file.ts";
import { fileError } from "../node/os/write-file.ts";
import { reserveOf } from "../s3/chunks/chunks.ts";
import { homesAmong } from "../s3/chunks/placement.ts";
import { chunkRow, keyParts, prefixes } from "../s3/metadata/schema.ts";
import { isMissing, isNoSpace, spaceOf, syncFolder } from "../store/os/file-system.ts";
import { restoreChunks } from "./chunk-files.ts";
import { ChunkList, piecesOf } from "./chunks.ts";
import { restoreLog } from "./log.ts";
import { runPrivately } from "./private-run.ts";
import type { Progress } from "./progress.ts";
import type { OpenBackup } from "./repository/repository.ts";
import { restoreVolume } from "./restore-volume.ts";
import { hasPrefix, type Put, readRows } from "./rows.ts";
import { carriedSettings } from "./settings.ts";

const LOCK_FILE = "lock.restore";
export const OLD_CONFIG_FILE = "old-config.toml";
/** Rows about the old members and their disks. The log's and the volumes' are made anew. */
const LEFT_BEHIND = [
  ...["cluster/", "log/", "volume/"].map(utf8),
  prefixes.boot,
  prefixes.node,
  prefixes.owed,
  prefixes.gcHold,
];

export type RestoreOptions = {
  readonly dir: string;
  readonly nodeCount: number;
  readonly hosts: readonly string[] | undefined;
  readonly timeoutMs: number;
  readonly progress: Progress;
  note(text: string): void;
};

export type Restored = Pick<Cluster, "nodes" | "vkey"> & { readonly version: number };

/** Throws NODE_EXISTS unless the directory is missing, empty, or has only an interrupted restore. */
export async function mustBeFree(dir: string): Promise<void> {
  const names = await readdir(dir).catch((error: unknown) =>
    isMissing(error) ? [] : Promise.reject(fileError(dir, error)),
  );
  const found = names.find((name) => name !== RESTORE_FOLDER && !SYSTEM_NAMES.includes(name));
  if (found !== undefined)
    throw new EngineError(
      "NODE_EXISTS",
      `${dir} is not empty: it contains ${JSON.stringify(found)}; a restore needs a directory of its own`,
    );
}

export async function restoreCluster(
  backup: OpenBackup,
  options: RestoreOptions,
): Promise<Restored> {
  const { dir } = options;
  const work = join(dir, RESTORE_FOLDER);
  await makeDurableFolder(work, 0o700);
  if (!(await lstat(work)).isDirectory())
    throw new EngineError("NODE_EXISTS", `${work} is not a directory`);
  await using _lock = await lockFile(join(work, LOCK_FILE), {
    busy: () => new EngineError("NODE_EXISTS", `${dir}: another restore is being written there`),
  });
  const built = async (): Promise<string[]> =>
    (await readdir(work)).filter((name) => name !== LOCK_FILE);
  try {
    await mustBeFree(dir);
    for (const name of await built()) await rm(join(work, name), { recursive: true });
    const restored = await build(backup, work, options);
    const isLast = (name: string): number => Number(name === CLUSTER_FILE);
    for (const name of (await built()).sort((a, b) => isLast(a) - isLast(b)))
      await rename(join(work, name), join(dir, name));
    return {
      ...restored,
      nodes: restored.nodes.map((node) => ({ ...node, dir: join(dir, node.id) })),
    };
  } catch (cause) {
    throw isNoSpace(cause)
      ? new EngineError("STORE_FULL", `${dir}: the disk is full`, { cause })
      : cause;
  } finally {
    await rm(work, { recursive: true, force: true });
    await syncFolder(dir);
  }
}

async function build(backup: OpenBackup, work: string, options: RestoreOptions): Promise<Restored> {
  const { manifest } = backup;
  const { nodeCount, hosts, note } = options;
  const { knobs, settings, notes } = carriedSettings(manifest, nodeCount);
  const [first, logSeed] = [join(work, "a"), Uint8Array.fromHex(manifest.log.seed)];
  await mkdir(first, { mode: 0o700 });
  createSeedFile(join(first, LOG_KEY_FILE), logSeed);
  if (manifest.secret !== null)
    createSeedFile(join(first, SECRET_FILE), Uint8Array.fromHex(manifest.secret));
  const { origin } = manifest.log;
  const cluster = await createCluster(work, {
    nodeCount,
    knobs,
    settings,
    origin,
    ...(hosts && { hosts }),
  });
  if (knobs["failover"] === "auto")
    for (const { dir } of cluster.nodes.slice(1)) createSeedFile(join(dir, LOG_KEY_FILE), logSeed);
  if (manifest.witnessPolicy !== undefined)
    for (const { dir } of cluster.nodes)
      await replaceFile(
        join(dir, POLICY_FILE),
        Uint8Array.fromBase64(manifest.witnessPolicy),
        0o644,
      );
  await replaceFile(join(work, OLD_CONFIG_FILE), manifest.config, 0o600);
  const nodes = await Promise.all(cluster.nodes.map(({ dir }) => loadNode(dir)));
  const version = await fillDisks(backup, { work, nodes }, options);
  if (manifest.volumes.length > 0) await fillVolumes(backup, cluster, options);
  for (const text of notes) note(text);
  for (const name of manifest.skipped) note(`the volume ${name} was left out of this backup`);
  return { ...cluster, version };
}

/** Writes the store, the objects and the log. Returns the cluster's first version. */
async function fillDisks(
  { blobs, keys, manifest }: OpenBackup,
  { work, nodes }: { readonly work: string; readonly nodes: readonly NodeConfig[] },
  { progress, note }: RestoreOptions,
): Promise<number> {
  await using closers = new AsyncDisposableStack();
  const opened = [];
  for (const node of nodes)
    opened.push({ ...node, disk: closers.adopt(await openDisk(node.dir), (disk) => disk.close()) });
  const [names, chunks] = [nodes.map(({ self }) => self.name), new ChunkList()];
  const placed = (row: Put): Put => {
    if (!hasPrefix(row.key, prefixes.chunk)) return row;
    const [id, { size }] = [keyParts.chunk(row.key), chunkRow.decode(row.value)];
    chunks.add(id, size);
    return { ...row, value: chunkRow.encode({ size, holders: homesAmong(names, id) }) };
  };
  for await (const rows of readRows(
    blobs,
    manifest,
    progress("keys and metadata", manifest.store.bytes),
  )) {
    const batch = rows
      .filter(({ key }) => !LEFT_BEHIND.some((prefix) => hasPrefix(key, prefix)))
      .map(placed);
    for (const { disk } of opened) await disk.write({ db: "replicated", batch });
  }
  const homes = new Map(opened.map((node) => [node.self.name, node]));
  const pieces = piecesOf(keys, manifest.cluster, chunks);
  await restoreChunks(blobs, pieces, { root: work, homes }, progress("objects", chunks.bytes));
  const logRows = await restoreLog(blobs, manifest, opened, progress("log"));
  const [primary] = opened as [(typeof opened)[number]];
  const leap = () => {
    using snap = primary.disk.snapshot();
    return afterRestore(primary, snap, logRows);
  };
  const { batch, version, isFromClock } = leap();
  if (!isFromClock)
    note(
      `the new version numbers cannot be taken from this machine's clock (${new Date().toISOString()}), so another restore of this backup would reuse them`,
    );
  for (const { disk } of opened) await disk.write({ db: "replicated", batch });
  return version;
}

async function fillVolumes(
  { blobs, manifest }: OpenBackup,
  cluster: Cluster,
  options: RestoreOptions,
): Promise<void> {
  const space = spaceOf(cluster.dir);
  // Too much if the volumes hold zeros, so it only explains a failure: a full mirror just drops out.
  const wantedBytes = manifest.volumes.reduce((sum, { layers, sizeBytes, mirrors }) => {
    const bytes = Math.min(
      sizeBytes,
      layers.reduce((all, layer) => all + layer.bytes, 0),
    );
    return sum + bytes * Math.min(mirrors, options.nodeCount);
  }, reserveOf(space));
  await runPrivately(cluster, async (running) => {
    for (const volume of manifest.volumes)
      await restoreVolume(blobs, volume, { ...options, cluster: running });
  }).catch((cause: unknown) => {
    if (
      !(cause instanceof EngineError) ||
      cause.code === "BACKUP_DAMAGED" ||
      space.freeBytes >= wantedBytes
    )
      throw cause;
    const text = `${options.dir} has ${sizeText(space.freeBytes)} left for volumes that need ${sizeText(wantedBytes)}`;
    throw new EngineError("STORE_FULL", `${text}: ${cause.message}`, { cause });
  });
}
