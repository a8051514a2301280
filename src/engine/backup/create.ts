/**
 * Takes one backup of a running cluster (docs/design/backup.md).
 */

import type { AnswerTo } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { pluralized } from "../base/text.ts";
import { callAdminPort, streamAdmin } from "../calls/admin-client.ts";
import { collectExactly } from "../client/line-stream.ts";
import { unfinishedProblems } from "../health/unfinished.ts";
import type { ChunkSpan } from "../s3/chunks/transfer/reader.ts";
import { secretIdOf } from "../s3/policy/keys.ts";
import { saveChunks } from "./chunks.ts";
import { saveLog } from "./log.ts";
import { findSeedForKey, NO_LOG_KEY_ADVICE } from "./log-key.ts";
import type { BackupProgress } from "./progress.ts";
import { FullBackupCheck } from "./recheck.ts";
import type { BlobStore } from "./repository/blobs.ts";
import type { Manifest } from "./repository/manifest.ts";
import type { Repository } from "./repository/repository.ts";
import { verifyRepository } from "./repository/verify.ts";
import { saveRows } from "./rows.ts";
import { differingSettings } from "./settings.ts";
import type { BackupSource } from "./source.ts";
import { beginVolumeBackup } from "./volumes.ts";

export type CreateBackupOptions = {
  /** Volumes to leave out. */
  readonly skipped: readonly string[];
  /** Whether the target may be a bucket of the cluster itself. */
  readonly allowsSameCluster: boolean;
  /** Verify the repository, read everything again, and compare the two. */
  readonly isFull: boolean;
  /** Keys of the log from the nodes' directories, for when its primary is down. */
  readonly localSeeds?: readonly string[];
  readonly progress: BackupProgress;
  logLine(text: string): void;
};

export type CreatedBackup = {
  readonly number: number;
  readonly manifest: Manifest;
  readonly writtenBytes: number;
  /** The damage that a full backup found, or null for an incremental one. */
  readonly checked: { readonly wrongPieces: number; readonly damagedFiles: number } | null;
};

/** The answer of `/backup/secrets`. */
type NodeSecrets = AnswerTo<"POST /backup/secrets">;

export async function createBackup(
  source: BackupSource,
  repository: Repository,
  options: CreateBackupOptions,
): Promise<CreatedBackup> {
  const startMs = performance.now();
  const previous = await repository.newestIntact(options.logLine);
  const isOlder = previous !== null && previous.objects.chunks === undefined;
  if (isOlder) options.logLine("an older release made the last backup, so this one is a full one");
  const recheck = options.isFull || isOlder ? new FullBackupCheck() : null;
  // Verification marks damaged packs, so that their blobs are stored again.
  const faults = options.isFull
    ? (await verifyRepository(repository, options.progress)).faults
    : [];
  for (const fault of faults) options.logLine(`warning: ${fault}`);
  const blobs = await repository.openBlobs();
  for (const path of blobs.damaged)
    options.logLine(`${path} is damaged, but not needed: a prune removes it`);
  let manifest: Manifest;
  try {
    manifest = await save(source, { repository, blobs, previous, recheck }, options);
    await blobs.flush();
    await blobs.mustStillBeStored();
  } catch (error) {
    await blobs.abandon();
    throw error;
  }
  const { number, bytes } = await repository.commit(manifest);
  await source.requestAll("POST /backup/done", {
    body: { ageMs: Math.round(performance.now() - startMs) },
  });
  const warning = recheck?.warning();
  if (warning) options.logLine(warning);
  const checked = recheck && { wrongPieces: recheck.wrongCount, damagedFiles: faults.length };
  return { number, manifest, writtenBytes: blobs.writtenBytes + bytes, checked };
}

type Into = {
  readonly repository: Repository;
  readonly blobs: BlobStore;
  readonly previous: Manifest | null;
  readonly recheck: FullBackupCheck | null;
};

async function save(
  source: BackupSource,
  { repository, blobs, previous, recheck }: Into,
  { skipped: unwanted, allowsSameCluster, localSeeds = [], progress, logLine }: CreateBackupOptions,
): Promise<Manifest> {
  const { keys, target } = repository;
  const cluster = source.clusterId;
  const time = new Date().toISOString();
  const entriesBefore = source.countEntries();
  const before = await secretsOf(source);
  const [{ origin, logKey: key, config, clientCa }] = before;
  // A repository holds only one cluster's backups, since a prune would mix up those of two.
  if (previous !== null && previous.log.key !== key)
    throw new EngineError(
      "BAD_OPTION",
      `${target.name} holds the backups of ${previous.log.origin}, not of ${origin}; each cluster needs a place of its own`,
    );
  if (previous !== null && previous.cluster !== cluster) {
    const [theirs, ours] = [previous.cluster.slice(0, 8), cluster.slice(0, 8)];
    // A node that lags may not know of the take-over yet.
    if (before.every(({ isTrial }) => isTrial))
      throw new EngineError(
        "BAD_OPTION",
        `${target.name} holds the backups of cluster ${theirs}, and ${ours} is a trial restore of it, whose backup would count as the newest`,
        {
          hint: "name the real cluster with --cluster; if the trial replaces it, run `cairn backup take-over`; or give the trial a place of its own with `cairn backup create PLACE --init`",
        },
      );
    logLine(
      `the last backup is of cluster ${theirs}, and this one of ${ours}, which has the same log: a restore will take this one as the newest`,
    );
  }
  const seed = findSeedForKey(key, [
    ...before.map(({ logSeed }) => logSeed),
    previous?.log.seed,
    ...localSeeds,
  ]);
  if (seed === undefined)
    logLine(
      `warning: no node that has log.key answers, so this backup lacks it; ${NO_LOG_KEY_ADVICE}`,
    );

  const rows = await saveRows(source, blobs, progress("keys and metadata"), (object) => {
    // If this command's lock is among the cluster's objects, the target is the cluster itself, at any
    // address.
    if (!allowsSameCluster && repository.lock?.isOwn(object))
      throw new EngineError(
        "BAD_OPTION",
        `${target.name} is in the cluster that is being saved, so it would be lost with it, and each backup would contain the earlier ones; choose another target, or pass --allow-same-cluster`,
      );
  });
  const unknown = unwanted.find((name) => !rows.volumes.some((map) => map.name === name));
  if (unknown !== undefined)
    throw new EngineError("NOT_FOUND", `--skip-volume: no volume named ${JSON.stringify(unknown)}`);
  for (const { text } of Object.values(unfinishedProblems(rows.unfinished)).flat())
    logLine(`warning: ${text}; this backup does not count as a copy of that`);
  const skipped = [...new Set([...unwanted, ...rows.unfinished.volumes])];
  const saveVolumes = await beginVolumeBackup(
    source,
    rows.volumes.filter(({ name }) => !skipped.includes(name)),
  );
  const secret =
    secretIn(before, rows.secretId) ?? secretIn(await secretsOf(source), rows.secretId);
  if (secret === null && (rows.secretId !== null || rows.buckets > 0))
    throw new EngineError("UNAVAILABLE", "no node that has the cluster secret answers");
  const lists = await saveChunks(rows.chunks, {
    blobs,
    keys,
    previous,
    recheck,
    advance: progress("objects", rows.chunks.bytes),
    read: (spans, length) => readSpans(source, spans, length),
  });
  const volumes = await saveVolumes(blobs, {
    previous: previous?.cluster === cluster ? previous.volumes : [],
    recheck,
    progress,
    logLine,
  });
  // The log is saved last, so that it has every entry that a saved key or object can refer to.
  const log = await saveLog(
    source,
    { blobs, keys, isFull: recheck !== null },
    { origin, key, seed, isSigned: rows.hasLog },
    progress("log"),
  );
  await warnOfUnsigned(source, await entriesBefore, logLine);
  const objects = {
    buckets: rows.buckets,
    count: rows.objectCount,
    bytes: rows.chunks.bytes,
    ...lists,
  };
  const witnessPolicy = before.find((each) => each.witnessPolicy)?.witnessPolicy;
  const differing = differingSettings(
    config,
    before.map((each) => each.config),
  );
  const settings = {
    config,
    differing,
    clientCa: clientCa ?? undefined,
    protections: [...new Set(before.flatMap(({ protections = [] }) => protections))],
    ...(witnessPolicy && { witnessPolicy }),
  };
  return { time, cluster, ...settings, secret, store: rows.store, objects, log, volumes, skipped };
}

/** Warns if entries that were accepted before the backup began are still not signed. Nodes share entries, so it names one. */
async function warnOfUnsigned(
  source: BackupSource,
  before: Awaited<ReturnType<BackupSource["countEntries"]>>,
  logLine: (text: string) => void,
): Promise<void> {
  if (before.values().every(({ stored, signed }) => stored <= signed)) return;
  const [most] = [...(await source.countEntries())]
    .map(([id, { signed }]) => ({ id, count: (before.get(id)?.stored ?? 0) - signed }))
    .sort((a, b) => b.count - a.count);
  if (most !== undefined && most.count > 0)
    logLine(
      `warning: ${most.id} has ${pluralized(most.count, "log entry", "log entries")} with a receipt that the log has not signed yet; this backup lacks such entries`,
    );
}

function readSpans(
  source: BackupSource,
  spans: readonly ChunkSpan[],
  length: number,
): Promise<Uint8Array> {
  const texts = spans.map(({ id, size, from, to }) => `${id}:${size}:${from}:${to}`);
  const request = { body: { spans: texts } };
  return source.onAny((node) =>
    collectExactly(
      node,
      streamAdmin(node, "POST /backup/chunks", source.timeoutMs, request),
      length,
    ),
  );
}

/** Fetches the nodes' secrets. Nodes with the log's key come first, as the primary has the most settings. */
async function secretsOf(source: BackupSource): Promise<[NodeSecrets, ...NodeSecrets[]]> {
  const answers = await source.requestAll("POST /backup/secrets", {});
  const [first, ...others] = answers.sort(
    (a, b) => Number(b.logSeed !== null) - Number(a.logSeed !== null),
  );
  // Retrying on any node survives a transient failure, and reports a permanent one.
  if (first === undefined)
    return [
      await source.onAny((node) =>
        callAdminPort(node, "POST /backup/secrets", source.timeoutMs, {}),
      ),
    ];
  return [first, ...others];
}

/**
 * Picks the cluster secret with this ID. A store without an ID has never rotated its secret, so the
 * oldest secret of most nodes is taken.
 */
function secretIn(nodes: readonly NodeSecrets[], id: string | null): string | null {
  if (id !== null)
    return (
      nodes
        .flatMap(({ secrets }) => secrets)
        .find((each) => secretIdOf(Uint8Array.fromHex(each)) === id) ?? null
    );
  const oldest = Map.groupBy(
    nodes.flatMap(({ secrets }) => secrets.slice(-1)),
    (each) => each,
  );
  return [...oldest.values()].sort((a, b) => b.length - a.length)[0]?.[0] ?? null;
}
