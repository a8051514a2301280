/**
 * Adaptive busy polling, like QEMU's AioContext and KVM's halt polling. While votes follow each
 * other closely, the event loop spins instead of sleeping. A put wakes a process six times, and
 * waking a halted CPU would be a third of its latency. The loop yields the CPU between polls. If
 * another process then keeps the CPU, polling pauses for a while, because the scheduler favours
 * only processes that sleep. The caller supplies the clock and the system calls.
 */

/** Default for `[node] pollUs`. */
export const POLL_US = 1_000;
/** Upper limit, because polling can delay a timer by this much. */
export const POLL_US_MAX = 2_000;
/** A process that keeps the CPU for longer than this is doing more than its part of a put. */
const KEPT_MS = 1;
/** A garbage collection or a compilation is over within this time. */
const PAUSE_MS = 4;
const PAUSE_MS_MAX = 1_024;
/**
 * This many polled flushes gain what one time slice of another program costs. After fewer, the
 * pause doubles.
 */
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

  /**
   * Notes that a flush was requested. If the previous one was within the window, returns true and
   * polls for one window from now.
   */
  asked(windowMs: number): boolean {
    const nowMs = this.calls.nowMs();
    const isClose = nowMs - this.askedMs < windowMs;
    this.askedMs = nowMs;
    if (!isClose || nowMs < this.pausedUntilMs) return false;
    this.untilMs = nowMs + windowMs;
    this.polledCount++;
    return true;
  }

  /**
   * Polls until an event arrives. False if the window ended first or another process wants the CPU.
   */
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
