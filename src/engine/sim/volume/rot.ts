/**
 * Bit rot: flips one bit in the data of a block, wherever a running mirror keeps that block now.
 */

import type { VolumeNode } from "../../volume/node.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import type { SimFiles } from "../host/files.ts";

/**
 * Returns the damaged file, or null if the mirror has no data there. The journal's tail is spared:
 * until a later record vouches for it, damage there looks like a torn write.
 */
export function injectBitRot(
  node: VolumeNode,
  files: SimFiles,
  name: string,
  offset: number,
): string | null {
  const store = node.localMirror(name)?.open?.store;
  if (store === undefined) return null;
  const block = Math.floor(offset / BLOCK_BYTES);
  const recordAt = store.table.pageOf(block).journalAt?.[block & 255] ?? 0;
  const { kind, file, at } = store.stretchAt(block, block + 1);
  if (kind !== DATA || (recordAt !== 0 && recordAt >= store.journal.confirmedSynced)) return null;
  return files.flip(file, at + (offset % BLOCK_BYTES)) ? file : null;
}
