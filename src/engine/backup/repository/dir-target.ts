/**
 * A directory as the target of backups. A file is written under a temporary name, synced and renamed.
 */
import { lstat, open, readdir, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { SYSTEM_NAMES } from "../../node/folder/backup.ts";
import { makeDurableFolder } from "../../node/os/make-folder.ts";
import { fileError } from "../../node/os/write-file.ts";
import { isMissing, isNoSpace, syncFolder } from "../../store/os/file-system.ts";
import { FILE_BYTES_MAX, type Range, type StoredFile, type Target } from "./target.ts";

export const DRAFT_SUFFIX = ".tmp";

const unlessMissing = (error: unknown): null => {
  if (isMissing(error)) return null;
  throw error;
};

export class DirTarget implements Target {
  readonly name: string;
  private readonly root: string;

  constructor(name: string, root: string) {
    this.name = name;
    this.root = root;
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    const names = await this.at(folder, (path) => readdir(path).catch(unlessMissing));
    for (const name of names ?? []) {
      if (SYSTEM_NAMES.includes(name)) continue;
      const path = folder + name;
      const found = await this.at(path, (file) => lstat(file).catch(unlessMissing));
      if (found?.isDirectory()) yield* this.list(`${path}/`);
      else if (found?.isFile()) yield { path, size: found.size, modifiedMs: found.mtimeMs };
    }
  }

  read(path: string, range?: Range): Promise<Uint8Array | null> {
    return this.at(path, async (name) => {
      await using file = await open(name, "r").catch(unlessMissing);
      if (file === null) return null;
      const { from, to } = range ?? { from: 0, to: (await file.stat()).size };
      const bytes = new Uint8Array(Math.min(to - from, FILE_BYTES_MAX));
      for (let at = 0; at < bytes.length; ) {
        const { bytesRead } = await file.read(bytes, at, bytes.length - at, from + at);
        if (bytesRead === 0) return bytes.subarray(0, at);
        at += bytesRead;
      }
      return bytes;
    });
  }

  write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    return this.at(path, async (name) => {
      const draft = name + DRAFT_SUFFIX;
      await makeDurableFolder(dirname(name), 0o700);
      try {
        await rm(draft, { force: true });
        await using file = await open(draft, "wx", 0o600);
        for (const part of parts) await file.writeFile(part);
        await file.sync();
        await rename(draft, name);
      } catch (error) {
        await rm(draft, { force: true });
        throw error;
      }
      await syncFolder(dirname(name));
    });
  }

  remove(path: string): Promise<void> {
    return this.at(path, async (name) => {
      await rm(name, { force: true });
      await syncFolder(dirname(name));
    });
  }

  private async at<T>(path: string, work: (name: string) => Promise<T>): Promise<T> {
    const name = join(this.root, path);
    try {
      return await work(name);
    } catch (cause) {
      if (!isNoSpace(cause)) throw fileError(name, cause);
      throw new EngineError("BACKUP_FULL", `${this.name} has no room for ${path}`, { cause });
    }
  }
}
