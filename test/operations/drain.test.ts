/** The guards of `cairn node drain`, against made-up nodes and a clock that leaps from timer to timer. */
import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { Future } from "../../src/engine/host/task.ts";
import { drain, handOverVolumes, stepAside } from "../../src/engine/operations/drain.ts";
import { attempt } from "../../src/engine/operations/tasks.ts";
import type { VolumeNode } from "../../src/engine/volume/node.ts";
import { s3StatusOf, volumeOf } from "../admin/made-up.ts";
import { B, MadeUpCluster, NODES } from "./made-up-cluster.ts";

const narrowTo = (id: string): object => ({ peers: [{ id, dropsLargePackets: true }] });
const refusal = (code: EngineError["code"]): EngineError => new EngineError(code, `a ${code}`);

test("a drain reserves its node, and has it hand over", () => {
  const cluster = new MadeUpCluster();
  expect(cluster.drainB()).toEqual({ id: "b", leader: "a", isPrimary: false, isReserved: true });
  expect([cluster.reserved, cluster.notes]).toEqual([{ id: "b", run: "1" }, []]);
  expect(cluster.writes).toContain("b POST /drain");
});

test.each<[string, (cluster: MadeUpCluster) => unknown]>([
  ["no node answers", ({ answers }) => (answers["GET /status"] = refusal("UNAVAILABLE"))],
  [
    "the cluster has no leader",
    ({ statuses }) => {
      for (const { id } of NODES) statuses[id] = { paxos: { leader: null } };
    },
  ],
  ["c has just started", ({ statuses }) => (statuses["c"] = { uptimeMs: 1_000 })],
  [
    "b could not start again: no key",
    ({ answers }) => (answers["b GET /doctor"] = { start: { refusal: { text: "no key" } } }),
  ],
  ["a cannot reach c", (cluster) => cluster.cutLinkFromAToC()],
  [
    "the link from node a to node c drops large packets",
    ({ answers }) => (answers["a GET /doctor"] = narrowTo("c")),
  ],
  [
    "c does not say whether its links carry large packets",
    ({ answers }) => (answers["c GET /doctor"] = refusal("TIMEOUT")),
  ],
  [
    "a does not use the chunk store of c yet",
    ({ answers }) => (answers["a GET /s3/status"] = s3StatusOf("a", { down: ["c"] })),
  ],
])("a drain waits, and reserves nothing, while %s", (reason, provoke) => {
  const cluster = new MadeUpCluster();
  provoke(cluster);
  expect(cluster.drainB()).toContain(reason);
  expect(cluster.writes).toEqual([]);
});

test("the hint is to add a mirror if the node has a volume's only one, and otherwise to wait", () => {
  function hintWith(volume: object): unknown {
    const cluster = new MadeUpCluster();
    cluster.answers["GET /volumes"] = { volumes: [volume] };
    function* hintOfDrain() {
      return ((yield* attempt(drain(cluster.deps, B))) as EngineError).hint;
    }
    return cluster.run(hintOfDrain());
  }
  const mirrors = volumeOf("v")["mirrors"].filter(({ node }) => node === "b");
  expect(hintWith(volumeOf("v", { owner: "b", writeQuorum: 1, mirrors }))).toContain(
    "waiting cannot help: add a mirror with `cairn volume mirror add v NODE`",
  );
  expect(hintWith(volumeOf("v", {}, { c: { state: "stale" } }))).toContain("raise --timeout");
});

test("a node that cannot tell whether it could start again is drained", () => {
  const cluster = new MadeUpCluster();
  cluster.answers["b GET /doctor"] = refusal("TIMEOUT");
  expect(cluster.drainB()).toMatchObject({ id: "b" });
});

test("a node is drained although its own links drop large packets", () => {
  const cluster = new MadeUpCluster();
  cluster.answers["GET /doctor"] = narrowTo("b");
  cluster.answers["b GET /doctor"] = narrowTo("a");
  expect(cluster.drainB()).toMatchObject({ id: "b" });
});

test("a fault just before the reservation stops the drain before anything is handed over", () => {
  const cluster = new MadeUpCluster();
  cluster.after["POST /drain/reserve"] = cluster.cutLinkFromAToC;
  expect(cluster.drainB()).toContain("a cannot reach c");
  expect(cluster.writes).not.toContain("b POST /drain");
});

test("a fault during the handover fails the drain, which takes back only its own reservation", () => {
  for (const found of [null, { id: "b", run: "1" }]) {
    const cluster = new MadeUpCluster();
    cluster.reserved = found;
    cluster.after["POST /drain"] = cluster.cutLinkFromAToC;
    expect(cluster.drainB()).toContain("a cannot reach c");
    expect(cluster.reserved).toBe(found);
  }
});

test("a drain that cannot take its reservation back says so", () => {
  const cluster = new MadeUpCluster();
  cluster.answers["POST /drain"] = refusal("FAILED");
  cluster.answers["POST /drain/cancel"] = refusal("PAXOS_NO_QUORUM");
  expect(cluster.drainB()).toBe("a FAILED");
  expect(cluster.notes).toEqual([expect.stringContaining("cairn node drain b --cancel")]);
});

test("an interrupted drain stops waiting", () => {
  const cluster = new MadeUpCluster();
  cluster.cutLinkFromAToC();
  cluster.isInterrupted = true;
  expect([cluster.drainB(), cluster.nowMs]).toEqual([expect.stringContaining("cannot be"), 0]);
});

test("a reservation whose outcome is unknown is an obstacle, and a refused one an error", () => {
  const endWith = (code: EngineError["code"]): unknown => {
    const cluster = new MadeUpCluster();
    cluster.answers["POST /drain/reserve"] = refusal(code);
    return cluster.drainB();
  };
  expect(endWith("PAXOS_OUTCOME_UNKNOWN")).toContain("the reservation cannot be changed");
  expect(endWith("UNKNOWN_NODE")).toBe("a UNKNOWN_NODE");
});

test("a node that is down is drained without a handover, although chunks lack its copies", () => {
  const cluster = new MadeUpCluster();
  cluster.statuses["a"] = { paxos: { silent: ["b"] } };
  cluster.answers["b GET /status"] = refusal("UNAVAILABLE");
  cluster.answers["GET /s3/status"] = s3StatusOf("a", { underReplicated: 1, down: ["b"] });
  expect(cluster.drainB()).toMatchObject({ isReserved: true });
  expect(cluster.writes).not.toContain("b POST /drain");
});

test("a node that is stopping need not hand over", () => {
  const cluster = new MadeUpCluster();
  cluster.answers["POST /drain"] = refusal("NOT_READY");
  expect([cluster.drainB(), cluster.notes]).toMatchObject([{ id: "b" }, []]);
});

test("a drain waits until a restarted node has ended its reservation", () => {
  const cluster = new MadeUpCluster();
  cluster.reserved = { id: "c", run: "1" };
  cluster.statuses["c"] = { run: "2" };
  expect(cluster.drainB()).toContain("the reservation of c is ending");
});

test("a replica or a volume that never answers does not hold up the handover", () => {
  const cluster = new MadeUpCluster();
  const ask = () => new Future<never>()[Symbol.iterator]();
  cluster.run(stepAside({ ...cluster.deps, ask }));
  const lane = { owners: new Map(), isHandingOver: true } as unknown as VolumeNode;
  cluster.run(handOverVolumes(lane, cluster.deps));
  expect(cluster.nowMs).toBeLessThan(15_000);
});
