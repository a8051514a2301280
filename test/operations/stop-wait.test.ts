/** What `cairn node drain --stopping` waits for, and when it gives up. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { immediateTask } from "../../src/engine/host/task.ts";
import { StopNotice } from "../../src/engine/operations/stop-notice.ts";
import { awaitStop } from "../../src/engine/operations/stop-wait.ts";
import { QUIET_METRICS } from "../admin/made-up.ts";
import { B, MadeUpCluster, NODES } from "./made-up-cluster.ts";

type Provoke = (cluster: MadeUpCluster) => unknown;

function stopB(cluster: MadeUpCluster, nameless = ""): unknown {
  const isNameGone = ({ id }) => immediateTask(() => nameless.includes(id));
  return cluster.run(awaitStop({ ...cluster.deps, timeoutMs: 50_000, isNameGone }, B));
}

function change({ statuses }: MadeUpCluster, changes: object): void {
  for (const { id } of NODES) statuses[id] = changes;
}

function withoutC(): MadeUpCluster {
  const cluster = new MadeUpCluster();
  change(cluster, { paxos: { silent: ["c"] } });
  cluster.answers["c GET /status"] = new EngineError("UNAVAILABLE", "it is down");
  return cluster;
}

test("a stop waits while it would cost the quorum, and tells its node why", () => {
  const cluster = withoutC();
  expect(stopB(cluster)).toContain("b cannot be stopped yet: Paxos needs 2 and would have 1");
  expect(new Set(cluster.writes)).toEqual(new Set(["b POST /drain/wait"]));
  expect(cluster.notes).toHaveLength(1);
});

test.each<[string, Provoke]>([
  ["nothing is wrong", () => {}],
  [
    "its present settings would not start",
    ({ answers }) => (answers["b GET /doctor"] = { start: { refusal: { text: "no key" } } }),
  ],
  [
    "a member has another token by now",
    ({ answers }) => {
      for (const route of ["status", "s3/status", "doctor"])
        answers[`c GET /${route}`] = new EngineError("NOT_ALLOWED", "wrong token");
    },
  ],
  ["a quorum has no member to spare", (cluster) => change(cluster, { log: { backupquorum: 2 } })],
  [
    "a quorum is lost anyway",
    ({ answers }) => {
      for (const id of "bc")
        answers[`${id} GET /metrics`] = `${QUIET_METRICS}cairn_damaged{part="log"} 1\n`;
    },
  ],
])("a stop goes ahead after a drain if %s", (_, provoke) => {
  const cluster = new MadeUpCluster();
  provoke(cluster);
  expect(stopB(cluster)).toEqual({ id: "b", notDrained: null });
  expect(cluster.writes).toContain("b POST /drain");
});

test.each<[string, Provoke]>([
  ["the cluster has no leader", (cluster) => change(cluster, { paxos: { leader: null } })],
  [
    "it does not work as a member",
    ({ answers }) => (answers["b GET /status"] = new EngineError("TLS_UNTRUSTED", "expired")),
  ],
  [
    "every other node is being stopped",
    (cluster) => {
      cluster.reserved = { id: "c", run: "1" };
      cluster.statuses["a"] = { ...cluster.statuses["a"], stopWait: "c is down" };
    },
  ],
])("a stop goes ahead without a drain once, for 20 s, %s", (notDrained, provoke) => {
  const cluster = withoutC();
  provoke(cluster);
  expect(stopB(cluster)).toEqual({ id: "b", notDrained });
  expect(cluster.nowMs).toBeGreaterThanOrEqual(20_000);
});

test("two stops both wait for a node that has failed, until the others' names are gone", () => {
  const stopWithout = (names: string): unknown => {
    const cluster = withoutC();
    cluster.statuses["a"] = { ...cluster.statuses["a"], stopWait: "c is down" };
    return stopB(cluster, names);
  };
  expect(stopWithout("c")).toContain("b cannot be stopped yet");
  const notDrained = "the other nodes have lost their host names";
  expect(stopWithout("ac")).toEqual({ id: "b", notDrained });
});

test("a node that the others do not hear does not wait for another's reservation", () => {
  const cluster = new MadeUpCluster();
  cluster.reserved = { id: "c", run: "1" };
  change(cluster, { paxos: { silent: ["b"] } });
  expect(stopB(cluster)).toEqual({ id: "b", notDrained: "it does not work as a member" });
});

test("elections that each take less than 20 s do not end the wait", () => {
  const cluster = withoutC();
  cluster.after["POST /drain/wait"] = () => {
    const isElecting = cluster.nowMs % 20_000 < 15_000;
    change(cluster, { paxos: { silent: ["c"], leader: isElecting ? null : "a" } });
  };
  expect(stopB(cluster)).toContain("b cannot be stopped yet");
});

test("an operator lets go only the stop that is waiting", () => {
  let nowMs = 0;
  const quiet = (): void => {};
  const events = { info: quiet, warn: quiet, error: quiet };
  const notice = new StopNotice({ monotonicMs: () => nowMs, events });
  const repeat = (): boolean => notice.repeat({ reason: "c is down" }).isLetGo;
  expect([notice.letGo().wasWaiting, repeat(), notice.status()]).toEqual([
    false,
    false,
    "c is down",
  ]);
  expect([notice.letGo().wasWaiting, repeat()]).toEqual([true, true]);
  nowMs += 60_000;
  expect([notice.status(), repeat()]).toEqual([null, false]);
});
