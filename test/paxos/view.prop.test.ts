/**
 * The state that services see is the store as it will be, and a list reads no more of it than it
 * tells.
 */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { toHex, utf8 } from "../../src/engine/base/bytes.ts";
import type { Op, Snapshot, WriteBatch } from "../../src/engine/base/effects.ts";
import { kvService } from "../../src/engine/paxos/services/kv.ts";
import {
  addToOverlay,
  emptyOverlay,
  type RowOverlay,
} from "../../src/engine/paxos/services/overlay.ts";
import { type View, viewAt } from "../../src/engine/paxos/services/view.ts";
import { initialPaxos } from "../../src/engine/paxos/state.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { type ByteTree, emptyTree } from "../../src/engine/store/tree.ts";
import type { RequestOf } from "../../src/engine/wire/messages.ts";
import { config } from "./replica-bench.ts";

/** Keys and values in bytes that were read of the store. */
type Read = { bytes: number };

function snapshotOf(tree: ByteTree, read: Read = { bytes: 0 }): Snapshot {
  const rows = treeSnapshot(tree, "view");
  const snap: Pick<Snapshot, "row" | "range"> = {
    row(_, key) {
      const row = rows.row(key);
      read.bytes += key.length + (row?.value.length ?? 0);
      return row;
    },
    *range(_, from, to, options) {
      for (const row of rows.iterate(from, to, options)) {
        read.bytes += row[0].length + row[1].length;
        yield row;
      }
    },
  };
  return snap as Snapshot;
}

function viewOver(
  tree: ByteTree,
  layers: Partial<Record<"leaving" | "waiting", RowOverlay>> = {},
  read?: Read,
): View {
  const state = initialPaxos(config);
  Object.assign(state.applying, layers);
  return viewAt({ state, snap: snapshotOf(tree, read) }, 0);
}

const keyOf = (number: number): Uint8Array => replicatedKeys.kv(Uint8Array.of(number));
const number = fc.nat(12);
const op: fc.Arbitrary<Op> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      op: fc.constant("put" as const),
      key: number.map(keyOf),
      value: fc.uint8Array({ maxLength: 2 }),
    }),
  },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("del" as const), key: number.map(keyOf) }) },
  fc
    .tuple(number, number)
    .map(([from, count]): Op => ({ op: "delRange", key: keyOf(from), end: keyOf(from + count) })),
);
const batch = fc.array(op, { maxLength: 12, size: "max" });

test("a range equals what the store will hold once all waiting versions are applied", async () => {
  const layerOf = (version: number, ops: WriteBatch): RowOverlay => {
    const layer = emptyOverlay();
    addToOverlay(layer, version, ops);
    return layer;
  };
  await fc.assert(
    fc.property(batch, batch, batch, number, number, (stored, leaving, waiting, from, to) => {
      const base = applyBatch(emptyTree, stored, 1);
      const view = viewOver(base, { leaving: layerOf(2, leaving), waiting: layerOf(3, waiting) });
      const rows = [...view.range(keyOf(from), keyOf(to))].map(({ key, value, version }) => [
        toHex(key),
        toHex(value),
        version,
      ]);
      const after = treeSnapshot(applyBatch(applyBatch(base, leaving, 2), waiting, 3), "after");
      const wanted = [...after.iterate(keyOf(from), keyOf(to))].map(([key, value]) => [
        toHex(key),
        toHex(value),
        after.wroteAt(key) ?? 0,
      ]);
      expect(rows).toEqual(wanted);
    }),
    { numRuns: 500 },
  );
});

test("a list of large values reads a few of them, not all that its count allows", () => {
  const value = new Uint8Array(1_024 * 1_024);
  const rows = Array.from({ length: 40 }, (_, at): Op => ({ op: "put", key: keyOf(at), value }));
  const read: Read = { bytes: 0 };
  const view = viewOver(applyBatch(emptyTree, rows, 1), {}, read);
  const body: RequestOf<"kv.scan"> = {
    kind: "kv.scan",
    prefix: utf8(""),
    after: null,
    limit: 0,
    local: false,
    minVersion: 0,
  };
  const answer = kvService.read(body, view, 1);
  expect(answer).toMatchObject({ kind: "kv.rows", more: true });
  const toldCount = answer.kind === "kv.rows" ? answer.rows.length : 0;
  expect(toldCount).toBe(3); // four and their keys are more than 4 MiB
  expect(read.bytes / value.length).toBeLessThan(2 * (toldCount + 2)); // each is looked up once more, and one tells that there are more
});
