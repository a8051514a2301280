/**
 * Keeps the opening of an LMDB environment apart from the commits of other processes. LMDB 3.5.6 (`mdb_env_open2`) reads the
 * newest commit's number from the file and writes it to the table that all processes share, without the writer's lock: a commit
 * in between, durable and acknowledged, is undone by the next one. So commits share a lock (flock(2)) on the folder, and an opening
 * has it alone. That first closes a gate, a lock on the data file, or commits that follow each other would never let it in.
 * Never touches `lock.mdb`: a process that closes that loses LMDB's own locks. Gap: a process that is stopped while it opens holds up
 * all commits until it goes on or ends, as one that is stopped in its own commit does.
 */
import { closeSync, existsSync, fstatSync, openSync } from "node:fs";
import { dirname } from "node:path";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";
import { flock } from "./libc.ts";

/** A signal may end a wait for a lock. */
const WAITS_MAX = 1_000;

/** Folders whose environment is open in this process: LMDB does not open it again, and a wait for our own commit would never end. */
const openCounts = new Map<string, number>();

export class OpenLock {
  private readonly dataPath: string;
  private readonly folder: number;
  private readonly name: string;
  /** Null while there is no data file, to which nobody commits. */
  private gate: number | null = null;

  constructor(dataPath: string) {
    this.dataPath = dataPath;
    this.folder = openSync(dirname(dataPath), "r");
    const { dev, ino } = fstatSync(this.folder, { bigint: true });
    this.name = `${dev} ${ino}`;
    openCounts.set(this.name, (openCounts.get(this.name) ?? 0) + 1);
  }

  /** Holds up this process for one commit of each other one, as LMDB's own lock does. Throws what `open` throws. */
  opening<T>(open: () => T): T {
    try {
      if (existsSync(this.dataPath)) this.gate = openSync(this.dataPath, "r+");
      if (openCounts.get(this.name) === 1)
        for (const fd of [this.gate, this.folder]) if (fd !== null) this.takeAlone(fd);
      const opened = open();
      this.gate ??= openSync(this.dataPath, "r+");
      return opened;
    } finally {
      flock(this.folder, "none");
      if (this.gate !== null) flock(this.gate, "none");
    }
  }

  /** Begins at once where nobody opens; else behind pauses, and without those it holds up this process meanwhile. */
  async committing<T>(commit: () => Promise<T>, pause?: () => Promise<void>): Promise<T> {
    while (!this.takeShared(pause === undefined)) await pause?.();
    try {
      return await commit();
    } finally {
      flock(this.folder, "none");
    }
  }

  /** Behind the environment's own end. */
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
