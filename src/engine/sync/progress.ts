/**
 * A copy's progress, rate and current wait, measured against the snapshot size that the provider
 * reported. These are estimates for display: they are not stored, and no decision depends on them.
 */

/** A store's size according to its own counters, without a scan. */
export type ViewStat = { readonly keyCount: number; readonly liveBytes: number };

export type SyncProgress = {
  /** The number of keys in the provider's snapshot, as the provider reported it. */
  readonly keys: number;
  readonly bytes: number;
  readonly sinceMs: number;
  /** The number of keys copied so far, including by earlier transfers. `bytesDone` is only approximate. */
  keysDone: number;
  bytesDone: number;
  /** The time spent in local commits since the copy began. */
  diskMs: number;
  writingSinceMs: number | null;
  /** The copy's throughput over the last complete measuring window. */
  bytesPerS: number;
  windowBytes: number;
  windowSinceMs: number;
};

export type ProgressStatus = {
  readonly keys: number;
  readonly keysDone: number;
  readonly bytes: number;
  readonly bytesDone: number;
  readonly percent: number;
  readonly bytesPerS: number;
  /** The estimated time left, or null while no data arrives. */
  readonly etaMs: number | null;
  /** Which took more time: local commits, or waiting for the provider. */
  readonly limitedBy: "disk" | "peer";
};

/** The window of the rate estimate, long enough for a few chunks at the minimum rate. */
const WINDOW_MS = 1_000;
/** The highest percentage shown, since a copy is complete only once it is verified. */
const PERCENT_MAX = 99;

export const newProgress = (
  all: { readonly keys: number; readonly bytes: number },
  here: { keyCount: number; liveBytes: number },
  monotonicMs: number,
): SyncProgress => ({
  keys: all.keys,
  bytes: all.bytes,
  sinceMs: monotonicMs,
  keysDone: here.keyCount,
  bytesDone: here.liveBytes,
  diskMs: 0,
  writingSinceMs: null,
  bytesPerS: 0,
  windowBytes: 0,
  windowSinceMs: monotonicMs,
});

export function addProgress(
  progress: SyncProgress,
  keys: number,
  bytes: number,
  monotonicMs: number,
): void {
  progress.keysDone += keys;
  progress.bytesDone += bytes;
  progress.windowBytes += bytes;
  if (monotonicMs - progress.windowSinceMs < WINDOW_MS) return;
  progress.bytesPerS = perSecond(progress, monotonicMs);
  progress.windowBytes = 0;
  progress.windowSinceMs = monotonicMs;
}

export function beginWrite(progress: SyncProgress, monotonicMs: number): void {
  progress.writingSinceMs = monotonicMs;
}

export function endWrite(progress: SyncProgress, monotonicMs: number): void {
  if (progress.writingSinceMs !== null) progress.diskMs += monotonicMs - progress.writingSinceMs;
  progress.writingSinceMs = null;
}

export function progressStatus(progress: SyncProgress, monotonicMs: number): ProgressStatus {
  const { keys, keysDone, bytes, bytesDone, windowSinceMs, sinceMs, diskMs, writingSinceMs } =
    progress;
  // In the first window, or after a gap longer than one, the last complete window is misleading.
  const isLate = progress.bytesPerS === 0 || monotonicMs - windowSinceMs >= 2 * WINDOW_MS;
  const bytesPerS = Math.round(isLate ? perSecond(progress, monotonicMs) : progress.bytesPerS);
  // Progress is in bytes, since values vary in size. The page total slightly exceeds what is sent.
  const share = keys === 0 ? 0 : keysDone >= keys ? 1 : Math.min(1, bytesDone / bytes);
  const inDiskMs = diskMs + (writingSinceMs === null ? 0 : monotonicMs - writingSinceMs);
  return {
    // Under writes, more may arrive than was announced.
    keys,
    keysDone,
    bytes: Math.max(bytes, bytesDone),
    bytesDone,
    percent: Math.min(PERCENT_MAX, Math.floor(share * 100)),
    bytesPerS,
    // The first chunk holds the small rows at the start, which predict nothing.
    etaMs:
      progress.bytesPerS === 0 || bytesPerS === 0
        ? null
        : Math.round((bytes * (1 - share) * 1_000) / bytesPerS),
    limitedBy: inDiskMs * 2 > monotonicMs - sinceMs ? "disk" : "peer",
  };
}

const perSecond = ({ windowBytes, windowSinceMs }: SyncProgress, monotonicMs: number): number =>
  monotonicMs <= windowSinceMs ? 0 : (windowBytes * 1_000) / (monotonicMs - windowSinceMs);
