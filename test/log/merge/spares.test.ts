/** A storage node keeps the second copy of a large add as a spare, until it is released or adopted. */
import { expect, test } from "bun:test";
import { CLIENT } from "../../../src/engine/base/ids.ts";
import {
  RELEASE_WAIT_MS,
  SPARE_TIMER,
  spareNumbers,
} from "../../../src/engine/log/merge/storage/spares.ts";
import { flipBit } from "../../../src/engine/sim/world/disk.ts";
import { logKeys } from "../../../src/engine/store/keys.ts";
import { A, B, bundle, C, configOf, hashesOf, hexes, P, range } from "./fixture.ts";
import { QueueCluster } from "./queue-cluster.ts";

const scope = { log: configOf(A).log, epoch: 1 };
const LARGE = range(0, 100);
const QUORUMS = { storagequorum: 2, backupquorum: 1 };
const newCluster = (change = {}) =>
  new QueueCluster("a,b,c", { ...QUORUMS, ...change }).raiseFormat();
const sparesOn = (bench) => spareNumbers(bench.snap, scope.log).length;

function added(cluster = newCluster()) {
  cluster.add(A, ...LARGE);
  cluster.exchange(A);
  return { cluster, a: cluster.storage(A), b: cluster.storage(B) };
}

function pass(bench, forMs) {
  const untilMs = bench.timeMs + forMs;
  while (bench.timeMs < untilMs && bench.fire(SPARE_TIMER)) bench.storeAll();
}

const release = (bench, settledSeq, boot = "a.1", from = A) =>
  bench.request(from, { kind: "storage.release", ...scope, boot, settledSeq });
const spare = (bench) =>
  bench.request(A, {
    kind: "storage.spare",
    ...scope,
    boot: "a.1",
    endSeq: 100,
    bundle: bundle(...LARGE),
  });

test("a spare is not listed, and goes once its entries are signed", () => {
  const { cluster, a, b } = added();
  expect(a.answers.get(1).kind).toBe("added");
  expect([sparesOn(b), b.state.storedSeq]).toEqual([1, 0]);
  cluster.fetchAll();
  a.request(P, { kind: "storage.settle", ...scope, born: "a.1", settledSeq: 100 });
  a.storeAll();
  cluster.exchange(A);
  pass(b, 60_000);
  expect([sparesOn(b), b.state.storedSeq, b.timers.has(SPARE_TIMER)]).toEqual([0, 0, false]);
});

test.each([
  ["a large add", LARGE],
  ["a single add", [7]],
])("%s is ordered soon after its storage node is lost", (_, numbers) => {
  const cluster = newCluster();
  cluster.add(A, ...numbers);
  cluster.exchange(A);
  cluster.silent.add(A);
  pass(cluster.storage(B), RELEASE_WAIT_MS);
  cluster.round();
  expect(cluster.order()).toEqual(hexes(hashesOf(...numbers)));
  expect(sparesOn(cluster.storage(B))).toBe(0);
});

test.each([
  ["of only some entries", [99]],
  ["from another run of the sender", [100, "a.2"]],
  ["from another node", [100, "a.1", C]],
])("a release %s drops nothing", (_, words) => {
  const { b } = added();
  release(b, ...words);
  pass(b, RELEASE_WAIT_MS);
  expect(b.state.storedSeq).toBe(100);
});

test("a sender's progress delays the adoption for at most a tenth of the promise", () => {
  const { b } = added();
  for (const second of range(0, 6)) {
    expect(b.state.storedSeq).toBe(0);
    release(b, second);
    pass(b, 1_000);
  }
  expect(b.state.storedSeq).toBe(100);
});

test("a start adopts the spares that it finds, and a new one overwrites none", () => {
  const { cluster } = added();
  const b = cluster.boot(B);
  cluster.add(A, ...range(100, 200));
  cluster.exchange(A);
  expect(sparesOn(b)).toBe(2);
  pass(b, 1);
  expect([sparesOn(b), b.state.storedSeq]).toEqual([1, 100]);
});

test("a spare is confirmed only once it is durable, and its release may come first", () => {
  const b = newCluster().storage(B);
  const id = spare(b);
  release(b, 100);
  b.fire(SPARE_TIMER);
  expect(b.answers.has(id)).toBe(false);
  b.storeAll();
  expect(b.answers.get(id)).toEqual({ kind: "storage.kept", count: 100 });
  pass(b, 60_000);
  expect([sparesOn(b), b.state.storedSeq]).toEqual([0, 0]);
});

test("a full disk refuses a spare, and only delays an adoption", () => {
  const { b } = added();
  const id = spare(b);
  b.refuseNext();
  expect(b.answers.get(id).code).toBe("STORE_FULL");
  while (b.writes.length === 0 && b.fire(SPARE_TIMER));
  b.refuseNext();
  pass(b, 1_000);
  expect([sparesOn(b), b.state.storedSeq]).toEqual([1, 0]);
  pass(b, RELEASE_WAIT_MS);
  expect([sparesOn(b), b.state.storedSeq]).toEqual([0, 100]);
});

test("a damaged spare is dropped, and the role goes on", () => {
  const { b } = added();
  b.disk.image = flipBit(b.disk.image, "log", logKeys.spare(scope.log, 1), 400);
  pass(b, 60_000);
  expect([sparesOn(b), b.state.storedSeq, b.halted]).toEqual([0, 0, null]);
});

test("an adopted entry is copied again before it gets a receipt here", () => {
  const { cluster, b } = added();
  pass(b, RELEASE_WAIT_MS);
  const id = b.request(CLIENT, { kind: "add", bundle: bundle(7) });
  b.storeAll();
  expect(b.answers.has(id)).toBe(false);
  cluster.exchange(B);
  expect(b.answers.get(id).kind).toBe("added");
});

test("an entry of a large add gets the same receipt again, also after a restart", () => {
  const { cluster, a } = added(newCluster({ receiptKeys: {} }));
  const first = new TextDecoder().decode(a.answers.get(1).lines).split("\n")[7];
  const again = cluster.boot(A);
  again.timeMs += 5_000;
  cluster.add(A, 7);
  cluster.exchange(A);
  expect(new TextDecoder().decode(again.answers.get(1).lines)).toBe(`${first}\n`);
});

test.each([
  ["in format 1", () => new QueueCluster("a,b", QUORUMS)],
  ["with backupquorum 0", () => newCluster({ backupquorum: 0 })],
])("no spare is sent %s", (_, make) => {
  const cluster = make();
  cluster.add(A, ...LARGE);
  expect(cluster.storage(A).sent.map(({ body }) => body.kind)).toEqual([
    "storage.put",
    "storage.ready",
  ]);
});

test("a node that still has format 1 lists a spare's entries at once", () => {
  const b = new QueueCluster("a,b", QUORUMS).storage(B);
  spare(b);
  b.storeAll();
  expect([sparesOn(b), b.state.storedSeq]).toEqual([0, 100]);
});
