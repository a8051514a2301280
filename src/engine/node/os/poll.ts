/**
 * Adaptive busy polling, like QEMU's AioContext and KVM's halt polling. While votes follow each
 * other closely, the event loop spins instead of sleeping. A put wakes a process six times, and
 * waking a halted CPU would be a third of its latency. The loop yields the CPU between polls. If
 * another process then keeps the CPU, polling pauses for a while, because the scheduler favours
 * only processes that sleep. The caller supplies the clock and the system calls.
 */

/** `[node] pollUs` where the config has none. */
export const POLL_US = 1_000;
/** As much later may a timer be. */
export const POLL_US_MAX = 2_000;
/** Who keeps the processor for longer has more to do than its part of a put. */
const KEPT_MS = 1;
/** A collection or a compilation is over by then. */
const PAUSE_MS = 4;
const PAUSE_MS_MAX = 1_024;
/** So many flushes gain what one slice of another program costs: behind fewer, the pause doubles. */
const WORTH_COUNT = 32;

export type PollCalls = {
  /** Never waits. */
  hasCome(): boolean;
  giveWay(): void;
  nowMs(): number;
};

export class Poller {
  private readonly calls: PollCalls;
  private askedMs = Number.NEGATIVE_INFINITY;
  private untilMs = Number.NEGATIVE_INFINITY;
  /** Flushes with polling since the last pause. */
  private polledCount = WORTH_COUNT;
  private pauseMs = PAUSE_MS;
  private pausedUntilMs = Number.NEGATIVE_INFINITY;

  constructor(calls: PollCalls) {
    this.calls = calls;
  }

  /** A flush was asked for. True where the one before was within the window: then it polls for as long from now on. */
  asked(windowMs: number): boolean {
    const nowMs = this.calls.nowMs();
    const isClose = nowMs - this.askedMs < windowMs;
    this.askedMs = nowMs;
    if (!isClose || nowMs < this.pausedUntilMs) return false;
    this.untilMs = nowMs + windowMs;
    this.polledCount++;
    return true;
  }

  /** Until something has come; false where the window ended first, or the processor is wanted. */
  readonly poll = (): boolean => {
    const { calls } = this;
    for (let nowMs = calls.nowMs(); nowMs < this.untilMs; ) {
      if (calls.hasCome()) return true;
      calls.giveWay();
      const beforeMs = nowMs;
      nowMs = calls.nowMs();
      if (nowMs - beforeMs > KEPT_MS) this.pause(nowMs);
    }
    return false;
  };

  private pause(nowMs: number): void {
    this.pauseMs =
      this.polledCount < WORTH_COUNT ? Math.min(2 * this.pauseMs, PAUSE_MS_MAX) : PAUSE_MS;
    this.pausedUntilMs = nowMs + this.pauseMs;
    this.untilMs = nowMs;
    this.polledCount = 0;
  }
}
