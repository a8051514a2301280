/** The digest of a store, and what a key is. */
import { expect, test } from "bun:test";
import { concatBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { digestSnapshot } from "../../src/engine/store/diff.ts";
import { keyOwner, replicatedKeys } from "../../src/engine/store/keys.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { emptyTree, treeGet, treePut } from "../../src/engine/store/tree.ts";
import type { StoreSnapshot } from "../../src/engine/store/types.ts";
import { del, put } from "../contract/store.ts";

test("a Paxos row's kind follows from its key, and only a number is a version", () => {
  const { version, first, last, proposer } = replicatedKeys;
  const found = [version(7), version(Number.MAX_SAFE_INTEGER), first(), last(), proposer()].map(
    (key) => keyOwner("replicated", key),
  );
  expect(found).toEqual(
    ["version", "version", "first", "last", "proposer"].map((what) => ({ owner: "paxos", what })),
  );
});

test("the digest is SHA-256 over length, key, version and checksum of each row", () => {
  const tree = applyBatch(
    applyBatch(emptyTree, [put("a", "1"), put("long key", new Uint8Array(5_000))], 258),
    [put("b", ""), del("a")],
    2 ** 40 + 5,
  );
  using snap = treeSnapshot(tree, "memory");
  const part = (key: string, wroteAt: string): Uint8Array =>
    concatBytes(
      Uint8Array.of(0, key.length),
      utf8(key),
      Uint8Array.fromHex(wroteAt),
      (treeGet(tree, utf8(key)) as Uint8Array).subarray(1, 9),
    );
  const rows = concatBytes(part("b", "0000010000000005"), part("long key", "0000000000000102"));
  expect(digestSnapshot(snap)).toEqual(new Uint8Array(Bun.SHA256.hash(rows).buffer));
});

test("the digest of many rows does not depend on how they were written", () => {
  const rows = Array.from({ length: 5_000 }, (_, n) => put(`key/${n * 7}`, `value ${n}`));
  using a = treeSnapshot(applyBatch(emptyTree, rows, 1), "memory");
  using b = treeSnapshot(applyBatch(emptyTree, rows.toReversed(), 1), "memory");
  expect(digestSnapshot(a)).toEqual(digestSnapshot(b));
  const shorter = treePut(emptyTree, utf8("x"), new Uint8Array(17));
  using damaged = treeSnapshot(shorter, "memory");
  expect(() => digestSnapshot(damaged)).toThrow("memory: key x");
  const lossy: StoreSnapshot = Object.assign(Object.create(a), { rowCount: () => 5_001 });
  expect(() => digestSnapshot(lossy)).toThrow("memory: 5000 of 5001 rows are found");
  expect(digestSnapshot(lossy, { from: utf8("key/") })).toEqual(digestSnapshot(a)); // how many there are in a range nobody knows
});
