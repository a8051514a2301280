/** Writes, reads, repairs and conversions of coded chunks, in the simulator. */

import { expect, test } from "bun:test";
import { joinBytes } from "../../../src/engine/base/bytes.ts";
import { nodeId } from "../../../src/engine/base/ids.ts";
import { sleep } from "../../../src/engine/host/host.ts";
import { fileOf, finishBlock } from "../../../src/engine/s3/chunks/blocks.ts";
import { fillShards } from "../../../src/engine/s3/chunks/shard-placement.ts";
import { chunkPath } from "../../../src/engine/s3/chunks/storage/chunks.ts";
import { withShard } from "../../../src/engine/s3/metadata/chunk-table.ts";
import { CODE_4_2, isParity, shardIdOf } from "../../../src/engine/s3/metadata/codes.ts";
import { lossesSurvived, nodesOf } from "../../../src/engine/s3/metadata/layout.ts";
import { findVersion } from "../../../src/engine/s3/metadata/objects.ts";
import { bucketOf } from "../../../src/engine/sim/s3/cluster.ts";
import { bucketRef, EMPTY_OBJECT } from "../../../src/engine/sim/s3/command-parts.ts";
import { choicesOf } from "../../../src/engine/sim/s3/layout-checks.ts";
import { simHostOf } from "../../../src/engine/sim/s3/node.ts";
import { commitReply, outcomeText } from "../../../src/engine/sim/s3/replies.ts";
import { runFor } from "../../../src/engine/sim/world/steer.ts";
import { onlyComputes } from "../../only-computes.ts";
import { markCount } from "../../sim/slow-links.ts";
import { A, B, BLOCK, C, codedWorld } from "./world.ts";

onlyComputes();

const inLane = (table, job) => simHostOf(table).inLane(job(simHostOf(table).lane.mover));
const REDUCED = { isReduced: true };
const SIZE = 40.5 * BLOCK;

test.each([
  [3, "", "copies", "2+1"],
  [4, "", "copies", "2+1"],
  [5, "", "3+2", "2+1"],
  [6, "", "4+2", "4+2"],
  [6, "xxyyzz", "4+2", "4+2"],
  [6, "xxxyyz", "3+2", "2+1"],
  [6, "xxxyyy", "copies", "copies"],
])("%d nodes in the zones '%s' store %s, and %s if reduced", (count, zones, standard, reduced) => {
  const { clients, ok, forms } = codedWorld(count, { zones });
  ok(clients.put(A, "standard", SIZE));
  ok(clients.put(A, "reduced", SIZE, REDUCED));
  ok(clients.put(A, "short", 2 * BLOCK - 1, REDUCED));
  expect(forms()).toEqual([standard, reduced, "copies"]);
});

test("an object of 4+2 is read without any two of its shards, and not without three", () => {
  const { clients, checkers, ok, answer, sim, cluster } = codedWorld(6);
  const lose = (count: number, positions: number[]): void => {
    const chunk = checkers.chunks.at(-1)!;
    const shards = chunk.shards.filter(({ position }) => positions.includes(position));
    expect(shards).toHaveLength(count);
    for (const shard of shards) checkers.damageCopy(shard.node, shardIdOf(chunk.id, shard), null);
  };
  for (const positions of choicesOf([0, 1, 2, 3, 4, 5], 2)) {
    ok(clients.put(A, "k", 9.5 * BLOCK));
    lose(2, positions);
    ok(clients.get(B, "k"));
  }
  sim.wait(cluster.ids.map((id) => sim.scrub(id)));
  lose(3, [0, 1, 5]);
  expect(answer(clients.get(B, "k"))).toContain("CHUNK_UNREADABLE");
});

test("a store that dies during a 2+1 upload leaves copies, which become shards when it is back", () => {
  const { clients, world, checkers, answer, forms, run, collect, ok } = codedWorld(3);
  const put = clients.put(A, "k", SIZE, REDUCED);
  runFor(world, 1_000, () => world.filesOf(C, "chunks").list("tmp").length > 0);
  world.crashNode(C);
  expect(answer(put)).toStartWith("200");
  expect(markCount(world, "table.fallback")).toBe(1);
  expect(checkers.chunks[0]!.holders.toSorted()).toEqual([A, B]);
  world.startNode(C);
  run(20_000);
  expect(forms()).toEqual(["2+1"]);
  collect();
  expect(checkers.checkClean()).toBeNull();
  ok(clients.get(C, "k"));
});

test("shards that would not survive a zone are not all that is acknowledged", () => {
  const { clients, world, answer, forms } = codedWorld(6, { zones: "xxyyzz" });
  world.crashNode(C);
  expect(answer(clients.put(A, "k", SIZE))).toStartWith("200");
  expect(forms()).toEqual(["copies 4+2"]);
});

test("a silent store delays a download by one hedge, and a download decodes around it", () => {
  const { clients, world, ok } = codedWorld(6);
  ok(clients.put(A, "k", 200 * BLOCK));
  world.network.hold({ kind: "chunk.read", from: B, to: C });
  const startMs = world.nowMs;
  ok(clients.get(B, "k"));
  expect(world.nowMs - startMs).toBeLessThan(3_000);
});

test("the shards of a member that is gone are rebuilt on a spare one", () => {
  const { clients, world, checkers, ok, run } = codedWorld(7);
  for (let at = 0; at < 8; at++) ok(clients.put(A, `k${at}`, 9.5 * BLOCK));
  world.crashNode(C);
  run(60_000);
  for (const chunk of checkers.chunks) {
    expect(nodesOf(chunk)).not.toContain(C);
    expect(lossesSurvived(chunk)).toBe(2);
  }
});

test("a bucket's class converts its objects in both directions, but weakens no shared chunk", () => {
  const { sim, clients, checkers, ok, run, forms, collect } = codedWorld(3);
  const other = sim.clientsOf("other");
  ok(other.createBucket(A, false));
  ok(clients.put(A, "own", SIZE));
  ok(clients.put(A, "shared", SIZE));
  ok(other.copy(A, "shared", "copy", clients));
  ok(clients.setClass(A, true));
  run(20_000);
  expect(forms()).toEqual(["2+1", "copies"]);
  ok(clients.setClass(A, false));
  run(20_000);
  expect(forms()).toEqual(["copies", "copies"]);
  collect();
  expect(checkers.checkClean()).toBeNull();
});

test("the leader lets no standard object share reduced data", () => {
  const { clients, ok, answer, forms } = codedWorld(3);
  ok(clients.put(A, "k", SIZE, REDUCED));
  // The gateway writes such a copy anew, so only one that raced with a change of class asks for this.
  const sharing = clients.operate(A, "copy", function* (table) {
    const { stamp } = table.deps.read((rows) =>
      findVersion(rows, bucketOf(rows), "k", null),
    )!.version;
    const source = {
      bucket: "docs",
      key: "k",
      versionId: null,
      stamp,
      isShared: true,
      keepsTags: true,
    };
    const command = {
      kind: "put",
      ...bucketRef(table),
      key: "copy",
      ...EMPTY_OBJECT,
      source,
    } as const;
    return commitReply(yield* table.commit(command), "200");
  });
  expect(answer(sharing)).toContain("ConditionalRequestConflict");
  ok(clients.copy(A, "k", "copy"));
  expect(forms().sort()).toEqual(["2+1", "copies"]);
});

test("standard chunks stay copies until the operator asks, and follow the zones afterwards", () => {
  const { sim, clients, ok, run, forms, setZones } = codedWorld(6, { isStandardCoded: false });
  ok(clients.put(A, "k", SIZE));
  run(20_000);
  expect(forms()).toEqual(["copies"]);
  ok(sim.setCoding(A, true));
  run(20_000);
  expect(forms()).toEqual(["4+2"]);
  setZones("xxxyyz");
  run(20_000);
  expect(forms()).toEqual(["3+2"]);
  ok(clients.get(B, "k"));
});

test("a conversion that takes more space waits while a disk is full", () => {
  const { clients, cluster, ok, run, forms } = codedWorld(3);
  ok(clients.put(A, "k", SIZE, REDUCED));
  cluster.setFull(C, true);
  run(20_000);
  ok(clients.setClass(A, false));
  run(30_000);
  expect(forms()).toEqual(["2+1"]);
  expect(cluster.nodeAt(A)!.table.converter.pause).toBe("space");
  cluster.setFull(C, false);
  run(40_000);
  expect(forms()).toEqual(["copies"]);
});

test("a download follows its chunk through a conversion", () => {
  const { clients, checkers, ok, run, collect, answer, forms } = codedWorld(3);
  ok(clients.put(A, "k", SIZE, REDUCED));
  const { id, size } = checkers.chunks[0]!;
  const get = clients.operate(B, "slow get", (table) =>
    inLane(table, function* (mover) {
      const reader = mover.openReader([{ id, size, from: 0, to: size }]);
      let bytes = (yield* reader.next())!.length;
      yield* sleep(table.deps, 30_000, "client");
      for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next())
        bytes += piece.length;
      return `200 ${bytes}`;
    }),
  );
  ok(clients.setClass(A, false));
  run(20_000);
  collect();
  expect([forms(), outcomeText(get)]).toEqual([["copies"], null]);
  expect(answer(get)).toBe(`200 ${SIZE}`);
});

test("the shards of a deleted object are found while their grace period keeps them", () => {
  const { clients, checkers, ok, answer } = codedWorld(6);
  ok(clients.put(A, "k", SIZE));
  const { id, size } = checkers.chunks[0]!;
  ok(clients.remove(A, "k"));
  const get = clients.operate(A, "late get", (table) =>
    inLane(table, function* (mover) {
      const reader = mover.openReader([{ id, size, from: 0, to: size }]);
      const pieces = [];
      for (let piece = yield* reader.next(); piece !== null; piece = yield* reader.next())
        pieces.push(piece);
      return `200 ${joinBytes(pieces).length}`;
    }),
  );
  expect(answer(get)).toBe(`200 ${SIZE}`);
});

test("parity that is wrong behind a right checksum is never served, and a scrub replaces it", () => {
  const { sim, clients, cluster, checkers, world, ok, answer } = codedWorld(6);
  ok(clients.put(A, "k", 4 * BLOCK));
  const chunk = checkers.chunks[0]!;
  const shard = chunk.shards.find(isParity)!;
  const file = fileOf(chunk, shardIdOf(chunk.id, shard), BLOCK);
  const right = cluster.chunksAt(shard.node).contentOf(file.id);
  const wrong = finishBlock(file.id, 0, right.with(0, right[0]! ^ 1), file.size);
  checkers.damageCopy(shard.node, file.id, 0);
  world.filesOf(shard.node, "chunks").writeNow(chunkPath(file.id), 0, wrong);
  expect(cluster.chunksAt(shard.node).isIntact(file)).toBe(true);
  ok(clients.get(shard.node, "k"));
  expect(answer(sim.scrub(shard.node))).toContain("1 damaged, 1 repaired");
  expect(cluster.chunksAt(shard.node).contentOf(file.id)).toEqual(right);
});

test("a block that no copy has intact fails a conversion, and halts no node", () => {
  const { clients, checkers, cluster, ok, run, forms } = codedWorld(3);
  ok(clients.put(A, "k", 4 * BLOCK));
  for (const id of cluster.ids) checkers.damageCopy(id, checkers.chunks[0]!.id, 1);
  ok(clients.setClass(A, true));
  run(20_000);
  expect(cluster.ids.filter((id) => cluster.isGateOpen(id))).toEqual([A, B, C]);
  expect(forms()[0]).toStartWith("copies");
});

test("an empty position is filled before a listed shard is replaced, and no move makes a zone vital", () => {
  const ids = [..."abcdefg"].map(nodeId);
  const places = ids.map((id, at) => ({ id, zone: "xxyzwvy"[at]! }));
  const rules = { staying: ids, places, coding: null };
  const shards = [..."becfd"].map((id, position) => ({ dataCount: 4, position, node: nodeId(id) }));
  const chunk = { id: "", holders: [], shards };
  const placement = { counts: (id) => id !== "d", order: () => ids };
  const { added } = fillShards(placement, rules, chunk, CODE_4_2, (id) => id !== "d");
  expect(added.map(({ position, node }) => `${position} ${node}`)).toEqual(["5 a", "4 g"]);
  const [filling, moving] = added;
  expect(withShard(rules, chunk, moving, ["d"])).toBeNull();
  expect(withShard(rules, withShard(rules, chunk, filling, []), moving, ["d"])).not.toBeNull();
});
