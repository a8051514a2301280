/**
 * Finds the files with secrets in a node's directory that other users can get at.
 */
import { type Stats, statSync } from "node:fs";
import { join } from "node:path";
import { KEY_FILES } from "../directory/contents.ts";
import { CONFIG_FILE, type NodeConfig } from "./config.ts";
import { forbiddenModeOf } from "./identity-file.ts";

export type ExposedFile = { readonly path: string; readonly mode: string };

/** TLS keys and configs are commonly shared with a group on purpose. */
const OTHERS = 0o007;

/** `node` is null if its config is not known, and then only its keys are checked. */
export function exposedFiles(dir: string, node: NodeConfig | null): ExposedFile[] {
  // A node does not start with such a key.
  const files = KEY_FILES.flatMap((name) => {
    const path = join(dir, name);
    const stat = statOf(path);
    return stat === null ? [] : { path, forbidden: forbiddenModeOf(path, stat.gid) };
  });
  if ((node?.adminToken ?? node?.logToken ?? node?.publish.s3.secretKey ?? null) !== null)
    files.push({ path: join(dir, CONFIG_FILE), forbidden: OTHERS });
  for (const path of new Set([
    ...(node?.tls ? [node.tls.key, node.tls.clientKey] : []),
    ...(node?.tokenFiles ?? []),
  ]))
    files.push({ path, forbidden: OTHERS });
  return files.flatMap(({ path, forbidden }) => {
    const mode = (statOf(path)?.mode ?? 0) & 0o777;
    return (mode & forbidden) === 0 ? [] : { path, mode: mode.toString(8).padStart(4, "0") };
  });
}

/** Null if the file is missing, or hidden from this user. */
function statOf(path: string): Stats | null {
  try {
    return statSync(path);
  } catch {
    return null;
  }
}
