/** The assessment and a drain's reservation on simulated whole nodes, in cases that few seeds reach. */

import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { quorumFix } from "../../src/engine/health/quorums.ts";
import { handleLogRead } from "../../src/engine/log/api/reads.ts";
import { LogCatchUp, logSizesIn } from "../../src/engine/operations/log/catch-up.ts";
import { invitedNodes } from "../../src/engine/paxos/services/cluster.ts";
import { adminNodeOf } from "../../src/engine/sim/operations/admin-transport.ts";
import { assessWorld } from "../../src/engine/sim/operations/assessment.ts";
import { checkHealthy } from "../../src/engine/sim/operations/checkers.ts";
import { liveChunks } from "../../src/engine/sim/s3/checkers.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { areas } from "../../src/repl/areas.ts";

function session(line: string) {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type(line);
  return { scenario, type, sim: scenario.open?.memory as NodeSim };
}

/** Checks O-healthy again and again until the cluster is called healthy. */
function expectWholeOnceHealthy({ world, operations, s3 }: NodeSim): void {
  const isHealthy = (): boolean => assessWorld(operations).overview.state === "healthy";
  for (const untilMs = world.nowMs + 30_000; !isHealthy() && world.nowMs < untilMs;)
    runFor(world, 20);
  expect([isHealthy(), checkHealthy(operations, s3.checkers)]).toEqual([true, null]);
}

test("a cluster is not called healthy before a stale mirror is clean again", () => {
  const { sim } = session("world node; crash c; write v fua; run 5s; mirror c slow 300ms; start c");
  expectWholeOnceHealthy(sim);
});

test("a cluster is not called healthy before a chunk has all its copies", () => {
  const { sim } = session("world node; volume delete v; crash c; s3 put 2500 docs/x; start c");
  expectWholeOnceHealthy(sim);
});

test("a reservation outlasts the boot number that S3 takes on the drained node", () => {
  const { sim, type } = session("world node; crash b; start b; run 3s; node drain b");
  const bootOfS3 = () => sim.s3.cluster.nodeAt(nodeId("b"))?.table.chunkIds.bootNumber;
  expect(bootOfS3()).toBeNull();
  type("s3 put 2500 docs/x --node b; run 2s");
  expect(bootOfS3()).toBeNumber();
  expect(assessWorld(sim.operations).overview.reserved).toBe("b");
});

test("a replaced node says that it is refilling from the moment at which it knows of its chunks", () => {
  const { sim } = session("world node; s3 put 2500 docs/x; run 3s; crash c; node replace c start");
  const [c, { cluster }] = [nodeId("c"), sim.s3];
  const claims = new Set<boolean>();
  runFor(sim.world, 10_000, () => {
    const table = cluster.paxos.isUp(c) ? cluster.nodeAt(c)?.table : undefined;
    const lacks =
      table?.deps.read(liveChunks).length === 1 && cluster.chunksAt(c).ids().length === 0;
    if (lacks) claims.add(table.check.isRefilling);
    return false;
  });
  expect([[...claims], cluster.nodeAt(c)?.table.check.isRefilling]).toEqual([[true], false]);
});

test("a cluster is not called healthy before a replaced node has its chunks again", () => {
  const { sim } = session(
    "world node; volume delete v; s3 put 2500 docs/x; run 3s; crash c; node replace c",
  );
  expectWholeOnceHealthy(sim);
});

test("S3 can lose only as many nodes as every stored object survives", () => {
  const { sim, type } = session("world node nodes=7; s3 put 2500 docs/x; run 3s");
  const s3 = () => assessWorld(sim.operations).quorums.find(({ name }) => name === "S3");
  const margins = [s3()?.margin];
  for (const id of "efg") {
    type(`crash ${id}; run 5s`);
    margins.push(s3()?.margin);
  }
  expect(margins).toEqual([2, 1, 0, -1]);
  expect(assessWorld(sim.operations).overview.problems.join()).toContain(
    "no copy that can be read",
  );
});

test("the nodes of one zone share no chunk, so their loss counts once", () => {
  const zones = [..."xyzxyzz"].map((zone, at) => `node zone ${"abcdefg"[at]} ${zone}`).join("; ");
  const { sim } = session(
    `world node nodes=7; node finalize; ${zones}; s3 put 2500 docs/x; crash c f g; run 5s`,
  );
  expect(assessWorld(sim.operations).quorums.find(({ name }) => name === "S3")?.margin).toBe(1);
});

test("no advice asks for a member that was removed", () => {
  const { sim } = session("world node; write v fua; node remove c; run 10s");
  const volume = assessWorld(sim.operations).quorums.find(({ name }) => name === "volume v");
  expect(quorumFix(volume!)).toStartWith("c has been removed, and cannot return: add a member");
});

test("doctor names the line that heals a volume whose mirror was on a removed member", () => {
  const { scenario, type } = session("world node; write v fua; node remove c; run 10s");
  expect(scenario.answer(parseCalls("doctor")).join()).toContain(
    "run `cairn volume mirror remove v c`",
  );
  type("volume mirror remove v c; wait healthy timeout=5s");
});

test("doctor names the line that ends an invitation whose node never started", () => {
  const { scenario, type, sim } = session("world node");
  const { members, operations } = sim;
  const interrupted = operations.start("add", (deps) => members.add(deps, nodeId("d"), true));
  const isInvited = () => operations.nodeAt(nodeId("a"))!.replica.chosen(invitedNodes).length > 0;
  runFor(sim.world, 1_000, isInvited);
  expect(interrupted.ended.isDone).toBe(false);
  // The operator's machine never hears the answer, so it starts no node.
  for (const id of ["a", "b", "c"]) type(`crash ${id} keep=all`);
  type("start all; sleep 5s");
  expect(scenario.answer(parseCalls("doctor")).join()).toContain("`cairn node remove d`");
  type("node remove d; wait healthy timeout=10s");
});

test("doctor names the line for an invited node that loses its disk before it joins", () => {
  const { scenario, type } = session("world node; node add d; lose-disk d; sleep 3s");
  expect(scenario.answer(parseCalls("doctor")).join()).toContain("`cairn node remove d` instead");
  type("node remove d; wait healthy timeout=10s");
});

test("doctor names a promotion for a node that became the log's primary while it was being removed", () => {
  const { scenario, sim, type } = session("world node nodes=5; auto on; put x 9000");
  const isLeaving = () =>
    assessWorld(sim.operations).overview.problems.join().includes("being removed");
  type("space a full; space c full; space d full; space e full; node remove b start");
  runFor(sim.world, 2_000, isLeaving);
  type("restart b; sleep 3s; log promote b");
  const [, line] = /`cairn (log promote \w+)`/.exec(scenario.answer(parseCalls("doctor")).join())!;
  type(`${line}; space a free; space c free; space d free; space e free; wait healthy timeout=60s`);
  expect(assessWorld(sim.operations).nodes.map(({ id }) => id)).toEqual(["a", "c", "d", "e"]);
});

test("a frontend that has missed entries denies none of them, and is ready only once it serves them", () => {
  const { scenario, sim, type } = session(
    "world node; log add count=1; merge run; crash c; log add count=300",
  );
  const { paxos, log } = sim.operations.services;
  const c = nodeId("c");
  const sizes = () => logSizesIn(paxos.snapOf(c), log.config(c))!;
  scenario.answer(parseCalls("merge run")); // its steps for c fail
  type("start c; run 5s");
  expect(sizes()).toMatchObject({ signed: 301, published: 1 });
  const read = (path: string, query = "") => {
    const snapshot = () => Object.assign(paxos.snapOf(c), { [Symbol.dispose]() {} });
    return handleLogRead(
      { method: "GET", target: `/log/${path}${query}` },
      path,
      snapshot,
      log.config(c),
    );
  };
  for (const [path, query] of [
    ["tile/0/000"],
    ["proof", "?index=300"],
    ["proof", "?index=0&size=301"],
  ])
    expect(() => read(path, query)).toThrow(expect.objectContaining({ code: "LOG_BEHIND" }));
  expect(read("tile/0/001")).toMatchObject({ status: 404 });
  expect(() => read("proof", "?index=301")).toThrow(expect.objectContaining({ code: "LOG_RANGE" }));
  const isReady = (): boolean =>
    sim.operations.finish(
      sim.operations.start("ask", (deps) => deps.admin(adminNodeOf(c), "GET /readyz", 5_000)),
    ).ready;
  expect(isReady()).toBe(false);
  type("merge run; run 1s");
  expect([sizes().published, isReady()]).toEqual([301, true]);
});

test("a frontend waits for missed entries while its copy grows, and not for later ones", () => {
  const catchUp = new LogCatchUp();
  const waits = (nowMs: number, copied: number, published = 1, signed = 9): boolean =>
    catchUp.look({ signed, published, copied }, nowMs) !== null;
  expect([waits(0, 1), waits(20_000, 2), waits(29_000, 2), waits(30_000, 2)]).toEqual([
    true,
    true,
    true,
    false,
  ]);
  expect(waits(31_000, 9, 9, 50)).toBe(false);
});
