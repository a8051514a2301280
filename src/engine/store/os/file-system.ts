/**
 * What every writer of files shares: syncing a folder, reserving space, and the meaning of errors.
 */
import { FFIType } from "bun:ffi";
import { closeSync, fsyncSync, openSync, statfsSync } from "node:fs";
import { open } from "node:fs/promises";
import { fromLibc } from "./libc.ts";

export type Space = { readonly freeBytes: number; readonly totalBytes: number };

export const codeOf = (error: unknown): unknown =>
  error instanceof Error && "code" in error ? error.code : undefined;

const NO_SPACE: ReadonlySet<unknown> = new Set(["ENOSPC", "EDQUOT", "EFBIG"]);

/** Whether a system call failed for want of space: disk, quota or limit of file size. */
export const isNoSpace = (error: unknown): boolean => NO_SPACE.has(codeOf(error));

export const isMissing = (error: unknown): boolean =>
  codeOf(error) === "ENOENT" || codeOf(error) === "ENOTDIR";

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
let fallocateCall:
  | ((fd: number, mode: number, at: number, bytes: number) => number)
  | null
  | undefined;

/** fallocate(2). False if it fails, or the system or its file system lacks it. */
export function fallocate(
  fd: number,
  mode: keyof typeof FALLOCATE_MODES,
  at: number,
  bytes: number,
): boolean {
  const args = [FFIType.i32, FFIType.i32, FFIType.i64, FFIType.i64] as const;
  if (fallocateCall === undefined)
    fallocateCall = fromLibc({ fallocate: { args, returns: FFIType.i32 } })?.fallocate ?? null;
  return fallocateCall?.(fd, FALLOCATE_MODES[mode], at, bytes) === 0;
}

/** Bytes that this user may still write to the file system of a folder. */
export const roomBytesOf = (dir: string): number => spaceOf(dir).freeBytes;

export const spaceOf = (dir: string): Space => spaceIn(statfsSync(dir));

/** A file system that has no fixed number of inodes reports 0 of 0. */
export function canCreateFiles(dir: string, count: number): boolean {
  const { files, ffree } = statfsSync(dir);
  return files === 0 || ffree >= count;
}

/**
 * Blocks are counted in units of `frsize`. `bsize` is only the preferred size of a transfer, and is
 * hundreds of times larger on NFS and virtiofs. Systems without `frsize` count in `bsize`.
 */
export function spaceIn(found: {
  readonly bavail: number;
  readonly blocks: number;
  readonly bsize: number;
  readonly frsize?: number;
}): Space {
  const unitBytes = found.frsize || found.bsize;
  return { freeBytes: found.bavail * unitBytes, totalBytes: found.blocks * unitBytes };
}
