/**
 * An overlay of the row changes from versions that are not yet in the store. Later versions
 * overwrite earlier ones, so a row written by a hundred versions is looked up and stored once.
 * Views read it on top of the snapshot, and applying empties it. Plain data; knows nothing about
 * ballots.
 */
import { compareBytes, equalBytes, toHex } from "../../base/bytes.ts";
import type { Op, WriteBatch } from "../../base/effects.ts";
import { binarySearch } from "../../base/search.ts";
import { expandRangeDelete } from "../../store/versions.ts";

/** A row change, as the operation that the store will receive. */
type OverlayRow =
  | {
      readonly op: "put";
      readonly key: Uint8Array;
      readonly value: Uint8Array;
      readonly wroteAt: number;
    }
  | { readonly op: "del"; readonly key: Uint8Array };
type KeyRange = { readonly from: Uint8Array; readonly end: Uint8Array };

/** Rows by hex key. `ranges` are erased underneath them, in the store and in older layers. */
export type RowOverlay = {
  readonly rows: Map<string, OverlayRow>;
  readonly ranges: KeyRange[];
  /** The keys of `rows`, indexed at the first range read: the sorted keys, and those added since. */
  order: { sorted: string[]; readonly added: string[] } | null;
};

export const emptyOverlay = (): RowOverlay => ({ rows: new Map(), ranges: [], order: null });

/** Above this many new keys, the overlay's key index is sorted again instead of inserting them one by one. */
const INSERT_COUNT_MAX = 256;

/** An explicit comparator lets the sort merge presorted runs. The default sort visits every character. */
const byName = (a: string, b: string): number => (a < b ? -1 : 1);

function set(layer: RowOverlay, name: string, row: OverlayRow): void {
  if (layer.order !== null && !layer.rows.has(name)) layer.order.added.push(name);
  layer.rows.set(name, row);
}

/** The hex keys in `[from, to)` that the layer has rows for, in order. */
export function overlayKeys(layer: RowOverlay, from: string, to: string): string[] {
  layer.order ??= { sorted: [...layer.rows.keys()].sort(byName), added: [] };
  const { order } = layer;
  const added = order.added.splice(0);
  if (added.length > INSERT_COUNT_MAX) order.sorted = order.sorted.concat(added).sort(byName);
  else for (const name of added) order.sorted.splice(lowerBoundOf(order.sorted, name), 0, name);
  return order.sorted.slice(lowerBoundOf(order.sorted, from), lowerBoundOf(order.sorted, to));
}

/** Returns the index of the first string in `sorted` that is not less than `name`. */
export function lowerBoundOf(sorted: readonly string[], name: string): number {
  return binarySearch(0, sorted.length, (at) => (sorted[at] as string) >= name);
}

/** Adds a batch on top of a layer. */
export function addToOverlay(layer: RowOverlay, version: number, batch: WriteBatch): void {
  for (const op of batch) {
    if (op.op === "delRange") erase(layer, op.key, op.end);
    else
      set(
        layer,
        toHex(op.key),
        op.op === "put" ? { op: "put", key: op.key, value: op.value, wroteAt: version } : op,
      );
  }
}

/** Adds a newer layer on top of a layer. */
export function mergeOverlay(layer: RowOverlay, newer: RowOverlay): void {
  for (const { from, end } of newer.ranges) erase(layer, from, end);
  for (const [name, row] of newer.rows) set(layer, name, row);
}

/**
 * Erases a range. Each trim starts where the last ended, so adjacent ranges are joined to keep the
 * list short.
 */
function erase(layer: RowOverlay, from: Uint8Array, end: Uint8Array): void {
  const { rows, ranges } = layer;
  layer.order = null;
  const [fromName, endName] = [toHex(from), toHex(end)]; // hex sorts like the bytes
  for (const name of rows.keys()) if (name >= fromName && name < endName) rows.delete(name);
  const before = ranges.findIndex((range) => equalBytes(range.end, from));
  const [joined] = before < 0 ? [] : ranges.splice(before, 1);
  ranges.push({ from: joined?.from ?? from, end });
}

/** Returns the overlay's put or delete for a key, or undefined if it has none. `name` is the key in hex. */
export function overlayRowAt(
  { rows, ranges }: RowOverlay,
  key: Uint8Array,
  name: string,
): OverlayRow | undefined {
  const row = rows.get(name);
  if (row !== undefined || ranges.length === 0) return row;
  return ranges.some(({ from, end }) => compareBytes(from, key) <= 0 && compareBytes(key, end) < 0)
    ? ERASED
    : undefined;
}

const ERASED: OverlayRow = { op: "del", key: new Uint8Array(0) };

/** The operations that write a layer to the store. */
export function overlayOps({ rows, ranges }: RowOverlay): Op[] {
  const ops: Op[] = ranges.flatMap(
    ({ from, end }) => expandRangeDelete(from, end) ?? [{ op: "delRange", key: from, end }],
  );
  for (const row of rows.values()) ops.push(row);
  return ops;
}
