/** What a coded cluster does about dead members and full disks, in the simulator. */
import { expect, spyOn, test } from "bun:test";
import type { Op } from "../../../src/engine/base/effects.ts";
import { type NodeId, nodeId } from "../../../src/engine/base/ids.ts";
import { diskReserveOf } from "../../../src/engine/s3/chunks/storage/space.ts";
import { FormatUpgrader } from "../../../src/engine/s3/chunks/upgrade.ts";
import { CODE_2_1, CODE_3_2, shardIdOf } from "../../../src/engine/s3/metadata/codes.ts";
import { FORMAT_KEY, SPREADS_FORMAT } from "../../../src/engine/s3/metadata/format.ts";
import { nodesOf, withOnlyForms } from "../../../src/engine/s3/metadata/layout.ts";
import { type Chunk, gcHoldRow, rowKeys } from "../../../src/engine/s3/metadata/schema.ts";
import { chunkCountOf } from "../../../src/engine/s3/metadata/spread-counts.ts";
import { spreadsIn } from "../../../src/engine/s3/metadata/spreads.ts";
import { checkHealed, checkMargin } from "../../../src/engine/sim/s3/health-checks.ts";
import { onlyComputes } from "../../only-computes.ts";
import { markCount } from "../../sim/slow-links.ts";
import { A, B, BLOCK, C, codedWorld } from "./world.ts";

onlyComputes();

const [D, E, F] = [..."def"].map(nodeId) as [NodeId, NodeId, NodeId];
const SIZE = 40 * BLOCK;
const GC_HOLD: Op = { op: "put", key: rowKeys.gcHold(), value: gcHoldRow.encode({ version: 0 }) };

/** A cluster with some large objects. */
function stocked(nodeCount: number, count: number, options?: Parameters<typeof codedWorld>[1]) {
  const made = codedWorld(nodeCount, options);
  const { clients, cluster, world, ok, forms } = made;
  for (let at = 0; at < count; at++) ok(clients.put(A, `k${at}`, SIZE));
  return {
    ...made,
    distinctForms: (): string[] => [...new Set(forms())],
    leaveRoom(bytes: number | null, ids: readonly NodeId[] = cluster.ids): void {
      for (const files of ids.map((id) => world.filesOf(id, "chunks")))
        files.leaveFree(bytes === null ? null : diskReserveOf(files.space()) + bytes);
    },
  };
}

test.each([
  [5, "copies 3+2", "3+2"],
  [6, "4+2 3+2", "4+2"],
])(
  "%d nodes make up for a dead one with '%s', and its return builds nothing",
  (count, healed, code) => {
    const { sim, cluster, world, run, distinctForms } = stocked(count, 4);
    const dead = cluster.ids.at(-1)!;
    world.crashNode(dead);
    run(60_000);
    expect(distinctForms()).toEqual([healed]);
    expect(checkHealed(sim, cluster.ids.slice(0, -1))).toBeNull();
    const builtCount = markCount(world, "table.copied");
    world.startNode(dead);
    run(20_000);
    expect([distinctForms(), markCount(world, "table.copied")]).toEqual([[code], builtCount]);
  },
);

test("the copies stay until a member that returns with an empty disk has its shards again", () => {
  const { checkers, world, run, distinctForms, leaveRoom } = stocked(5, 2);
  world.crashNode(E);
  run(60_000);
  for (const { id, shards } of checkers.chunks)
    checkers.damageCopy(E, shardIdOf(id, shards.find(({ node }) => node === E)!), null);
  leaveRoom(0, [E]);
  world.startNode(E);
  run(30_000);
  expect(distinctForms()).toEqual(["copies 3+2"]);
  leaveRoom(null);
  run(60_000);
  expect(distinctForms()).toEqual(["3+2"]);
});

test("tight disks give up the shards of a dead member's code, and begin no copies that cannot fit", () => {
  const { world, run, distinctForms, leaveRoom } = stocked(5, 8);
  leaveRoom(2 * SIZE);
  world.crashNode(E);
  run(60_000);
  expect(distinctForms()).toEqual(["3+2"]);
  leaveRoom(7 * SIZE);
  run(120_000);
  expect(distinctForms()).toEqual(["copies"]);
});

test("a further file that does not fit is told from a listed one that is missing", () => {
  const { cluster, clients, checkers, world, sim, ok, run, leaveRoom } = stocked(4, 0);
  const counts = (id: NodeId): number[] => {
    const { repairer } = cluster.nodeAt(id)!.table;
    return [repairer.failures(false).length, repairer.failedAdditions().length];
  };
  ok(clients.put(A, "x", SIZE));
  const [{ id, holders }] = checkers.chunks as [Chunk];
  const [dead, damaged] = holders as [NodeId, NodeId];
  const spare = cluster.ids.find((node) => !holders.includes(node))!;
  checkers.damageCopy(damaged, id, null);
  leaveRoom(0);
  world.crashNode(dead);
  run(40_000);
  sim.wait([sim.scrub(damaged)]);
  expect([counts(spare), counts(damaged)]).toEqual([
    [1, 1],
    [1, 0],
  ]);
});

test("a conversion that frees space goes on where little is left", () => {
  const { clients, ok, run, distinctForms, leaveRoom } = stocked(3, 12);
  leaveRoom(5 * SIZE);
  ok(clients.setClass(A, true));
  run(100_000);
  expect(distinctForms()).toEqual(["2+1"]);
});

test("a conversion that a member never joins takes little room, and is undone", () => {
  const { clients, cluster, ok, run, forms, leaveRoom } = stocked(3, 12);
  leaveRoom(5 * SIZE);
  cluster.nodeAt(C)!.table.converter.run = function* () {};
  ok(clients.setClass(A, true));
  run(60_000);
  const begun = (): number[] => forms().flatMap((form, at) => (form === "copies" ? [] : at));
  expect(begun()).toEqual([0, 1]);
  run(100_000);
  expect(begun()).toEqual([1]);
});

test("one full member of six does not keep the others from coding", () => {
  const made = stocked(6, 4, { isStandardCoded: false });
  const { sim, clients, checkers, ok, run, forms, distinctForms, leaveRoom } = made;
  leaveRoom(0, [F]);
  run(20_000);
  ok(sim.setCoding(A, true));
  ok(clients.put(B, "new", SIZE));
  expect(forms().at(-1)).toBe("3+2");
  run(60_000);
  expect(forms().filter((form) => !["3+2", "4+2"].includes(form))).toEqual([]);
  expect(nodesOf(checkers.chunks.at(-1)!)).not.toContain(F);
  leaveRoom(null);
  run(40_000);
  expect(distinctForms()).toEqual(["4+2"]);
});

test("a full member of five hands a copy over, which gives it the room for its shards", () => {
  const { sim, ok, run, distinctForms, leaveRoom } = stocked(5, 12, { isStandardCoded: false });
  leaveRoom(12 * SIZE);
  leaveRoom(0, [E]);
  run(20_000);
  ok(sim.setCoding(A, true));
  run(200_000);
  expect(distinctForms()).toEqual(["3+2"]);
});

test.each<[string, { zones?: string; rows?: Op[] }]>([
  ["that would leave its zone without one", { zones: "xxyyz" }],
  ["while a recovery holds the garbage", { rows: [GC_HOLD] }],
])("a full member keeps a copy %s", (_, options) => {
  const made = stocked(5, 6, { ...options, isStandardCoded: false });
  const { sim, checkers, ok, run, leaveRoom } = made;
  leaveRoom(12 * SIZE);
  leaveRoom(0, [E]);
  run(20_000);
  const heldCount = (): number =>
    checkers.chunks.filter(({ holders }) => holders.includes(E)).length;
  const before = heldCount();
  ok(sim.setCoding(A, true));
  run(40_000);
  expect([before > 0, heldCount()]).toEqual([true, before]);
});

test("a recovery that waits for its members makes copies only if they fit twice", () => {
  const { cluster, world, run, distinctForms, leaveRoom } = stocked(5, 8, { rows: [GC_HOLD] });
  leaveRoom(10 * SIZE);
  for (const id of [E, D]) {
    const member = { id, rank: cluster.ids.indexOf(id), birth: cluster.paxos.birthOf(id) };
    world.crashNode(id);
    cluster.paxos.request(A, { kind: "cluster.change", what: "remove", ...member });
    run(1_000);
  }
  run(40_000);
  expect([cluster.nodeAt(A)!.members(), distinctForms()]).toEqual([[A, B, C], ["3+2"]]);
  leaveRoom(20 * SIZE);
  run(40_000);
  expect(distinctForms()).toEqual(["copies"]);
});

test("the leader keeps only forms that leave a chunk as safe, however late it is asked", () => {
  const rules = { staying: [A, B, C, D, E], places: [], coding: null };
  const shardsOf = (dataCount: number, nodes: NodeId[]) =>
    nodes.map((node, position) => ({ dataCount, position, node }));
  const shards = [...shardsOf(3, [A, B, C, D]), ...shardsOf(2, [A, B, C])];
  const chunk = { id: "", size: SIZE, holders: [A, B, C], shards, isReduced: false };
  expect(withOnlyForms(rules, chunk, [null])).toEqual({ holders: [A, B, C], shards: [] });
  expect(withOnlyForms(rules, chunk, [CODE_3_2])).toBe(chunk);
  expect(withOnlyForms(rules, chunk, [CODE_2_1])).toBe(chunk);
  expect(withOnlyForms(rules, { ...chunk, isReduced: true }, [CODE_2_1]).holders).toEqual([]);
});

test("the leader counts the spreads of more older chunks than a status could read", () => {
  // The first chunks are written in the format before the counts.
  const rows: Op[] = [{ op: "put", key: FORMAT_KEY, value: Uint8Array.of(SPREADS_FORMAT - 1) }];
  const raise = spyOn(FormatUpgrader.prototype, "require").mockImplementation(function* () {});
  const { sim, clients, cluster, world, ok, run } = codedWorld(4, { rows });
  // The checkers read every chunk after each commit, which would take minutes here.
  const { check } = sim.checkers;
  sim.checkers.check = () => null;
  for (let at = 0; at < 600; at += 50)
    sim.wait(Array.from({ length: 50 }, (_, more) => clients.put(A, `k${at + more}`, 10)));
  const counts = () => spreadsIn(cluster.rowsAt(A)!);
  expect(counts().isComplete).toBe(false);
  raise.mockRestore();
  for (let at = 0; at < 600; at += 20) {
    ok(clients.put(B, `k${at}`, 10));
    run(100);
  }
  expect([counts().isComplete, chunkCountOf(counts().counted)]).toEqual([true, 600]);
  sim.checkers.check = check;
  world.crashNode(D);
  run(1_000);
  expect(checkMargin(sim)).toBeNull();
});
