/**
 * The Bloom filter of one sorted run of the hash index. At 16 bits per record it rules out all but
 * about one new hash in a thousand. It has 64-byte blocks, selected by the hash's leading bits, so
 * a run written in hash order fills its filter front to back and a merge can stop after any record.
 * Each row stores 252 blocks. Filters of finished runs are cached up to a limit; eviction costs
 * reads but never changes a result.
 */
import type { Op, Snapshot } from "../../base/effects.ts";

/**
 * A false positive costs a seek, so we spend 16 bits rather than 12: only half a mebibyte more per
 * million records.
 */
const BITS_PER_RECORD = 16;
const BLOCK_BYTES = 64;
const BLOCK_BITS = BLOCK_BYTES * 8;
/** Bits set per record. */
const PROBE_COUNT = 8;
/** Blocks per row: four store pages, minus the store's own overhead. */
const ROW_BLOCKS = 252;
/**
 * Enough for the filters of thirty million records. Beyond that, the least recently used filter is
 * evicted and reread on demand.
 */
const FILTER_CACHE_BYTES_MAX = 64 * 1_024 * 1_024;

/** The number of 64-byte blocks for this many records. */
export const filterBlocks = (recordCount: number): number =>
  Math.max(1, Math.ceil((recordCount * BITS_PER_RECORD) / BLOCK_BITS));
const rowBytes = (blockCount: number, row: number): number =>
  Math.min(ROW_BLOCKS, blockCount - row * ROW_BLOCKS) * BLOCK_BYTES;

/** The parts of a hash that the filters use. */
export type Probe = {
  /** The leading 32 bits, which select the block. */
  lead: number;
  /** First bit position and stride within the block, from the next 48 bits. */
  start: number;
  step: number;
};

/**
 * Fills `probe` from the hash or record at `at`. Uses 32-bit words, because a remainder of a larger
 * number is a slow floating-point operation.
 */
export function setProbe(probe: Probe, view: DataView, at: number): void {
  const low = view.getUint32(at + 6);
  probe.lead = view.getUint32(at);
  probe.start = view.getUint16(at + 4) ^ (low >>> 16);
  probe.step = low | 1;
}

const blockOf = (lead: number, blockCount: number): number =>
  Math.floor((lead * blockCount) / 0x1_0000_0000);

function setBits(row: Uint8Array, offset: number, { start, step }: Probe): void {
  for (let i = 0, bit = start; i < PROBE_COUNT; i++, bit = (bit + step) | 0) {
    const at = offset + ((bit & (BLOCK_BITS - 1)) >> 3);
    row[at] = (row[at] as number) | (1 << (bit & 7));
  }
}

function hasBits(row: Uint8Array, offset: number, { start, step }: Probe): boolean {
  for (let i = 0, bit = start; i < PROBE_COUNT; i++, bit = (bit + step) | 0)
    if (((row[offset + ((bit & (BLOCK_BITS - 1)) >> 3)] as number) & (1 << (bit & 7))) === 0)
      return false;
  return true;
}

/**
 * Adds records to the filter of a run that is being written. Rows written earlier are read back and
 * extended.
 */
export class FilterWriter {
  private readonly rows = new Map<number, Uint8Array>();
  private readonly snap: Snapshot;
  private readonly keyOf: (row: number) => Uint8Array;
  private readonly blockCount: number;
  /** The row of the last record. Consecutive records usually share one. */
  private lastRow = -1;
  private last: Uint8Array = new Uint8Array(0);

  constructor(snap: Snapshot, keyOf: (row: number) => Uint8Array, blockCount: number) {
    this.snap = snap;
    this.keyOf = keyOf;
    this.blockCount = blockCount;
  }

  add(probe: Probe): void {
    const block = blockOf(probe.lead, this.blockCount);
    const n = Math.floor(block / ROW_BLOCKS);
    if (n !== this.lastRow) {
      this.last = this.rows.get(n) ?? this.open(n);
      this.lastRow = n;
    }
    setBits(this.last, (block - n * ROW_BLOCKS) * BLOCK_BYTES, probe);
  }

  private open(n: number): Uint8Array {
    const row = this.snap.get("log", this.keyOf(n)) ?? new Uint8Array(rowBytes(this.blockCount, n));
    this.rows.set(n, row);
    return row;
  }

  ops(): Op[] {
    return Array.from(this.rows, ([n, value]): Op => ({ op: "put", key: this.keyOf(n), value }));
  }
}

/** The filter of a finished run. Its rows are read on demand. */
class Filter {
  private readonly rows: (Uint8Array | undefined)[] = [];
  readonly blockCount: number;
  bytes = 0;

  constructor(blockCount: number) {
    this.blockCount = blockCount;
  }

  /** Whether the run may hold a record of this hash. */
  mayHold(snap: Snapshot, keyOf: (row: number) => Uint8Array, probe: Probe): boolean {
    const block = blockOf(probe.lead, this.blockCount);
    const n = Math.floor(block / ROW_BLOCKS);
    const row = this.rows[n] ?? this.read(snap, keyOf(n), n);
    return hasBits(row, (block - n * ROW_BLOCKS) * BLOCK_BYTES, probe);
  }

  private read(snap: Snapshot, key: Uint8Array, n: number): Uint8Array {
    // No record mapped to this row.
    const row = snap.get("log", key) ?? new Uint8Array(rowBytes(this.blockCount, n));
    this.rows[n] = row;
    this.bytes += row.length;
    return row;
  }
}

/**
 * Filters by run name, least recently used first. A name identifies the content: see `Run.stamp`.
 */
export class FilterCache {
  private readonly filters = new Map<string, Filter>();
  private readonly bytesMax: number;

  constructor(bytesMax: number = FILTER_CACHE_BYTES_MAX) {
    this.bytesMax = bytesMax;
  }

  filter(name: string, blockCount: number): Filter {
    const known = this.filters.get(name) ?? new Filter(blockCount);
    this.filters.delete(name);
    this.filters.set(name, known);
    return known;
  }

  drop(name: string): void {
    this.filters.delete(name);
  }

  /** Bytes of all rows kept. */
  get bytes(): number {
    let total = 0;
    for (const filter of this.filters.values()) total += filter.bytes;
    return total;
  }

  /** Evicts the least recently used filters until the cache fits. */
  shrink(): void {
    let total = this.bytes;
    for (const [name, filter] of this.filters) {
      if (total <= this.bytesMax) return;
      total -= filter.bytes;
      this.filters.delete(name);
    }
  }
}
