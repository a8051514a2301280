/**
 * A cursor over one of LMDB's trees that reads the data file itself and checks each page that it
 * passes (docs/design/storage.md). LMDB's own cursor trusts its pages, so one flipped bit can hide
 * a row from it. Here a key is absent only if the rows on both sides of its place are intact. The
 * caller holds a read transaction, or the file is not in use. The layout is in `lmdb-file.ts`.
 * Hot path: buffers are reused, and a page that the cursor already holds is not read again.
 */
import { closeSync, openSync, readSync } from "node:fs";
import { comparePieces } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { VALUE_BYTES_MAX } from "./limits.ts";
import { BRANCH, DEPTH_MAX, LEAF, NODE_BIG, PAGE_HEADER_BYTES } from "./lmdb-file.ts";
import { checkStored, keyText, lowHash, STORED_HEADER_BYTES } from "./value.ts";

export const NODE_HEADER_BYTES = 8;
/** What a leaf keeps of a large value: its first page, commit and page count, each a u64. */
const LARGE_RECORD_BYTES = 24;
/** Offsets in a page's header. */
export const COMMIT_AT = 8;
export const FLAGS_AT = 18;
export const LOWER_AT = 20;
const UPPER_AT = 22;
/** Offsets in a database's record (MDB_db). */
const DEPTH_AT = 6;
const ROOT_AT = 40;
/** How many large rows are remembered as intact, so that misses next to them stay cheap. */
const INTACT_MAX = 4_096;

const AHEAD_ROWS = 4;
const FIRST_KEY = new Uint8Array(0);

export type TreeRoot = { readonly page: number; readonly depth: number };

export const rootIn = (database: Uint8Array): TreeRoot => ({
  page: u64(database, ROOT_AT),
  depth: u16(database, DEPTH_AT),
});

export const u16 = (bytes: Uint8Array, at: number): number =>
  (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
export const u32 = (bytes: Uint8Array, at: number): number =>
  u16(bytes, at) + u16(bytes, at + 2) * 0x1_0000;
/** A branch node stores only 48 bits of a page number. The key length follows. */
export const u48 = (bytes: Uint8Array, at: number): number =>
  u32(bytes, at) + u16(bytes, at + 4) * 0x1_0000_0000;
/** Inexact above 2^53, which no intact page number or count reaches. */
export const u64 = (bytes: Uint8Array, at: number): number =>
  u32(bytes, at) + u32(bytes, at + 4) * 0x1_0000_0000;

/** The offset of a page's node, and the fields of the node at an offset. */
export const nodeOf = (page: Uint8Array, index: number): number =>
  PAGE_HEADER_BYTES + u16(page, PAGE_HEADER_BYTES + 2 * index);
export const nodeFlags = (page: Uint8Array, node: number): number => u16(page, node + 4);
export const keyEndOf = (page: Uint8Array, node: number): number =>
  node + NODE_HEADER_BYTES + u16(page, node + 6);
export const keyOf = (page: Uint8Array, node: number): Uint8Array =>
  page.subarray(node + NODE_HEADER_BYTES, keyEndOf(page, node));
export const isLarge = (page: Uint8Array, node: number): boolean =>
  (nodeFlags(page, node) & NODE_BIG) !== 0;

const compareKey = (page: Uint8Array, node: number, key: Uint8Array): number =>
  comparePieces(page, node + NODE_HEADER_BYTES, keyEndOf(page, node), key, 0, key.length);
export const compareNodes = (a: Uint8Array, aNode: number, b: Uint8Array, bNode: number): number =>
  comparePieces(
    a,
    aNode + NODE_HEADER_BYTES,
    keyEndOf(a, aNode),
    b,
    bNode + NODE_HEADER_BYTES,
    keyEndOf(b, bNode),
  );

/** Reads single pages of a data file. Every method throws STORE_CORRUPT, naming the page. */
export class PageFile {
  readonly path: string;
  readonly pageBytes: number;
  /** The first page of a large value, with a hash of the key and commit that it was checked for. */
  readonly intact = new Map<number, number>();
  private readonly fd: number;
  /** For each offset, the length of the node that starts there. All zero between two checks. */
  private readonly lengths: Uint16Array;
  private large = new Uint8Array(0);

  constructor(path: string, pageBytes: number) {
    this.path = path;
    this.pageBytes = pageBytes;
    this.lengths = new Uint16Array(pageBytes);
    this.fd = openSync(path, "r");
  }

  close(): void {
    closeSync(this.fd);
  }

  read(into: Uint8Array, page: number, bytes = into.length): void {
    const at = page * this.pageBytes;
    if (!Number.isSafeInteger(at) || readSync(this.fd, into, 0, bytes, at) < bytes)
      throw this.damaged(page, "it is beyond the end of the file");
  }

  /**
   * Reads a branch or leaf page and returns its node count. LMDB packs the nodes without a gap at
   * the end of the page, so a wrong count, offset or length always leaves a gap or an overlap.
   */
  readNodes(into: Uint8Array, page: number, kind: typeof BRANCH | typeof LEAF): number {
    const { pageBytes, lengths } = this;
    this.read(into, page);
    if (u64(into, 0) !== page || u16(into, FLAGS_AT) !== kind)
      throw this.damaged(
        page,
        `it is not the ${kind === LEAF ? "leaf" : "branch"} that is expected`,
      );
    const [lower, upper] = [u16(into, LOWER_AT), u16(into, UPPER_AT)];
    if (lower === 0 || lower % 2 === 1 || lower > upper || PAGE_HEADER_BYTES + upper > pageBytes)
      throw this.damaged(page, "its header is wrong");
    const count = lower >> 1;
    for (let i = 0; i < count; i++) {
      const node = nodeOf(into, i);
      if (node + NODE_HEADER_BYTES > pageBytes) continue;
      const valueBytes =
        kind === BRANCH ? 0 : isLarge(into, node) ? LARGE_RECORD_BYTES : u32(into, node);
      const end = keyEndOf(into, node) + valueBytes;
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
    if (!isLarge(leaf, node)) return leaf.subarray(at, at + length);
    if (length > bytesMax) throw this.damaged(u64(leaf, 0), `it has a value of ${length} bytes`);
    const end = PAGE_HEADER_BYTES + length;
    if (this.large.length < end) this.large = new Uint8Array(2 ** Math.ceil(Math.log2(end)));
    this.read(this.large, u64(leaf, at), end);
    return this.large.subarray(PAGE_HEADER_BYTES, end);
  }

  damaged(page: number, why: string): EngineError {
    return new EngineError("STORE_CORRUPT", `${this.path}: page ${page} is damaged: ${why}`);
  }
}

/** The page that a cursor holds on one level of the tree, and its position there. */
type Level = { readonly bytes: Uint8Array; page: number; count: number; index: number };

/** Stands on a row, or just beyond the first or the last. Every move may throw STORE_CORRUPT. */
export class TreeCursor {
  private readonly file: PageFile;
  private readonly name: string;
  private readonly levels: Level[] = [];
  private root: TreeRoot = { page: 0, depth: 0 };
  /** The rows on both sides of the last verified miss. Null stands for an end of the tree. */
  private gap: { readonly after: Uint8Array | null; readonly before: Uint8Array | null } | null =
    null;

  /** `name` is the database's, for messages. */
  constructor(file: PageFile, name: string) {
    this.file = file;
    this.name = name;
  }

  /** Pages that the cursor holds are kept only for the same object, which stands for one snapshot. */
  use(root: TreeRoot): this {
    if (root === this.root) return this;
    if (root.depth > DEPTH_MAX) throw this.file.damaged(root.page, `${root.depth} levels below it`);
    this.root = root;
    this.gap = null;
    while (this.levels.length < Math.max(1, root.depth))
      this.levels.push({ bytes: new Uint8Array(this.file.pageBytes), page: 0, count: 0, index: 0 });
    for (const level of this.levels) level.page = level.count = level.index = 0;
    return this;
  }

  /** Moves to the first row whose key is not below this one. False if there is none. */
  seek(key: Uint8Array): boolean {
    const { depth } = this.root;
    if (depth === 0) return false;
    for (let at = 0; at < depth; at++) {
      const level = this.load(at);
      const isLeaf = at === depth - 1;
      // A branch's first node has no key, and its last node that is not above the key leads to it.
      let [low, high] = [isLeaf ? 0 : 1, level.count];
      while (low < high) {
        const middle = (low + high) >> 1;
        const order = compareKey(level.bytes, nodeOf(level.bytes, middle), key);
        if (order < 0 || (order === 0 && !isLeaf)) low = middle + 1;
        else high = middle;
      }
      level.index = low - 1;
    }
    return this.step(1);
  }

  /**
   * Moves to where a scan in this direction begins: at `start` going up, below it going down, and
   * without it at that end of the tree. False if there is no such row.
   */
  begin(start: Uint8Array | undefined, by: 1 | -1): boolean {
    if (by === 1) return this.seek(start ?? FIRST_KEY);
    if (start !== undefined) {
      this.seek(start);
      return this.step(-1);
    }
    for (let at = 0; at < this.root.depth; at++) {
      const level = this.load(at);
      level.index = level.count - 1;
    }
    return this.root.depth > 0;
  }

  /** Moves to the next or previous row. False if there is none. */
  step(by: 1 | -1): boolean {
    const { levels, leaf } = this;
    const { depth } = this.root;
    let at = depth - 1;
    while (at >= 0 && !canMove(levels[at] as Level, by)) at--;
    if (at < 0) {
      leaf.index = by === 1 ? leaf.count : -1;
      return false;
    }
    (levels[at] as Level).index += by;
    for (at++; at < depth; at++) {
      const level = this.load(at);
      level.index = by === 1 ? 0 : level.count - 1;
    }
    return true;
  }

  /** The current row's key against this one. */
  compare(key: Uint8Array): number {
    return compareKey(this.leaf.bytes, this.node, key);
  }

  /** A copy. */
  key(): Uint8Array {
    const { node, leaf } = this;
    return leaf.bytes.slice(node + NODE_HEADER_BYTES, keyEndOf(leaf.bytes, node));
  }

  /** A view that the next move or read overwrites. Not checked. */
  value(): Uint8Array {
    return this.file.valueOf(this.leaf.bytes, this.node);
  }

  /** Throws unless the current row's key is the one that was written. */
  checkRow(): void {
    const { file, node } = this;
    const { bytes } = this.leaf;
    const key = keyOf(bytes, node);
    if (!isLarge(bytes, node)) {
      checkStored(this.name, key, this.value());
      return;
    }
    const at = keyEndOf(bytes, node);
    const [page, stamp] = [u64(bytes, at), lowHash(key, u32(bytes, at + 8))];
    if (file.intact.get(page) === stamp) return;
    checkStored(this.name, key, this.value());
    if (file.intact.size >= INTACT_MAX) file.intact.clear();
    file.intact.set(page, stamp);
  }

  /** Throws unless the current row is intact and on this side of the key. */
  private checkBeside(key: Uint8Array, side: 1 | -1): void {
    this.checkRow();
    const order = this.compare(key);
    if (side === 1 ? order < 0 : order >= 0) throw this.misplaced(key);
  }

  /** Whether the key exists. Throws unless its row, or both rows around its place, are intact. */
  verify(key: Uint8Array): boolean {
    if (this.isInGap(key)) return false;
    if (this.findAhead(key)) {
      this.checkRow();
      return true;
    }
    return this.verifyFromRoot(key);
  }

  /** Like `verify`, and the branch pages must lead to the key's place, as a scan needs. */
  verifyFromRoot(key: Uint8Array): boolean {
    let before: Uint8Array | null = null;
    if (this.seek(key)) {
      this.checkBeside(key, 1);
      if (this.compare(key) === 0) return true;
      before = this.key();
    }
    const hasEarlier = this.step(-1);
    if (hasEarlier) this.checkBeside(key, -1);
    this.gap = { after: hasEarlier ? this.key() : null, before };
    return false;
  }

  misplaced(key: Uint8Array): EngineError {
    return new EngineError("STORE_CORRUPT", `${this.name}: key ${keyText(key)} is out of place`);
  }

  /** A batch's keys come in order, so the next is often a few rows further on in the same leaf. */
  private findAhead(key: Uint8Array): boolean {
    const { leaf } = this;
    if (leaf.page === 0) return false;
    for (let at = leaf.index + 1; at < Math.min(leaf.count, leaf.index + 1 + AHEAD_ROWS); at++) {
      const order = compareKey(leaf.bytes, nodeOf(leaf.bytes, at), key);
      if (order > 0) return false;
      if (order < 0) continue;
      leaf.index = at;
      return this.leadsHere(key);
    }
    return false;
  }

  /** Whether the branch pages send the key to the current leaf, as they do unless one is damaged. */
  private leadsHere(key: Uint8Array): boolean {
    for (let at = 0; at < this.root.depth - 1; at++) {
      const { bytes, index, count } = this.levels[at] as Level;
      if (index > 0 && compareKey(bytes, nodeOf(bytes, index), key) > 0) return false;
      if (index + 1 < count && compareKey(bytes, nodeOf(bytes, index + 1), key) <= 0) return false;
    }
    return true;
  }

  private isInGap(key: Uint8Array): boolean {
    if (this.gap === null) return false;
    const { after, before } = this.gap;
    return (
      (before === null || comparePieces(key, 0, key.length, before, 0, before.length) < 0) &&
      (after === null || comparePieces(after, 0, after.length, key, 0, key.length) < 0)
    );
  }

  private get leaf(): Level {
    return this.levels[Math.max(0, this.root.depth - 1)] as Level;
  }

  private get node(): number {
    const { bytes, index } = this.leaf;
    return nodeOf(bytes, index);
  }

  /** Holds the page that the level above points to. */
  private load(at: number): Level {
    const level = this.levels[at] as Level;
    const above = at === 0 ? null : (this.levels[at - 1] as Level);
    const page =
      above === null ? this.root.page : u48(above.bytes, nodeOf(above.bytes, above.index));
    const isLeaf = at === this.root.depth - 1;
    if (level.page !== page || page === 0) {
      level.page = 0;
      level.count = this.file.readNodes(level.bytes, page, isLeaf ? LEAF : BRANCH);
      level.page = page;
    }
    if (isLeaf) this.checkBelongs(level, at);
    return level;
  }

  /** A damaged page number can lead to an intact leaf that holds other keys. */
  private checkBelongs({ bytes: leaf, count, page }: Level, height: number): void {
    const [first, last] = [nodeOf(leaf, 0), nodeOf(leaf, count - 1)];
    for (let at = 0; at < height; at++) {
      const { bytes, index, count: nodeCount } = this.levels[at] as Level;
      if (
        (index > 0 && compareNodes(leaf, last, bytes, nodeOf(bytes, index)) < 0) ||
        (index + 1 < nodeCount && compareNodes(leaf, first, bytes, nodeOf(bytes, index + 1)) >= 0)
      )
        throw this.file.damaged(page, "its keys are out of place");
    }
  }
}

const canMove = ({ index, count }: Level, by: number): boolean =>
  index + by >= 0 && index + by < count;
