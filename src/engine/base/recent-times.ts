/**
 * The usual duration of something that a node does again and again, such as a flush. Timeouts follow
 * the slowest response (`progress.ts`). This figure is for operators, so one hiccup must not move it.
 */

const PERIOD_MS = 5_000;
const WINDOW_MS = 60_000;
/** The number of sampling periods that one latency spike can affect. */
const HICCUP_PERIODS = 2;

type Period = { readonly beganMs: number; totalMs: number; count: number };

export class RecentLatency {
  private periods: Period[] = [];

  /** Records `count` durations that add up to `totalMs`. */
  record(totalMs: number, nowMs: number, count = 1): void {
    const last = this.periods.at(-1);
    if (last === undefined || nowMs - last.beganMs >= PERIOD_MS) {
      this.periods = [...this.recent(nowMs), { beganMs: nowMs, totalMs, count }];
      return;
    }
    last.totalMs += totalMs;
    last.count += count;
  }

  /** Returns about the median of the last minute's 5-second means, or null if there are too few samples. */
  usualMs(nowMs: number): number | null {
    const means = this.recent(nowMs).map(({ totalMs, count }) => totalMs / count);
    const usualMs = means.sort((a, b) => b - a)[Math.max(HICCUP_PERIODS, means.length >> 1)];
    return usualMs === undefined ? null : Math.round(usualMs * 100) / 100;
  }

  private recent(nowMs: number): Period[] {
    return this.periods.filter(({ beganMs }) => nowMs - beganMs < WINDOW_MS);
  }
}

/** The recent latencies of several disks or peers, by name. */
export class LatencyByName {
  private readonly times = new Map<string, RecentLatency>();

  of(name: string): RecentLatency {
    return this.times.getOrInsertComputed(name, () => new RecentLatency());
  }

  /** Returns the typical duration for each disk or peer that has enough samples. */
  usualMs(nowMs: number): Record<string, number> {
    return Object.fromEntries(
      [...this.times.keys()].sort().flatMap((name) => {
        const ms = this.of(name).usualMs(nowMs);
        return ms === null ? [] : [[name, ms]];
      }),
    );
  }
}
