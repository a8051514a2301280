/**
 * A snapshot of one database that reads the data file through `lmdb/tree.ts`. It needs only the root
 * of its tree, and somebody's read transaction that keeps the pages from being reused. So another
 * thread can read a snapshot without opening the environment (docs/design/lanes.md). Hot path.
 */
import { compareBytes } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { RowBlock } from "../row-block.ts";
import { StoredSnapshot } from "../stored-snapshot.ts";
import type { RangeOptions, SnapshotLocation } from "../types.ts";
import { STORED_HEADER_BYTES } from "../value.ts";
import { PageFile, rowCountIn, type TreeRoot, treeRootIn } from "./pages.ts";
import { TreeCursor } from "./tree.ts";

/** The file of one database, and what its snapshots share. */
export type TreeFile = {
  readonly label: string;
  readonly file: PageFile;
  /** The pool of idle cursors. The last of them still caches the pages of the latest read. */
  readonly cursors: TreeCursor[];
  /** A read-ahead cursor for copying whole blocks, created on first use. */
  blockCursor: TreeCursor | null;
  readonly trustsMisses: boolean;
  readonly onDamage: (error: EngineError) => void;
};

/** The limit on pooled cursors. More than this are needed only briefly. */
const CURSORS_KEPT = 8;

export const isEmptyRange = (from?: Uint8Array, to?: Uint8Array): boolean =>
  to !== undefined && (to.length === 0 || (from !== undefined && compareBytes(from, to) >= 0));

export abstract class TreeSnapshot extends StoredSnapshot {
  protected readonly place: TreeFile;
  private root: TreeRoot | null = null;
  constructor(place: TreeFile, onClose: () => void) {
    super(place.label, onClose);
    this.place = place;
  }
  /** The database's record, which locates its root page. It may be a view that the next read overwrites. */
  protected abstract record(): Uint8Array;
  protected checkPagesKept(): void {}
  location(): SnapshotLocation {
    return { name: this.name, path: this.place.file.path, record: this.record().slice() };
  }
  override rowCount(): number {
    return rowCountIn(this.record());
  }
  peekSlice(key: Uint8Array, from: number, to: number): Uint8Array | undefined {
    this.checkPagesKept();
    try {
      const cursor = this.takeCursor();
      const part = cursor.part(key, STORED_HEADER_BYTES + from, STORED_HEADER_BYTES + to);
      this.giveBack(cursor);
      return part;
    } catch (error) {
      throw this.failed(error);
    }
  }
  protected override failed(error: unknown): unknown {
    if (error instanceof EngineError && error.code === "STORE_CORRUPT") this.place.onDamage(error);
    return error;
  }
  /** Scans a key range. The rows just outside it are checked too, since a damaged key may belong inside. */
  protected override *rows(
    from?: Uint8Array,
    to?: Uint8Array,
    { reverse = false, limit = Number.POSITIVE_INFINITY, onDamaged }: RangeOptions = {},
  ): Generator<readonly [Uint8Array, Uint8Array]> {
    this.checkPagesKept();
    if (isEmptyRange(from, to) || limit <= 0) return;
    const isChecked = onDamaged === undefined && !this.place.trustsMisses;
    const [by, start, end] = reverse ? ([-1, to, from] as const) : ([1, from, to] as const);
    const cursor = this.takeCursor();
    try {
      if (start !== undefined && isChecked) cursor.verifyFromRoot(start);
      let isOnRow = cursor.begin(start, by);
      for (let left = limit; isOnRow; isOnRow = cursor.step(by)) {
        if (end !== undefined && cursor.compare(end) >= 0 !== reverse) {
          if (isChecked) cursor.checkRow();
          return;
        }
        yield [cursor.key(), cursor.value()];
        this.checkPagesKept();
        if (--left === 0) return;
      }
    } finally {
      this.giveBack(cursor);
    }
  }
  protected takeCursor(): TreeCursor {
    const { cursors, file, label } = this.place;
    return this.onRoot(cursors.pop() ?? new TreeCursor(file, label));
  }
  private onRoot(cursor: TreeCursor): TreeCursor {
    this.root ??= treeRootIn(this.record());
    return cursor.use(this.root);
  }
  protected giveBack(cursor: TreeCursor): void {
    if (this.place.cursors.length < CURSORS_KEPT) this.place.cursors.push(cursor);
  }
  protected override addRows(block: RowBlock, from: Uint8Array): void {
    const { place } = this;
    this.checkPagesKept();
    place.blockCursor ??= new TreeCursor(place.file, place.label, { readsAhead: true });
    this.onRoot(place.blockCursor).addRows(block, from);
  }
}

/** Another thread's snapshot, which that thread must keep open while this one is read. */
export class BorrowedSnapshot extends TreeSnapshot {
  private readonly borrowed: Uint8Array;
  constructor({ name, path, record }: SnapshotLocation, onDamage: TreeFile["onDamage"]) {
    const file = new PageFile(path);
    const place = { label: name, file, cursors: [], blockCursor: null, trustsMisses: false };
    super({ ...place, onDamage }, () => file.close());
    this.borrowed = record;
  }
  protected override record(): Uint8Array {
    return this.borrowed;
  }
  protected override find(key: Uint8Array): Uint8Array | undefined {
    const cursor = this.takeCursor();
    const isFound = cursor.find(key);
    if (!isFound) cursor.verifyFromRoot(key);
    this.giveBack(cursor);
    return isFound ? cursor.value() : undefined;
  }
}
