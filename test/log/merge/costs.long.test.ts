/** What one entry of a large add costs on three nodes with both quorums at 2, from the add until it is published. */
import { expect, spyOn, test } from "bun:test";
import { encodeBundle } from "../../../src/engine/log/format/entry.ts";
import { LARGE_BATCH_MIN } from "../../../src/engine/log/merge/config.ts";
import { MergeCluster } from "../../../src/engine/sim/log/world.ts";
import * as disk from "../../../src/engine/sim/world/disk.ts";
import { runFor } from "../../../src/engine/sim/world/steer.ts";
import { keyOwner } from "../../../src/engine/store/keys.ts";
import { A, names, range } from "./fixture.ts";

const [ENTRY_BYTES, ADD_COUNT] = [200, 2_048];
/** The log's index writes its first run within these. */
const ROUND_COUNT = 11;

test("an entry is hashed four times and written five times", () => {
  const nodes = names("a,b,c");
  const roles = { storages: nodes, primary: A, secondaries: nodes.slice(1), frontends: nodes };
  const shape = {
    ...roles,
    backupquorum: 2,
    storagequorum: 2,
    cosign: "prefer",
    largeCount: LARGE_BATCH_MIN,
  };
  const cluster = new MergeCluster({
    seed: 1,
    shape,
    recording: false,
    flushMs: [1, 1],
    keep: "torn",
  });
  cluster.startNodes();
  cluster.init();
  const { world } = cluster;
  const costs = {};
  const count = (name, amount) => {
    costs[name] = (costs[name] ?? 0) + amount;
  };
  const { flushesOf } = disk;
  using _writes = spyOn(disk, "flushesOf").mockImplementation((write) => {
    for (const { key, value } of write.db === "log" ? write.batch : [])
      count(keyOwner("log", key).what, key.length + (value?.length ?? 0));
    for (const { file, bytes } of write.files ?? []) count(file, bytes?.length ?? 0);
    return flushesOf(write);
  });
  const { hash } = Bun.SHA256;
  const hashCounts = new Map();
  using cleanup = new DisposableStack();
  cleanup.defer(() => Object.assign(Bun.SHA256, { hash }));
  Bun.SHA256.hash = (input, output) => {
    hashCounts.set(input.length, (hashCounts.get(input.length) ?? 0) + 1);
    return hash(input, output);
  };
  let total = 0;
  const nextEntry = () => new TextEncoder().encode(String(total++).padEnd(ENTRY_BYTES));
  for (const _ of range(0, ROUND_COUNT)) {
    for (const id of nodes)
      world.request(
        id,
        { kind: "add", bundle: encodeBundle(range(0, ADD_COUNT).map(nextEntry)) },
        cluster.service,
      );
    runFor(world, 100);
    for (const group of cluster.roundSteps) cluster.runSteps(group);
  }
  runFor(world, 60_000);
  expect(cluster.register().head.size).toBe(total);
  expect(hashCounts.get(1 + ENTRY_BYTES) / total).toBe(4);
  // The inner nodes are those of the receipts' trees and of three copies. Each step also checks a few roots.
  expect(hashCounts.get(1 + 2 * 32) / total).toBeWithin(4, 4.5);
  const bytes = Object.entries(costs).map(([name, sum]) => [name, Math.round(sum / total)]);
  expect(Object.fromEntries(bytes.filter(([, each]) => each > 0))).toMatchInlineSnapshot(`
    {
      "bundle": 606,
      "hash index": 54,
      "merge/logorder": 96,
      "order": 96,
      "pending entries": 202,
      "receipts": 35,
      "spare entries": 202,
      "tile": 2,
    }
  `);
});
