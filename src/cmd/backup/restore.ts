/**
 * `cairn backup restore`: a whole cluster into new directories, or one volume, bucket, folder,
 * object or prefix of keys into a cluster that runs (docs/backup.md).
 */

import type { OpenBackup } from "../../engine/backup/repository/repository.ts";
import type { LaterBackups } from "../../engine/backup/restore/ended-access.ts";
import type { BackupList } from "../../engine/backup/restore/newer-log.ts";
import type { RestoreDestination } from "../../engine/backup/restore/volume.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { pluralized, shellQuote } from "../../engine/base/text.ts";
import { Trust } from "../../engine/calls/client-trust.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { followCluster } from "../../engine/client/follow.ts";
import type { NodeEndpoints } from "../../engine/node/directory/cluster-folder.ts";
import { resolveDirOption } from "../../engine/os/make-folder.ts";
import { becomeOwnerOf } from "../../engine/store/os/owner.ts";
import { type Context, command } from "../cli/spec.ts";
import { formatTable } from "../cli/table.ts";
import { acceptForkOption } from "../log/options.ts";
import { parseHostNames } from "../node/machine-name.ts";
import { quoteIfUnsafe, splitObjectPath } from "../s3/address.ts";
import {
  backupArg,
  backupNumberIn,
  backupOption,
  backupSummaryText,
  fromOption,
  isBackupWord,
  openBackupTarget,
  openToRestore,
  passphraseFrom,
  passwordFileOption,
  repositoryArg,
  repositoryIn,
  runInterruptible,
  summarizeBackup,
  TARGET_ERRORS,
} from "./options.ts";
import { createBackupProgress } from "./progress.ts";

const NODES = 3;
const WHOLE_CLUSTER_OPTIONS = ["dir", "nodes", "hosts", "peers", "trial", "checkpoint"] as const;
const LOG_OPTIONS = ["log-from", "new-log", "log-key", "new-log-key", "accept-fork"] as const;
/** The options of each group exclude each other. */
const EXCLUSIVE_OPTIONS = [
  ["nodes", "hosts", "peers"],
  ["log-from", "new-log", "new-log-key"],
  ["new-log", "log-key"],
  ["new-log", "accept-fork"],
] as const;

const options = [
  { ...fromOption, spellings: ["repo", "r"] },
  passwordFileOption,
  backupOption,
  {
    name: "to",
    type: "string",
    value: "PLACE",
    description: "--dir, or the repository if nothing else names one",
  },
  {
    name: "dir",
    spellings: ["target", "t"],
    type: "string",
    value: "DIR",
    description: "a new or empty directory for the nodes' directories",
  },
  {
    name: "nodes",
    type: "count",
    value: "N",
    description: `restore as this many nodes on this machine (default: ${NODES})`,
  },
  {
    name: "hosts",
    type: "string",
    value: "HOST,…",
    description: "restore as one node for each of these machines",
  },
  {
    name: "peers",
    type: "string",
    value: "[NAME=]HOST[:PORT],…",
    description: "restore as the nodes that `node run` starts with this list",
  },
  {
    name: "trial",
    type: "flag",
    description: "make a trial on those machines, even if the old cluster does not answer",
  },
  {
    name: "checkpoint",
    type: "string",
    value: "FILE",
    description:
      "the newest checkpoint of the old log, which resumes the restored log if that has all of it",
  },
  {
    name: "log-from",
    type: "string",
    value: "URL|DIR",
    description: "take the log's later entries from this published copy, which does not resume it",
  },
  {
    name: "new-log",
    type: "string",
    value: "ORIGIN",
    description: "begin a new log with this origin, a new key and the saved entries",
  },
  acceptForkOption,
  {
    name: "log-key",
    type: "string",
    value: "FILE",
    description: "the log's key, for a backup that was made without it",
  },
  {
    name: "new-log-key",
    type: "flag",
    description:
      "if that key is lost, sign the log with a new one, which its clients must be given",
  },
  {
    name: "reopen-access",
    type: "flag",
    description: "also bring back the access that a later backup knows as ended",
  },
  {
    name: "only",
    type: "string",
    value: "KIND:NAME",
    description:
      "restore only kv:PREFIX, volume:NAME, bucket:NAME or object:BUCKET/KEY, which may be a folder, into the running cluster",
  },
  {
    name: "as",
    type: "string",
    value: "NAME",
    description: "with --only: the name or the prefix that it gets",
  },
  {
    name: "overwrite",
    type: "flag",
    description: "with --only object:…, replace the objects that differ from the backup",
  },
  {
    name: "reuse-name",
    type: "flag",
    description: "take the name of a deleted volume whose clients may still reconnect",
  },
] as const;
const args = [repositoryArg, backupArg] as const;
type Restoring = Context<typeof options, typeof args>;

/** Reads what to restore and where to. The two arguments may come in either order, and each alone. */
async function requestIn({ options: given, args: { repository, backup } }: Restoring) {
  const words = [repository, backup].filter((word) => word !== undefined);
  const places = [given.from, ...words.filter((word) => !isBackupWord(word))];
  const isToTheDir = places.some(isGiven) && given.dir === undefined && given.only === undefined;
  const number = backupNumberIn(given.backup, ...words.filter(isBackupWord));
  return {
    place: repositoryIn(...places, isToTheDir ? undefined : given.to),
    number,
    dir: isToTheDir ? given.to : given.dir,
    passphrase: await passphraseFrom(given["password-file"]),
  };
}

const isGiven = (value: unknown): boolean => value !== undefined && value !== false;

export const backupRestore = command({
  name: "backup restore",
  finishesUnread: true,
  summary: "Restore a whole cluster, or one volume, bucket, folder, object or prefix of keys",
  details:
    "With --dir, it creates a new cluster of any size, and needs no running one. That is a trial, which cannot reach the old cluster's clients, webhooks or second site, unless you give --peers or --hosts and the old cluster does not answer. With --only, it adds to the running cluster. Neither overwrites a volume or a bucket. An object that exists with other data is kept and named, unless you give --overwrite.\n--only kv:PREFIX replaces all keys of that prefix, and `--only kv` those of the whole store. It first shows what will change. Clients see the old keys or the new ones, and never a mix.",
  args,
  options,
  errors: [
    ...TARGET_ERRORS,
    "NODE_EXISTS",
    "STORE_FULL",
    "VOLUME_EXISTS",
    "VOLUME_NAME_RETIRED",
    "S3_CONFLICT",
    "KV_CONDITION",
    "INPUT_TOO_LARGE",
    "LOG_SIGNATURE",
    "LOG_HEAD_FORK",
    "LOG_ROOT_MISMATCH",
    "LOG_ENTRY_MISMATCH",
    "LOG_ENCODING",
    "DIFFERENCES",
    "NEEDS_ANSWER",
  ],
  examples: [
    "cairn backup restore /mnt/backup --dir ./restored",
    "cairn backup restore /mnt/backup --dir ./restored --log-from /srv/www/log --checkpoint ./newest",
    "cairn backup restore s3://backups/cairn --dir ./restored --hosts alpha,beta,gamma",
    "cairn backup restore /mnt/backup 7 --only volume:data --as data-monday",
    "cairn backup restore /mnt/backup --only object:docs/report.pdf",
    "cairn backup restore /mnt/backup --only object:docs/2026/ --as docs/restored/",
    "cairn backup restore /mnt/backup --only kv:/registry/",
  ],
  async run(ctx) {
    const { only } = ctx.options;
    for (const name of only === undefined
      ? (["as"] as const)
      : [...WHOLE_CLUSTER_OPTIONS, ...LOG_OPTIONS])
      if (isGiven(ctx.options[name]))
        throw new EngineError(
          "USAGE",
          `--${name} ${only === undefined ? "needs" : "cannot be used with"} --only`,
        );
    const part = only === undefined ? null : partIn(only);
    if (ctx.options.overwrite && part?.kind !== "object")
      throw new EngineError("USAGE", "--overwrite needs --only object:BUCKET/KEY");
    await runInterruptible(ctx, () => (part === null ? restoreAll(ctx) : restoreOne(ctx, part)));
  },
});

/** The later backups whose ended access stays ended, newest first. */
async function laterThan(
  backup: OpenBackup,
  repository: BackupList,
  ctx: Restoring,
): Promise<OpenBackup[]> {
  const { laterBackups } = await import("../../engine/backup/restore/later-backups.ts");
  return ctx.options["reopen-access"] ? [] : await laterBackups(backup, repository, ctx.logLine);
}

async function restoreAll(ctx: Restoring): Promise<void> {
  const { CLUSTER_NODES_MAX } = await import("../../engine/node/directory/cluster-folder.ts");
  const { OLD_CONFIG_FILE } = await import("../../engine/node/directory/cluster-folder.ts");
  const { mustBeRestorableDir, restoreCluster } = await import(
    "../../engine/backup/restore/cluster.ts"
  );
  const request = await requestIn(ctx);
  if (request.dir === undefined)
    throw new EngineError("USAGE", "--dir or --only is required: where to restore to");
  const dir = resolveDirOption("--dir", request.dir);
  const hosts =
    ctx.options.hosts === undefined
      ? undefined
      : parseHostNames(ctx.options.hosts, CLUSTER_NODES_MAX);
  for (const group of EXCLUSIVE_OPTIONS) {
    const [one, other] = group.filter((name) => isGiven(ctx.options[name]));
    if (other !== undefined)
      throw new EngineError("USAGE", `--${one} cannot be used with --${other}`);
  }
  const placed = ctx.options.peers === undefined ? undefined : await placedAt(ctx.options.peers);
  const nodeCount = (placed ?? hosts)?.length ?? ctx.options.nodes ?? NODES;
  if (nodeCount < 1 || nodeCount > CLUSTER_NODES_MAX)
    throw new EngineError("BAD_OPTION", `--nodes ${nodeCount}: expected 1 to ${CLUSTER_NODES_MAX}`);
  await mustBeRestorableDir(dir);
  const { planLogRestore } = await import("../../engine/backup/restore/log-plan.ts");
  const { withSigningKey, mustBeNewOrigin } = await import("../../engine/backup/log-key.ts");
  const { readSeedFile } = await import("../../engine/config/identity-file.ts");
  const { "log-key": keyFile, "new-log-key": allowsNew, "new-log": newOrigin } = ctx.options;
  const given = keyFile === undefined ? undefined : readSeedFile(keyFile).toHex();
  becomeOwnerOf(dir, process.execPath);
  const target = await openBackupTarget(ctx, request.place);
  await using repository = await openToRestore(target, request.passphrase);
  const backup = await repository.openBackup(request.number);
  const { timeoutMs, logLine } = ctx;
  const { withLaterProtection } = await import("../../engine/backup/settings.ts");
  const { endedAccessText, laterBackups } = await import(
    "../../engine/backup/restore/later-backups.ts"
  );
  const later = await laterThan(backup, repository, ctx);
  const [last = backup] = later;
  const manifest = withLaterProtection(backup.manifest, last.manifest);
  const newest = manifest.log.seed === undefined ? await repository.newestIntact(logLine) : null;
  if (newOrigin !== undefined) mustBeNewOrigin(newOrigin, manifest.log);
  const plan = await planLogRestore(ctx, backup, repository);
  const { published, size, lostEntries, witnesses, outlook, logBackup } = plan;
  const planned = { ...backup, manifest: { ...manifest, log: plan.log } };
  const log =
    newOrigin === undefined ? withSigningKey(planned, { given, newest, allowsNew }) : plan.log;
  const hasNewKey = log.key !== manifest.log.key;
  const hold = hasNewKey ? null : plan.hold;
  const { planSuccession } = await import("../../engine/backup/restore/succession.ts");
  const succession = await planSuccession(
    backup,
    ctx.options["reopen-access"] ? await laterBackups(backup, repository, () => {}) : later,
    { asksForTrial: ctx.options.trial, hasMachines: (placed ?? hosts) !== undefined },
  );
  const { trialReason } = succession;
  const restored = await restoreCluster(
    { ...backup, manifest: { ...manifest, log } },
    {
      dir,
      nodeCount,
      hosts,
      placed,
      published,
      receiptKeys: plan.receiptKeys,
      hold,
      later,
      newOrigin,
      hasNewKey,
      succession,
      timeoutMs,
      logLine,
      progress: createBackupProgress(ctx),
    },
  );
  const summary = summarizeBackup(backup.number, backup.manifest);
  const nodes = restored.nodes.map(({ id, peer, dir }) => ({ id, host: peer.host, dir }));
  const { vkey, restartedAudits, endedAccess } = restored;
  const logFacts = {
    vkey,
    lostEntries,
    restoredLogSize: size,
    isLogHeld: hold !== null,
    logBackup,
    witnesses,
    restartedAudits,
  };
  await ctx.answer(
    {
      ...summary,
      isTrial: trialReason !== null,
      firstVersion: restored.version,
      nodes,
      ...logFacts,
      endedAccess,
    },
    `restored backup ${backup.number} of ${summary.time.slice(0, 19)}Z: ${backupSummaryText(summary)}\n${formatTable([["NODE", "HOST", "FOLDER"], ...nodes.map(Object.values)])}`,
  );
  if (newOrigin !== undefined)
    logLine(
      `the log is a new one, and needs new targets for publishing and for backups; its clients, auditors, witnesses and their policy need ${vkey}`,
    );
  else if (hasNewKey)
    logLine(`warning: the log has a new key; its clients and witnesses need ${vkey}`);
  else logLine(outlook);
  if (await published?.hasGrown())
    logLine(
      "warning: the published copy has grown meanwhile; stop the old cluster, and restore again",
    );
  for (const { bucket, auditId } of restartedAudits)
    logLine(`the audit of ${bucket} begins again with the ID ${auditId}; tell its auditors`);
  for (const each of endedAccess) logLine(endedAccessText(each));
  if (endedAccess.length > 0) logLine("to get that access back too, restore with --reopen-access");
  if (manifest !== backup.manifest)
    logLine(`the tokens and the TLS settings are those of backup ${last.number}`);
  logLine(
    `warning: access that you took away after backup ${last.number} works again; end it before you let clients in`,
  );
  logLine(`the old settings are in ${OLD_CONFIG_FILE}, for comparison`);
  logLine(
    trialReason === null
      ? "this is the successor of the old cluster, which does not answer and must never run again"
      : `this is a trial, since ${trialReason}; if it is to replace the old cluster, start it and run \`cairn backup take-over\``,
  );
  logLine(
    (placed ?? hosts) === undefined
      ? `start it with: cairn up --data ${shellQuote(dir)}`
      : placed === undefined || trialReason !== null
        ? "move each directory to its machine and run `cairn node run --dir DIR` there"
        : "move each directory to its machine, in the place of the old one, and start its node as before, or run `cairn node install` there",
  );
}

async function placedAt(list: string): Promise<NodeEndpoints[]> {
  const { listenAddresses } = await import("../../engine/node/join/listen.ts");
  const { parsePeers } = await import("../../engine/node/join/settings.ts");
  const peers = parsePeers(list);
  return await Promise.all(
    peers.map(async (peer) => ({ ...peer, listen: await listenAddresses(peer, peers, null) })),
  );
}

type Part = { readonly kind: string; readonly name: string };

/** Reads the value of --only. Every way to write a path in a bucket names objects. */
function partIn(only: string): Part {
  // An empty prefix after the colon is more likely a variable that was not set, so it is refused.
  if (/^kv($|:.)/s.test(only)) return { kind: "kv", name: only.slice("kv:".length) };
  const [, path] = /^(?:(?:object|prefix|bucket):|s3:\/\/)?([^/:]+\/.*)$/s.exec(only) ?? [];
  if (path !== undefined) return { kind: "object", name: path };
  const [, kind, name] = /^(volume|bucket):(.+)$/s.exec(only) ?? [];
  if (kind !== undefined && name !== undefined) return { kind, name };
  throw new EngineError(
    "BAD_OPTION",
    `--only ${JSON.stringify(only)}: expected kv:PREFIX, kv for all keys, volume:NAME, bucket:NAME or object:BUCKET/KEY`,
  );
}

async function restoreSomeObjects(
  ctx: Restoring,
  backup: OpenBackup,
  name: string,
  into: RestoreDestination & LaterBackups & { readonly name: string },
): Promise<void> {
  const { restoreObjects } = await import("../../engine/backup/restore/objects.ts");
  const { overwrite: overwrites } = ctx.options;
  const [from, to] = [splitObjectPath(name), splitObjectPath(into.name)];
  const place = quoteIfUnsafe(into.name);
  const plan = `Replace the objects at ${place} by those of backup ${backup.number}, of ${backup.manifest.time.slice(0, 19)}Z.`;
  if (overwrites && !(await ctx.confirm(plan))) return;
  const counts = await restoreObjects(backup, { ...into, from, to, overwrites });
  const { restored, unchanged, kept, encrypted } = counts;
  await ctx.answer(
    { backup: backup.number, kind: "object", name, as: into.name, ...counts },
    `restored ${pluralized(restored, "object")} of backup ${backup.number} to ${place}${unchanged === 0 ? "" : `, which had ${unchanged} already`}`,
  );
  if (kept > 0)
    throw new EngineError("S3_CONFLICT", `kept ${pluralized(kept, "object")} with other data`, {
      hint: "restore to another place with --as BUCKET/KEY, or replace what is there with --overwrite",
    });
  if (encrypted > 0)
    throw new EngineError("DIFFERENCES", `left out ${pluralized(encrypted, "encrypted object")}`, {
      hint: "only a restore of the whole cluster brings back what a customer key encrypts",
    });
}

async function restoreOne(ctx: Restoring, { kind, name }: Part): Promise<void> {
  const request = await requestIn(ctx);
  const trust = new Trust();
  const target = await openBackupTarget(ctx, request.place, trust);
  using _pinned = await followCluster(ctx.cluster, trust);
  const into = {
    cluster: await discoverCluster(ctx.cluster, trust),
    name: ctx.options.as ?? name,
    timeoutMs: ctx.timeoutMs,
    progress: createBackupProgress(ctx),
    logLine: ctx.logLine,
  };
  await using repository = await openToRestore(target, request.passphrase);
  const backup = await repository.openBackup(request.number);
  const { savedContents } = await import("../../engine/backup/rows.ts");
  const { damageOrRethrow } = await import("../../engine/backup/repository/repository.ts");
  // Damage to the store's saved rows is ignored here, since a volume can be restored without them.
  const contents = await savedContents(backup.blobs, backup.manifest).catch(
    (error: unknown) => void damageOrRethrow(error),
  );
  if (kind === "kv") {
    const { readBackupKeys } = await import("../../engine/backup/keys/backup-keys.ts");
    const { restoreKeys } = await import("../kv/restore-keys.ts");
    if (contents?.unfinished.imports.length)
      ctx.logLine(
        `warning: backup ${backup.number} was made during an import, so it may lack keys`,
      );
    return await restoreKeys(ctx, into.cluster, {
      prefix: name,
      // The new prefix may be written like the old one.
      as: ctx.options.as?.replace(/^kv:/, ""),
      source: `backup ${backup.number} (${backup.manifest.time.slice(0, 19)}Z)`,
      facts: { backup: backup.number },
      read: (prefix, advance) => readBackupKeys(backup, prefix, advance),
    });
  }
  const [whole = name] = name.split("/");
  if (contents?.unfinished[kind === "volume" ? "volumes" : "buckets"].includes(whole))
    throw new EngineError(
      "NOT_FOUND",
      `backup ${backup.number} has no copy of the ${kind} ${name}, whose restore had not finished then; name an earlier one with --backup`,
    );
  const later = kind === "volume" ? [] : await laterThan(backup, repository, ctx);
  if (kind === "object") return restoreSomeObjects(ctx, backup, name, { ...into, later });
  const done = { backup: backup.number, kind, name, as: into.name };
  const text = `restored the ${kind} ${name} of backup ${backup.number}${into.name === name ? "" : ` as ${into.name}`}`;
  if (kind === "bucket") {
    const { restoreBucket } = await import("../../engine/backup/restore/bucket.ts");
    const versions = await restoreBucket(backup, name, { ...into, later });
    return ctx.answer({ ...done, versions }, `${text}: ${pluralized(versions, "object version")}`);
  }
  const { restoreVolumeLive } = await import("../../engine/backup/restore/volume.ts");
  const { volumes } = backup.manifest;
  const volume = volumes.find((each) => each.name === name);
  if (volume === undefined)
    throw new EngineError(
      "NOT_FOUND",
      `backup ${backup.number} has no volume ${JSON.stringify(name)}; it has ${volumes.map((each) => each.name).join(", ") || "none"}`,
    );
  await restoreVolumeLive(
    backup.blobs,
    // A copy under another name is not the claim's volume, and a schedule would delete its old snapshots.
    into.name === name
      ? volume
      : { ...volume, name: into.name, claim: undefined, snapshotSchedule: undefined },
    { ...into, reuseName: ctx.options["reuse-name"] },
  );
  await ctx.answer(done, text);
}
