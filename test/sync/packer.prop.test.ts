/**
 * The packer: whatever the store, chunks tile the key space, keep their limits and give back every
 * row.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { equalBytes } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { BATCH_HEADER_BYTES, copiedOps, encodeBatch } from "../../src/engine/store/batch.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { type ByteTree, emptyTree, treeCount, treeIterate } from "../../src/engine/store/tree.ts";
import { countRows, packChunk } from "../../src/engine/sync/packer.ts";
import { advanceScan, newScan } from "../../src/engine/sync/scan.ts";
import type { DigestScan, StepContext, SyncConfig } from "../../src/engine/sync/state.ts";
import { copied, put } from "../contract/store.ts";

const CRC_BYTES = 4;
const keyArb = fc.oneof(
  fc.uint8Array({ minLength: 1, maxLength: 3 }),
  fc.constantFrom(Uint8Array.of(0), Uint8Array.of(0xff), new Uint8Array(1_024).fill(0xff)),
);
const rowArb = fc.record({
  key: keyArb,
  value: fc.uint8Array({ maxLength: 300 }),
  version: fc.maxSafeNat(),
});
const storeArb = fc
  .array(rowArb, { maxLength: 60, size: "max" })
  .map((rows) =>
    rows.reduce(
      (tree: ByteTree, { key, value, version }) => applyBatch(tree, [put(key, value)], version),
      emptyTree,
    ),
  );

test("chunks are contiguous, and hold the store's rows with their versions", async () => {
  await fc.assert(
    fc.property(
      storeArb,
      fc.integer({ min: 1, max: 9 }),
      fc.integer({ min: 1, max: 900 }),
      (tree, chunkKeys, chunkBytes) => {
        using view = treeSnapshot(tree, "memory");
        let copy: ByteTree = emptyTree;
        let lo: Uint8Array | null = new Uint8Array(0);
        let seen = 0;
        for (let chunks = 0; lo !== null; chunks++) {
          expect(chunks).toBeLessThanOrEqual(treeCount(tree));
          const { batch, hi, keyCount } = packChunk(
            view,
            lo,
            { chunkKeys, chunkBytes },
            () => seen++,
          );
          expect(countRows(batch, lo, hi)).toBe(keyCount);
          expect(keyCount).toBeLessThanOrEqual(chunkKeys);
          if (keyCount > 1)
            expect(batch.length - BATCH_HEADER_BYTES - CRC_BYTES).toBeLessThanOrEqual(chunkBytes);
          if (hi !== null) expect(keyCount).toBeGreaterThan(0);
          copy = applyBatch(copy, copiedOps([batch]), 0);
          lo = hi;
        }
        expect(seen).toBe(treeCount(tree));
        const [a, b] = [[...treeIterate(tree)], [...treeIterate(copy)]];
        expect(b.length).toBe(a.length);
        for (const [at, [key, stored]] of a.entries())
          expect(equalBytes(key, b[at]![0]) && equalBytes(stored, b[at]![1])).toBe(true);
      },
    ),
    { numRuns: 200 },
  );
});

test("a chunk that does not match its key range is refused", () => {
  const rows = (...keys: string[]): Uint8Array =>
    copied(...keys.map((key) => [key, "1", 1] as const))[0] as Uint8Array;
  const [b, d] = [new TextEncoder().encode("b"), new TextEncoder().encode("d")];
  for (const wrong of [rows("a"), rows("d"), rows("c", "b"), rows("c", "c"), rows("b", "d")])
    expect(() => countRows(wrong, b, d)).toThrow("outside its chunk");
  const [whole] = [rows("b", "c")];
  expect(countRows(whole, b, d)).toBe(2);
  expect(countRows(rows("z"), b, null)).toBe(1);
  expect(() => countRows(encodeBatch([put("c", "a row that was not copied")], null), b, d)).toThrow(
    "operation 1 among copied rows",
  );
  expect(() => countRows(encodeBatch([], new Uint8Array(32)), b, d)).toThrow("follow no batch");
  for (let at = 0; at < whole.length; at++)
    expect(() => countRows(whole.with(at, (whole[at] as number) ^ 1), b, d)).toThrow(EngineError);
});

test("a walk that finds fewer rows than the store counts reports a damaged page", () => {
  const view = treeSnapshot(applyBatch(emptyTree, [put("a", "1"), put("b", "1")], 1), "memory");
  const turnOn = (rowCount: number): StepContext =>
    ({
      deps: {
        views: { read: () => Object.assign(Object.create(view), { rowCount: () => rowCount }) },
      },
    }) as unknown as StepContext;
  const scan = (): DigestScan => newScan({ cluster: new Uint8Array(8) } as SyncConfig, 1, 1);
  expect(advanceScan(turnOn(2), scan())).toBe(true);
  expect(() => advanceScan(turnOn(3), scan())).toThrow("2 of 3 rows are found");
});
