/**
 * The owner's window: the transactions that not every mirror has applied yet, oldest first.
 * Each is charged to exactly one client until it is released. A client may hold a fixed floor plus
 * as much as is still free, so one greedy client settles at half and a newcomer always finds room.
 * Hot path.
 */
import { invariant } from "../../base/invariant.ts";
import { BLOCK_BYTES, type BlockRun, SUM_BYTES, ZERO } from "../../wire/volume-messages.ts";
import type { BufferPool } from "../buffer-pool.ts";
import { type Client, WRITE_BLOCKS_MAX } from "../disk.ts";
import { BACKLOG_FACTOR, type VolumeHost, type VolumeLimits } from "../host.ts";
import { type LaneContext, SHARED_COUNTER } from "../lanes.ts";
import { type BlockRange, overlaps } from "../runs.ts";

/** A client's share of the owner's buffer for writes in flight. `isSlowed`: a write waits for admission. */
export type WindowShare = { readonly client: Client; bytes: number; isSlowed: boolean };

export type Txn = {
  readonly run: BlockRun; // the blocks, with their stamp and data
  readonly share: WindowShare; // the window share of the client that wrote
  readonly bytes: number; // the window cost, from `txnCost`
  /** The bytes of all transactions of this epoch up to and including this one. */
  readonly endBytes: number;
  readonly admittedMs: number;
  isAnswered: boolean;
  /** How often the transaction was resent to each mirror. */
  resent: Map<string, number> | null;
};

/** What a transaction and each of its blocks cost in memory, beside the body. */
const TXN_BYTES = 256;
const INDEX_BYTES = 32;
export const txnCost = (count: number, body: Uint8Array): number =>
  TXN_BYTES + count * INDEX_BYTES + body.length;
/** Returns the most transactions that an owner can have in flight for one volume. */
export const maxWindowTxns = ({ windowBytes }: VolumeLimits): number =>
  Math.ceil(windowBytes / TXN_BYTES);
/**
 * The most bytes that an owner gets ahead of what a clean mirror has synced: the mirror reports
 * that it is behind at most one window late, and may then lack one more.
 */
export const maxUnsyncedBytes = ({ windowBytes, syncBytes }: VolumeLimits): number =>
  BACKLOG_FACTOR * syncBytes + 2 * windowBytes;
export const maxUnsyncedTxns = (limits: VolumeLimits): number =>
  Math.ceil(maxUnsyncedBytes(limits) / TXN_BYTES);
/** The buffer space that every client is guaranteed: one write of the usual size. */
const FLOOR_BYTES = TXN_BYTES + WRITE_BLOCKS_MAX * (INDEX_BYTES + SUM_BYTES + BLOCK_BYTES);
/** The fraction of the write buffer that clients compete for. The rest covers their guaranteed minimums. */
const SHARED_PART = 3 / 4;

export class Window {
  bytes = 0; // the cost of all transactions in the window
  /** The disk space that the write-zeroes transactions in flight will allocate. */
  zeroBytes = 0;
  /** The sequence number up to which all mirrors have applied. Transactions `(released, newest]` are in memory. */
  released = 0;
  newest = 0;
  private releasedBytes = 0; // the cost of all transactions up to `released`
  private txns: (Txn | undefined)[] = [];
  /** The index of transaction `released + 1` in `txns`. */
  private head = 0;
  /** For each block with a write in flight, the newest such transaction. */
  private readonly byBlock = new Map<number, Txn>();
  private readonly limits: VolumeLimits;
  private readonly lane: LaneContext;
  /** The bytes of transactions in flight for all volumes of this worker thread. */
  private readonly node: { bytes: number };
  private readonly bufferPool: BufferPool;

  constructor({ limits, bufferPool, lane }: VolumeHost, node: { bytes: number }) {
    this.bufferPool = bufferPool;
    this.limits = limits;
    this.lane = lane;
    this.node = node;
  }

  get count(): number {
    return this.newest - this.released;
  }

  fits(share: WindowShare, bytes: number): boolean {
    const allowedBytes = Math.max(FLOOR_BYTES, bytes) + Math.max(0, this.freeBytes());
    return this.bytes + bytes <= this.limits.windowBytes && share.bytes + bytes <= allowedBytes;
  }

  /** Whether a quarter of the window is free to share, as it is while only one client writes. */
  hasHeadroom(): boolean {
    return this.freeBytes() >= this.limits.windowBytes / 4;
  }

  add(run: BlockRun, share: WindowShare, nowMs: number): Txn {
    invariant(run.seq === this.newest + 1, "transactions enter the window in order");
    const bytes = txnCost(run.count, run.body);
    this.bytes += bytes;
    this.node.bytes += bytes;
    share.bytes += bytes;
    if (run.kind === ZERO) this.zeroBytes += run.count * BLOCK_BYTES;
    const txn = {
      run,
      share,
      bytes,
      endBytes: this.releasedBytes + this.bytes,
      admittedMs: nowMs,
      isAnswered: false,
      resent: null,
    };
    this.bufferPool.hold(run.body);
    this.txns.push(txn);
    this.newest++;
    for (let block = run.first; block < run.first + run.count; block++)
      this.byBlock.set(block, txn);
    return txn;
  }

  at(seq: number): Txn {
    invariant(this.released < seq && seq <= this.newest, "the transaction is in the window");
    return this.txns[this.head + seq - this.released - 1] as Txn;
  }

  newestOf(block: number): Txn | undefined {
    return this.byBlock.get(block);
  }

  /** The transactions that overlap a range, in no order. Some may be left out or repeated if others replace them. */
  runsIn(range: BlockRange): BlockRun[] {
    if (this.count <= range.count)
      return this.all().flatMap(({ run }) => (overlaps(run, range) ? [run] : []));
    const runs: BlockRun[] = [];
    for (let block = range.first; block < range.first + range.count; block++) {
      const run = this.byBlock.get(block)?.run;
      if (run !== undefined && run !== runs.at(-1)) runs.push(run);
    }
    return runs;
  }

  /** The bytes of the transactions up to and including `seq`, counting from the epoch's start. */
  bytesUpTo(seq: number): number {
    return seq <= this.released ? this.releasedBytes : this.at(seq).endBytes;
  }

  all(): Txn[] {
    return this.txns.slice(this.head) as Txn[];
  }

  release(upTo: number): void {
    invariant(upTo <= this.newest, "a window releases only transactions that it has");
    const isAll = upTo === this.newest;
    if (isAll) this.byBlock.clear();
    for (; this.released < upTo; this.released++) {
      const txn = this.txns[this.head] as Txn;
      const { run, share, bytes } = txn;
      this.txns[this.head++] = undefined;
      this.bytes -= bytes;
      this.node.bytes -= bytes;
      this.releasedBytes += bytes;
      if (run.kind === ZERO) this.zeroBytes -= run.count * BLOCK_BYTES;
      share.bytes -= bytes;
      this.bufferPool.release(run.body);
      if (isAll) continue;
      for (let block = run.first; block < run.first + run.count; block++)
        if (this.byBlock.get(block) === txn) this.byBlock.delete(block);
    }
    invariant(!isAll || (this.bytes === 0 && this.zeroBytes === 0), "an empty window has no bytes");
    if (this.head < this.txns.length / 2) return;
    this.txns = this.txns.slice(this.head);
    this.head = 0;
  }

  private freeBytes(): number {
    const { windowBytes, nodeWindowBytes } = this.limits;
    return Math.min(
      windowBytes * SHARED_PART - this.bytes,
      nodeWindowBytes - this.lane.total(SHARED_COUNTER.windowBytes, this.node.bytes),
    );
  }
}
