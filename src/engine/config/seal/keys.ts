/**
 * Finds the key of a sealed file: among those that this process holds, in its variables, or where the
 * directory was sealed from.
 */
import { dirname, resolve } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { isSealed, readSealRecord, SEAL_FILE } from "./record.ts";
import { readSealKeys, SEAL_KEY_VARIABLE, type SealKeySource, sealSourceText } from "./sources.ts";
import { type SealKey, sealKeyOfBytes } from "./words.ts";

/** A node keeps its keys in its environment, so that its child processes need neither the file nor the command. */
export const HELD_KEYS_VARIABLE = "CAIRN_HELD_SEAL_KEYS";

const heldTexts = (): string[] => process.env[HELD_KEYS_VARIABLE]?.match(/[0-9a-f]{64}/g) ?? [];

export function holdSealKeys(keys: readonly SealKey[]): void {
  const texts = new Set([...heldTexts(), ...keys.map(({ bytes }) => bytes.toHex())]);
  process.env[HELD_KEYS_VARIABLE] = [...texts].join();
}

/** The source in the record of the nearest sealed directory above a file. */
function recordedSourceOf(path: string): SealKeySource | null {
  const dir = dirname(path);
  if (dir === path) return null;
  return isSealed(dir) ? (readSealRecord(dir)?.source ?? null) : recordedSourceOf(dir);
}

function* sourcesFor(path: string): Generator<SealKeySource> {
  const { CAIRN_SEAL_KEY_FILE: file, CAIRN_SEAL_KEY_COMMAND: command } = process.env;
  if (process.env[SEAL_KEY_VARIABLE]) yield { kind: "variable", name: SEAL_KEY_VARIABLE };
  if (file) yield { kind: "file", name: resolve(file) };
  const recorded = recordedSourceOf(resolve(path));
  if (recorded !== null) yield recorded;
  if (command) yield { kind: "command", name: command };
}

export const otherKeyText = (source: SealKeySource, keys: readonly SealKey[]): string =>
  `${sealSourceText(source)} has the key ${keys.map(({ id }) => id).join(" and ")}`;

/** Returns the key with this ID, which the file at `path` needs. Throws SEAL_KEY. */
export function findSealKey(id: string, path: string): SealKey {
  for (const text of heldTexts()) {
    const key = sealKeyOfBytes(Uint8Array.fromHex(text));
    if (key.id === id) return key;
  }
  const problems = new Set<string>();
  for (const source of sourcesFor(path))
    try {
      const keys = readSealKeys(source, process.env);
      const found = keys.find((key) => key.id === id);
      if (found !== undefined) return found;
      problems.add(otherKeyText(source, keys));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      problems.add(error.message);
    }
  const why = [...problems].join(", and ") || "no seal key is given";
  throw new EngineError("SEAL_KEY", `${path} is sealed with the key ${id}, but ${why}`);
}

/** The key with which new secrets in this directory are sealed, or null if it is not sealed. */
export function sealKeyOfDir(dir: string): SealKey | null {
  const record = readSealRecord(dir);
  return record && findSealKey(record.keyId, resolve(dir, SEAL_FILE));
}
