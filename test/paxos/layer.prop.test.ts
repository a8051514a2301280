/**
 * What waits for the store, put there at once, is what its versions would have made of it one after
 * the other.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { toHex, utf8 } from "../../src/engine/base/bytes.ts";
import type { Op, WriteBatch } from "../../src/engine/base/effects.ts";
import {
  addToOverlay,
  emptyOverlay,
  mergeOverlay,
  overlayOps,
  overlayRowAt,
  type RowOverlay,
} from "../../src/engine/paxos/services/overlay.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { type ByteTree, emptyTree, treeIterate } from "../../src/engine/store/tree.ts";

const names = ["a", "b", "c"].map((name) => replicatedKeys.kv(utf8(name)));
const numbered = (n: number): Uint8Array => replicatedKeys.history("kv", n);
const key = fc.oneof(fc.constantFrom(...names), fc.integer({ min: 1, max: 12 }).map(numbered));
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      op: fc.constant("put" as const),
      key,
      value: fc.uint8Array({ maxLength: 3 }),
    }),
  },
  fc.record({ op: fc.constant("del" as const), key }),
  fc
    .tuple(fc.integer({ min: 1, max: 12 }), fc.integer({ min: 0, max: 5 }))
    .map(
      ([from, count]): Op => ({ op: "delRange", key: numbered(from), end: numbered(from + count) }),
    ),
);
const versions = fc.array(fc.array(op, { maxLength: 6 }), { maxLength: 12, size: "max" });

const one = (tree: ByteTree, batch: WriteBatch, version: number): ByteTree =>
  applyBatch(tree, batch, version);
const rowsOf = (tree: ByteTree): string[] =>
  [...treeIterate(tree)].map(([name, stored]) => `${toHex(name)}=${toHex(stored)}`);

/** The oracle: each version in a commit of its own. */
const inTurn = (base: ByteTree, batches: readonly WriteBatch[], first: number): ByteTree =>
  batches.reduce((tree, batch, at) => one(tree, batch, first + at), base);
function merged(batches: readonly WriteBatch[], first: number): RowOverlay {
  const layer = emptyOverlay();
  for (const [at, batch] of batches.entries()) addToOverlay(layer, first + at, batch);
  return layer;
}

test("committing a layer equals committing its versions in turn, also for stacked layers", async () => {
  await fc.assert(
    fc.property(versions, versions, versions, (before, older, newer) => {
      const base = inTurn(emptyTree, before, 1);
      const layer = merged(older, 100);
      expect(rowsOf(one(base, overlayOps(layer), 0))).toEqual(rowsOf(inTurn(base, older, 100)));
      mergeOverlay(layer, merged(newer, 200));
      expect(rowsOf(one(base, overlayOps(layer), 0))).toEqual(
        rowsOf(inTurn(inTurn(base, older, 100), newer, 200)),
      );
    }),
    { numRuns: 400 },
  );
});

test("a row looked up through a layer is the row that will be stored", async () => {
  await fc.assert(
    fc.property(versions, versions, key, (before, since, asked) => {
      const base = inTurn(emptyTree, before, 1);
      const layer = merged(since, 100);
      const laid = overlayRowAt(layer, asked, toHex(asked));
      const stored = treeSnapshot(inTurn(base, since, 100), "after", () => {}).row(asked);
      const below = treeSnapshot(base, "before", () => {}).row(asked);
      const seen =
        laid === undefined
          ? below
          : laid.op === "del"
            ? undefined
            : { value: laid.value, wroteAt: laid.wroteAt };
      expect(seen).toEqual(stored);
    }),
    { numRuns: 400 },
  );
});
