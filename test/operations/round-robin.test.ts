/** Which of three made-up nodes gets a request, when some of them lack a quorum. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { sleep } from "../../src/engine/host/host.ts";
import type { Task } from "../../src/engine/host/task.ts";
import type { CommandDeps } from "../../src/engine/operations/deps.ts";
import { callVolumeRoute } from "../../src/engine/operations/mirrors.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import { MadeUpCluster, NODES } from "./made-up-cluster.ts";

const name = "v";
const ASSIGN = { name, body: { expected: null, attachment: "pod", machine: "m" } };

type Behaviour = {
  /** From this time on, the node says that it has no quorum. */
  readonly cutAtMs?: number;
  readonly takesMs?: number;
  readonly error?: EngineError;
};

/** A node answers with its name. */
function clusterOf(behaviours: Record<string, Behaviour>) {
  const clock = new MadeUpCluster();
  const asked: string[] = [];
  function* admin({ id }: { id: string }, route: string): Task<unknown> {
    const { cutAtMs = Infinity, takesMs = 0, error } = behaviours[id] ?? {};
    if (route === "GET /health")
      return { missing: clock.nowMs >= cutAtMs ? [{ step: "quorum" }] : [] };
    asked.push(id);
    yield* sleep(clock.deps, takesMs, "work");
    if (error !== undefined) throw error;
    return id;
  }
  const deps = { ...clock.deps, admin, cluster: { name: "", nodes: [...NODES] } } as CommandDeps;
  function call(route: string, request: object = {}, needsQuorum = false): unknown {
    function* task(): Task<unknown> {
      const end = yield* attempt(
        callVolumeRoute(deps, route as never, request as never, needsQuorum),
      );
      return end instanceof EngineError ? end.code : end;
    }
    return clock.run(task());
  }
  return { call, asked };
}
const CUT_OFF = { cutAtMs: 0 };
const ALL_CUT_OFF = { a: CUT_OFF, b: CUT_OFF, c: CUT_OFF };

test("a node without a quorum is asked only if no other has one", () => {
  expect(clusterOf({ a: CUT_OFF }).call("POST /volumes")).toBe("b");
  expect(clusterOf({ a: CUT_OFF, b: CUT_OFF }).call("GET /volumes")).toBe("c");
  expect(clusterOf(ALL_CUT_OFF).call("GET /volumes")).toBe("a");
  const busy = { error: new EngineError("LOG_BUSY", "") };
  expect(clusterOf({ a: CUT_OFF, b: busy, c: busy }).call("POST /volumes")).toBe("LOG_BUSY");
});

test("the next request begins with the node that has answered", () => {
  const { call, asked } = clusterOf({ a: { error: new EngineError("PAXOS_NO_QUORUM", "") } });
  call("GET /volumes");
  call("GET /volumes");
  expect(asked).toEqual(["a", "b", "b"]);
});

test("only a request that is safe to repeat leaves a node that loses its quorum", () => {
  const a = { cutAtMs: 1_000, takesMs: 4_000, error: new EngineError("PAXOS_OUTCOME_UNKNOWN", "") };
  const late = { ...a, takesMs: 9_000 };
  expect(clusterOf({ a: late }).call("GET /volumes")).toBe("b");
  const suspended = { ...a, error: new EngineError("VOLUME_SUSPENDED", "") };
  expect(clusterOf({ a: suspended }).call("POST /volumes/:name/assign", ASSIGN)).toBe("b");
  const { call, asked } = clusterOf({ a });
  expect([call("POST /volumes/:name/snapshots"), asked]).toEqual(["PAXOS_OUTCOME_UNKNOWN", ["a"]]);
});

test("a slow node keeps its request while it has a quorum, or no other has", () => {
  for (const behaviours of [{ a: {} }, ALL_CUT_OFF]) {
    const { call, asked } = clusterOf({ ...behaviours, a: { ...behaviours.a, takesMs: 4_000 } });
    expect([call("GET /volumes"), asked]).toEqual(["a", ["a"]]);
  }
});

test("an abandoned write stays unknown, whatever the other nodes say", () => {
  const refusing = { error: new EngineError("PAXOS_NO_QUORUM", "") };
  const { call } = clusterOf({ a: { cutAtMs: 1, takesMs: 9_000 }, b: refusing, c: refusing });
  expect(call("POST /volumes/:name/assign", ASSIGN)).toBe("PAXOS_OUTCOME_UNKNOWN");
});
