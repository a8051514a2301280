/** The rows that a node sends for a backup, and the store that they make. */
import { expect, test } from "bun:test";
import { READS } from "../../src/engine/admin/dumps.ts";
import { compareBytes, readU64be, utf8 } from "../../src/engine/base/bytes.ts";
import type { PutOp } from "../../src/engine/client/store-rows.ts";
import type { KvCommand } from "../../src/engine/kv/commands.ts";
import { revisionJumpOps } from "../../src/engine/kv/schema.ts";
import type { FrozenState, LargeRead } from "../../src/engine/paxos/services/large-read.ts";
import { addToOverlay } from "../../src/engine/paxos/services/overlay.ts";
import { decodeBatch } from "../../src/engine/store/batch.ts";
import { applyBatch, treeSnapshot } from "../../src/engine/store/memory.ts";
import { emptyTree } from "../../src/engine/store/tree.ts";
import { Bench, leasesOf, listed, plainPut, put, remove, txn } from "./etcd/bench.ts";

function dumped(bench: Bench): PutOp[] {
  const all = Array.from(
    bench.view.range(utf8("a"), utf8("z")),
    ({ key, value, version }): PutOp => ({ op: "put", key, value, wroteAt: version }),
  );
  const stored = treeSnapshot(applyBatch(emptyTree, all, bench.version), "bench");
  const frames = [...(READS[0] as LargeRead<number, void>).run({ stored } as FrozenState, 0)];
  return frames.slice(0, -1).flatMap((frame) => decodeBatch(frame!.subarray(4)).batch as PutOp[]);
}

/** Checks that the rows are in order and tell nothing of what is gone. Returns the restored store. */
function restored(bench: Bench): Bench {
  const rows = dumped(bench);
  expect(rows.slice(1).every(({ key }, at) => compareBytes(rows[at]!.key, key) < 0)).toBe(true);
  const text = Buffer.concat(rows.flatMap(({ key, value }) => [key, value])).toString("latin1");
  expect(text.match(/secret\w*/)?.[0]).toBeUndefined();
  const copy = new Bench();
  for (const row of rows) addToOverlay(copy.layer, row.wroteAt!, [row]);
  copy.version = bench.version + 1;
  addToOverlay(
    copy.layer,
    copy.version,
    revisionJumpOps(copy.view, { version: copy.version, isFromClock: false }),
  );
  return copy;
}

test("a backup of a store without revisions names no deleted key, and its history is empty", () => {
  const bench = new Bench();
  for (const key of ["kept", "secret"]) bench.propose(plainPut(key, "1"));
  bench.propose({ kind: "kv.delete", key: utf8("secret"), ifMatch: null });
  const copy = restored(bench);
  expect(copy.rows("kv/key/")).toEqual(["kept"]);
  const numberIn = (key: string) => readU64be(copy.view.get(utf8(key))!.value);
  expect([numberIn("kv/first"), numberIn("kv/last")]).toEqual([4, 3]);
});

test("a backup has no replaced or deleted value of any format, and every key as it is", () => {
  const bench = new Bench();
  for (const key of ["a1", "b1", "c1", "secret1"])
    bench.propose(plainPut(key, key === "a1" ? "kept" : "secret"));
  bench.upgraded(2);
  bench.run(txn(put("a2", "kept"), put("b1", "new"), put("c1", "secret"), put("secret2", "x")));
  bench.run(txn(put("c1", "new"), put("b2", "secret"), remove("secret", "secreu")));
  const inFormat2 = new Bench();
  for (const row of dumped(bench)) addToOverlay(inFormat2.layer, row.wroteAt!, [row]);
  expect([listed(inFormat2), inFormat2.rows("kv/old/")]).toEqual([listed(bench), []]);
  bench.upgraded(3);
  bench.run(txn(put("a3", "kept"), put("b2", "new"), put("b3", "secret"), put("secret3", "x")));
  bench.run(txn(put("b3", "new"), remove("secret3")));
  const copy = restored(bench);
  expect([listed(copy).length, listed(copy)]).toEqual([7, listed(bench)]);
  copy.run(put("b3", "newer"));
  copy.run(put("a1", "newer"));
  copy.run({ kind: "sweep", keepBytes: 0 });
  expect(copy.source.state.historyBytes).toBe(168);
});

test("a backup at each step of a wide delete or of a lease's end has only the keys that stay", () => {
  const ways: KvCommand[] = [remove("secret", "secreu"), { kind: "revoke", id: 1n }];
  for (const command of ways) {
    const bench = new Bench().upgraded(2);
    for (const id of [1n, 2n]) bench.run({ kind: "grant", id, ttlSeconds: 1_000 });
    bench.run(txn(put("a", "1"), put("z", "2", 2n)));
    for (let from = 0; from < 1_125; from += 125) {
      if (from === 500) bench.upgraded(3);
      bench.run(txn(...Array.from({ length: 125 }, (_, n) => put(`secret${from + n}`, "x", 1n))));
    }
    bench.run(command);
    let stepCount = 0;
    for (let { removal } = bench.source.state; removal !== null; { removal } = bench.source.state) {
      const copy = restored(bench);
      const leases = leasesOf(bench, "");
      expect([listed(copy), copy.rows("kv/key/")]).toEqual([listed(bench), ["a", "z"]]);
      expect([copy.rows("kv/lease/").length, leasesOf(copy, "")]).toEqual([leases.length, leases]);
      expect(copy.source.state).toMatchObject({ removal: null, leaseCount: leases.length });
      copy.run({ kind: "revoke", id: 2n });
      expect(copy.rows("kv/key/")).toEqual(["a"]);
      bench.run({ kind: "finish", revision: removal.revision });
      stepCount++;
    }
    expect(stepCount).toBe(3);
  }
});
