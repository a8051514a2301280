/**
 * Reads and changes plain files in a node's directory. Each of the three changes of base/effects.ts
 * is durable when it returns. An append first truncates the file to its start offset, which drops a
 * tail torn by a crash. A replacement is atomic. Paths are relative to the directory; one that
 * leaves it or enters a store is rejected.
 */
import { closeSync, fstatSync, openSync, readSync, statSync } from "node:fs";
import { type FileHandle, mkdir, open, rename, unlink } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import type { FileChange } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant, unreachable } from "../../base/invariant.ts";
import { isFileMissing, isNoSpace, syncFolder } from "../../store/os/file-system.ts";

/** Names in the node's directory that a core may not use as plain files. */
const RESERVED = new Set(["store", "log", "small", "accepts.0", "accepts.1", "identity"]);
const FILE_MODE = 0o600;

/** The system calls that can fail. Tests replace them. */
export type FileCalls = {
  open(path: string, flags: string, mode: number): Promise<FileHandle>;
  write(file: FileHandle, bytes: Uint8Array, at: number): Promise<void>;
  truncate(file: FileHandle, length: number): Promise<void>;
  /** Syncs the data and the metadata needed to read it back. */
  datasync(file: FileHandle): Promise<void>;
  sync(file: FileHandle): Promise<void>;
  syncFolder(path: string): Promise<void>;
  rename(from: string, to: string): Promise<void>;
};

export const fileCalls: FileCalls = {
  open,
  async write(file, bytes, at) {
    for (let done = 0; done < bytes.length;)
      done += (await file.write(bytes, done, bytes.length - done, at + done)).bytesWritten;
  },
  truncate: (file, length) => file.truncate(length),
  datasync: (file) => file.datasync(),
  sync: (file) => file.sync(),
  syncFolder,
  rename,
};

/** The absolute path of a core's file. */
export function confinedPath(dir: string, file: string): string {
  const parts = file.split("/");
  const plain = parts.every(
    (part) => part !== "" && part !== "." && part !== ".." && !part.includes("\0"),
  );
  invariant(
    plain && !RESERVED.has(parts[0] as string),
    `a file's path stays inside the node's folder and outside its stores, unlike ${JSON.stringify(file)}`,
  );
  return join(dir, file);
}

/** Applies a file change durably. On a full disk it is undone with STORE_FULL. Other system errors are thrown. */
export async function changeFile(dir: string, change: FileChange, calls: FileCalls): Promise<void> {
  try {
    switch (change.change) {
      case "append":
        return await append(dir, change.file, change.at, change.bytes, calls);
      case "replace":
        return await replace(dir, change.file, change.bytes, calls);
      case "rename":
        await calls.rename(confinedPath(dir, change.file), confinedPath(dir, change.to));
        return await syncFolders(dir, [change.file, change.to], calls);
      default:
        return unreachable(change);
    }
  } catch (error) {
    if (isNoSpace(error))
      throw new EngineError(
        "STORE_FULL",
        `${join(dir, change.file)}: no room for ${change.change}`,
        { cause: error },
      );
    throw error;
  }
}

async function append(
  dir: string,
  name: string,
  at: number,
  bytes: Uint8Array,
  calls: FileCalls,
): Promise<void> {
  const path = confinedPath(dir, name);
  const file = await openForAppend(dir, path, calls);
  try {
    const { size } = await file.stat();
    if (size < at)
      throw new EngineError("STORE_TRUNCATED", `${path}: ${size} bytes, an append starts at ${at}`);
    if (size > at) await calls.truncate(file, at);
    // sync the directory entry first: the file's creator may have crashed before doing so, and this
    // is skipped once the file has data
    if (size === 0) await syncFolders(dir, [name], calls);
    try {
      await calls.write(file, bytes, at);
      await calls.datasync(file); // some file systems only allocate space here
    } catch (error) {
      if (isNoSpace(error)) await calls.truncate(file, at);
      throw error;
    }
  } finally {
    await file.close();
  }
}

async function openForAppend(dir: string, path: string, calls: FileCalls): Promise<FileHandle> {
  try {
    return await calls.open(path, "r+", FILE_MODE);
  } catch (error) {
    if (!isFileMissing(error)) throw error;
    await makeFolder(dir, path, calls);
    return await calls.open(path, "wx+", FILE_MODE);
  }
}

async function replace(
  dir: string,
  name: string,
  bytes: Uint8Array,
  calls: FileCalls,
): Promise<void> {
  const path = confinedPath(dir, name);
  const temp = join(dirname(path), `.${basename(path)}.tmp`);
  await makeFolder(dir, path, calls);
  const file = await calls.open(temp, "w", FILE_MODE);
  try {
    await calls.write(file, bytes, 0);
    await calls.sync(file);
  } catch (error) {
    if (isNoSpace(error)) await unlink(temp);
    throw error;
  } finally {
    await file.close();
  }
  await calls.rename(temp, path);
  await syncFolders(dir, [name], calls);
}

/** Creates a file's directory and syncs each directory up to the node's. */
async function makeFolder(dir: string, path: string, calls: FileCalls): Promise<void> {
  const made = await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  if (made === undefined) return;
  for (let folder = dirname(path); folder.length >= dir.length; folder = dirname(folder))
    await calls.syncFolder(folder);
}

async function syncFolders(dir: string, files: readonly string[], calls: FileCalls): Promise<void> {
  for (const folder of new Set(files.map((file) => dirname(join(dir, file)))))
    await calls.syncFolder(folder);
}

export function fileSize(dir: string, file: string): number | null {
  return statSync(confinedPath(dir, file), { throwIfNoEntry: false })?.size ?? null;
}

/** Reads bytes `[from, to)`, clipped to the end of the file. Null if the file does not exist. */
export function fileRead(dir: string, file: string, from: number, to: number): Uint8Array | null {
  const path = confinedPath(dir, file);
  let fd: number;
  try {
    fd = openSync(path, "r");
  } catch (error) {
    if (isFileMissing(error)) return null;
    throw error;
  }
  try {
    const bytes = new Uint8Array(Math.max(0, Math.min(to, fstatSync(fd).size) - from));
    let done = 0;
    while (done < bytes.length) {
      const count = readSync(fd, bytes, done, bytes.length - done, from + done);
      // Another process truncated the file after we read its size.
      if (count === 0) return bytes.slice(0, done);
      done += count;
    }
    return bytes;
  } finally {
    closeSync(fd);
  }
}
