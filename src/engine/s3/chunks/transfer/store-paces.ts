/**
 * Tracks each chunk store's speed in one thread (docs/design/progress.md). Stores are compared with
 * each other, so none counts as slow if all are.
 */
import type { NodeId } from "../../../base/ids.ts";
import { newResponseTime } from "../../../base/progress.ts";

/** A store counts as slow once it has delayed this many consecutive uploads. */
const LATE_COUNT_MIN = 3;

export class StoreSpeed {
  readonly readTime = newResponseTime();
  /** The blocks still in flight to the store from writers that have dropped it. */
  droppedCount = 0;
  /** Whether the store's last write failed. */
  hasFailed = false;
  private lateCount = 0; // consecutive chunks that the store has delayed
  private lateMs = 0; // when `lateCount` last rose

  get isSlow(): boolean {
    return this.lateCount >= LATE_COUNT_MIN;
  }

  /** Records that the store delayed a chunk begun at `startedMs`. One stall counts once for all chunks. */
  wasLate(startedMs: number, nowMs: number): void {
    if (startedMs < this.lateMs) return;
    this.lateCount++;
    this.lateMs = nowMs;
  }

  keptUp(): void {
    this.lateCount = 0;
  }
}

export class StoreSpeeds {
  private readonly paces = new Map<NodeId, StoreSpeed>();

  of(node: NodeId): StoreSpeed {
    return this.paces.getOrInsertComputed(node, () => new StoreSpeed());
  }
}
