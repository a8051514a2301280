/**
 * `desc([currentsize, …positions])[k]` against an oracle that only counts: all k, 0 to 4
 * secondaries.
 */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  evaluateQuorum,
  nextSignableSize,
  type QuorumSizes,
  quorumShortfall,
} from "../../../src/cmd/merge/quorum.ts";
import { signableSize } from "../../../src/engine/log/merge/publish/choose.ts";

const SECONDARIES_MAX = 4;

/** Largest size up to the first that `k` of the copies reach; null where there are fewer copies than that. */
function counted(upTo: number, copies: readonly number[], k: number): number | null {
  if (k > copies.length) return null;
  for (let size = upTo; ; size--)
    if (copies.filter((copy) => copy >= size).length >= k) return size;
}

const cluster = fc
  .record({
    currentSize: fc.nat(40),
    shares: fc.array(fc.double({ min: 0, max: 1, noNaN: true }), { maxLength: SECONDARIES_MAX }),
  })
  .map(
    ({ currentSize, shares }): QuorumSizes => ({
      currentSize,
      positions: shares.map((share, at) => ({
        secondary: `s${at + 1}`,
        size: Math.floor(share * currentSize),
      })),
    }),
  );
const eachK = (check: (sizes: QuorumSizes, k: number) => void): Promise<void> =>
  fc.assert(
    fc.property(cluster, (sizes) => {
      for (let k = 0; k <= SECONDARIES_MAX + 1; k++) check(sizes, k);
    }),
    { numRuns: 500 },
  );
const sizesOf = ({ positions }: QuorumSizes): number[] => positions.map(({ size }) => size);

describe("quorum", () => {
  test("the signable size is the largest that k secondaries have verified, and none with fewer than k", async () => {
    await eachK((sizes, k) =>
      expect(signableSize(sizes.currentSize, sizesOf(sizes), k)).toBe(
        counted(sizes.currentSize, sizesOf(sizes), k),
      ),
    );
  });

  test("the stricter reading needs one more copy, and never gives a larger size", async () => {
    await eachK((sizes, k) => {
      const { size, otherReading } = evaluateQuorum(sizes, k);
      expect(otherReading).toBe(counted(Math.max(0, ...sizesOf(sizes)), sizesOf(sizes), k + 1));
      if (otherReading !== null) expect(otherReading).toBeLessThanOrEqual(size as number);
    });
  });

  test("at least k counted secondaries have verified the size, unless there is nothing to sign", async () => {
    await eachK((sizes, k) => {
      const { size, counted: names } = evaluateQuorum(sizes, k);
      for (const name of names)
        expect(
          sizes.positions.find(({ secondary }) => secondary === name)?.size,
        ).toBeGreaterThanOrEqual(size as number);
      if (size !== null && size > 0) expect(names.length).toBeGreaterThanOrEqual(k);
    });
  });

  test("the size can be signed once all awaited secondaries have caught up, and not with one fewer", async () => {
    await eachK((sizes, k) => {
      const signable = signableSize(sizes.currentSize, sizesOf(sizes), k);
      for (let wanted = 0; wanted <= sizes.currentSize; wanted++) {
        const wait = quorumShortfall(sizes, k, wanted);
        if (signable === null || signable >= wanted) {
          expect(wait).toBeNull();
          continue;
        }
        if (wait === null) throw new Error(`${wanted} cannot be signed, and nobody is waited for`);
        const after = (count: number): number | null => {
          const done = new Map(
            wait.behind.slice(0, count).map(({ secondary, toGo }) => [secondary, toGo]),
          );
          const moved = sizes.positions.map(
            ({ secondary, size }) => size + (done.get(secondary) ?? 0),
          );
          return signableSize(sizes.currentSize, moved, k);
        };
        expect(after(wait.missingCount)).toBeGreaterThanOrEqual(wanted);
        expect(after(wait.missingCount - 1)).toBeLessThan(wanted);
      }
    });
  });

  test("the next size is the smallest above the signable one, and null only if everything can be signed", async () => {
    await eachK((sizes, k) => {
      const signable = signableSize(sizes.currentSize, sizesOf(sizes), k) ?? 0;
      const next = nextSignableSize(sizes, signable);
      expect(next === null).toBe(signable === sizes.currentSize);
      if (next !== null)
        for (const size of [sizes.currentSize, ...sizesOf(sizes)])
          expect(size <= signable || size >= next).toBeTrue();
    });
  });
});
