/**
 * Bit rot: flips one bit in the data of a block, wherever a running mirror keeps that block now.
 */

import { kindAt } from "../../volume/mirror/block-table.ts";
import { extentOffset } from "../../volume/mirror/store.ts";
import type { VolumeNode } from "../../volume/node.ts";
import { BLOCK_BYTES, DATA } from "../../wire/volume-messages.ts";
import type { SimFiles } from "../host/files.ts";

/**
 * Returns the damaged file, or null if the mirror has no data there. The journal's tail is spared:
 * until a later record vouches for it, damage there looks like a torn write.
 */
export function rot(
  node: VolumeNode,
  files: SimFiles,
  name: string,
  offset: number,
): string | null {
  const store = node.localMirror(name)?.open?.store;
  if (store === undefined) return null;
  const block = Math.floor(offset / BLOCK_BYTES);
  const { journal, table } = store;
  const { words, journalAt } = table.pageOf(block);
  const recordAt = journalAt?.[block & 255] ?? 0;
  if (kindAt(words, block & 255) !== DATA || (recordAt !== 0 && recordAt >= journal.vouched))
    return null;
  const file = recordAt === 0 ? store.extentFile(block) : journal.fileOf(recordAt);
  const at = recordAt === 0 ? extentOffset(block) : recordAt % journal.segmentBytes;
  return files.flip(file, at + (offset % BLOCK_BYTES)) ? file : null;
}
