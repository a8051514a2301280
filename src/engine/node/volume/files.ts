/**
 * The block files of a real node, below `volumes/` in its folder.
 * Reads and writes are synchronous calls into the page cache; syncs run on the thread pool.
 * A failed sync halts the node and is never retried: the kernel may have dropped the pages.
 */

import { FFIType } from "bun:ffi";
import {
  closeSync,
  constants,
  existsSync,
  fdatasync,
  mkdirSync,
  openSync,
  readdirSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  writeSync,
} from "node:fs";
import { open, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { fromLibc } from "../../store/libc.ts";
import { isNoSpace, roomBytesOf } from "../../store/lmdb-file.ts";
import type { BlockFiles } from "../../volume/host.ts";
import { descriptorShare } from "../os/descriptors.ts";
import { syncFileSystem } from "./syncfs.ts";

export const VOLUMES_FOLDER = "volumes";
const OPEN_FILES_MAX = 256;
/** The free space is asked for at most this often. */
const FREE_MS = 20;
/** A folder is renamed to this and then removed in the background. No volume name starts with a dot. */
const TRASH = ".deleted-";
const PUNCH_HOLE = 3; // FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE
/** From this many files on, one syncfs replaces their syncs. */
const SYNCFS_FILES_MIN = 64;
/** Leaves threads of the pool to the journals. */
const SYNCS_AT_ONCE = 2;
const ZEROS_BYTES = 1_024 * 1_024;

type OpenFile = { readonly fd: number; syncs: number; isDropped: boolean };
type Fallocate = (fd: number, mode: number, at: number, bytes: number) => number;

const codeOf = (error: unknown): unknown =>
  error instanceof Error && "code" in error ? error.code : undefined;
const textOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));

export class VolumeFiles implements BlockFiles {
  private readonly nodeDir: string;
  private readonly root: string;
  private readonly halt: (error: EngineError) => void;
  /** Oldest first. */
  private readonly open = new Map<string, OpenFile>();
  /** By folder: null if its names have changed, or else the sync that covers its last change. */
  private readonly folders = new Map<string, Promise<void> | null>();
  /** The folders in which this process has opened a file. */
  private readonly seen = new Set<string>();
  /** Open since before the first write, so that syncfs reports every failed one. */
  private rootFd: number | null = null;
  private free = { bytes: 0, atMs: Number.NEGATIVE_INFINITY };
  private fallocateCall: Fallocate | null | undefined;

  constructor(nodeDir: string, halt: (error: EngineError) => void) {
    this.nodeDir = nodeDir;
    this.root = join(nodeDir, VOLUMES_FOLDER);
    this.halt = halt;
    for (const name of this.list("")) if (name.startsWith(TRASH)) this.empty(name);
  }

  list(folder: string): readonly string[] {
    return this.orMissing(folder, [], (path) => readdirSync(path).sort());
  }

  size(file: string): number {
    return this.orMissing(file, 0, (path) => statSync(path).size);
  }

  read(file: string, at: number, into: Uint8Array, offset: number, length: number): number {
    try {
      const { fd } = this.fileOf(file, false);
      let done = 0;
      for (let count = 1; done < length && count > 0; done += count)
        count = readSync(fd, into, offset + done, length - done, at + done);
      return done;
    } catch (cause) {
      if (codeOf(cause) === "ENOENT" || codeOf(cause) === "ENOTDIR") return 0;
      if (codeOf(cause) === "EIO") return -1;
      throw this.failure(file, cause);
    }
  }

  write(file: string, at: number, bytes: Uint8Array): boolean {
    try {
      const { fd } = this.fileOf(file, true);
      for (let done = 0; done < bytes.length; )
        done += writeSync(fd, bytes, done, bytes.length - done, at + done);
      return true;
    } catch (cause) {
      if (isNoSpace(cause)) return false;
      throw this.failure(file, cause);
    }
  }

  allocate(file: string, bytes: number): boolean {
    const size = this.size(file);
    if (size >= bytes) return true;
    this.free.atMs = Number.NEGATIVE_INFINITY;
    return this.freeBytes() >= bytes - size && this.provision(file, size, bytes - size);
  }

  provision(file: string, at: number, bytes: number): boolean {
    if (!this.write(file, at, new Uint8Array(0))) return false;
    this.free.atMs = Number.NEGATIVE_INFINITY;
    if (this.fallocate(this.fileOf(file, true).fd, 0, at, bytes)) return true;
    const zeros = new Uint8Array(ZEROS_BYTES); // the system or its file system lacks the call
    for (let done = 0; done < bytes; done += ZEROS_BYTES)
      if (!this.write(file, at + done, zeros.subarray(0, bytes - done))) return false;
    return true;
  }

  punch(file: string, at: number, bytes: number): void {
    this.orMissing(file, false, () =>
      this.fallocate(this.fileOf(file, false).fd, PUNCH_HOLE, at, bytes),
    );
  }

  sync(file: string, done: () => void): void {
    const fail = (cause: unknown): void => this.failSync(file, cause);
    let opened: OpenFile;
    try {
      opened = this.fileOf(file, false);
    } catch (cause) {
      fail(cause);
      return;
    }
    const named = this.syncFolder(dirname(file));
    opened.syncs++;
    fdatasync(opened.fd, (error) => {
      opened.syncs--;
      if (opened.isDropped && opened.syncs === 0) closeSync(opened.fd);
      if (error !== null) fail(error);
      else if (named === undefined) done();
      else named.then(() => setImmediate(done), fail);
    });
  }

  syncAll(files: readonly string[], done: () => void): void {
    const left = [...files];
    const syncNext = async (): Promise<void> => {
      for (let file = left.pop(); file !== undefined && this.rootFd !== null; file = left.pop())
        // The volume may have been deleted meanwhile.
        if (existsSync(join(this.root, file)))
          await new Promise<void>((resolve) => this.sync(file, resolve));
    };
    const syncing = async (): Promise<void> => {
      const fd = files.length >= SYNCFS_FILES_MIN ? this.rootFd : null;
      if (fd !== null && (await syncFileSystem(this.root, fd))) return;
      await Promise.all(Array.from({ length: SYNCS_AT_ONCE }, syncNext));
    };
    syncing().then(
      () => setImmediate(() => this.rootFd === null || done()),
      (cause: unknown) => this.rootFd === null || this.failSync("", cause),
    );
  }

  rename(from: string, to: string): void {
    this.drop(from);
    this.drop(to);
    this.folders.set(dirname(to), null);
    try {
      renameSync(join(this.root, from), join(this.root, to));
    } catch (cause) {
      throw this.failure(from, cause);
    }
  }

  remove(file: string): void {
    this.drop(file);
    this.folders.set(dirname(file), null);
    this.free.atMs = Number.NEGATIVE_INFINITY;
    this.orMissing(file, undefined, (path) => rmSync(path));
  }

  /** Removing gigabytes takes seconds, so the folder is only renamed here. */
  removeFolder(folder: string): void {
    for (const file of [...this.open.keys()]) if (dirname(file) === folder) this.drop(file);
    this.seen.delete(folder);
    const trash = `${TRASH}${crypto.randomUUID()}`;
    this.orMissing(folder, undefined, (path) => {
      renameSync(path, join(this.root, trash));
      this.empty(trash);
    });
  }

  /** `volumes/` may be a disk of its own. */
  freeBytes(): number {
    const nowMs = performance.now();
    if (nowMs - this.free.atMs >= FREE_MS)
      this.free = {
        bytes: roomBytesOf(existsSync(this.root) ? this.root : this.nodeDir),
        atMs: nowMs,
      };
    return this.free.bytes;
  }

  close(): void {
    for (const file of [...this.open.keys()]) this.drop(file);
    if (this.rootFd !== null) closeSync(this.rootFd);
    this.rootFd = null;
  }

  private failSync(name: string, cause: unknown): void {
    const text = `cannot sync ${join(this.root, name)}: ${textOf(cause)}`;
    this.halt(new EngineError("STORE_SYNC_FAILED", text, { cause }));
  }

  private fileOf(file: string, creates: boolean): OpenFile {
    let found = this.open.get(file);
    if (found !== undefined) return found;
    const path = join(this.root, file);
    const folder = dirname(file);
    const isNew = !this.seen.has(folder);
    if (creates && isNew) mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
    const isCreated = creates && !existsSync(path);
    found = {
      fd: openSync(path, constants.O_RDWR | (isCreated ? constants.O_CREAT : 0), 0o600),
      syncs: 0,
      isDropped: false,
    };
    this.rootFd ??= openSync(this.root, "r");
    // Also for a folder that exists: the last process may have been killed before it synced it.
    if (isNew || isCreated) this.folders.set(folder, null);
    this.seen.add(folder);
    if (this.open.size >= descriptorShare(OPEN_FILES_MAX))
      this.drop(this.open.keys().next().value as string);
    this.open.set(file, found);
    return found;
  }

  private drop(file: string): void {
    const found = this.open.get(file);
    if (found === undefined) return;
    this.open.delete(file);
    found.isDropped = true;
    if (found.syncs === 0) closeSync(found.fd);
  }

  /** Undefined if the folder's names are durable already. */
  private syncFolder(folder: string): Promise<void> | undefined {
    const known = this.folders.get(folder);
    if (known !== null) return known;
    const syncing = syncDirectories([join(this.root, folder), this.root, this.nodeDir]).then(() => {
      if (this.folders.get(folder) === syncing) this.folders.delete(folder);
    });
    syncing.catch(() => {}); // reported once the file's own sync has ended
    this.folders.set(folder, syncing);
    return syncing;
  }

  private fallocate(fd: number, mode: number, at: number, bytes: number): boolean {
    const args = [FFIType.i32, FFIType.i32, FFIType.i64, FFIType.i64] as const;
    if (this.fallocateCall === undefined)
      this.fallocateCall =
        process.platform === "linux"
          ? (fromLibc({ fallocate: { args, returns: FFIType.i32 } })?.fallocate ?? null)
          : null;
    return this.fallocateCall?.(fd, mode, at, bytes) === 0;
  }

  private empty(trash: string): void {
    rm(join(this.root, trash), { recursive: true, force: true }).catch(() => {}); // the next start tries again
  }

  private orMissing<T>(name: string, absent: T, work: (path: string) => T): T {
    try {
      return work(join(this.root, name));
    } catch (cause) {
      if (codeOf(cause) === "ENOENT" || codeOf(cause) === "ENOTDIR") return absent;
      throw this.failure(name, cause);
    }
  }

  private failure(name: string, cause: unknown): EngineError {
    return new EngineError("FAILED", `${join(this.root, name)}: ${textOf(cause)}`, { cause });
  }
}

async function syncDirectories(paths: readonly string[]): Promise<void> {
  for (const path of paths) {
    // The volume may have been deleted meanwhile.
    await using folder = await open(path, "r").catch((error: unknown) =>
      codeOf(error) === "ENOENT" ? null : Promise.reject(error),
    );
    await folder?.sync();
  }
}
