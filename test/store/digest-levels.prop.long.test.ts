/**
 * The walk over two digest trees, as `store diff` makes it, against an oracle that knows no tree:
 * every row of both stores side by side. Rows below the nodes that are left must tell the same
 * differences, and few digests.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { differingRanges, type FillBlock } from "../../src/engine/store/diff.ts";
import {
  type DigestLevels,
  type DigestSource,
  differingNodes,
  digestLevelsOf,
  type NodeSet,
} from "../../src/engine/store/digest-levels.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { type KeyBounds, runToCompletion, scanStep } from "../../src/engine/store/steps.ts";
import { type ByteTree, emptyTree } from "../../src/engine/store/tree.ts";
import type { StoreSnapshot } from "../../src/engine/store/types.ts";
import { del, delRange, hexRows, put } from "../contract/store.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const SEED = 77;
const keyOf = (n: number): string => `k/${String(n).padStart(5, "0")}`;
const filled = (count: number): ByteTree =>
  applyBatch(
    emptyTree,
    Array.from({ length: count }, (_, n) => put(keyOf(n), `value ${n}`)),
    5,
  );
function side(
  snapshot: StoreSnapshot,
  { from, to }: KeyBounds = {},
): DigestSource & { readonly levels: DigestLevels; digestCount: number } {
  const levels = runToCompletion(digestLevelsOf(snapshot, { from, to }, SEED));
  const source = {
    levels,
    digestCount: 0,
    root: async () => count(levels.top()),
    below: async (nodes: NodeSet) => count(levels.below(nodes)),
  };
  const count = <S extends NodeSet>(set: S): S => {
    source.digestCount += set.nodes.length;
    return set;
  };
  return source;
}

type Rows = Iterable<readonly [key: Uint8Array, stored: Uint8Array]>;

/** The rows of some parts of a store. */
function* within(
  snapshot: StoreSnapshot,
  parts: Iterable<KeyBounds>,
  bounds: KeyBounds,
): Rows & Generator {
  for (const { from, to } of parts) yield* snapshot.stored(from ?? bounds.from, to ?? bounds.to);
}

/** Rows that only one side has: both forms of one that was changed. */
function differences(a: Rows, b: Rows): string[] {
  const [ofA, ofB] = [new Set(hexRows(a)), new Set(hexRows(b))];
  return [...ofA.symmetricDifference(ofB)].sort();
}

/** As two folders are compared: a block at a time. */
function inParts(a: StoreSnapshot, b: StoreSnapshot, bounds: KeyBounds): string[] {
  const fill =
    (snapshot: StoreSnapshot): FillBlock =>
    (block, from = bounds.from) =>
      scanStep(snapshot, block, { from, to: bounds.to }, () => {});
  let passed = 0;
  const parts = [...differingRanges(fill(a), fill(b), (rowCount) => (passed += rowCount))];
  expect(passed + [...within(a, parts, bounds)].length).toBe(
    [...a.stored(bounds.from, bounds.to)].length,
  );
  return differences(within(a, parts, bounds), within(b, parts, bounds));
}

async function compared(
  one: ByteTree,
  other: ByteTree,
  bounds: KeyBounds = {},
  nodesMax?: number,
): Promise<{ readonly found: string[]; readonly want: string[]; readonly digestCount: number }> {
  using a = treeSnapshot(one, "a");
  using b = treeSnapshot(other, "b");
  const [left, right] = [side(a, bounds), side(b, bounds)];
  const [ofA, ofB] = await differingNodes(left, right, nodesMax);
  const found = differences(
    within(a, left.levels.ranges(ofA), bounds),
    within(b, right.levels.ranges(ofB), bounds),
  );
  const want = differences(a.stored(bounds.from, bounds.to), b.stored(bounds.from, bounds.to));
  expect(inParts(a, b, bounds)).toEqual(want);
  return { found, want, digestCount: left.digestCount + right.digestCount };
}

const SIZE = 3_000;
const numberArb = fc.nat(SIZE + 50);
/** Changes of one byte of a value, or of nothing but the version that wrote it; rows of one side, ranges of one side, new ends. */
const changeArb: fc.Arbitrary<readonly [version: number, op: Op]> = fc.oneof(
  fc.tuple(
    fc.constant(5),
    numberArb.map((n) => put(keyOf(n), `valuE ${n}`)),
  ),
  fc.tuple(
    fc.constantFrom(4, 6),
    numberArb.map((n) => put(keyOf(n), `value ${n}`)),
  ),
  fc.tuple(
    fc.constant(7),
    numberArb.map((n) => put(`${keyOf(n)}/new`, "x")),
  ),
  fc.tuple(
    fc.constant(8),
    numberArb.map((n) => del(keyOf(n))),
  ),
  fc.tuple(
    fc.constant(8),
    fc
      .tuple(numberArb, fc.constantFrom(1, 20, 400))
      .map(([n, count]) => delRange(keyOf(n), keyOf(n + count))),
  ),
);
const changesArb = fc.oneof(
  fc.array(changeArb, { maxLength: 12 }),
  fc.array(changeArb, { maxLength: 320, size: "max" }),
);
const changed = (tree: ByteTree, changes: readonly (readonly [number, Op])[]): ByteTree =>
  changes.reduce((now, [version, op]) => applyBatch(now, [op], version), tree);

test("comparing two pruned trees finds every difference that comparing all rows does", async () => {
  const sizeArb = fc.constantFrom(0, 1, 40, SIZE);
  const boundArb = fc.option(
    numberArb.map((n) => utf8(keyOf(n))),
    { nil: undefined },
  );
  await fc.assert(
    fc.property(
      sizeArb,
      fc.option(sizeArb, { nil: null, freq: 4 }),
      changesArb,
      changesArb,
      boundArb,
      boundArb,
      async (size, otherSize, one, other, from, to) => {
        const bounds = {
          ...(from === undefined ? {} : { from }),
          ...(to === undefined ? {} : { to }),
        };
        const { found, want } = await compared(
          changed(filled(size), one),
          changed(filled(otherSize ?? size), other),
          bounds,
        );
        expect(found).toEqual(want);
      },
    ),
    { numRuns: 200 },
  );
});

test("equal stores cost a digest each, d differences about d paths, and a store beside an empty one no more than its root", async () => {
  const rows = filled(50_000);
  expect(await compared(rows, rows)).toEqual({ found: [], want: [], digestCount: 2 });
  expect((await compared(rows, emptyTree)).digestCount).toBe(1);
  const one = await compared(rows, applyBatch(rows, [put(keyOf(9_999), "value 9998")], 5));
  expect(one.found).toHaveLength(2);
  expect(one.digestCount).toBeLessThan(400);
  const ten = Array.from({ length: 10 }, (_, n) => put(keyOf(n * 4_999), "x"));
  expect((await compared(rows, applyBatch(rows, ten, 5))).digestCount).toBeLessThan(3_000);
});

test("stores that differ everywhere are compared by rows instead of by ever smaller digests", async () => {
  const one = filled(20_000);
  const all = Array.from({ length: 20_000 }, (_, n) => put(keyOf(n), "x"));
  const { found, digestCount } = await compared(one, applyBatch(one, all, 6), {}, 64);
  expect(found).toHaveLength(40_000);
  expect(digestCount).toBeLessThan(500);
});
