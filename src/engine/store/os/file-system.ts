/**
 * What every writer of files shares: syncing a folder, reserving space, and the meaning of errors.
 */
import { FFIType, read } from "bun:ffi";
import { closeSync, fsyncSync, openSync, readFileSync, statfsSync } from "node:fs";
import { open } from "node:fs/promises";
import { constants } from "node:os";
import { fromLibc } from "./libc.ts";

/** A file system's inode counts. They are absent or zero if it has no fixed number of inodes. */
export type Inodes = {
  readonly freeInodes?: number | undefined;
  readonly totalInodes?: number | undefined;
};
export type Space = Inodes & { readonly freeBytes: number; readonly totalBytes: number };

export const errnoOf = (error: unknown): unknown =>
  error instanceof Error && "code" in error ? error.code : undefined;

const NO_SPACE: ReadonlySet<unknown> = new Set(["ENOSPC", "EDQUOT", "EFBIG"]);

/** Whether a system call failed for want of space: disk, quota or limit of file size. */
export const isNoSpace = (error: unknown): boolean => NO_SPACE.has(errnoOf(error));

export const isFileMissing = (error: unknown): boolean =>
  errnoOf(error) === "ENOENT" || errnoOf(error) === "ENOTDIR";

/** Makes the names in a folder durable. */
export async function syncFolder(path: string): Promise<void> {
  await using folder = await open(path, "r");
  await folder.sync();
}

export function syncFolderNow(path: string): void {
  const fd = openSync(path, "r");
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** `reserve` keeps the file's length (FALLOC_FL_KEEP_SIZE), and `punch` frees the range. */
const FALLOCATE_MODES = { allocate: 0, reserve: 1, punch: 3 };
/** The error codes with which file systems and sandboxes report that they lack a system call or mode. */
const LACKING = ["ENOTSUP", "EOPNOTSUPP", "ENOSYS", "EINVAL", "EPERM"];
const loadCalls = () =>
  fromLibc({
    fallocate: { args: [FFIType.i32, FFIType.i32, FFIType.i64, FFIType.i64], returns: FFIType.i32 },
    lseek: { args: [FFIType.i32, FFIType.i64, FFIType.i32], returns: FFIType.i64 },
    fcntl: { args: [FFIType.i32, FFIType.i32, FFIType.i64], returns: FFIType.i32 },
    __errno_location: { args: [], returns: FFIType.ptr },
  });
let libc: ReturnType<typeof loadCalls> | undefined;

/** Calls fallocate(2), and returns null or the error code. ENOTSUP means that the call is unsupported. */
export function fallocateError(
  fd: number,
  mode: keyof typeof FALLOCATE_MODES,
  at: number,
  bytes: number,
): string | null {
  if (libc === undefined) libc = loadCalls();
  const errno = libc?.__errno_location() ?? null;
  if (libc === null || errno === null) return "ENOTSUP";
  while (libc.fallocate(fd, FALLOCATE_MODES[mode], at, bytes) !== 0) {
    const number = read.i32(errno);
    const [code = "EIO"] =
      Object.entries(constants.errno).find(([, each]) => each === number) ?? [];
    if (code !== "EINTR") return LACKING.includes(code) ? "ENOTSUP" : code;
  }
  return null;
}

/** Calls fallocate(2). Returns false if it fails, for whatever reason. */
export const fallocate = (...words: Parameters<typeof fallocateError>): boolean =>
  fallocateError(...words) === null;

const SYNC_FILE_RANGE_WRITE = 2;
const loadWriteback = () =>
  fromLibc({
    sync_file_range: {
      args: [FFIType.i32, FFIType.i64, FFIType.i64, FFIType.u32],
      returns: FFIType.i32,
    },
  });
let writeback: ReturnType<typeof loadWriteback> | undefined;

/** Begins to write a file's dirty pages, and blocks if the disk's queue is full. The next sync reports any error. */
export function beginWriteback(fd: number): null {
  if (writeback === undefined) writeback = loadWriteback();
  writeback?.sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE);
  return null;
}

const [F_SETSIG, F_SETLEASE, F_RDLCK, F_UNLCK] = [10, 1_024, 0, 2];

/**
 * Whether any process has the file open or mapped for writing, in which case Linux refuses a read lease.
 * It is also true if the system cannot tell, as for another user's file. `fd` must be read-only.
 */
export function mayHaveWriter(fd: number): boolean {
  if (libc === undefined) libc = loadCalls();
  // An open for writing signals the lease's holder. The default, SIGIO, would end this process.
  if (libc?.fcntl(fd, F_SETSIG, constants.signals.SIGURG) !== 0) return true;
  if (libc.fcntl(fd, F_SETLEASE, F_RDLCK) !== 0) return true;
  libc.fcntl(fd, F_SETLEASE, F_UNLCK);
  return false;
}

const SEEK_DATA = 3;
const SEEK_HOLE = 4;

/** Where the hole at `at` ends: Infinity at the end of the file, and `at` if the system cannot tell. */
export function nextDataIn(fd: number, at: number): number {
  if (libc === undefined) libc = loadCalls();
  const errno = libc?.__errno_location() ?? null;
  if (libc === null || errno === null) return at;
  const next = libc.lseek(fd, at, SEEK_DATA);
  const code = read.i32(errno);
  if (next >= 0) return Number(next);
  return code === constants.errno.ENXIO ? Number.POSITIVE_INFINITY : at;
}

/** The ranges `[from, to)` of a file that are not holes. All of it, if the system cannot tell. */
export function dataRangesIn(fd: number, size: number): [from: number, to: number][] {
  const ranges: [number, number][] = [];
  for (let from = nextDataIn(fd, 0); from < size;) {
    const hole = Number(libc?.lseek(fd, from, SEEK_HOLE) ?? size);
    const to = hole > from ? Math.min(hole, size) : size;
    ranges.push([from, to]);
    from = nextDataIn(fd, to);
  }
  return ranges;
}

/** Bytes that this user may still write to the file system of a folder. */
export const diskFreeBytes = (dir: string): number => spaceOf(dir).freeBytes;

export const spaceOf = (dir: string): Space => spaceFromStatfs(statfsSync(dir));

/** Whether enough inodes are free. A file system without a fixed number of inodes reports 0 of 0. */
export function canCreateFiles(dir: string, count: number): boolean {
  const { files, ffree } = statfsSync(dir);
  return files === 0 || ffree >= count;
}

/** The space of a file system that reports no size, such as ramfs. A write still finds out if it is full. */
const UNSIZED_BYTES = 2 ** 40;

/**
 * Blocks are counted in units of `frsize`. `bsize` is only the preferred size of a transfer, and is
 * hundreds of times larger on NFS and virtiofs. Systems without `frsize` count in `bsize`.
 */
export function spaceFromStatfs(found: {
  readonly bavail: number;
  readonly blocks: number;
  readonly bsize: number;
  readonly frsize?: number;
  readonly ffree?: number;
  readonly files?: number;
}): Space {
  const unitBytes = found.frsize || found.bsize;
  const hasSize = found.blocks > 0;
  return {
    freeBytes: hasSize ? found.bavail * unitBytes : UNSIZED_BYTES,
    totalBytes: hasSize ? found.blocks * unitBytes : UNSIZED_BYTES,
    freeInodes: found.ffree,
    totalInodes: found.files,
  };
}

/** Identifies a file by its device and inode. These are bigints, since an inode may need all 64 bits. */
export const fileIdentityOf = ({ dev, ino }: { dev: bigint; ino: bigint }): string =>
  `${dev}:${ino}`;

/** The text of a small file, such as one of /proc. Null if it cannot be read, for any reason. */
export function readTextOrNull(path: string): string | null {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return null;
  }
}
