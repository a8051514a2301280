/**
 * Copies a node's chunk files into a backup. It runs after the databases are copied: a chunk is
 * sealed before any row names it, and sealed files never change, so the copy has every file that
 * its rows name, unless that object was deleted and collected meanwhile.
 */
import { constants } from "node:fs";
import { copyFile, mkdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { namesIn, SEALED_FOLDER, syncPath } from "./chunk-files.ts";

/** Returns the number of files. Throws STORE_FULL. */
export async function copyChunkFiles(
  dir: string,
  to: string,
  progress: (count: number) => void,
): Promise<number> {
  const [from, into] = [join(dir, SEALED_FOLDER), join(to, SEALED_FOLDER)];
  const shards = namesIn(from);
  let count = 0;
  try {
    for (const shard of shards) {
      await mkdir(join(into, shard), { recursive: true, mode: 0o700 });
      for (const name of namesIn(join(from, shard))) {
        if (await copyIfThere(join(from, shard, name), join(into, shard, name))) progress(++count);
      }
      await syncPath(join(into, shard));
    }
    if (shards.length > 0) for (const folder of [into, dirname(into)]) await syncPath(folder);
  } catch (cause) {
    const isFull = (cause as { code?: unknown }).code === "ENOSPC";
    throw new EngineError(isFull ? "STORE_FULL" : "FAILED", `${into}: ${cause}`, { cause });
  }
  return count;
}

async function copyIfThere(from: string, to: string): Promise<boolean> {
  try {
    await copyFile(from, to, constants.COPYFILE_FICLONE);
  } catch (error) {
    if ((error as { code?: unknown }).code === "ENOENT") return false;
    throw error;
  }
  await syncPath(to);
  return true;
}
