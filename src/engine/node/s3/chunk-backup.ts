/**
 * Copies a node's chunk files into a backup. It runs after the databases are copied: a chunk is
 * sealed before any row names it, and sealed files never change, so the copy has every file that
 * its rows name, unless that object was deleted and collected meanwhile.
 */
import { existsSync, fstatSync } from "node:fs";
import { mkdir, open, readdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { CHUNKS_FOLDER, SEALED_FOLDER } from "../../s3/chunks/chunks.ts";
import { isMissing, isNoSpace, syncFolder } from "../../store/os/file-system.ts";
import { openAsOwner } from "../../store/os/owner.ts";

/** Returns the number of files. Throws STORE_FULL. */
export async function copyChunkFiles(
  dir: string,
  to: string,
  progress: (count: number) => void,
): Promise<number> {
  const sealed = join(CHUNKS_FOLDER, SEALED_FOLDER);
  const [from, into] = [join(dir, sealed), join(to, sealed)];
  let count = 0;
  try {
    const shards = await namesIn(from);
    for (const shard of shards) {
      await mkdir(join(into, shard), { recursive: true, mode: 0o700 });
      for (const name of await namesIn(join(from, shard))) {
        if (await copyIfThere(dir, join(from, shard, name), join(into, shard, name)))
          progress(++count);
      }
      await syncFolder(join(into, shard));
    }
    if (shards.length > 0) for (const folder of [into, dirname(into)]) await syncFolder(folder);
  } catch (cause) {
    throw new EngineError(isNoSpace(cause) ? "STORE_FULL" : "FAILED", `${into}: ${cause}`, {
      cause,
    });
  }
  return count;
}

const namesIn = (folder: string): Promise<string[]> =>
  readdir(folder).catch((error: unknown) => (isMissing(error) ? [] : Promise.reject(error)));

async function copyIfThere(dir: string, from: string, to: string): Promise<boolean> {
  try {
    using source = openAsOwner(dir, from);
    await using copy = await open(to, "w", fstatSync(source.fd).mode & 0o666);
    await Bun.write(Bun.file(copy.fd), Bun.file(source.fd));
    await copy.sync();
    return true;
  } catch (error) {
    if (isMissing(error) && !existsSync(from)) return false;
    throw error;
  }
}
