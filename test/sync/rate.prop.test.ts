/** The provider's rate: it yields to commits, never below its floor, and comes back. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  adjustLimit,
  newRate,
  RATE_FLOOR,
  type SendRate,
  spendAllowance,
  throttleDelayMs,
} from "../../src/engine/sync/rate.ts";

const MIB = 1_024 * 1_024;
/** One second: as many chunks as it may, then the leader's word. */
function second(
  rate: SendRate,
  fromMs: number,
  p99Us: number | null,
  isStreaming = true,
  writtenBytes = 0,
): number {
  let sent = 0;
  for (let ms = fromMs; ms < fromMs + 1_000; ms += 2) {
    if (!isStreaming || throttleDelayMs(rate, ms) > 0) continue;
    spendAllowance(rate, MIB);
    sent += MIB;
  }
  adjustLimit(
    rate,
    { p99Us, isStreaming, writtenBytes: rate.writtenBytes + writtenBytes },
    fromMs + 1_000,
  );
  return sent;
}

describe("rate", () => {
  test("starts unlimited, halves when commits slow down, and otherwise grows by a tenth each second", () => {
    const rate = newRate();
    second(rate, 0, 1_000, false);
    expect(second(rate, 1_000, 1_200)).toBe(500 * MIB); // no limit
    expect(rate.bytesPerS).toBeNull();
    second(rate, 2_000, 4_000);
    expect(rate.bytesPerS).toBe(250 * MIB);
    expect(second(rate, 3_000, 2_000) / MIB).toBeWithin(240, 320); // between: as it is
    expect(rate.bytesPerS).toBe(250 * MIB);
    second(rate, 4_000, 1_400);
    expect(rate.bytesPerS).toBeCloseTo(275 * MIB);
  });

  test("never below the floor, so that a transfer ends", () => {
    const rate = newRate();
    second(rate, 0, 1_000, false);
    for (let n = 1; n < 20; n++) second(rate, n * 1_000, 1_000_000);
    expect(rate.bytesPerS).toBe(RATE_FLOOR);
    let sent = 0;
    for (let n = 20; n < 30; n++) sent += second(rate, n * 1_000, 1_000_000);
    expect(sent).toBeGreaterThan(9 * RATE_FLOOR);
    second(rate, 30_000, 1_000, false);
    expect(rate.bytesPerS).toBeNull();
  });

  test("never below twice the cluster's write rate, or the fixed floor if that is higher", () => {
    const rate = newRate();
    second(rate, 0, 1_000, false);
    for (let n = 1; n < 20; n++) second(rate, n * 1_000, 1_000_000, true, 60 * MIB);
    expect(rate.bytesPerS).toBe(120 * MIB);
    second(rate, 20_000, 2_000, true, 90 * MIB); // neither well nor ill: the floor alone moves it
    expect(rate.bytesPerS).toBe(180 * MIB);
    for (let n = 21; n < 30; n++) second(rate, n * 1_000, 1_000_000);
    expect(rate.bytesPerS).toBe(RATE_FLOOR);
  });

  test("sending keeps to the rate whatever the commits do, and every wait ends", async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(fc.option(fc.integer({ min: 1, max: 100_000 })), fc.boolean()), {
          maxLength: 40,
        }),
        (seconds) => {
          const rate = newRate();
          for (const [n, [p99Us, isStreaming]] of seconds.entries()) {
            const limit = rate.bytesPerS;
            const sent = second(rate, n * 1_000, p99Us, isStreaming);
            if (limit !== null) expect(sent).toBeLessThanOrEqual(limit * 1.25 + MIB);
            if (rate.bytesPerS !== null) {
              expect(rate.bytesPerS).toBeGreaterThanOrEqual(RATE_FLOOR);
              const wait = throttleDelayMs(rate, n * 1_000 + 1_000);
              expect(throttleDelayMs(structuredClone(rate), n * 1_000 + 1_000 + wait)).toBe(0);
            }
          }
        },
      ),
    );
  });
});
