/**
 * What a start is asked to do about sealing, from its options, its variables and the directory's record
 * (docs/reference/sealing.md).
 */
import { resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { asOwnerOf } from "../../store/os/owner.ts";
import { holdSealKeys, otherKeyText, sealKeyOfDir } from "./keys.ts";
import { liesWithin } from "./places.ts";
import { readSealRecord, type SealRecord } from "./record.ts";
import { readSealKeys, SEAL_KEY_VARIABLE, type SealKeySource, type SealKeys } from "./sources.ts";
import type { SealKey } from "./words.ts";

/** The key that the directory shall be sealed with. The source is null for a key that stays as it is. */
export type SealSetting = { readonly key: SealKey; readonly source: SealKeySource | null };

export type SealOptions = {
  readonly file: string | undefined;
  readonly command: string | undefined;
  /** The variable that holds the key itself, if it is not the usual one. */
  readonly variable?: string | undefined;
  readonly env: NodeJS.ProcessEnv;
};

function givenSourceOf({ file, command, variable, env }: SealOptions): SealKeySource | null {
  if (file && command)
    throw new EngineError(
      "BAD_OPTION",
      "--seal-key-file and --seal-key-command exclude each other: give the other one empty, as in --seal-key-file=",
    );
  if (file) return { kind: "file", name: resolve(file) };
  if (command) return { kind: "command", name: command };
  const name = variable ?? SEAL_KEY_VARIABLE;
  return (file ?? command) === undefined && env[name] ? { kind: "variable", name } : null;
}

/**
 * Reads the seal key, and holds it for the rest of the process. Returns null if the directory is not to be
 * sealed. Throws BAD_OPTION, SEAL_KEY, or UNAVAILABLE if the key's file is absent or its command fails.
 */
export function readSealSetting(dir: string, options: SealOptions): SealSetting | null {
  const record = readSealRecord(dir);
  const given = givenSourceOf(options);
  const isRemoved = given === null && (options.file ?? options.command) === "";
  const source = given ?? record?.source ?? null;
  if (source === null || isRemoved) {
    const key = sealKeyOfDir(dir);
    if (key !== null) holdSealKeys([key]);
    return key === null || isRemoved ? null : { key, source: null };
  }
  if (source.kind === "file" && liesWithin(dir, source.name))
    throw new EngineError(
      "BAD_OPTION",
      `the seal key ${source.name} is in the node's directory, and would be stolen with it: move it to another disk`,
    );
  const keys = keysOpening(dir, record, source, options.env);
  holdSealKeys(keys);
  return { key: keys[0], source };
}

/** Reads a source, which must have the key that the directory is sealed with. */
function keysOpening(
  dir: string,
  record: SealRecord | null,
  source: SealKeySource,
  env: NodeJS.ProcessEnv,
): SealKeys {
  const read = (): SealKeys => readSealKeys(source, env);
  try {
    const keys = source.kind === "command" ? asOwnerOf(dir, read) : read();
    // Another key must never pass for a new one, since it may be any file that was named by mistake.
    if (record !== null && !keys.some(({ id }) => id === record.keyId))
      throw new EngineError("SEAL_KEY", otherKeyText(source, keys));
    return keys;
  } catch (cause) {
    if (record === null || !(cause instanceof EngineError) || cause.code !== "SEAL_KEY")
      throw cause;
    const text = `${dir} is sealed with the key ${record.keyId}, but ${cause.message}`;
    throw new EngineError("SEAL_KEY", text, { cause });
  }
}
