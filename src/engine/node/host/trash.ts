/**
 * Removing gigabytes takes seconds, so a folder is only renamed, and then removed in the background.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";

const PREFIX = ".deleted-";
const TRASH_NAME = /^\.deleted-[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

export const newTrashName = (): string => `${PREFIX}${crypto.randomUUID()}`;

/** Deletes the trash folders among `names` in the background. After a failure, the next start retries. */
export function emptyTrash(root: string, names: readonly string[]): void {
  for (const name of names)
    if (TRASH_NAME.test(name))
      rm(join(root, name), { recursive: true, force: true }).catch(() => {});
}
