/**
 * The Bloom filter of one sorted run of the hash index. At 16 bits per record it rules out all but
 * about one new hash in a thousand. It has 64-byte blocks, selected by the hash's leading bits, so
 * a run written in hash order fills its filter front to back and a merge can stop after any record.
 * Each row stores 252 blocks. Rows of finished runs are cached up to a limit. Beyond it a look-up
 * reads one piece of a row, which never changes a result.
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
const ROW_BYTES = ROW_BLOCKS * BLOCK_BYTES;
/** The filter blocks that an uncached lookup reads, with one checksum: 10 MB of checksums per billion records. */
const PIECE_BLOCKS = 12;
const PIECE_BYTES = PIECE_BLOCKS * BLOCK_BYTES;
/** The cache's size limit, which fits the filters of thirty million records. */
const FILTER_CACHE_BYTES_MAX = 64 * 1_024 * 1_024;
/** The limit on cached Bloom filters. It exists to evict those of runs that another process has merged away. */
const FILTER_COUNT_MAX = 256;

/** The number of 64-byte blocks for this many records. */
export const bloomBlockCount = (recordCount: number): number =>
  Math.max(1, Math.ceil((recordCount * BITS_PER_RECORD) / BLOCK_BITS));
/** An all-zero filter row. Rows with no bits set are not stored. */
const emptyRow = (blockCount: number, row: number): Uint8Array =>
  new Uint8Array(Math.min(ROW_BLOCKS, blockCount - row * ROW_BLOCKS) * BLOCK_BYTES);

/** The bits of a leaf hash that select its positions in a Bloom filter. */
export type BloomProbe = {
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
export function fillBloomProbe(probe: BloomProbe, view: DataView, at: number): void {
  const low = view.getUint32(at + 6);
  probe.lead = view.getUint32(at);
  probe.start = view.getUint16(at + 4) ^ (low >>> 16);
  probe.step = low | 1;
}

const blockOf = (lead: number, blockCount: number): number =>
  Math.floor((lead * blockCount) / 0x1_0000_0000);

function setBits(row: Uint8Array, offset: number, { start, step }: BloomProbe): void {
  for (let i = 0, bit = start; i < PROBE_COUNT; i++, bit = (bit + step) | 0) {
    const at = offset + ((bit & (BLOCK_BITS - 1)) >> 3);
    row[at] = (row[at] as number) | (1 << (bit & 7));
  }
}

function hasBits(row: Uint8Array, offset: number, { start, step }: BloomProbe): boolean {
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
  /** The filter row that the previous record used. Consecutive records usually use the same row. */
  private lastRow = -1;
  private last: Uint8Array = new Uint8Array(0);

  constructor(snap: Snapshot, keyOf: (row: number) => Uint8Array, blockCount: number) {
    this.snap = snap;
    this.keyOf = keyOf;
    this.blockCount = blockCount;
  }

  add(probe: BloomProbe): void {
    const block = blockOf(probe.lead, this.blockCount);
    const n = Math.floor(block / ROW_BLOCKS);
    if (n !== this.lastRow) {
      this.last = this.rows.get(n) ?? this.open(n);
      this.lastRow = n;
    }
    setBits(this.last, (block - n * ROW_BLOCKS) * BLOCK_BYTES, probe);
  }

  private open(n: number): Uint8Array {
    const row = this.snap.get("log", this.keyOf(n)) ?? emptyRow(this.blockCount, n);
    this.rows.set(n, row);
    return row;
  }

  ops(): Op[] {
    return Array.from(this.rows, ([n, value]): Op => ({ op: "put", key: this.keyOf(n), value }));
  }
}

/** The checksum of a slice of a filter row. It is never 0, which stands for a slice that has not been read. */
const sumOf = (piece: Uint8Array): number => Bun.hash.xxHash32(piece) || 1;

/**
 * The filter of a finished run. Its rows are read on demand, and the first `keptRows` stay in memory.
 * Of the others only a checksum of each piece stays, since the store can check only whole rows.
 */
class Filter {
  readonly blockCount: number;
  private readonly rows: (Uint8Array | undefined)[] = [];
  private keptRows = 0;
  private sums: Uint32Array | null = null;

  constructor(blockCount: number) {
    this.blockCount = blockCount;
  }

  get bytes(): number {
    return this.rows.reduce((sum, row) => sum + (row?.length ?? 0), 0);
  }

  /** Limits the memory of the cached rows, and returns the bytes that they may take from now on. */
  keepWithin(bytesMax: number): number {
    const bytes = this.blockCount * BLOCK_BYTES;
    this.keptRows = bytes <= bytesMax ? Infinity : Math.floor(bytesMax / ROW_BYTES);
    this.rows.length = Math.min(this.rows.length, this.keptRows);
    return Math.min(bytes, this.keptRows * ROW_BYTES);
  }

  /** Whether the run may hold a record of this hash. */
  mayHold(snap: Snapshot, keyOf: (row: number) => Uint8Array, probe: BloomProbe): boolean {
    const block = blockOf(probe.lead, this.blockCount);
    const n = Math.floor(block / ROW_BLOCKS);
    if (n >= this.keptRows)
      return hasBits(
        this.piece(snap, keyOf(n), block),
        (block % PIECE_BLOCKS) * BLOCK_BYTES,
        probe,
      );
    this.rows[n] ??= snap.get("log", keyOf(n)) ?? emptyRow(this.blockCount, n);
    return hasBits(this.rows[n], (block - n * ROW_BLOCKS) * BLOCK_BYTES, probe);
  }

  /** Reads the slice of a filter row that holds `block`. Without a matching checksum, it reads the whole row. */
  private piece(snap: Snapshot, key: Uint8Array, block: number): Uint8Array {
    this.sums ??= new Uint32Array(Math.ceil(this.blockCount / PIECE_BLOCKS));
    const number = Math.floor(block / PIECE_BLOCKS);
    const [sum, from] = [this.sums[number], (number * PIECE_BYTES) % ROW_BYTES];
    const piece = sum === 0 ? undefined : snap.peekSlice?.("log", key, from, from + PIECE_BYTES);
    if (piece !== undefined && sumOf(piece) === sum) return piece;
    const row = snap.peek("log", key) ?? emptyRow(this.blockCount, Math.floor(block / ROW_BLOCKS));
    for (let at = 0; at < row.length; at += PIECE_BYTES)
      this.sums[number + (at - from) / PIECE_BYTES] = sumOf(row.subarray(at, at + PIECE_BYTES));
    return row.subarray(from, from + PIECE_BYTES);
  }
}

/**
 * Filters by run name, least recently used first. A name identifies the content: see `SortedRun.stamp`.
 * Every look-up asks every filter, so the smallest ones get the memory: they save the most reads for
 * it.
 */
export class FilterCache {
  private readonly filters = new Map<string, Filter>();
  private readonly bytesMax: number;

  constructor(bytesMax: number = FILTER_CACHE_BYTES_MAX) {
    this.bytesMax = bytesMax;
  }

  filter(name: string, blockCount: number): Filter {
    const filter = this.filters.get(name) ?? new Filter(blockCount);
    const isKnown = this.filters.delete(name);
    this.filters.set(name, filter);
    if (!isKnown) this.shareOut();
    return filter;
  }

  drop(name: string): void {
    this.filters.delete(name);
  }

  /** The total bytes of all cached rows. */
  get bytes(): number {
    let total = 0;
    for (const filter of this.filters.values()) total += filter.bytes;
    return total;
  }

  private shareOut(): void {
    const [oldest = ""] = this.filters.keys();
    if (this.filters.size > FILTER_COUNT_MAX) this.drop(oldest);
    let roomBytes = this.bytesMax;
    for (const filter of [...this.filters.values()].sort((a, b) => a.blockCount - b.blockCount))
      roomBytes -= filter.keepWithin(roomBytes);
  }
}
