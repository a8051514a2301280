/**
 * The event queue of virtual time: a binary heap ordered by (time, sequence number). Events at the
 * same time keep their insertion order, so a run depends only on its seed. Entries are plain data.
 */
import { invariant } from "../../base/invariant.ts";

export type AgendaEntry<T> = {
  readonly atMs: number;
  readonly seq: number;
  readonly what: T;
  cancelled: boolean;
};

const before = (a: AgendaEntry<unknown>, b: AgendaEntry<unknown>): boolean =>
  a.atMs < b.atMs || (a.atMs === b.atMs && a.seq < b.seq);

const isWork = ({ kind }: { readonly kind: string }): boolean =>
  kind !== "timer" && kind !== "task";

export class Agenda<T extends { readonly kind: string }> {
  nowMs = 0;
  /** The number of queued events other than timers and task steps. The world is settled only when it is 0. */
  workCount = 0;
  lastSeq = 0;
  private readonly heap: AgendaEntry<T>[] = [];

  push(afterMs: number, what: T): AgendaEntry<T> {
    return this.pushAt(this.nowMs + afterMs, what);
  }

  pushAt(atMs: number, what: T): AgendaEntry<T> {
    const entry = { atMs, seq: ++this.lastSeq, what, cancelled: false };
    if (isWork(what)) this.workCount++;
    this.sift(entry);
    return entry;
  }

  cancel(entry: AgendaEntry<T>): void {
    if (entry.cancelled) return;
    entry.cancelled = true;
    if (isWork(entry.what)) this.workCount--;
  }

  /** Moves the matching entries to a later time, and keeps their order. */
  postpone(matches: (what: T) => boolean, byMs: number): void {
    const entries = this.heap.filter(({ what, cancelled }) => !cancelled && matches(what));
    for (const entry of entries.sort((a, b) => a.seq - b.seq)) {
      this.cancel(entry);
      this.pushAt(entry.atMs + byMs, entry.what);
    }
  }

  /** The earliest entry that is not cancelled, without removing it. */
  peek(): AgendaEntry<T> | undefined {
    while (this.heap[0]?.cancelled === true) this.take();
    return this.heap[0];
  }

  /** Takes the earliest entry that is not cancelled; the clock moves when it is performed, not here. */
  pop(): AgendaEntry<T> | undefined {
    const entry = this.peek() === undefined ? undefined : this.take();
    if (entry !== undefined && isWork(entry.what)) this.workCount--;
    return entry;
  }

  moveTo(atMs: number): void {
    if (atMs < this.nowMs) invariant(false, `time goes on: at ${this.nowMs}, asked for ${atMs}`);
    this.nowMs = atMs;
  }

  private sift(entry: AgendaEntry<T>): void {
    const heap = this.heap;
    let at = heap.length;
    heap.push(entry);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const above = heap[parent] as AgendaEntry<T>;
      if (!before(entry, above)) break;
      heap[at] = above;
      at = parent;
    }
    heap[at] = entry;
  }

  private take(): AgendaEntry<T> | undefined {
    const heap = this.heap;
    const top = heap[0];
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return top;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (
        child + 1 < heap.length &&
        before(heap[child + 1] as AgendaEntry<T>, heap[child] as AgendaEntry<T>)
      )
        child++;
      if (!before(heap[child] as AgendaEntry<T>, last)) break;
      heap[at] = heap[child] as AgendaEntry<T>;
      at = child;
    }
    heap[at] = last;
    return top;
  }
}
