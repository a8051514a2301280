/**
 * Removes old backups, and the data that only they need (docs/design/backup.md). After each step,
 * every backup that still has its manifest can be restored. Space is freed before any is taken, so a
 * prune also helps a target that is full.
 */
import { EngineError } from "../../../engine/base/errors.ts";
import { inLanes } from "../in-order.ts";
import { entriesOf, type Pack } from "./blob-index.ts";
import { INDEX_PATH, PACK_PATH, packPath } from "./blobs.ts";
import { entriesIn } from "./lists.ts";
import { listsOf } from "./manifest.ts";
import { BACKUPS, damageIn, type Repository } from "./repository.ts";

/** A pack with less than this share in use is rewritten. */
const USED_SHARE_MIN = 0.75;
/** Packs are rewritten in rounds of this many, which bounds the room that it takes. */
const ROUND_PACKS = 32;
const REMOVALS_MAX = 8;
/** What a killed command leaves in a directory. */
const DRAFT_PATH = /\/[0-9a-f]{32}\.tmp$/;

/** Returns the bytes freed. Throws BACKUP_DAMAGED, with nothing removed, if a backup that stays is incomplete. */
export async function prune(repository: Repository, doomed: readonly number[]): Promise<number> {
  const { target, lock, numbers } = repository;
  const blobs = await repository.openBlobs();
  const { index, files } = blobs;
  const isUsed = new Uint8Array(index.count);
  for (const number of numbers.filter((each) => !doomed.includes(each)))
    try {
      for await (const entry of entriesIn(blobs, listsOf(await repository.manifest(number))))
        isUsed[entry] = 1;
    } catch (error) {
      const text = `nothing was removed, because backup ${number} would stay and is damaged`;
      throw new EngineError("BACKUP_DAMAGED", `${text}: ${damageIn(error).message}`);
    }
  let freedBytes = 0;
  const remove = async (path: string): Promise<void> => {
    await lock?.confirm();
    await target.remove(path);
    freedBytes += files.get(path) ?? 0;
  };
  const usedIn = (pack: Pack): number[] => entriesOf(pack).filter((entry) => isUsed[entry] === 1);
  const usedBytesOf = (pack: Pack): number =>
    usedIn(pack).reduce(
      (sum, entry) => sum + index.placeAt(entry).to - index.placeAt(entry).from,
      0,
    );
  const pathOf = ({ name }: Pack): string => packPath(name);

  await lock?.renew();
  for (const number of doomed) await remove(BACKUPS + number);
  const used = index.packs.filter((pack) => usedIn(pack).length > 0);
  const usedPaths = new Set(used.map(pathOf));
  const isUnused = (path: string): boolean =>
    DRAFT_PATH.test(path) || (PACK_PATH.test(path) && !usedPaths.has(path));
  await inLanes([...files.keys()].filter(isUnused), REMOVALS_MAX, remove);

  const oldCount = index.packs.length;
  const sparse = new Set(used.filter((pack) => usedBytesOf(pack) < USED_SHARE_MIN * pack.size));
  const indexPaths = [...files.keys()].filter((path) => INDEX_PATH.test(path));
  for (const left = [...sparse]; left.length > 0; ) {
    const round = left.splice(0, ROUND_PACKS);
    await blobs.copy(round.flatMap(usedIn));
    await blobs.flush();
    await inLanes(round.map(pathOf), REMOVALS_MAX, remove);
  }
  const isListedRight =
    used.length === oldCount && sparse.size + blobs.lost.size + blobs.damaged.length === 0;
  if (!isListedRight || doomed.length > 0) {
    await blobs.writeIndex(used.filter((pack) => !sparse.has(pack)));
    await inLanes(indexPaths, REMOVALS_MAX, remove);
  }
  return Math.max(0, freedBytes - blobs.writtenBytes);
}
