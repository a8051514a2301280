/** What a store leaves free on a disk that is nearly full. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { marginBytesOf } from "../../src/engine/node/store/free-space.ts";

const MIB = 1_024 * 1_024;
const marginMib = (fileMib: number, freeShare: number): number =>
  marginBytesOf({
    freeBytes: fileMib * MIB * freeShare,
    liveBytes: fileMib * MIB * (1 - freeShare),
    pageBytes: 4_096,
  }) / MIB;

test("scattered free pages never let a file grow to the floor, and an emptied file may use it", async () => {
  const property = fc.property(
    fc.integer({ min: 64, max: 1_000_000 }),
    fc.nat(100),
    (fileMib, percent) => {
      const margin = marginMib(fileMib, percent / 100);
      if (percent === 0) expect(margin).toBe(16);
      if (percent <= 10) expect(margin).toBeGreaterThan(10);
      if (percent > 25) expect(margin).toBe(3);
      expect(margin).toBeGreaterThanOrEqual(marginMib(fileMib, Math.min(1, percent / 100 + 0.01)));
    },
  );
  await fc.assert(property, {
    examples: [
      [130, 10],
      [130, 0],
    ],
  });
});
