/**
 * Finds the files with secrets in a node's directory that other users can get at.
 */

import { type Stats, statSync } from "node:fs";
import { join } from "node:path";
import { autoTlsPaths } from "./auto-tls-files.ts";
import { CONFIG_FILE, type NodeConfig } from "./config.ts";
import { KEY_FILES } from "./contents.ts";
import { forbiddenModeOf } from "./identity-file.ts";
import { readSealRecord } from "./seal/record.ts";

export type ExposedFile = { readonly path: string; readonly mode: string };

/** The permission bits for other users. Group access is allowed, since TLS keys and configs are often shared. */
const OTHERS = 0o007;

/** Lists the secret files that other users can access. If `node` is null, only the key files are checked. */
export function exposedFiles(dir: string, node: NodeConfig | null): ExposedFile[] {
  // A node refuses to start if one of these key files is exposed.
  const files = KEY_FILES.flatMap((name) => {
    const path = join(dir, name);
    const stat = statOf(path);
    return stat === null ? [] : { path, forbidden: forbiddenModeOf(path, stat.gid) };
  });
  const secret = node?.adminToken ?? node?.logToken ?? node?.publish.s3.secretKey ?? null;
  if (secret !== null || node?.webhooks.some(({ authToken }) => authToken !== null))
    files.push({ path: join(dir, CONFIG_FILE), forbidden: OTHERS });
  for (const path of new Set([
    ...(node?.tls ? [node.tls.key, node.tls.clientKey] : []),
    autoTlsPaths(dir).seeds,
    ...(node?.tokenFiles ?? []),
    ...(node === null ? [] : sealKeyFilesOf(dir)),
  ]))
    files.push({ path, forbidden: OTHERS });
  return files.flatMap(({ path, forbidden }) => {
    const mode = (statOf(path)?.mode ?? 0) & 0o777;
    return (mode & forbidden) === 0 ? [] : { path, mode: mode.toString(8).padStart(4, "0") };
  });
}

/** Lists the file from which a sealed directory last had its key, if it was a file. */
export function sealKeyFilesOf(dir: string): string[] {
  try {
    const source = readSealRecord(dir)?.source;
    return source?.kind === "file" ? [source.name] : [];
  } catch {
    return []; // the check of the next start reports a damaged record
  }
}

/** Returns a file's status, or null if the file is missing or hidden from this user. */
function statOf(path: string): Stats | null {
  try {
    return statSync(path);
  } catch {
    return null;
  }
}
