/**
 * Finds the layer that holds each block of a range, from the mirrors' table entries.
 */
import { invariant } from "../../base/invariant.ts";
import type { Task } from "../../host/task.ts";
import type { Layer } from "../../wire/volume-layers.ts";
import { HOLE, UNKNOWN } from "../../wire/volume-messages.ts";
import { compareAt, kindAt } from "../mirror/table-page.ts";
import type { BlockRange } from "../runs.ts";
import { NO_STAMP } from "../stamp.ts";
import { areaStart } from "./tree.ts";

export type LayerRef = Pick<Layer, "area" | "born">;
/** Blocks of one kind in one layer. `layer` is null if no layer holds them. */
export type LayerPiece = BlockRange & { readonly layer: LayerRef | null; readonly kind: number };
/** Fetches a range's block table entries. The result is empty if nothing was written there, and null on an error. */
export type FetchEntries = (range: BlockRange) => Task<Uint32Array | null>;

export const NO_ENTRIES = new Uint32Array(0);

/** Whether a block's table entry is damaged. It has lost its version, so lower layers cannot stand in for it. */
export const isDamaged = (words: Uint32Array, index: number): boolean =>
  kindAt(words, index) === UNKNOWN && compareAt(words, index, NO_STAMP) === 0;

/** Splits a range into ordered pieces, by the first of the layers that holds each block. */
export function* locate(
  layers: readonly LayerRef[],
  { first, count }: BlockRange,
  entries: FetchEntries,
): Task<LayerPiece[] | null> {
  /** For each block: its layer's place in the list, counted from 1, times 4, plus its kind. */
  const found = new Uint16Array(count).fill(HOLE);
  let left = count;
  for (const [at, layer] of layers.entries()) {
    const words = yield* entries({ first: areaStart(layer) + first, count });
    if (words === null) return null;
    for (let index = 0; words.length > 0 && index < count; index++) {
      if (found[index] !== HOLE) continue;
      if (compareAt(words, index, layer.born) <= 0 && !isDamaged(words, index)) continue;
      found[index] = 4 * (at + 1) + kindAt(words, index);
      left--;
    }
    if (left === 0) break;
  }
  const pieces: LayerPiece[] = [];
  for (let from = 0, to = 1; from < count; from = to++) {
    const place = found[from] as number;
    while (found[to] === place) to++;
    const layer = place === HOLE ? null : layers[(place >> 2) - 1];
    invariant(layer !== undefined, "a block is found in one of the layers that were searched");
    pieces.push({ first: first + from, count: to - from, layer, kind: place & 3 });
  }
  return pieces;
}

/** Converts a block range within a layer to the block numbers under which the mirrors store it. */
export function mirrorRangeOf({ first, count, layer }: LayerPiece): BlockRange {
  invariant(layer !== null, "only a piece that a layer holds has a place");
  return { first: areaStart(layer) + first, count };
}
