/**
 * Creates the directories of a new cluster from a backup (docs/design/backup.md). They are built in a
 * folder of their own and moved into place when they are complete. The nodes have new identities and a
 * new cluster ID, so no node of the old cluster can talk to them.
 */

import { lstat, mkdir, readdir, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { utf8 } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import type { ErrorCode } from "../../base/errors.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { sizeText } from "../../base/text.ts";
import { writeSeeds } from "../../config/auto-tls-files.ts";
import { CLUSTER_FILE, type Cluster } from "../../config/cluster-file.ts";
import { ensureSecret, replaceSecret, SECRET_FILE } from "../../config/cluster-secret.ts";
import { CONFIG_FILE, LOG_KEY_FILE, loadNode, type NodeConfig } from "../../config/config.ts";
import { createSeedFile, readSeedFile } from "../../config/identity-file.ts";
import { markNotStarted } from "../../config/not-started.ts";
import { markRestoredSingle } from "../../config/single-marker.ts";
import { POLICY_FILE } from "../../config/witness-config.ts";
import { UNFINISHED_ROWS, unfinishedProblems } from "../../health/unfinished.ts";
import { RECEIPT_KEYS_FILE, signReceiptKeys } from "../../log/format/receipt-keys.ts";
import {
  createCluster,
  type NodeEndpoints,
  OLD_CONFIG_FILE,
  RESTORE_FOLDER,
} from "../../node/directory/cluster-folder.ts";
import { planRestoreCommit } from "../../node/directory/recover.ts";
import type { Disk } from "../../node/store/disk.ts";
import { openDisk } from "../../node/store/disk.ts";
import { markRestored } from "../../node/store/restored.ts";
import { authoritySeedsOf } from "../../operations/authority.ts";
import { SEALING } from "../../operations/join/protection.ts";
import { lockFile } from "../../os/lock.ts";
import { FS_METADATA_NAMES, makeDurableFolder } from "../../os/make-folder.ts";
import { CONFIG_LIMIT, readText } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { fileError } from "../../os/write-file.ts";
import { authorityIn } from "../../paxos/services/authority.ts";
import { type LogHold, putLogHold } from "../../paxos/services/log-hold.ts";
import { LOG_KIND_KEYS } from "../../paxos/services/log-kind.ts";
import { storedView } from "../../paxos/services/view.ts";
import { KEPT_FOLDER } from "../../s3/api/access/kept-names.ts";
import { diskReserveOf } from "../../s3/chunks/storage/space.ts";
import { nextRowKey, S3Rows } from "../../s3/metadata/rows.ts";
import { chunkRow, keyParts, prefixes, rowKeys } from "../../s3/metadata/schema.ts";
import { Keyring } from "../../s3/policy/keys.ts";
import { prefixEnd, replicatedKeys } from "../../store/keys.ts";
import { isFileMissing, isNoSpace, spaceOf, syncFolder } from "../../store/os/file-system.ts";
import { hasPrefix } from "../chunk-list.ts";
import { restoreLog } from "../log.ts";
import { pieceFinder } from "../pieces.ts";
import type { BackupProgress } from "../progress.ts";
import type { PublishedLog } from "../published-log.ts";
import type { Manifest } from "../repository/manifest.ts";
import type { OpenBackup } from "../repository/repository.ts";
import { readRows, savedContents, savedCopies } from "../rows.ts";
import type { RestoredSettings } from "../settings.ts";
import { CLIENT_CA_FILE, settingsToRestore } from "../settings.ts";
import { type PlacedPiece, restoreChunks } from "./chunk-files.ts";
import { OLD_LAYOUT_ROWS, RestoredLayouts } from "./chunk-layouts.ts";
import { closeCluster, type LaterBackups } from "./ended-access.ts";
import { RestoreJournal } from "./journal.ts";
import type { EndedAccess } from "./later-backups.ts";
import { withIsolatedCluster } from "./private-run.ts";
import { type RestartedAudit, restartAudits } from "./restart-audits.ts";
import { planSuccession, putSuccession, rotateForTrial, type Succession } from "./succession.ts";
import { restoreVolume, type StagePosition, savedBytesOf } from "./volume.ts";

const LOCK_FILE = "lock.restore";
const JOURNAL_FILE = "journal";
const CHUNK_ROWS_AT_ONCE = 4_096;
/** Rows about the old members and their disks are not restored. Those of the log and the volumes are rebuilt. */
const LEFT_BEHIND = [
  ...["cluster/", "log/", "volume/"].map(utf8),
  prefixes.boot,
  prefixes.node,
  ...OLD_LAYOUT_ROWS,
  prefixes.garbage,
  prefixes.collected,
  prefixes.gcHold,
];

/** Whether a saved row is restored. An unfinished import's marker is, because its keys are. So are the log's kind and the source of the TLS authority. */
const isCarried = (key: Uint8Array): boolean =>
  hasPrefix(key, UNFINISHED_ROWS.importMarks) ||
  [...LOG_KIND_KEYS, replicatedKeys.authority()].some((kept) => hasPrefix(key, kept)) ||
  !LEFT_BEHIND.some((prefix) => hasPrefix(key, prefix));

/** Errors after which a restore's partial work is deleted, because it cannot be resumed or trusted. */
const FINAL: readonly ErrorCode[] = [
  "BACKUP_DAMAGED",
  "STORE_SYNC_FAILED",
  "STORE_CORRUPT",
  "LOG_HEAD_FORK",
];

export type RestoreOptions = LaterBackups & {
  readonly dir: string;
  readonly nodeCount: number;
  readonly hosts: readonly string[] | undefined;
  readonly placed?: readonly NodeEndpoints[] | undefined;
  /** The published copy of the log from --log-from. Unless shorter, it was checked against the backup's checkpoint. */
  readonly published?: PublishedLog | undefined;
  /** The old cluster's receipt keys, for which the new one goes on vouching. */
  readonly receiptKeys?: readonly string[];
  /** The hold that the log gets, or null if it may sign at once. */
  readonly hold: LogHold | null;
  /** Makes the log a new one, with this origin and a random key. */
  readonly newOrigin?: string | undefined;
  /** Whether the log has another key than in the repository. */
  readonly hasNewKey?: boolean;
  /** Without it, the cluster is a trial. */
  readonly succession?: Succession;
  readonly timeoutMs: number;
  readonly progress: BackupProgress;
};

type Journal = RestoreJournal<{
  /** Set once the nodes' directories exist. `configs` keeps their config files, which restoring volumes swaps out. */
  created: Pick<Cluster, "vkey" | "nodes"> & { readonly configs: readonly string[] };
  /** How many pages of store rows every node has received. `pieces` counts chunk pieces likewise. */
  pages: number;
  pieces: number;
  audits: readonly RestartedAudit[];
  ended: readonly EndedAccess[];
  /** The store version at which the restored cluster starts. It is set when only the volumes remain to be written. */
  version: number;
  [volume: `volume ${string}`]: StagePosition;
}>;

export type RestoredCluster = Pick<Cluster, "nodes" | "vkey"> & {
  readonly version: number;
  readonly restartedAudits: readonly RestartedAudit[];
  readonly endedAccess: readonly EndedAccess[];
};

/** Throws NODE_EXISTS unless the directory is missing, empty, or has only an interrupted restore. */
export async function mustBeRestorableDir(dir: string): Promise<void> {
  const names = await readdir(dir).catch((error: unknown) =>
    isFileMissing(error) ? [] : Promise.reject(fileError(dir, error)),
  );
  const found = names.find((name) => name !== RESTORE_FOLDER && !FS_METADATA_NAMES.includes(name));
  if (found !== undefined)
    throw new EngineError(
      "NODE_EXISTS",
      `${dir} is not empty: it contains ${JSON.stringify(found)}; a restore needs a directory of its own`,
    );
}

export async function restoreCluster(
  backup: OpenBackup,
  options: RestoreOptions,
): Promise<RestoredCluster> {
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
  const { nodeCount, hosts, placed, newOrigin, hold, logLine } = options;
  const succession =
    options.succession ??
    (await planSuccession(backup, [], { asksForTrial: true, hasMachines: false }));
  const publishedRoot = options.published?.head.root.toHex();
  const what = {
    manifest: backup.manifest,
    work,
    nodeCount,
    hosts,
    placed,
    newOrigin,
    publishedRoot,
    hold,
    isTrial: succession.trialReason !== null,
    later: options.later?.map(({ number }) => number),
  };
  const journal: Journal = await RestoreJournal.open(join(work, JOURNAL_FILE), what);
  let isKept = false;
  try {
    await mustBeRestorableDir(dir);
    if (journal.isEmpty)
      for (const name of await built()) await rm(join(work, name), { recursive: true });
    else logLine(`going on with the unfinished restore of backup ${backup.number}`);
    const restored = await build(backup, { work, journal, succession }, options);
    await journal.withdraw();
    const protections = protectionsToKeep(backup, options);
    if (protections.includes(SEALING))
      logLine(
        "the cluster was sealed, so each node needs a seal key at its first start, which may be a new one; until then, its directory has the secrets in the clear",
      );
    await markDisks(restored, protections);
    const isLast = (name: string): number => Number(name === CLUSTER_FILE);
    for (const name of (await built()).sort((a, b) => isLast(a) - isLast(b)))
      await rename(join(work, name), join(dir, name));
    return {
      ...restored,
      nodes: restored.nodes.map((node) => ({ ...node, dir: join(dir, node.id) })),
    };
  } catch (cause) {
    const error = isNoSpace(cause)
      ? new EngineError("STORE_FULL", `${dir}: the disk is full`, { cause })
      : cause;
    isKept = !journal.isEmpty && !(error instanceof EngineError && FINAL.includes(error.code));
    if (isKept) logLine(`run the same command again to go on, or delete ${work}`);
    throw error;
  } finally {
    if (!isKept) await rm(work, { recursive: true, force: true });
    await syncFolder(dir);
  }
}

/** The protections of this backup and the later ones. Nodes on this machine have a TLS of their own. */
function protectionsToKeep(
  backup: OpenBackup,
  { later = [], hosts, placed }: RestoreOptions,
): string[] {
  const all = new Set([backup, ...later].flatMap(({ manifest }) => manifest.protections ?? []));
  return [...all].filter((each) => each === SEALING || (placed ?? hosts) !== undefined);
}

/** Marks the nodes' stores as freshly restored. Their next start counts as the first, so this must come last. */
async function markDisks(
  { nodes }: RestoredCluster,
  protections: readonly string[],
): Promise<void> {
  await using closers = new AsyncDisposableStack();
  const disks = new Map<string, Disk>();
  for (const { id, dir } of nodes)
    disks.set(
      id,
      closers.adopt(await openDisk(dir), (disk) => disk.close()),
    );
  for (const { dir } of nodes) await markNotStarted(dir, protections);
  await markRestored(disks);
}

type Building = {
  readonly work: string;
  readonly journal: Journal;
  readonly succession: Succession;
};

async function build(
  backup: OpenBackup,
  building: Building,
  options: RestoreOptions,
): Promise<RestoredCluster> {
  const { manifest } = backup;
  const { work, journal, succession } = building;
  const hosts = options.placed?.map(({ peer }) => peer.host) ?? options.hosts ?? null;
  const carried = settingsToRestore(manifest, {
    nodeCount: options.nodeCount,
    hosts,
    isTrial: succession.trialReason !== null,
    isNewLog: options.newOrigin !== undefined || options.hasNewKey === true,
  });
  const step = journal.step("created");
  const created = step.position ?? (await createNodes(manifest, carried, { ...options, work }));
  if (step.position === undefined) await step.save(created);
  else
    for (const [at, { dir }] of created.nodes.entries())
      await replaceFile(join(dir, CONFIG_FILE), created.configs[at] ?? "", 0o600);
  const nodes = await Promise.all(created.nodes.map(({ dir }) => loadNode(dir)));
  const version =
    journal.step("version").position ??
    (await fillDisks(backup, nodes, { ...building, ...carried }, options));
  const [first] = nodes;
  invariant(first !== undefined, "a cluster has a node");
  const { vkey } = created;
  const { origin } = first.merge;
  const { receiptKeys = [] } = options;
  // A restore that goes on writes the list again, since its sources may have gained keys.
  if (receiptKeys.length > 0) {
    const seed = readSeedFile(join(first.dir, LOG_KEY_FILE));
    const list = signReceiptKeys({ origin, seed }, receiptKeys, []);
    for (const { dir } of nodes) await replaceFile(join(dir, RECEIPT_KEYS_FILE), list, 0o644);
  }
  const cluster = { dir: work, id: first.clusterId, origin, vkey, nodes: created.nodes };
  if (manifest.volumes.length > 0) await fillVolumes(backup, cluster, journal, options);
  for (const text of carried.notes) options.logLine(text);
  for (const name of manifest.skipped)
    options.logLine(`the volume ${name} was left out of this backup`);
  const { kv, s3 } = unfinishedProblems((await savedContents(backup.blobs, manifest)).unfinished);
  for (const { text } of [...kv, ...s3]) options.logLine(`warning: in this backup, ${text}`);
  for (const { bucket, name } of await savedCopies(backup.blobs, manifest))
    options.logLine(
      `warning: the watched copy ${name} takes its target back to this backup of ${bucket}, and moves newer objects to ${KEPT_FOLDER} there, unless that site copies back. To get them here instead, stop the copy before you start this cluster, and run \`cairn s3 sync TARGET s3://${bucket}\` first`,
    );
  const restartedAudits = journal.step("audits").position ?? [];
  return {
    ...cluster,
    version,
    restartedAudits,
    endedAccess: journal.step("ended").position ?? [],
  };
}

async function createNodes(
  manifest: Manifest,
  { knobs, settings, mustChooseTls }: RestoredSettings,
  { work, nodeCount, hosts, placed, newOrigin }: RestoreOptions & { readonly work: string },
) {
  const first = join(work, placed?.[0]?.name ?? "a");
  const seed = newOrigin === undefined ? manifest.log.seed : null;
  invariant(seed !== undefined, "a restore has found the key of the log");
  await mkdir(first, { mode: 0o700 });
  const logSeed = createSeedFile(
    join(first, LOG_KEY_FILE),
    seed ? Uint8Array.fromHex(seed) : undefined,
  );
  if (manifest.secret !== null)
    createSeedFile(join(first, SECRET_FILE), Uint8Array.fromHex(manifest.secret));
  const origin = newOrigin ?? manifest.log.origin;
  const draft = { nodeCount, knobs, settings, origin, placed, ...(hosts && { hosts }) };
  const { nodes, vkey } = await createCluster(work, draft);
  if (mustChooseTls) await markRestoredSingle(first);
  if (knobs["failover"] === "auto")
    for (const { dir } of nodes.slice(1)) createSeedFile(join(dir, LOG_KEY_FILE), logSeed);
  if (manifest.witnessPolicy !== undefined)
    for (const { dir } of nodes)
      await replaceFile(
        join(dir, POLICY_FILE),
        Uint8Array.fromBase64(manifest.witnessPolicy),
        0o644,
      );
  if (manifest.clientCa !== undefined)
    for (const { dir } of nodes)
      await replaceFile(join(dir, CLIENT_CA_FILE), manifest.clientCa, 0o600);
  await replaceFile(join(work, OLD_CONFIG_FILE), manifest.config, 0o600);
  const configs = nodes.map(({ dir }) => readText(join(dir, CONFIG_FILE), CONFIG_LIMIT));
  return { nodes, vkey, configs: await Promise.all(configs) };
}

/** Writes the store, the objects and the log. Returns the cluster's first version. */
async function fillDisks(
  { blobs, manifest }: OpenBackup,
  nodes: readonly NodeConfig[],
  { work, journal, succession, outward }: Building & Pick<RestoredSettings, "outward">,
  options: RestoreOptions,
): Promise<number> {
  const { progress, logLine, published, hold } = options;
  await using closers = new AsyncDisposableStack();
  const opened = [];
  for (const node of nodes)
    opened.push({ ...node, disk: closers.adopt(await openDisk(node.dir), (disk) => disk.close()) });
  const [primary] = opened;
  invariant(primary !== undefined, "a cluster has a node");
  const names = nodes.map(({ self }) => self.name);
  const layouts = withSnapshot(primary.disk, (snap) => new RestoredLayouts(names, snap));
  const pages = journal.step("pages");
  const advance = progress("keys and metadata", manifest.store.bytes);
  for await (const { rows, next } of readRows(blobs, manifest, advance, pages.position)) {
    const batch = rows.filter(({ key }) => isCarried(key)).map((row) => layouts.restored(row));
    if (batch.length === 0) continue;
    for (const { disk } of opened) await disk.write({ db: "replicated", batch });
    await pages.save(next);
  }
  const homes = new Map(opened.map((node) => [node.self.name, node]));
  await restoreChunks(
    blobs,
    piecesIn(primary.disk, pieceFinder(blobs, manifest)),
    { root: work, homes, step: journal.step("pieces") },
    progress("objects", manifest.objects.bytes),
  );
  const seed = readSeedFile(join(primary.dir, LOG_KEY_FILE));
  const logRows = await restoreLog(blobs, manifest, opened, { seed, published }, progress("log"));
  if (hold !== null) logRows.push(putLogHold(hold));
  const { ops, restarted } = await restartAudits(manifest, primary, progress("audits"));
  await journal.step("audits").save(restarted);
  const closing = await closeAccess(primary, manifest, succession, options);
  const { keyring } = closing;
  const restored = putSuccession(succession, outward, keyring);
  await journal.step("ended").save(closing.ended);
  const { batch, version, isFromClock } = withSnapshot(primary.disk, (snap) =>
    planRestoreCommit(primary, snap, [...logRows, ...layouts.summaryOps(snap), restored]),
  );
  if (!isFromClock)
    logLine(
      `the new version numbers cannot be taken from this machine's clock (${new Date().toISOString()}), so another restore of this backup would reuse them`,
    );
  // This write is not idempotent, so a restore that is interrupted here must start over.
  await journal.withdraw();
  for (const { dir } of nodes) await replaceSecret(dir, keyring.secret, keyring.older);
  for (const { disk } of opened)
    await disk.write({ db: "replicated", batch: [...ops, ...closing.ops, ...batch] });
  // Without these files, a node would begin with the authority of its newest secret.
  const authority = withSnapshot(primary.disk, (snap) => authorityIn(storedView(snap)));
  if (primary.tls?.auto != null)
    for (const { dir } of nodes) await writeSeeds(dir, authoritySeedsOf(authority, keyring));
  await journal.step("version").save(version);
  return version;
}

function withSnapshot<T>(disk: Disk, read: (snap: Snapshot) => T): T {
  using snap = disk.snapshot();
  return read(snap);
}

/** Plans the writes by which the access that later backups know as ended stays so, and a trial gets its own secret. */
async function closeAccess(
  { disk, dir }: { readonly disk: Disk; readonly dir: string },
  manifest: Manifest,
  { trialReason }: Succession,
  later: LaterBackups,
): Promise<{
  readonly ops: readonly Op[];
  readonly ended: readonly EndedAccess[];
  readonly keyring: Keyring;
}> {
  using snap = disk.snapshot();
  const rows = new S3Rows(storedView(snap), manifest.store.version);
  const { ended, keyring: saved } = await closeCluster(rows, manifest, later);
  const kept = saved ?? new Keyring(ensureSecret(dir));
  const keyring = trialReason === null ? kept : rotateForTrial(rows, kept);
  return { ended, keyring, ops: rows.ops() };
}

/** The pieces of the chunks that the restored store names. */
async function* piecesIn(
  disk: Disk,
  piecesOf: ReturnType<typeof pieceFinder>,
): AsyncGenerator<PlacedPiece> {
  const chunksFrom = (from: Uint8Array) => {
    using snap = disk.snapshot();
    const rows = snap.range("replicated", from, prefixEnd(prefixes.chunk), {
      limit: CHUNK_ROWS_AT_ONCE,
    });
    return Array.from(rows, ([key, value]) => ({
      id: keyParts.chunk(key),
      ...chunkRow.decode(value),
    }));
  };
  for (let from: Uint8Array = prefixes.chunk; ;) {
    const chunks = chunksFrom(from);
    for (const chunk of chunks)
      for (const piece of await piecesOf(chunk)) yield { ...piece, layout: chunk };
    const last = chunks.at(-1);
    if (last === undefined) return;
    from = nextRowKey(rowKeys.chunk(last.id));
  }
}

async function fillVolumes(
  { blobs, manifest }: OpenBackup,
  cluster: Cluster,
  journal: Journal,
  options: RestoreOptions,
): Promise<void> {
  const space = spaceOf(cluster.dir);
  // The space that the volumes need. It overestimates if they hold zeros, so it is used only to explain
  // a failure: a mirror on a full disk just drops out.
  const wantedBytes = manifest.volumes.reduce(
    (sum, volume) => sum + savedBytesOf(volume) * Math.min(volume.mirrors, options.nodeCount),
    diskReserveOf(space),
  );
  await withIsolatedCluster(cluster, async (running) => {
    for (const volume of manifest.volumes)
      await restoreVolume(
        blobs,
        volume,
        { ...options, cluster: running },
        journal.step(`volume ${volume.name}`),
      );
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
