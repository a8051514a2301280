/**
 * Removes old backups, and the data that only they need (docs/design/backup.md). After each step,
 * every backup that still has its manifest can be restored. Space is freed before any is taken, so a
 * prune also helps a target that is full.
 */

import { EngineError } from "../../base/errors.ts";
import { forEachConcurrent } from "../../base/in-order.ts";
import { invariant } from "../../base/invariant.ts";
import { type Pack, packEntries } from "./blob-index.ts";
import type { BlobStore } from "./blobs.ts";
import { entriesOfLists } from "./lists.ts";
import { isTargetFull } from "./lock.ts";
import { blobListsOf, MANIFESTS_DIR } from "./manifest.ts";
import { DAMAGED_DIR, INDEX_PATH, PACK_PATH, packPath } from "./pack-format.ts";
import { damageOrRethrow, PRUNED_DIR, type Repository } from "./repository.ts";
import { ScratchSpace } from "./scratch.ts";

/** A pack with less than this share in use is rewritten. */
const USED_SHARE_MIN = 0.75;
/** Packs are rewritten in rounds of this many, which bounds the extra space that a prune needs. */
const ROUND_PACKS = 32;
const REMOVALS_MAX = 8;
/** Matches the temporary files that a killed command leaves in a directory. */
const DRAFT_PATH = /\/[0-9a-f]{32}\.tmp$/;
const PRUNED_PATH = /^pruned\/\d+\.[0-9a-f]{32}(?:\.tmp)?$/;

export type PrunePlan = {
  readonly repository: Repository;
  readonly blobs: BlobStore;
  readonly doomed: readonly number[];
  /** The entries of a pack that the retained backups need. */
  usedIn(pack: Pack): number[];
  /** The paths of the packs and temporary files that are entirely unused. */
  readonly unused: readonly string[];
  /** The packs to rewrite. */
  readonly sparse: readonly Pack[];
  /** About how much smaller the repository gets. */
  readonly unneededBytes: number;
};

export type PruneResult = {
  readonly freedBytes: number;
  /** The size of the removed files that a bucket keeps as old versions. */
  readonly retainedBytes: number;
};

const pathOf = ({ name }: Pack): string => packPath(name);
const sumOf = (numbers: readonly number[]): number => numbers.reduce((sum, each) => sum + each, 0);

/**
 * Plans a prune, and changes nothing. Throws BACKUP_DAMAGED unless each backup that stays is at least
 * as intact as every one that goes, and every blob that the prune must copy, or of which it removes a
 * copy, can be read.
 */
export const planPrune = (
  repository: Repository,
  blobs: BlobStore,
  doomed: readonly number[],
): Promise<PrunePlan> =>
  checkedPlan(repository, blobs, doomed).catch((error: unknown) => {
    const text = "nothing was removed, because a backup that would stay is damaged";
    throw new EngineError("BACKUP_DAMAGED", `${text}: ${damageOrRethrow(error).message}`);
  });

async function checkedPlan(
  repository: Repository,
  blobs: BlobStore,
  doomed: readonly number[],
): Promise<PrunePlan> {
  const { index, files } = blobs;
  const scratch = new ScratchSpace();
  const neededBy = async (number: number, into: Uint8Array): Promise<Uint8Array> => {
    for await (const entry of entriesOfLists(blobs, blobListsOf(await repository.manifest(number))))
      into[entry] = 1;
    return into;
  };
  const isUsed = scratch.take(index.count);
  for (const number of repository.numbers)
    if (!doomed.includes(number)) await neededBy(number, isUsed);
  const usedIn = (pack: Pack): number[] => packEntries(pack).filter((entry) => isUsed[entry] === 1);
  const usedBytesOf = (pack: Pack): number =>
    sumOf(usedIn(pack).map((entry) => index.placeAt(entry).to - index.placeAt(entry).from));
  const used = index.packs.filter((pack) => usedIn(pack).length > 0);
  const sparse = used.filter(
    (pack) => blobs.isMarked(pack) || usedBytesOf(pack) < USED_SHARE_MIN * pack.size,
  );

  // Flag the blobs to verify. One that every pruned backup needs too is exempt: its damage is no reason
  // to keep them.
  const [isDoubtful, flags] = [scratch.take(index.count), scratch.take(index.count)];
  for (const number of doomed) {
    const needed = await neededBy(number, flags.fill(0)).catch(
      (error: unknown) => void damageOrRethrow(error),
    );
    for (const [entry, isNeeded] of needed?.entries() ?? [])
      if (isNeeded === 0) isDoubtful[entry] = 1;
  }
  for (const { first, count } of sparse) isDoubtful.fill(1, first, first + count);
  // Verify a used blob before its unused duplicate is removed, which may be the only intact copy.
  for (const [entry, isNeeded] of isUsed.entries())
    if (isNeeded === 0) isDoubtful[index.find(index.idAt(entry))] = 1;
  function* doubtful(): Generator<number> {
    for (const pack of used) yield* usedIn(pack).filter((entry) => isDoubtful[entry] === 1);
  }
  await blobs.check(doubtful());

  const usedPaths = new Set(used.map(pathOf));
  const unused = [...files.keys()].filter(
    (path) => DRAFT_PATH.test(path) || (PACK_PATH.test(path) && !usedPaths.has(path)),
  );
  const unneededBytes = sumOf([
    ...doomed.map((number) => repository.manifestBytes.get(number) ?? 0),
    ...unused.map((path) => files.get(path) ?? 0),
    ...sparse.map((pack) => pack.size - usedBytesOf(pack)),
  ]);
  return { repository, blobs, doomed, usedIn, unused, sparse, unneededBytes };
}

/** Carries out a plan. If it fails, the error names the backups that were already removed. */
export async function prune(
  plan: PrunePlan,
  logLine: (text: string) => void,
): Promise<PruneResult> {
  const gone: number[] = [];
  try {
    return await carryOut(plan, gone, logLine);
  } catch (cause) {
    if (!(cause instanceof EngineError) || gone.length === 0) throw cause;
    const text = `the prune failed after it had removed the backups ${gone.join(", ")}`;
    throw new EngineError(cause.code, `${text}: ${cause.message}`, { cause });
  }
}

async function carryOut(
  { repository, blobs, doomed, usedIn, unused, sparse }: PrunePlan,
  gone: number[],
  logLine: (text: string) => void,
): Promise<PruneResult> {
  const { target, lock, numbers } = repository;
  invariant(lock?.purpose === "prune", "a prune holds the lock to prune");
  const kept = numbers.filter((number) => !doomed.includes(number));
  invariant(kept.at(-1) === numbers.at(-1), "the newest backup stays, so no number is used twice");
  const { index, files } = blobs;
  const outdated = [...files.keys()].filter(
    (path) =>
      INDEX_PATH.test(path) || (path.startsWith(DAMAGED_DIR) && /\/[0-9a-f]{32}$/.test(path)),
  );
  const packs = new Map(index.packs.map((pack) => [pathOf(pack), pack]));
  const removed = new Set<string>();
  const bytes = { freed: 0, retained: 0 };
  const remove = async (path: string, size = files.get(path) ?? 0): Promise<void> => {
    const pack = packs.get(path);
    for (const entry of pack === undefined ? [] : usedIn(pack)) {
      const home = index.placeAt(index.find(index.idAt(entry))).pack;
      invariant(
        home !== pack && blobs.isStored(home),
        "a needed blob has a stored copy before its pack is removed",
      );
    }
    await lock.confirm();
    const outcome = await target.remove(path, () => lock.confirm());
    bytes[outcome] += size;
    removed.add(path);
  };

  await lock.renew();
  // Writes a backup's "pruned" marker. Returns false if the target is too full even for an empty file.
  const mark = (number: number): Promise<boolean> =>
    target.write(repository.prunedPath(number), []).then(
      () => true,
      (error: unknown) => (isTargetFull(error) ? false : Promise.reject(error)),
    );
  for (const number of doomed) {
    if (kept.some((each) => each < number)) await mark(number);
    await remove(MANIFESTS_DIR + number, repository.manifestBytes.get(number));
    gone.push(number);
  }
  await forEachConcurrent(unused, REMOVALS_MAX, remove);
  // Each gap in the backups' numbers needs only one "pruned" marker, for its highest number.
  const gaps = kept.slice(1).flatMap((number) => (kept.includes(number - 1) ? [] : [number - 1]));
  const marks = new Set(await Array.fromAsync(target.list(PRUNED_DIR), ({ path }) => path));
  for (const number of gaps)
    if (marks.delete(repository.prunedPath(number))) continue;
    else if (!(await mark(number)))
      logLine(
        `${target.name} is too full to mark backup ${number} as pruned: verify reports it as missing until the next prune`,
      );
    else if (!doomed.includes(number))
      logLine(`warning: backup ${number} was missing, and now counts as pruned`);
  for (const path of marks) if (PRUNED_PATH.test(path)) await remove(path);

  try {
    for (const left = [...sparse]; left.length > 0;) {
      const round = left.splice(0, ROUND_PACKS);
      await blobs.copy(round.flatMap(usedIn));
      await blobs.store();
      await forEachConcurrent(round.map(pathOf), REMOVALS_MAX, remove);
    }
    await blobs.writeIndex(index.packs.filter((pack) => !removed.has(pathOf(pack))));
    await forEachConcurrent(outdated, REMOVALS_MAX, remove);
  } catch (error) {
    await blobs.abandon();
    if (!isTargetFull(error)) throw error;
    logLine(`${target.name} is still too full to rewrite the packs that are partly used`);
  }
  return {
    freedBytes: Math.max(0, bytes.freed - blobs.writtenBytes),
    retainedBytes: bytes.retained,
  };
}
