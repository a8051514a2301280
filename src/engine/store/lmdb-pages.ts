/**
 * Scans a whole database in key order, directly from the pages of LMDB's data file. LMDB's cursor
 * costs a native call and several objects per row, and leaves every page mapped; here sixteen
 * adjacent leaves take one read. The caller holds a read transaction, which keeps the pages from
 * being reused, and supplies the tree's root. The layout is in `lmdb-file.ts`. Hot path: read
 * buffers are reused.
 */
import { closeSync, openSync, readSync } from "node:fs";
import { EngineError } from "../base/errors.ts";
import { VALUE_BYTES_MAX } from "./limits.ts";
import { BRANCH, DEPTH_MAX, LEAF, NODE_BIG, PAGE_HEADER_BYTES } from "./lmdb-file.ts";
import { NODE_HEADER_BYTES, rootIn, u16, u48 } from "./lmdb-tree.ts";
import type { RowBlock } from "./row-block.ts";
import { STORED_HEADER_BYTES } from "./value.ts";

/** How many adjacent leaves are read at once. The leaves of a copied store are adjacent. */
const RUN_PAGES = 16;
/** The offset of the row count (u64) in a database's record (MDB_db). */
const ROWS_AT = 32;
const FROM_FIRST = new Uint8Array(0);

export class PageReader {
  private readonly path: string;
  private readonly pageBytes: number;
  private readonly file: number;
  private readonly run: Buffer;
  /** The current branch page on each level. */
  private readonly branches: Buffer[] = [];
  private large: Buffer = Buffer.alloc(0);

  constructor(path: string, pageBytes: number) {
    this.path = path;
    this.pageBytes = pageBytes;
    this.run = Buffer.alloc(RUN_PAGES * pageBytes);
    this.file = openSync(path, "r");
  }

  close(): void {
    closeSync(this.file);
  }

  /**
   * Adds rows from a key on until the block is full. `database` is its record in the table of
   * databases. Throws STORE_CORRUPT, naming the page.
   */
  addRows(block: RowBlock, database: Uint8Array, from: Uint8Array): void {
    const { page: root, depth } = rootIn(database);
    if (depth > DEPTH_MAX) throw this.damaged(root);
    if (depth === 1) this.addLeaves(block, root, 1, from);
    else if (depth > 1) this.addBelow(block, root, depth - 1, from);
  }

  /** Adds the rows under a branch page that is `height` levels above the leaves. */
  private addBelow(block: RowBlock, page: number, height: number, from: Uint8Array): void {
    this.branches[height] ??= Buffer.alloc(this.pageBytes);
    const bytes = this.branches[height];
    this.read(bytes, page, 1);
    const count = this.nodesOf(bytes, 0, page, BRANCH);
    const first = from.length === 0 ? 0 : lastUpTo(bytes, count, from);
    for (let i = first; i < count && block.refused === null; ) {
      const child = u48(bytes, nodeAt(bytes, 0, i));
      const start = i === first ? from : FROM_FIRST;
      if (height > 1) {
        this.addBelow(block, child, height - 1, start);
        i++;
        continue;
      }
      let length = 1;
      while (
        length < RUN_PAGES &&
        i + length < count &&
        u48(bytes, nodeAt(bytes, 0, i + length)) === child + length
      )
        length++;
      this.addLeaves(block, child, length, start);
      i += length;
    }
  }

  private addLeaves(block: RowBlock, page: number, length: number, from: Uint8Array): void {
    const { run, pageBytes } = this;
    this.read(run, page, length);
    for (let i = 0; i < length && block.refused === null; i++)
      this.addLeaf(block, i * pageBytes, page + i, i === 0 ? from : FROM_FIRST);
  }

  private addLeaf(block: RowBlock, base: number, page: number, from: Uint8Array): void {
    const { run, pageBytes } = this;
    const count = this.nodesOf(run, base, page, LEAF);
    for (let i = from.length === 0 ? 0 : firstFrom(run, base, 0, count, from); i < count; i++) {
      const at = nodeAt(run, base, i);
      const keyEnd = at + NODE_HEADER_BYTES + u16(run, at + 6);
      const length = u16(run, at) + u16(run, at + 2) * 0x1_0000;
      const isLarge = (u16(run, at + 4) & NODE_BIG) !== 0;
      if (
        keyEnd + (isLarge ? 8 : length) > base + pageBytes ||
        length > STORED_HEADER_BYTES + VALUE_BYTES_MAX
      )
        throw this.damaged(page);
      block.addKey(run, at + NODE_HEADER_BYTES, keyEnd);
      const to = block.addValue(length);
      if (to === null) return;
      if (isLarge)
        this.readLarge(u48(run, keyEnd), length).copy(
          block.bytes,
          to,
          PAGE_HEADER_BYTES,
          PAGE_HEADER_BYTES + length,
        );
      else run.copy(block.bytes, to, keyEnd, keyEnd + length); // a view of it would cost as much as the copy
    }
  }

  /** A value with pages of its own: one header, then all of it. */
  private readLarge(page: number, length: number): Buffer {
    const count = Math.ceil((PAGE_HEADER_BYTES + length) / this.pageBytes);
    if (this.large.length < count * this.pageBytes)
      this.large = Buffer.alloc(count * this.pageBytes);
    this.read(this.large, page, count);
    return this.large;
  }

  private read(into: Buffer, page: number, count: number): void {
    const [at, bytes] = [page * this.pageBytes, count * this.pageBytes];
    if (!Number.isSafeInteger(at) || readSync(this.file, into, 0, bytes, at) < bytes)
      throw this.damaged(page);
  }

  /**
   * A page's node count, after checking that it is of this kind and that its nodes and keys fit.
   */
  private nodesOf(bytes: Buffer, base: number, page: number, kind: number): number {
    const count = u16(bytes, base + 20) >> 1;
    if ((u16(bytes, base + 18) & kind) === 0 || PAGE_HEADER_BYTES + 2 * count > this.pageBytes)
      throw this.damaged(page);
    for (let i = 0; i < count; i++) {
      const at = nodeAt(bytes, base, i);
      if (at + NODE_HEADER_BYTES + u16(bytes, at + 6) > base + this.pageBytes)
        throw this.damaged(page);
    }
    return count;
  }

  private damaged(page: number): EngineError {
    return new EngineError("STORE_CORRUPT", `${this.path}: page ${page} is damaged`);
  }
}

export const rowCountIn = (database: Uint8Array): number => u48(database, ROWS_AT);

const nodeAt = (bytes: Uint8Array, base: number, i: number): number =>
  base + PAGE_HEADER_BYTES + u16(bytes, base + PAGE_HEADER_BYTES + 2 * i);

/** Index of the first node in `[low, high)` whose key is not below this one. */
function firstFrom(
  bytes: Buffer,
  base: number,
  low: number,
  high: number,
  key: Uint8Array,
): number {
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compareNode(bytes, nodeAt(bytes, base, middle), key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The child that a key belongs to: the last whose first key is not above it. The first child has no key. */
function lastUpTo(bytes: Buffer, count: number, key: Uint8Array): number {
  const at = firstFrom(bytes, 0, 1, count, key);
  return at < count && compareNode(bytes, nodeAt(bytes, 0, at), key) === 0 ? at : at - 1;
}

function compareNode(bytes: Buffer, node: number, key: Uint8Array): number {
  const from = node + NODE_HEADER_BYTES;
  return bytes.compare(key, 0, key.length, from, from + u16(bytes, node + 6));
}
