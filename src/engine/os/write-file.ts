/**
 * Writes an output file named by the user. An existing regular file is replaced whole, following
 * symlinks. A device or pipe is written to, never replaced.
 */

import type { Stats } from "node:fs";
import { lstat, realpath, stat, writeFile } from "node:fs/promises";
import { resolve } from "node:path";
import { EngineError, errorCodeOf } from "../base/errors.ts";
import { pathErrorOf } from "./path-errors.ts";
import { checkReplaceable, replaceFile } from "./replace-file.ts";

/** The room that a file with a secret may need. The largest also has a cluster's authority. */
const PRIVATE_BYTES_MAX = 16_384;

/** Writes an output file. Throws STORE_FULL, STORE_SYNC_FAILED, or the result of `fileError`. */
export async function writeNamedFile(path: string, text: string): Promise<void> {
  try {
    const found = await stat(path).catch(() => null);
    // A dangling link: create the file at its target.
    const leadsNowhere = found === null && (await lstat(path).catch(() => null)) !== null;
    if (leadsNowhere || found?.isFile() === false) await writeFile(path, text);
    else
      await replaceFile(
        found === null ? resolve(path) : await realpath(path),
        text,
        found === null ? 0o644 : found.mode & 0o777,
      );
  } catch (cause) {
    throw cause instanceof EngineError ? cause : fileError(path, cause);
  }
}

/** Throws what `writePrivateFile` would, and changes nothing. */
export const checkPrivateFile = (path: string): Promise<void> =>
  atRegularFile(path, (target) => checkReplaceable(target, PRIVATE_BYTES_MAX));

/** Writes a regular file that only its owner can read. An existing one keeps its owner. */
export const writePrivateFile = (path: string, text: string): Promise<void> =>
  atRegularFile(path, (target, old) =>
    replaceFile(target, text, 0o600, old && { uid: old.uid, gid: old.gid, mode: 0o600 }),
  );

async function atRegularFile(
  path: string,
  work: (target: string, old: Stats | null) => Promise<void>,
): Promise<void> {
  try {
    const isNew = path !== "" && (await lstat(path).catch(() => null)) === null;
    const old = isNew ? null : await stat(path);
    if (old?.isFile() === false || path.endsWith("/") || path === "-")
      throw new EngineError("USAGE", `${path} is not a regular file`, { hint: "name a file" });
    await work(isNew ? resolve(path) : await realpath(path), old);
  } catch (cause) {
    throw cause instanceof EngineError ? cause : fileError(path, cause);
  }
}

const FILE_CODES: Readonly<Record<string, string>> = {
  ENOENT: "NOT_FOUND",
  ENOTDIR: "NOT_FOUND",
  EACCES: "NOT_ALLOWED",
  EPERM: "NOT_ALLOWED",
  EISDIR: "USAGE",
  EEXIST: "USAGE",
};

/** Converts a system error on a user-named file into an EngineError. */
export function fileError(file: string, cause: unknown): EngineError {
  const code =
    cause instanceof Error && "code" in cause
      ? (FILE_CODES[String(cause.code)] ?? "FAILED")
      : "FAILED";
  return new EngineError(
    errorCodeOf(code),
    `${file}: ${pathErrorOf(cause)?.problem ?? (cause instanceof Error ? cause.message : String(cause))}`,
    { cause, hint: pathErrorOf(cause)?.hint },
  );
}
