/**
 * The budget for object data in transit (docs/design/s3.md). A transfer moves data only while it has a
 * place. If others wait for one, it gives its place up when its client is slow or its turn has lasted
 * long, and keeps no more than one block. That block needs a seat.
 */
import { Future } from "../../../host/task.ts";
import type { MoverDeps } from "../../chunks/deps.ts";
import { slowDown } from "../../protocol/errors.ts";

const MIB = 1_024 * 1_024;
/** A client is slow once the wait for one block of its data, or for room for one, has taken this long. */
export const SLOW_CLIENT_MS = 50;
/** Waits are counted in ticks. A busy thread has fewer of them, and so does not take its own delay for a client's. */
const TICK_MS = 25;
/** An upload that finds no seat may be refused once that wait has taken this long. */
export const SEATLESS_MS = 250;
/** A transfer keeps its place this long while others wait. */
export const TURN_MS = 2_000;
/** Transfers of up to this size have a queue of their own. */
const SHORT_BYTES = MIB;
/** The limit on waiting transfers. Without it, clients that leave and come back could add any number. */
export const WAITING_COUNT_MAX = 4_096;

/** The bytes for the places and for the seats of one direction. */
export type TransitLimits = { readonly placeBytes: number; readonly seatBytes: number };

/** Divides a node's budget. The `backlog` is for all threads, and the other parts are for each lane. */
export function divideTransitBudget(bytes: number, laneCount: number) {
  const share = (sixteenths: number): number => Math.floor((bytes * sixteenths) / 16 / laneCount);
  return {
    backlogBytes: Math.floor(bytes / 4),
    uploads: { placeBytes: share(4), seatBytes: share(6) },
    downloads: { placeBytes: share(1), seatBytes: share(1) },
  };
}

export type TransferNeeds = {
  /** The size of the whole transfer, or null if it is not known. */
  readonly size: number | null;
  /** The most bytes that it holds while it moves data. */
  readonly placeBytes: number;
  /** The bytes that it holds while it waits for its client. */
  readonly seatBytes: number;
  /** Whether `evict` leaves the transfer able to go on, as it does a download. */
  readonly canResume: boolean;
  /** Drops all that the transfer holds. It is called between two pieces of data. */
  evict(): void;
};

/** A transfer's state. Only its `TransitBudget` changes it. */
export type Transfer = {
  readonly needs: TransferNeeds;
  /** When the transfer got its place, or null while it has none. */
  placedMs: number | null;
  hasSeat: boolean;
  /** How long it has kept others waiting for its client since it last moved a block, and the bytes since then. */
  waitedMs: number;
  movedBytes: number;
};

/** Is told of waiting and refused transfers, for the metrics and the event log. */
export type TransitObserver = { addWaiting(count: number): void; refused(): void };

type Waiter = {
  readonly transfer: Transfer;
  readonly heldBytes: number;
  readonly placed: Future<void>;
};
type Deps = Pick<MoverDeps, "monotonicMs" | "timer" | "settings">;

export class TransitBudget {
  usedPlaceBytes = 0;
  usedSeatBytes = 0;
  private readonly deps: Deps;
  private readonly limits: TransitLimits;
  private readonly observer: TransitObserver;
  private readonly short: Waiter[] = [];
  private readonly long: Waiter[] = [];
  private isShortNext = true;
  /** The transfers that have a place and wait for their clients. */
  private readonly idle = new Set<Transfer>();
  private isWatching = false;

  constructor(deps: Deps, limits: TransitLimits, observer: TransitObserver) {
    this.observer = observer;
    this.deps = deps;
    this.limits = limits;
  }

  get waitingCount(): number {
    return this.short.length + this.long.length;
  }

  /** Registers a transfer, which must `proceed` before it moves data, and `end`. Throws SlowDown. */
  begin(needs: TransferNeeds): Transfer {
    if (this.waitingCount >= WAITING_COUNT_MAX) {
      this.observer.refused();
      throw slowDown();
    }
    return { needs, placedMs: null, hasSeat: false, waitedMs: 0, movedBytes: 0 };
  }

  /**
   * Returns null if the transfer may move more data, and otherwise the future of its next place. It has
   * moved `movedBytes` since the last call, and would hold `heldBytes` besides its block while it waits.
   */
  proceed(transfer: Transfer, movedBytes: number, heldBytes: number): Future<void> | null {
    const nowMs = this.deps.monotonicMs();
    this.endWait(transfer, movedBytes);
    if (transfer.placedMs !== null) {
      if (this.waitingCount === 0 || nowMs - transfer.placedMs < TURN_MS) return null;
      if (transfer.needs.canResume) transfer.needs.evict();
      // Half of the seats are kept for slow clients.
      else if (!this.seat(transfer, this.limits.seatBytes / 2 - heldBytes)) return null;
      this.unplace(transfer);
    }
    if (this.waitingCount === 0 && this.place(transfer)) return null;
    const placed = new Future<void>();
    const isShort = (transfer.needs.size ?? Number.POSITIVE_INFINITY) <= SHORT_BYTES;
    (isShort ? this.short : this.long).push({ transfer, heldBytes, placed });
    this.usedSeatBytes += heldBytes;
    this.observer.addWaiting(1);
    this.arrange();
    return placed;
  }

  /** Notes that a transfer waits for its client. It may lose its place until it proceeds. */
  awaitClient(transfer: Transfer): void {
    if (transfer.placedMs === null) return;
    this.idle.add(transfer);
    this.arrange();
  }

  /** Frees all that a transfer has. It must not be waiting for a place. */
  end(transfer: Transfer): void {
    this.unplace(transfer);
    if (transfer.hasSeat) this.usedSeatBytes -= transfer.needs.seatBytes;
    transfer.hasSeat = false;
    this.arrange();
  }

  private endWait(transfer: Transfer, movedBytes: number): void {
    this.idle.delete(transfer);
    transfer.movedBytes += movedBytes;
    if (transfer.movedBytes < this.deps.settings.blockBytes) return;
    transfer.movedBytes = 0;
    transfer.waitedMs = 0;
  }

  /** Takes the places of slow clients, and gives the free ones to the two queues in turn. */
  private arrange(): void {
    if (this.waitingCount === 0) return;
    this.displaceSlow();
    for (;;) {
      const { short, long } = this;
      const queue = long.length === 0 || (this.isShortNext && short.length > 0) ? short : long;
      const [first] = queue;
      if (first === undefined || !this.place(first.transfer)) break;
      queue.shift();
      this.observer.addWaiting(-1);
      this.isShortNext = queue === long;
      this.usedSeatBytes -= first.heldBytes;
      first.placed.resolve();
    }
    if (this.isWatching || this.idle.size === 0 || this.waitingCount === 0) return;
    this.isWatching = true;
    this.deps.timer(TICK_MS, "transit", () => {
      this.isWatching = false;
      for (const transfer of this.idle) transfer.waitedMs += TICK_MS;
      this.arrange();
    });
  }

  /** Moves slow clients to seats. Uploads that find none may keep half of the places, and the others are refused. */
  private displaceSlow(): void {
    let keptBytes = 0;
    for (const transfer of this.idle) {
      const { needs, waitedMs } = transfer;
      if (waitedMs < SLOW_CLIENT_MS) continue;
      const isSeated = transfer.hasSeat || this.seat(transfer, this.limits.seatBytes);
      if (!isSeated && !needs.canResume) {
        if (waitedMs < SEATLESS_MS) continue;
        keptBytes += needs.placeBytes;
        if (keptBytes <= this.limits.placeBytes / 2) continue;
        this.observer.refused();
      }
      this.unplace(transfer);
      if (!isSeated) needs.evict();
    }
  }

  /** Gives a transfer a place if one is free. One transfer may always move, however small the budget is. */
  private place(transfer: Transfer): boolean {
    const usedBytes = this.usedPlaceBytes + transfer.needs.placeBytes;
    if (this.usedPlaceBytes > 0 && usedBytes > this.limits.placeBytes) return false;
    this.usedPlaceBytes = usedBytes;
    transfer.placedMs = this.deps.monotonicMs();
    return true;
  }

  private unplace(transfer: Transfer): void {
    this.idle.delete(transfer);
    if (transfer.placedMs !== null) this.usedPlaceBytes -= transfer.needs.placeBytes;
    transfer.placedMs = null;
  }

  /** Gives a transfer a seat if they then take at most `bytesMax`. It keeps the seat, so no later one ousts it. */
  private seat(transfer: Transfer, bytesMax: number): boolean {
    const usedBytes = this.usedSeatBytes + (transfer.hasSeat ? 0 : transfer.needs.seatBytes);
    if (usedBytes > bytesMax) return false;
    this.usedSeatBytes = usedBytes;
    transfer.hasSeat = true;
    return true;
  }
}
