/**
 * Detects open files that another program has removed or replaced. The node's own renames and removals
 * run on the thread pool, so a name changes on disk before the table of open files does. Files with a
 * rename or removal in flight are therefore not checked.
 */
import { fstatSync, statSync } from "node:fs";
import { join } from "node:path";
import type { OpenFiles } from "./open-files.ts";

const CHECKED_AT_ONCE = 64;

export class UnlinkDetector {
  private readonly root: string;
  private readonly open: OpenFiles;
  /** The number of renames and removals in flight, by file name. */
  private readonly changing = new Map<string, number>();
  private unchecked: string[] = [];

  constructor(root: string, open: OpenFiles) {
    this.root = root;
    this.open = open;
  }

  /** Suspends the check of these files during `change`, which must update the table of open files. */
  async whileChanging<T>(files: readonly string[], change: () => Promise<T>): Promise<T> {
    for (const file of files) this.count(file, 1);
    try {
      return await change();
    } finally {
      for (const file of files) this.count(file, -1);
    }
  }

  /** Returns a few of the open files, and all of them over repeated calls. */
  nextFiles(): string[] {
    if (this.unchecked.length === 0) this.unchecked = this.open.names();
    return this.unchecked.splice(-CHECKED_AT_ONCE);
  }

  /** Throws if an open file was removed or replaced: its path no longer leads to the same inode. */
  check(file: string): void {
    const opened = this.open.get(file);
    if (opened === undefined || this.changing.has(file)) return;
    const named = statSync(join(this.root, file), { throwIfNoEntry: false });
    if (named?.ino !== fstatSync(opened.fd).ino)
      throw new Error("it was removed or replaced while the node was running");
  }

  private count(file: string, change: number): void {
    const calls = (this.changing.get(file) ?? 0) + change;
    if (calls === 0) this.changing.delete(file);
    else this.changing.set(file, calls);
  }
}
