/**
 * Tracks the folders under one root that need a directory fsync. Callers that wait for the same change
 * share one fsync, and creating a folder also dirties its parent.
 */
import { join } from "node:path";
import { parentFolder } from "../../host/files.ts";
import { isFileMissing } from "../../store/os/file-system.ts";

/** The key for the root's parent, which is the node's directory. */
const ABOVE = "..";

const lineOf = (folder: string): string[] =>
  folder === "" ? ["", ABOVE] : [folder, ...lineOf(parentFolder(folder))];

export class DirtyFolders {
  private readonly nodeDir: string;
  private readonly root: string;
  private readonly syncFolder: (path: string) => Promise<void>;
  /** For each dirty folder: the running fsync that covers its last change, or null if none has started. */
  private readonly folders = new Map<string, Promise<void> | null>();
  /** The folders that this process has used. A previous process may have left any folder's entries unsynced. */
  private readonly seen = new Set<string>();

  constructor(nodeDir: string, root: string, syncFolder: (path: string) => Promise<void>) {
    this.nodeDir = nodeDir;
    this.root = root;
    this.syncFolder = syncFolder;
  }

  used(folder: string): void {
    if (!this.seen.has(folder)) this.changed(folder);
  }

  /** Marks a folder as dirty, and also its parent if this process has not seen the folder before. */
  changed(folder: string): void {
    for (const each of lineOf(folder)) {
      this.folders.set(each, null);
      if (this.seen.has(each)) return;
      this.seen.add(each);
    }
  }

  /** Records a recursive mkdir, so that the new folders' parents get synced. `first` is the topmost new folder. */
  made(folder: string, first: string | undefined): void {
    if (first === join(this.root, folder)) this.seen.delete(folder);
    else if (first !== undefined) for (const each of lineOf(folder)) this.seen.delete(each);
  }

  removed(folder: string): void {
    this.seen.delete(folder);
    this.folders.set(parentFolder(folder), null);
  }

  /** Returns the fsyncs that make a folder's entries, and the path to the folder, durable. */
  flush(folder: string): Promise<void>[] {
    this.used(folder);
    return lineOf(folder).flatMap((each) => {
      const known = this.folders.get(each);
      if (known !== null) return known ?? [];
      const path = each === ABOVE ? this.nodeDir : join(this.root, each);
      const syncing: Promise<void> = this.syncFolder(path)
        .catch((cause: unknown) => isFileMissing(cause) || Promise.reject(cause))
        .then(() => void (this.folders.get(each) === syncing && this.folders.delete(each)));
      this.folders.set(each, syncing);
      return syncing;
    });
  }
}
