/**
 * A provider's send rate, shared by all its transfers (docs/design/store-sync.md). It is unlimited
 * until the cluster's commits slow down, is then halved, and grows by a tenth each second once they
 * recover. It never falls below a floor or below twice the cluster's write rate, so every transfer
 * ends. Times come from the process's own clock. Sends nothing and arms no timer.
 */
/** A commit p99 above this multiple of its idle value halves the send rate. Below the next one, the rate grows. */
const SLOW_P99_FACTOR = 2.5;
const HEALTHY_P99_FACTOR = 1.5;
const ADJUST_MS = 1_000;
const GROWTH = 1.1;
export const RATE_FLOOR = 96 * 1_024 * 1_024;
/**
 * The rate is at least this multiple of the cluster's write rate, or the copy might never catch up.
 */
const WRITES_FLOOR = 2;
/** The rate in bytes per second above which throttling ends. */
const RATE_MAX = 1_024 * 1_024 * 1_024;
/** The burst allowed after a pause, in seconds at the current rate. */
const BURST_S = 0.25;
/** A sample's weight in the idle p99, an average so that one slow commit is not the baseline. */
const IDLE_WEIGHT = 0.2;

export type SendRate = {
  /** The rate limit, or null if there is none. Invariant: at least `floorBytesPerS`. */
  bytesPerS: number | null;
  /** The lowest limit allowed. Invariant: at least RATE_FLOOR. */
  floorBytesPerS: number;
  /** The cluster's running total of written bytes at the last rate adjustment. */
  writtenBytes: number;
  /** The commit p99 in microseconds while no transfer was running. */
  idleP99Us: number | null;
  /** The token bucket: bytes that may be sent as of `filledMs`. Negative after an overdraft. */
  allowance: number;
  filledMs: number;
  adjustedMs: number;
  /** Bytes sent since the last adjustment, which was at `adjustedMs`. */
  sentBytes: number;
};

export const newRate = (): SendRate => ({
  bytesPerS: null,
  floorBytesPerS: RATE_FLOOR,
  writtenBytes: 0,
  idleP99Us: null,
  allowance: 0,
  filledMs: 0,
  adjustedMs: 0,
  sentBytes: 0,
});

/**
 * The cluster's load. `p99Us` covers the last second's commits, as reported in the leader's LEASE,
 * or is null if unknown.
 */
export type ClusterLoad = {
  readonly p99Us: number | null;
  readonly writtenBytes: number;
  readonly isStreaming: boolean;
};

export const isAdjustDue = (rate: SendRate, monotonicMs: number): boolean =>
  monotonicMs - rate.adjustedMs >= ADJUST_MS;

export function adjustLimit(
  rate: SendRate,
  { p99Us, writtenBytes, isStreaming }: ClusterLoad,
  monotonicMs: number,
): void {
  if (!isAdjustDue(rate, monotonicMs)) return;
  const elapsedMs = monotonicMs - rate.adjustedMs;
  const sentPerS = (rate.sentBytes * 1_000) / elapsedMs;
  rate.floorBytesPerS = Math.max(
    RATE_FLOOR,
    (WRITES_FLOOR * (writtenBytes - rate.writtenBytes) * 1_000) / elapsedMs,
  );
  rate.writtenBytes = writtenBytes;
  rate.adjustedMs = monotonicMs;
  rate.sentBytes = 0;
  if (rate.bytesPerS !== null && rate.bytesPerS < rate.floorBytesPerS)
    limit(rate, rate.floorBytesPerS, monotonicMs);
  if (p99Us === null || p99Us === 0) return;
  if (!isStreaming) {
    rate.bytesPerS = null;
    rate.idleP99Us =
      rate.idleP99Us === null ? p99Us : rate.idleP99Us * (1 - IDLE_WEIGHT) + p99Us * IDLE_WEIGHT;
    return;
  }
  if (rate.idleP99Us === null) return; // no baseline: a transfer has run since the node started
  if (p99Us > SLOW_P99_FACTOR * rate.idleP99Us)
    limit(rate, Math.max(rate.floorBytesPerS, (rate.bytesPerS ?? sentPerS) / 2), monotonicMs);
  else if (p99Us < HEALTHY_P99_FACTOR * rate.idleP99Us && rate.bytesPerS !== null)
    limit(rate, rate.bytesPerS * GROWTH, monotonicMs);
}

function limit(rate: SendRate, bytesPerS: number, monotonicMs: number): void {
  fill(rate, monotonicMs);
  rate.bytesPerS = bytesPerS > RATE_MAX ? null : bytesPerS;
}

/** Returns how many milliseconds the rate limit delays the next send, or 0. */
export function throttleDelayMs(rate: SendRate, monotonicMs: number): number {
  fill(rate, monotonicMs);
  if (rate.bytesPerS === null || rate.allowance >= 0) return 0;
  return Math.ceil((-rate.allowance * 1_000) / rate.bytesPerS);
}

export function spendAllowance(rate: SendRate, bytes: number): void {
  rate.sentBytes += bytes;
  if (rate.bytesPerS !== null) rate.allowance -= bytes;
}

function fill(rate: SendRate, monotonicMs: number): void {
  const elapsedS = (monotonicMs - rate.filledMs) / 1_000;
  rate.filledMs = monotonicMs;
  rate.allowance =
    rate.bytesPerS === null
      ? 0
      : Math.min(rate.bytesPerS * BURST_S, rate.allowance + elapsedS * rate.bytesPerS);
}
