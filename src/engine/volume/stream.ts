/**
 * One end of the stream between a gateway and an owner. Messages are numbered, and are handled once
 * and in order. Nothing is resent within a stream: a gap ends it, and the gateway opens another.
 */
import type { VolumeMessage, VolumeMessageOf } from "../wire/volume-messages.ts";

type Streamed = Extract<VolumeMessage, { number: number }>;
export type FromOwner = VolumeMessageOf<
  | "volume.client-joined"
  | "volume.client-answer"
  | "volume.client-check"
  | "volume.client-detached"
  | "volume.client-pong"
>;
export type FromGateway = Exclude<Streamed, FromOwner>;

export class Stream<Received extends Streamed> {
  readonly volume: number;
  readonly id: number;
  isEnded = false;
  private readonly handle: (message: Received) => void;
  private sentCount = 0;
  private handledCount = 0;
  /** The messages that arrived out of order, by number, until the missing one comes. */
  private readonly ahead = new Map<number, Received>();
  private gapMs = 0;
  private partialBytes = 0;

  constructor(volume: number, id: number, handle: (message: Received) => void) {
    this.volume = volume;
    this.id = id;
    this.handle = handle;
  }

  /** Returns the header of the next message to send, and advances the stream's message number. */
  next(): { volume: number; stream: number; number: number } {
    return { volume: this.volume, stream: this.id, number: ++this.sentCount };
  }

  receive(message: Received): void {
    if (message.number > this.handledCount + 1) this.ahead.set(message.number, message);
    if (message.number !== this.handledCount + 1) return;
    this.gapMs = 0;
    for (let due: Received | undefined = message; due !== undefined && !this.isEnded;) {
      this.handledCount++;
      this.handle(due);
      if (this.ahead.size === 0) return;
      due = this.ahead.get(this.handledCount + 1);
      this.ahead.delete(this.handledCount + 1);
    }
  }

  /** Whether more of a long message has arrived since the last call. The stream then does not count as silent. */
  isArriving(partialBytes: number): boolean {
    const before = this.partialBytes;
    this.partialBytes = partialBytes;
    return partialBytes > 0 && partialBytes !== before;
  }

  /** Advances the gap timer, and returns whether a message has been missing for longer than `limitMs`. */
  hasLost(elapsedMs: number, limitMs: number): boolean {
    if (this.ahead.size > 0) this.gapMs += elapsedMs;
    return this.gapMs > limitMs;
  }
}
