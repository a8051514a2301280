/**
 * Which folders under one root have names that are not synced yet. Callers that wait for the same
 * change share one sync, and a new folder's own name is synced in the one above.
 */
import { join } from "node:path";
import { folderOf } from "../../host/files.ts";
import { isMissing } from "../../store/os/file-system.ts";

/** The node's directory, which holds the name of the root. */
const ABOVE = "..";

const lineOf = (folder: string): string[] =>
  folder === "" ? ["", ABOVE] : [folder, ...lineOf(folderOf(folder))];

export class FolderNames {
  private readonly nodeDir: string;
  private readonly root: string;
  private readonly syncFolder: (path: string) => Promise<void>;
  /** By folder: null if its names have changed, or else the sync that covers its last change. */
  private readonly folders = new Map<string, Promise<void> | null>();
  /** The folders that this process has used. The last one may have left their names unsynced. */
  private readonly seen = new Set<string>();

  constructor(nodeDir: string, root: string, syncFolder: (path: string) => Promise<void>) {
    this.nodeDir = nodeDir;
    this.root = root;
    this.syncFolder = syncFolder;
  }

  used(folder: string): void {
    if (!this.seen.has(folder)) this.changed(folder);
  }

  /** The name of a folder that is new to this process is a change in the one above. */
  changed(folder: string): void {
    for (const each of lineOf(folder)) {
      this.folders.set(each, null);
      if (this.seen.has(each)) return;
      this.seen.add(each);
    }
  }

  /** `first` is the highest folder that mkdir had to create, if any. */
  made(folder: string, first: string | undefined): void {
    if (first === join(this.root, folder)) this.seen.delete(folder);
    else if (first !== undefined) for (const each of lineOf(folder)) this.seen.delete(each);
  }

  removed(folder: string): void {
    this.seen.delete(folder);
    this.folders.set(folderOf(folder), null);
  }

  /** The syncs after which the names in the folder, and the way to it, are durable. */
  flush(folder: string): Promise<void>[] {
    this.used(folder);
    return lineOf(folder).flatMap((each) => {
      const known = this.folders.get(each);
      if (known !== null) return known ?? [];
      const path = each === ABOVE ? this.nodeDir : join(this.root, each);
      const syncing: Promise<void> = this.syncFolder(path)
        .catch((cause: unknown) => isMissing(cause) || Promise.reject(cause))
        .then(() => void (this.folders.get(each) === syncing && this.folders.delete(each)));
      this.folders.set(each, syncing);
      return syncing;
    });
  }
}
