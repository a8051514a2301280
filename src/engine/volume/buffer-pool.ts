/**
 * A pool of buffers for clients' writes, since a new buffer costs a page fault per block. Buffers are
 * reference-counted: the gateway holds one until a flush, the window until every mirror has it, and the
 * local mirror until it is written. A leaked reference only leaves the buffer to the garbage collector.
 * Hot path.
 */
import type { VolumeMessage } from "../wire/volume-messages.ts";

/** The pool's size limit: a little more than a gateway retains between two flushes. */
const FREE_BYTES_MAX = 24 * 1_024 * 1_024;
const SPOILED = 0xdb;

export class BufferPool {
  private readonly holders = new WeakMap<Uint8Array, { count: number }>();
  /** The free buffers, by length. */
  private readonly free = new Map<number, Uint8Array[]>();
  private freeBytes = 0;
  /** The lengths that were asked for since the last `trim`. */
  private readonly wanted = new Set<number>();
  private readonly spoils: boolean;

  /** With `spoils`, freed buffers are filled with junk, which exposes any use after release. */
  constructor(spoils: boolean) {
    this.spoils = spoils;
  }

  /** Returns a buffer with one reference. It may contain an earlier write. */
  take(length: number): Uint8Array {
    const used = this.free.get(length)?.pop();
    const body = used ?? new Uint8Array(length);
    this.wanted.add(length);
    if (used === undefined) this.holders.set(body, { count: 0 });
    else this.freeBytes -= length;
    this.hold(body);
    return body;
  }

  /** Adds a reference. Like `release`, it ignores a buffer that did not come from `take`. */
  hold(body: Uint8Array): void {
    const holders = this.holders.get(body);
    if (holders !== undefined) holders.count++;
  }

  release(body: Uint8Array): void {
    const holders = this.holders.get(body);
    if (holders === undefined || --holders.count > 0) return;
    if (this.spoils) body.fill(SPOILED);
    if (this.freeBytes + body.length > FREE_BYTES_MAX) return;
    const free = this.free.get(body.length);
    if (free === undefined) this.free.set(body.length, [body]);
    else free.push(body);
    this.freeBytes += body.length;
  }

  holdAll(message: VolumeMessage): void {
    if (message.kind === "volume.client-write") this.hold(message.body);
    if (message.kind === "volume.write") for (const { body } of message.runs) this.hold(body);
  }

  releaseAll(message: VolumeMessage): void {
    if (message.kind === "volume.write") for (const { body } of message.runs) this.release(body);
  }

  /** Evicts the free buffers of each length that has not been requested since the last call. Returns their size. */
  trim(): number {
    const beforeBytes = this.freeBytes;
    for (const [length, free] of this.free) {
      if (this.wanted.has(length)) continue;
      this.freeBytes -= length * free.length;
      this.free.delete(length);
    }
    this.wanted.clear();
    return beforeBytes - this.freeBytes;
  }
}
