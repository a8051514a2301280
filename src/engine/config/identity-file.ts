/**
 * An Ed25519 key file. It has two lines, the seed as 64 hex digits and its public key, so that a
 * damaged file is rejected instead of becoming another identity. Only the owner may have read
 * access. Never overwrites a file and never fixes its mode: a key that others could read must be
 * replaced.
 */

import {
  closeSync,
  constants,
  existsSync,
  fchmodSync,
  fstatSync,
  fsyncSync,
  linkSync,
  openSync,
  readSync,
  renameSync,
  statSync,
  unlinkSync,
  writeSync,
} from "node:fs";
import { dirname } from "node:path";
import { fromHex, fromUtf8, toHex, utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { random } from "../os/random.ts";
import { KEY_FILE_LIMIT } from "../os/read-whole.ts";
import { syncFolderNow } from "../store/os/file-system.ts";
import { keyPairOf, publicKeyText, SEED_BYTES } from "../wire/identity.ts";
import { sealKeyOfDir } from "./seal/keys.ts";
import { openText, sealText } from "./seal/texts.ts";

const GROUP_MODE = 0o070;
const OTHERS_MODE = 0o007;
const SET_GROUP_ID = 0o2000;

/**
 * Returns the permission bits that a key file must not have. Group access is allowed in a set-group-ID
 * folder of one of our groups, because Kubernetes's `fsGroup` grants it at each mount.
 */
export function forbiddenModeOf(path: string, gid: number): number {
  const folder = statSync(dirname(path));
  const isOwn = process.getgid?.() === gid || process.getgroups?.().includes(gid) === true;
  const isPodGroup = (folder.mode & SET_GROUP_ID) !== 0 && folder.gid === gid && isOwn;
  return isPodGroup ? OTHERS_MODE : GROUP_MODE | OTHERS_MODE;
}

const seedFileText = (seed: Uint8Array): string =>
  `${toHex(seed)}\n${publicKeyText(keyPairOf(seed).publicKey)}\n`;
/** The text to write at `path`, which is sealed if its directory is. */
export const storedSeedText = (path: string, seed: Uint8Array): string =>
  sealText(sealKeyOfDir(dirname(path)), seedFileText(seed));

/**
 * Reads a key file's seed. Throws NOT_FOUND, IDENTITY_MODE if its permissions are too open, SEAL_KEY,
 * or IDENTITY_CORRUPT if it is not what `createSeedFile` writes.
 */
export function readSeedFile(path: string): Uint8Array {
  const file = openFile(path);
  try {
    const stat = fstatSync(file);
    const mode = stat.mode & 0o777;
    if (!stat.isFile()) throw new EngineError("IDENTITY_CORRUPT", `${path} is not a regular file`);
    if ((mode & forbiddenModeOf(path, stat.gid)) !== 0)
      throw new EngineError("IDENTITY_MODE", `${path} has mode ${octal(mode)}, expected 0600`);
    const raw = new Uint8Array(KEY_FILE_LIMIT.bytesMax);
    const length = readSync(file, raw, 0, raw.length, 0);
    return seedOf(path, raw.subarray(0, length));
  } finally {
    closeSync(file);
  }
}

/** Renames an existing seed file out of the way. It may be the only copy of a key, so it is not deleted. */
export function setSeedAside(path: string): void {
  if (existsSync(path)) renameSync(path, `${path}.replaced-${toHex(random(4))}`);
}

/** Creates a seed file of mode 0600, atomically and durably. Throws NODE_EXISTS if the file exists. */
export function createSeedFile(path: string, seed: Uint8Array = random(SEED_BYTES)): Uint8Array {
  const raw = utf8(storedSeedText(path, seed));
  const draft = `${path}.${process.pid}`;
  const file = createFile(draft);
  try {
    fchmodSync(file, 0o600);
    for (let at = 0; at < raw.length;) at += writeSync(file, raw, at);
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
  try {
    linkSync(draft, path); // unlike rename, this never overwrites
  } catch (cause) {
    if (codeOf(cause) === "EEXIST")
      throw new EngineError(
        "NODE_EXISTS",
        `${path} already exists; an identity is never overwritten`,
        { cause },
      );
    throw new EngineError("FAILED", `${path} cannot be created: ${codeOf(cause)}`, { cause });
  } finally {
    unlinkSync(draft);
  }
  syncFolderNow(dirname(path));
  return seed;
}

function seedOf(path: string, raw: Uint8Array): Uint8Array {
  const damaged = (cause?: unknown) =>
    new EngineError(
      "IDENTITY_CORRUPT",
      `${path}: expected a seed of 64 hex digits and, on a second line, the public key it makes`,
      { cause },
    );
  let text: string;
  try {
    text = fromUtf8(raw);
  } catch (cause) {
    throw damaged(cause);
  }
  text = openText(path, text);
  const seed = fromHex(text.slice(0, 2 * SEED_BYTES));
  if (seed === null || seed.length !== SEED_BYTES || text !== seedFileText(seed)) throw damaged();
  return seed;
}

function openFile(path: string): number {
  try {
    return openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  } catch (cause) {
    const code = codeOf(cause);
    if (code === "ENOENT")
      throw new EngineError("NOT_FOUND", `there is no identity file ${path}`, { cause });
    if (code === "ELOOP")
      throw new EngineError(
        "IDENTITY_CORRUPT",
        `${path} is a symbolic link, expected a regular file`,
        {
          cause,
        },
      );
    throw new EngineError("FAILED", `${path} cannot be opened: ${code}`, { cause });
  }
}

function createFile(path: string): number {
  try {
    return openSync(
      path,
      constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC | constants.O_NOFOLLOW,
      0o600,
    );
  } catch (cause) {
    throw new EngineError("FAILED", `${path} cannot be created: ${codeOf(cause)}`, { cause });
  }
}

const codeOf = (cause: unknown): string =>
  cause instanceof Error && "code" in cause ? String(cause.code) : String(cause);
const octal = (mode: number): string => `0${mode.toString(8).padStart(3, "0")}`;
