/** The rows of a journal beside a tree that takes each batch at once. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { JournalRows } from "../../src/engine/store/journal-rows.ts";
import { applyBatch } from "../../src/engine/store/memory.ts";
import { emptyTree, treeIterate } from "../../src/engine/store/tree.ts";
import { del, delRange, put } from "../contract/store.ts";

const key = fc.constantFrom(..."abcde");
const op = fc.oneof(
  { weight: 4, arbitrary: fc.tuple(key, fc.string()).map(([name, value]) => put(name, value)) },
  key.map((name) => del(name)),
  fc.tuple(key, key).map(([from, end]) => delRange(from, end)),
);

test("always equal the result of the batches", async () => {
  await fc.assert(
    fc.property(fc.array(fc.array(fc.array(op))), (looks) => {
      const rows = new JournalRows(emptyTree);
      let wanted = emptyTree;
      for (const batches of looks) {
        for (const batch of batches) rows.add(batch);
        wanted = applyBatch(wanted, batches.flat(), 0);
        expect([...treeIterate(rows.tree())]).toEqual([...treeIterate(wanted)]);
      }
    }),
  );
});

test("after an erasure only the newest version of each remaining row is pending", () => {
  const rows = new JournalRows(emptyTree);
  for (let n = 0; n < 1_000; n++) rows.add([put(`v/${n}`, "entry"), put("peer", String(n))]);
  rows.add([delRange("v/", "v0")]);
  expect(rows.unreadCount).toBe(1);
});
