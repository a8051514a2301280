/**
 * A directory as the target of publishing, for any web server to serve. Files appear whole, and are
 * on disk before a write returns. A lock file keeps a second publisher waiting.
 */
import { rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { BUNDLE_BYTES_MAX } from "../../log/format/verify.ts";
import { lockFile } from "../../node/os/lock.ts";
import { makeDurableFolder } from "../../node/os/make-folder.ts";
import { readBytes, type SizeLimit } from "../../node/os/read-whole.ts";
import { replaceFile } from "../../node/os/replace-file.ts";
import { fileError } from "../../node/os/write-file.ts";
import type { Patience } from "../s3-prefix.ts";
import type { Target } from "./copy.ts";

const LOCK_FILE = ".publish.lock";
const FILE_MODE = 0o644;
export const PUBLISHED_LIMIT: SizeLimit = {
  of: "a file of a log",
  bytesMax: BUNDLE_BYTES_MAX,
  code: "LOG_PUBLISH_CONFLICT",
};

export function dirTarget(name: string, root: string, { timeoutMs, signal }: Patience): Target {
  const at = async <T>(path: string, work: (file: string) => Promise<T>): Promise<T> => {
    const file = join(root, path);
    try {
      return await work(file);
    } catch (cause) {
      throw cause instanceof EngineError ? cause : fileError(file, cause);
    }
  };
  return {
    name,
    lock: () =>
      at(LOCK_FILE, async (file) => {
        await makeDurableFolder(root);
        return lockFile(file, { wait: true, waitMs: timeoutMs, signal, busy: "MERGE_STEP_BUSY" });
      }),
    read: (path) =>
      at(path, async (file) => {
        try {
          return { bytes: await readBytes(file, PUBLISHED_LIMIT), version: null };
        } catch (cause) {
          if (cause instanceof Error && "code" in cause && cause.code === "ENOENT") return null;
          throw cause;
        }
      }),
    replace: (path, bytes) =>
      at(path, async (file) => {
        await makeDurableFolder(dirname(file));
        await replaceFile(file, bytes, FILE_MODE);
        return true; // the lock keeps other publishers out
      }),
    removeFolder: (path) => at(path, (folder) => rm(folder, { recursive: true, force: true })),
  };
}
