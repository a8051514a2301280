/**
 * Decides whether a short write may block the event loop, which is faster than the thread pool
 * unless the disk is stalling.
 */

const QUICK_BYTES_MAX = 256 * 1_024;
/** A short write that takes longer is a stall. Writes then avoid the event loop for `STALL_MEMORY` times as long. */
const STALL_MS = 20;
const STALL_MEMORY = 20;
/** Writes also avoid the event loop once syncs have hung for this long, as the kernel will soon block writers. */
const SYNC_STALL_MS = 250;

export class WriteStalls {
  private stalledUntilMs = 0;
  /** The number of syncs in flight, and the time of their last progress. */
  private readonly syncing = { count: 0, sinceMs: 0 };

  mayBlock(bytes: number, nowMs: number): boolean {
    const isSyncLate = this.syncing.count > 0 && nowMs - this.syncing.sinceMs > SYNC_STALL_MS;
    return bytes <= QUICK_BYTES_MAX && nowMs >= this.stalledUntilMs && !isSyncLate;
  }

  writeEnded(bytes: number, startMs: number): void {
    const endMs = performance.now();
    if (bytes <= QUICK_BYTES_MAX && endMs - startMs > STALL_MS)
      this.stalledUntilMs = endMs + STALL_MEMORY * (endMs - startMs);
  }

  timeSync(sync: () => Promise<void>): Promise<void> {
    if (this.syncing.count++ === 0) this.syncing.sinceMs = performance.now();
    return sync().finally(() => {
      this.syncing.count--;
      this.syncing.sinceMs = performance.now();
    });
  }
}
