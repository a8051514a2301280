/**
 * Keeps opening an LMDB environment from overlapping with other processes' commits. LMDB 3.5.6
 * (`mdb_env_open2`) copies the newest commit's number from the file to the shared lock table
 * without the writer's lock, so a durable, acknowledged commit in between is undone by the next
 * one.
 *
 * Commits therefore take a shared flock(2) on the directory, and opening takes it exclusively. The
 * opener first takes a gate lock on the data file, or back-to-back commits would starve it. Never
 * touches `lock.mdb` of an open environment: closing that file would drop LMDB's own locks.
 *
 * Gap: a process that is suspended while opening blocks all commits until it resumes or exits, as
 * does one suspended in its own commit.
 */
import { FFIType } from "bun:ffi";
import { closeSync, existsSync, fstatSync, openSync } from "node:fs";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { flock, fromLibc } from "../os/libc.ts";

/** The retry limit for a lock, since a signal can interrupt the wait. */
const WAITS_MAX = 1_000;

/**
 * Directories whose environment is open in this process. LMDB does not open one twice, and waiting
 * for our own commit would deadlock.
 */
const openCounts = new Map<string, number>();

export class OpenLock {
  private readonly dataPath: string;
  private readonly folder: number;
  private readonly name: string;
  /** The data file's descriptor, for flock. Null while there is no file, and so no commit. */
  private gate: number | null = null;

  constructor(dataPath: string) {
    this.dataPath = dataPath;
    this.folder = openSync(dirname(dataPath), "r");
    const { dev, ino } = fstatSync(this.folder, { bigint: true });
    this.name = `${dev} ${ino}`;
    openCounts.set(this.name, (openCounts.get(this.name) ?? 0) + 1);
  }

  /** The data file's size. A process that has given up root may no longer reach it by its path. */
  fileBytes(): number {
    invariant(this.gate !== null, "the environment is open");
    return fstatSync(this.gate).size;
  }

  /** Runs `open` under the exclusive lock, which may block for one commit of each other process. */
  opening<T>(open: () => T): T {
    try {
      if (existsSync(this.dataPath)) this.gate = openSync(this.dataPath, "r+");
      if (openCounts.get(this.name) === 1) {
        for (const fd of [this.gate, this.folder]) if (fd !== null) this.takeAlone(fd);
        mustHaveOwnPid(dirname(this.dataPath));
      }
      const opened = open();
      this.gate ??= openSync(this.dataPath, "r+");
      return opened;
    } finally {
      flock(this.folder, "none");
      if (this.gate !== null) flock(this.gate, "none");
    }
  }

  /**
   * Commits at once unless another process is opening. Then it retries after each `pause`, or
   * blocks if there is none.
   */
  async committing<T>(commit: () => Promise<T>, pause?: () => Promise<void>): Promise<T> {
    while (!this.takeShared(pause === undefined)) await pause?.();
    try {
      return await commit();
    } finally {
      flock(this.folder, "none");
    }
  }

  /** Closes the lock's descriptors. Call it after closing the LMDB environment. */
  close(): void {
    const count = (openCounts.get(this.name) ?? 1) - 1;
    if (count === 0) openCounts.delete(this.name);
    else openCounts.set(this.name, count);
    closeSync(this.folder);
    if (this.gate !== null) closeSync(this.gate);
  }

  private takeAlone(fd: number): void {
    for (let left = WAITS_MAX; !flock(fd, "exclusive", true); left--)
      if (left === 0)
        throw new EngineError(
          "FAILED",
          `${this.dataPath} cannot be locked: its file system has no flock`,
        );
  }

  private takeShared(waits: boolean): boolean {
    invariant(this.gate !== null, "a commit comes behind the opening");
    if (!flock(this.gate, "shared", waits)) return false;
    const isTaken = flock(this.folder, "shared", waits);
    flock(this.gate, "none");
    return isTaken;
  }
}

const F_GETLK = 5;
const F_WRLCK = 1;
const F_UNLCK = 2;
/** `struct flock` on 64-bit Linux: type i16, whence i16, start i64 at 8, length i64 at 16, pid. */
const FLOCK_BYTES = 32;

const bindFcntl = () =>
  fromLibc({
    fcntl: { args: [FFIType.i32, FFIType.i32, FFIType.ptr], returns: FFIType.i32 },
    getpid: { args: [], returns: FFIType.i32 },
  });
let libc: ReturnType<typeof bindFcntl> | undefined;

/**
 * LMDB tells processes apart by pid: each locks the byte of `lock.mdb` at that offset. Two containers
 * on one volume often have the same pid, and the second would fail in the middle of opening.
 *
 * Throws STORE_SAME_PID. Call it only if this process does not have the environment open: closing
 * `lock.mdb` drops all of the process's locks on it.
 */
function mustHaveOwnPid(dir: string): void {
  const path = join(dir, "lock.mdb");
  if (process.platform !== "linux" || !existsSync(path)) return;
  libc ??= bindFcntl();
  if (libc === null) return;
  const pid = libc.getpid(); // the same call that LMDB uses
  const lock = new DataView(new ArrayBuffer(FLOCK_BYTES));
  lock.setInt16(0, F_WRLCK, true);
  lock.setBigInt64(8, BigInt(pid), true);
  lock.setBigInt64(16, 1n, true);
  const fd = openSync(path, "r");
  try {
    if (
      libc.fcntl(fd, F_GETLK, new Uint8Array(lock.buffer)) !== 0 ||
      lock.getInt16(0, true) === F_UNLCK
    )
      return;
  } finally {
    closeSync(fd);
  }
  throw new EngineError(
    "STORE_SAME_PID",
    `${dir} is open in another container, whose process has the same pid as this one (${pid})`,
  );
}
