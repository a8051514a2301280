/**
 * Lists what belongs to a node's directory, and what a copy of the node does with each entry.
 */

import { dirname, relative } from "node:path";
import { RECEIPT_KEYS_FILE } from "../log/format/receipt-keys.ts";
import { mergeFilePath } from "../log/merge/files.ts";
import { CHUNKS_FOLDER } from "../s3/chunks/storage/chunks.ts";
import { AUTO_TLS_FOLDER } from "./auto-tls-files.ts";
import { SECRET_FILE } from "./cluster-secret.ts";
import { CONFIG_FILE, IDENTITY_FILE, LOG_KEY_FILE, type NodeConfig } from "./config.ts";
import { FIRST_WAIT_FILE } from "./first-wait.ts";
import { NOT_STARTED_FILE } from "./not-started.ts";
import { SEAL_FILE } from "./seal/record.ts";
import { SETTINGS_COPY_FILE } from "./settings/copy.ts";
import { POLICY_FILE } from "./witness-config.ts";

/** An empty marker file, which records that the directory has run as a single-node cluster. */
export const SINGLE_NODE_MARKER = "single";
/** The folder of the record of requests. No bucket can have this name, which `cairn server` relies on. */
export const RECORD_FOLDER = "request_log";
export const KEY_FILES = [IDENTITY_FILE, LOG_KEY_FILE, SECRET_FILE];
/** The files that a running node keeps writing. Their newest modification time shows when it stopped. */
export const DATABASE_FILES = ["store/data.mdb", "log/data.mdb", "accepts.0", "accepts.1"];

/** A node's files, grouped by how a backup treats them. The paths are relative, and need not exist. */
type Contents = {
  /** The secret files. They are copied verbatim, so a backup needs the same protection as the node. */
  readonly secrets: readonly string[];
  /** The other files that are copied verbatim. */
  readonly plain: readonly string[];
  /** The files that are copied by separate steps, since they change or must be adapted. */
  readonly rewritten: readonly string[];
  /** The files that are not copied. Apart from the volumes, they are derived, or describe one run or one machine. */
  readonly leftOut: readonly string[];
};

/** Returns `path` relative to `dir`, or null if it is outside that directory. */
export function pathWithin(dir: string, path: string): string | null {
  const within = relative(dir, path);
  return within.startsWith("../") ? null : within;
}

/** Lists a node's files by how a backup treats them. Token and TLS files count only if they are inside `dir`. */
export function nodeDirContents({
  dir,
  merge,
  tls,
  tokenFiles,
}: Pick<NodeConfig, "dir" | "merge" | "tls" | "tokenFiles">): Contents {
  const inside = (...paths: (string | null | undefined)[]): string[] =>
    [...new Set(paths)]
      .flatMap((path) => (path && pathWithin(dir, path)) || [])
      .filter((path) => dirname(path) !== AUTO_TLS_FOLDER);
  const certificates = inside(tls?.cert, tls?.ca, tls?.clientCert, tls?.clientCa);
  return {
    secrets: [...KEY_FILES, ...inside(...tokenFiles, tls?.key, tls?.clientKey)],
    plain: [
      SEAL_FILE,
      SETTINGS_COPY_FILE,
      SINGLE_NODE_MARKER,
      RECEIPT_KEYS_FILE,
      mergeFilePath(merge, "latch"),
      ...certificates,
    ],
    rewritten: [
      "store",
      "accepts.0",
      "accepts.1",
      "log",
      "small",
      CHUNKS_FOLDER,
      POLICY_FILE,
      NOT_STARTED_FILE,
      CONFIG_FILE,
    ],
    leftOut: [
      "volumes",
      merge.folder,
      "disks.json",
      "running.json",
      "lock.node",
      FIRST_WAIT_FILE,
      "last-backup",
      "log.stopped",
      "log.suspect",
      "log.damaged",
      "log.rebuild",
      "replacing",
      "recheck",
      RECORD_FOLDER,
      AUTO_TLS_FOLDER,
    ],
  };
}
