/**
 * A snapshot with later operations laid over it: the rows that its store would have behind them, byte for byte. So a store
 * that is written once in thousands of versions can be read at any of them (sync.md, table B row 5). What is laid is in
 * memory; the snapshot below is never changed, and is closed by whoever opened it.
 */
import { compareBytes } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { invariant } from "../base/invariant.ts";
import { keyBehind } from "./keys.ts";
import { StoredSnapshot } from "./stored-snapshot.ts";
import { emptyTree, type Tree, type TreeRow, treeBytes, treeGet, treeIterate, treePut } from "./tree.ts";
import type { RangeOptions, StoreSnapshot } from "./types.ts";
import { encodeStored } from "./value.ts";

/** In the place of a row that was removed: no stored value is empty. */
const REMOVED = new Uint8Array(0);
/** Whoever reads this snapshot checks what it is given. */
const UNCHECKED = { isUnchecked: true } as const;

export class LaidSnapshot extends StoredSnapshot {
  private readonly below: StoreSnapshot;
  private laid: Tree = emptyTree;
  private count: number;

  constructor(below: StoreSnapshot) {
    super(below.name, undefined);
    this.below = below;
    this.count = below.rowCount();
  }

  get laidBytes(): number {
    return treeBytes(this.laid);
  }

  /** Its key is kept as given. */
  lay(op: Op): void {
    if (op.op === "delRange") for (const key of Array.from(this.rows(op.key, op.end), ([key]) => key)) this.set(key, REMOVED);
    else this.set(op.key, op.op === "put" ? encodeStored(op.key, op.value, op.wroteAt ?? 0) : REMOVED);
  }

  override rowCount(): number {
    return this.count;
  }

  private set(key: Uint8Array, stored: Uint8Array): void {
    this.count += Number(stored !== REMOVED) - Number(this.find(key) !== undefined);
    this.laid = treePut(this.laid, key, stored);
  }

  protected override find(key: Uint8Array): Uint8Array | undefined {
    const stored = treeGet(this.laid, key);
    if (stored !== undefined) return stored === REMOVED ? undefined : stored;
    const row = this.below.row(key);
    return row === undefined ? undefined : encodeStored(key, row.value, row.wroteAt);
  }

  /** A walk below for each gap between two laid keys: a row that was read ahead would be lent, and gone at its turn. */
  protected override *rows(from?: Uint8Array, to?: Uint8Array, options?: RangeOptions): Generator<TreeRow> {
    invariant(options?.reverse !== true && options?.limit === undefined, "laid rows are read forwards, and to their end");
    let next: Uint8Array | null = from ?? new Uint8Array(0);
    for (const [key, stored] of treeIterate(this.laid, from, to)) {
      yield* this.gap(next, key);
      if (stored !== REMOVED) yield [key.slice(), stored];
      next = keyBehind(key);
    }
    yield* this.gap(next, to);
  }

  private gap(from: Uint8Array | null, to: Uint8Array | undefined): Iterable<TreeRow> {
    return from === null || (to !== undefined && compareBytes(from, to) >= 0) ? [] : this.below.peekStored(from, to, UNCHECKED);
  }
}
