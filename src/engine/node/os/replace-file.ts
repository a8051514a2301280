/**
 * Replaces a small file atomically: write a temporary file, fsync, rename, fsync the directory. A
 * reader sees the old or the new contents, even after a power cut.
 */
import type { Stats } from "node:fs";
import { type FileHandle, open, rename, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { isNoSpace } from "../../store/lmdb-file.ts";

/**
 * Owner and readers become those of `old`, where it is given. Throws STORE_FULL or STORE_SYNC_FAILED, naming the file; what else
 * may be wrong, such as a folder that is lost, as it comes.
 */
export async function replaceFile(
  path: string,
  bytes: string | Uint8Array,
  mode: number,
  old: Stats | null = null,
): Promise<void> {
  try {
    await replaced(path, bytes, mode, old);
  } catch (cause) {
    if (isNoSpace(cause))
      throw new EngineError("STORE_FULL", `${path}: no room for ${bytes.length} bytes`, { cause });
    if (cause instanceof Error && "code" in cause && cause.code === "EIO")
      throw new EngineError("STORE_SYNC_FAILED", `${path}: ${cause.message}`, { cause });
    throw cause;
  }
}

/** A file that people have a hand in: who may read it stays as it is, also where another user writes than the one it belongs to. */
export const rewriteFile = async (path: string, text: string): Promise<void> =>
  replaceFile(path, text, 0o600, await stat(path));

async function replaced(
  path: string,
  bytes: string | Uint8Array,
  mode: number,
  old: Stats | null,
): Promise<void> {
  const temp = join(dirname(path), `.${basename(path)}.tmp`);
  const file = await open(temp, "w", mode);
  try {
    await file.writeFile(bytes);
    if (old !== null) await takeAfter(file, old);
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(temp, path);
  const folder = await open(dirname(path), "r");
  try {
    await folder.sync();
  } finally {
    await folder.close();
  }
}

/** Where this user may not give it to that owner or group, it stays his own, and nobody else's to read. */
async function takeAfter(file: FileHandle, { uid, gid, mode }: Stats): Promise<void> {
  try {
    await file.chown(uid, gid);
  } catch (cause) {
    if (cause instanceof Error && "code" in cause && cause.code === "EPERM") return;
    throw cause;
  }
  await file.chmod(mode & 0o777);
}
