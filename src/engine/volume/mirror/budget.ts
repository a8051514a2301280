/**
 * What the mirrors on one disk share: its free space, and the node's memory for block tables.
 * The tables keep their lane's sums current, so that no ack has to visit every volume. The limits
 * apply to the sums of all lanes, and for memory of all disks. Hot path.
 */
import { TaskMutex } from "../../host/task.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import type { MirrorHost } from "../host.ts";
import { SHARED_COUNTER } from "../lanes.ts";
import { PAGE_BLOCKS } from "./table-page.ts";

/** The parts of a mirror's block table that the budget counts. */
type Table = {
  readonly pendingBlocks: number;
  readonly dirty: { readonly size: number };
  readonly spare: { readonly size: number };
  readonly cachedCount: number;
  evict(): void;
};

/** A mirror counts as an active writer for between one and two times this long after its last write. */
const WRITER_MS = 1_000;
/** Writes wait when the dirty pages reach this multiple of the checkpoint threshold, plus headroom. */
const WAIT_FACTOR = 3;
/** The number of ticks over which the extra allowance of dirty pages is granted to waiting writes. */
const HEADROOM_STEPS = 128;
/** The old copies of overwritten blocks may occupy the disk's free space divided by this. */
const SPARE_SHARE = 16;
const SUMS = ["dirtyPages", "dirtyTables", "cachedPages", "sparePages"] as const;

export class MirrorBudget {
  /** Blocks in journals that will take new space in an extent at their checkpoint. */
  pendingBlocks = 0;
  dirtyPages = 0; // table pages that wait for a checkpoint
  cachedPages = 0; // clean table pages in memory
  sparePages = 0; // pages whose blocks' unused slots may still take disk space
  /** Whether the file system can punch holes, which is needed to free the old copies of overwritten blocks. */
  canPunch = true;
  /** Bounds the memory of recovery, which reads whole segments: hundreds of mirrors may open at once. */
  readonly replayLock = new TaskMutex();
  /** Tables that have dirty pages. */
  dirtyTables = 0;
  private readonly host: Pick<MirrorHost, "files" | "lane" | "limits" | "monotonicMs">;
  /** The block table of each mirror, by folder. */
  private readonly tables = new Map<string, Table>();
  /**
   * Extra dirty pages that let writes trickle on while checkpoints wait for the disk, instead of
   * stopping for seconds. Checkpoints reduce it by half of the pages that they store.
   */
  private headroomPages = 0;
  /** The folders written in the current period, their count in the one before, and the period's start. */
  private writers = { now: new Set<string>(), before: 0, sinceMs: 0 };
  private readonly slot: number; // the disk's index in the counters that the lanes share
  /** The budgets of all disks in this lane (worker thread). */
  private readonly budgets: MirrorBudget[];

  constructor(host: MirrorBudget["host"], slot = 0, budgets: MirrorBudget[] = []) {
    this.host = host;
    this.slot = slot;
    this.budgets = budgets;
    budgets.push(this);
  }

  get mirrorCount(): number {
    return this.tables.size;
  }

  /** Withdraws this budget from the totals, once the disk is out of use and its mirrors are closed. */
  close(): void {
    for (const tally of [SHARED_COUNTER.pendingBlocks, SHARED_COUNTER.writers])
      this.host.lane.total(tally + this.slot, 0);
    this.budgets.splice(this.budgets.indexOf(this), 1);
    for (const sum of SUMS) this.total(sum);
  }

  add(folder: string, table: Table): void {
    this.remove(folder);
    this.tables.set(folder, table);
  }

  remove(folder: string): void {
    const table = this.tables.get(folder);
    if (table === undefined) return;
    this.tables.delete(folder);
    this.pendingBlocks -= table.pendingBlocks;
    this.dirtyPages -= table.dirty.size;
    this.cachedPages -= table.cachedCount;
    this.sparePages -= table.spare.size;
    if (table.dirty.size > 0) this.dirtyTables--;
  }

  /** The space above the reserve once every mirror has made its checkpoint. May be negative. */
  roomBytes(): number {
    const { files, limits } = this.host;
    return files.space().freeBytes - this.pendingOnDisk() * BLOCK_BYTES - limits.reserveBytes;
  }

  /** Whether the disk is too full to keep unused journal segments and old block copies for reuse. */
  isDiskTight(): boolean {
    return this.roomBytes() < 2 * this.host.limits.checkpointBytes;
  }

  /** Returns how many pages may keep the space of overwritten blocks, which is faster to write than new space. */
  sparePagesMax(): number {
    const roomPages = this.roomBytes() / (PAGE_BLOCKS * BLOCK_BYTES);
    return this.isDiskTight() ? 0 : Math.min(this.host.limits.sparePages, roomPages / SPARE_SHARE);
  }

  hasTooManySpares(): boolean {
    return this.total("sparePages") > this.sparePagesMax();
  }

  /** Whether a large write may bypass the journal, by taking a second place on disk for its blocks. */
  canUseSpareSlots(): boolean {
    return this.canPunch && this.total("sparePages") < 2 * this.sparePagesMax();
  }

  noteWriter(folder: string): void {
    this.writers.now.add(folder);
  }

  /** How many mirrors compete for the free space. The result is at least 1. */
  writerCount(): number {
    const nowMs = this.host.monotonicMs();
    if (nowMs - this.writers.sinceMs >= WRITER_MS)
      this.writers = { now: new Set(), before: this.writers.now.size, sinceMs: nowMs };
    const own = Math.max(this.writers.before, this.writers.now.size);
    return Math.max(1, this.host.lane.total(SHARED_COUNTER.writers + this.slot, own));
  }

  makeCacheRoom(): void {
    this.evictAbove(this.host.limits.cachedPages - 1);
  }

  /** Publishes this thread's counters, and evicts table pages if all threads together cache too many. */
  publishTallies(): void {
    this.evictAbove(this.host.limits.cachedPages);
    this.writerCount();
    this.pendingOnDisk();
    for (const sum of SUMS) this.total(sum);
  }

  pageStored(): void {
    this.dirtyPages--;
    this.headroomPages = Math.max(0, this.headroomPages - 1 / 2);
  }

  wantsCheckpoint(table: Table): boolean {
    return this.isOverShare(table, this.host.limits.dirtyPages);
  }

  /** Whether writes to this table must wait. */
  isExceeded(table: Table): boolean {
    return this.isOverShare(table, WAIT_FACTOR * this.host.limits.dirtyPages + this.headroomPages);
  }

  /** Raises the limit on dirty pages a little. It is called for each tick in which writes wait. */
  addHeadroom(): void {
    const { dirtyPages } = this.host.limits;
    this.headroomPages = Math.min(dirtyPages, this.headroomPages + dirtyPages / HEADROOM_STEPS);
  }

  /** Whether the node has this many dirty pages, and the table at least its share of them. */
  private isOverShare({ dirty }: Table, pagesMax: number): boolean {
    return (
      this.total("dirtyPages") >= pagesMax && dirty.size * this.total("dirtyTables") >= pagesMax
    );
  }

  /** Evicts pages from the table that caches the most. A worker thread may always keep its share. */
  private evictAbove(pagesMax: number): void {
    const share = Math.floor(pagesMax / this.host.lane.count);
    while (this.total("cachedPages") > pagesMax && this.inLane("cachedPages") > share) {
      let largest: Table | undefined;
      for (const { tables } of this.budgets)
        for (const table of tables.values())
          if (table.cachedCount > (largest?.cachedCount ?? 0)) largest = table;
      if (largest === undefined) return;
      largest.evict();
    }
  }

  private total(sum: (typeof SUMS)[number]): number {
    return this.host.lane.total(SHARED_COUNTER[sum], this.inLane(sum));
  }

  private inLane(sum: (typeof SUMS)[number]): number {
    let amount = 0;
    for (const budget of this.budgets) amount += budget[sum];
    return amount;
  }

  /** The blocks that the checkpoints of all threads will allocate on this disk. A dirty page takes one. */
  private pendingOnDisk(): number {
    const own = this.pendingBlocks + this.dirtyPages;
    return this.host.lane.total(SHARED_COUNTER.pendingBlocks + this.slot, own);
  }
}
