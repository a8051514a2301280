/**
 * Salvages rows from a damaged data file (docs/design/storage.md). The cursor of `lmdb/tree.ts`
 * stops at the first damaged page. This goes on, and trusts nothing but each row's checksum.
 */
import { compareBytes, equalBytes, utf8 } from "../../base/bytes.ts";
import { unlessDamaged } from "../../base/errors.ts";
import { viewStored } from "../value.ts";
import { isDamage } from "./audit.ts";
import {
  BRANCH,
  DB_RECORD_BYTES,
  DEPTH_MAX,
  dbRecordAt,
  FLAGS_AT,
  keyEndOf,
  LEAF,
  LOWER_AT,
  lmdbNodeKey,
  MAIN_DB_AT,
  metaCommitId,
  nodeOffset,
  PAGE_HEADER_BYTES,
  PageFile,
  treeRootIn,
  u16,
  u48,
} from "./pages.ts";

/**
 * The rows of a damaged file that can still be reached and have a right checksum, in key order and
 * stored form, as copies. Below a damaged page number, they may be as of an earlier commit.
 */
export function* intactRows(
  path: string,
  name: string,
  from: Uint8Array = new Uint8Array(0),
): Generator<readonly [key: Uint8Array, stored: Uint8Array]> {
  const file = unlessUnreadable(() => new PageFile(path));
  if (file === undefined) return;
  try {
    const metas = unlessUnreadable(() => file.metas()) ?? [];
    const table = metas
      .toSorted((a, b) => metaCommitId(b) - metaCommitId(a))
      .map((meta) => [...reachable(file, treeRootIn(dbRecordAt(meta, MAIN_DB_AT)).page)])
      .find((rows) => rows.length > 0);
    // If the file has only one database, take it even if its name is damaged.
    const [, record] =
      table?.find(([key]) => table.length === 1 || equalBytes(key, utf8(`${name}\0`))) ?? [];
    if (record?.length !== DB_RECORD_BYTES) return;
    let last: Uint8Array = new Uint8Array(0);
    for (const [key, stored] of reachable(file, treeRootIn(record).page, from)) {
      if (compareBytes(key, from) < 0 || compareBytes(key, last) <= 0) continue;
      if (unlessDamaged(() => viewStored(name, key, stored)) === undefined) continue;
      last = key;
      yield [key, stored];
    }
  } finally {
    file.close();
  }
}

/** Whatever looks like a row under a page, skipping the children that lie before `from`. */
function* reachable(
  file: PageFile,
  page: number,
  from?: Uint8Array,
  seen = new Set<number>(),
  depth = 0,
): Generator<readonly [Uint8Array, Uint8Array]> {
  const bytes = new Uint8Array(file.pageBytes);
  if (depth > DEPTH_MAX || seen.has(page)) return;
  if (unlessDamaged(() => file.read(bytes, page) ?? true) === undefined) return;
  const isBranch = (u16(bytes, FLAGS_AT) & (BRANCH | LEAF)) === BRANCH;
  if (isBranch) seen.add(page);
  const count = Math.min(u16(bytes, LOWER_AT), bytes.length - PAGE_HEADER_BYTES) >> 1;
  for (let i = 0; i < count; i++) {
    const node = nodeOffset(bytes, i);
    if (keyEndOf(bytes, node) > bytes.length) continue;
    if (isBranch) {
      const end = i + 1 < count ? lmdbNodeKey(bytes, nodeOffset(bytes, i + 1)) : null;
      if (from === undefined || end === null || compareBytes(end, from) > 0)
        yield* reachable(file, u48(bytes, node), from, seen, depth + 1);
      continue;
    }
    const value = unlessDamaged(() => file.valueOf(bytes, node).slice());
    if (value !== undefined) yield [lmdbNodeKey(bytes, node).slice(), value];
  }
}

function unlessUnreadable<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (isDamage(error)) return undefined;
    throw error;
  }
}
