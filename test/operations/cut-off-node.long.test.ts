/** What commands and the CSI driver get from simulated whole nodes while the first of them is cut off. */

import { expect, test } from "bun:test";
import type { JsonRoute } from "../../src/engine/admin/table.ts";
import { volumeTasks } from "../../src/engine/admin/volumes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { parseCalls } from "../../src/engine/debugger/grammar/grammar.ts";
import type { NodeSim } from "../../src/engine/debugger/node/area.ts";
import { Scenario } from "../../src/engine/debugger/scenario/script.ts";
import { sleep } from "../../src/engine/host/host.ts";
import type { Task } from "../../src/engine/host/task.ts";
import type { RouteArgs } from "../../src/engine/operations/admin-calls.ts";
import type { CommandDeps } from "../../src/engine/operations/deps.ts";
import { callVolumeRoute } from "../../src/engine/operations/mirrors.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import { adminNodeOf } from "../../src/engine/sim/operations/admin-transport.ts";
import type { RunningNode } from "../../src/engine/sim/operations/running-node.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import type { VolumeNode } from "../../src/engine/volume/node.ts";
import { areas } from "../../src/repl/areas.ts";

const [a, b, c] = [nodeId("a"), nodeId("b"), nodeId("c")];
const TIMEOUT_MS = 10_000;
const name = "pvc";
const ASSIGN = "POST /volumes/:name/assign";
const ROUTES = [
  "POST /volumes",
  "GET /volumes/:name",
  ASSIGN,
  "POST /volumes/:name/resize",
  "GET /volumes/:name/snapshots",
  "POST /volumes/:name/snapshots",
  "DELETE /volumes/:name/snapshots/:snapshot",
  "POST /volumes/:name/remove-mirror",
] as const;
const toMachine = (attachment: string | null, expected: string | null = null) => ({
  name,
  body: { expected, attachment, machine: attachment && "m" },
});
const codeOf = (outcome: unknown): unknown =>
  outcome instanceof EngineError ? outcome.code : outcome;

/** Three nodes with a claimed volume, of which `a` is the owner. */
function claimed(seed = 1) {
  const scenario = new Scenario(areas, {});
  expect(scenario.answer(parseCalls(`world node seed=${seed}`)).join()).not.toContain("error[");
  const { operations, world } = scenario.open!.memory as NodeSim;
  const inLane = (route: (typeof ROUTES)[number]) => (node: RunningNode, call: object) =>
    node.inVolumes((lane) => volumeTasks(lane)[route](call as never) as Task<never>);
  operations.transport.serve(Object.fromEntries(ROUTES.map((route) => [route, inLane(route)])));
  const run = <T>(task: (deps: CommandDeps) => Task<T>): T | EngineError =>
    operations.finish(operations.start("test", (deps) => attempt(task(deps)), TIMEOUT_MS));
  /** Calls a route as the CSI driver does. */
  const call = <R extends JsonRoute>(route: R, request: RouteArgs<R>) =>
    run((deps) => callVolumeRoute(deps, route, request, true));
  /** Calls a route of one node, without the client's checks. */
  const at = (id: string, route: JsonRoute, request: object) =>
    run((deps) => deps.admin(adminNodeOf(id), route, TIMEOUT_MS, request as never));
  const body = { name, sizeBytes: 65_536, on: [a, b, c], claim: "shop/db" };
  call("POST /volumes", { body });
  expect(call(ASSIGN, toMachine(null))).toMatchObject({ owner: "a", isCommitted: true });
  const cutOff = (id = a): void => {
    for (const other of [a, b, c]) {
      world.network.cut(id, other);
      world.network.cut(other, id);
    }
  };
  return { world, operations, run, call, at, cutOff };
}

test.each([0, 400, 900, 1_300, 2_000, 20_000])(
  "a volume is assigned and grown through another node, %i ms after its owner was cut off",
  (afterMs) => {
    for (const seed of [1, 2, 3]) {
      const { world, call, cutOff } = claimed(seed);
      cutOff();
      runFor(world, afterMs);
      const startMs = world.nowMs;
      expect(call(ASSIGN, toMachine("pod"))).toMatchObject({ assignment: { attachment: "pod" } });
      expect(world.nowMs - startMs).toBeLessThan(5_000);
      const body = { sizeBytes: 131_072 };
      expect(call("POST /volumes/:name/resize", { name, body })).toMatchObject(body);
    }
  },
);

test("a command that a node has sent to a cut-off owner goes on to the new one", () => {
  const { world, operations, at, cutOff } = claimed();
  // A real link that only drops packets does not break for a long time.
  function* keepLinks(lane: VolumeNode): Task {
    lane.lost = () => {};
    yield* sleep(lane.host, 0, "test");
  }
  operations.finish(operations.start("hook", () => operations.nodeAt(b)!.inVolumes(keepLinks)));
  cutOff();
  const startMs = world.nowMs;
  expect(at(b, ASSIGN, toMachine("pod"))).toMatchObject({ isCommitted: true });
  expect(world.nowMs - startMs).toBeLessThan(5_000);
});

/** `a` is cut off, and has missed an assignment and a snapshot. */
function lagging() {
  const cluster = claimed();
  cluster.cutOff();
  cluster.call(ASSIGN, toMachine("pod"));
  const taken = cluster.call("POST /volumes/:name/snapshots", { name, body: { name: "monday" } });
  expect(taken).toMatchObject({ name: "monday" });
  return cluster;
}

test("a node without a quorum does not say that a snapshot or a mirror is missing", () => {
  const { at } = lagging();
  expect(
    [
      at(a, "DELETE /volumes/:name/snapshots/:snapshot", { name, snapshot: "monday" }),
      at(a, "GET /volumes/:name/snapshots", { name }),
      at(a, "POST /volumes/:name/remove-mirror", { name, body: { node: "d" } }),
      at(a, "GET /volumes/:name", { name: "other" }),
    ].map(codeOf),
  ).toEqual(Array(4).fill("PAXOS_NO_QUORUM"));
});

test.each(["GET /volumes", "GET /volumes/:name"] as const)(
  "%s says that it may be outdated, or fails if it must be current",
  (route) => {
    const { at } = lagging();
    const query = { consistency: "linearizable" };
    expect(at(a, route, { name })).toMatchObject({ mayBeOutdated: true });
    expect(codeOf(at(a, route, { name, query }))).toBe("PAXOS_NO_QUORUM");
    expect(at(b, route, { name, query })).not.toHaveProperty("mayBeOutdated");
    expect(at(b, route, { name })).not.toHaveProperty("mayBeOutdated");
    expect(codeOf(at(b, route, { name, query: { consistency: "some" } }))).toBe("USAGE");
  },
);

test("the driver reads the current state or nothing, and a person still gets a status", () => {
  const { world, run, call, cutOff } = lagging();
  const current = { assignment: { attachment: "pod" }, snapshotCount: 1 };
  expect(call("GET /volumes/:name", { name })).toMatchObject(current);
  cutOff(b);
  runFor(world, 5_000);
  expect(codeOf(call("GET /volumes/:name", { name }))).toBe("PAXOS_NO_QUORUM");
  expect(codeOf(call("GET /volumes", {}))).toBe("PAXOS_NO_QUORUM");
  expect(run((deps) => callVolumeRoute(deps, "GET /volumes/:name", { name }))).toMatchObject({
    mayBeOutdated: true,
  });
});

test("a status has the committed assignment, even if the owner has not learnt of it", () => {
  const { at, operations } = claimed();
  const owner = operations.nodeAt(a)!;
  function* commitUnseen(lane: VolumeNode): Task {
    const map = lane.maps().find((each) => each.name === name)!;
    const claim = { ...map.claim!, assignment: { attachment: "pod", machine: "m" } };
    yield* lane.host.ask({ kind: "volume.swap", map: { ...map, claim, version: map.version + 1 } });
  }
  operations.finish(operations.start("swap", () => owner.inVolumes(commitUnseen)));
  expect(at(b, "GET /volumes/:name", { name })).toMatchObject({
    assignment: { attachment: "pod" },
  });
});

test("a node that loses its quorum after taking a snapshot does not say that nothing was done", () => {
  const { at, operations, cutOff } = claimed();
  function* cutAfterReply({ calls, host }: VolumeNode): Task {
    const reply = calls.reply.bind(calls);
    calls.reply = function* (to, body, timeoutMs) {
      const result = yield* reply(to, body, timeoutMs);
      if (!("json" in body && body.json.includes("monday"))) return result;
      cutOff(b);
      yield* sleep(host, 3_000, "test");
      return result;
    };
    yield* sleep(host, 0, "test");
  }
  operations.finish(operations.start("hook", () => operations.nodeAt(b)!.inVolumes(cutAfterReply)));
  const taken = at(b, "POST /volumes/:name/snapshots", { name, body: { name: "monday" } });
  expect(taken).toMatchObject({
    code: "PAXOS_OUTCOME_UNKNOWN",
    message: expect.stringContaining("b: "),
  });
  expect(at(c, "GET /volumes/:name", { name })).toMatchObject({ snapshotCount: 1 });
});
