/**
 * The descriptors of one service's files. They stay open between uses, up to a limit. One that is
 * closed while an operation uses it is closed when that ends.
 */
import { close, closeSync } from "node:fs";

export type OpenFile = {
  readonly fd: number;
  users: number;
  /** The number of completed writes. `syncedWrites` counts those that a sync has covered. */
  writes: number;
  syncedWrites: number;
  isDropped: boolean;
  /** The name under which it was released while in use. That is repeated when the use ends. */
  releasedAs: string | null;
};

const isClean = (file: OpenFile): boolean => file.writes === file.syncedWrites;

export class OpenFiles {
  /** The open files by name, oldest first. */
  private readonly open = new Map<string, OpenFile>();
  private readonly countMax: number;
  /** Called before a descriptor with unsynced writes is closed to make room. */
  private readonly evicting: (name: string, file: OpenFile) => void;

  constructor(countMax: number, evicting: OpenFiles["evicting"]) {
    this.countMax = countMax;
    this.evicting = evicting;
  }

  get(name: string): OpenFile | undefined {
    return this.open.get(name);
  }

  names(): string[] {
    return [...this.open.keys()];
  }

  add(name: string, fd: number): OpenFile {
    if (this.open.size >= this.countMax) this.evict();
    const file = { fd, users: 0, writes: 0, syncedWrites: 0, isDropped: false, releasedAs: null };
    this.open.set(name, file);
    return file;
  }

  /** Releases one reference to a file, and closes a dropped file with its last reference. */
  leave(file: OpenFile): void {
    if (--file.users > 0) return;
    if (file.isDropped) close(file.fd, () => {});
    else if (file.releasedAs !== null) this.dropIfIdle(file.releasedAs);
  }

  /** Call before a syncfs. Returns a function that marks all writes completed before this call as synced. */
  coverAll(): () => void {
    const covered = [...this.open.values()].map((file) => [file, file.writes] as const);
    return () => {
      for (const [file, writes] of covered) file.syncedWrites = Math.max(file.syncedWrites, writes);
    };
  }

  rename(from: string, to: string): void {
    const file = this.open.get(from);
    this.drop(to);
    this.open.delete(from);
    if (file !== undefined) this.open.set(to, file);
  }

  /** Closes a synced file once it is idle. If it stayed open, another thread's delete would free no space. */
  dropIfIdle(name: string): void {
    const file = this.open.get(name);
    if (file === undefined) return;
    file.releasedAs = file.users > 0 ? name : null;
    if (file.users === 0 && isClean(file)) this.drop(name);
  }

  drop(name: string): void {
    const file = this.open.get(name);
    if (file === undefined) return;
    this.open.delete(name);
    file.isDropped = true;
    if (file.users === 0) closeSync(file.fd);
  }

  private evict(): void {
    let oldest: [string, OpenFile] | undefined;
    for (const entry of this.open) {
      if (entry[1].users > 0) continue;
      oldest ??= entry;
      if (!isClean(entry[1])) continue;
      this.drop(entry[0]);
      return;
    }
    if (oldest === undefined) return; // exceeding the limit is safe: operations in flight are bounded
    this.evicting(...oldest);
    this.drop(oldest[0]);
  }
}
