/**
 * How long the leader batches writes for its next proposal (docs/design/paxos.md). The delay adapts to
 * the latency of recent versions.
 */
import { armTimer } from "../base/effect-list.ts";
import type { LeaderState } from "./state/leader.ts";
import type { StepContext } from "./state.ts";

/**
 * While a version is in flight, new writes wait up to this long for it to finish and are then
 * proposed together. A version costs every member an fsync and about fifty times the CPU of one
 * more operation in it. On a link slower than this, the window still fills.
 */
const GATHER_MS = 2;
/**
 * The cap on the extra batching delay under load. A version slower than the recent minimum has queued
 * for a CPU or disk, which more versions would worsen, so the delay grows by twice the excess.
 */
const GATHER_MORE_MS_MAX = 30;
/** The weight with which each sample pulls the minimum latency upwards, so that it adapts to a slower route. */
const SHORTEST_DRIFT = 0.002;
/** A queue of this many bytes is proposed without waiting. */
const GATHER_BYTES = 64 * 1_024;
export const GATHER_TIMER = "gather";
/**
 * Number of recent versions whose time in flight is kept. It is a ring buffer, because shifting the
 * array cost each put 1 µs.
 */
const TOOK_COUNT = 256;

export function shouldBatch(ctx: StepContext, leading: LeaderState): boolean {
  const { state, monotonicMs } = ctx;
  const { pacing } = leading;
  const sentAtMs = pacing.sentAtMs.get(leading.newest) ?? Number.NEGATIVE_INFINITY;
  const leftMs = sentAtMs + GATHER_MS + pacing.queuedMs - monotonicMs;
  if (leading.newest === state.last || state.clients.queueBytes >= GATHER_BYTES || leftMs <= 0)
    return false;
  if (!pacing.isGathering) armTimer(ctx, GATHER_TIMER, Math.ceil(leftMs));
  pacing.isGathering = true;
  return true;
}

export function onGatherTimer({ state }: StepContext): void {
  if (state.leading === null) return;
  state.leading.pacing.isGathering = false;
  state.leading.pacing.isResting = false;
}

export function recordLatency(
  { monotonicMs }: StepContext,
  leading: LeaderState,
  version: number,
): void {
  const { pacing } = leading;
  const tookMs = monotonicMs - (pacing.sentAtMs.get(version) ?? monotonicMs);
  pacing.took[version % TOOK_COUNT] = { atMs: monotonicMs, tookMs };
  const shortestMs = Math.min(pacing.shortestMs ?? tookMs, tookMs);
  pacing.shortestMs = shortestMs + (tookMs - shortestMs) * SHORTEST_DRIFT;
  pacing.queuedMs = Math.min(
    GATHER_MORE_MS_MAX,
    Math.max(2 * (tookMs - shortestMs), pacing.queuedMs / 2),
  );
}

/**
 * The 99th percentile of the time that versions were in flight over the last second, in
 * microseconds. A sync provider adapts its rate to it.
 */
export function commitP99Us(leading: LeaderState, monotonicMs: number): number {
  const took = leading.pacing.took
    .filter(({ atMs }) => atMs >= monotonicMs - 1_000)
    .map(({ tookMs }) => tookMs);
  took.sort((a, b) => a - b);
  return Math.min(0xffff_ffff, Math.round((took[Math.floor(took.length * 0.99)] ?? 0) * 1_000));
}
