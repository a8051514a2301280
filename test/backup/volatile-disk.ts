/** A file system in memory that knows what has been synced, and can stop after some changes. */
import { basename, dirname } from "node:path";
import { concatBytes } from "../../src/engine/base/bytes.ts";
import type { FileSystem, OpenFile } from "../../src/engine/client/target/file-system.ts";

type File = { bytes: Uint8Array; synced: Uint8Array; readonly mtimeMs: number };
type Folder = { names: Map<string, File | Folder>; synced: Map<string, File | Folder> };

const newFolder = (): Folder => ({ names: new Map(), synced: new Map() });
const failure = (code: string): Error => Object.assign(new Error(code), { code });

export class VolatileDisk implements FileSystem {
  /** Changes and syncs that still succeed. After them every call fails, as if the process were gone. */
  stepsLeft = Number.POSITIVE_INFINITY;
  folderSyncError: string | null = null;
  private nowMs = 0;
  private root = newFolder();

  get isStopped(): boolean {
    return this.stepsLeft < 0;
  }

  /** What the next process finds, so much later that all locks are stale. Nothing is lost yet. */
  afterKill(): VolatileDisk {
    const copies = new Map<File | Folder, File | Folder>();
    const copyAll = (names: Folder["names"]): Folder["names"] =>
      new Map([...names].map(([name, node]) => [name, copies.get(node) ?? copy(node)]));
    const copy = (node: File | Folder): File | Folder => {
      const made =
        "names" in node
          ? { names: copyAll(node.names), synced: copyAll(node.synced) }
          : { ...node };
      copies.set(node, made);
      return made;
    };
    return Object.assign(new VolatileDisk(), { root: copy(this.root), nowMs: this.nowMs + 1e6 });
  }

  /** Unsynced data is lost. So are unsynced names, except in the folders for which `keepsNames` holds. */
  afterPowerCut(keepsNames: (folder: string) => boolean): VolatileDisk {
    const left = (node: File | Folder, path: string): File | Folder => {
      if (!("names" in node)) return { ...node, bytes: node.synced };
      const kept = [...(keepsNames(path) ? node.names : node.synced)];
      const names = new Map(kept.map(([name, each]) => [name, left(each, `${path}/${name}`)]));
      return { names, synced: new Map(names) };
    };
    return Object.assign(new VolatileDisk(), {
      root: left(this.root, ""),
      nowMs: this.nowMs + 1e6,
    });
  }

  async readdir(path: string): ReturnType<FileSystem["readdir"]> {
    return [...this.folder(path).names].map(([name, node]) => ({
      name,
      isFile: () => "bytes" in node,
    }));
  }

  async lstat(path: string): ReturnType<FileSystem["lstat"]> {
    const node = this.find(path);
    const isFile = "bytes" in node;
    return {
      size: isFile ? node.bytes.length : 0,
      mtimeMs: isFile ? node.mtimeMs : 0,
      isFile: () => isFile,
      isDirectory: () => !isFile,
    };
  }

  async mkdir(path: string): Promise<string | undefined> {
    if (path === "/") return undefined;
    const first = await this.mkdir(dirname(path));
    const { names } = this.folder(dirname(path));
    if (names.has(basename(path))) return first;
    this.step();
    names.set(basename(path), newFolder());
    return first ?? path;
  }

  async open(path: string, flags: "r" | "wx"): Promise<OpenFile> {
    if (flags === "wx") {
      const { names } = this.folder(dirname(path));
      if (names.has(basename(path))) throw failure("EEXIST");
      this.step();
      const bytes = new Uint8Array(0);
      names.set(basename(path), { bytes, synced: bytes, mtimeMs: this.nowMs });
    }
    const node = this.find(path);
    const file = (): File => {
      if ("names" in node) throw failure("EISDIR");
      return node;
    };
    return {
      stat: async () => ({ size: file().bytes.length }),
      read: async (into, at, length, from) => {
        const bytes = file().bytes.subarray(from, from + length);
        into.set(bytes, at);
        return { bytesRead: bytes.length };
      },
      writeFile: async (bytes) => {
        this.step();
        file().bytes = concatBytes(file().bytes, bytes);
      },
      sync: async () => {
        if (!("names" in node)) {
          this.step();
          node.synced = node.bytes;
        } else if (this.folderSyncError !== null) throw failure(this.folderSyncError);
        else if (!isClean(node)) {
          this.step();
          node.synced = new Map(node.names);
        }
      },
      [Symbol.asyncDispose]: async () => {},
    };
  }

  async rename(from: string, to: string): Promise<void> {
    const node = this.find(from);
    this.step();
    this.folder(dirname(from)).names.delete(basename(from));
    this.folder(dirname(to)).names.set(basename(to), node);
  }

  async rm(path: string): Promise<void> {
    const { names } = this.folder(dirname(path));
    if (!names.has(basename(path))) return;
    this.step();
    names.delete(basename(path));
  }

  private step(): void {
    if (--this.stepsLeft < 0) throw failure("EIO");
  }

  private find(path: string): File | Folder {
    if (this.isStopped) throw failure("EIO");
    if (path === "/") return this.root;
    const node = this.folder(dirname(path)).names.get(basename(path));
    if (node === undefined) throw failure("ENOENT");
    return node;
  }

  private folder(path: string): Folder {
    const node = this.find(path);
    if ("names" in node) return node;
    throw failure("ENOTDIR");
  }
}

const isClean = ({ names, synced }: Folder): boolean =>
  names.size === synced.size && [...names].every(([name, node]) => synced.get(name) === node);
