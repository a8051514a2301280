/** Simulated disks lose power, or fail an fsync, while the real code writes a chunk on them. */
import { describe, expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { makeBlock } from "../../src/engine/s3/chunks/blocks.ts";
import { SYNC_EVERY_BLOCKS } from "../../src/engine/s3/chunks/storage/draft.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { outcomeText } from "../../src/engine/sim/s3/replies.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { DAEMON, type KeptOnCrash } from "../../src/engine/sim/world/process.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

/** Several sectors, so that a block can be torn. */
const BLOCK_BYTES = 3_000;
const [B, C] = ["b", "c"] as [NodeId, NodeId];

function begin(seed = 1): S3Sim {
  const settings = { blockBytes: BLOCK_BYTES };
  const sim = new S3Sim({ seed, nodeCount: 3, flushMs: [3, 3], settings });
  sim.cluster.begin();
  sim.wait([sim.clients.put(B, "first", 1)]); // commits the gateway's boot
  return sim;
}

function startAll({ world, cluster }: S3Sim): void {
  for (const id of cluster.ids) world.startNode(id);
  expect(runFor(world, 30_000, () => cluster.ids.every((id) => cluster.isGateOpen(id)))).toBe(
    "met",
  );
}

function cutAll(sim: S3Sim, keep: KeptOnCrash): void {
  for (const id of sim.cluster.ids) sim.world.crashNode(id, keep);
  runFor(sim.world, 100); // blocks in flight find nobody
  startAll(sim);
}

/** Runs `fault` after the first, the second… event of one PUT, and at last after its answer. */
function atEveryStep(size: number, fault: (sim: S3Sim) => void): void {
  let count = 0;
  for (let isAnswered = false; !isAnswered; count++) {
    const sim = begin(count);
    const { world, cluster, clients } = sim;
    const put = clients.put(B, "x", size);
    for (let step = 0; step < count && put.outcome === null; step++) world.step();
    isAnswered = put.outcome !== null;
    if (isAnswered) expect(put.outcome).toStartWith("200");
    fault(sim);
    const get = clients.get(C, "x");
    sim.wait([get]);
    expect(world.violations).toEqual([]);
    expect(outcomeText(get)).toMatch(isAnswered ? /^200/ : /^(200|404)/);
    for (const node of cluster.ids) {
      const stored = cluster.chunksAt(node);
      const isWhole = (id: string): boolean =>
        [1, size].some((size) => stored.isIntact({ id, size, holders: [] }));
      expect([stored.ids().filter((id) => !isWhole(id)), stored.drafts()]).toEqual([[], []]);
    }
  }
  expect(count).toBeGreaterThan(15);
}

describe.each([
  ["small", BLOCK_BYTES],
  ["large", 2.5 * BLOCK_BYTES],
])("a %s chunk", (_, size) => {
  test.each(["none", "torn", "all"] as const)(
    "is whole or absent after a power cut at any step, and whole once acknowledged (unsynced data kept: %s)",
    (keep) => atEveryStep(size, (sim) => cutAll(sim, keep)),
  );

  test("is not acknowledged by a node whose disk hangs", () => {
    const sim = begin();
    sim.world.pauseDisk(C);
    sim.wait([sim.clients.put(B, "x", size)]);
    expect(sim.checkers.chunks.at(-1)?.holders.toSorted().join()).toBe("a,b");
  });

  test("that a killed process left behind is durable before its node is listed", () =>
    atEveryStep(size, (sim) => {
      const { world, checkers } = sim;
      world.killByName(C, DAEMON);
      runFor(world, 1_000);
      startAll(sim);
      sim.wait([sim.scrub(C)]);
      expect(checkers.chunks.map(({ holders }) => holders.length)).toEqual([3, 3]);
      cutAll(sim, "none");
    }));
});

test("a failed fsync stops the node before it acknowledges, and its copy is written again", () => {
  const sim = begin();
  const { world, cluster, clients, checkers } = sim;
  const daemon = world.running(C, DAEMON);
  cluster.chunksAt(C).disks[0].failsNextSync = true;
  sim.wait([clients.put(B, "x", 2 * BLOCK_BYTES)]);
  expect(daemon?.end).toMatchObject({ kind: "halted", code: "STORE_SYNC_FAILED" });
  expect(checkers.chunks.at(-1)?.holders.toSorted().join()).toBe("a,b");
  startAll(sim);
  sim.wait([sim.scrub(C)]);
  cutAll(sim, "none");
  expect([world.violations, checkers.checkClean()]).toEqual([[], null]);
});

test("a long chunk is synced as it grows", () => {
  const sim = begin();
  const [id, data] = [chunkIdOf(1, 1), new Uint8Array(BLOCK_BYTES)];
  const writing = sim.clients.operate(C, "write", function* () {
    const draft = sim.cluster.nodeAt(C)!.lane.chunks.stage(id);
    // The last few blocks fill the buffer that has the one which is due.
    for (let index = 0; index < SYNC_EVERY_BLOCKS + 4; index++)
      yield* draft.write(index, makeBlock(id, index, [data], data.length));
    return "written";
  });
  sim.wait([writing]);
  const stored = sim.cluster.chunksAt(C);
  expect(stored.drafts().map((name) => stored.disks[0].isUnsynced(`tmp/${name}`))).toEqual([false]);
});
