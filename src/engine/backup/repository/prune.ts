/**
 * Removes old backups, and the data that only they need (docs/design/backup.md). After each step,
 * every backup that still has its manifest can be restored. Space is freed before any is taken, so a
 * prune also helps a target that is full.
 */
import { EngineError } from "../../base/errors.ts";
import { inLanes } from "../../base/in-order.ts";
import { invariant } from "../../base/invariant.ts";
import { entriesOf, type Pack } from "./blob-index.ts";
import type { Blobs } from "./blobs.ts";
import { entriesIn } from "./lists.ts";
import { listsOf } from "./manifest.ts";
import { DAMAGED, INDEX_PATH, PACK_PATH, packPath } from "./pack-format.ts";
import { BACKUPS, damageIn, type Repository } from "./repository.ts";

/** A pack with less than this share in use is rewritten. */
const USED_SHARE_MIN = 0.75;
/** Packs are rewritten in rounds of this many, which bounds the room that it takes. */
const ROUND_PACKS = 32;
const REMOVALS_MAX = 8;
/** What a killed command leaves in a directory. */
const DRAFT_PATH = /\/[0-9a-f]{32}\.tmp$/;

/**
 * The entries that the backups which stay need. Throws BACKUP_DAMAGED unless each of those is at least
 * as intact as every one that goes. For that it reads their blobs, except those that all of the latter
 * need too.
 */
async function checkedEntries(
  repository: Repository,
  blobs: Blobs,
  doomed: readonly number[],
): Promise<Uint8Array> {
  const { index } = blobs;
  const neededBy = async (
    number: number,
    into = new Uint8Array(index.count),
  ): Promise<Uint8Array> => {
    for await (const entry of entriesIn(blobs, listsOf(await repository.manifest(number))))
      into[entry] = 1;
    return into;
  };
  const isUsed = new Uint8Array(index.count);
  for (const number of repository.numbers)
    if (!doomed.includes(number)) await neededBy(number, isUsed);
  const isCommon = new Uint8Array(index.count).fill(1);
  for (const number of doomed) {
    const needed = await neededBy(number).catch((error: unknown) => void damageIn(error));
    for (const [entry, isNeeded] of needed?.entries() ?? [])
      if (isNeeded === 0) isCommon[entry] = 0;
  }
  function* doubtful(): Generator<number> {
    for (const pack of index.packs)
      yield* entriesOf(pack).filter(
        (entry) => isUsed[entry] === 1 && (isCommon[entry] === 0 || blobs.isMarked(pack)),
      );
  }
  await blobs.check(doubtful());
  return isUsed;
}

/** Returns the bytes freed. Throws BACKUP_DAMAGED, with nothing removed, if a backup that stays is found damaged. */
export async function prune(
  repository: Repository,
  doomed: readonly number[],
  note: (text: string) => void,
): Promise<number> {
  const { target, lock } = repository;
  invariant(lock?.purpose === "prune", "a prune holds the lock to prune");
  const blobs = await repository.openBlobs();
  const { index, files } = blobs;
  const oldPaths = [...files.keys()];
  const isUsed = await checkedEntries(repository, blobs, doomed).catch((error: unknown) => {
    const text = "nothing was removed, because a backup that would stay is damaged";
    throw new EngineError("BACKUP_DAMAGED", `${text}: ${damageIn(error).message}`);
  });
  let freedBytes = 0;
  const removed = new Set<string>();
  const packs = new Map(index.packs.map((pack) => [packPath(pack.name), pack]));
  const remove = async (path: string): Promise<void> => {
    const pack = packs.get(path);
    for (const entry of pack === undefined ? [] : usedIn(pack)) {
      const home = index.placeAt(index.find(index.idAt(entry))).pack;
      invariant(
        home !== pack && blobs.isStored(home),
        "a needed blob has a stored copy before its pack is removed",
      );
    }
    await lock.confirm();
    await target.remove(path);
    removed.add(path);
    freedBytes += files.get(path) ?? 0;
  };
  const usedIn = (pack: Pack): number[] => entriesOf(pack).filter((entry) => isUsed[entry] === 1);
  const usedBytesOf = (pack: Pack): number =>
    usedIn(pack).reduce(
      (sum, entry) => sum + index.placeAt(entry).to - index.placeAt(entry).from,
      0,
    );
  const pathOf = ({ name }: Pack): string => packPath(name);

  await lock.renew();
  for (const number of doomed) await remove(BACKUPS + number);
  const used = index.packs.filter((pack) => usedIn(pack).length > 0);
  const usedPaths = new Set(used.map(pathOf));
  const isUnused = (path: string): boolean =>
    DRAFT_PATH.test(path) || (PACK_PATH.test(path) && !usedPaths.has(path));
  await inLanes(oldPaths.filter(isUnused), REMOVALS_MAX, remove);

  const sparse = new Set(
    used.filter((pack) => blobs.isMarked(pack) || usedBytesOf(pack) < USED_SHARE_MIN * pack.size),
  );
  try {
    for (const left = [...sparse]; left.length > 0; ) {
      const round = left.splice(0, ROUND_PACKS);
      await blobs.copy(round.flatMap(usedIn));
      await blobs.store();
      await inLanes(round.map(pathOf), REMOVALS_MAX, remove);
    }
    await blobs.writeIndex(index.packs.filter((pack) => !removed.has(pathOf(pack))));
    const isOutdated = (path: string): boolean =>
      INDEX_PATH.test(path) || (path.startsWith(DAMAGED) && /\/[0-9a-f]{32}$/.test(path));
    await inLanes(oldPaths.filter(isOutdated), REMOVALS_MAX, remove);
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "BACKUP_FULL") throw error;
    await blobs.abandon();
    note(`${target.name} is still too full to rewrite the packs that are partly used`);
  }
  return Math.max(0, freedBytes - blobs.writtenBytes);
}
