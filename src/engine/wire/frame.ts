/**
 * Frames on a byte stream: a four-byte big-endian length, then that many bytes. The decoder accepts
 * chunks of any size and copies each byte at most twice. It checks the length against the limit
 * first, and allocates in proportion to the bytes received, not the length announced. Encryption is
 * in `sealed.ts`.
 */

import { joinBytes, readU32be, sliceOrView, writeU32be } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { invariant } from "../base/invariant.ts";

/**
 * Limit on a frame's body. It has room for a bundle of a little over 1 MiB, or a stored value of up
 * to 4 MiB.
 */
export const FRAME_BYTES_MAX = 16 * 1_024 * 1_024;
export const FRAME_HEADER_BYTES = 4;
/** A partial frame's buffer is four times the bytes received so far, up to its full length. */
const GROWTH = 4;
const GATHER_BYTES_MIN = 1_024;
/**
 * A buffer up to this size is reused for the next frame. A sync chunk fits, and a connection keeps
 * no more.
 */
const KEPT_BYTES_MAX = 2 * 1_024 * 1_024;

/** Writes the length that leads a frame: `length` counts what follows it. */
export const setFrameLength = (frame: Uint8Array, length: number): void =>
  writeU32be(frame, 0, length);

export class FrameDecoder {
  private readonly bytesMax: number;
  /** Chunks not yet read; `at` is the position in the first. */
  private chunks: Uint8Array[] = [];
  private at = 0;
  private readonly header = new Uint8Array(FRAME_HEADER_BYTES);
  private headerUsed = 0;
  /** The frame being assembled: its bytes so far, and its length once the header is complete. */
  private body: Uint8Array = new Uint8Array(0);
  private bodyUsed = 0;
  private wanted: number | null = null;

  constructor(bytesMax: number = FRAME_BYTES_MAX) {
    this.bytesMax = bytesMax;
  }

  /** Hands over a chunk: the caller does not touch its bytes again. */
  push(chunk: Uint8Array): void {
    if (chunk.length > 0) this.chunks.push(chunk);
  }

  /**
   * The next complete frame without its length, as a view that is valid until the next call; or
   * null. Throws FRAME_CORRUPT, after which the decoder is unusable.
   */
  next(): Uint8Array | null {
    for (let chunk = this.chunks[0]; chunk !== undefined; chunk = this.chunks[0]) {
      const frame =
        this.wanted === null ? this.readHeader(chunk) : this.readBody(chunk, this.wanted);
      if (this.at === chunk.length) {
        this.chunks.shift();
        this.at = 0;
      }
      if (frame !== null) return frame;
    }
    return null;
  }

  /** Whether the decoder has consumed all chunks. */
  get isDrained(): boolean {
    return this.chunks.length === 0;
  }

  /** The bytes after the last frame. It must be called between frames, and ends the decoding. */
  takeRest(): Uint8Array {
    invariant(!this.isInside, "the rest of a stream is taken between frames");
    const rest = joinBytes(this.chunks).slice(this.at);
    this.chunks = [];
    this.at = 0;
    return rest;
  }

  /** How much of the next frame has arrived. */
  get partialBytes(): number {
    return this.bodyUsed;
  }

  /** Whether the stream stopped inside a frame. */
  get isInside(): boolean {
    return this.headerUsed > 0 || this.wanted !== null;
  }

  private readHeader(chunk: Uint8Array): Uint8Array | null {
    while (this.headerUsed < FRAME_HEADER_BYTES && this.at < chunk.length)
      this.header[this.headerUsed++] = chunk[this.at++] as number;
    if (this.headerUsed < FRAME_HEADER_BYTES) return null;
    const length = readU32be(this.header, 0);
    if (length > this.bytesMax)
      throw new EngineError(
        "FRAME_CORRUPT",
        `a frame of ${length} bytes is announced, at most ${this.bytesMax}`,
      );
    this.headerUsed = 0;
    this.wanted = length;
    return length === 0 ? this.finish(new Uint8Array(0)) : null;
  }

  private readBody(chunk: Uint8Array, wanted: number): Uint8Array | null {
    const left = chunk.length - this.at;
    const taken = Math.min(wanted - this.bodyUsed, left);
    const part = sliceOrView(chunk, this.at, this.at + taken);
    this.at += taken;
    if (taken === wanted) return this.finish(part);
    this.grow(this.bodyUsed + taken, wanted);
    this.body.set(part, this.bodyUsed);
    this.bodyUsed += taken;
    return this.bodyUsed === wanted ? this.finish(this.body.subarray(0, wanted)) : null;
  }

  private grow(needed: number, wanted: number): void {
    if (needed <= this.body.length) return;
    const grown = new Uint8Array(Math.min(wanted, Math.max(needed * GROWTH, GATHER_BYTES_MIN)));
    grown.set(this.body.subarray(0, this.bodyUsed));
    this.body = grown;
  }

  private finish(frame: Uint8Array): Uint8Array {
    if (this.body.length > KEPT_BYTES_MAX) this.body = new Uint8Array(0);
    this.bodyUsed = 0;
    this.wanted = null;
    return frame;
  }
}
