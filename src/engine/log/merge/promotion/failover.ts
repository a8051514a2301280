/**
 * Decides when a secondary promotes itself (docs/design/promotion.md). A wrong guess costs a short
 * pause in signing, never safety: the register admits one primary at a time.
 */
import type { NodeId } from "../../../base/ids.ts";
import { backedOffMs } from "../../../base/progress.ts";
import type { MergeConfig } from "../config.ts";

/** The failover timeout. It is longer than a supervisor takes to restart a node. */
export const PRIMARY_DOWN_MS = 3_000;
/** The stagger between secondaries, in name order, so that one of them goes first. */
export const PROMOTE_STAGGER_MS = 1_500;
/** A deposed primary's cool-down. Without it, two partitioned nodes would keep deposing each other. */
export const DEPOSED_COOLDOWN_MS = 60_000;

/** How long a reachable primary may leave entries unsigned, before the allowance for slow disks. */
export const SIGNING_STALL_MS = 20_000;
/** An upper bound on the sequential fsyncs in one round of the merge. */
export const FSYNCS_PER_ROUND = 30;

export type FailoverSample = {
  readonly monotonicMs: number;
  readonly signedSize: number;
  /** Whether this node is in a majority. If not, it may be the one that is cut off. */
  readonly hasQuorum: boolean;
  /** Whether this node stores entries that wait to be signed. */
  readonly hasWaiting: boolean;
  /** How long this node's own flushes have taken lately. */
  readonly flushMs: number;
  isDown(member: NodeId): boolean;
};

/** The part of the primary's status that shows how far its steps are. */
type MergeReport = {
  readonly currentSize: number | null;
  readonly size: number;
  readonly readCount?: number | undefined;
};

/**
 * A point that moves while the primary works towards its next signature. Only the last step that has
 * work counts, so new entries do not hide a step that hangs. `storedSize` is this node's copy.
 */
export function progressPoint(merge: MergeReport, signedSize: number, storedSize: number): string {
  if (merge.size > signedSize) return "dist";
  return (merge.currentSize ?? 0) > signedSize
    ? `backup ${storedSize}`
    : `queue ${merge.readCount}`;
}

type Roles = Pick<MergeConfig, "self" | "primary" | "epoch" | "secondaries" | "backupquorum">;

export class LogFailover {
  /** Since when the primary has been down and has signed nothing. */
  private since: {
    readonly monotonicMs: number;
    readonly epoch: number;
    readonly size: number;
  } | null = null;
  /** The time and the epoch at which entries began to wait for a signature. */
  private waiting: {
    readonly monotonicMs: number;
    readonly epoch: number;
    readonly firstEpoch: number;
    readonly size: number;
    /** The primary's last `progressPoint`. It is absent until it is asked for, and null until it is known. */
    point?: string | null;
  } | null = null;
  private restsUntilMs = 0;

  deposed(monotonicMs: number): void {
    this.restsUntilMs = monotonicMs + DEPOSED_COOLDOWN_MS;
  }

  /** Whether to take over from a primary that is down. Returning true restarts the timeout. */
  isDue(roles: Roles, sample: FailoverSample): boolean {
    const { self, primary, epoch, secondaries } = roles;
    const { monotonicMs, signedSize: size, isDown } = sample;
    if (!secondaries.includes(self) || !isDown(primary)) {
      this.since = null;
      return false;
    }
    if (this.since?.epoch !== epoch || this.since.size !== size)
      this.since = { monotonicMs, epoch, size };
    if (!this.isNextInLine(roles, sample, this.since.monotonicMs + PRIMARY_DOWN_MS)) return false;
    this.since = null;
    return true;
  }

  /**
   * Whether entries have waited so long that this node should take over from a primary that
   * answers. Each successor that signs nothing either gets twice the time. Returning true restarts
   * the timeout.
   */
  isStuck(roles: Roles, sample: FailoverSample): boolean {
    const { epoch } = roles;
    const { monotonicMs, signedSize: size, hasQuorum, hasWaiting, flushMs } = sample;
    const known = this.waiting?.size === size ? this.waiting : null;
    if (!hasWaiting || !hasQuorum) {
      this.waiting = null;
      return false;
    }
    const firstEpoch = known?.firstEpoch ?? epoch;
    this.waiting = known?.epoch === epoch ? known : { monotonicMs, epoch, firstEpoch, size };
    const waitMs = backedOffMs(SIGNING_STALL_MS, epoch - firstEpoch) + FSYNCS_PER_ROUND * flushMs;
    const dueMs = this.waiting.monotonicMs + waitMs;
    // The other secondaries are probed only from shortly before the deadline.
    if (monotonicMs < dueMs - PRIMARY_DOWN_MS || !this.isNextInLine(roles, sample, dueMs))
      return false;
    this.waiting = { ...this.waiting, monotonicMs };
    return true;
  }

  /** Whether to ask for the primary's progress, as a baseline for the timeout's end. True once for each wait. */
  needsBaseline(monotonicMs: number): boolean {
    const { waiting } = this;
    if (waiting === null || waiting.point !== undefined) return false;
    if (monotonicMs < waiting.monotonicMs + SIGNING_STALL_MS / 2) return false;
    waiting.point = null;
    return true;
  }

  /** Records the primary's `progressPoint`, and returns whether it has moved during this wait. */
  hasMovedTo(point: string): boolean {
    if (this.waiting === null) return true; // no entry waits any longer
    const before = this.waiting.point ?? point;
    this.waiting.point = point;
    return before !== point;
  }

  /** Whether this node may take over now: it could sign, and the secondaries before it have had their chance. */
  private isNextInLine(
    { self, secondaries, backupquorum }: Roles,
    { monotonicMs, hasQuorum, isDown }: FailoverSample,
    dueMs: number,
  ): boolean {
    const others = secondaries.filter((id) => id !== self && !isDown(id));
    const turnMs = dueMs + PROMOTE_STAGGER_MS * others.filter((id) => id < self).length;
    const couldSign = hasQuorum && others.length >= backupquorum;
    return couldSign && monotonicMs >= Math.max(turnMs, this.restsUntilMs);
  }
}
