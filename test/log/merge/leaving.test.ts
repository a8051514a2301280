/** A storage node that is leaving backs no further receipt, and adopts its spares. */
import { expect, test } from "bun:test";
import { CLIENT } from "../../../src/engine/base/ids.ts";
import { immediateTask, spawn } from "../../../src/engine/host/task.ts";
import { SPARE_TIMER } from "../../../src/engine/log/merge/storage/spares.ts";
import { untilSigned } from "../../../src/engine/operations/members/log-roles.ts";
import { storedEntriesOf } from "../../../src/engine/operations/members/settings.ts";
import { initialMap, putMap, settingsOf } from "../../../src/engine/paxos/cluster/cluster-map.ts";
import { applyFlush } from "../../../src/engine/sim/world/disk.ts";
import { A, B, bundle, C, configOf, range } from "./fixture.ts";
import { QueueCluster } from "./queue-cluster.ts";

const scope = { log: configOf(A).log, epoch: 1 };
const LARGE = range(0, 100);
const newCluster = (storages = "a,b,c") =>
  new QueueCluster(storages, { storagequorum: 2, backupquorum: 1 }).raiseFormat();
const entriesOf = (bench) => storedEntriesOf(bench.snap, bench.state.config);

/** Stores a cluster map on b in which it refuses entries, or is no member. */
function leave(cluster, members = cluster.storages) {
  const voters = members.map((id, at) => ({
    id,
    number: at + 1,
    rank: at,
    birth: new Uint8Array(8),
  }));
  const map = { ...initialMap(voters), version: 1 };
  const settings = members.includes(B) ? [{ ...settingsOf(map, B), refusesEntries: true }] : [];
  const { disk } = cluster.storage(B);
  const batch = [putMap({ ...map, settings })];
  disk.image = applyFlush(disk.image, { change: "commit", db: "replicated", batch });
}

test("a leaving node adopts its spares at its next look, and reports them until then", () => {
  const cluster = newCluster();
  const b = cluster.storage(B);
  cluster.add(A, ...LARGE);
  cluster.exchange(A);
  expect(entriesOf(b)).toEqual({
    stored: 0,
    signed: 0,
    spares: { first: 1, last: 1 },
    isClosed: false,
  });
  leave(cluster);
  b.fire(SPARE_TIMER);
  b.storeAll();
  expect(entriesOf(b)).toEqual({ stored: 100, signed: 0, spares: null, isClosed: true });
});

test.each([
  ["is leaving", [A, B, C]],
  ["was removed", [A, C]],
])("the copies of single and large adds pass over a node that %s", (_, members) => {
  for (const numbers of [[7], LARGE]) {
    const cluster = newCluster();
    leave(cluster, members);
    cluster.add(A, ...numbers);
    cluster.exchange(A);
    expect(cluster.storage(A).answers.has(1)).toBe(false);
    cluster.exchange(A);
    expect(cluster.storage(A).answers.get(1).kind).toBe("added");
    expect(entriesOf(cluster.storage(B))).toMatchObject({ stored: 0, spares: null });
  }
});

test("a write that was in flight when the node began to leave backs no receipt", () => {
  const requests = [
    [A, { kind: "storage.put", ...scope, bundle: bundle(1) }],
    [CLIENT, { kind: "add", bundle: bundle(1) }],
  ];
  for (const [from, body] of requests) {
    const cluster = newCluster();
    const b = cluster.storage(B);
    const id = b.request(from, body);
    leave(cluster);
    b.storeAll();
    cluster.exchange(B);
    expect(b.answers.get(id)).toMatchObject({ code: "NOT_READY", retry: true });
  }
});

test("a leaving node that the quorum still needs keeps copies, as entries of its own", () => {
  const cluster = newCluster("a,b");
  leave(cluster);
  cluster.add(A, ...LARGE);
  cluster.exchange(A);
  expect(cluster.storage(A).answers.get(1).kind).toBe("added");
  expect(entriesOf(cluster.storage(B))).toMatchObject({ stored: 100, spares: null });
});

test("the command waits until the node is closed, has no spares, and all that it then holds is signed", () => {
  const reports = [
    { stored: 5, signed: 5, spares: null, isClosed: false },
    { stored: 5, signed: 5, spares: { first: 1, last: 1 }, isClosed: true },
    { stored: 105, signed: 5, spares: null, isClosed: true },
    { stored: 105, signed: 105, spares: null, isClosed: true },
  ];
  const timers = [];
  const deps = {
    cluster: { nodes: [{ id: B }] },
    timeoutMs: 1_000,
    terminal: { logLine: () => {} },
    monotonicMs: () => 0,
    timer: (_ms, _name, work) => timers.push(work) && (() => {}),
    admin: (_node, route) =>
      immediateTask(() =>
        route === "GET /members/roles" ? { entries: reports.shift(), storagequorum: 2 } : {},
      ),
  };
  const waiting = spawn(untilSigned(deps, B, B));
  while (timers.length > 0) timers.shift()();
  waiting.result();
  expect(reports).toEqual([]);
});
