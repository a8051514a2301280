/**
 * Reserves disk space for the data file before it grows. LMDB 3.5.6 overruns a buffer if the disk
 * fills while it writes a page, so a commit starts only once there is room for all that it may add.
 * Free pages inside the file do not count: a long value needs adjacent ones, and a snapshot pins
 * those freed after it. The reservation does not change the file's length and survives restarts, so
 * deletes still work on a full disk. Without fallocate (ZFS, macOS) only the free space is checked,
 * and another process may take it first.
 */
import { closeSync, openSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { diskFreeBytes, fallocate } from "../os/file-system.ts";

/** Preallocates file space on another thread. Resolves to false if that fails. */
export type AsyncReserve = (fd: number, from: number, bytes: number) => Promise<boolean>;

export class FileSpace {
  private readonly path: string;
  /** The data file's descriptor, kept open so that a process that runs out of descriptors can still commit. */
  private readonly fd: number;
  /** The offset up to which space is reserved, or 0 if unknown. */
  private reservedTo = 0;

  private readonly aside: AsyncReserve | undefined;

  constructor(path: string, aside?: AsyncReserve) {
    this.aside = aside;
    this.path = path;
    this.fd = openSync(path, "r+");
  }

  /** Lets another thread reserve this much after the file's end, so that `reserve` need not call the disk. */
  async reserveAhead(bytes: number): Promise<void> {
    const from = this.aside === undefined ? 0 : statSync(this.path).size;
    if (this.aside === undefined || from + bytes <= this.reservedTo) return;
    const mayHave = this.behind(from);
    const askBytes = wantedBytes(bytes, mayHave);
    if (mayHave >= askBytes && (await this.aside(this.fd, from, askBytes)))
      this.reservedTo = from + askBytes;
  }

  /** Preallocates `bytes` from the file's end at `from`, and more if possible. Returns false if the disk is full. */
  reserve(from: number, bytes: number): boolean {
    if (from + bytes <= this.reservedTo) return true;
    const mayHave = this.behind(from);
    for (const askBytes of [wantedBytes(bytes, mayHave), bytes]) {
      // If asked for too much, ext4 allocates what is left and then fails.
      if (mayHave < askBytes || !fallocate(this.fd, "reserve", from, askBytes)) continue;
      this.reservedTo = from + askBytes;
      return true;
    }
    return mayHave >= bytes && !fallocate(this.fd, "reserve", 0, 1); // the first page is allocated, so this fails only if fallocate is unsupported
  }

  /** The space reserved beyond the file's end, plus the disk's free space. */
  behind(end: number): number {
    return Math.max(0, allocatedBytesOf(this.path) - end) + diskFreeBytes(dirname(this.path));
  }

  /**
   * Whether the disk is nearly full. All writers of the file share the reservation, so another
   * process may use it up first.
   */
  get isTight(): boolean {
    return diskFreeBytes(dirname(this.path)) < TIGHT_BYTES;
  }

  /** Whether the file has reserved space, in which case a failed write did not hit a full disk. */
  get hasReservation(): boolean {
    return this.reservedTo > 0;
  }

  /** The file was truncated, which also released its reservation. */
  onTruncated(): void {
    this.reservedTo = 0;
  }

  close(): void {
    closeSync(this.fd);
  }
}

/** The extra space that is preallocated if available, so that most commits need no system call. */
const AHEAD_BYTES = 4 * 1_024 * 1_024;
/** That extra space is not taken from the last bytes of a disk, which the journal may need. */
const LEFT_BYTES = 16 * 1_024 * 1_024;
const wantedBytes = (bytes: number, mayHave: number): number =>
  mayHave >= bytes + AHEAD_BYTES + LEFT_BYTES ? bytes + AHEAD_BYTES : bytes;
/** Below this much free space the disk counts as nearly full. It covers concurrent commits of several processes. */
const TIGHT_BYTES = 256 * 1_024 * 1_024;
/** The unit of `stat`'s block count, on every file system. */
const BLOCK_BYTES = 512;

/** The disk space that a file takes with its reservation, or 0 if there is no such file. */
export const allocatedBytesOf = (path: string): number =>
  (statSync(path, { throwIfNoEntry: false })?.blocks ?? 0) * BLOCK_BYTES;

/** The space that a data file has reserved beyond its end. */
export function reservedBytesOf(path: string): number {
  const { blocks, size } = statSync(path);
  return Math.max(0, blocks * BLOCK_BYTES - size);
}
