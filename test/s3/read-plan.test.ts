/** A read over many parts leaves most of its spans to the lane. */
import { expect, test } from "bun:test";
import { chunkSpans } from "../../src/engine/s3/chunks/transfer/reader.ts";
import { PartList } from "../../src/engine/s3/metadata/manifest.ts";
import { allSpansOf, isSmallRead, planRead } from "../../src/engine/s3/protocol/plans.ts";

const parts = PartList.of(
  Array.from({ length: 200 }, (_, at) => ({
    number: at + 1,
    size: 10 + (at % 7),
    etag: "e",
    checksum: null,
    chunk: `${at}`.padStart(32, "0"),
  })),
);

test("a plan has at most 64 spans, and gives all those of its range in another thread", () => {
  const edges = [0, 1, 63, 64, 65, 128, 199].map((index) => parts.startOf(index));
  const places = [...edges, ...edges.map((edge) => edge + 1), parts.size];
  for (const from of places)
    for (const to of places.filter((place) => place > from)) {
      const plan = planRead(parts, from, to, null);
      const all = chunkSpans(parts, from, to);
      expect(plan.spans).toEqual(all.slice(0, 64));
      expect(allSpansOf(structuredClone(plan))).toEqual(all);
      expect(isSmallRead(plan)).toBe(all.length <= 64);
    }
});
