/**
 * Decides when a secondary promotes itself (docs/design/promotion.md). A wrong guess costs a short
 * pause in signing, never safety: the register admits one primary at a time.
 */
import type { NodeId } from "../../../base/ids.ts";
import type { MergeConfig } from "../config.ts";

/** Longer than a supervisor takes to restart a node. */
export const DOWN_MS = 3_000;
/** Secondaries stand in the order of their names, this far apart, so that one goes first. */
export const TURN_MS = 1_500;
/** Two nodes that cannot reach each other would otherwise keep deposing each other. */
export const DEPOSED_MS = 60_000;

export type FailoverSample = {
  readonly upMs: number;
  readonly signedSize: number;
  /** Whether this node is in a majority. If not, it may be the one that is cut off. */
  readonly hasQuorum: boolean;
  isDown(member: NodeId): boolean;
};

type Roles = Pick<MergeConfig, "self" | "primary" | "epoch" | "secondaries" | "backupquorum">;

export class Failover {
  /** Since when the primary has been down and has signed nothing. */
  private since: { readonly upMs: number; readonly epoch: number; readonly size: number } | null =
    null;
  private restsUntilMs = 0;

  deposed(upMs: number): void {
    this.restsUntilMs = upMs + DEPOSED_MS;
  }

  /** After each true, the wait begins again. */
  isDue(
    { self, primary, epoch, secondaries, backupquorum }: Roles,
    sample: FailoverSample,
  ): boolean {
    const { upMs, signedSize: size, hasQuorum, isDown } = sample;
    if (!secondaries.includes(self) || !isDown(primary)) {
      this.since = null;
      return false;
    }
    if (this.since?.epoch !== epoch || this.since.size !== size) this.since = { upMs, epoch, size };
    const others = secondaries.filter((id) => id !== self && !isDown(id));
    const waitMs = DOWN_MS + TURN_MS * others.filter((id) => id < self).length;
    const couldSign = hasQuorum && others.length >= backupquorum;
    if (!couldSign || upMs < Math.max(this.since.upMs + waitMs, this.restsUntilMs)) return false;
    this.since = null;
    return true;
  }
}
