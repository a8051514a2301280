/**
 * Encodes and decodes the stripes of a chunk. Stripe s has the blocks from s times `dataCount` on, each
 * unchanged in its data shard. Parity covers them with their checksums, so a decoded block is checked against
 * what the gateway computed. The last stripe may have fewer and shorter blocks, and zeros stand for the rest.
 */
import { isParity, type ShardPlace, shardIdOf } from "../../metadata/codes.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import {
  blockCountOf,
  blockLengthOf,
  CHECKSUM_BYTES,
  type ChunkRef,
  dataOf,
  finishBlock,
  isIntact,
} from "../blocks.ts";
import { factorsOf, invert } from "./field.ts";
import { combine } from "./kernel.ts";

export type Stripe = {
  readonly chunk: ChunkRef;
  readonly dataCount: number;
  readonly index: number;
  readonly blockBytes: number;
};

/** Returns a buffer of this length, with any content. */
export type Allocate = (length: number) => Uint8Array;

const NO_BLOCK = new Uint8Array(0);

/** The number of the chunk's blocks in a stripe. As many of the stripe's blocks decode it. */
export const dataBlocksIn = ({ chunk, dataCount, index, blockBytes }: Stripe): number =>
  Math.min(dataCount, blockCountOf(chunk.size, blockBytes) - index * dataCount);

/** Returns the blocks of some parity shards for the stripe at `index`, which has the blocks `data`. */
export function encodeStripe(
  id: ChunkId,
  index: number,
  data: readonly Uint8Array[],
  places: readonly ShardPlace[],
  allocate: Allocate,
): Uint8Array[] {
  const length = data[0]?.length ?? 0;
  const outputs = places.map((place) => {
    const buffer = allocate(length + CHECKSUM_BYTES);
    const factors = factorsOf(place.dataCount, place.position);
    return { place, buffer, factors, into: buffer.subarray(0, length) };
  });
  combine(data, outputs);
  return outputs.map(({ place, buffer }) =>
    finishBlock(shardIdOf(id, place), index, buffer, length),
  );
}

/**
 * Returns the data blocks at the positions `missing`, from the first of the `known` blocks that suffice.
 * Returns null if one of them fails its checksum, which shows that some parity is wrong.
 */
export function decodeStripe(
  stripe: Stripe,
  known: ReadonlyMap<number, Uint8Array>,
  missing: readonly number[],
  allocate: Allocate,
): Uint8Array[] | null {
  const { chunk, dataCount, index, blockBytes } = stripe;
  const inputs = new Map<number, Uint8Array>();
  for (let position = dataBlocksIn(stripe); position < dataCount; position++)
    inputs.set(position, NO_BLOCK);
  for (const [position, block] of [...known].sort(([a], [b]) => a - b))
    if (inputs.size < dataCount)
      inputs.set(position, isParity({ dataCount, position }) ? dataOf(block) : block);
  const inverse = invert([...inputs.keys()].map((position) => factorsOf(dataCount, position)));
  const outputs = missing.map((position) => {
    const blockIndex = index * dataCount + position;
    const into = allocate(blockLengthOf(chunk.size, blockIndex, blockBytes));
    return { blockIndex, factors: inverse[position] ?? [], into };
  });
  combine([...inputs.values()], outputs);
  const areRight = outputs.every(({ blockIndex, into }) => isIntact(chunk.id, blockIndex, into));
  return areRight ? outputs.map(({ into }) => into) : null;
}
