/** How much of a volume block status and comparisons look at. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { firstExtent } from "../../src/engine/volume/nbd/first-extent.ts";
import { coverWithSpans } from "../../src/engine/volume/owner/spans.ts";
import type { BlockRange, Extent } from "../../src/engine/volume/runs.ts";
import { DATA, HOLE } from "../../src/engine/wire/volume-messages.ts";

const blocksOf = (ranges: readonly BlockRange[]): number[] =>
  ranges.flatMap(({ first, count }) => Array.from({ length: count }, (_, at) => first + at));

test("the first extent is found by looking at a bounded multiple of its length", () => {
  for (const dataBlocks of [1, 255, 256, 257, 4_352, 100_000, 1_000_000]) {
    const results: (readonly Extent[] | null)[] = [];
    let looked = 0;
    const extents = ({ first, count }: BlockRange, done: (found: Extent[]) => void): void => {
      const data = Math.max(0, Math.min(count, dataBlocks - first));
      looked += count;
      done(
        [
          { kind: DATA, count: data },
          { kind: HOLE, count: count - data },
        ].filter((extent) => extent.count > 0),
      );
    };
    firstExtent({ extents }, { first: 0, count: 1_000_000 }, (found) => results.push(found));
    expect(results).toEqual([[{ kind: DATA, count: dataBlocks }]]);
    expect(looked).toBeLessThanOrEqual(256 + 16 * dataBlocks);
  }
});

test("spans cover each block of overlapping ranges once, and no long gap", async () => {
  const range = fc.record({ first: fc.nat(5_000), count: fc.nat(700) });
  await fc.assert(
    fc.property(fc.array(range), (ranges) => {
      const spans = coverWithSpans(ranges, 500);
      expect(blocksOf(spans.flatMap(({ parts }) => parts))).toEqual(
        [...new Set(blocksOf(ranges))].sort((a, b) => a - b),
      );
      for (const { first, count, parts } of spans) {
        const blocks = blocksOf(parts);
        expect([blocks[0], blocks.at(-1)]).toEqual([first, first + count - 1]);
        expect(count).toBeLessThanOrEqual(Math.min(500, blocks.length + 256 * (parts.length - 1)));
      }
    }),
  );
});
