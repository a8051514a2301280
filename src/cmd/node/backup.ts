/**
 * `cairn node backup`: copies a node's directory so that a cluster can be restarted after every
 * machine is lost. Never stops the node. The databases are snapshotted in an order that a crash
 * could have produced: the store, then the votes, then the log. If the votes depended on a newer
 * store than the copy's, it would count as an old copy and could not be recovered. If the store
 * held a head whose entries the log lacks, it could never sign again.
 */

import { join } from "node:path";
import { EngineError } from "../../engine/base/errors.ts";
import { sizeText } from "../../engine/base/text.ts";
import { resolveCluster } from "../../engine/client/cluster.ts";
import { requestKv } from "../../engine/client/kv.ts";
import type { NodeConfig } from "../../engine/config/config.ts";
import { isSealed } from "../../engine/config/seal/record.ts";
import type { OmittedData } from "../../engine/node/directory/backup.ts";
import { makeFolder, resolveDirOption } from "../../engine/os/make-folder.ts";
import { localKeys } from "../../engine/store/keys.ts";
import { asOwnerOf, becomeOwnerForCopy } from "../../engine/store/os/owner.ts";
import { slowWorkReporter } from "../cli/long-work.ts";
import { type Context, command } from "../cli/spec.ts";
import { checkInChildProcess } from "../store/check.ts";
import {
  mustHaveAllDatabases,
  type OpenDatabase,
  resolveNodeDir,
  withDatabases,
} from "../store/open.ts";

/** Polling interval. A running node applies decided versions within two seconds. */
const AGAIN_MS = 20;

type Copied = {
  readonly version: number;
  readonly logSize: number;
  readonly rows: number;
  readonly bytes: number;
  readonly leftOut: OmittedData;
};

export const nodeBackup = command({
  name: "node backup",
  summary: "Copy the directory of one running or stopped node",
  details:
    "The copy lacks the blocks of volumes, the S3 data that only other nodes hold, and all erasure-coded objects. `cairn backup create` saves the whole cluster.",
  args: [
    {
      name: "node",
      description:
        "the node or its directory; back up the log's primary, which has its key and every signed entry",
    },
  ],
  options: [
    {
      name: "to",
      type: "string",
      value: "DIR",
      description: "the destination: a new or empty directory, or one with an interrupted backup",
    },
  ],
  errors: [
    "NODE_EXISTS",
    "STORE_FULL",
    "STORE_CORRUPT",
    "STORE_TRUNCATED",
    "STORE_SYNC_FAILED",
    "NOT_READY",
    "PAXOS_REGRESSED",
    "BAD_OPTION",
    "BAD_CONFIG",
    "NOT_FOUND",
    "UNKNOWN_NODE",
  ],
  examples: [
    "cairn node backup a --to /mnt/backup/a-monday",
    "cairn node backup /var/lib/cairn/a --to ./copy-of-a --json",
  ],
  async run(ctx) {
    const { loadNode } = await import("../../engine/config/config.ts");
    const { beginBackup, finishBackup } = await import("../../engine/node/directory/backup.ts");
    const { readSecret } = await import("../../engine/config/cluster-secret.ts");
    const { isRebuilding } = await import("../../engine/node/log/log-files.ts");
    if (ctx.options.to === undefined)
      throw new EngineError("USAGE", "--to is required: the directory for the backup");
    const startMs = performance.now();
    const to = resolveDirOption("--to", ctx.options.to);
    const node = await loadNode(await resolveNodeDir(ctx.args.node, ctx.cluster));
    becomeOwnerForCopy(to, node.dir, process.execPath);
    await makeFolder("--to", to);
    const secret = asOwnerOf(node.dir, () => readSecret(node.dir));
    const { mark, copied } = await withConsistentSnapshot(node, ctx, async (databases) => {
      if (isRebuilding(node.dir))
        throw new EngineError(
          "NOT_READY",
          `${node.dir}: its log is being rebuilt, so it is incomplete`,
        );
      const mark = await beginBackup(
        node,
        to,
        databases.reduce((bytes, each) => bytes + each.liveBytes(), 0),
      );
      return { mark, copied: await copyAll(node, to, databases, ctx.logLine) };
    });
    if (!(await isWhole(ctx, to, copied)))
      return ctx.logLine(`interrupted: ${to} is not a usable backup; the next run starts over`);
    const { copyChunkFiles } = await import("../../engine/node/s3/chunk-backup.ts");
    const showProgress = slowWorkReporter(ctx.logLine);
    const absent = await copyChunkFiles(node, to, (count) =>
      showProgress(() => `${count} S3 chunk files copied`),
    );
    const secrets = await finishBackup(node, to, mark, secret);
    await mark.release();
    const id = node.self.name;
    const ms = Math.round(performance.now() - startMs);
    const { version, logSize, rows, bytes } = copied;
    const text = `${id} as of version ${version}, with ${logSize} entries of the log, is in ${to}: ${rows} rows, ${bytes} bytes in ${(ms / 1_000).toFixed(1)} s, every checksum right. Keep it as safe as the node: ${new Intl.ListFormat("en-GB").format(secrets)} ${secrets.length === 1 ? "is a secret" : "are secrets"}, with mode 0600`;
    await ctx.answer({ id, dir: node.dir, to, ...copied, ms, secrets }, text);
    if (isSealed(node.dir))
      ctx.logLine("the copy is sealed, and starts only with this node's seal key");
    const { primary } = node.merge;
    if (primary !== id)
      ctx.logLine(
        `${primary} is the log's primary: back it up too. A log cannot sign again from a copy that lacks its key or its newest signed entries`,
      );
    const { volumes, chunkBytes, codedBytes } = copied.leftOut;
    const copyBytes = chunkBytes - codedBytes;
    const parts = [
      ...(volumes.length === 0 ? [] : [`the blocks of the volumes ${volumes.join(", ")}`]),
      ...(copyBytes === 0 ? [] : [`${sizeText(copyBytes)} of objects that have no copy on ${id}`]),
      ...(codedBytes === 0
        ? []
        : [`${sizeText(codedBytes)} of erasure-coded objects, which no node can read alone`]),
      ...absent.map((dir) => `the chunks on the missing disk ${dir}`),
    ];
    if (parts.length > 0)
      ctx.logLine(
        `not in this copy: ${parts.join("; ")}. \`cairn backup create\` saves the whole cluster`,
      );
  },
});

/**
 * Runs `work` on a consistent snapshot of the databases that includes everything acknowledged
 * before.
 */
async function withConsistentSnapshot<T>(
  node: NodeConfig,
  ctx: Pick<Context, "timeoutMs" | "logLine">,
  work: (databases: readonly OpenDatabase[]) => Promise<T>,
): Promise<T> {
  const { isLocked } = await import("../../engine/os/lock.ts");
  const isRunning = await isLocked(join(node.dir, "lock.node"));
  const wanted = isRunning ? await versionNow(node, ctx) : 0;
  for (
    const untilMs = performance.now() + (isRunning ? ctx.timeoutMs : 0);
    ;
    await Bun.sleep(AGAIN_MS)
  ) {
    const done = await withDatabases(
      node.dir,
      ["replicated", "local", "accepts"],
      async (store) => {
        const no = await backupObstacle(node.dir, store, wanted);
        if (no !== null && performance.now() >= untilMs) throw no;
        if (no !== null) return null;
        const result = await withDatabases(node.dir, ["log", "small"], (log) => {
          mustHaveAllDatabases(node.dir, [...store, ...log]);
          return work([...store, ...log]);
        });
        return { result };
      },
    );
    if (done !== null) return done.result;
  }
}

/**
 * The newest decided version, confirmed by a majority, since a node may learn of a write later than
 * its client. 0 if it cannot be determined.
 */
async function versionNow(
  { dir, self }: NodeConfig,
  { timeoutMs, logLine }: Pick<Context, "timeoutMs" | "logLine">,
): Promise<number> {
  const cluster = await resolveCluster(dir);
  try {
    const reply = await requestKv(
      { ...cluster, nodes: cluster.nodes.filter(({ id }) => id === self.name) },
      { method: "GET", path: "?limit=1" },
      timeoutMs,
    );
    return reply.header("x-cairn-read-version") ?? 0;
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    logLine(
      `${self.name} is running but cannot confirm the latest version (${error.code}): the backup has its local data, and other nodes may have more`,
    );
    return 0;
  }
}

/** Why these snapshots cannot be backed up, or not yet. */
async function backupObstacle(
  dir: string,
  databases: readonly OpenDatabase[],
  wanted: number,
): Promise<EngineError | null> {
  const { isOldCopy } = await import("../../engine/paxos/records.ts");
  const { versionRangeOf } = await import("../../engine/store/versions.ts");
  const get = (db: string, key: Uint8Array): Uint8Array | undefined =>
    databases.find((each) => each.db === db)?.snapshot.get(key);
  if (get("local", localKeys.synchronizing()) !== undefined)
    return new EngineError(
      "NOT_READY",
      `${dir} has an incomplete store: its sync has not finished`,
    );
  const { last } = versionRangeOf({ get: (key) => get("replicated", key) });
  if (isOldCopy({ get }, last))
    return new EngineError(
      "PAXOS_REGRESSED",
      `${dir} is an old copy of its disk: a backup of it could not be recovered`,
    );
  return last < wanted
    ? new EngineError("NOT_READY", `${dir} has version ${last}, but ${wanted} is committed`)
    : null;
}

async function copyAll(
  node: NodeConfig,
  to: string,
  databases: readonly OpenDatabase[],
  logLine: (text: string) => void,
): Promise<Copied> {
  const { copyRows, omittedDataOf } = await import("../../engine/node/directory/backup.ts");
  const { openDisk } = await import("../../engine/node/store/disk.ts");
  const { readEdge } = await import("../../engine/log/merge/records.ts");
  const { versionsIn } = await import("../../engine/store/versions.ts");
  const showProgress = slowWorkReporter(logLine);
  let [rows, bytes] = [0, 0];
  const disk = await openDisk(to);
  try {
    for (const { db, snapshot } of databases)
      rows += await copyRows(disk, db, snapshot, (more) => {
        bytes += more;
        showProgress(() => `${sizeText(bytes)} copied, now copying ${db}`);
      });
    using snap = disk.snapshot();
    return {
      version: versionsIn(snap).last,
      logSize: readEdge(snap, node.merge.log).size,
      rows,
      bytes,
      leftOut: omittedDataOf(snap, node.self.name),
    };
  } finally {
    await disk.close();
  }
}

/** Verifies the copy as `debug store check` does. Returns false if interrupted. */
async function isWhole(
  { logLine, signal }: Pick<Context, "logLine" | "signal">,
  to: string,
  copied: Copied,
): Promise<boolean> {
  let rows = 0;
  const answer = async (value: object): Promise<void> => {
    rows += (value as { readonly rows: number }).rows;
  };
  await checkInChildProcess({ answer, logLine, signal }, to);
  if (signal.aborted) return false;
  if (rows !== copied.rows)
    throw new EngineError(
      "STORE_CORRUPT",
      `${to}: found ${rows} of the ${copied.rows} rows that were copied`,
    );
  return true;
}
