/**
 * Counts the disk calls that one thread begins and ends in one folder. The counts are in shared memory,
 * so the main thread sees a call that does not return even while it blocks its own thread.
 */

/** The kinds of disk I/O. They are counted separately, since the page cache may accept writes while syncs hang. */
export const IO_BLOCKING = 0;
export const IO_FLUSH = 1;
export const IO_TRANSFER = 2;
export const IO_KINDS = [IO_BLOCKING, IO_FLUSH, IO_TRANSFER] as const;
export type IoKind = (typeof IO_KINDS)[number];

/** The counts of started and completed calls for each kind of I/O, followed by the total flush time. */
export type IoCounters = Int32Array;
const FLUSH_US = 2 * IO_KINDS.length;

export const newIoCounters = (): IoCounters =>
  new Int32Array(new SharedArrayBuffer((FLUSH_US + 1) * Int32Array.BYTES_PER_ELEMENT));

/** The number of calls that have begun, of all kinds. It wraps around. */
export const begunCallsOf = (counts: IoCounters): number =>
  IO_KINDS.reduce<number>((sum, kind) => sum + Atomics.load(counts, 2 * kind), 0);

export class IoActivity {
  private readonly counts: IoCounters;
  private taken = { count: 0, us: 0 };

  constructor(counts: IoCounters = newIoCounters()) {
    this.counts = counts;
  }

  blocking<T>(call: () => T): T {
    Atomics.add(this.counts, 2 * IO_BLOCKING, 1);
    try {
      return call();
    } finally {
      Atomics.add(this.counts, 2 * IO_BLOCKING + 1, 1);
    }
  }

  during<T>(kind: IoKind, call: Promise<T>): Promise<T> {
    const beganMs = performance.now();
    const end = (): void => {
      if (kind === IO_FLUSH)
        Atomics.add(this.counts, FLUSH_US, 1_000 * (performance.now() - beganMs));
      Atomics.add(this.counts, 2 * kind + 1, 1);
    };
    Atomics.add(this.counts, 2 * kind, 1);
    call.then(end, end);
    return call;
  }

  /** Returns the flushes that have ended since the last call, or null. The counts wrap around. */
  takeFlushes(): { readonly count: number; readonly totalMs: number } | null {
    const { counts, taken } = this;
    const count = Atomics.load(counts, 2 * IO_FLUSH + 1);
    if (count === taken.count) return null;
    const us = Atomics.load(counts, FLUSH_US);
    this.taken = { count, us };
    return { count: (count - taken.count) >>> 0, totalMs: ((us - taken.us) >>> 0) / 1_000 };
  }

  /** Returns the number of completed I/O calls of this kind, or null if none is in flight. */
  progressOf(kind: IoKind): number | null {
    const ended = Atomics.load(this.counts, 2 * kind + 1);
    return Atomics.load(this.counts, 2 * kind) === ended ? null : ended;
  }
}
