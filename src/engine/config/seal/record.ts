/**
 * The file `seal.json`, which says that a directory is sealed, with which key, and where that was found.
 * It never holds a command: that may contain a secret, and no program should run what a disk tells it to.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { exactly, oneOf, orNull, parseShaped, text } from "../../base/shape.ts";
import { CONFIG_LIMIT, readTextSync } from "../../os/read-whole.ts";
import { replaceFile } from "../../os/replace-file.ts";
import type { SealKeySource } from "./sources.ts";

export const SEAL_FILE = "seal.json";

export type SealRecord = {
  readonly keyId: string;
  /** The key's file or variable, or null if a command prints it. */
  readonly source: SealKeySource | null;
};

const recordShape = {
  format: exactly(1),
  keyId: text,
  source: orNull({ kind: oneOf("file", "variable"), name: text }),
};

export const isSealed = (dir: string): boolean => existsSync(join(dir, SEAL_FILE));

/** Returns null if the directory is not sealed. Throws BAD_CONFIG. */
export function readSealRecord(dir: string): SealRecord | null {
  if (!isSealed(dir)) return null;
  const path = join(dir, SEAL_FILE);
  const record = parseShaped(recordShape, readTextSync(path, CONFIG_LIMIT) ?? "");
  if (record !== null) return { keyId: record.keyId, source: record.source };
  throw new EngineError("BAD_CONFIG", `${path} is damaged, or from a later release`, {
    hint: "it holds no secret: delete it, and start the node with its seal key, which writes it again",
  });
}

export const writeSealRecord = (dir: string, record: SealRecord): Promise<void> =>
  replaceFile(join(dir, SEAL_FILE), `${JSON.stringify({ format: 1, ...record })}\n`, 0o644);
