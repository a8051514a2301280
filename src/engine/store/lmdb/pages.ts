/**
 * The layout of LMDB's data file, and a reader of its pages that checks each one
 * (docs/design/storage.md). Never writes.
 *
 * In data version 2 (little-endian), a page is a 24-byte header and its content. Pages 0 and 1 are
 * meta pages. A branch or leaf has the offsets of its nodes at its start, and the nodes at its end.
 */
import { closeSync, openSync, readSync } from "node:fs";
import { compareSlices } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { VALUE_BYTES_MAX } from "../limits.ts";
import { STORED_HEADER_BYTES } from "../value.ts";

export const PAGE_HEADER_BYTES = 24;
const [PAGE_BYTES_MIN, PAGE_BYTES_MAX] = [256, 65_536];
/** Offsets in a page's header. */
export const COMMIT_ID_AT = 8;
export const FLAGS_AT = 18;
export const LOWER_AT = 20;
const UPPER_AT = 22;
/** A page's flags. */
export const BRANCH = 0x01;
export const LEAF = 0x02;
export const OVERFLOW = 0x04;
const META = 0x08;

export const NODE_HEADER_BYTES = 8;
/** The flags of a node, which is LMDB's term for one entry of a page. */
export const NODE_BIG = 0x01;
export const NODE_DATABASE = 0x02;
/** What a leaf keeps of a large value: its first page, commit and page count, each a u64. */
const LARGE_RECORD_BYTES = 24;

/** Offsets in a meta page. The free list's record begins with the page size. */
const MAGIC_AT = PAGE_HEADER_BYTES;
const VERSION_AT = PAGE_HEADER_BYTES + 4;
export const FREE_DB_AT = PAGE_HEADER_BYTES + 24;
export const MAIN_DB_AT = PAGE_HEADER_BYTES + 72;
export const LAST_PAGE_AT = PAGE_HEADER_BYTES + 120;
const META_COMMIT_AT = PAGE_HEADER_BYTES + 128;
const META_END = PAGE_HEADER_BYTES + 136;
const META_MAGIC = 0xbeefc0de;
const DATA_VERSION = 2;

/** A database's record (MDB_db), and offsets in it. */
export const DB_RECORD_BYTES = 48;
export const RECORD_FLAGS_AT = 4;
const DEPTH_AT = 6;
export const PAGE_COUNTS_AT = [8, 16, 24];
const ROWS_AT = 32;
const ROOT_AT = 40;
/** LMDB's limit on a tree's depth. A deeper path must be a cycle. */
export const DEPTH_MAX = 32;

export const metaCommitId = (meta: Uint8Array): number => u64(meta, META_COMMIT_AT);
export const dbRecordAt = (meta: Uint8Array, at: number): Uint8Array =>
  meta.subarray(at, at + DB_RECORD_BYTES);
export const rowCountIn = (database: Uint8Array): number => u64(database, ROWS_AT);

export type TreeRoot = { readonly page: number; readonly depth: number };

export const treeRootIn = (database: Uint8Array): TreeRoot => ({
  page: u64(database, ROOT_AT),
  depth: u16(database, DEPTH_AT),
});

export const u16 = (bytes: Uint8Array, at: number): number =>
  (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
export const u32 = (bytes: Uint8Array, at: number): number =>
  u16(bytes, at) + u16(bytes, at + 2) * 0x1_0000;
/** Reads a little-endian 48-bit number, which is how a branch node stores a page number. */
export const u48 = (bytes: Uint8Array, at: number): number =>
  u32(bytes, at) + u16(bytes, at + 4) * 0x1_0000_0000;
/** Reads a little-endian u64. It is inexact above 2^53, which no intact page number or count reaches. */
export const u64 = (bytes: Uint8Array, at: number): number =>
  u32(bytes, at) + u32(bytes, at + 4) * 0x1_0000_0000;

/** The byte offset of a page's node (entry) with this index. */
export const nodeOffset = (page: Uint8Array, index: number): number =>
  PAGE_HEADER_BYTES + u16(page, PAGE_HEADER_BYTES + 2 * index);
export const nodeFlags = (page: Uint8Array, node: number): number => u16(page, node + 4);
export const keyEndOf = (page: Uint8Array, node: number): number =>
  node + NODE_HEADER_BYTES + u16(page, node + 6);
export const lmdbNodeKey = (page: Uint8Array, node: number): Uint8Array =>
  page.subarray(node + NODE_HEADER_BYTES, keyEndOf(page, node));
export const isOverflowNode = (page: Uint8Array, node: number): boolean =>
  (nodeFlags(page, node) & NODE_BIG) !== 0;

export const compareKey = (page: Uint8Array, node: number, key: Uint8Array): number =>
  compareSlices(page, node + NODE_HEADER_BYTES, keyEndOf(page, node), key, 0, key.length);
export const compareNodes = (a: Uint8Array, aNode: number, b: Uint8Array, bNode: number): number =>
  compareSlices(
    a,
    aNode + NODE_HEADER_BYTES,
    keyEndOf(a, aNode),
    b,
    bNode + NODE_HEADER_BYTES,
    keyEndOf(b, bNode),
  );

/** Reads the pages of a data file. A damaged one is STORE_CORRUPT, naming the page. */
export class PageFile {
  readonly path: string;
  readonly pageBytes: number;
  /** Caches the verified large values by first page, each with a hash of the key and commit that were checked. */
  readonly intact = new Map<number, number>();
  private readonly fd: number;
  /** For each offset, the length of the node that starts there. All zero between two checks. */
  private readonly lengths: Uint16Array;
  private large = new Uint8Array(0);

  /** Opens a data file. Throws STORE_TRUNCATED or STORE_CORRUPT if its first meta page is unusable. */
  constructor(path: string) {
    this.path = path;
    this.fd = openSync(path, "r");
    try {
      this.pageBytes = checkMeta(path, this.metaAt(0), 0);
    } catch (error) {
      this.close();
      throw error;
    }
    this.lengths = new Uint16Array(this.pageBytes);
  }

  /** The start of both meta pages, unchecked. Throws STORE_TRUNCATED. */
  metas(): [Uint8Array, Uint8Array] {
    return [this.metaAt(0), this.metaAt(this.pageBytes)];
  }

  private metaAt(at: number): Uint8Array {
    const meta = new Uint8Array(META_END);
    if (readSync(this.fd, meta, 0, META_END, at) < META_END)
      throw new EngineError("STORE_TRUNCATED", `${this.path}: ends inside the meta page at ${at}`);
    return meta;
  }

  close(): void {
    closeSync(this.fd);
  }

  read(into: Uint8Array, page: number, bytes = into.length, offset = 0): void {
    const at = page * this.pageBytes + offset;
    if (!Number.isSafeInteger(at) || readSync(this.fd, into, 0, bytes, at) < bytes)
      throw this.damaged(page, "it is beyond the end of the file");
  }

  /**
   * Checks a branch or leaf page and returns its node count. LMDB packs the nodes without a gap at
   * the end of the page, so a wrong count, offset or length always leaves a gap or an overlap.
   */
  nodeCountOf(bytes: Uint8Array, page: number, kind: typeof BRANCH | typeof LEAF): number {
    const { pageBytes, lengths } = this;
    if (u64(bytes, 0) !== page || u16(bytes, FLAGS_AT) !== kind)
      throw this.damaged(
        page,
        `it is not the ${kind === LEAF ? "leaf" : "branch"} that is expected`,
      );
    const [lower, upper] = [u16(bytes, LOWER_AT), u16(bytes, UPPER_AT)];
    if (lower === 0 || lower % 2 === 1 || lower > upper || PAGE_HEADER_BYTES + upper > pageBytes)
      throw this.damaged(page, "its header is wrong");
    const count = lower >> 1;
    for (let i = 0; i < count; i++) {
      const node = nodeOffset(bytes, i);
      if (node + NODE_HEADER_BYTES > pageBytes) continue;
      const valueBytes =
        kind === BRANCH ? 0 : isOverflowNode(bytes, node) ? LARGE_RECORD_BYTES : u32(bytes, node);
      const end = keyEndOf(bytes, node) + valueBytes;
      if (end <= pageBytes) lengths[node] = end - node + (end % 2);
    }
    let [at, found] = [PAGE_HEADER_BYTES + upper, 0];
    for (let length = lengths[at] ?? 0; length > 0; length = lengths[at] ?? 0) {
      lengths[at] = 0;
      at += length;
      found++;
    }
    if (at === pageBytes && found === count) return count;
    lengths.fill(0);
    throw this.damaged(page, "its rows do not fill it");
  }

  /** The value of a leaf's node, as a view that the next call may overwrite. */
  valueOf(leaf: Uint8Array, node: number, bytesMax = STORED_HEADER_BYTES + VALUE_BYTES_MAX) {
    const [at, length] = [keyEndOf(leaf, node), u32(leaf, node)];
    if (!isOverflowNode(leaf, node)) return leaf.subarray(at, at + length);
    if (length > bytesMax) throw this.damaged(u64(leaf, 0), `it has a value of ${length} bytes`);
    const end = PAGE_HEADER_BYTES + length;
    if (this.large.length < end) this.large = new Uint8Array(2 ** Math.ceil(Math.log2(end)));
    this.read(this.large, u64(leaf, at), end);
    return this.large.subarray(PAGE_HEADER_BYTES, end);
  }

  /** Bytes `[from, to)` of a leaf node's value, cut at its end. The rest of a large one is not read. */
  partOf(leaf: Uint8Array, node: number, from: number, to: number): Uint8Array {
    if (!isOverflowNode(leaf, node)) return this.valueOf(leaf, node).subarray(from, to);
    const length = Math.max(0, Math.min(to, u32(leaf, node)) - from);
    if (this.large.length < length) this.large = new Uint8Array(length);
    this.read(this.large, u64(leaf, keyEndOf(leaf, node)), length, PAGE_HEADER_BYTES + from);
    return this.large.subarray(0, length);
  }

  damaged(page: number, why: string): EngineError {
    return new EngineError("STORE_CORRUPT", `${this.path}: page ${page} is damaged: ${why}`);
  }
}

/** Returns the page size. Throws STORE_CORRUPT unless this is a meta page. */
export function checkMeta(path: string, meta: Uint8Array, page: number): number {
  if (
    (u16(meta, FLAGS_AT) & META) === 0 ||
    u32(meta, MAGIC_AT) !== META_MAGIC ||
    u16(meta, VERSION_AT) !== DATA_VERSION
  )
    throw new EngineError(
      "STORE_CORRUPT",
      `${path}: no meta page of data version ${DATA_VERSION} at page ${page}`,
    );
  const pageBytes = u32(meta, FREE_DB_AT);
  if (pageBytes < PAGE_BYTES_MIN || pageBytes > PAGE_BYTES_MAX)
    throw new EngineError("STORE_CORRUPT", `${path}: page size ${pageBytes}`);
  return pageBytes;
}
