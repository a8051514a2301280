/**
 * Cuts a span of a chunk's data into the blocks of its files, for those who write files without a chunk store.
 */
import { chunkOfFile, isParity, shardPlaceOf } from "../../metadata/codes.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import { blockCountOf, makeBlock } from "../blocks.ts";
import { encodeStripe } from "./stripes.ts";

/** Returns the blocks of the data that a chunk has from the byte `from` on, which must begin a block. */
export function blocksOfSpan(
  id: ChunkId,
  from: number,
  data: Uint8Array,
  blockBytes: number,
): Uint8Array[] {
  return Array.from({ length: blockCountOf(data.length, blockBytes) }, (_, at) => {
    const part = data.subarray(at * blockBytes, (at + 1) * blockBytes);
    return makeBlock(id, from / blockBytes + at, [part], part.length);
  });
}

/**
 * Returns what a copy or a shard has of a chunk's `blocks` from the index `first` on, and the index of that
 * in the file. The blocks must be whole stripes, or end the chunk.
 */
export function blocksOfFile(
  file: ChunkId,
  first: number,
  blocks: readonly Uint8Array[],
): { readonly index: number; readonly blocks: readonly Uint8Array[] } {
  const place = shardPlaceOf(file);
  if (place === null) return { index: first, blocks };
  const { dataCount, position } = place;
  const index = first / dataCount;
  const own: Uint8Array[] = [];
  for (let at = 0; at < blocks.length; at += dataCount) {
    const stripe = blocks.slice(at, at + dataCount);
    if (!isParity(place)) own.push(...stripe.slice(position, position + 1));
    else
      own.push(...encodeStripe(chunkOfFile(file), index + own.length, stripe, [place], allocate));
  }
  return { index, blocks: own };
}

const allocate = (length: number): Uint8Array => new Uint8Array(length);
