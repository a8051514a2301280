/**
 * Remembers which ETag a local file had, so that a repeated sync need not read it. That holds for as long
 * as the file keeps its inode and its ctime, which no program can set. The record is a row of hashes, each
 * of one file's status and ETag. A damaged hash matches nothing, so damage only costs time.
 */
import * as fs from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { replaceFile } from "../../os/replace-file.ts";
import { mayHaveWriter } from "../../store/os/file-system.ts";
import { statOrNull } from "./walk.ts";

/** Reading a smaller file costs about as much as remembering it. */
const FILE_BYTES_MIN = 64 * 1_024;
/** Two changes in one tick of a file system's clock get the same ctime. The longest tick is a second. */
const SETTLED_MS = 2_000;
const HASH_BYTES = 16;
const LIMITS = { fileCount: 500_000, recordCount: 100 };
/**
 * The local file systems in which every change moves the ctime, by the types of Linux's `statfs`. FAT has
 * no ctime, FUSE and network clients may invent or cache it, and tmpfs misses writes through a mapping.
 */
const TRUSTED_TYPES = {
  ext4: 0xef53,
  xfs: 0x5846_5342,
  btrfs: 0x9123_683e,
  zfs: 0x2fc1_2fc1,
  f2fs: 0xf2f5_2010,
  bcachefs: 0xca45_1a4e,
};

export const THIS_MACHINE = {
  nowMs: (): number => Date.now(),
  fileSystemOf: (fd: number): number => fs.statfsSync(`/proc/self/fd/${fd}`).type >>> 0,
  flush: (fd: number): Promise<void> => promisify(fs.fdatasync)(fd),
};

export class KnownEtags {
  private readonly file: string;
  private readonly machine: typeof THIS_MACHINE;
  private readonly limits: typeof LIMITS;
  private readonly earlier = new Set<string>();
  /** The hashes that this run has confirmed or added. */
  private readonly current = new Set<string>();

  /** Each `job` has a record of its own. It stands for the copy's places and patterns. */
  constructor(job: string, stateFolder: string, machine = THIS_MACHINE, limits = LIMITS) {
    this.file = join(stateFolder, "etags", Bun.MD5.hash(job, "hex"));
    this.machine = machine;
    this.limits = limits;
    try {
      if (fs.statSync(this.file).size > limits.fileCount * HASH_BYTES) return;
      const bytes = fs.readFileSync(this.file);
      for (let at = 0; at + HASH_BYTES <= bytes.length; at += HASH_BYTES)
        this.earlier.add(bytes.toString("hex", at, at + HASH_BYTES));
    } catch {
      // Without a record, every file is read.
    }
  }

  /** Whether the file is known to have this ETag. */
  has(path: string, etag: string): boolean {
    const found = this.earlier.size === 0 ? null : statOrNull(path);
    if (found === null || found.size < FILE_BYTES_MIN) return false;
    const hash = hashOf(found, etag);
    if (!this.earlier.has(hash)) return false;
    this.keep(hash);
    return true;
  }

  /**
   * Call it before `size` bytes of a file are read. It returns the function that remembers their ETag,
   * unless a later change might leave the file's status as it is now.
   */
  async beforeReading(fd: number, size: number): Promise<((etag: string) => void) | undefined> {
    if (size < FILE_BYTES_MIN) return undefined;
    const { nowMs, fileSystemOf, flush } = this.machine;
    try {
      const settledMs = nowMs() - SETTLED_MS;
      const found = fs.fstatSync(fd);
      if (found.size !== size || found.ctimeMs > settledMs) return undefined;
      if (!Object.values(TRUSTED_TYPES).includes(fileSystemOf(fd))) return undefined;
      // A write moves the ctime when it begins, and may go on for long. So may writes through a mapping.
      if (mayHaveWriter(fd)) return undefined;
      // After a power cut, the file could otherwise have this ctime and its earlier content.
      await flush(fd);
      return (etag) => this.keep(hashOf(found, etag));
    } catch {
      return undefined;
    }
  }

  /** Writes the record. A run that has seen all files forgets those that have changed or gone. */
  async save({ hasSeenAll }: { readonly hasSeenAll: boolean }): Promise<void> {
    const { file, earlier, current } = this;
    if (!hasSeenAll) for (const hash of earlier) this.keep(hash);
    try {
      if (current.size === earlier.size && current.isSubsetOf(earlier))
        return fs.utimesSync(file, new Date(), new Date());
      fs.mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
      await replaceFile(file, Uint8Array.fromHex([...current].join("")), 0o600);
      this.removeOldRecords();
    } catch {
      // A user without a home directory can still copy.
    }
  }

  private keep(hash: string): void {
    if (this.current.size < this.limits.fileCount) this.current.add(hash);
  }

  private removeOldRecords(): void {
    const folder = dirname(this.file);
    const records = fs.readdirSync(folder).map((name) => {
      const path = join(folder, name);
      return { path, usedMs: statOrNull(path)?.mtimeMs ?? 0 };
    });
    records.sort((a, b) => b.usedMs - a.usedMs);
    for (const { path } of records.slice(this.limits.recordCount)) fs.rmSync(path, { force: true });
  }
}

function hashOf({ dev, ino, size, mtimeMs, ctimeMs }: fs.Stats, etag: string): string {
  const facts = `${dev} ${ino} ${size} ${mtimeMs} ${ctimeMs} ${etag}`;
  return Bun.SHA256.hash(facts, "hex").slice(0, 2 * HASH_BYTES);
}
