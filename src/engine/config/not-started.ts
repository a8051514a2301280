/**
 * The file that marks a restored or copied directory until its node has started. It lists protections of the
 * cluster that the directory comes from, one on each line (docs/design/founding.md#protections).
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { CONFIG_LIMIT, readTextSync } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";

export const NOT_STARTED_FILE = "not-started";

/** Returns the protections that the first start must have, or null if the directory has no mark. */
export function awaitedProtections(dir: string): string[] | null {
  const text = readTextSync(join(dir, NOT_STARTED_FILE), CONFIG_LIMIT);
  return text === null ? null : (text.match(/\S+/g) ?? []);
}

export const markNotStarted = (dir: string, protections: readonly string[] = []): Promise<void> =>
  replaceFile(join(dir, NOT_STARTED_FILE), protections.map((each) => `${each}\n`).join(""), 0o600);

export const markStarted = (dir: string): Promise<void> =>
  rm(join(dir, NOT_STARTED_FILE), { force: true });
