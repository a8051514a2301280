/**
 * The digest tree against an oracle that knows only the definition: sort, cut into runs, hash, cut
 * into groups. Histories and deletions; a planted mistake is seen. Comparing two trees:
 * `digest-levels.prop.test.ts`.
 */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { concatBytes, utf8 } from "../../src/engine/base/bytes.ts";
import type { Op } from "../../src/engine/base/effects.ts";
import { type DigestNode, DigestTree, digestTreeOf } from "../../src/engine/store/digest.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { type ByteTree, emptyTree, treeGet, treeIterate } from "../../src/engine/store/tree.ts";
import { del, delRange, put } from "../contract/store.ts";

const SEED = 7;
type Part = { readonly key: Uint8Array; readonly bytes: Uint8Array };

const hash16 = (bytes: Uint8Array): Uint8Array =>
  new Uint8Array(Bun.SHA256.hash(bytes).buffer).slice(0, 16);
const zeroes = (key: Uint8Array): number =>
  Math.min(
    8,
    Math.floor(
      (/0*$/.exec(Bun.hash.xxHash3(key, BigInt(SEED)).toString(2).padStart(64, "0").slice(32))?.[0]
        .length ?? 0) / 4,
    ),
  );

/** Level by level, each from the whole list below it. */
function oracle(tree: ByteTree): string {
  let level = 0;
  let parts: Part[] = [...treeIterate(tree)].map(([key, stored]) => ({
    key,
    bytes: concatBytes(
      Uint8Array.of(key.length >> 8, key.length & 255),
      key,
      stored.subarray(1, 17),
    ),
  }));
  if (parts.length === 0) return hash16(Uint8Array.of(0)).toHex();
  for (;;) {
    const groups: Part[][] = [[]];
    for (const part of parts) {
      groups.at(-1)?.push(part);
      if (zeroes(part.key) >= level + 1) groups.push([]);
    }
    parts = groups
      .filter((group) => group.length > 0)
      .map((group) => ({
        key: group.at(-1)?.key as Uint8Array,
        bytes: hash16(concatBytes(Uint8Array.of(level), ...group.map(({ bytes }) => bytes))),
      }));
    const isRoot = parts.length === 1 && parts.every(({ key }) => zeroes(key) < level + 2);
    if (isRoot) return (parts[0] as Part).bytes.toHex();
    level++;
  }
}

const keyOf = (n: number): Uint8Array => utf8(`k/${n}`);
const opArb = (keys: number): fc.Arbitrary<Op> =>
  fc.oneof(
    {
      weight: 6,
      arbitrary: fc
        .tuple(fc.nat(keys), fc.nat(3))
        .map(([n, value]) => put(keyOf(n), String(value))),
    },
    { weight: 3, arbitrary: fc.nat(keys).map((n) => del(keyOf(n))) },
    {
      weight: 1,
      arbitrary: fc.tuple(fc.nat(keys), fc.nat(keys)).map(([a, b]) => delRange(keyOf(a), keyOf(b))),
    },
  );
const batchesArb = (keys: number) =>
  fc.array(fc.array(opArb(keys), { maxLength: 40, size: "max" }), { maxLength: 8, size: "max" });
const filled = (count: number): ByteTree =>
  applyBatch(
    emptyTree,
    Array.from({ length: count }, (_, n) => put(keyOf(n), "0")),
    1,
  );

describe("digest tree", () => {
  test("matches its definition at any point of any history", async () => {
    await fc.assert(
      fc.property(
        batchesArb(600),
        fc.constantFrom(0, 40, 600),
        fc.array(fc.boolean(), { minLength: 8, maxLength: 8 }),
        (batches, start, asks) => {
          let rows = filled(start);
          const kept = new DigestTree(SEED);
          for (const [at, batch] of batches.entries()) {
            rows = applyBatch(rows, batch, at + 2);
            kept.touch(batch);
            if (asks[at] !== true) continue;
            using snap = treeSnapshot(rows, "memory");
            expect(kept.tree(snap).digest.toHex()).toBe(oracle(rows));
          }
          using snap = treeSnapshot(rows, "memory");
          expect(shape(kept.tree(snap))).toEqual(shape(digestTreeOf(snap, SEED)));
        },
      ),
      { numRuns: 150 },
    );
  });

  test("equal rows give equal trees whatever their history", async () => {
    await fc.assert(
      fc.property(batchesArb(300), (batches) => {
        const rows = batches.reduce(
          (tree: ByteTree, batch) => applyBatch(tree, batch, 9),
          emptyTree,
        );
        const again = [...treeIterate(rows)]
          .toReversed()
          .map(([key]) => put(key, treeGet(rows, key)?.slice(17) as Uint8Array));
        using one = treeSnapshot(rows, "memory");
        using other = treeSnapshot(applyBatch(emptyTree, again, 9), "memory");
        expect(digestTreeOf(one, SEED).digest).toEqual(digestTreeOf(other, SEED).digest);
      }),
    );
  });

  test("a commit costs the paths of its keys, not the store", () => {
    let rows = filled(20_000);
    const kept = new DigestTree(SEED);
    {
      using snap = treeSnapshot(rows, "memory");
      kept.tree(snap);
    }
    const batch = [put(keyOf(77), "new"), del(keyOf(15_000))];
    rows = applyBatch(rows, batch, 2);
    kept.touch(batch);
    using snap = treeSnapshot(rows, "memory");
    let rowsRead = 0;
    const counting = {
      ...bound(snap),
      peekStored: (...range: Parameters<typeof snap.peekStored>) =>
        count(snap.peekStored(...range), () => rowsRead++),
    };
    expect(kept.tree(counting).digest.toHex()).toBe(oracle(rows));
    expect(rowsRead).toBeGreaterThan(0);
    expect(rowsRead).toBeLessThan(400);
  });

  test("a kept tree follows a deletion", () => {
    let rows = filled(100);
    const kept = new DigestTree(SEED);
    using before = treeSnapshot(rows, "memory");
    kept.tree(before);
    rows = applyBatch(rows, [del(keyOf(50))], 2);
    kept.touch([del(keyOf(50))]);
    using after = treeSnapshot(rows, "memory");
    expect(kept.tree(after).digest.toHex()).toBe(oracle(rows));
  });
});

const shape = (node: DigestNode): unknown => [
  node.level,
  node.end?.toHex(),
  node.rowCount,
  node.digest.toHex(),
  node.children.map(shape),
];

function bound(snap: ReturnType<typeof treeSnapshot>): ReturnType<typeof treeSnapshot> {
  return {
    get: (key) => snap.get(key),
    peek: (key) => snap.peek(key),
    found: (from, to) => snap.found(from, to),
    row: (key) => snap.row(key),
    wroteAt: (key) => snap.wroteAt(key),
    iterate: (...range) => snap.iterate(...range),
    stored: (...range) => snap.stored(...range),
    name: snap.name,
    rowCount: () => snap.rowCount(),
    peekStored: (...range) => snap.peekStored(...range),
    fill: (...how) => snap.fill(...how),
    keys: (from, to) => snap.keys(from, to),
    checkedKeys: () => snap.checkedKeys(),
    [Symbol.dispose]: () => {},
  };
}

function* count<T>(rows: Iterable<T>, tick: () => void): Generator<T> {
  for (const row of rows) {
    tick();
    yield row;
  }
}
