/**
 * What a resync concludes from the table entries that a clean mirror and a stale one have for a block.
 */
import { HOLE, UNKNOWN, type VolumeMap } from "../../wire/volume-messages.ts";
import { survivingStamp } from "../map.ts";
import { compareAt, kindAt, stampAt, sumAt, takesSpace } from "../mirror/table-page.ts";
import type { Stamp } from "../stamp.ts";

/** A test on one block, given the table entries of an up-to-date mirror and of the mirror being resynced. */
export type BlockPredicate = (source: Uint32Array, held: Uint32Array, index: number) => boolean;

export const isBlockMissing: BlockPredicate = (source, held, index) =>
  kindAt(source, index) === UNKNOWN ||
  kindAt(held, index) === UNKNOWN ||
  compareAt(held, index, stampAt(source, index)) < 0;

export const isMissedTrim: BlockPredicate = (source, held, index) =>
  kindAt(source, index) === HOLE &&
  takesSpace(kindAt(held, index)) &&
  isBlockMissing(source, held, index);

export const isDeadBlock =
  (dead: Stamp): BlockPredicate =>
  (source, held, index) =>
    kindAt(source, index) === HOLE &&
    takesSpace(kindAt(held, index)) &&
    compareAt(held, index, dead) <= 0;

/**
 * Whether a stale mirror's block is of a history that the other machines left when they were rolled
 * back: no clean mirror has come as far, or one has other content under its stamp. An older stamp does
 * no harm, because the copy replaces it, and neither does one that the map's history has abandoned.
 */
export const isDivergentBlock =
  (map: VolumeMap): BlockPredicate =>
  (source, held, index) => {
    const kind = kindAt(held, index);
    if (kind === UNKNOWN || compareAt(held, index, survivingStamp(map, stampAt(held, index))) > 0)
      return false;
    const order = compareAt(held, index, stampAt(source, index));
    if (order !== 0 || kindAt(source, index) === UNKNOWN) return order > 0;
    return kind !== kindAt(source, index) || sumAt(held, index) !== sumAt(source, index);
  };
