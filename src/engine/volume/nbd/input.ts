/**
 * Bytes that a client has sent and the server has not parsed yet, as the socket cut them.
 * The socket is paused while requests wait, so this holds little more than one read. Hot path.
 */
import { FREED_BYTES_MIN, freeBuffer } from "../../base/bytes.ts";
import { type Task, until } from "../../host/task.ts";

export class NbdInput {
  bytes = 0;
  /** All bytes that have ever arrived. */
  arrivedBytes = 0;
  private readonly chunks: Uint8Array[] = [];
  /** The position in the first chunk. */
  private at = 0;
  private whenMore: (() => void) | null = null;

  /** Appends a chunk and takes ownership of it. A large one with its own buffer is freed once it is consumed. */
  push(chunk: Uint8Array): void {
    if (chunk.length === 0) return;
    this.chunks.push(chunk);
    this.bytes += chunk.length;
    this.arrivedBytes += chunk.length;
  }

  /** Moves up to `length` bytes to `target`, or drops them without one. Returns how many. */
  take(length: number, target: Uint8Array | null, at: number): number {
    let taken = 0;
    for (
      let chunk = this.chunks[0];
      chunk !== undefined && taken < length;
      chunk = this.chunks[0]
    ) {
      const count = Math.min(length - taken, chunk.length - this.at);
      if (target !== null && count > 32)
        target.set(chunk.subarray(this.at, this.at + count), at + taken);
      else if (target !== null)
        for (let index = 0; index < count; index++)
          target[at + taken + index] = chunk[this.at + index] as number;
      taken += count;
      this.at += count;
      if (this.at < chunk.length) break;
      this.chunks.shift();
      if (chunk.length >= FREED_BYTES_MIN && chunk.length === chunk.buffer.byteLength)
        freeBuffer(chunk);
      this.at = 0;
    }
    this.bytes -= taken;
    return taken;
  }

  /** Consumes exactly `length` bytes, or returns null if fewer have arrived. */
  next(length: number): Uint8Array | null {
    if (this.bytes < length) return null;
    const bytes = new Uint8Array(length);
    this.take(length, bytes, 0);
    return bytes;
  }

  /** Consumes exactly `length` bytes, waiting for more input (signalled by `wake`) if needed. */
  *waitFor(length: number): Task<Uint8Array> {
    while (this.bytes < length)
      yield* until((done) => {
        this.whenMore = done;
      });
    return this.next(length) as Uint8Array;
  }

  wake(): void {
    const { whenMore } = this;
    this.whenMore = null;
    whenMore?.();
  }
}
