/**
 * A simulated node's log as a whole: its hand-over files, and setting it aside for a rebuild.
 */
import { fromUtf8, utf8 } from "../../base/bytes.ts";
import { unlessDamaged } from "../../base/errors.ts";
import { ORDER_FILE_PATTERN } from "../../log/merge/promotion/follow.ts";
import type { IntactRows } from "../../log/merge/repair/salvage.ts";
import { REBUILD_FILE } from "../../operations/log/rebuild.ts";
import { type ByteTree, emptyTree, treeIterate } from "../../store/tree.ts";
import { decodeStored } from "../../store/value.ts";
import { type DiskImage, readDiskFile, setFile } from "../world/disk.ts";

export function withoutOrderFiles(disk: DiskImage, folder: string): DiskImage {
  return [...treeIterate(disk.files, utf8(`${folder}/`), utf8(`${folder}/~`))]
    .map(([path]) => fromUtf8(path))
    .filter((path) => ORDER_FILE_PATTERN.test(path.slice(folder.length + 1)))
    .reduce((rest, path) => setFile(rest, path, null), disk);
}

export const isRebuilding = (disk: DiskImage): boolean =>
  readDiskFile(disk, REBUILD_FILE) !== undefined;

/** The disk at the start of a rebuild, with an empty log. */
export function withEmptyLog(disk: DiskImage, folder: string): DiskImage {
  const marked = setFile(withoutOrderFiles(disk, folder), REBUILD_FILE, new Uint8Array(0));
  return { ...marked, dbs: { ...marked.dbs, log: emptyTree } };
}

export function* intactRowsOf(log: ByteTree, from?: Uint8Array): IntactRows {
  for (const [key, stored] of treeIterate(log, from)) {
    const value = unlessDamaged(() => decodeStored("log", key, stored));
    if (value !== undefined) yield [key, value];
  }
}
