/**
 * Decides when the owner writes its newest flush into the map. A takeover accepts no source that
 * is older than that, so a mirror whose files were put back from an old copy cannot become the
 * source and overwrite the others.
 */
import { compareStamps } from "../stamp.ts";
import type { OwnerState } from "./state.ts";

/** Whether the map lacks the newest flush. Only that record reveals that a lone mirror has lost its journal. */
export const isFlushUnrecorded = (owner: OwnerState): boolean =>
  compareStamps(owner.stampOf(owner.flushed), owner.map.flushed) > 0;

export class FlushRecord {
  private readonly owner: OwnerState;
  /** When the map was first found to lack a flush. */
  private sinceMs: number | null = null;

  constructor(owner: OwnerState) {
    this.owner = owner;
  }

  /** Whether the map has lacked a flush for `recordMs`. If so, the caller must commit the map. */
  isDue(): boolean {
    const { host } = this.owner;
    this.sinceMs = isFlushUnrecorded(this.owner) ? (this.sinceMs ?? host.monotonicMs()) : null;
    if (this.sinceMs === null || host.monotonicMs() - this.sinceMs < host.limits.recordMs)
      return false;
    this.sinceMs = null;
    return true;
  }
}
