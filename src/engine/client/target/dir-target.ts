/**
 * A directory as a target. A file is written under a temporary name, synced and renamed.
 */
import { lstat, mkdir, open, readdir, rename, rm } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { shellQuote } from "../../base/text.ts";
import { lockFile } from "../../os/lock.ts";
import { FS_METADATA_NAMES } from "../../os/make-folder.ts";
import { fileError } from "../../os/write-file.ts";
import { errnoOf, isFileMissing, isNoSpace } from "../../store/os/file-system.ts";
import type { FileSystem } from "./file-system.ts";
import type {
  FileRange,
  StorageTarget,
  StoredFile,
  TargetOptions,
  TargetProfile,
} from "./target.ts";

const REAL_FILES: FileSystem = { lstat, mkdir, open, readdir, rename, rm };
/** The errors that some network and FUSE file systems return when a folder is synced. */
const CANNOT_SYNC: readonly unknown[] = ["EINVAL", "ENOTSUP", "EOPNOTSUPP", "ENOSYS"];

const unlessMissing = (error: unknown): null => {
  if (isFileMissing(error)) return null;
  throw error;
};

export class DirTarget implements StorageTarget {
  readonly name: string;
  readonly root: string;
  private readonly kind: TargetProfile;
  private readonly targetOptions: TargetOptions;
  private readonly files: FileSystem;
  private hasWarned = false;

  constructor(
    { name, path }: { readonly name: string; readonly path: string },
    kind: TargetProfile,
    targetOptions: TargetOptions,
    files: FileSystem = REAL_FILES,
  ) {
    this.name = name;
    this.root = path;
    this.kind = kind;
    this.targetOptions = targetOptions;
    this.files = files;
  }

  async *list(folder: string): AsyncGenerator<StoredFile> {
    for (const { name } of await this.entriesIn(folder)) {
      const path = folder + name;
      const found = await this.stat(path);
      if (found?.isDirectory()) yield* this.list(`${path}/`);
      else if (found?.isFile()) yield { path, size: found.size, modifiedMs: found.mtimeMs };
    }
  }

  read(path: string, range?: FileRange): Promise<Uint8Array | null> {
    return this.at(path, async (name) => {
      await using file = await this.files.open(name, "r").catch(unlessMissing);
      if (file === null) return null;
      const { from, to } = range ?? { from: 0, to: (await file.stat()).size };
      // Read at most one byte past the size limit, so that an oversized file cannot pass for a valid
      // one.
      const bytes = new Uint8Array(Math.min(to - from, this.kind.limit.bytesMax + 1));
      for (let at = 0; at < bytes.length;) {
        const { bytesRead } = await file.read(bytes, at, bytes.length - at, from + at);
        if (bytesRead === 0) return bytes.subarray(0, at);
        at += bytesRead;
      }
      return bytes;
    });
  }

  write(path: string, parts: readonly Uint8Array[]): Promise<void> {
    const { files, kind } = this;
    return this.at(
      path,
      async (name) => {
        const folder = dirname(name);
        const draft = join(folder, kind.draftOf(basename(name)));
        await this.makeFolder(folder);
        try {
          await files.rm(draft, { force: true });
          await using file = await files.open(draft, "wx", kind.isPublic ? 0o644 : 0o600);
          for (const part of parts) await file.writeFile(part);
          await file.sync();
          await files.rename(draft, name);
        } catch (error) {
          await files.rm(draft, { force: true });
          throw error;
        }
        await this.syncFolder(folder);
      },
      true,
    );
  }

  async replace(path: string, bytes: Uint8Array, old: Uint8Array | null): Promise<boolean> {
    if (old === null && (await this.stat(path)) !== null) return false;
    await this.write(path, [bytes]);
    return true;
  }

  remove(path: string): Promise<"freed"> {
    return this.at(path, async (name) => {
      await this.files.rm(name, { force: true });
      await this.syncFolder(dirname(name));
      return "freed" as const;
    });
  }

  removeFolder(path: string): Promise<void> {
    return this.at(path, (folder) => this.files.rm(folder, { recursive: true, force: true }));
  }

  /** Syncs the folders. A file is synced before it is renamed, so only directory entries can be at risk. */
  async sync(): Promise<void> {
    await this.syncBelow("");
    // Sync the parent folders too, which a killed process may have created. One that cannot be synced
    // is not ours.
    for (let folder = this.root; folder !== dirname(folder); folder = dirname(folder))
      await this.syncFolder(dirname(folder)).catch(() => {});
  }

  lock(path: string): Promise<AsyncDisposable> {
    const { timeoutMs, signal } = this.targetOptions;
    return this.at(path, async (file) => {
      await this.makeFolder(dirname(file));
      return lockFile(file, { wait: true, waitMs: timeoutMs, signal, busy: "MERGE_STEP_BUSY" });
    });
  }

  private async syncBelow(folder: string): Promise<void> {
    for (const entry of await this.entriesIn(folder))
      if (!entry.isFile() && (await this.stat(folder + entry.name))?.isDirectory())
        await this.syncBelow(`${folder}${entry.name}/`);
    await this.at(folder, (path) => this.syncFolder(path));
  }

  private async entriesIn(folder: string): ReturnType<FileSystem["readdir"]> {
    const entries = await this.at(folder, (path) =>
      this.files.readdir(path, { withFileTypes: true }).catch(unlessMissing),
    );
    return (entries ?? []).filter(({ name }) => !FS_METADATA_NAMES.includes(name));
  }

  private stat(path: string): Promise<Awaited<ReturnType<FileSystem["lstat"]>> | null> {
    return this.at(path, (name) => this.files.lstat(name).catch(unlessMissing));
  }

  /** Creates a folder and its parents. Syncs the parent of each new one, or a power cut could lose the files in it. */
  private async makeFolder(path: string): Promise<void> {
    if (!this.kind.createsParents) await this.requireParent();
    const mode = this.kind.isPublic ? 0o777 : 0o700;
    const first = await this.files.mkdir(path, { recursive: true, mode });
    if (first === undefined) return;
    for (let made = path; made.length >= first.length; made = dirname(made))
      await this.syncFolder(dirname(made));
  }

  /** Throws NOT_FOUND if the folder above the target is missing, as it is on a disk that is not mounted. */
  private async requireParent(): Promise<void> {
    const parent = dirname(this.root);
    if ((await this.files.lstat(parent).catch(unlessMissing)) !== null) return;
    throw new EngineError("NOT_FOUND", `${this.name}: the folder ${parent} does not exist`, {
      hint: `check the path, and that its disk is mounted; to begin a new copy there, first run \`mkdir -p ${shellQuote(parent)}\``,
    });
  }

  private async syncFolder(path: string): Promise<void> {
    await using folder = await this.files.open(path, "r");
    await folder.sync().catch((error: unknown) => {
      if (!CANNOT_SYNC.includes(errnoOf(error))) throw error;
      if (this.hasWarned || !path.startsWith(this.root)) return;
      this.hasWarned = true;
      this.targetOptions.logLine?.(
        `warning: the file system of ${this.name} cannot sync a directory, so a power cut may lose the newest files`,
      );
    });
  }

  private async at<T>(
    path: string,
    work: (name: string) => Promise<T>,
    isWrite = false,
  ): Promise<T> {
    const name = join(this.root, path);
    try {
      return await work(name);
    } catch (cause) {
      if (cause instanceof EngineError) throw cause;
      if (isNoSpace(cause))
        throw new EngineError(this.kind.fullCode, `${this.name} has no room for ${path}`, {
          cause,
        });
      const error = fileError(name, cause);
      if (!isWrite || errnoOf(cause) !== "EIO") throw error;
      throw new EngineError(this.kind.brokenCode, error.message, { cause });
    }
  }
}
