/**
 * The files of a node under `tls.auto` (docs/design/tls.md). All of them can be made again from the
 * cluster secret, so no backup has them, and a damaged one counts as missing.
 */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import type { AuthoritySeeds } from "../operations/authority.ts";
import { KEY_FILE_LIMIT } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";
import { sealKeyOfDir } from "./seal/keys.ts";
import { readOpened, sealText } from "./seal/texts.ts";

export const AUTO_TLS_FOLDER = "tls-auto";
/** QEMU and libnbd look for an authority under this name. */
export const AUTHORITY_FILE = "ca-cert.pem";
/** The start of an authority's common name. */
export const AUTHORITY_NAME = "Cairn authority";
export const isOwnAuthority = ({ subject }: { readonly subject: string }): boolean =>
  subject.startsWith(`CN=${AUTHORITY_NAME} `);
const SEEDS_FILE = "authority.key";
/** The node's certificate and key share a file, so that one rename replaces both. */
const NODE_FILE = "node.pem";

export function autoTlsPaths(dir: string): Record<"ca" | "cert" | "key" | "seeds", string> {
  const pathOf = (name: string): string => join(dir, AUTO_TLS_FOLDER, name);
  const cert = pathOf(NODE_FILE);
  return { ca: pathOf(AUTHORITY_FILE), cert, key: cert, seeds: pathOf(SEEDS_FILE) };
}

/** Returns the seeds in a list, or null if it is not a list of one or two seeds. */
export function seedsIn(list: readonly string[]): AuthoritySeeds | null {
  const [current, ...previous] = list;
  const isValid = previous.length <= 1 && list.every((seed) => /^[0-9a-f]{96}$/.test(seed));
  return current !== undefined && isValid ? [current, ...previous] : null;
}

export const readSeeds = (dir: string): Promise<AuthoritySeeds | null> =>
  readOpened(autoTlsPaths(dir).seeds, KEY_FILE_LIMIT).then(
    (text) => seedsIn(text.trim().split("\n")),
    () => null,
  );

export async function writeAutoFile(
  dir: string,
  file: "ca" | "cert" | "seeds",
  text: string,
): Promise<void> {
  await mkdir(join(dir, AUTO_TLS_FOLDER), { recursive: true, mode: 0o755 });
  const stored = file === "ca" ? text : sealText(sealKeyOfDir(dir), text);
  await replaceFile(autoTlsPaths(dir)[file], stored, file === "ca" ? 0o644 : 0o600);
}

export const writeSeeds = (dir: string, seeds: AuthoritySeeds): Promise<void> =>
  writeAutoFile(dir, "seeds", `${seeds.join("\n")}\n`);
