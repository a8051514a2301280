/**
 * Replaces a small file atomically: write a temporary file, fsync, rename, fsync the directory. A
 * reader sees the old or the new contents, even after a power cut.
 */
import { constants, type Stats } from "node:fs";
import { type FileHandle, open, rename, rm, stat, writeFile } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../base/errors.ts";
import { errnoOf, isNoSpace, syncFolder } from "../store/os/file-system.ts";

type Ownership = Pick<Stats, "uid" | "gid" | "mode">;

/**
 * Replaces a file atomically and durably, with the owner and permissions of `old` if given. Throws
 * STORE_FULL or STORE_SYNC_FAILED, naming the file. Other errors, such as a missing directory, pass
 * through.
 */
export async function replaceFile(
  path: string,
  bytes: string | Uint8Array,
  mode: number,
  old: Ownership | null = null,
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

/**
 * Replaces a hand-edited file and keeps its owner and permissions, even when another user writes
 * it.
 */
export const rewriteFile = async (path: string, text: string): Promise<void> =>
  replaceFile(path, text, 0o600, await stat(path));

/** Fails as `replaceFile` would with that many bytes, as far as a trial beside the file can tell. */
export async function checkReplaceable(path: string, bytes: number): Promise<void> {
  const temp = temporaryNameOf(path);
  await rm(temp, { force: true });
  try {
    await writeFile(temp, new Uint8Array(bytes), { flag: "wx", mode: 0o600 });
  } finally {
    await rm(temp, { force: true });
  }
}

const temporaryNameOf = (path: string): string => join(dirname(path), `.${basename(path)}.tmp`);

async function replaced(
  path: string,
  bytes: string | Uint8Array,
  mode: number,
  old: Ownership | null,
): Promise<void> {
  const temp = temporaryNameOf(path);
  // Root may write in another user's directory, where this name could be a link to any file.
  const { O_WRONLY, O_CREAT, O_TRUNC, O_NOFOLLOW } = constants;
  const file = await open(temp, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW, mode);
  try {
    await file.writeFile(bytes);
    if (old !== null) await takeAfter(file, old);
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(temp, path);
  await syncFolder(dirname(path));
}

/** Copies the old file's owner and mode. If that is not permitted, the file stays private to this user. */
async function takeAfter(file: FileHandle, { uid, gid, mode }: Ownership): Promise<void> {
  try {
    await file.chown(uid, gid);
  } catch (cause) {
    if (errnoOf(cause) === "EPERM") return;
    throw cause;
  }
  await file.chmod(mode & 0o777);
}
