/** The assessment and a drain's reservation on simulated whole nodes, in cases that few seeds reach. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import type { NodeSim } from "../../src/engine/sim/node/area.ts";
import { assessWorld } from "../../src/engine/sim/operations/assessment.ts";
import { checkHealthy } from "../../src/engine/sim/operations/checkers.ts";
import { parseCalls } from "../../src/engine/sim/scenario/grammar.ts";
import { Scenario } from "../../src/engine/sim/scenario/script.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { areas } from "../../src/repl/areas.ts";

function session(line: string) {
  const scenario = new Scenario(areas, {});
  const type = (text: string): void =>
    expect(scenario.answer(parseCalls(text)).join("\n")).not.toContain("error[");
  type(line);
  return { type, sim: scenario.open?.memory as NodeSim };
}

/** Checks O-healthy again and again until the cluster is called healthy. */
function expectWholeOnceHealthy({ world, operations, s3 }: NodeSim): void {
  const isHealthy = (): boolean => assessWorld(operations).overview.state === "healthy";
  for (const untilMs = world.nowMs + 30_000; !isHealthy() && world.nowMs < untilMs; )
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
  const bootOfS3 = () => sim.s3.cluster.nodeAt(nodeId("b"))?.table.sessions.bootNumber;
  expect(bootOfS3()).toBeNull();
  type("s3 put 2500 docs/x --node b; run 2s");
  expect(bootOfS3()).toBeNumber();
  expect(assessWorld(sim.operations).overview.reserved).toBe("b");
});
