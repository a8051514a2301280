/** The size of a resync's copies, over a model of a link with four copies in flight. */
import { expect, test } from "bun:test";
import { CopySize } from "../../src/engine/volume/owner/copy-size.ts";
import { batchesOf } from "../../src/engine/volume/owner/spans.ts";
import { BLOCK_BYTES, DATA_BLOCKS_MAX } from "../../src/engine/wire/volume-messages.ts";

/** The longest time that a message waits behind copies, and the rate that they reach. */
function over(bytesPerSecond: number, roundTripMs: number) {
  const size = new CopySize(125);
  const flying: { blocks: number; sentMs: number; answeredMs: number }[] = [];
  let nowMs = 0;
  let freeMs = 0;
  let waitMs = 0;
  let bytes = 0;
  for (let copies = 0; copies < 1_000; copies++) {
    const { blocks } = size;
    freeMs = Math.max(freeMs, nowMs) + (1_000 * blocks * BLOCK_BYTES) / bytesPerSecond;
    waitMs = Math.max(waitMs, freeMs - nowMs);
    flying.push({ blocks, sentMs: nowMs, answeredMs: freeMs + roundTripMs });
    if (flying.length < 4) continue;
    const first = flying.shift()!;
    nowMs = first.answeredMs;
    bytes += first.blocks * BLOCK_BYTES;
    size.answered(first.blocks, nowMs - first.sentMs);
  }
  return { waitMs, share: (1_000 * bytes) / nowMs / bytesPerSecond, blocks: size.blocks };
}

test.each([0.5e6, 1e6, 10e6])(
  "copies fill a link of %d bytes a second, and delay a write by less than 300 ms",
  (rate) => {
    const { waitMs, share } = over(rate, 40);
    expect(waitMs).toBeLessThan(300);
    expect(share).toBeGreaterThan(0.9);
  },
);

test.each([1, 300])(
  "copies reach their full size on a fast link with a round trip of %d ms",
  (ms) => {
    expect(over(100e6, ms).blocks).toBe(DATA_BLOCKS_MAX);
  },
);

test("each batch has the size that was allowed when it began", () => {
  const sizes = [2, 4, 9];
  const ranges = [
    { first: 0, count: 3 },
    { first: 10, count: 4 },
  ];
  expect([...batchesOf(ranges, () => sizes.shift()!)]).toEqual([
    [{ first: 0, count: 2 }],
    [
      { first: 2, count: 1 },
      { first: 10, count: 3 },
    ],
    [{ first: 13, count: 1 }],
  ]);
});
