/**
 * Reads the directories of stopped nodes into an image (`assembly/image.ts`). It writes nothing, not
 * even a lock file, and reads no private key. It takes no lock either, so a node may start later: a
 * read then finds that its file has changed, and fails.
 */
import { existsSync, readdirSync, realpathSync, statSync } from "node:fs";
import { join } from "node:path";
import {
  CLIENT_PORTS,
  type ClusterImage,
  type ImageSettings,
  type NodeImage,
  type NodeSetup,
} from "../../assembly/image.ts";
import type { Db } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { CLUSTER_FILE, parseCluster } from "../../config/cluster-file.ts";
import {
  CONFIG_FILE,
  IDENTITY_FILE,
  initialVoters,
  type NodeSettings,
  parseNodeSettings,
} from "../../config/config.ts";
import { DATABASE_FILES } from "../../config/contents.ts";
import { hasLogKey } from "../../config/log-key.ts";
import { isLockedSync } from "../../os/lock.ts";
import { CLUSTER_FILE_LIMIT, CONFIG_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { openRankedFile } from "../../store/lmdb/ranked-file.ts";
import { type RankedRows, rankedRowsOf, rankedRowsOfTree } from "../../store/ranked.ts";
import { isBackup } from "../store/backup-mark.ts";
import { JOURNAL_FILE } from "../store/journal.ts";
import { recoverJournal } from "../store/journal-files.ts";
import {
  fileChangedError,
  freeSpaceByDisk,
  listNodeFiles,
  stoppedNodeDisks,
} from "./image-files.ts";

const NO_ROWS = rankedRowsOf([]);
const DATABASES_BY_FOLDER: Readonly<Record<string, readonly Db[]>> = {
  store: ["replicated", "local"],
  log: ["log"],
  small: ["small"],
};

export function imageSettingsOf(node: NodeSettings): ImageSettings {
  const { reads: _, domain: __, signatureV2: ___, ...s3 } = node.s3;
  return {
    clusterId: node.clusterId,
    memberIds: node.members.map(({ name }) => name),
    founders: initialVoters(node),
    merge: node.merge,
    s3,
    volumes: node.volumes,
    syncMode: node.syncMode,
    closedPorts: CLIENT_PORTS.filter((port) => node.listen[port] === null),
  };
}

/**
 * Reports whether a stopped node could start. A missing key, TLS or policy file makes that unknown,
 * since the directory may be a copy from another machine.
 */
export function stoppedNodeSetup(node: NodeSettings): NodeSetup {
  const { dir, tls, witnessPolicy } = node;
  const tlsFiles = tls === null || tls.auto !== null ? [] : [tls.cert, tls.key, tls.ca];
  const needed = [join(dir, IDENTITY_FILE), ...tlsFiles, witnessPolicy];
  return {
    startRefusal: needed.every((path) => !path || existsSync(path)) ? null : undefined,
    hasWitnessPolicy: witnessPolicy !== null,
  };
}

/** Reads a cluster image. Each path is a node's directory, or a folder of node directories. */
export function readImage(paths: readonly string[]): ClusterImage {
  using opened = new DisposableStack();
  const dirs = new Map(paths.flatMap(nodeDirsIn).map((dir) => [realpathSync(dir), dir]));
  const nodes = [...dirs.values()].map((dir) => readNodeImage(dir, opened));
  const kept = opened.move();
  return {
    nodes,
    findings: [],
    advice: [],
    isMasked: false,
    [Symbol.dispose]: () => kept.dispose(),
  };
}

function nodeDirsIn(path: string): string[] {
  const file = join(path, CLUSTER_FILE);
  const text = orRefused(path, () => readTextSync(file, CLUSTER_FILE_LIMIT));
  const dirs =
    text === null
      ? orRefused(path, () => unlistedDirsIn(path))
      : parseCluster(path, text)?.nodes.map(({ dir }) => dir);
  if (dirs === undefined)
    throw new EngineError("BAD_CONFIG", `${file} is not a cluster file of format 1`);
  const found = dirs.filter((dir) => existsSync(join(dir, CONFIG_FILE)));
  if (found.length === 0)
    throw new EngineError(
      "NOT_FOUND",
      `${path} is neither a node's directory nor a folder with one in it`,
    );
  return found;
}

/** Finds candidate node directories without `cluster.json`, which commands run with `--hosts` do not write. */
const unlistedDirsIn = (path: string): string[] =>
  existsSync(path) && !existsSync(join(path, CONFIG_FILE))
    ? readdirSync(path)
        .sort()
        .map((name) => join(path, name))
    : [path];

/**
 * Reads a stopped node's directory for the simulator, and adds the files that stay open to `opened`.
 * Throws NODE_RUNNING, BAD_CONFIG, STORE_CORRUPT, STORE_TRUNCATED, INPUT_TOO_LARGE, or NOT_ALLOWED if a
 * file cannot be read.
 */
export const readNodeImage = (dir: string, opened: DisposableStack): NodeImage =>
  orRefused(dir, () => nodeImageOf(dir, opened));

function orRefused<T>(dir: string, read: () => T): T {
  try {
    return read();
  } catch (cause) {
    if (cause instanceof EngineError || !(cause instanceof Error && "errno" in cause)) throw cause;
    throw new EngineError("NOT_ALLOWED", `cannot read ${dir}: ${cause.message}`, { cause });
  }
}

function nodeImageOf(dir: string, opened: DisposableStack): NodeImage {
  if (isLockedSync(join(dir, "lock.node")))
    throw new EngineError(
      "NODE_RUNNING",
      `the node in ${dir} is running; stop it, or open a file of \`cairn debug capture\``,
    );
  const node = parseNodeSettings(dir, readTextSync(join(dir, CONFIG_FILE), CONFIG_LIMIT) ?? "");
  const { replicated, local } = stoppedNodeRows(dir, ["replicated", "local"], opened);
  if (replicated === undefined || local === undefined)
    throw new EngineError("STORE_CORRUPT", `${join(dir, "store", "data.mdb")} is missing`);
  const { log, small, accepts } = stoppedNodeRows(dir, ["log", "small", "accepts"], opened);
  const { files, notes } = listNodeFiles(node);
  const times = DATABASE_FILES.map((file) => changedMsOf(join(dir, file)));
  return {
    id: node.self.name,
    settings: imageSettingsOf(node),
    wasRunning: false,
    isBackup: isBackup(dir),
    hasLogKey: hasLogKey(node),
    lacksDamagedRows: false,
    timeMs: Math.ceil(Math.max(...times)),
    dbs: {
      replicated,
      local,
      log: log ?? NO_ROWS,
      small: small ?? NO_ROWS,
      accepts: accepts ?? NO_ROWS,
    },
    files,
    disks: stoppedNodeDisks(node),
    freeBytes: new Map(freeSpaceByDisk(node).map(({ key, freeBytes }) => [key, freeBytes])),
    setup: stoppedNodeSetup(node),
    gaps: [],
    unreached: [],
    events: [],
    notes: log === undefined ? ["its log/ is missing", ...notes] : notes,
  };
}

const changedMsOf = (path: string): number =>
  statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0;

/** Opens each wanted database that exists in a stopped node. Unlike LMDB, this needs no write access. */
export function stoppedNodeRows(
  dir: string,
  wanted: readonly Db[],
  opened: DisposableStack,
): Partial<Record<Db, RankedRows>> {
  const found: Partial<Record<Db, RankedRows>> = {};
  for (const [folder, names] of Object.entries(DATABASES_BY_FOLDER)) {
    const path = join(dir, folder, "data.mdb");
    if (!names.some((name) => wanted.includes(name)) || !existsSync(path)) continue;
    const changedMs = changedMsOf(path);
    const mustBeUnchanged = (): void => {
      if (changedMsOf(path) !== changedMs) throw fileChangedError(path);
    };
    Object.assign(found, opened.use(openRankedFile(path, names, mustBeUnchanged)).databases);
  }
  if (wanted.includes("accepts"))
    found.accepts = rankedRowsOfTree(recoverJournal(join(dir, JOURNAL_FILE)).root);
  return found;
}
