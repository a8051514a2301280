/**
 * The walker of LMDB's trees: a cursor that reads the data file itself and checks each page that it
 * passes (docs/design/storage.md). It serves misses, scans, whole-store copies and the audit.
 * LMDB's own cursor trusts its pages, so one flipped bit can hide a row from it. Here a key is
 * absent only if the rows on both sides of its place are intact. The caller holds a read
 * transaction, which keeps pages from being reused, or the file is not in use.
 * Hot path: buffers are reused, and a page that the cursor already holds is not read again.
 */
import { compareSlices } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import type { RowBlock } from "../row-block.ts";
import { checkStored, keyHash32, keyText } from "../value.ts";
import {
  BRANCH,
  compareKey,
  compareNodes,
  DEPTH_MAX,
  isOverflowNode,
  keyEndOf,
  LEAF,
  lmdbNodeKey,
  NODE_HEADER_BYTES,
  nodeOffset,
  type PageFile,
  type TreeRoot,
  u32,
  u48,
  u64,
} from "./pages.ts";

/** How many large rows are remembered as intact, so that misses next to them stay cheap. */
const INTACT_MAX = 4_096;
/** How many adjacent leaves a long walk reads at once. The leaves of a copied store are adjacent. */
const RUN_PAGES = 16;
const AHEAD_ROWS = 4;
const FIRST_KEY = new Uint8Array(0);

/** The page that a cursor holds on one level of the tree, and its position there. */
export type CursorLevel = { bytes: Uint8Array; page: number; count: number; index: number };
/** Adjacent leaves that were read together: `count` of them from page `first`, and a view of each. */
type Run = { readonly bytes: Buffer; readonly views: Uint8Array[]; first: number; count: number };

/** A cursor on a row of an LMDB tree, or just beyond either end. Every move may throw STORE_CORRUPT. */
export class TreeCursor {
  private readonly file: PageFile;
  private readonly name: string;
  /** The cursor's path, from the root down. */
  readonly levels: CursorLevel[] = [];
  private readonly run: Run | null = null;
  private root: TreeRoot = { page: 0, depth: 0 };
  /** The rows on both sides of the last verified miss. Null stands for an end of the tree. */
  private gap: { readonly after: Uint8Array | null; readonly before: Uint8Array | null } | null =
    null;

  /** `name` is the database's, for messages. `readsAhead` suits long walks in key order. */
  constructor(file: PageFile, name: string, { readsAhead = false } = {}) {
    this.file = file;
    this.name = name;
    if (!readsAhead) return;
    const { pageBytes } = file;
    const buffer = new ArrayBuffer(RUN_PAGES * pageBytes);
    const views = Array.from(
      { length: RUN_PAGES },
      (_, at) => new Uint8Array(buffer, at * pageBytes, pageBytes),
    );
    this.run = { bytes: Buffer.from(buffer), views, first: 0, count: 0 };
  }

  /** Points the cursor at a snapshot's root. Its cached pages are kept only if that is the same object as before. */
  use(root: TreeRoot): this {
    if (root === this.root) return this;
    if (root.depth > DEPTH_MAX) throw this.file.damaged(root.page, `${root.depth} levels below it`);
    this.root = root;
    this.gap = null;
    if (this.run !== null) {
      this.run.count = 0;
      this.levels.length = 0; // the last leaf was a view of the run, and may now be a branch
    }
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
      // In a branch page, follow the last node whose key is not above `key`. The first node has no key.
      let [low, high] = [isLeaf ? 0 : 1, level.count];
      while (low < high) {
        const middle = (low + high) >> 1;
        const order = compareKey(level.bytes, nodeOffset(level.bytes, middle), key);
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
    const { leaf } = this;
    if (canMove(leaf, by)) {
      leaf.index += by;
      return true;
    }
    const { depth } = this.root;
    let at = this.advance(depth - 2, by);
    if (at < 0) {
      leaf.index = by === 1 ? leaf.count : -1;
      return false;
    }
    for (at++; at < depth; at++) {
      const level = this.load(at);
      level.index = by === 1 ? 0 : level.count - 1;
    }
    return true;
  }

  /**
   * Loads every page, parents first, and yields its level. `onPage` gets each page's number before
   * the page is read, also that of a leaf which is not read.
   */
  *pages(onPage: (page: number) => void, readsLeaves: boolean): Generator<number, void> {
    const leafAt = this.root.depth - 1;
    for (let at = 0; at <= leafAt; at++) {
      onPage(this.pageOf(at));
      if (at < leafAt || readsLeaves) {
        this.hold(at).index = 0;
        yield at;
      }
      if (at === leafAt) at = this.advance(at - 1, 1);
      if (at < 0) return;
    }
  }

  /** Adds the rows from a key on until the block is full. The caller checks their checksums. */
  addRows(block: RowBlock, from: Uint8Array): void {
    const { leaf, run } = this;
    invariant(run !== null, "a cursor that fills blocks reads ahead");
    for (let isOnRow = this.seek(from); isOnRow; isOnRow = this.step(1)) {
      const { bytes, count } = leaf;
      const base = bytes.byteOffset;
      for (let i = leaf.index; i < count; i++) {
        const node = nodeOffset(bytes, i);
        const keyEnd = keyEndOf(bytes, node);
        const length = u32(bytes, node);
        const large = isOverflowNode(bytes, node) ? this.file.valueOf(bytes, node) : null;
        block.addKey(bytes, node + NODE_HEADER_BYTES, keyEnd);
        const to = block.addValue(length);
        if (to === null) return;
        if (large !== null) block.bytes.set(large, to);
        else run.bytes.copy(block.bytes, to, base + keyEnd, base + keyEnd + length); // a view of the value would cost as much as the copy
      }
      leaf.index = count - 1;
    }
  }

  /** Compares the current row's key with `key`. */
  compare(key: Uint8Array): number {
    return compareKey(this.leaf.bytes, this.node, key);
  }

  /** Returns a copy of the current row's key. */
  key(): Uint8Array {
    const { node, leaf } = this;
    return leaf.bytes.slice(node + NODE_HEADER_BYTES, keyEndOf(leaf.bytes, node));
  }

  /** Returns the current row's value unchecked, as a view that the next move or read overwrites. */
  value(): Uint8Array {
    return this.file.valueOf(this.leaf.bytes, this.node);
  }

  /** Bytes `[from, to)` of the key's stored value, unchecked. */
  part(key: Uint8Array, from: number, to: number): Uint8Array | undefined {
    return this.find(key) ? this.file.partOf(this.leaf.bytes, this.node, from, to) : undefined;
  }

  /** Throws unless the current row's key is the one that was written. */
  checkRow(): void {
    const { file, node } = this;
    const { bytes } = this.leaf;
    const key = lmdbNodeKey(bytes, node);
    if (!isOverflowNode(bytes, node)) {
      checkStored(this.name, key, this.value());
      return;
    }
    const at = keyEndOf(bytes, node);
    const [page, stamp] = [u64(bytes, at), keyHash32(key, u32(bytes, at + 8))];
    if (file.intact.get(page) === stamp) return;
    checkStored(this.name, key, this.value());
    if (file.intact.size >= INTACT_MAX) file.intact.clear();
    file.intact.set(page, stamp);
  }

  /** Throws unless the current row is intact, and at or after `key` (`side` 1) or before it (-1). */
  private checkBeside(key: Uint8Array, side: 1 | -1): void {
    this.checkRow();
    const order = this.compare(key);
    if (side === 1 ? order < 0 : order >= 0) throw this.misplaced(key);
  }

  /** Moves to the key's row, which is not checked. False does not prove that there is none. */
  find(key: Uint8Array): boolean {
    return this.findAhead(key) || (this.seek(key) && this.compare(key) === 0);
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

  /**
   * Whether the key exists, searched from the root as a scan would. Throws if its row or its neighbours
   * are damaged.
   */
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

  /** Looks for the key in the next few rows of the current leaf, where a sorted batch's next key often is. */
  private findAhead(key: Uint8Array): boolean {
    const { leaf } = this;
    if (leaf.page === 0) return false;
    for (let at = leaf.index + 1; at < Math.min(leaf.count, leaf.index + 1 + AHEAD_ROWS); at++) {
      const order = compareKey(leaf.bytes, nodeOffset(leaf.bytes, at), key);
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
      const { bytes, index, count } = this.levels[at] as CursorLevel;
      if (index > 0 && compareKey(bytes, nodeOffset(bytes, index), key) > 0) return false;
      if (index + 1 < count && compareKey(bytes, nodeOffset(bytes, index + 1), key) <= 0)
        return false;
    }
    return true;
  }

  private isInGap(key: Uint8Array): boolean {
    if (this.gap === null) return false;
    const { after, before } = this.gap;
    return (
      (before === null || compareSlices(key, 0, key.length, before, 0, before.length) < 0) &&
      (after === null || compareSlices(after, 0, after.length, key, 0, key.length) < 0)
    );
  }

  private get leaf(): CursorLevel {
    return this.levels[Math.max(0, this.root.depth - 1)] as CursorLevel;
  }

  private get node(): number {
    const { bytes, index } = this.leaf;
    return nodeOffset(bytes, index);
  }

  /** Steps to the next node on the deepest level, from `at` upwards, that has one. Returns that level, or -1. */
  private advance(at: number, by: 1 | -1): number {
    while (at >= 0 && !canMove(this.levels[at] as CursorLevel, by)) at--;
    if (at >= 0) (this.levels[at] as CursorLevel).index += by;
    return at;
  }

  /** The page that the level above points to, or `ahead` nodes further on. */
  private pageOf(at: number, ahead = 0): number {
    if (at === 0) return this.root.page;
    const { bytes, index } = this.levels[at - 1] as CursorLevel;
    return u48(bytes, nodeOffset(bytes, index + ahead));
  }

  private load(at: number): CursorLevel {
    const level = this.hold(at);
    if (at === this.root.depth - 1) this.checkBelongs(level, at);
    return level;
  }

  /** Reads the page that the level above points to, unless the cursor holds it already. */
  private hold(at: number): CursorLevel {
    const level = this.levels[at] as CursorLevel;
    const page = this.pageOf(at);
    if (level.page === page && page !== 0) return level;
    const isLeaf = at === this.root.depth - 1;
    level.page = 0;
    if (isLeaf && this.run !== null) level.bytes = this.leafInRun(this.run, page, at);
    else this.file.read(level.bytes, page);
    level.count = this.file.nodeCountOf(level.bytes, page, isLeaf ? LEAF : BRANCH);
    level.page = page;
    return level;
  }

  private leafInRun(run: Run, page: number, at: number): Uint8Array {
    if (page < run.first || page >= run.first + run.count) {
      const above = this.levels[at - 1];
      const countMax = above === undefined ? 1 : Math.min(RUN_PAGES, above.count - above.index);
      let count = 1;
      while (count < countMax && this.pageOf(at, count) === page + count) count++;
      run.count = 0;
      this.file.read(run.bytes, page, count * this.file.pageBytes);
      [run.first, run.count] = [page, count];
    }
    return run.views[page - run.first] as Uint8Array;
  }

  /** Throws if a leaf's keys lie outside its parents' range: a damaged page number can lead to another intact leaf. */
  private checkBelongs({ bytes: leaf, count, page }: CursorLevel, height: number): void {
    const [first, last] = [nodeOffset(leaf, 0), nodeOffset(leaf, count - 1)];
    for (let at = 0; at < height; at++) {
      const { bytes, index, count: nodeCount } = this.levels[at] as CursorLevel;
      if (
        (index > 0 && compareNodes(leaf, last, bytes, nodeOffset(bytes, index)) < 0) ||
        (index + 1 < nodeCount &&
          compareNodes(leaf, first, bytes, nodeOffset(bytes, index + 1)) >= 0)
      )
        throw this.file.damaged(page, "its keys are out of place");
    }
  }
}

const canMove = ({ index, count }: CursorLevel, by: number): boolean =>
  index + by >= 0 && index + by < count;
