/**
 * Checks a data file's own structure without LMDB, which trusts its pages and crashes on some
 * damaged ones (docs/design/storage.md): the meta pages, the table of databases, every tree, and
 * that no page is used twice or is both in use and free. Never writes. While other processes may
 * commit, the caller holds a read transaction or the lock for opening.
 *
 * A mapped page beyond the file's end kills the process with SIGBUS. A valid file may still end
 * before the last page that its meta page names, because a page that one commit both takes and
 * frees is never written. In such a file the leaves are always read, to find every page in use.
 */
import { utf8 } from "../../base/bytes.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { KEY_BYTES_MAX } from "../limits.ts";
import { runToCompletion } from "../steps.ts";
import { checkStored, keyText } from "../value.ts";
import { fileBytesOf } from "./file.ts";
import {
  COMMIT_ID_AT,
  checkMeta,
  compareNodes,
  DB_RECORD_BYTES,
  DEPTH_MAX,
  dbRecordAt,
  FLAGS_AT,
  FREE_DB_AT,
  isOverflowNode,
  keyEndOf,
  LAST_PAGE_AT,
  LOWER_AT,
  lmdbNodeKey,
  MAIN_DB_AT,
  metaCommitId,
  NODE_BIG,
  NODE_DATABASE,
  nodeFlags,
  nodeOffset,
  OVERFLOW,
  PAGE_COUNTS_AT,
  PAGE_HEADER_BYTES,
  PageFile,
  RECORD_FLAGS_AT,
  rowCountIn,
  treeRootIn,
  u16,
  u32,
  u64,
} from "./pages.ts";
import { type CursorLevel, TreeCursor } from "./tree.ts";

/**
 * The depth of an audit. Each level includes the one before: the meta pages and the table of databases;
 * the free list and the branch pages, about a hundredth of the file; the leaves; every value.
 */
export type AuditDepth = "names" | "branches" | "leaves" | "values";

/** The mask of the database flags that determine key order. The free list has `INTEGER_KEYS`. */
const ORDER_FLAGS = 0x7e;
const INTEGER_KEYS = 0x08;
const NO_PAGE = 2 ** 64;
/** The most by which a valid file may be shorter than its meta page says. */
const UNWRITTEN_BYTES_MAX = 1_024 ** 3;
/** The pages that an audit reads between two pauses, which takes a few milliseconds. */
const STEP_PAGES = 512;
/** The audit's retry limit. A meta page may be read mid-write, so a failure counts only if neither has changed. */
const TRIES_MAX = 16;

/** Audits a file that must hold these databases. Throws STORE_CORRUPT or STORE_TRUNCATED at the first fault. */
export function auditDataFile(path: string, names: readonly string[], reach: AuditDepth): void {
  runToCompletion(auditInSteps(path, names, reach));
}

/** Like `auditDataFile`, but pauses between steps and yields the number of pages read so far. */
export function* auditInSteps(
  path: string,
  names: readonly string[],
  reach: AuditDepth,
): Generator<number, void> {
  const file = new PageFile(path);
  try {
    for (let left = TRIES_MAX; ; left--) {
      const metas = file.metas();
      try {
        return yield* new Audit(file, metas, reach).run(names);
      } catch (error) {
        if (left === 1 || Bun.deepEquals(metas, file.metas())) throw error;
      }
    }
  } finally {
    file.close();
  }
}

/** Whether an error says that a file is damaged, as opposed to unreadable or absent. */
export const isDamage = (error: unknown): error is EngineError =>
  error instanceof EngineError &&
  (error.code === "STORE_CORRUPT" || error.code === "STORE_TRUNCATED");

type OnRow = (leaf: Uint8Array, node: number) => void;

const compareIntegers: typeof compareNodes = (a, aNode, b, bNode) =>
  u64(lmdbNodeKey(a, aNode), 0) - u64(lmdbNodeKey(b, bNode), 0);

class Audit {
  private readonly file: PageFile;
  private readonly reach: AuditDepth;
  private readonly meta: Uint8Array;
  private readonly older: Uint8Array;
  private readonly metaPage: number;
  private readonly lastPage: number;
  /** The file's size. It is read after the meta pages, so it covers every page that they refer to. */
  private readonly fileBytes: number;
  private readonly cursor: TreeCursor;
  private readonly header = new Uint8Array(PAGE_HEADER_BYTES);
  /** One bit for each page that a tree or the free list has named. */
  private claimed = new Uint8Array(0);
  private readCount = 0;

  constructor(file: PageFile, [first, second]: [Uint8Array, Uint8Array], reach: AuditDepth) {
    this.file = file;
    for (const [page, meta] of [first, second].entries()) checkMeta(file.path, meta, page);
    this.metaPage = metaCommitId(second) > metaCommitId(first) ? 1 : 0;
    [this.meta, this.older] = this.metaPage === 0 ? [first, second] : [second, first];
    this.lastPage = u64(this.meta, LAST_PAGE_AT);
    this.fileBytes = fileBytesOf(file.path);
    const isShort = this.fileBytes < (this.lastPage + 1) * file.pageBytes;
    this.reach = isShort && reach !== "values" ? "leaves" : reach;
    this.cursor = new TreeCursor(file, file.path, { readsAhead: this.reach !== "names" });
  }

  *run(names: readonly string[]): Generator<number, void> {
    const { file, meta, reach } = this;
    this.checkMetas();
    const pageMax = Math.floor((this.fileBytes + UNWRITTEN_BYTES_MAX) / file.pageBytes);
    if (reach !== "names")
      this.claimed = new Uint8Array((Math.min(this.lastPage, pageMax) >> 3) + 1);
    const records = new Map<string, Uint8Array>();
    yield* this.walk("the table of databases", dbRecordAt(meta, MAIN_DB_AT), (leaf, node) => {
      if (nodeFlags(leaf, node) !== NODE_DATABASE || u32(leaf, node) !== DB_RECORD_BYTES)
        throw file.damaged(u64(leaf, 0), "it has a row that is not a database");
      records.set(
        new TextDecoder().decode(lmdbNodeKey(leaf, node)),
        file.valueOf(leaf, node).slice(),
      );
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
    if (this.lastPage > pageMax)
      throw file.damaged(this.metaPage, `it says that the last page is ${this.lastPage}`);
    const onFreed = (leaf: Uint8Array, node: number): void => this.checkFreed(leaf, node);
    yield* this.walk("the free list", dbRecordAt(meta, FREE_DB_AT), onFreed, compareIntegers);
  }

  /** Commits alternate between the two meta pages. A new file has commit 0 in both. */
  private checkMetas(): void {
    const { file, meta, older, metaPage } = this;
    const commit = metaCommitId(meta);
    if (commit > 0 && (commit % 2 !== metaPage || metaCommitId(older) !== commit - 1))
      throw file.damaged(metaPage, `it has commit ${commit}, and the other ${metaCommitId(older)}`);
    const flags = u16(meta, FREE_DB_AT + RECORD_FLAGS_AT);
    if (
      (flags & ORDER_FLAGS) !== INTEGER_KEYS ||
      flags !== u16(older, FREE_DB_AT + RECORD_FLAGS_AT) ||
      u32(meta, FREE_DB_AT) !== u32(older, FREE_DB_AT) ||
      u16(meta, MAIN_DB_AT + RECORD_FLAGS_AT) !== 0
    )
      throw file.damaged(metaPage, "its flags or page size are wrong");
  }

  /**
   * Checks that the newer meta page leads to the newer data. A damaged commit number can make the older
   * meta page look newer, which would undo a commit. Gap: a newest number that is lowered by two looks
   * like a commit whose meta page failed to write.
   */
  private checkNewest(): void {
    const writtenBy = (meta: Uint8Array): number => {
      const { page } = treeRootIn(dbRecordAt(meta, MAIN_DB_AT));
      if (page > u64(meta, LAST_PAGE_AT)) return 0;
      const isRead = unlessDamaged(() => this.file.read(this.header, page) ?? true);
      return isRead && u64(this.header, 0) === page ? u64(this.header, COMMIT_ID_AT) : 0;
    };
    const other = writtenBy(this.older);
    if (other > writtenBy(this.meta) && other <= metaCommitId(this.meta))
      throw this.file.damaged(this.metaPage, "the other meta page leads to newer data");
  }

  private checkRecord(name: string, record: Uint8Array): void {
    const { page, depth } = treeRootIn(record);
    const pageCount = PAGE_COUNTS_AT.reduce((sum, at) => sum + u64(record, at), 0);
    const isEmpty = page === NO_PAGE && record.subarray(-8).every((byte) => byte === 0xff);
    const isRight = isEmpty
      ? depth === 0 && rowCountIn(record) === 0
      : depth > 0 && depth <= DEPTH_MAX && page <= this.lastPage;
    const isFreeList = record.buffer === this.meta.buffer; // also true for the main table, whose flags are checked
    if (
      !isRight ||
      pageCount > this.lastPage ||
      (!isFreeList && u16(record, RECORD_FLAGS_AT) !== 0)
    )
      throw new EngineError("STORE_CORRUPT", `${this.file.path}: the record of ${name} is damaged`);
  }

  /** Checks the pages of one tree. The leaves are read only if `onRow` is given. */
  private *walk(
    name: string,
    record: Uint8Array,
    onRow: OnRow | null,
    compare = compareNodes,
  ): Generator<number, void> {
    this.checkRecord(name, record);
    const root = treeRootIn(record);
    const { levels } = this.cursor.use(root);
    let rowCount = 0;
    for (const at of this.cursor.pages((page) => this.claimUsed(page, 1), onRow !== null)) {
      const { bytes, page, count } = levels[at] as CursorLevel;
      const isLeaf = at === root.depth - 1;
      this.checkCommit(page, u64(bytes, COMMIT_ID_AT));
      if (isLeaf) for (let i = 0; i < count; i++) onRow?.(bytes, nodeOffset(bytes, i));
      this.checkOrder(at, isLeaf ? 0 : 1, compare);
      if (isLeaf) rowCount += count;
      if (++this.readCount % STEP_PAGES === 0) yield this.readCount;
    }
    if (onRow !== null && rowCount !== rowCountIn(record))
      throw new EngineError(
        "STORE_CORRUPT",
        `${this.file.path}: ${rowCount} rows of ${name} are found, and it should have ${rowCountIn(record)}`,
      );
  }

  /** The keys from node `from` on must ascend, within the range that the levels above give the page. */
  private checkOrder(at: number, from: number, compare: typeof compareNodes): void {
    const { levels } = this.cursor;
    const { bytes, page, count } = levels[at] as CursorLevel;
    const low = levels.findLast(({ index }, above) => above < at && index > 0);
    const high = levels.findLast(({ index, count }, above) => above < at && index + 1 < count);
    for (let i = from; i < count; i++) {
      const node = nodeOffset(bytes, i);
      const isAfter =
        i > from
          ? compare(bytes, nodeOffset(bytes, i - 1), bytes, node) < 0
          : low === undefined ||
            compare(low.bytes, nodeOffset(low.bytes, low.index), bytes, node) <= 0;
      const isBefore =
        i + 1 < count ||
        high === undefined ||
        compare(bytes, node, high.bytes, nodeOffset(high.bytes, high.index + 1)) < 0;
      if (!isAfter || !isBefore)
        throw this.file.damaged(page, `key ${keyText(lmdbNodeKey(bytes, node))} is out of order`);
    }
  }

  /** Rejects a page from a future commit, which LMDB could mistake for a dirty page and modify in place. */
  private checkCommit(page: number, commit: number): void {
    if (commit > metaCommitId(this.meta))
      throw this.file.damaged(page, `it is of commit ${commit}, which is still to come`);
  }

  private checkRow(name: string, leaf: Uint8Array, node: number): void {
    const key = lmdbNodeKey(leaf, node);
    if (key.length === 0 || key.length > KEY_BYTES_MAX)
      throw this.file.damaged(u64(leaf, 0), `it has a key of ${key.length} bytes`);
    this.checkNode(leaf, node);
    if (this.reach === "values") checkStored(name, key, this.file.valueOf(leaf, node));
  }

  private checkNode(leaf: Uint8Array, node: number): void {
    const { file, header } = this;
    if ((nodeFlags(leaf, node) & ~NODE_BIG) !== 0)
      throw file.damaged(u64(leaf, 0), "it has a row with unknown flags");
    if (!isOverflowNode(leaf, node)) return;
    const at = keyEndOf(leaf, node);
    const [page, count] = [u64(leaf, at), u64(leaf, at + 16)];
    if (PAGE_HEADER_BYTES + u32(leaf, node) > count * file.pageBytes)
      throw file.damaged(u64(leaf, 0), "it has a value that is longer than its pages");
    this.checkCommit(u64(leaf, 0), u64(leaf, at + 8));
    this.claimUsed(page, count);
    file.read(header, page);
    if (
      u64(header, 0) !== page ||
      u16(header, FLAGS_AT) !== OVERFLOW ||
      u32(header, LOWER_AT) !== count
    )
      throw file.damaged(page, "it is not the start of the large value that is expected");
    this.checkCommit(page, u64(header, COMMIT_ID_AT));
  }

  /**
   * Checks a row of LMDB's free list. It is a count and that many i64, each a page number, zero for
   * nothing, or the negated length of a page range whose first page follows.
   */
  private checkFreed(leaf: Uint8Array, node: number): void {
    const wrong = (): EngineError =>
      this.file.damaged(u64(leaf, 0), "it has a wrong row of the free list");
    const key = lmdbNodeKey(leaf, node);
    if (key.length !== 8 || u64(key, 0) > metaCommitId(this.meta)) throw wrong();
    // LMDB fails every commit that reaches a row of commit 0.
    if (u64(key, 0) === 0) throw wrong();
    this.checkNode(leaf, node);
    const list = this.file.valueOf(leaf, node, Number.POSITIVE_INFINITY);
    const entry = (i: number): number => u32(list, 8 * i) + (u32(list, 8 * i + 4) | 0) * 2 ** 32;
    if (list.length < 8 || 8 * (u64(list, 0) + 1) > list.length) throw wrong();
    for (let i = 1, count = u64(list, 0); i <= count; i++) {
      const first = entry(i);
      // LMDB also takes a negative last entry for a length, and would hand out pages beyond the file.
      if (-first > this.lastPage) throw wrong();
      if (first > 0) this.claim(first, 1);
      else if (first < 0 && i < count) this.claim(entry(++i), -first);
    }
  }

  private claimUsed(first: number, count: number): void {
    const { file, fileBytes, lastPage } = this;
    const last = first + count - 1;
    if (last <= lastPage && (last + 1) * file.pageBytes > fileBytes)
      throw new EngineError(
        "STORE_TRUNCATED",
        `${file.path}: ${fileBytes} bytes, page ${last} is in use and its header says ${(lastPage + 1) * file.pageBytes}`,
      );
    this.claim(first, count);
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
