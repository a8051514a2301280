/**
 * Timeouts and windows that follow the pace of a peer or a disk (docs/design/progress.md). A timeout
 * starts at a floor that suits fast parts, and grows only with evidence that a part is slow. Safety
 * depends on none of this. The state is plain data, so that cores can hold it.
 */

/** No timeout grows beyond this multiple of its initial value. */
const GROWTH_MAX = 16;
/** A response may take this many times as long as the slowest recent one. */
const RESPONSE_FACTOR = 3;
/** The recorded peak response time decays by half in this time. */
const HALF_LIFE_MS = 30_000;
/** The lowest throughput assumed for a connection: a quarter of a 20 Mbit/s link. */
const SLOWEST_BYTES_PER_MS = 625;
/** A send window is the bytes that the peer acknowledges in this time, which is well below a volume's lease. */
const WINDOW_MS = 400;
const WINDOW_BYTES_MIN = 512 * 1_024;

/** Exponential backoff: doubles the timeout for each attempt that timed out, up to a limit. */
export const backedOffMs = (floorMs: number, failureCount: number): number =>
  floorMs * Math.min(2 ** failureCount, GROWTH_MAX);

/** Returns the time allowed for `bytes` to cross the slowest supported link. */
export const transferMs = (bytes: number): number => Math.floor(bytes / SLOWEST_BYTES_PER_MS);

/** The slowest recent response of a peer or a disk, and when it came. */
export type ResponseTime = { peakMs: number; atMs: number };

export const newResponseTime = (): ResponseTime => ({ peakMs: 0, atMs: 0 });

export const decayedPeakMs = ({ peakMs, atMs }: ResponseTime, nowMs: number): number =>
  peakMs * 2 ** (Math.min(0, atMs - nowMs) / HALF_LIFE_MS);

export function recordResponse(time: ResponseTime, tookMs: number, nowMs: number): void {
  time.peakMs = Math.max(tookMs, decayedPeakMs(time, nowMs));
  time.atMs = nowMs;
}

/** Returns how long to wait for a response, if an earlier one took `tookMs`. */
export const adaptiveTimeout = (floorMs: number, tookMs: number): number =>
  Math.min(Math.max(floorMs, Math.floor(RESPONSE_FACTOR * tookMs)), GROWTH_MAX * floorMs);

/**
 * A send window bounds the bytes in flight by those that were acknowledged lately. It fills a fast
 * link, and keeps the queue of a thin one so short that heartbeats get through.
 */
export type SendWindow = { ackedBytes: number; atMs: number };

export const newSendWindow = (): SendWindow => ({ ackedBytes: 0, atMs: 0 });

const recentBytes = ({ ackedBytes, atMs }: SendWindow, nowMs: number): number =>
  ackedBytes * Math.exp(Math.min(0, atMs - nowMs) / WINDOW_MS);

export function recordAck(window: SendWindow, bytes: number, nowMs: number): void {
  window.ackedBytes = recentBytes(window, nowMs) + bytes;
  window.atMs = nowMs;
}

/**
 * Records an ack in a bulk transfer, capping the time since the previous ack. A slow disk acknowledges
 * in bursts after long gaps, and shrinking the send window would not shorten the gaps.
 */
export function recordBulkAck(window: SendWindow, bytes: number, nowMs: number): void {
  window.atMs = Math.max(window.atMs, nowMs - WINDOW_MS / RESPONSE_FACTOR);
  recordAck(window, bytes, nowMs);
}

export const windowBytes = (window: SendWindow, nowMs: number): number =>
  Math.max(WINDOW_BYTES_MIN, recentBytes(window, nowMs));

/** On a slow disk, votes that come within this time of each other share a flush. */
export const COMMIT_DELAY_MS = 10;
