/**
 * How a node's volumes are spread over its lanes (docs/design/lanes.md): which lane has a volume, which
 * one a message is for, and the amounts that all of them count against the node's limits.
 */
import { crc32 } from "node:zlib";
import { DISK_SLOTS } from "../host/disks.ts";
import type { VolumeMessage } from "../wire/volume-messages.ts";

/** A volume's lane follows from its name, so that successive volumes in one folder have the same one. */
export const laneOfName = (name: string, count: number): number =>
  count === 1 ? 0 : crc32(name) % count;

/** A call's ID is its lane times this, plus a number below it. A reply names no volume. */
export const CALLS_PER_LANE = 2 ** 48;
/** The most volumes whose name is cached from an attach alone. */
const ATTACHED_MAX = 1_024;

export const TALLY = {
  windowBytes: 0,
  keptBytes: 1,
  /** Lanes with a resync. */
  resyncing: 2,
  dirtyPages: 3,
  dirtyTables: 4,
  cachedPages: 5,
  sparePages: 6,
  /** Each of these two tallies has one cell per disk slot. */
  pendingBlocks: 16,
  writers: 16 + DISK_SLOTS,
} as const;
/** The tallies of two lanes share no cache line. */
const CELLS_PER_LANE = 16 + 2 * DISK_SLOTS;

export const newTallies = (laneCount: number): Float64Array =>
  new Float64Array(
    new SharedArrayBuffer(laneCount * CELLS_PER_LANE * Float64Array.BYTES_PER_ELEMENT),
  );

/**
 * A node that is copying its store has no maps, and knows its mirrors' lanes only from their attaches.
 * The first lane sees them all, so it can direct a call without a link, which may arrive in any lane.
 */
export const mayGoByFirstLane = (message: VolumeMessage): boolean =>
  message.kind === "volume.attach" ||
  ("call" in message && "link" in message && message.link === 0);

/** One lane's place among those of its node. */
export class LanePlace {
  readonly number: number;
  readonly count: number;
  /** The shared counters of all lanes. Each lane writes only its own cells. */
  private readonly tallies: Float64Array;
  private readonly attached = new Map<number, string>();

  constructor(number = 0, tallies = newTallies(1)) {
    this.number = number;
    this.count = tallies.length / CELLS_PER_LANE;
    this.tallies = tallies;
  }

  has(name: string): boolean {
    return laneOfName(name, this.count) === this.number;
  }

  /** Publishes this lane's amount, and returns the node's total. Hot path. */
  total(tally: number, own: number): number {
    if (this.count === 1) return own;
    const { tallies } = this;
    tallies[this.number * CELLS_PER_LANE + tally] = own;
    let sum = 0;
    for (let at = tally; at < tallies.length; at += CELLS_PER_LANE) sum += tallies[at] as number;
    return sum;
  }

  /**
   * Returns a message's lane. One for an unknown volume stays here and is refused, unless
   * `mayGoByFirstLane`. Hot path.
   */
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
      return mayGoByFirstLane(message) ? 0 : this.number;
    }
    return "call" in message ? Math.floor(message.call / CALLS_PER_LANE) % this.count : this.number;
  }
}
