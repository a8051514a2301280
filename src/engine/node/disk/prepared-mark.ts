/**
 * The file that says when `node init` prepared a store. Every copy of the store could found the cluster,
 * so each may do that only for a while (docs/design/founding.md). The file is inside `store/`, so that it
 * goes wherever the store is copied.
 */
import { join } from "node:path";
import { readText, type SizeLimit } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";

const LIMIT: SizeLimit = { of: "a time", bytesMax: 64 };
const pathIn = (dir: string): string => join(dir, "store", "prepared-at");

export const markAsPrepared = (dir: string): Promise<void> =>
  replaceFile(pathIn(dir), `${new Date().toISOString()}\n`, 0o644);

/** Infinite without a readable time, as in the directories of earlier releases. */
export async function preparedAgeMs(dir: string): Promise<number> {
  const text = await readText(pathIn(dir), LIMIT).catch(() => "");
  const ageMs = Date.now() - Date.parse(text.trim());
  return Number.isNaN(ageMs) ? Number.POSITIVE_INFINITY : ageMs;
}
