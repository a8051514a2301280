/**
 * Reserves disk space for the data file before it grows. LMDB 3.5.6 overruns a buffer if the disk
 * fills while it writes a page, so a commit starts only once there is room for all that it may add.
 * Free pages inside the file do not count: a long value needs adjacent ones, and a snapshot pins
 * those freed after it. The reservation does not change the file's length and survives restarts, so
 * deletes still work on a full disk. Without fallocate (ZFS, macOS) only the free space is checked,
 * and another process may take it first.
 */
import { FFIType } from "bun:ffi";
import { closeSync, openSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { fromLibc } from "./libc.ts";
import { roomBytesOf } from "./lmdb-file.ts";

export class FileSpace {
  private readonly path: string;
  /** Kept open: a process without a free descriptor goes on storing. */
  private readonly fd: number;
  /** As far as the file was given room; 0 where that is not known. */
  private givenTo = 0;

  constructor(path: string) {
    this.path = path;
    this.fd = openSync(path, "r+");
  }

  /** Reserves `[from, from + bytes)` for the file, `from` being its end, and more ahead where there is room. False: the disk is full. */
  reserve(from: number, bytes: number): boolean {
    if (from + bytes <= this.givenTo) return true;
    const mayHave = this.behind(from);
    for (const askBytes of [bytes + AHEAD_BYTES, bytes]) {
      if (mayHave < askBytes || !give(this.fd, from, askBytes)) continue; // asked for too much, ext4 gives what is left and says no
      this.givenTo = from + askBytes;
      return true;
    }
    return mayHave >= bytes && !give(this.fd, 0, 1); // the file has its first page: that is refused only where the call is unknown
  }

  /** What the file has behind its end, and the disk for everybody. */
  behind(end: number): number {
    return (
      Math.max(0, statSync(this.path).blocks * BLOCK_BYTES - end) + roomBytesOf(dirname(this.path))
    );
  }

  /** What is reserved is every writer's of the file: another process may use it up before this one's turn, and little is left behind it. */
  get isTight(): boolean {
    return roomBytesOf(dirname(this.path)) < TIGHT_BYTES;
  }

  /** The file has room of its own: a write that fails has not met a full disk. */
  get hasRoom(): boolean {
    return this.givenTo > 0;
  }

  /** The file was cut, and what it had been given behind its end with it. */
  wasCut(): void {
    this.givenTo = 0;
  }

  close(): void {
    closeSync(this.fd);
  }
}

/** Asked for beyond what is wanted, where there is so much: most commits ask for nothing then. */
const AHEAD_BYTES = 4 * 1_024 * 1_024;
/** More than some processes write in a transaction each. */
const TIGHT_BYTES = 256 * 1_024 * 1_024;
/** Of `stat`, on every file system. */
const BLOCK_BYTES = 512;
const KEEP_SIZE = 1;
type Fallocate = (fd: number, mode: number, from: number, bytes: number) => number;
let fallocate: Fallocate | null = null;

function give(fd: number, from: number, bytes: number): boolean {
  fallocate ??= openFallocate();
  return fallocate(fd, KEEP_SIZE, from, bytes) === 0;
}

function openFallocate(): Fallocate {
  return (
    fromLibc({
      fallocate: {
        args: [FFIType.i32, FFIType.i32, FFIType.i64, FFIType.i64],
        returns: FFIType.i32,
      },
    })?.fallocate ?? (() => -1)
  );
}
