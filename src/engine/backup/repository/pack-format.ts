/**
 * The names and encodings of packs and index files (docs/design/backup.md). A pack ends in a table of
 * its blobs. An index file only repeats the tables of many packs, so none is needed to restore.
 */
import { concatBytes, readU32be, writeU32be } from "../../base/bytes.ts";
import type { StorageTarget } from "../../client/target/target.ts";
import { fixed, list, struct, u32 } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { ID_BYTES, type RepositoryKeys } from "./keys.ts";

export const PACKS_DIR = "packs/";
export const INDEX_DIR = "index/";
/** This folder holds an empty file for each pack in which `verify` has found damage. */
export const DAMAGED_DIR = "damaged/";
export const PACK_PATH = /^packs\/[0-9a-f]{2}\/([0-9a-f]{32})$/;
export const INDEX_PATH = /^index\/[0-9a-f]{32}$/;
export const PACK_BLOBS_MAX = 8_192;
/** An index file is closed once it lists this many blobs. */
export const BLOBS_PER_INDEX = 32_768;
const LENGTH_BYTES = 4;

const blobs = list(struct({ id: fixed(ID_BYTES), length: u32 }), PACK_BLOBS_MAX);
const table = record("table of a pack", { blobs });
export const indexFile = record("index", {
  packs: list(struct({ name: fixed(16), size: u32, blobs }), BLOBS_PER_INDEX),
});
export type PackTable = ReturnType<typeof blobs.read>;

export const packPath = (name: string): string => `${PACKS_DIR}${name.slice(0, 2)}/${name}`;

export function sealPackTable(keys: RepositoryKeys, path: string, blobs: PackTable): Uint8Array {
  const sealed = keys.seal(path, table.encode({ blobs }));
  const end = concatBytes(sealed, new Uint8Array(LENGTH_BYTES));
  writeU32be(end, sealed.length, sealed.length);
  return end;
}

/** Reads the table of blobs at the end of a pack. Returns null if it is damaged. */
export async function readPackTable(
  source: Pick<StorageTarget, "read">,
  keys: RepositoryKeys,
  { path, size }: { readonly path: string; readonly size: number },
): Promise<PackTable | null> {
  const to = size - LENGTH_BYTES;
  const length = to > 0 ? await source.read(path, { from: to, to: size }) : null;
  const from = length?.length === LENGTH_BYTES ? to - readU32be(length, 0) : -1;
  const sealed = from >= 0 && from < to ? await source.read(path, { from, to }) : null;
  const data = sealed && keys.open(path, sealed);
  const found = data && table.decode(data).blobs;
  return found?.reduce((sum, blob) => sum + blob.length, 0) === from ? found : null;
}
