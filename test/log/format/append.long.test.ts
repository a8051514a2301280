import { expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  decodeEdge,
  encodeEdge,
  growTreeOps,
  putEntriesOps,
  putLeafHashOps,
  truncateLogOps,
} from "../../../src/engine/log/format/append.ts";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { EMPTY_EDGE, extendEdge, leafHashes } from "../../../src/engine/log/format/merkle.ts";
import { LogReader } from "../../../src/engine/log/format/reader.ts";
import { keyOwner, logKeys } from "../../../src/engine/store/keys.ts";
import { VALUE_BYTES_MAX } from "../../../src/engine/store/limits.ts";
import { codeOf } from "../../thrown.ts";
import { cutTo, entriesOf, growOps, growTo, LOG, storedEdge } from "./grow.ts";
import { MapSnapshot } from "./map-snapshot.ts";

const sizes = fc.oneof(fc.nat(800), fc.constantFrom(0, 1, 255, 256, 257, 511, 512, 513, 768));
const batches = fc.array(fc.oneof(fc.nat(300), fc.constantFrom(1, 255, 256, 257)), {
  maxLength: 6,
});
const grown = (size: number, split: readonly number[] = []): MapSnapshot => {
  const snap = new MapSnapshot();
  growTo(snap, size, split);
  return snap;
};

test("rows of a log of 600 entries", () => {
  const snap = grown(600);
  const count = new Map<string, number>();
  for (const name of snap.rows.keys()) {
    const { what } = keyOwner(
      "log",
      Uint8Array.from(name, (char) => char.charCodeAt(0)),
    );
    count.set(what, (count.get(what) ?? 0) + 1);
  }
  expect(Object.fromEntries(count)).toEqual({
    order: 3,
    bundle: 2,
    "tail entry": 600 - 512,
    tile: 1,
    edge: 1,
  });
  expect(snap.get("log", logKeys.order(LOG, 2))?.length).toBe(88 * 32);
  expect(snap.get("log", logKeys.tile(LOG, 1, 0))?.length).toBe(2 * 32);
});

test("a batch that covers whole bundles writes no single rows", () => {
  const ops = growOps(new MapSnapshot(), entriesOf(0, 1_024));
  expect(
    ops.filter((op) => op.op === "put" && keyOwner("log", op.key).what === "tail entry"),
  ).toEqual([]);
  expect(ops.length).toBe(4 + 4 + 1 + 1);
});

test("property: any split into batches leaves the same rows as one batch", async () => {
  await fc.assert(
    fc.property(sizes, batches, (size, split) => {
      expect(grown(size, split).dump()).toEqual(grown(size).dump());
    }),
    { numRuns: 60 },
  );
});

test("a third tile level is filled correctly by 65,536 + 300 entries in uneven batches", () => {
  const snap = grown(65_836, [1, 300, 40_000, 255]);
  const reader = new LogReader(snap, LOG);
  expect(reader.tile(1, 0, 256).length).toBe(256 * 32);
  expect(reader.tile(1, 1, 1)).toEqual(reader.nodeAt(8, 256));
  expect(reader.tile(2, 0, 1)).toEqual(reader.nodeAt(16, 0));
  expect(codeOf(() => reader.tile(2, 0, 2))).toBe("LOG_RANGE");
  expect(reader.edgeAt(65_836)).toEqual(extendEdge(EMPTY_EDGE, reader.orderHashes(0, 65_836)));
});

test("property: truncating and then appending equals never having had the end", async () => {
  await fc.assert(
    fc.property(sizes, sizes, sizes, batches, (a, b, c, split) => {
      const [kept, first] = [Math.min(a, b), Math.max(a, b)];
      const snap = grown(first, split);
      cutTo(snap, kept);
      expect(snap.dump()).toEqual(grown(kept).dump());
      growTo(snap, Math.max(kept, c), split);
      expect(snap.dump()).toEqual(grown(Math.max(kept, c)).dump());
    }),
    { numRuns: 60 },
  );
});

test("property: cut and append of other entries in one batch, each from the snapshot before it", async () => {
  await fc.assert(
    fc.property(sizes, sizes, fc.nat(600), (a, b, count) => {
      const [kept, first] = [Math.min(a, b), Math.max(a, b)];
      const other = entriesOf(10_000, 10_000 + count);
      const bundle = encodeBundle(other);
      const snap = grown(first);
      const edge = kept === 0 ? EMPTY_EDGE : new LogReader(snap, LOG).edgeAt(kept);
      const tiles = growTreeOps(snap, LOG, edge, leafHashes(bundle));
      snap.apply([
        ...truncateLogOps(snap, LOG, kept, first),
        ...putLeafHashOps(snap, LOG, kept, leafHashes(bundle)),
        ...putEntriesOps(snap, LOG, kept, bundle),
        ...tiles.ops,
        { op: "put", key: logKeys.edge(LOG), value: encodeEdge(tiles.edge) },
      ]);
      const want = grown(kept);
      want.apply(growOps(want, other));
      expect(snap.dump()).toEqual(want.dump());
    }),
    { numRuns: 60 },
  );
});

test("a copy whose entries and tiles end before its order can be truncated", () => {
  const snap = grown(300);
  const hashes = leafHashes(encodeBundle(entriesOf(300, 900)));
  snap.apply(putLeafHashOps(snap, LOG, 300, hashes));
  snap.apply(truncateLogOps(snap, LOG, 300, 900));
  expect(snap.dump()).toEqual(grown(300).dump());
});

test("a bundle longer than the largest value is stored in parts, and truncation removes all of them", () => {
  const huge = Array.from({ length: 257 }, (_, i) => new Uint8Array(65_535).fill(i));
  const snap = new MapSnapshot();
  snap.apply(growOps(snap, huge.slice(0, 100)));
  snap.apply(growOps(snap, huge.slice(100)));
  for (const value of snap.rows.values()) expect(value.length).toBeLessThanOrEqual(VALUE_BYTES_MAX);
  expect(new LogReader(snap, LOG).entryBundle(0, 256)).toEqual(encodeBundle(huge.slice(0, 256)));
  cutTo(snap, 1);
  const want = new MapSnapshot();
  want.apply(growOps(want, huge.slice(0, 1)));
  expect(snap.dump()).toEqual(want.dump());
});

test("any range is read from a bundle's rows, wherever in a record the first row ends", () => {
  // With 64 entries of 65,534 bytes, the first row ends just before a record.
  for (const shorter of [0, 1, 2, 3]) {
    const lengthOf = (at: number): number =>
      at < 64 ? 65_534 - (at === 0 ? shorter : 0) : 300 + at;
    const entries = Array.from({ length: 256 }, (_, at) => new Uint8Array(lengthOf(at)).fill(at));
    const snap = new MapSnapshot();
    snap.apply(growOps(snap, entries));
    for (const [from, to, bytesMax, end] of [
      [0, 256, Number.POSITIVE_INFINITY, 256],
      [63, 66, 100_000, 66],
      [64, 65, 1, 65],
      [65, 256, 1_000, 67],
      [1, 256, 200_000, 4],
    ] as const) {
      const read = new LogReader(snap, LOG).entries(from, to, bytesMax);
      expect([
        read.to,
        Buffer.compare(read.bundle, encodeBundle(entries.slice(from, end))),
      ]).toEqual([end, 0]);
    }
    snap.apply([{ op: "del", key: Uint8Array.of(...logKeys.bundle(LOG, 0), 1) }]);
    expect(codeOf(() => new LogReader(snap, LOG).entries(0, 1, 1))).toBe("STORE_CORRUPT");
  }
});

test("appending beyond the end is refused", () => {
  const snap = grown(10);
  const hashes = leafHashes(encodeBundle(entriesOf(0, 300)));
  expect(codeOf(() => putLeafHashOps(snap, LOG, 20, hashes))).toBe("LOG_RANGE");
  expect(codeOf(() => putEntriesOps(snap, LOG, 20, encodeBundle(entriesOf(0, 300))))).toBe(
    "LOG_RANGE",
  );
});

test("property: the edge row round-trips, and one with a damaged root or node is rejected", async () => {
  await fc.assert(
    fc.property(sizes, fc.nat(), fc.nat(254), (size, at, flip) => {
      const edge = storedEdge(grown(size));
      const raw = encodeEdge(edge);
      expect(decodeEdge(raw)).toEqual(edge);
      const damaged = raw.slice();
      const place = 8 + (at % (raw.length - 8)); // a wrong size with as many set bits is for the store's checksum to find
      damaged[place] = (damaged[place] as number) ^ (flip + 1);
      expect(codeOf(() => decodeEdge(damaged))).toBe("STORE_CORRUPT");
      expect(codeOf(() => decodeEdge(raw.subarray(0, at % raw.length)))).toBe("STORE_CORRUPT");
    }),
    { numRuns: 50 },
  );
});
