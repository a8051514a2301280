/**
 * The node's memory budget for its clients, over all ports and threads (docs/design/transfers.md).
 * Each port counts the requests and the unread answers that it holds. When they fill the budget,
 * large work waits or is refused, and the clients that have stopped reading are disconnected.
 */
import type { AnswerMemory } from "../../http/types.ts";
import { memoryLimit } from "../../os/memory-limit.ts";

const MIB = 1_024 * 1_024;
const MEMORY_BYTES = memoryLimit().bytes;
const partOfMemory = (divisor: number, bytesMax: number): number =>
  Math.max(16 * MIB, Math.min(bytesMax, Math.floor(MEMORY_BYTES / divisor)));

/** The part of the budget for request bodies. It ends at what Paxos queues. */
export const BODY_BYTES_MAX = partOfMemory(16, 64 * MIB);
/** The part of the budget for answers that clients have yet to read. */
export const UNREAD_BYTES_MAX = partOfMemory(8, 256 * MIB);
/** An answer up to this size is sent however full the budget is. */
export const SMALL_ANSWER_BYTES = 64 * 1_024;

/** Each port may always use this fraction of a part, so a crowd on one port leaves the others usable. */
const SET_ASIDE = 1 / 16;
/** Long answers wait at this fraction, which keeps the rest for the answers that cannot wait. */
const SHORT_SHARE = 1 / 2;
const CHECK_MS = 100;
/** A client has stopped once it reads nothing for this many checks. A pause of the node thus counts as one. */
const STALLED_CHECKS = 10;
/** Answers that can neither wait nor be refused may exceed the limit. Above this multiple, clients get less time. */
export const OVERDRAWN_SHARE = 2;
const OVERDRAWN_CHECKS = 2;

const PARTS = { bodies: 0, answers: 1 } as const;
let totals: BigInt64Array = new BigInt64Array(
  new SharedArrayBuffer(2 * BigInt64Array.BYTES_PER_ELEMENT),
);

/** The node's totals, which a new thread passes to `joinClientMemory`. */
export const clientMemoryTotals = (): BigInt64Array => totals;

export function joinClientMemory(shared: BigInt64Array): void {
  totals = shared;
}

/** What one port holds, in one thread, of a part of the budget. */
export class MemoryShare {
  readonly bytesMax: number;
  bytes = 0;
  private readonly part: number;

  constructor(part: keyof typeof PARTS, bytesMax: number) {
    this.part = PARTS[part];
    this.bytesMax = bytesMax;
  }

  get nodeBytes(): number {
    return Number(Atomics.load(totals, this.part));
  }

  /** Counts bytes, or with a negative number gives them back. */
  add(bytes: number): void {
    if (bytes === 0) return;
    this.bytes += bytes;
    Atomics.add(totals, this.part, BigInt(bytes));
  }

  /** Whether `bytes` fit within `share` times the limit. Any amount fits a port that holds nothing. */
  hasRoom(bytes: number, share = 1): boolean {
    if (this.bytes === 0 || this.bytes + bytes <= SET_ASIDE * this.bytesMax) return true;
    return this.nodeBytes + bytes <= share * this.bytesMax;
  }
}

/** A connection with answers that its client has yet to read. */
export type Reader = {
  /** Whether it may be closed without delay, since its client can ask for the stream again. */
  readonly isUnreadStream?: boolean;
  /** Writes what the socket takes. The kernel reports room only once much of its buffer is free. */
  drain(): void;
  cut(): void;
};

type Reservation = {
  readonly bytes: number;
  readonly signal: AbortSignal;
  readonly arrival: number;
  end(has: boolean): void;
};

/** The unread answers of one port in one thread. */
export class UnreadAnswers extends MemoryShare implements AnswerMemory {
  /** The connections that hold bytes, with the one that has not read for longest first. */
  private readonly readers = new Map<Reader, { bytes: number; idleChecks: number }>();
  private readonly paused = new Set<() => void>();
  private reservations: Reservation[] = [];
  private isNewestNext = false;
  private checker: Timer | null = null;

  constructor(bytesMax = UNREAD_BYTES_MAX) {
    super("answers", bytesMax);
  }

  /** Sets how much a connection holds. Holding less than before counts as its client's progress. */
  hold(reader: Reader, bytes: number): void {
    const held = this.readers.get(reader) ?? { bytes: 0, idleChecks: 0 };
    const addedBytes = bytes - held.bytes;
    if (addedBytes === 0) return;
    held.bytes = bytes;
    this.add(addedBytes);
    if (addedBytes < 0) {
      held.idleChecks = 0;
      this.readers.delete(reader);
    }
    if (bytes === 0) return;
    this.readers.set(reader, held);
    this.planCheck();
  }

  /** Frees memory for a piece of a stream that exists already, by closing the streams that are read least. */
  makeRoom(bytes: number): void {
    if (bytes <= SMALL_ANSWER_BYTES) return;
    for (const reader of this.readers.keys()) {
      if (this.hasRoom(bytes)) return;
      if (reader.isUnreadStream === true) reader.cut();
    }
  }

  mustPause(resume: () => void): boolean {
    if (this.hasRoom(0)) return false;
    this.paused.add(resume);
    this.planCheck();
    return true;
  }

  tryReserve(bytes: number): boolean {
    const hasRoom = this.reservations.length === 0 && this.hasRoom(bytes, SHORT_SHARE);
    if (hasRoom) this.add(bytes);
    return hasRoom;
  }

  reserve(bytes: number, signal: AbortSignal, arrival: number): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const at = this.reservations.findLastIndex((each) => each.arrival < arrival) + 1;
    this.reservations.splice(at, 0, { bytes, signal, arrival, end: resolve });
    this.admitWaiting();
    this.planCheck();
    return promise;
  }

  release(bytes: number): void {
    this.add(-bytes);
    this.admitWaiting();
  }

  /** Disconnects the stalled clients if memory is short, and resumes the work that waits for it. */
  check(): void {
    const isShort = this.reservations.length > 0 || !this.hasRoom(0, SHORT_SHARE);
    const checksMax = this.hasRoom(0, OVERDRAWN_SHARE) ? STALLED_CHECKS : OVERDRAWN_CHECKS;
    for (const [reader, held] of [...this.readers]) {
      if (++held.idleChecks < checksMax || !isShort) continue;
      reader.drain();
      if (held.idleChecks > 0) reader.cut();
    }
    for (const { signal, end } of this.reservations) if (signal.aborted) end(false);
    this.reservations = this.reservations.filter(({ signal }) => !signal.aborted);
    this.admitWaiting();
    for (const resume of [...this.paused]) {
      if (!this.hasRoom(0)) break;
      this.paused.delete(resume);
      resume();
    }
  }

  /** Admits the oldest and the newest by turns, so that a client need not wait for a whole crowd before it. */
  private admitWaiting(): void {
    for (;;) {
      const at = this.isNewestNext ? -1 : 0;
      const next = this.reservations.at(at);
      if (next === undefined || !this.hasRoom(next.bytes, SHORT_SHARE)) return;
      this.reservations.splice(at, 1);
      this.isNewestNext = !this.isNewestNext;
      this.add(next.bytes);
      next.end(true);
    }
  }

  private planCheck(): void {
    this.checker ??= setTimeout(() => {
      this.checker = null;
      this.check();
      if (this.readers.size + this.paused.size + this.reservations.length > 0) this.planCheck();
    }, CHECK_MS).unref();
  }
}
