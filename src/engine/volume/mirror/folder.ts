/**
 * Distinguishes the files of a mirror from any others in its folder, and removes only those. A data
 * disk may be shared with another program that has a `volumes/` too (docs/design/disks.md).
 */
import type { Files } from "../../host/files.ts";
import { stateFilesIn } from "./state-file.ts";

export const isMirrorFile = (name: string): boolean =>
  /^(?:state\.[01]|(?:journal|table)\.\d+|extent\.\d+(?:\.1)?)$/.test(name);

export const hasForeignFiles = (files: Files, folder: string): boolean =>
  !files.list(folder).every(isMirrorFile);

/** Removes the state files, without which a folder is no mirror. `hasStateFiles` needs `state.1` to go first. */
export function removeState(files: Files, folder: string): void {
  for (const file of stateFilesIn(folder).reverse()) files.remove(file);
}

/** Removes the folder in one step, or only the mirror's files if it has others. Nothing is synced. */
export function removeMirrorFiles(files: Files, folder: string): void {
  if (hasForeignFiles(files, folder)) {
    removeState(files, folder);
    for (const name of files.list(folder).filter(isMirrorFile)) files.remove(`${folder}/${name}`);
  } else files.removeFolder(folder);
}

/** Whether the disk `kept` has a mirror in this folder, and `spare` is not just another path to the same files. */
export const isDistinctCopy = (spare: Files, kept: Files, folder: string): boolean =>
  stateFilesIn(folder).every((file) => {
    const identity = kept.identity(file);
    return identity !== null && identity !== spare.identity(file);
  });
