/**
 * A snapshot overlaid with later operations, showing exactly the rows that the store would have
 * after them. A store that is committed only once in thousands of versions can thus be read at any
 * of them. The overlay is in memory. The underlying snapshot is never changed, and its opener
 * closes it.
 */
import { compareBytes } from "../base/bytes.ts";
import type { Op } from "../base/effects.ts";
import { invariant } from "../base/invariant.ts";
import { nextValidKey } from "./keys.ts";
import { StoredSnapshot } from "./stored-snapshot.ts";
import {
  type ByteTree,
  emptyTree,
  type TreeRow,
  treeBytes,
  treeGet,
  treeIterate,
  treePut,
} from "./tree.ts";
import type { RangeOptions, StoreSnapshot } from "./types.ts";
import { encodeStored } from "./value.ts";

/** Marks a removed row. No stored value is empty. */
const REMOVED = new Uint8Array(0);
/** Reads the underlying rows without their checksums, which the overlay's own reads verify. */
const UNCHECKED = { isUnchecked: true } as const;

export class OverlaySnapshot extends StoredSnapshot {
  private readonly below: StoreSnapshot;
  private overlay: ByteTree = emptyTree;
  private count: number;

  constructor(below: StoreSnapshot) {
    super(below.name, undefined);
    this.below = below;
    this.count = below.rowCount();
  }

  get overlayBytes(): number {
    return treeBytes(this.overlay);
  }

  /**
   * Overlays one operation, keeping its key without a copy. Returns how many rows it removed or
   * replaced.
   */
  overlayOp(op: Op): number {
    const gone = this.keysIn(
      op.key,
      op.op === "delRange" ? op.end : (nextValidKey(op.key) ?? undefined),
    );
    if (op.op === "put")
      this.overlay = treePut(this.overlay, op.key, encodeStored(op.key, op.value, op.wroteAt ?? 0));
    else for (const key of gone) this.overlay = treePut(this.overlay, key, REMOVED);
    this.count += Number(op.op === "put") - gone.length;
    return gone.length;
  }

  override rowCount(): number {
    return this.count;
  }

  /** Lists a range's keys, unordered and without reading values: one trim can remove hundreds of 1 MiB rows. */
  private keysIn(from: Uint8Array, to: Uint8Array | undefined): Uint8Array[] {
    const keys = Array.from(this.below.keys(from, to)).filter(
      (key) => treeGet(this.overlay, key) === undefined,
    );
    for (const [key, stored] of treeIterate(this.overlay, from, to))
      if (stored !== REMOVED) keys.push(key);
    return keys;
  }

  protected override find(key: Uint8Array): Uint8Array | undefined {
    const stored = treeGet(this.overlay, key);
    if (stored !== undefined) return stored === REMOVED ? undefined : stored;
    const row = this.below.row(key);
    return row === undefined ? undefined : encodeStored(key, row.value, row.wroteAt);
  }

  /**
   * Starts a new scan of the underlying snapshot for each gap between overlaid keys: a row read
   * ahead would be borrowed, and invalid by its turn.
   */
  protected override *rows(
    from?: Uint8Array,
    to?: Uint8Array,
    options?: RangeOptions,
  ): Generator<TreeRow> {
    invariant(
      options?.reverse !== true && options?.limit === undefined,
      "laid rows are read forwards, and to their end",
    );
    let next: Uint8Array | null = from ?? new Uint8Array(0);
    for (const [key, stored] of treeIterate(this.overlay, from, to)) {
      yield* this.gap(next, key);
      if (stored !== REMOVED) yield [key.slice(), stored];
      next = nextValidKey(key);
    }
    yield* this.gap(next, to);
  }

  private gap(from: Uint8Array | null, to: Uint8Array | undefined): Iterable<TreeRow> {
    return from === null || (to !== undefined && compareBytes(from, to) >= 0)
      ? []
      : this.below.peekStored(from, to, UNCHECKED);
  }
}
