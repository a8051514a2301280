/** Uploads, downloads and refills over long and thin links, and beside one slow store, in the simulator. */
import { expect, test } from "bun:test";
import { Future, immediateTask, spawn } from "../../src/engine/host/task.ts";
import { WHOLE_NODE_WIRE } from "../../src/engine/sim/node/cluster.ts";
import type { SimS3Request } from "../../src/engine/sim/s3/replies.ts";
import { S3Sim } from "../../src/engine/sim/s3/simulation.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { onlyComputes } from "../only-computes.ts";
import { A, ALL, B, C, changeLinks, MIB, markCount, msUntil } from "../sim/slow-links.ts";

onlyComputes();

/** It holds 5 MB, which is more than twice the window towards a near store. */
const LONG = { mbitPerSecond: 400, delayMs: [50, 50] } as const;
const THIN = { mbitPerSecond: 20 };

function cluster() {
  const paxos = new ScriptedPaxos({ ...WHOLE_NODE_WIRE, seed: 1, nodeCount: 3 });
  const s3 = new S3Sim({ paxos, settings: {} });
  const { world } = paxos;
  const { clients } = s3;
  s3.cluster.begin();
  world.trace.recording = false;
  function msOf(...requests: SimS3Request[]): number {
    const ms = msUntil(world, () => requests.every(({ outcome }) => outcome !== null));
    for (const { outcome } of requests) expect(outcome).toStartWith("200");
    return ms;
  }
  /** Stores objects that c lacks. It fetches none before `refill`. */
  function putWithoutC(count: number, bytes: number): { refill(): void } {
    const gate = new Future<void>();
    spawn(s3.cluster.nodeAt(C)!.table.repairer.lock.hold(gate[Symbol.iterator]()));
    const writes = { kind: "chunk.write", from: A, to: C };
    world.network.hold(writes);
    msOf(...Array.from({ length: count }, (_, at) => clients.put(A, `k${at}`, bytes)));
    return { refill: () => void s3.cluster.run(C, () => immediateTask(() => void gate.resolve())) };
  }
  /** Returns the most bytes that entered the links in 100 ms, until the condition holds. */
  function peakBytesUntil(holds: () => boolean): number {
    const { queues } = world.network;
    let peak = 0;
    for (let steps = 0; steps < 300 && !holds(); steps++) {
      const before = queues.sentBytes;
      runFor(world, 100);
      peak = Math.max(peak, queues.sentBytes - before);
    }
    expect(holds()).toBe(true);
    return peak;
  }
  return { world, clients, msOf, putWithoutC, peakBytesUntil };
}

test("an upload fills a long link", () => {
  const { world, clients, peakBytesUntil } = cluster();
  changeLinks(world, ALL, LONG);
  const put = clients.put(A, "k", 20 * MIB);
  expect(peakBytesUntil(() => put.outcome !== null) / 2).toBeWithin(4 * MIB, 9 * MIB);
});

test("a remote download and the refill of one chunk fill a long link", () => {
  const { world, clients, putWithoutC, peakBytesUntil } = cluster();
  const { refill } = putWithoutC(1, 20 * MIB);
  changeLinks(world, ALL, LONG);
  const get = clients.get(C, "k0");
  expect(peakBytesUntil(() => get.outcome !== null)).toBeWithin(4 * MIB, 9 * MIB);
  expect(get.outcome).toStartWith("200");
  refill();
  expect(peakBytesUntil(() => markCount(world, "table.copied") === 1)).toBeWithin(4 * MIB, 9 * MIB);
});

test("uploads and refills keep the queue of a thin link short", () => {
  const { world, clients, putWithoutC, peakBytesUntil } = cluster();
  const { refill } = putWithoutC(16, MIB / 4);
  changeLinks(world, ALL, THIN);
  refill();
  expect(peakBytesUntil(() => markCount(world, "table.copied") === 16)).toBeLessThan(1.5 * MIB);
  const put = clients.put(B, "k", 3 * MIB);
  expect(peakBytesUntil(() => put.outcome !== null) / 2).toBeLessThan(1.5 * MIB);
});

test("uploads that crowd a thin link end one after the other, and keep it busy", () => {
  const { world, clients, msOf } = cluster();
  changeLinks(world, ALL, { mbitPerSecond: 5 });
  const puts = ["w", "x", "y", "z"].map((key) => clients.put(A, key, 5 * MIB));
  const firstMs = msUntil(world, () => puts.some(({ outcome }) => outcome !== null));
  // The link needs 33.6 s for all of them.
  expect(firstMs).toBeLessThan(24_000);
  expect(firstMs + msOf(...puts)).toBeLessThan(35_000);
});

test("downloads stop asking a second holder that is as slow as the first", () => {
  const { world, clients, msOf, putWithoutC } = cluster();
  putWithoutC(1, MIB / 4);
  changeLinks(world, ALL, { mbitPerSecond: 1 });
  for (let round = 0; round < 6; round++) msOf(clients.get(C, "k0"));
  expect(world.network.queues.sentBytes / (MIB / 4)).toBeWithin(6, 9);
});

test("one slow disk paces only the first uploads, and gets new chunks again once it is fast", () => {
  const { world, clients, msOf } = cluster();
  function timesOfPuts(count: number): number[] {
    return Array.from({ length: count }, () => {
      runFor(world, 1_100);
      return msOf(clients.put(A, "k", 70_000));
    });
  }
  world.diskFaults(C).flushMs = 200;
  expect(timesOfPuts(6).map((ms) => ms > 100)).toEqual([true, true, true, false, false, false]);
  world.diskFaults(C).flushMs = 0;
  timesOfPuts(1);
  // One pause does not make a store slow, however many uploads it holds up.
  world.diskFaults(C).flushMs = 200;
  msOf(...["w", "x", "y", "z"].map((key) => clients.put(A, key, 70_000)));
  timesOfPuts(1);
  expect(markCount(world, "table.slow-store")).toBe(3);
});

test("a slow store gets no blocks while it has a backlog, unless it is needed", () => {
  const { world, clients, msOf } = cluster();
  world.diskFaults(C).flushMs = 4_000;
  for (let round = 0; round < 3; round++) {
    msOf(clients.put(A, "k", 70_000));
    runFor(world, 1_100);
  }
  expect(msOf(clients.put(A, "k", 70_000))).toBeLessThan(25);
  world.diskFaults(C).flushMs = 0;
  world.crashNode(B);
  // The first write learns that b has failed, and needs c as a standby. The next one streams to c.
  const first = clients.put(A, "k", 70_000);
  msUntil(world, () => markCount(world, "table.standby") === 1);
  msOf(first, clients.put(A, "k", 70_000));
  expect(markCount(world, "table.standby")).toBe(1);
});
