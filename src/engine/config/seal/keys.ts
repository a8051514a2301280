/**
 * Finds the key of a sealed file: among those that this process holds, in its variables, where the
 * directory was sealed from, or where the installed service gets it.
 */
import { dirname, resolve } from "node:path";
import { parseEnv } from "node:util";
import { EngineError } from "../../base/errors.ts";
import { DEFAULT_DIR, ENV_PATH, SETTINGS_DIR } from "../../operations/install/choices.ts";
import { serviceDir } from "../../os/installation.ts";
import { readOrEmpty } from "../../os/mounts.ts";
import { asOwnerOf } from "../../store/os/owner.ts";
import { isSealed, readSealRecord, SEAL_FILE } from "./record.ts";
import {
  readSealKeys,
  SEAL_KEY_VARIABLE,
  type SealKeySource,
  type SealKeys,
  sealSourceText,
} from "./sources.ts";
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

function* sourcesIn(env: NodeJS.ProcessEnv, path: string): Generator<SealKeySource> {
  const { CAIRN_SEAL_KEY_FILE: file, CAIRN_SEAL_KEY_COMMAND: command } = env;
  if (env[SEAL_KEY_VARIABLE]) yield { kind: "variable", name: SEAL_KEY_VARIABLE };
  if (file) yield { kind: "file", name: resolve(file) };
  const recorded = recordedSourceOf(path);
  if (recorded !== null) yield recorded;
  if (command) yield { kind: "command", name: command };
}

type Candidate = { readonly source: SealKeySource; read(): SealKeys };

/** The installed service's variables and directory. Only root can read or write those variables. */
function installedService(): { service: NodeJS.ProcessEnv; dir: string } {
  const service = parseEnv(readOrEmpty(ENV_PATH));
  return { service, dir: service["CAIRN_DIR"] || (serviceDir() ?? DEFAULT_DIR) };
}

/** Where the installed service gets its key. Its command runs as the node's user. */
function* serviceCandidatesFor(path: string): Generator<Candidate> {
  const { service, dir } = installedService();
  if (![SETTINGS_DIR, dir].some((folder) => path.startsWith(`${folder}/`))) return;
  const env = { ...process.env, ...service };
  for (const source of sourcesIn(service, resolve(dir, SEAL_FILE)))
    yield { source, read: () => asOwnerOf(dir, () => readSealKeys(source, env)) };
}

function* candidatesFor(path: string): Generator<Candidate> {
  for (const source of sourcesIn(process.env, path))
    yield { source, read: () => readSealKeys(source, process.env) };
  yield* serviceCandidatesFor(path);
}

export const otherKeyText = (source: SealKeySource, keys: readonly SealKey[]): string =>
  `${sealSourceText(source)} has the key ${keys.map(({ id }) => id).join(" and ")}`;

/** Returns the key with this ID, which the file at `path` needs. Throws SEAL_KEY. */
export function findSealKey(id: string, path: string): SealKey {
  for (const text of heldTexts()) {
    const key = sealKeyOfBytes(Uint8Array.fromHex(text));
    if (key.id === id) return key;
  }
  return keyAmong(candidatesFor(resolve(path)), id, path);
}

function keyAmong(candidates: Iterable<Candidate>, id: string, path: string): SealKey {
  const problems = new Set<string>();
  for (const { source, read } of candidates)
    try {
      const keys = read();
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

/**
 * The key of this machine's installed node, or null if none is sealed. It is found as another unit of root's
 * would find it, without this process's variables. Throws SEAL_KEY.
 */
export function installedSealKey(): SealKey | null {
  const { dir } = installedService();
  const record = readSealRecord(dir);
  return record && keyAmong(serviceCandidatesFor(ENV_PATH), record.keyId, dir);
}
