/**
 * Keeps lease deadlines in the leader's memory (docs/design/revisions.md). Leases are bucketed by the
 * second of their deadline, so finding those that are due visits no others. It is plain data.
 */
import { type LargeMap, largeDelete, largeGet, largeSet } from "../base/large-map.ts";

export type LeaseDeadlines = {
  readonly byId: LargeMap<bigint, number>;
  readonly bySecond: Map<number, Set<bigint>>;
  /** A lower bound on the earliest second that has a bucket of leases. */
  firstSecond: number;
};

const secondOf = (ms: number): number => Math.floor(ms / 1_000);

export const emptyDeadlines = (nowMs: number): LeaseDeadlines => ({
  byId: [],
  bySecond: new Map(),
  firstSecond: secondOf(nowMs),
});

export const deadlineOf = ({ byId }: LeaseDeadlines, id: bigint): number | undefined =>
  largeGet(byId, id);

export function setDeadline(deadlines: LeaseDeadlines, id: bigint, deadlineMs: number): void {
  const { byId, bySecond } = deadlines;
  const second = secondOf(deadlineMs);
  unfile(deadlines, id);
  largeSet(byId, id, deadlineMs);
  bySecond.set(second, (bySecond.get(second) ?? new Set<bigint>()).add(id));
  deadlines.firstSecond = Math.min(deadlines.firstSecond, second);
}

export function clearDeadline(deadlines: LeaseDeadlines, id: bigint): void {
  unfile(deadlines, id);
  largeDelete(deadlines.byId, id);
}

function unfile({ byId, bySecond }: LeaseDeadlines, id: bigint): void {
  const deadlineMs = largeGet(byId, id);
  if (deadlineMs === undefined) return;
  const second = secondOf(deadlineMs);
  const filed = bySecond.get(second);
  if (filed?.delete(id) === true && filed.size === 0) bySecond.delete(second);
}

/** Yields the expired leases. They stay in the index until they are removed or get a new deadline. */
export function* expiredLeases(deadlines: LeaseDeadlines, nowMs: number): Generator<bigint> {
  const { byId, bySecond } = deadlines;
  const last = secondOf(nowMs);
  while (deadlines.firstSecond < last && !bySecond.has(deadlines.firstSecond))
    deadlines.firstSecond++;
  for (let second = deadlines.firstSecond; second <= last; second++)
    for (const id of bySecond.get(second) ?? [])
      if ((largeGet(byId, id) ?? nowMs) <= nowMs) yield id;
}
