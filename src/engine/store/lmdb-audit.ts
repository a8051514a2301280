/**
 * Checks a data file's own structure without LMDB, which trusts its pages and crashes on some
 * damaged ones (docs/design/storage.md): the meta pages, the table of databases, every tree, and
 * that no page is used twice or is both in use and free. Also salvages rows from a damaged file.
 * Never writes. While other processes may
 * commit, the caller holds a read transaction or the lock for opening.
 */
import { compareBytes, equalBytes, utf8 } from "../base/bytes.ts";
import { EngineError, unlessDamaged } from "../base/errors.ts";
import { KEY_BYTES_MAX } from "./limits.ts";
import {
  BRANCH,
  checkDataFile,
  DEPTH_MAX,
  fileBytesOf,
  LEAF,
  NODE_BIG,
  PAGE_HEADER_BYTES,
  pageBytesOf,
} from "./lmdb-file.ts";
import {
  COMMIT_AT,
  compareNodes,
  FLAGS_AT,
  isLarge,
  keyEndOf,
  keyOf,
  LOWER_AT,
  nodeFlags,
  nodeOf,
  PageFile,
  rootIn,
  u16,
  u32,
  u48,
  u64,
} from "./lmdb-tree.ts";
import { finish } from "./steps.ts";
import { checkStored, keyText, viewStored } from "./value.ts";

/**
 * How much is read. Each includes the one before: the meta pages and the table of databases; the
 * free list and the branch pages, about a hundredth of the file; the leaves; every value.
 */
export type Reach = "names" | "branches" | "leaves" | "values";

/** Offsets in a meta page. */
const FREE_AT = PAGE_HEADER_BYTES + 24;
const TABLE_AT = PAGE_HEADER_BYTES + 72;
const LAST_PAGE_AT = PAGE_HEADER_BYTES + 120;
const META_COMMIT_AT = PAGE_HEADER_BYTES + 128;
const META_END = PAGE_HEADER_BYTES + 136;
/** A database's record (MDB_db), and offsets in it. */
const RECORD_BYTES = 48;
const RECORD_FLAGS_AT = 4;
const PAGE_COUNTS_AT = [8, 16, 24];
const ROWS_AT = 32;
/** The flags that set how keys are ordered, and those of the free list: integer keys. */
const ORDER_FLAGS = 0x7e;
const INTEGER_KEYS = 0x08;
const OVERFLOW = 0x04;
const NODE_DATABASE = 0x02;
const NO_PAGE = 2 ** 64;
/** Pages that one commit both takes and frees are never written, so a file may end early. */
const UNWRITTEN_BYTES_MAX = 1_024 ** 3;
/** Pages read between two pauses: a few milliseconds. */
const STEP_PAGES = 512;
/** A meta page may be read while it is written, so a failure counts only if both are unchanged. */
const TRIES_MAX = 4;

/** Throws STORE_CORRUPT or STORE_TRUNCATED at the first fault. The file must hold these databases. */
export function auditDataFile(path: string, names: readonly string[], reach: Reach): void {
  finish(auditInSteps(path, names, reach));
}

/** The same, yielding the number of pages read so far. */
export function* auditInSteps(
  path: string,
  names: readonly string[],
  reach: Reach,
): Generator<number, void> {
  checkDataFile(path);
  const file = new PageFile(path, pageBytesOf(path));
  try {
    for (let left = TRIES_MAX; ; left--) {
      const metas = metasOf(file);
      try {
        return yield* new Audit(file, metas, reach).run(names);
      } catch (error) {
        if (left === 1 || Bun.deepEquals(metas, metasOf(file))) throw error;
      }
    }
  } finally {
    file.close();
  }
}

/**
 * The rows of a damaged file that can still be reached and have a right checksum, in key order and
 * stored form, as copies. Below a damaged page number, they may be as of an earlier commit.
 */
export function* intactRows(
  path: string,
  name: string,
  from: Uint8Array = new Uint8Array(0),
): Generator<readonly [key: Uint8Array, stored: Uint8Array]> {
  const pageBytes = unlessUnreadable(() => pageBytesOf(path));
  if (pageBytes === undefined) return;
  const file = new PageFile(path, pageBytes);
  try {
    const metas = unlessDamaged(() => metasOf(file)) ?? [];
    const table = metas
      .toSorted((a, b) => commitOf(b) - commitOf(a))
      .map((meta) => [...reachable(file, rootIn(recordAt(meta, TABLE_AT)).page)])
      .find((rows) => rows.length > 0);
    // The only database is the wanted one, even if its name is damaged.
    const [, record] =
      table?.find(([key]) => table.length === 1 || equalBytes(key, utf8(`${name}\0`))) ?? [];
    if (record?.length !== RECORD_BYTES) return;
    let last: Uint8Array = new Uint8Array(0);
    for (const [key, stored] of reachable(file, rootIn(record).page, from)) {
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
    const node = nodeOf(bytes, i);
    if (keyEndOf(bytes, node) > bytes.length) continue;
    if (isBranch) {
      const end = i + 1 < count ? keyOf(bytes, nodeOf(bytes, i + 1)) : null;
      if (from === undefined || end === null || compareBytes(end, from) > 0)
        yield* reachable(file, u48(bytes, node), from, seen, depth + 1);
      continue;
    }
    const value = unlessDamaged(() => file.valueOf(bytes, node).slice());
    if (value !== undefined) yield [keyOf(bytes, node).slice(), value];
  }
}

/** Whether an error says that a file is damaged, as opposed to unreadable or absent. */
export const isDamage = (error: unknown): error is EngineError =>
  error instanceof EngineError &&
  (error.code === "STORE_CORRUPT" || error.code === "STORE_TRUNCATED");

function unlessUnreadable<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (isDamage(error)) return undefined;
    throw error;
  }
}

function metasOf(file: PageFile): [Uint8Array, Uint8Array] {
  const metas: [Uint8Array, Uint8Array] = [new Uint8Array(META_END), new Uint8Array(META_END)];
  for (const [page, meta] of metas.entries()) file.read(meta, page);
  return metas;
}

const commitOf = (meta: Uint8Array): number => u64(meta, META_COMMIT_AT);
const recordAt = (meta: Uint8Array, at: number): Uint8Array => meta.subarray(at, at + RECORD_BYTES);

/** A key in a page that is held further up the walk. */
type Bound = { readonly page: Uint8Array; readonly node: number } | null;
type Tree = {
  readonly name: string;
  /** One buffer for each level. */
  readonly pages: readonly Uint8Array[];
  readonly compare: typeof compareNodes;
  /** Null if the leaves are not read. */
  readonly onRow: ((leaf: Uint8Array, node: number) => void) | null;
  rowCount: number;
};

const compareIntegers: typeof compareNodes = (a, aNode, b, bNode) =>
  u64(keyOf(a, aNode), 0) - u64(keyOf(b, bNode), 0);

class Audit {
  private readonly file: PageFile;
  private readonly reach: Reach;
  private readonly meta: Uint8Array;
  private readonly older: Uint8Array;
  private readonly metaPage: number;
  private readonly lastPage: number;
  private readonly header = new Uint8Array(PAGE_HEADER_BYTES);
  /** One bit for each page that a tree or the free list has named. */
  private claimed = new Uint8Array(0);
  private readCount = 0;

  constructor(file: PageFile, [first, second]: [Uint8Array, Uint8Array], reach: Reach) {
    this.file = file;
    this.reach = reach;
    this.metaPage = commitOf(second) > commitOf(first) ? 1 : 0;
    [this.meta, this.older] = this.metaPage === 0 ? [first, second] : [second, first];
    this.lastPage = u64(this.meta, LAST_PAGE_AT);
  }

  *run(names: readonly string[]): Generator<number, void> {
    const { file, meta, reach } = this;
    this.checkMetas();
    if (reach !== "names") this.claimed = new Uint8Array((this.lastPage >> 3) + 1);
    const records = new Map<string, Uint8Array>();
    yield* this.walk("the table of databases", recordAt(meta, TABLE_AT), (leaf, node) => {
      if (nodeFlags(leaf, node) !== NODE_DATABASE || u32(leaf, node) !== RECORD_BYTES)
        throw file.damaged(u64(leaf, 0), "it has a row that is not a database");
      records.set(new TextDecoder().decode(keyOf(leaf, node)), file.valueOf(leaf, node).slice());
    });
    this.checkNewest();
    for (const name of names)
      if (!records.has(`${name}\0`))
        throw new EngineError(
          "STORE_CORRUPT",
          `${file.path}: the database ${name} is not in the table of databases`,
        );
    for (const [name, record] of records)
      this.checkRecord(keyText(utf8(name.slice(0, -1))), record);
    if (reach === "names") return;
    for (const [name, record] of records) {
      const label = `${file.path.replace(/\/data\.mdb$/, "")}:${keyText(utf8(name.slice(0, -1)))}`;
      const onRow = (leaf: Uint8Array, node: number): void => this.checkRow(label, leaf, node);
      yield* this.walk(label, record, reach === "branches" ? null : onRow);
    }
    const onFreed = (leaf: Uint8Array, node: number): void => this.checkFreed(leaf, node);
    yield* this.walk("the free list", recordAt(meta, FREE_AT), onFreed, compareIntegers);
  }

  /** Commits alternate between the two meta pages. A new file has commit 0 in both. */
  private checkMetas(): void {
    const { file, meta, older, metaPage } = this;
    const commit = commitOf(meta);
    if (commit > 0 && (commit % 2 !== metaPage || commitOf(older) !== commit - 1))
      throw file.damaged(metaPage, `it has commit ${commit}, and the other ${commitOf(older)}`);
    const flags = u16(meta, FREE_AT + RECORD_FLAGS_AT);
    if (
      (flags & ORDER_FLAGS) !== INTEGER_KEYS ||
      flags !== u16(older, FREE_AT + RECORD_FLAGS_AT) ||
      u32(meta, FREE_AT) !== u32(older, FREE_AT) ||
      u16(meta, TABLE_AT + RECORD_FLAGS_AT) !== 0
    )
      throw file.damaged(metaPage, "its flags or page size are wrong");
    if (this.lastPage * file.pageBytes > fileBytesOf(file.path) + UNWRITTEN_BYTES_MAX)
      throw file.damaged(metaPage, `it says that the last page is ${this.lastPage}`);
  }

  /**
   * A damaged commit number can make the older meta page look newer, which would undo a commit.
   * Gap: a newest number that is lowered by two looks like a commit whose meta page failed to write.
   */
  private checkNewest(): void {
    const writtenBy = (meta: Uint8Array): number => {
      const { page } = rootIn(recordAt(meta, TABLE_AT));
      if (page > u64(meta, LAST_PAGE_AT)) return 0;
      const isRead = unlessDamaged(() => this.file.read(this.header, page) ?? true);
      return isRead && u64(this.header, 0) === page ? u64(this.header, COMMIT_AT) : 0;
    };
    const other = writtenBy(this.older);
    if (other > writtenBy(this.meta) && other <= commitOf(this.meta))
      throw this.file.damaged(this.metaPage, "the other meta page leads to newer data");
  }

  private checkRecord(name: string, record: Uint8Array): void {
    const { page, depth } = rootIn(record);
    const pageCount = PAGE_COUNTS_AT.reduce((sum, at) => sum + u64(record, at), 0);
    const isEmpty = page === NO_PAGE && record.subarray(-8).every((byte) => byte === 0xff);
    const isRight = isEmpty
      ? depth === 0 && u64(record, ROWS_AT) === 0
      : depth > 0 && depth <= DEPTH_MAX && page <= this.lastPage;
    const isFreeList = record.buffer === this.meta.buffer; // or the table, whose flags are checked
    if (
      !isRight ||
      pageCount > this.lastPage ||
      (!isFreeList && u16(record, RECORD_FLAGS_AT) !== 0)
    )
      throw new EngineError("STORE_CORRUPT", `${this.file.path}: the record of ${name} is damaged`);
  }

  private *walk(
    name: string,
    record: Uint8Array,
    onRow: Tree["onRow"],
    compare = compareNodes,
  ): Generator<number, void> {
    this.checkRecord(name, record);
    const { page, depth } = rootIn(record);
    if (depth === 0) return;
    const pages = Array.from({ length: depth }, () => new Uint8Array(this.file.pageBytes));
    const tree: Tree = { name, pages, compare, onRow, rowCount: 0 };
    yield* this.visit(tree, page, 0, null, null);
    const wanted = u64(record, ROWS_AT);
    if (onRow !== null && tree.rowCount !== wanted)
      throw new EngineError(
        "STORE_CORRUPT",
        `${this.file.path}: ${tree.rowCount} rows of ${name} are found, and it should have ${wanted}`,
      );
  }

  /** All keys under the page must ascend within `[low, high)`. */
  private *visit(
    tree: Tree,
    page: number,
    level: number,
    low: Bound,
    high: Bound,
  ): Generator<number, void> {
    const { file } = this;
    const { pages, onRow } = tree;
    const isLeaf = level === pages.length - 1;
    this.claim(page, 1);
    if (isLeaf && onRow === null) return;
    const bytes = pages[level] as Uint8Array;
    const count = file.readNodes(bytes, page, isLeaf ? LEAF : BRANCH);
    this.checkCommit(page, u64(bytes, COMMIT_AT));
    if (isLeaf) for (let i = 0; i < count; i++) onRow?.(bytes, nodeOf(bytes, i));
    this.checkOrder(tree, bytes, isLeaf ? 0 : 1, low, high);
    if (isLeaf) tree.rowCount += count;
    else
      for (let i = 0; i < count; i++) {
        const node = nodeOf(bytes, i);
        const next = i + 1 < count ? { page: bytes, node: nodeOf(bytes, i + 1) } : high;
        const first = i === 0 ? low : { page: bytes, node };
        yield* this.visit(tree, u48(bytes, node), level + 1, first, next);
      }
    if (++this.readCount % STEP_PAGES === 0) yield this.readCount;
  }

  private checkOrder({ compare }: Tree, bytes: Uint8Array, from: number, low: Bound, high: Bound) {
    const count = u16(bytes, LOWER_AT) >> 1;
    for (let i = from; i < count; i++) {
      const node = nodeOf(bytes, i);
      const isAfter =
        i > from
          ? compare(bytes, nodeOf(bytes, i - 1), bytes, node) < 0
          : low === null || compare(low.page, low.node, bytes, node) <= 0;
      const isBefore =
        i + 1 < count || high === null || compare(bytes, node, high.page, high.node) < 0;
      if (!isAfter || !isBefore)
        throw this.file.damaged(
          u64(bytes, 0),
          `key ${keyText(keyOf(bytes, node))} is out of order`,
        );
    }
  }

  /** LMDB writes in place to a page that claims to be of the running commit. */
  private checkCommit(page: number, commit: number): void {
    if (commit > commitOf(this.meta))
      throw this.file.damaged(page, `it is of commit ${commit}, which is still to come`);
  }

  private checkRow(name: string, leaf: Uint8Array, node: number): void {
    const key = keyOf(leaf, node);
    if (key.length === 0 || key.length > KEY_BYTES_MAX)
      throw this.file.damaged(u64(leaf, 0), `it has a key of ${key.length} bytes`);
    this.checkNode(leaf, node);
    if (this.reach === "values") checkStored(name, key, this.file.valueOf(leaf, node));
  }

  private checkNode(leaf: Uint8Array, node: number): void {
    const { file, header } = this;
    if ((nodeFlags(leaf, node) & ~NODE_BIG) !== 0)
      throw file.damaged(u64(leaf, 0), "it has a row with unknown flags");
    if (!isLarge(leaf, node)) return;
    const at = keyEndOf(leaf, node);
    const [page, count] = [u64(leaf, at), u64(leaf, at + 16)];
    if (PAGE_HEADER_BYTES + u32(leaf, node) > count * file.pageBytes)
      throw file.damaged(u64(leaf, 0), "it has a value that is longer than its pages");
    this.checkCommit(u64(leaf, 0), u64(leaf, at + 8));
    this.claim(page, count);
    file.read(header, page);
    if (
      u64(header, 0) !== page ||
      u16(header, FLAGS_AT) !== OVERFLOW ||
      u32(header, LOWER_AT) !== count
    )
      throw file.damaged(page, "it is not the start of the large value that is expected");
    this.checkCommit(page, u64(header, COMMIT_AT));
  }

  /**
   * A row of the free list is a count and as many i64: a page, zero for nothing, or minus the
   * length of a run that starts at the page after it.
   */
  private checkFreed(leaf: Uint8Array, node: number): void {
    const wrong = (): EngineError =>
      this.file.damaged(u64(leaf, 0), "it has a wrong row of the free list");
    const key = keyOf(leaf, node);
    if (key.length !== 8 || u64(key, 0) > commitOf(this.meta)) throw wrong();
    this.checkNode(leaf, node);
    const list = this.file.valueOf(leaf, node, Number.POSITIVE_INFINITY);
    const entry = (i: number): number => u32(list, 8 * i) + (u32(list, 8 * i + 4) | 0) * 2 ** 32;
    if (list.length < 8 || 8 * (u64(list, 0) + 1) > list.length) throw wrong();
    for (let i = 1, count = u64(list, 0); i <= count; i++) {
      const first = entry(i);
      if (first > 0) this.claim(first, 1);
      else if (first < 0 && i < count) this.claim(entry(++i), -first);
    }
  }

  private claim(first: number, count: number): void {
    const { claimed, file } = this;
    if (first < 2 || first + count - 1 > this.lastPage)
      throw file.damaged(first, `it is named, but the pages are 2 to ${this.lastPage}`);
    if (this.reach === "names") return;
    for (let page = first; page < first + count; page++) {
      const [at, bit] = [page >>> 3, 1 << (page & 7)];
      if (((claimed[at] as number) & bit) !== 0)
        throw file.damaged(page, "it is used twice, or both in use and free");
      claimed[at] = (claimed[at] as number) | bit;
    }
  }
}
