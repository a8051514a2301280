/** Ranges of numbered keys that a trim erases one by one: the same rows as the range itself, or null. */
import { expect, test } from "bun:test";
import { concatBytes, u64be, utf8 } from "../../src/engine/base/bytes.ts";
import { encodeBatch } from "../../src/engine/store/batch.ts";
import { expandRangeDelete, recentBatches } from "../../src/engine/store/versions.ts";

const key = (prefix: string, number: number): Uint8Array =>
  concatBytes(utf8(prefix), u64be(number));

test("a range of versions is a deletion of each", () => {
  const ops = [7, 8].map((number) => ({ op: "del" as const, key: key("paxos/", number) }));
  expect(expandRangeDelete(key("paxos/", 7), key("paxos/", 9))).toEqual(ops);
});

test.each([
  ["ends behind other keys", key("a/", 7), key("b/", 9)],
  ["ends at a key of another length", key("a/", 7), concatBytes(key("a/", 9), Uint8Array.of(0))],
  ["is of numbers alone", u64be(7), u64be(9)],
  ["is too long to be told one by one", key("a/", 0), key("a/", 4_097)],
  [
    "has a number that none can be",
    concatBytes(utf8("a/"), new Uint8Array(8).fill(255)),
    key("a/", 9),
  ],
])("a range that %s stays one", (_, from, end) => expect(expandRangeDelete(from, end)).toBeNull());

test("recent batches have at most 8,192 operations together, but one of them may have more", () => {
  const fetched = (opCount: number, prev: Uint8Array | null): number => {
    const batch = encodeBatch(Array(opCount).fill({ op: "del", key: Uint8Array.of(1) }), prev);
    return recentBatches(() => batch, 1, 100, 100).length;
  };
  const prev = new Uint8Array(32);
  expect([fetched(1_024, null), fetched(1_025, prev), fetched(9_000, prev)]).toEqual([8, 7, 1]);
});
