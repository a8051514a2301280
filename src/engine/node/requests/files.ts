/**
 * The real folder of the record of requests. No call blocks the main thread.
 */
import { appendFile, mkdir, readdir, readFile, rm, stat, statfs } from "node:fs/promises";
import { join } from "node:path";
import { RECORD_FOLDER } from "../../config/contents.ts";
import { replaceFile } from "../../os/replace-file.ts";
import type { RecordFile, RecordFiles } from "../../requests/deps.ts";
import { spaceFromStatfs } from "../../store/os/file-system.ts";

/** The record leaves this much of the disk, which is more than the store keeps for its deletes. */
const FREE_BYTES_MIN = 64 * 1_024 * 1_024;

export function recordFilesIn(nodeDir: string): RecordFiles {
  const folder = join(nodeDir, RECORD_FOLDER);
  // An operator may delete the folder at any time.
  const pathOf = async (name: string): Promise<string> => {
    await mkdir(folder, { mode: 0o700 }).catch(() => {});
    return join(folder, name);
  };
  const fileOf = async (name: string): Promise<RecordFile> => {
    const { size, mtimeMs } = await stat(join(folder, name));
    return { name, bytes: size, modifiedMs: mtimeMs };
  };
  return {
    list: async () => Promise.all((await readdir(await pathOf("."))).map(fileOf)),
    read: (name) => readFile(join(folder, name)),
    append: async (name, bytes) => appendFile(await pathOf(name), bytes, { mode: 0o600 }),
    replace: async (name, bytes) => replaceFile(await pathOf(name), bytes, 0o600),
    remove: (name) => rm(join(folder, name), { force: true }),
    hasRoom: async () => spaceFromStatfs(await statfs(nodeDir)).freeBytes >= FREE_BYTES_MIN,
  };
}
