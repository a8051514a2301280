/**
 * Cuts the data of a new chunk into blocks, and gathers them into the stripes that a writer sends. For
 * whole copies a stripe is one block. Hot path.
 */
import { type Code, isParity, placesOfCode } from "../../metadata/codes.ts";
import type { ChunkId } from "../../metadata/schema.ts";
import { CHECKSUM_BYTES, finishBlock } from "../blocks.ts";
import { encodeStripe } from "../coding/stripes.ts";
import { SMALL_CHUNK_BYTES } from "../deps.ts";
import type { BlockPool } from "./block-pool.ts";

const NO_BUFFER = new Uint8Array(0);

export class StripeBuffer {
  /** The number of data blocks in a stripe. */
  readonly width: number;
  size = 0; // the bytes of the chunk so far
  index = 0; // the index of the stripe that is being filled
  private readonly id: ChunkId;
  private readonly code: Code | null;
  private readonly blockBytes: number;
  private readonly spare: BlockPool;
  private readonly finished: Uint8Array[] = []; // the stripe's blocks before `buffer`
  /** The next block. Only its first `filledBytes` are this chunk's: the rest may be another client's data. */
  private buffer: Uint8Array = NO_BUFFER;
  private filledBytes = 0;

  constructor(id: ChunkId, code: Code | null, blockBytes: number, spare: BlockPool) {
    this.id = id;
    this.code = code;
    this.width = code?.dataCount ?? 1;
    this.blockBytes = blockBytes;
    this.spare = spare;
  }

  get heldBytes(): number {
    return this.finished.length * this.blockBytes + this.filledBytes;
  }

  get isFull(): boolean {
    return this.heldBytes === this.width * this.blockBytes;
  }

  /** Copies the start of the data into a stripe that is not full. Returns how many bytes it took. */
  add(data: Uint8Array): number {
    if (this.filledBytes === this.blockBytes) this.finishBlock();
    const piece = data.subarray(0, this.blockBytes - this.filledBytes);
    this.makeRoom(this.filledBytes + piece.length);
    this.buffer.set(piece, this.filledBytes);
    this.filledBytes += piece.length;
    this.size += piece.length;
    return piece.length;
  }

  /** Ends the stripe, and returns the block of each position. One is empty if the chunk ends before it. */
  take(): Uint8Array[] {
    this.finishBlock();
    const data = this.finished.splice(0);
    const index = this.index++;
    if (this.code === null) return data;
    const places = placesOfCode(this.code).filter(isParity);
    const parity = encodeStripe(this.id, index, data, places, this.spare.take);
    return [...data, ...Array<Uint8Array>(this.width - data.length).fill(NO_BUFFER), ...parity];
  }

  discard(): void {
    for (const block of [...this.finished.splice(0), this.buffer]) this.spare.release(block);
    this.buffer = NO_BUFFER;
  }

  private finishBlock(): void {
    const index = this.index * this.width + this.finished.length;
    this.finished.push(finishBlock(this.id, index, this.buffer, this.filledBytes));
    this.buffer = NO_BUFFER;
    this.filledBytes = 0;
  }

  /** Grows the next block's buffer to hold `bytes` of data. A small chunk takes no whole block. */
  private makeRoom(bytes: number): void {
    const { buffer, filledBytes, blockBytes } = this;
    if (bytes + CHECKSUM_BYTES <= buffer.length) return;
    const doubled = Math.max(bytes, 2 * filledBytes);
    const isFirst = this.index === 0 && this.code === null;
    const isSmall = isFirst && doubled <= Math.min(blockBytes, SMALL_CHUNK_BYTES);
    this.buffer = this.spare.take((isSmall ? doubled : blockBytes) + CHECKSUM_BYTES);
    if (filledBytes > 0) this.buffer.set(buffer.subarray(0, filledBytes));
  }
}
