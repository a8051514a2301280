/**
 * Decides when a mirror checkpoints, and when it asks the owner to slow down.
 * Backpressure bounds the unsynced bytes, the journal and the block table's dirty pages.
 */
import { sleep, type Task, type Tasks } from "../task.ts";
import { Checkpointer } from "./checkpoint.ts";
import type { BlockStore } from "./store.ts";

/** Dirty table pages at which a checkpoint starts: 24 MiB of memory. */
const DIRTY_PAGES_MAX = 4_096;
/** Writes wait at this multiple of the amounts that start a sync or a checkpoint. */
const BEHIND_FACTOR = 4;
const RETRY_MS = 1_000;

export class Upkeep {
  private readonly store: BlockStore;
  private readonly tasks: Tasks;
  private readonly checkpointer: Checkpointer;
  private isRunning = false;
  /** When the last checkpoint found the disk full, or null. */
  private failedMs: number | null = null;
  private idle: { end: number; sinceMs: number };

  constructor(store: BlockStore, tasks: Tasks) {
    this.store = store;
    this.tasks = tasks;
    this.checkpointer = new Checkpointer(store);
    this.idle = { end: store.journal.contentEnd, sinceMs: store.host.nowMs() };
  }

  /** What the owner needs to pace its writes. */
  pressure(): { roomBytes: number; isBehind: boolean; allocatedBlocks: number } {
    const { journal, table, host, position } = this.store;
    const { syncBytes, checkpointBytes, segmentBytes } = host.limits;
    const roomBytes = Math.max(0, Math.floor(this.store.roomBytes()));
    const needsCheckpoint =
      journal.end - journal.start > BEHIND_FACTOR * checkpointBytes ||
      table.dirty.size > BEHIND_FACTOR * DIRTY_PAGES_MAX ||
      (roomBytes < segmentBytes && table.dirty.size > 0);
    const isStuck = needsCheckpoint && this.failedMs !== null;
    return {
      roomBytes: isStuck ? 0 : roomBytes,
      isBehind:
        journal.end - journal.synced > BEHIND_FACTOR * syncBytes || (needsCheckpoint && !isStuck),
      allocatedBlocks: position.allocatedBlocks,
    };
  }

  /** Starts a checkpoint if one is due. `done` is called after it. */
  tick(nowMs: number, done: () => void): void {
    const { journal, table, host } = this.store;
    const { checkpointBytes, checkpointIdleMs, segmentBytes } = host.limits;
    journal.vouch();
    if (this.idle.end !== journal.contentEnd)
      this.idle = { end: journal.contentEnd, sinceMs: nowMs };
    if (this.isRunning || (this.failedMs !== null && nowMs - this.failedMs < RETRY_MS)) return;
    const isIdle = nowMs - this.idle.sinceMs >= checkpointIdleMs;
    const bytes = journal.end - journal.start;
    if (table.dirty.size === 0 && bytes < segmentBytes && this.failedMs === null) {
      if (isIdle) journal.dropSpare();
      return;
    }
    const roomBytes = this.store.roomBytes();
    const isLong = bytes >= checkpointBytes || table.dirty.size >= DIRTY_PAGES_MAX;
    const isShortOfSpace = roomBytes < Math.max(segmentBytes, 4 * bytes);
    if (isIdle || isLong || isShortOfSpace || this.failedMs !== null)
      this.tasks.run(this.checkpoint(), done);
  }

  *checkpoint(): Task {
    if (this.isRunning) return;
    const { journal, host, folder } = this.store;
    this.isRunning = true;
    const isDone = yield* this.checkpointer.run();
    if (isDone) host.mark("volume.checkpoint", `${folder}: moved the journal to the extents`);
    else if (this.failedMs === null)
      host.mark("volume.checkpoint-full", `${folder}: no space left for a checkpoint`);
    this.failedMs = isDone ? null : host.nowMs();
    while (host.files.freeBytes() < 2 * host.limits.checkpointBytes && journal.dropSpare())
      yield* sleep(host, 0, "checkpoint");
    this.isRunning = false;
  }
}
