/**
 * The file `cluster.secret`: 32 random bytes that all nodes of a cluster share. The root key of S3
 * is derived from it, and it seals the secrets of other access keys. It has the form and the mode
 * (0600) of an identity file.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { equalBytes } from "../base/bytes.ts";
import { replaceFile } from "../os/replace-file.ts";
import { secretIdOf } from "../s3/policy/keys.ts";
import { createSeedFile, readSeedFile, storedSeedText } from "./identity-file.ts";

export const SECRET_FILE = "cluster.secret";

export function readSecret(dir: string): Uint8Array | null {
  const path = join(dir, SECRET_FILE);
  return existsSync(path) ? readSeedFile(path) : null;
}

/** Keeps the node's secret if it has one. Otherwise stores `secret`, or a new one. */
export const ensureSecret = (dir: string, secret?: Uint8Array): Uint8Array =>
  readSecret(dir) ?? createSeedFile(join(dir, SECRET_FILE), secret);

export const writeSecret = (path: string, secret: Uint8Array): Promise<void> =>
  replaceFile(path, storedSeedText(path, secret), 0o600);

/**
 * Replaces the cluster secret. If the previous secret is not in `older`, it may be the only copy, so it
 * is kept in a backup file, whose path is returned.
 */
export async function replaceSecret(
  dir: string,
  secret: Uint8Array,
  older: readonly Uint8Array[],
): Promise<string | null> {
  const path = join(dir, SECRET_FILE);
  const found = readSecret(dir);
  const isUnknown = found !== null && ![secret, ...older].some((each) => equalBytes(each, found));
  const aside = isUnknown ? `${path}.${secretIdOf(found)}` : null;
  if (found !== null && aside !== null) await writeSecret(aside, found);
  await writeSecret(path, secret);
  return aside;
}

/** Gives the nodes in these folders the same secret: the one that one of them has, or a new one. */
export function shareSecret(dirs: readonly string[]): Uint8Array | undefined {
  let secret = dirs.map(readSecret).find((each) => each !== null);
  for (const dir of dirs) secret = ensureSecret(dir, secret);
  return secret;
}
