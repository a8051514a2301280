/**
 * An overlay of the row changes from versions that are not yet in the store. Later versions
 * overwrite earlier ones, so a row written by a hundred versions is looked up and stored once.
 * Views read it on top of the snapshot, and applying empties it. Plain data; knows nothing about
 * ballots.
 */
import { compareBytes, equalBytes, toHex } from "../base/bytes.ts";
import type { Batch, Op } from "../base/effects.ts";
import { numberedDeletes } from "../store/versions.ts";

/** A row change, as the operation that the store will receive. */
type LaidRow =
  | {
      readonly op: "put";
      readonly key: Uint8Array;
      readonly value: Uint8Array;
      readonly wroteAt: number;
    }
  | { readonly op: "del"; readonly key: Uint8Array };
type KeyRange = { readonly from: Uint8Array; readonly end: Uint8Array };

/** Rows by hex key. `ranges` are erased underneath them, in the store and in older layers. */
export type Layer = { readonly rows: Map<string, LaidRow>; readonly ranges: KeyRange[] };

export const emptyLayer = (): Layer => ({ rows: new Map(), ranges: [] });

/** Adds a batch on top of a layer. */
export function lay(layer: Layer, version: number, batch: Batch): void {
  for (const op of batch) {
    if (op.op === "delRange") erase(layer, op.key, op.end);
    else
      layer.rows.set(
        toHex(op.key),
        op.op === "put" ? { op: "put", key: op.key, value: op.value, wroteAt: version } : op,
      );
  }
}

/** Adds a newer layer on top of a layer. */
export function layOver(layer: Layer, newer: Layer): void {
  for (const { from, end } of newer.ranges) erase(layer, from, end);
  for (const [name, row] of newer.rows) layer.rows.set(name, row);
}

/**
 * Erases a range. Each trim starts where the last ended, so adjacent ranges are joined to keep the
 * list short.
 */
function erase({ rows, ranges }: Layer, from: Uint8Array, end: Uint8Array): void {
  const [fromName, endName] = [toHex(from), toHex(end)]; // hex sorts like the bytes
  for (const name of rows.keys()) if (name >= fromName && name < endName) rows.delete(name);
  const before = ranges.findIndex((range) => equalBytes(range.end, from));
  const [joined] = before < 0 ? [] : ranges.splice(before, 1);
  ranges.push({ from: joined?.from ?? from, end });
}

/** The row in this layer, or undefined if the layer does not affect the key. */
export function laidAt(
  { rows, ranges }: Layer,
  key: Uint8Array,
  name: string,
): LaidRow | undefined {
  const row = rows.get(name);
  if (row !== undefined || ranges.length === 0) return row;
  return ranges.some(({ from, end }) => compareBytes(from, key) <= 0 && compareBytes(key, end) < 0)
    ? ERASED
    : undefined;
}

const ERASED: LaidRow = { op: "del", key: new Uint8Array(0) };

/** The operations that write a layer to the store. */
export function opsOf({ rows, ranges }: Layer): Op[] {
  const ops: Op[] = ranges.flatMap(
    ({ from, end }) => numberedDeletes(from, end) ?? [{ op: "delRange", key: from, end }],
  );
  for (const row of rows.values()) ops.push(row);
  return ops;
}
