/**
 * How many blocks one upload or download has in flight (docs/design/progress.md): enough to fill a
 * long link, and so few on a thin one that its queue stays short. Hot path.
 */
import {
  decayedPeakMs,
  newResponseTime,
  newSendWindow,
  recordAck,
  recordBulkAck,
  recordResponse,
  windowBytes,
} from "../../../base/progress.ts";
import type { MoverDeps } from "../deps.ts";

/** The largest window. It fills 800 Mbit/s at a round trip of 80 ms. */
export const WINDOW_BLOCKS_MAX = 32;
/** The largest window towards a store that is near. More blocks would only crowd the CPU's caches. */
const NEAR_BLOCKS_MAX = 8;
/** A store counts as distant if even its fastest block took this long. */
const FAR_MS = 10;
const INITIAL_BYTES = 1_024 * 1_024;

type Deps = Pick<MoverDeps, "monotonicMs" | "settings">;

export class TransferWindow {
  private readonly deps: Deps;
  /** Returns this transfer's share of the blocks that its thread may have in flight. */
  private readonly shareOf: (isFar: boolean) => number;
  private readonly window = newSendWindow();
  private readonly blockTime = newResponseTime();
  private shortestMs: number | null = null;

  constructor(deps: Deps, shareOf: (isFar: boolean) => number) {
    this.deps = deps;
    this.shareOf = shareOf;
    recordAck(this.window, INITIAL_BYTES, deps.monotonicMs());
  }

  get blockCount(): number {
    const { deps } = this;
    const isFar = (this.shortestMs ?? 0) >= FAR_MS;
    const wanted = Math.round(
      windowBytes(this.window, deps.monotonicMs()) / deps.settings.blockBytes,
    );
    const limit = Math.min(isFar ? WINDOW_BLOCKS_MAX : NEAR_BLOCKS_MAX, this.shareOf(isFar));
    return Math.max(1, Math.min(wanted, limit));
  }

  /** The time that the slowest recent block took. */
  get slowestMs(): number {
    return decayedPeakMs(this.blockTime, this.deps.monotonicMs());
  }

  /** Records the arrival of blocks that were sent or requested at `sinceMs`. */
  arrived(sinceMs: number, blockCount = 1): void {
    const nowMs = this.deps.monotonicMs();
    this.shortestMs = Math.min(this.shortestMs ?? Number.POSITIVE_INFINITY, nowMs - sinceMs);
    recordResponse(this.blockTime, nowMs - sinceMs, nowMs);
    recordBulkAck(this.window, blockCount * this.deps.settings.blockBytes, nowMs);
  }
}
