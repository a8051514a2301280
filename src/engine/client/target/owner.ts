/**
 * Keeps root from leaving files of its own in another user's directory target, which that user's jobs
 * could then neither read nor replace.
 */
import { existsSync, lstatSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { asOwnerOf, becomeOwnerOf } from "../../store/os/owner.ts";
import { DirTarget } from "./dir-target.ts";
import type { StorageTarget } from "./target.ts";

/** The directory whose ownership root must preserve. Null for a bucket, or if root created `mainFile`. */
function dirToKeep(target: StorageTarget, mainFile: string): string | null {
  if (!(target instanceof DirTarget) || process.geteuid?.() !== 0) return null;
  try {
    return lstatSync(join(target.root, mainFile)).uid === 0 ? null : target.root;
  } catch {
    return target.root;
  }
}

/** Gives up root for the rest of the process, if the directory is another user's. Throws NOT_ALLOWED. */
export function becomeOwnerOfTarget(target: StorageTarget, mainFile: string): void {
  const dir = dirToKeep(target, mainFile);
  if (dir !== null) becomeOwnerOf(dir);
}

/** Creates a folder as the target's owner, so that the owner can delete files that root leaves in it. */
export function makeFolderAsOwner(target: StorageTarget, mainFile: string, folder: string): void {
  const dir = dirToKeep(target, mainFile);
  if (dir === null || !existsSync(join(dir, mainFile))) return;
  try {
    asOwnerOf(dir, () => mkdirSync(join(dir, folder), { mode: 0o700 }));
  } catch {
    // The folder exists, or the owner cannot write there either.
  }
}
