/**
 * How a node's volumes are spread over its lanes, or worker threads (docs/design/lanes.md): which lane
 * has a volume, which one a message is for, and the amounts that all of them count against the node's
 * limits.
 */
import { crc32 } from "node:zlib";
import { DISK_SLOTS } from "../host/disks.ts";
import type { VolumeMessage } from "../wire/volume-messages.ts";

/** Picks a volume's worker thread by its name, so that volumes which reuse a folder get the same thread. */
export const laneOfName = (name: string, count: number): number =>
  count === 1 ? 0 : crc32(name) % count;

/** The size of each worker thread's range of call IDs. A reply names no volume, so its ID routes it. */
export const CALLS_PER_LANE = 2 ** 48;
/** The most volume names that are cached from owners' attach messages, for routing without a map. */
const ATTACHED_MAX = 1_024;

export const SHARED_COUNTER = {
  windowBytes: 0,
  keptBytes: 1,
  /** The number of worker threads that are running a resync. */
  resyncing: 2,
  dirtyPages: 3,
  dirtyTables: 4,
  cachedPages: 5,
  sparePages: 6,
  /** The blocks that checkpoints will allocate. Like `writers`, this counter has one cell per disk. */
  pendingBlocks: 16,
  writers: 16 + DISK_SLOTS,
} as const;
/** The number of shared counters of each worker thread, chosen so that two threads share no cache line. */
const CELLS_PER_LANE = 16 + 2 * DISK_SLOTS;

export const newSharedCounters = (laneCount: number): Float64Array =>
  new Float64Array(
    new SharedArrayBuffer(laneCount * CELLS_PER_LANE * Float64Array.BYTES_PER_ELEMENT),
  );

/**
 * Whether a message for an unknown volume is routed through the first worker thread. A node that is
 * copying its store has no maps, and only that thread sees every attach message, which names the
 * volume.
 */
export const routesViaFirstLane = (message: VolumeMessage): boolean =>
  message.kind === "volume.attach" ||
  ("call" in message && "link" in message && message.link === 0);

/** A worker thread's index on its node, with the message routing and the counters that all threads share. */
export class LaneContext {
  readonly number: number;
  readonly count: number;
  /** The counters of all worker threads, in shared memory. Each thread writes only its own cells. */
  private readonly tallies: Float64Array;
  private readonly attached = new Map<number, string>();

  constructor(number = 0, tallies = newSharedCounters(1)) {
    this.number = number;
    this.count = tallies.length / CELLS_PER_LANE;
    this.tallies = tallies;
  }

  has(name: string): boolean {
    return laneOfName(name, this.count) === this.number;
  }

  /** Publishes this thread's value of a shared counter, and returns the sum over all threads. Hot path. */
  total(tally: number, own: number): number {
    if (this.count === 1) return own;
    const { tallies } = this;
    tallies[this.number * CELLS_PER_LANE + tally] = own;
    let sum = 0;
    for (let at = tally; at < tallies.length; at += CELLS_PER_LANE) sum += tallies[at] as number;
    return sum;
  }

  /** Returns the index of the worker thread that must handle a message. Hot path. */
  destinationOf(message: VolumeMessage, nameOf: (volume: number) => string | undefined): number {
    if (this.count === 1) return 0;
    if (message.kind === "volume.attach") {
      if (this.attached.size >= ATTACHED_MAX) this.attached.clear();
      this.attached.set(message.volume, message.name);
      if (this.number !== 0) return 0;
    }
    if ("volume" in message) {
      const name = nameOf(message.volume) ?? this.attached.get(message.volume);
      if (name !== undefined) return laneOfName(name, this.count);
      return routesViaFirstLane(message) ? 0 : this.number;
    }
    return "call" in message ? Math.floor(message.call / CALLS_PER_LANE) % this.count : this.number;
  }
}
