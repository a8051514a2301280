/**
 * How many blocks one copy of a resync carries. Copies share a link with new writes and with
 * heartbeats, which wait behind them, so their size follows the delay that they add to it.
 */
import { DATA_BLOCKS_MAX } from "../../wire/volume-messages.ts";

const BLOCKS_MIN = 4;

export class CopySize {
  blocks = BLOCKS_MIN;
  private readonly delayMaxMs: number;
  /** The shortest round trip so far. It is the link's latency, which smaller copies would not shorten. */
  private shortestMs = Number.POSITIVE_INFINITY;

  constructor(delayMaxMs: number) {
    this.delayMaxMs = delayMaxMs;
  }

  /** Adjusts the size after a copy of up to `blocks` was acknowledged in `ms`. */
  answered(blocks: number, ms: number): void {
    this.shortestMs = Math.min(this.shortestMs, ms);
    const factor = Math.min(2, this.delayMaxMs / (ms - this.shortestMs));
    this.blocks = Math.max(BLOCKS_MIN, Math.min(DATA_BLOCKS_MAX, Math.floor(blocks * factor)));
  }
}
