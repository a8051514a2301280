/**
 * Reads an LMDB environment: one read transaction across its databases. LMDB reuses its buffers on
 * the next call, so every key and value is first copied into a plain array (a Buffer's `slice`
 * would be a view). LMDB finds the keys that exist. Scans and misses go through `lmdb/tree.ts`,
 * which verifies that no row is hidden. Closing the environment closes everything open here. Hot
 * path.
 */
import { compareBytes, compareSlices, utf8 } from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { invariant } from "../../base/invariant.ts";
import { replicatedKeys } from "../keys.ts";
import { keyText } from "../value.ts";
import { type TreeRoot, treeRootIn } from "./pages.ts";
import { TreeCursor } from "./tree.ts";
import { isEmptyRange, type TreeFile, TreeSnapshot } from "./tree-snapshot.ts";

/** The methods that Cairn uses of the `lmdb` package's database handle, whose own types lack some of them. */
export interface LmdbHandle {
  put(
    key: Uint8Array | BorrowedRow,
    value: Uint8Array | BorrowedRow,
    options?: { readonly append: boolean },
  ): Promise<unknown>;
  remove(key: Uint8Array | BorrowedRow): unknown;
  getBinaryFast(
    key: Uint8Array,
    options: { readonly transaction: Transaction },
  ): Uint8Array | undefined;
  getKeys(range: Range & { transaction?: Transaction }): Iterable<Uint8Array>;
  getStats(): object;
  clearSync(): void;
}

export interface LmdbRootHandle extends LmdbHandle {
  openDB(options: object): LmdbHandle;
  batch(write: () => void): Promise<unknown>;
  childTransaction(write: () => void): Promise<unknown>;
  transactionSync(write: () => void): void;
  resetReadTxn(): void;
  useReadTransaction(): Transaction;
  readerCheck(): number;
  close(): Promise<void>;
}

type Transaction = { done(): void };
type Range = {
  readonly start: Uint8Array | undefined;
  readonly end: Uint8Array | undefined;
  readonly limit?: number;
  readonly reverse?: boolean;
  readonly inclusiveEnd?: boolean;
};

/** The smallest valid key, since LMDB refuses empty ones. */
const LEAST_KEY = Uint8Array.of(0);

/** A plain view of LMDB's reused buffer, cached while the buffer stays the same. */
function plainView(): (buffer: Uint8Array, length: number) => Uint8Array {
  let of: ArrayBufferLike | null = null;
  let view: Uint8Array = new Uint8Array(0);
  return (buffer, length) => {
    if (buffer.buffer !== of || view.byteOffset !== buffer.byteOffset || view.length < length) {
      of = buffer.buffer;
      view = new Uint8Array(of, buffer.byteOffset);
    }
    return view;
  };
}

const valueView = plainView();
const keyView = plainView();
const peek = (buffer: Uint8Array, length: number): Uint8Array =>
  valueView(buffer, length).subarray(0, length);

/** A row that LMDB's writer reads in place from a shared buffer, through the first four fields. */
export class BorrowedRow {
  readonly buffer: ArrayBufferLike;
  start = 0;
  end = 0;
  /** The buffer's address, which lmdb fills in. */
  address = 0;
  private readonly bytes: Uint8Array;
  private keyAt = 0;
  private keyEnd = 0;
  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
    this.buffer = bytes.buffer;
  }
  /** The next row: its key is `[keyAt, keyEnd)` of the bytes, its stored value `[storedAt, storedEnd)`. */
  move(keyAt: number, keyEnd: number, storedAt: number, storedEnd: number): this {
    this.keyAt = keyAt;
    this.keyEnd = keyEnd;
    this.start = this.bytes.byteOffset + storedAt;
    this.end = this.bytes.byteOffset + storedEnd;
    return this;
  }
  writeKey(target: Uint8Array, start: number): number {
    const { bytes, keyAt, keyEnd } = this;
    for (let i = keyAt; i < keyEnd; i++) target[start + i - keyAt] = bytes[i] as number;
    return start + keyEnd - keyAt;
  }
}

/** How every database is opened: keys copied out as plain arrays, values as plain views of the reused buffer. */
export const rawBytesOptions = {
  keyEncoder: {
    writeKey(key: Uint8Array | BorrowedRow, target: Uint8Array, start: number): number {
      if (key instanceof BorrowedRow) return key.writeKey(target, start);
      target.set(key, start);
      return start + key.length;
    },
    readKey: (target: Uint8Array, start: number, end: number): Uint8Array =>
      keyView(target, end).slice(start, end),
  },
  encoder: {
    encode: (value: Uint8Array | BorrowedRow): Uint8Array | BorrowedRow => value,
    decode: (buffer: Uint8Array, length?: number): Uint8Array =>
      peek(buffer, length ?? buffer.length),
  },
} as const;

type Named = { readonly name: string; readonly db: LmdbHandle };

/**
 * A damaged value fails its checksum, but a damaged tree page makes LMDB itself fail. This maps
 * that to STORE_CORRUPT.
 */
export function mapLmdbError(name: string, cause: unknown): unknown {
  return cause instanceof Error && /^MDB_(?!READERS_FULL|DBS_FULL)/.test(cause.message)
    ? new EngineError("STORE_CORRUPT", `${name}: ${cause.message}`, { cause })
    : cause;
}

/** A transaction of LMDB, which ends when the last reader that joined it leaves. */
export class SharedTransaction {
  readonly through: { readonly transaction: Transaction };
  /** Each database's root. A cursor keeps its cached pages while it is given the same root object. */
  readonly roots = new Map<string, TreeRoot>();
  private readerCount = 0;
  constructor(root: LmdbRootHandle) {
    this.through = { transaction: root.useReadTransaction() };
  }
  join(): this {
    this.readerCount++;
    return this;
  }
  leave(): void {
    if (--this.readerCount === 0) this.through.transaction.done();
  }
}

/** One read transaction, shared by the snapshots made through it and ended with the last of them. */
export class ReadTransaction {
  private readonly root: LmdbRootHandle;
  private readonly shared: SharedTransaction;
  private readonly onEnd: (transaction: ReadTransaction) => void;
  private ended = false;
  private readonly iterators = new Set<Iterator<unknown>>();
  constructor(
    root: LmdbRootHandle,
    shared: SharedTransaction,
    onEnd: (transaction: ReadTransaction) => void,
  ) {
    this.root = root;
    this.shared = shared.join();
    this.onEnd = onEnd;
  }
  /** Returns a key's value as a view, which the next read of any store overwrites. */
  read(db: LmdbHandle, key: Uint8Array): Uint8Array | undefined {
    this.checkOpen();
    if (key.length === 0) return undefined;
    const buffer = db.getBinaryFast(key, this.shared.through);
    return buffer === undefined ? undefined : peek(buffer, buffer.length);
  }
  /** Iterates over copies of the keys in a range. */
  keys({ name, db }: Named, from?: Uint8Array, to?: Uint8Array): Iterable<Uint8Array> {
    this.checkOpen();
    if (isEmptyRange(from, to)) return [];
    const range = db.getKeys({ start: startOf(from), end: to, ...this.shared.through });
    return this.walk(name, range);
  }
  /** Iterates over an LMDB cursor, which is closed when the transaction ends, as LMDB requires. */
  private *walk(name: string, range: Iterable<Uint8Array>): Generator<Uint8Array> {
    const iterator = range[Symbol.iterator]();
    this.iterators.add(iterator);
    try {
      for (let next = iterator.next(); next.done !== true; next = iterator.next()) {
        yield next.value;
        this.checkOpen();
      }
    } catch (error) {
      throw mapLmdbError(name, error);
    } finally {
      if (this.iterators.delete(iterator)) iterator.return?.();
    }
  }
  /**
   * A database's record in the table of databases, which locates its root page. A view that the
   * next read overwrites.
   */
  databaseRecord(name: string): Uint8Array {
    const record = this.read(this.root, utf8(`${name}\0`));
    if (record === undefined)
      throw new EngineError("STORE_CORRUPT", `${name}: not in the table of databases`);
    return record;
  }
  /** Returns a database's root, as the same object for all readers of one transaction. */
  sharedRootOf(name: string): TreeRoot {
    const { roots } = this.shared;
    const root = roots.get(name) ?? treeRootIn(this.databaseRecord(name));
    roots.set(name, root);
    return root;
  }
  end(): void {
    if (this.ended) return;
    this.ended = true;
    for (const iterator of this.iterators) iterator.return?.();
    this.iterators.clear();
    this.shared.leave();
    this.onEnd(this);
  }
  checkOpen(): void {
    invariant(!this.ended, "a read transaction is used while it is open");
  }
}

const startOf = (from?: Uint8Array): Uint8Array =>
  from === undefined || from.length === 0 ? LEAST_KEY : from;

/** One named LMDB database: its handle, its data file and its cursors. */
export type Database = TreeFile &
  Named & {
    /** The cursor that verifies missing keys. It keeps its pages across snapshots that share a transaction. */
    missCursor: TreeCursor | null;
  };

const VERSION_KEY = replicatedKeys.version(0);
const VERSION_PREFIX_BYTES = VERSION_KEY.length - 8;

const isTrim = (op: Op | undefined): boolean =>
  op?.op === "del" &&
  op.key.length === VERSION_KEY.length &&
  compareSlices(op.key, 0, VERSION_PREFIX_BYTES, VERSION_KEY, 0, VERSION_PREFIX_BYTES) === 0;

/** One database as of a read transaction. `onClose` is called once. */
export class LmdbSnapshot extends TreeSnapshot {
  readonly db: LmdbHandle;
  declare protected readonly place: Database;
  private readonly transaction: ReadTransaction;
  constructor(place: Database, transaction: ReadTransaction, onClose: () => void) {
    super(place, onClose);
    this.db = place.db;
    this.transaction = transaction;
  }
  /**
   * Throws STORE_CORRUPT unless the batch finds the rows that it replaces or erases. Otherwise it
   * could miss a row, or overwrite the damaged row that alone shows that another key is lost.
   * A trim may erase gigabytes of versions. As in a range, only the rows at its ends are read.
   */
  checkPlaces(batch: WriteBatch): void {
    const keys: Uint8Array[] = [];
    const trimmed: Uint8Array[] = [];
    for (let at = 0; at < batch.length; at++) {
      const op = batch[at] as Op;
      const isInner = isTrim(op) && isTrim(batch[at - 1]) && isTrim(batch[at + 1]);
      (isInner ? trimmed : keys).push(op.key);
      if (op.op === "delRange") keys.push(op.end);
    }
    try {
      const cursor = this.takeCursor();
      for (const key of keys.sort(compareBytes)) cursor.verify(key); // in order: each page is read once
      for (const key of trimmed) if (!cursor.find(key)) cursor.verify(key);
      this.giveBack(cursor);
    } catch (error) {
      throw this.failed(error);
    }
  }
  protected override record(): Uint8Array {
    return this.transaction.databaseRecord(this.place.name);
  }
  protected override checkPagesKept(): void {
    this.transaction.checkOpen();
  }
  protected override find(key: Uint8Array): Uint8Array | undefined {
    const stored = this.transaction.read(this.db, key);
    if (stored !== undefined || this.place.trustsMisses) return stored;
    const { place } = this;
    const cursor = place.missCursor ?? new TreeCursor(place.file, place.label);
    place.missCursor = null; // a cursor that throws is not reused
    if (cursor.use(this.transaction.sharedRootOf(place.name)).verify(key))
      throw cursor.misplaced(key);
    place.missCursor = cursor;
    return undefined;
  }
  protected override failed(error: unknown): unknown {
    return super.failed(mapLmdbError(this.name, error));
  }
  override *keys(from?: Uint8Array, to?: Uint8Array): Generator<Uint8Array> {
    yield* this.transaction.keys(this, from, to);
  }
  /** Lists all keys and looks each up, since a damaged branch page may mislead either a scan or a lookup. */
  override *checkedKeys(): Generator<Uint8Array> {
    let last: Uint8Array = new Uint8Array(0);
    for (const key of this.transaction.keys(this)) {
      if (compareBytes(last, key) >= 0 || this.isLost(key))
        throw this.failed(
          new EngineError("STORE_CORRUPT", `${this.name}: key ${keyText(key)} is out of place`),
        );
      last = key;
      yield key;
    }
  }
  private isLost(key: Uint8Array): boolean {
    try {
      return this.transaction.read(this.db, key) === undefined;
    } catch (error) {
      throw mapLmdbError(this.name, error);
    }
  }
}
