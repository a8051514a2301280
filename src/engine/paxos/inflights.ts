/**
 * The large BEGINs that a leader has sent to one follower, and that it has not answered
 * (docs/design/progress.md). They may take seconds on a thin link, so none is sent again while the
 * link moves, and their bytes are bounded. Small ones cost too little to be tracked.
 */
import { transferMs } from "../base/progress.ts";

/** A version of at least this size counts as large, and its BEGIN is tracked while in flight. */
export const LARGE_BATCH_BYTES = 16 * 1_024;
const INFLIGHT_BYTES_MAX = 8 * 1_024 * 1_024;

export type Inflights = {
  /** The BEGINs by request ID, oldest first. */
  readonly begins: Map<number, { readonly version: number; readonly bytes: number }>;
  /** When the follower last answered a large BEGIN, or when the oldest was sent. */
  progressMs: number;
  /** The follower fell so far behind that it gets no new versions. It fetches the chosen ones. */
  isBehind: boolean;
};

export const newInflights = (): Inflights => ({
  begins: new Map(),
  progressMs: 0,
  isBehind: false,
});

const bytesOf = ({ begins }: Inflights): number =>
  begins.values().reduce((sum, { bytes }) => sum + bytes, 0);

export const areInflightsFull = (inflights: Inflights): boolean =>
  inflights.begins.size > 0 && bytesOf(inflights) >= INFLIGHT_BYTES_MAX;

export const hasVersion = ({ begins }: Inflights, version: number): boolean =>
  begins.values().some((each) => each.version === version);

/** Returns the lowest version in flight, or Infinity if there is none. */
export const lowestVersion = ({ begins }: Inflights): number =>
  Math.min(...begins.values().map(({ version }) => version));

/** Drops the in-flight BEGINs once they have taken longer than any working link would. They count as lost. */
export function expireInflights(inflights: Inflights, answerMs: number, monotonicMs: number): void {
  if (monotonicMs - inflights.progressMs > answerMs + transferMs(bytesOf(inflights)))
    inflights.begins.clear();
}
