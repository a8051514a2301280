/**
 * Finds the log that a restore of an older backup goes on with (docs/reference/backup-rules.md). What
 * a later backup has was signed, so leaving it out would fork the log.
 */
import { equalBytes } from "../../base/bytes.ts";
import { BUNDLE_WIDTH } from "../../log/format/entry.ts";
import type { PublishedLog } from "../published-log.ts";
import type { BlobStore } from "../repository/blobs.ts";
import { readBlobList } from "../repository/lists.ts";
import type { Manifest } from "../repository/manifest.ts";
import { damageOrRethrow, type OpenBackup, type Repository } from "../repository/repository.ts";

type SavedLog = Manifest["log"];
export type BackupList = Pick<Repository, "numbers" | "manifest">;

export type NewestLog = {
  /** The number of the backup that has `log`. */
  readonly number: number;
  readonly log: SavedLog;
  /** The largest size of this log in a later backup that cannot be used, or 0. */
  readonly unusableSize: number;
};

/** Picks the newest backup whose log is intact, extends that of `backup` and agrees with the published copy. */
export async function findNewestLog(
  backup: OpenBackup,
  repository: BackupList,
  published: PublishedLog | undefined,
  logLine: (text: string) => void,
): Promise<NewestLog> {
  const own = backup.manifest.log;
  let unusableSize = 0;
  for (const number of repository.numbers.filter((each) => each > backup.number).toReversed()) {
    const skip = (why: string): void =>
      logLine(`warning: the log of backup ${number} is not used: ${why}`);
    try {
      const { log } = await repository.manifest(number);
      if (log.origin !== own.origin || log.key !== own.key) {
        skip(`it is another log, ${log.origin}`);
        continue;
      }
      if (log.size <= own.size) continue;
      const why = await findConflict(backup, log, published).catch(
        (error: unknown) => damageOrRethrow(error).message,
      );
      if (why === null)
        return { number, log: { ...log, seed: own.seed ?? log.seed }, unusableSize };
      skip(why);
      unusableSize = Math.max(unusableSize, log.size);
    } catch (error) {
      skip(damageOrRethrow(error).message);
    }
  }
  return { number: backup.number, log: own, unusableSize };
}

/** Reads what `newer` adds to the backup's log, and says which history it contradicts. Throws BACKUP_DAMAGED. */
async function findConflict(
  { blobs, manifest: { log: own }, number }: OpenBackup,
  newer: SavedLog,
  published: PublishedLog | undefined,
): Promise<string | null> {
  const forked = `it has another history than backup ${number}`;
  const fullCount = Math.floor(own.size / BUNDLE_WIDTH);
  if (!(await shareFullBundles(blobs, [own, newer], fullCount))) return forked;
  const [partial] = await Array.fromAsync(blobs.read(readBlobList(blobs, own.list, fullCount)));
  let n = fullCount;
  for await (const bundle of blobs.read(readBlobList(blobs, newer.list, fullCount))) {
    if (n === fullCount && partial !== undefined && !startAlike(partial, bundle)) return forked;
    const isPublished = published !== undefined && n * BUNDLE_WIDTH < published.head.size;
    if (isPublished && !startAlike(await published.bundle(n), bundle))
      return "it has another history than the published copy";
    n++;
  }
  return null;
}

/** Compares the first `count` bundles by their IDs, which are made from their hashes in the tree. */
async function shareFullBundles(
  blobs: BlobStore,
  [own, newer]: readonly [SavedLog, SavedLog],
  count: number,
): Promise<boolean> {
  const ownIds = readBlobList(blobs, own.list);
  const newerIds = readBlobList(blobs, newer.list);
  for (let n = 0; n < count; n++)
    if ((await ownIds.next()).value !== (await newerIds.next()).value) return false;
  return true;
}

/** Whether the shorter of two bundles is the start of the other. */
const startAlike = (a: Uint8Array, b: Uint8Array): boolean =>
  equalBytes(a.subarray(0, b.length), b.subarray(0, a.length));
