/**
 * Removing gigabytes takes seconds, so a folder is only renamed, and then removed in the background.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";

const PREFIX = ".deleted-";

export const newTrashName = (): string => `${PREFIX}${crypto.randomUUID()}`;

/** Passes over the names that are no trash. After a failure, the next start tries again. */
export function emptyTrash(root: string, names: readonly string[]): void {
  for (const name of names)
    if (name.startsWith(PREFIX))
      rm(join(root, name), { recursive: true, force: true }).catch(() => {});
}
