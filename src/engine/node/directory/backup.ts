/**
 * Writes a node's backup directory (docs/backup.md): the rows of the caller's snapshots, then
 * the secrets, and `config.toml` last, so a backup with that file is complete. Until then a marker
 * file flags it as unfinished: no node starts from it, and the next backup starts over. Never
 * writes to the node's own directory, and overwrites only what a backup left behind.
 */

import { createReadStream, existsSync } from "node:fs";
import { mkdir, readdir, rm } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import type { Db, Snapshot } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { decodeText } from "../../base/text.ts";
import { type ConfigValues, withValues } from "../../config/checked-edit.ts";
import { SECRET_FILE, writeSecret } from "../../config/cluster-secret.ts";
import { CONFIG_FILE, loadNode, type NodeConfig } from "../../config/config.ts";
import { nodeDirContents, pathWithin } from "../../config/contents.ts";
import { withoutDataSection } from "../../config/data-config.ts";
import { markNotStarted } from "../../config/not-started.ts";
import { TOKEN_NAMES } from "../../config/security-config.ts";
import { parseToml } from "../../config/toml-section.ts";
import { copyWitnessPolicy } from "../../config/witness-config.ts";
import { type FileLock, lockFile } from "../../os/lock.ts";
import { FS_METADATA_NAMES } from "../../os/make-folder.ts";
import { CONFIG_LIMIT, readStream } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { isReadableFrom } from "../../s3/metadata/layout.ts";
import { chunkRow, prefixes } from "../../s3/metadata/schema.ts";
import { prefixEnd, replicatedKeys } from "../../store/keys.ts";
import { diskFreeBytes, syncFolderNow } from "../../store/os/file-system.ts";
import { openAsOwner } from "../../store/os/owner.ts";
import type { StoreSnapshot } from "../../store/types.ts";
import { mapRow, mayHoldData } from "../../volume/stored-map.ts";
import { markAsBackup } from "../store/backup-mark.ts";
import { copyRowBatches } from "../store/compact.ts";
import type { Disk } from "../store/disk.ts";
import { JOURNAL_FILE, removeJournal } from "../store/journal.ts";

const MARK_FILE = "unfinished-backup";
/** The extra disk space that the databases preallocate ahead of their writes. */
const SPARE_BYTES = 64 * 1_024 * 1_024;

/**
 * Locks and prepares a backup's target directory, which must be empty or hold an interrupted backup.
 * Throws NODE_EXISTS or STORE_FULL.
 */
export async function beginBackup(
  node: NodeConfig,
  to: string,
  wantBytes: number,
): Promise<FileLock> {
  const mark = join(to, MARK_FILE);
  const found = (await readdir(to)).filter((name) => !FS_METADATA_NAMES.includes(name));
  if (found.length > 0 && !existsSync(mark))
    throw new EngineError(
      "NODE_EXISTS",
      `${to} is not empty: it contains ${found[0]}; a backup needs its own directory`,
    );
  const lock = await lockFile(mark, {
    busy: () => new EngineError("NODE_EXISTS", `${to}: another backup is being written there`),
  });
  try {
    if (existsSync(join(to, CONFIG_FILE)))
      throw new EngineError("NODE_EXISTS", `${to} already contains a complete backup`); // another backup has finished since the check, or only its marker was left to remove
    const { secrets, plain, rewritten } = nodeDirContents(node);
    for (const name of [...secrets, ...plain, ...rewritten])
      await rm(join(to, name), { recursive: true, force: true });
    await removeJournal(join(to, JOURNAL_FILE));
    const [freeBytes, needed] = [diskFreeBytes(to), wantBytes + SPARE_BYTES];
    if (freeBytes < needed)
      throw new EngineError(
        "STORE_FULL",
        `${to}: ${freeBytes} bytes are free, a backup may take ${needed}`,
      );
    return lock;
  } catch (error) {
    await lock.release();
    throw error;
  }
}

/**
 * Durably copies every row of a snapshot and returns the count. Throws STORE_CORRUPT if a row is
 * damaged or missing.
 */
export function copyRows(
  disk: Disk,
  db: Db,
  rows: StoreSnapshot,
  heard: (bytes: number) => void,
): Promise<number> {
  return copyRowBatches(rows, async (chunk) => {
    await disk.write({ db, batch: [], copied: [chunk] });
    heard(chunk.length);
  });
}

/**
 * Copies a node's files other than its databases. Throws BAD_CONFIG unless the copy then loads.
 * Returns the names of the secret files. `secret` is the cluster
 * secret from before the databases were read: one from a later rotation would not open them.
 */
export async function finishBackup(
  node: NodeConfig,
  to: string,
  mark: FileLock,
  secret: Uint8Array | null,
): Promise<readonly string[]> {
  const { dir } = node;
  const isThere = (name: string): boolean => existsSync(join(dir, name));
  const read = async (name: string): Promise<Uint8Array> => {
    const path = join(dir, name);
    using source = openAsOwner(dir, path);
    const parts = createReadStream(path, { fd: source.fd, autoClose: false });
    return await readStream(parts, path, CONFIG_LIMIT);
  };
  const contents = nodeDirContents(node);
  const secrets = contents.secrets.filter(isThere);
  for (const name of [...secrets, ...contents.plain.filter(isThere)]) {
    await mkdir(dirname(join(to, name)), { recursive: true, mode: 0o700 });
    await replaceFile(join(to, name), await read(name), 0o600);
  }
  if (secret !== null) await writeSecret(join(to, SECRET_FILE), secret);
  await copyWitnessPolicy(node, to);
  await markAsBackup(to);
  await markNotStarted(to);
  const stored = decodeText(await read(CONFIG_FILE));
  // `[data]` is dropped: the copy holds all chunks itself, and a test start must not claim the node's
  // disks.
  const config = node.data.dirs.length > 0 ? withoutDataSection(stored) : stored;
  await mustLoad(dir, to, config);
  await replaceFile(join(to, CONFIG_FILE), config, 0o600);
  await rm(mark.path);
  for (const folder of [to, dirname(to)]) syncFolderNow(folder);
  return secrets;
}

/** Checks that a node could start from the backup in `to`, if it were moved to `dir`. Throws BAD_CONFIG. */
async function mustLoad(dir: string, to: string, config: string): Promise<void> {
  const { listen = {} } = parseToml(CONFIG_FILE, config) as ConfigValues;
  const files = TOKEN_NAMES.map((name) => `${name}File`)
    .filter((key) => key in listen)
    .map((key) => {
      const path = resolve(dir, String(listen[key]));
      return [key, pathWithin(dir, path) ?? path];
    });
  await loadNode(to, withValues(config, { listen: Object.fromEntries(files) })).catch(
    (cause: Error) => {
      throw new EngineError("BAD_CONFIG", `no node could start from ${to}: ${cause.message}`, {
        cause,
      });
    },
  );
}

/** The cluster's data that a copy of one node lacks. */
export type OmittedData = {
  /** The names of the volumes that have been used. */
  readonly volumes: readonly string[];
  readonly chunks: number;
  readonly chunkBytes: number;
  /** The part of `chunkBytes` that is erasure-coded. */
  readonly codedBytes: number;
};

export function omittedDataOf(snap: Snapshot, self: NodeId): OmittedData {
  const below = (prefix: Uint8Array) => snap.range("replicated", prefix, prefixEnd(prefix));
  const omitted = { chunks: 0, chunkBytes: 0, codedBytes: 0 };
  for (const [, value] of below(prefixes.chunk)) {
    const chunk = chunkRow.decode(value);
    if (isReadableFrom(chunk, (node) => node === self)) continue;
    omitted.chunks++;
    omitted.chunkBytes += chunk.size;
    if (chunk.shards.length > 0) omitted.codedBytes += chunk.size;
  }
  const maps = Array.from(
    below(replicatedKeys.volumeMap("")),
    ([, value]) => mapRow.decode(value).map,
  );
  return { volumes: maps.filter(mayHoldData).map(({ name }) => name), ...omitted };
}
