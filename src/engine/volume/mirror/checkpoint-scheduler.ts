/**
 * Decides when a mirror checkpoints, how much free space it reports, and when it asks the owner to slow
 * down. Backpressure bounds the unsynced bytes, the journal and the node's dirty table pages.
 */

import type { Task, TaskScope } from "../../host/task.ts";
import { BLOCK_BYTES } from "../../wire/volume-messages.ts";
import { BACKLOG_FACTOR } from "../host.ts";
import { Checkpointer } from "./checkpoint.ts";
import { DeadExtents } from "./dead-extents.ts";
import { newSegmentBytes } from "./journal.ts";
import type { BlockStore } from "./store.ts";

const RETRY_MS = 1_000;

/** A mirror's backpressure report. A `roomBytes` of 1 allows only overwrites of allocated blocks. */
export type Pressure = { roomBytes: number; isBehind: boolean; allocatedBlocks: number };

export class CheckpointScheduler {
  readonly dead: DeadExtents;
  private readonly store: BlockStore;
  private readonly tasks: TaskScope;
  private readonly checkpointer: Checkpointer;
  private isRunning = false; // a checkpoint or a format upgrade is in progress
  private isSweeping = false; // holes are being punched in unused block slots
  /** When the last checkpoint found the disk full, or null. */
  private failedMs: number | null = null;
  private idle: { end: number; sinceMs: number }; // the journal's `contentEnd`, and when it last changed
  /** The last time that a checkpoint ended, or that no trimmed block waited for one to free its space. */
  private freedMs: number;

  constructor(store: BlockStore, tasks: TaskScope) {
    this.store = store;
    this.tasks = tasks;
    this.dead = new DeadExtents(store);
    this.checkpointer = new Checkpointer(store, this.dead);
    this.freedMs = store.host.monotonicMs();
    this.idle = { end: store.journal.contentEnd, sinceMs: this.freedMs };
  }

  /** Returns the mirror's free space and backpressure flag, by which the owner paces its writes. */
  pressure(): Pressure {
    const { journal, table, host, budget, position } = this.store;
    const { syncBytes, checkpointBytes, segmentBytes, reserveBytes } = host.limits;
    const nodeBytes = budget.roomBytes();
    const writers = budget.writerCount();
    // The margin is for overwrites, and for what owners sent before they knew that space was low.
    const shareBytes = Math.floor((nodeBytes - reserveBytes / 2) / writers);
    const bytes = journal.end - journal.start;
    const mayGainRoom =
      table.freedBlocks + table.spare.size > 0 ||
      (table.dirty.size > 0 && bytes >= newSegmentBytes(segmentBytes) / writers);
    const needsCheckpoint =
      bytes > BACKLOG_FACTOR * checkpointBytes ||
      budget.isExceeded(table) ||
      (shareBytes * writers < segmentBytes && mayGainRoom);
    const isStuck = needsCheckpoint && this.failedMs !== null;
    return {
      roomBytes: isStuck || nodeBytes < newSegmentBytes(segmentBytes) ? 0 : Math.max(1, shareBytes),
      isBehind: journal.unsyncedBytes > BACKLOG_FACTOR * syncBytes || (needsCheckpoint && !isStuck),
      allocatedBlocks: position.allocatedBlocks,
    };
  }

  /** Starts a checkpoint if one is due. `done` is called after it. */
  tick(nowMs: number, done: () => void): void {
    const { journal, table, host, budget } = this.store;
    const { checkpointBytes, checkpointIdleMs, segmentBytes, reserveBytes } = host.limits;
    journal.recordSynced();
    if (budget.isExceeded(table)) budget.addHeadroom();
    if (this.idle.end !== journal.contentEnd)
      this.idle = { end: journal.contentEnd, sinceMs: nowMs };
    if (table.freedBlocks === 0) this.freedMs = nowMs;
    const isIdle = nowMs - this.idle.sinceMs >= checkpointIdleMs;
    if (journal.hasSpare && (isIdle || budget.isDiskTight())) this.tasks.run(journal.dropSpare());
    this.sweepIfDue(nowMs);
    if (this.isRunning || (this.failedMs !== null && nowMs - this.failedMs < RETRY_MS)) return;
    const hasWork = (): boolean =>
      table.dirty.size > 0 || journal.spansSegments || this.failedMs !== null || this.dead.isDue;
    if (!hasWork() && !journal.hasGrown) return;
    const bytes = journal.end - journal.start;
    const roomBytes = budget.roomBytes() - reserveBytes / 2;
    const shrinks = journal.hasGrown && (isIdle || roomBytes < segmentBytes);
    // The space for `pendingBlocks` is counted but not allocated, so other data could still take it.
    const pendingBytes = Math.max(bytes, table.pendingBlocks * BLOCK_BYTES);
    const isDue =
      isIdle ||
      this.dead.isDue ||
      pendingBytes >= checkpointBytes ||
      budget.wantsCheckpoint(table) ||
      roomBytes < Math.max(segmentBytes, 4 * pendingBytes) ||
      nowMs - this.freedMs >= checkpointIdleMs ||
      this.failedMs !== null;
    const start = (): void => {
      if (isDue && hasWork()) this.tasks.run(this.checkpoint(), done);
    };
    if (!shrinks) start();
    else if (!journal.isPreparing) this.tasks.run(journal.shrink(), start);
  }

  /** Whether the journal has been still for a while, and all of it is in the extents. */
  isAtRest(nowMs: number): boolean {
    const { journal, table, host } = this.store;
    return (
      nowMs - this.idle.sinceMs >= host.limits.checkpointIdleMs &&
      table.dirty.size + table.spare.size === 0 &&
      journal.synced === journal.end &&
      !journal.hasSpare &&
      !this.isRunning
    );
  }

  *checkpoint(): Task {
    if (this.isRunning) return;
    const { journal, host, folder, budget } = this.store;
    this.isRunning = true;
    const isDone = yield* this.checkpointer.run();
    if (isDone) host.mark("volume.checkpoint", `${folder}: moved the journal to the extents`);
    else if (this.failedMs === null)
      host.mark("volume.checkpoint-full", {
        volume: folder,
        detail: "no space left for a checkpoint",
      });
    this.failedMs = isDone ? null : host.monotonicMs();
    this.freedMs = host.monotonicMs();
    while (budget.isDiskTight() && journal.hasSpare) yield* journal.dropSpare();
    this.isRunning = false;
  }

  /** Moves a mirror of format 1 to format 2, in which large writes are written once. */
  upgrade(): void {
    if (!this.isRunning && !this.store.table.hasSlots) this.tasks.run(this.upgrading());
  }

  private *upgrading(): Task {
    this.isRunning = true;
    this.store.table.hasSlots = yield* this.store.changeState({ spare: [] });
    this.isRunning = false;
  }

  private sweepIfDue(nowMs: number): void {
    const { journal, table, host, budget, extents } = this.store;
    const { end, sinceMs } = this.idle;
    const isIdle = nowMs - sinceMs >= host.limits.checkpointIdleMs;
    const isWanted = (): boolean =>
      (isIdle && journal.contentEnd === end) || budget.hasTooManySpares();
    if (this.isSweeping || table.spare.size === 0 || !isWanted()) return;
    this.isSweeping = true;
    this.tasks.run(
      extents.sweep(this.store, () => journal.synced, isWanted),
      () => {
        this.isSweeping = false;
      },
    );
  }
}
