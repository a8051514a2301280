/**
 * What a node tells `cairn volume attach` about a volume's history, so that it can tell whether the
 * volume still has what it flushed through another node.
 */
import type { VolumeMap } from "../../wire/volume-messages.ts";
import { treeOf } from "../layers/tree.ts";
import { validPrefix } from "../map.ts";
import { compareStamps, type Stamp } from "../stamp.ts";

/** `identity` changes when the volume is created again, restored or rolled back. */
export type Lineage = Pick<VolumeMap, "history"> & { readonly identity: string };

/** The history is the owner's, since this node's map may lack the newest epoch. */
export const lineageOf = (map: VolumeMap, history: Lineage["history"]): Lineage => ({
  identity: [map.id, map.created, treeOf(map).branch].join("."),
  history,
});

/** `newest` is the stamp of a flush just now. The history forgets its oldest epochs. */
export function hasLost({ history }: Lineage, flushed: Stamp, newest: Stamp): boolean {
  const isKnown = flushed.epoch >= (history[0]?.epoch ?? 0);
  const kept = isKnown ? validPrefix({ history }, flushed) : flushed;
  return compareStamps(kept, flushed) < 0 || compareStamps(newest, flushed) < 0;
}
