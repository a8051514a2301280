/**
 * Requests that wait to be answered: for the lease, or until a flush quorum has applied or synced a
 * transaction. The lease is checked when answering, so an owner that was paused sends no stale reply. A
 * request that runs out of time fails, but its transaction is still driven to every mirror.
 */
import type { IoDone, IoError } from "../disk.ts";
import type { Peer } from "./peer.ts";
import type { OwnerState } from "./state.ts";

export type ReplyCondition = "lease" | "applied" | "durable";
type Waiting = { readonly seq: number; readonly sinceMs: number; readonly done: IoDone };

const NEEDS: readonly ReplyCondition[] = ["lease", "applied", "durable"];
const appliedOf = (peer: Peer): number => peer.applied;
const durableOf = (peer: Peer): number => peer.durable;
const reachableOf = (peer: Peer): number => (peer.isFull ? peer.applied : Number.POSITIVE_INFINITY);

export class PendingReplies {
  private readonly owner: OwnerState;
  /** The requests that wait for each condition, in the order of their sequence numbers. */
  private readonly waiting: Record<ReplyCondition, Waiting[]> = {
    lease: [],
    applied: [],
    durable: [],
  };

  constructor(owner: OwnerState) {
    this.owner = owner;
  }

  when(need: ReplyCondition, seq: number, done: IoDone): void {
    const { owner } = this;
    if (need === "durable") owner.syncTo = Math.max(owner.syncTo, seq);
    if (this.owner.hasLease() && seq <= this.reached(need)) this.answer(need, seq, done);
    else this.waiting[need].push({ seq, sinceMs: owner.host.monotonicMs(), done });
  }

  /** Answers the waiting requests whose condition now holds, and fails those that full mirrors block. */
  settle(): void {
    for (const need of NEEDS) {
      const queue = this.waiting[need];
      if (queue.length === 0 || !this.owner.hasLease()) continue;
      const reached = this.reached(need);
      let count = 0;
      while (count < queue.length && (queue[count] as Waiting).seq <= reached) count++;
      for (const { seq, done } of queue.splice(0, count)) this.answer(need, seq, done);
      if (need === "lease" || queue.length === 0) continue;
      // A write quorum with space goes on without the full mirrors. Otherwise nothing gets past them.
      if (this.owner.quorumOf(reachableOf) === Number.POSITIVE_INFINITY) continue;
      const possible = this.owner.flushQuorumOf(reachableOf);
      if (possible >= 0) this.fail(need, "ENOSPC", ({ seq }) => seq > possible);
    }
  }

  /** The weakest condition for which a request waits with this transaction. */
  conditionOf(seq: number): ReplyCondition {
    return NEEDS.find((need) => this.waiting[need].some((each) => each.seq === seq)) ?? "lease";
  }

  expire(nowMs: number): void {
    for (const need of NEEDS)
      this.fail(need, "EIO", ({ sinceMs }) => isOverdue(this.owner, sinceMs, nowMs));
  }

  private fail(
    need: ReplyCondition,
    error: IoError,
    isFailed: (waiting: Waiting) => boolean,
  ): void {
    const failed = this.waiting[need].filter(isFailed);
    if (failed.length === 0) return;
    this.waiting[need] = this.waiting[need].filter((each) => !isFailed(each));
    for (const { done } of failed) done(error);
  }

  /** The newest transaction that meets a condition. */
  reached(need: ReplyCondition): number {
    if (need === "lease") return Number.POSITIVE_INFINITY;
    return this.owner.spreadQuorumOf(need === "applied" ? appliedOf : durableOf);
  }

  private answer(need: ReplyCondition, seq: number, done: IoDone): void {
    const { owner } = this;
    if (need === "durable") owner.flushed = Math.max(owner.flushed, seq);
    if (need === "applied") owner.promisedApplied = Math.max(owner.promisedApplied, seq);
    done(null);
  }
}

/** When a request times out, if the volume stays as it is. */
export const deadlineMsOf = ({ suspendedMs, host }: OwnerState, sinceMs: number): number =>
  Math.min(sinceMs, suspendedMs ?? sinceMs) + host.limits.requestMs;

/** Whether a request has timed out. Once a volume has been suspended that long, new requests fail at once. */
export const isOverdue = (owner: OwnerState, sinceMs: number, nowMs: number): boolean =>
  nowMs >= deadlineMsOf(owner, sinceMs);
