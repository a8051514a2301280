/** A storage node's sequence numbers never stand for other entries than those that the primary saw. */
import { expect, test } from "bun:test";
import { EMPTY_ROOT } from "../../../src/engine/log/format/merkle.ts";
import { readCursor, readWatermarks } from "../../../src/engine/log/merge/cursor.ts";
import { planFollow } from "../../../src/engine/log/merge/promotion/follow.ts";
import { unsettleOps } from "../../../src/engine/log/merge/storage/numbering.ts";
import { applyFlush } from "../../../src/engine/sim/world/disk.ts";
import { newDisk } from "./core-bench.ts";
import { A, configOf, hashesOf, hexes, P, range } from "./fixture.ts";
import { QueueCluster } from "./queue-cluster.ts";

const scope = { log: configOf(A).log, epoch: 1 };

/** Tells a that the whole order is signed, as the dist step does. */
function settle(cluster) {
  const [{ born, seq }] = readWatermarks(cluster.snap, scope.log, cluster.order().length);
  cluster.storage(A).request(P, { kind: "storage.settle", ...scope, born, settledSeq: seq });
  cluster.storage(A).storeAll();
}

function merge(cluster) {
  cluster.round();
  settle(cluster);
}

/** The entries 0 to 19 are signed, and then a forgets the second ten. `boot` is the ID of its daemon afterwards. */
function afterRollback(boot) {
  const cluster = new QueueCluster("a");
  cluster.add(A, ...range(0, 10));
  merge(cluster);
  const { image } = cluster.storage(A).disk;
  cluster.add(A, ...range(10, 20));
  merge(cluster);
  cluster.boot(A, Object.assign(newDisk(), { image }), boot);
  return cluster;
}

const ROLLBACKS = [
  ["an older disk", "a.2"],
  ["a machine that is put back with its memory", "a.1"],
];

test.each(ROLLBACKS)("%s loses no entry that takes a used number", (_, boot) => {
  const cluster = afterRollback(boot);
  cluster.add(A, ...range(20, 50));
  settle(cluster);
  expect(cluster.storage(A).state.settledSeq).toBe(10);
  merge(cluster);
  expect(cluster.order()).toEqual(hexes(hashesOf(...range(0, 50))));
  expect(cluster.storage(A).state.settledSeq).toBe(40);
});

test.each(ROLLBACKS)("%s loses none if the primary first lists from its old cursor", (_, boot) => {
  const cluster = afterRollback(boot);
  cluster.add(A, ...range(20, 50));
  merge(cluster);
  merge(cluster);
  expect(cluster.order().toSorted()).toEqual(hexes(hashesOf(...range(0, 50))).toSorted());
});

test.each(ROLLBACKS)("%s takes no old notice for entries that are only listed", (_, boot) => {
  const cluster = afterRollback(boot);
  cluster.fetchAll();
  cluster.add(A, ...range(20, 50));
  cluster.fetchAll();
  settle(cluster);
  expect(cluster.storage(A).state.settledSeq).toBe(10);
});

test("a second start does not hide an older disk", () => {
  const cluster = afterRollback("a.2");
  cluster.add(A, ...range(20, 50));
  cluster.boot(A, undefined, "a.3");
  cluster.round();
  expect(cluster.order()).toEqual(hexes(hashesOf(...range(0, 50))));
});

test("a primary without cursors reads only what is unsigned, and after a recovery all that is kept", () => {
  const cluster = new QueueCluster("a");
  cluster.add(A, ...range(0, 100));
  merge(cluster);
  cluster.add(A, 100);
  const fetchedByNewPrimary = () => {
    cluster.primary.image = newDisk().image;
    return cluster.finish(cluster.fetcher(A)).counts.fetched;
  };
  expect(fetchedByNewPrimary()).toBe(1);
  const { disk, snap } = cluster.storage(A);
  const batch = unsettleOps(snap, cluster.config);
  disk.image = applyFlush(disk.image, { change: "commit", db: "log", batch });
  cluster.boot(A, disk, "a.2");
  expect(fetchedByNewPrimary()).toBe(101);
});

test("a deposed primary forgets its cursors, since a node of an earlier release keeps its ID", () => {
  const cluster = new QueueCluster("a");
  cluster.add(A, 1, 2);
  cluster.round();
  const term = { epoch: 2, primary: A, backupquorum: 0, size: 0, root: EMPTY_ROOT };
  const { batch } = planFollow(cluster.snap, cluster.config, { first: term, last: term });
  cluster.primary.image = applyFlush(cluster.primary.image, { change: "commit", db: "log", batch });
  expect(readCursor(cluster.snap, scope.log, A)).toBeNull();
  expect(readWatermarks(cluster.snap, scope.log, 2)).toEqual([]);
});
