/**
 * A timeout that counts only the time in which this thread runs. It goes in short steps, and a step
 * that comes late still counts as one. So a node that was starved of CPU time does not time out its
 * peers.
 */
import type { Host } from "./host.ts";

const STEP_MS = 250;

export class Countdown implements Disposable {
  /** Pauses the countdown while true. */
  isHeld = false;
  private leftMs: number;
  private cancel: () => void;

  constructor(clock: Pick<Host, "timer">, ms: number, over: () => void = () => {}) {
    this.leftMs = ms;
    const step = (): void => {
      if (!this.isHeld) this.leftMs -= STEP_MS;
      if (this.isOver) over();
      else this.cancel = clock.timer(STEP_MS, "countdown", step);
    };
    this.cancel = clock.timer(STEP_MS, "countdown", step);
  }

  get isOver(): boolean {
    return this.leftMs <= 0;
  }

  [Symbol.dispose](): void {
    this.cancel();
  }
}
