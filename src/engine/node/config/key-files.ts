/**
 * Finds the files with secrets in a node's directory that other users can get at.
 */
import { statSync } from "node:fs";
import { join } from "node:path";
import { SECRET_FILE } from "./cluster-secret.ts";
import { CONFIG_FILE, IDENTITY_FILE, LOG_KEY_FILE, type NodeConfig } from "./config.ts";

export type ExposedFile = { readonly path: string; readonly mode: string };

/** A node does not start with such a key. */
const GROUP_AND_OTHERS = 0o077;
/** TLS keys and configs are commonly shared with a group on purpose. */
const OTHERS = 0o007;

/** `node` is null if its config is not known, and then only its keys are checked. */
export function exposedFiles(dir: string, node: NodeConfig | null): ExposedFile[] {
  const files = [IDENTITY_FILE, LOG_KEY_FILE, SECRET_FILE].map((name) => ({
    path: join(dir, name),
    forbidden: GROUP_AND_OTHERS,
  }));
  if ((node?.adminToken ?? node?.logToken ?? node?.publish.s3.secretKey ?? null) !== null)
    files.push({ path: join(dir, CONFIG_FILE), forbidden: OTHERS });
  for (const path of new Set(node?.tls ? [node.tls.key, node.tls.clientKey] : []))
    files.push({ path, forbidden: OTHERS });
  return files.flatMap(({ path, forbidden }) => {
    const mode = modeOf(path);
    return (mode & forbidden) === 0 ? [] : { path, mode: mode.toString(8).padStart(4, "0") };
  });
}

/** 0 if the file is missing, or hidden from this user. */
function modeOf(path: string): number {
  try {
    return statSync(path).mode & 0o777;
  } catch {
    return 0;
  }
}
