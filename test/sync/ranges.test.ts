/**
 * The provider of a delta copy checks each row when it digests its snapshot, and reads stamps unchecked from then on
 * (`sync/ranges.ts`). A bit that flips in between reaches no other node, and makes no row pass for an equal one.
 */
import { describe, expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { DAEMON } from "../../src/engine/sim/world/process.ts";
import { applyBatch } from "../../src/engine/store/memory.ts";
import { type ByteTree, treeGet, treePut } from "../../src/engine/store/tree.ts";
import {
  CHECKSUM_AT,
  encodeStored,
  payloadOf,
  STORED_HEADER_BYTES,
  WROTE_AT,
} from "../../src/engine/store/value.ts";
import { syncRows } from "../../src/engine/sync/records.ts";
import { SyncCluster } from "./sync-cluster.ts";

const [B, C] = [nodeId("b"), nodeId("c")];
/** Neighbours in one run: the requester has another value of the first, and the same of the second. */
const [DIFFERING, EQUAL] = ["kv/101", "kv/102"];
const PLACES = { checksum: CHECKSUM_AT, version: WROTE_AT + 7, value: STORED_HEADER_BYTES };

type Copy = { readonly cluster: SyncCluster; readonly stored: Uint8Array };

/** A copy that is about to begin, and the bytes of one row as the provider alone has them: its snapshot shows what is done to them. */
function copyOf(key: string, treeRowsMax?: number): Copy {
  const cluster = new SyncCluster({ mode: "delta", keys: 300, treeRowsMax });
  cluster.begin();
  const good = cluster.model.trees[cluster.last] as ByteTree;
  const stored = (treeGet(good, utf8(key)) as Uint8Array).slice();
  cluster.world.changeDisk(B, (disk) => ({
    ...disk,
    dbs: { ...disk.dbs, replicated: treePut(good, utf8(key), stored) },
  }));
  const flag = syncRows.putFlag({
    provider: B,
    transfer: new Uint8Array(8),
    isForced: false,
    isCleared: true,
  });
  const replicated = applyBatch(
    good,
    [{ op: "put", key: utf8(DIFFERING), value: utf8("of nobody") }],
    2,
  );
  cluster.world.changeDisk(C, (disk) => ({
    ...disk,
    dbs: { ...disk.dbs, replicated, local: applyBatch(disk.dbs.local, [flag], 0) },
  }));
  cluster.start(C);
  return { cluster, stored };
}

/** The same, once the provider has checked every row. */
function digested(key: string, treeRowsMax?: number): Copy {
  const copy = copyOf(key, treeRowsMax);
  const hasTree = (): boolean =>
    [...copy.cluster.state(B).transfers.values()].some(({ tree }) => tree !== null);
  expect(copy.cluster.runUntil(hasTree, 10_000)).toBe(true);
  return copy;
}

function flip({ cluster, stored }: Copy, at: number): SyncCluster {
  stored[at] = (stored[at] as number) ^ 1;
  return cluster;
}

/** The provider ends in this very transfer, and the requester has taken nothing and serves nobody. */
function expectEnd(cluster: SyncCluster, text: string): void {
  const before = cluster.diskOf(C).dbs.replicated;
  const provider = cluster.world.running(B, DAEMON);
  cluster.runUntil(() => !cluster.isUp(B) || cluster.markCount("sync.abandoned") > 0, 60_000);
  expect(provider?.end).toEqual({
    kind: "halted",
    code: "STORE_CORRUPT",
    detail: expect.stringContaining(text),
  });
  expect([cluster.diskOf(C).dbs.replicated === before, cluster.isFlagged(C)]).toEqual([true, true]);
}

describe("a bit flips at the provider", () => {
  for (const [name, at] of Object.entries(PLACES)) {
    test(`in the ${name} of a row that is wanted: it is not sent`, () =>
      expectEnd(flip(digested(DIFFERING), at), DIFFERING));

    test(`in the ${name} of a row of a node that is not opened yet: it is found there`, () =>
      expectEnd(flip(digested(EQUAL, 32), at), EQUAL));
  }

  for (const name of ["checksum", "version"] as const)
    test(`in the ${name} of a row that both had: it is equal no more, and not sent`, () =>
      expectEnd(flip(digested(EQUAL), PLACES[name]), EQUAL));

  test("in the value of a row that both had: the requester keeps its own, which it has checked", () => {
    const cluster = flip(digested(EQUAL), PLACES.value);
    expect(cluster.runUntil(() => cluster.isJoined(C), 60_000)).toBe(true);
    expect(cluster.world.violations).toEqual([]);
    expect(treeGet(cluster.diskOf(C).dbs.replicated, utf8(EQUAL))).toEqual(
      treeGet(cluster.model.trees[cluster.last] as ByteTree, utf8(EQUAL)),
    );
  });

  test("in such a value before the tree is built: its stored checksum is not trusted", () => {
    const copy = copyOf(EQUAL);
    copy.cluster.runUntil(() => copy.cluster.state(B).transfers.size > 0, 10_000);
    expectEnd(flip(copy, PLACES.value), EQUAL);
  });
});

test("a sound row that is not the one that was digested is found when its node is opened", () => {
  const { cluster, stored } = digested(EQUAL, 32);
  stored.set(encodeStored(utf8(EQUAL), payloadOf(stored), 3));
  expectEnd(cluster, "not those that were read before");
});
