/**
 * Syncs all files of a `DiskFiles` with one syncfs call. That call also covers the files whose
 * descriptors were evicted before their writes were synced.
 */
import { closeSync, fdatasyncSync, openSync } from "node:fs";
import { IO_FLUSH, type IoActivity } from "../store/activity.ts";
import { CachedMeasurement } from "./measured.ts";
import type { OpenFile, OpenFiles } from "./open-files.ts";
import { canSyncFileSystem, isFileSystemSyncCheap, syncFileSystem } from "./syncfs.ts";

export class FileSystemSync {
  private readonly root: string;
  private readonly open: OpenFiles;
  private readonly activity: IoActivity;
  /** Files that were closed with unsynced writes. A new descriptor might not report their failure. */
  readonly evicted = new Map<string, OpenFile>();
  /** The root folder's descriptor. It is opened before the first write, so that syncfs reports every failure. */
  private rootFd: number | null = null;
  readonly isCheap = new CachedMeasurement(
    () => this.rootFd !== null && isFileSystemSyncCheap(this.root),
  );
  private lastSyncfs = Promise.resolve(true);

  constructor(root: string, open: OpenFiles, activity: IoActivity) {
    this.root = root;
    this.open = open;
    this.activity = activity;
  }

  openRoot(): void {
    this.rootFd ??= openSync(this.root, "r");
  }

  close(): void {
    if (this.rootFd !== null) closeSync(this.rootFd);
    this.rootFd = null;
  }

  evicting(file: string, opened: OpenFile): void {
    if (canSyncFileSystem(this.root)) this.evicted.set(file, opened);
    else fdatasyncSync(opened.fd);
  }

  renamed(from: string, to: string): void {
    const evicted = this.evicted.get(from);
    if (evicted !== undefined && this.evicted.delete(from)) this.evicted.set(to, evicted);
  }

  /** Runs syncfs. Calls are serialised: of two on one descriptor, only one would report a failed write. */
  flush(): Promise<boolean> {
    this.lastSyncfs = this.lastSyncfs.then(() => this.activity.during(IO_FLUSH, this.callSyncfs()));
    return this.lastSyncfs;
  }

  private async callSyncfs(): Promise<boolean> {
    const covered = [...this.evicted];
    const markSynced = this.open.coverAll();
    if (this.rootFd === null || !(await syncFileSystem(this.root, this.rootFd))) return false;
    for (const [file, opened] of covered)
      if (this.evicted.get(file) === opened) this.evicted.delete(file);
    markSynced();
    return true;
  }
}
