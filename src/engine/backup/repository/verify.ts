/**
 * Reads every file of a repository, and checks that each backup has all its blobs. A damaged pack
 * is marked, so that later backups do not rely on it.
 */

import { freeBuffer } from "../../base/bytes.ts";
import { mapInOrder } from "../../base/in-order.ts";
import type { FileRange } from "../../client/target/target.ts";
import type { BackupProgress } from "../progress.ts";
import { packEntries } from "./blob-index.ts";
import { entriesOfLists } from "./lists.ts";
import { blobListsOf, MANIFESTS_DIR } from "./manifest.ts";
import { DAMAGED_DIR, PACK_PATH, packPath, readPackTable } from "./pack-format.ts";
import { damageOrRethrow, PRUNED_DIR, type Repository } from "./repository.ts";
import { ScratchSpace } from "./scratch.ts";

const READS_MAX = 2;

export type RepositoryReport = {
  /** The number of files read. */
  readonly files: number;
  readonly bytes: number;
  /** One sentence for each file that is damaged or missing. */
  readonly faults: readonly string[];
  readonly intact: readonly number[];
  /** The backups that cannot be restored. */
  readonly damaged: readonly number[];
};

export async function verifyRepository(
  repository: Repository,
  progress: BackupProgress,
): Promise<RepositoryReport> {
  const { target, keys, numbers } = repository;
  const blobs = await repository.openBlobs();
  const { index } = blobs;
  const faults = new Set(blobs.damaged.map((path) => `${target.name}: ${path} is damaged`));
  const packs = new Map(index.packs.map((pack) => [packPath(pack.name), pack]));
  const isBad = new ScratchSpace().take(index.count);
  let bytes = 0;
  const paths = [...blobs.files.keys()].filter((path) => PACK_PATH.test(path));
  const advance = progress(
    "read",
    paths.reduce((sum, path) => sum + (blobs.files.get(path) ?? 0), 0),
  );
  const read = async (path: string) => {
    const size = blobs.files.get(path) ?? 0;
    return { path, file: await target.read(path, size === 0 ? undefined : { from: 0, to: size }) };
  };
  for await (const { path, file } of mapInOrder(paths, READS_MAX, read)) {
    const pack = packs.get(path);
    const source = {
      read: async (_: string, range?: FileRange) => file?.subarray(range?.from, range?.to) ?? null,
    };
    let isIntact =
      pack !== undefined &&
      (await readPackTable(source, keys, { path, size: file?.length ?? 0 })) !== null;
    for (const entry of pack === undefined ? [] : packEntries(pack)) {
      const { from, to } = index.placeAt(entry);
      const data = file && keys.open(index.idAt(entry), file.subarray(from, to));
      if (data === null) {
        isBad[entry] = 1;
        isIntact = false;
      } else freeBuffer(data);
    }
    if (!isIntact)
      faults.add(`${target.name}: ${path} is ${file === null ? "missing" : "damaged"}`);
    // Updating the damage marker may fail, since the target may be read-only.
    if (pack !== undefined && isIntact === blobs.isMarked(pack))
      await (isIntact
        ? target.remove(DAMAGED_DIR + pack.name)
        : target.write(DAMAGED_DIR + pack.name, [])
      ).catch(() => {});
    bytes += file?.length ?? 0;
    advance(file?.length ?? 0);
    if (file !== null) freeBuffer(file);
  }
  const damaged = new Set<number>();
  const marks = await Array.fromAsync(target.list(PRUNED_DIR), ({ path }) => path);
  for (const [at, number] of numbers.entries()) {
    const isAfterGap = at > 0 && numbers[at - 1] !== number - 1;
    if (isAfterGap && !marks.includes(repository.prunedPath(number - 1)))
      faults.add(`${target.name}: ${MANIFESTS_DIR}${number - 1} is missing`);
    try {
      for await (const entry of entriesOfLists(
        blobs,
        blobListsOf(await repository.manifest(number)),
      ))
        if (isBad[entry] === 1) damaged.add(number);
    } catch (error) {
      faults.add(damageOrRethrow(error).message);
      damaged.add(number);
    }
  }
  // Confirm the lock before reporting damage: if it expired, a prune may have removed the missing
  // files.
  if (faults.size > 0) await repository.lock?.confirm();
  return {
    files: 1 + blobs.files.size + numbers.length,
    bytes,
    faults: [...faults],
    intact: numbers.filter((number) => !damaged.has(number)),
    damaged: [...damaged],
  };
}
