/**
 * A chunk is the body of one PUT or part, cut into blocks of a fixed size. Each block ends in an
 * xxHash3-64 of its data, seeded with the chunk's ID and the block's index, so a correct block in
 * the wrong place fails too. Blocks have the same form on the wire and on disk.
 *
 * A node stores *files*, each of which is a whole copy of a chunk or one shard of it (coding/stripes.ts).
 * A data shard has some of the chunk's blocks, unchanged. A parity shard has blocks of its own, which are
 * longer by the checksums that they cover.
 */

import { putBytes, readU32be, writeU32be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { RequestOf } from "../../wire/messages.ts";
import { chunkOfFile, isParity, shardPlaceOf } from "../metadata/codes.ts";
import { type ChunkId, chunkName } from "../metadata/schema.ts";

export const CHECKSUM_BYTES = 8;

export const blockCountOf = (size: number, blockBytes: number): number =>
  Math.ceil(size / blockBytes);

/** The bytes that a chunk of this size takes in a chunk store. */
export const storedBytesOf = (size: number, blockBytes: number): number =>
  size + blockCountOf(size, blockBytes) * CHECKSUM_BYTES;

/** Computes a block's checksum. The format's seed has 32 bits, so it is masked whatever the runtime's XXH3 does. */
function checksumOf(id: ChunkId, index: number, data: Uint8Array): bigint {
  const place = shardPlaceOf(id);
  if (place !== null && !isParity(place))
    return checksumOf(chunkOfFile(id), index * place.dataCount + place.position, data);
  return Bun.hash.xxHash3(data, Bun.hash.xxHash3(`${id}/${index}`) & 0xffff_ffffn);
}

/** Joins `length` bytes of data and appends their checksum. */
export function makeBlock(
  id: ChunkId,
  index: number,
  pieces: readonly Uint8Array[],
  length: number,
): Uint8Array {
  const block = new Uint8Array(length + CHECKSUM_BYTES);
  let at = 0;
  for (const piece of pieces) {
    putBytes(block, at, piece);
    at += piece.length;
  }
  return finishBlock(id, index, block, length);
}

/** Appends the checksum to the `length` bytes of data at the start of a buffer, and returns that block. */
export function finishBlock(
  id: ChunkId,
  index: number,
  buffer: Uint8Array,
  length: number,
): Uint8Array {
  const blockLength = length + CHECKSUM_BYTES;
  const block = buffer.length === blockLength ? buffer : buffer.subarray(0, blockLength);
  const sum = checksumOf(id, index, block.subarray(0, length));
  writeU32be(block, length, Number(sum >> 32n));
  writeU32be(block, length + 4, Number(sum & 0xffff_ffffn));
  return block;
}

export const dataOf = (block: Uint8Array): Uint8Array =>
  block.subarray(0, block.length - CHECKSUM_BYTES);

export function isIntact(id: ChunkId, index: number, block: Uint8Array): boolean {
  const length = block.length - CHECKSUM_BYTES;
  if (length <= 0) return false;
  const stored = (BigInt(readU32be(block, length)) << 32n) | BigInt(readU32be(block, length + 4));
  return stored === checksumOf(id, index, dataOf(block));
}

export type ChunkRef = { readonly id: ChunkId; readonly size: number };

/** A copy or a shard of `chunk`. Its size is that of its blocks without their checksums. */
export type ChunkFile<Of extends ChunkRef = ChunkRef> = ChunkRef & { readonly chunk: Of };

/** The bytes before the checksum in each block of a file but its last. */
export function blockBytesIn(id: ChunkId, blockBytes: number): number {
  const place = shardPlaceOf(id);
  return place !== null && isParity(place) ? blockBytes + CHECKSUM_BYTES : blockBytes;
}

/** The bytes that a file takes in a chunk store. */
export const fileBytesOf = ({ id, size }: ChunkRef, blockBytes: number): number =>
  storedBytesOf(size, blockBytesIn(id, blockBytes));

export function fileOf<Of extends ChunkRef>(
  chunk: Of,
  id: ChunkId,
  blockBytes: number,
): ChunkFile<Of> {
  const place = shardPlaceOf(id);
  if (place === null) return { id, size: chunk.size, chunk };
  const stripeBytes = place.dataCount * blockBytes;
  // A block of parity is as long as its stripe's first block.
  const restBytes =
    (chunk.size % stripeBytes) - (isParity(place) ? 0 : place.position * blockBytes);
  const wholeBytes = Math.floor(chunk.size / stripeBytes) * blockBytes;
  const dataBytes = wholeBytes + Math.min(blockBytes, Math.max(0, restBytes));
  return { id, size: isParity(place) ? storedBytesOf(dataBytes, blockBytes) : dataBytes, chunk };
}

/** The length of one block of a chunk, with its checksum. */
export const blockLengthOf = (size: number, index: number, blockBytes: number): number =>
  Math.min(blockBytes, size - index * blockBytes) + CHECKSUM_BYTES;

export function isValidBlock(
  { id, size }: ChunkRef,
  index: number,
  block: Uint8Array,
  blockBytes: number,
): boolean {
  const length = blockLengthOf(size, index, blockBytesIn(id, blockBytes));
  return block.length === length && isIntact(id, index, block);
}

/** Checks a block that has arrived for storing. Throws FRAME_CORRUPT. */
export function requireIntact(
  { id, index, isLast, block }: RequestOf<"chunk.write">,
  blockBytes: number,
): void {
  if (isLast && index > 0 && block.length === 0 && shardPlaceOf(id) !== null) return;
  const wholeLength = blockBytesIn(id, blockBytes) + CHECKSUM_BYTES;
  if (!isIntact(id, index, block) || (!isLast && block.length !== wholeLength))
    throw new EngineError("FRAME_CORRUPT", `block ${index} of ${chunkName(id)} is damaged`);
}
