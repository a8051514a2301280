/** A leader asks itself for a hold over a link, which can break like any other. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { profileNamed } from "../../src/engine/sim/sync/profiles.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { DAEMON } from "../../src/engine/sim/world/process.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";

test("a leader that loses the link to itself keeps its holds", () => {
  const [a, c] = [nodeId("a"), nodeId("c")];
  const sync = profileNamed("default", 1, "full");
  const scenario = new ScriptedPaxos({ seed: 1, nodeCount: 3, keepCount: 4, sync });
  const { world } = scenario;
  scenario.begin(20, { ids: [c], at: 2 });
  world.startNode(c);
  expect(runFor(world, 10_000, () => scenario.syncOf(a)?.holds.size === 1)).toBe("met");
  world.inject(world.running(a, DAEMON)!, { kind: "lost", peer: a }, "a lost link");
  runFor(world, 0);
  expect([scenario.stateOf(a)?.leader, scenario.syncOf(a)?.holds.size]).toEqual([a, 1]);
});
