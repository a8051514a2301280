/**
 * Throttles the lifecycle scans of large buckets. Rules that count days fall due at midnight UTC, so a
 * scan is repeated on each new day and after a change of the rules. Otherwise the scanner pauses in
 * proportion to the versions that it has read.
 */
import { type LifecycleRule, midnightAfterDays } from "../../metadata/lifecycle.ts";
import { changeDigest } from "../deps.ts";

/** The pause after a lifecycle scan, per version that it kept. Buckets of up to 60,000 versions skip no round. */
const REST_MS_EACH = 10;

type Ruled = { readonly id: number; readonly rules: readonly LifecycleRule[] };

export class ExpiryThrottle {
  private readonly pauses = new Map<number, { rules: string; fromMs: number; untilMs: number }>();
  private readonly restMsEach: number;

  constructor(restMsEach = REST_MS_EACH) {
    this.restMsEach = restMsEach;
  }

  /** Drops the pauses that are over, and those that begin after `nowMs`, which shows that a clock was wrong. */
  advanceTo(nowMs: number): void {
    for (const [id, { fromMs, untilMs }] of this.pauses)
      if (nowMs < fromMs || nowMs >= untilMs) this.pauses.delete(id);
  }

  isResting({ id, rules }: Ruled): boolean {
    return this.pauses.get(id)?.rules === changeDigest(rules);
  }

  /** Begins a bucket's pause after a scan at the date `nowMs`, which kept `keptCount` versions. */
  scanned({ id, rules }: Ruled, nowMs: number, keptCount: number): void {
    const untilMs = Math.min(nowMs + keptCount * this.restMsEach, midnightAfterDays(nowMs + 1, 0));
    if (keptCount > 0) this.pauses.set(id, { rules: changeDigest(rules), fromMs: nowMs, untilMs });
  }
}
