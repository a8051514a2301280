/**
 * syncfs(2): one call that makes thousands of files durable. The runtime has no asynchronous form
 * of it, so it runs as the start routine of a thread of its own.
 */

import { FFIType } from "bun:ffi";
import { fsync, readFileSync, statfsSync } from "node:fs";
import { release } from "node:os";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { fromLibc } from "../../store/os/libc.ts";

/** The file systems whose syncfs is as strong as fsync: ext4, XFS, Btrfs and tmpfs, but not FUSE. */
const TRUSTED_TYPES = [0xef53, 0x5846_5342, 0x9123_683e, 0x0102_1994];
const POLL_MS = 2;
const CHEAP_DIRTY_BYTES_MAX = 128 * 1_024 * 1_024;

const { i32, u64, ptr } = FFIType;
const loadThreads = () =>
  fromLibc({
    dlsym: { args: [u64, ptr], returns: u64 },
    pthread_create: { args: [ptr, u64, u64, u64], returns: i32 },
    pthread_tryjoin_np: { args: [u64, ptr], returns: i32 },
  });
let threads: ReturnType<typeof loadThreads> | undefined;

/** Whether syncfs is reliable for this path. Before Linux 5.8, it did not report failed writes. */
export function canSyncFileSystem(path: string): boolean {
  const [major = 0, minor = 0] = release().split(".").map(Number);
  return (
    process.platform === "linux" &&
    major * 1_000 + minor >= 5_008 &&
    TRUSTED_TYPES.includes(statfsSync(path).type)
  );
}

/** Whether the machine has few dirty pages, since syncfs also waits for the writes of other programs. */
export function isFileSystemSyncCheap(path: string): boolean {
  try {
    const memory = readFileSync("/proc/meminfo", "latin1");
    const bytesOf = (name: string): number =>
      1_024 * Number(new RegExp(`^${name}: *(\\d+) kB`, "m").exec(memory)?.[1]);
    const dirtyBytes = bytesOf("Dirty") + bytesOf("Writeback");
    return dirtyBytes <= CHEAP_DIRTY_BYTES_MAX && canSyncFileSystem(path);
  } catch {
    return false; // no /proc, no free descriptor, or the folder is gone
  }
}

/**
 * Syncs the file system of `path`, for which `fd` is open. Resolves to false if that cannot be done
 * here. Rejects if a write to that file system has failed since `fd` was opened or last synced.
 */
export async function syncFileSystem(path: string, fd: number): Promise<boolean> {
  if (!canSyncFileSystem(path)) return false;
  if (threads === undefined) threads = loadThreads();
  const routine = threads?.dlsym(0, Buffer.from("syncfs\0")) ?? 0n;
  const thread = new BigUint64Array(1);
  if (routine === 0n || threads?.pthread_create(thread, 0, routine, fd) !== 0) return false;
  const result = new BigInt64Array(1);
  while (threads.pthread_tryjoin_np(thread[0] as bigint, result) !== 0) await setTimeout(POLL_MS);
  if (BigInt.asIntN(32, result[0] as bigint) !== 0n) throw new Error("syncfs failed");
  // On ext4 without a journal, syncfs writes the last inodes after it has flushed the drive.
  await promisify(fsync)(fd);
  return true;
}
