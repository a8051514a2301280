/** Single slow parts, in the arrangements that seeds draw too seldom or do not judge. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { prng } from "../../src/engine/base/prng.ts";
import { PendingRequests } from "../../src/engine/host/unanswered.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { latchFile } from "../../src/engine/log/merge/files.ts";
import { SIGNING_STALL_MS } from "../../src/engine/log/merge/promotion/failover.ts";
import { mayRead } from "../../src/engine/paxos/core/reads.ts";
import { kvPutRequest, kvReadRequest } from "../../src/engine/sim/paxos/clients.ts";
import { ReceiptProbe } from "../../src/engine/sim/probes/log.ts";
import { BURSTS } from "../../src/engine/sim/slow/bursts.ts";
import { SlowCluster } from "../../src/engine/sim/slow/cluster.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { setFile } from "../../src/engine/sim/world/disk.ts";
import { linksTouching } from "../../src/engine/sim/world/network.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const all = ["a", "b", "c"].map(nodeId);
const [a, b, c] = all;
const MIB = 1_024 * 1_024;
const [LARGE_PUTS, LONG_WRITES] = BURSTS;

function store() {
  const paxos = new ScriptedPaxos({ seed: 1, nodeCount: 3 });
  paxos.begin(1);
  const { world } = paxos;
  world.trace.recording = false;
  return { paxos, world, electionCount: () => world.trace.marks.get("paxos.won") - 1 };
}

function changeLinks(world, ends, change) {
  for (const { from, to } of linksTouching(ends, all)) world.network.changeLink(from, to, change);
}

function outcomesOf(world, attempts, ms) {
  runFor(world, ms, () => attempts.every((attempt) => attempt() !== "waiting"));
  expect(world.violations).toEqual([]);
  return [...new Set(attempts.map((attempt) => attempt()))];
}

function pause(world, id, ms) {
  world.pauseNode(id);
  runFor(world, ms);
  world.resumeNode(id);
  runFor(world, 1_000);
}

test("a late ack keeps the leader in office, and gives it no right to read", () => {
  const { paxos, world, electionCount } = store();
  changeLinks(world, all, { delayMs: [600, 600] });
  runFor(world, 5_000);
  const call = paxos.clients.ask(a, kvPutRequest("k", utf8("v")));
  expect(runFor(world, 10_000, () => mayRead(paxos.stateOf(a), paxos.monotonicMs(a)))).toBe("time");
  expect([call.body?.kind, electionCount()]).toEqual(["kv.written", 0]);
});

test("a follower's reads wait for the moments in which the leader may read", () => {
  const { paxos, world } = store();
  changeLinks(world, all, { delayMs: [420, 420] });
  runFor(world, 5_000);
  const calls = Array.from({ length: 5 }, () => {
    const call = paxos.clients.ask(c, kvReadRequest("absent"));
    runFor(world, 1_260);
    return call.body?.kind;
  });
  expect(calls).toEqual(Array(5).fill("kv.value"));
});

test("with flushes of 1 s, a busy leader hands over in four flushes once its writes are done", () => {
  const { paxos, world } = store();
  for (const id of all) world.diskFaults(id).flushMs = 1_000;
  paxos.wait(paxos.put(a));
  changeLinks(world, all, { delayMs: [60, 60] });
  for (const _ of [1, 2]) {
    paxos.put(a);
    runFor(world, 40);
  }
  world.request(a, { kind: "paxos.step-aside", forMs: 60_000 });
  expect(runFor(world, 2_500, () => paxos.leader() === null)).toBe("met");
  expect(runFor(world, 4_500, () => paxos.leader() === b)).toBe("met");
});

test("after a stall of its disk, a candidate that has been overtaken stands again at once", () => {
  const { paxos, world } = store();
  world.pauseDisk(b);
  world.crashNode(a);
  runFor(world, 5_000);
  world.network.dropNext({ kind: "paxos.elect", from: b, to: c }, 1);
  world.resumeDisk(b);
  expect(runFor(world, 1_000, () => paxos.leader() === b)).toBe("met");
});

test("elections back off until a round outlasts the round trip", () => {
  const { paxos, world } = store();
  changeLinks(world, all, { delayMs: [400, 400] });
  world.crashNode(a);
  expect(runFor(world, 30_000, () => paxos.stateOf(b).phase === "leading")).toBe("met");
});

test("a fast member waits for a better candidate whose disk is slow", () => {
  for (const flushMs of [1_000, 3_000]) {
    const { paxos, world } = store();
    world.diskFaults(b).flushMs = flushMs;
    world.crashNode(a);
    expect(runFor(world, 20 * flushMs, () => paxos.leader() !== null)).toBe("met");
  }
});

test("a fast member waits for a better candidate whose messages are slow", () => {
  const { paxos, world } = store();
  world.network.changeLink(b, c, { delayMs: [900, 900] });
  world.crashNode(a);
  expect(runFor(world, 20_000, () => paxos.leader() !== null)).toBe("met");
});

test("a read at a follower waits for large values that are on their way to it", () => {
  const { paxos, world } = store();
  changeLinks(world, [c], { mbitPerSecond: 10 });
  expect(outcomesOf(world, LARGE_PUTS.send({ paxos }, a), 500)).toEqual(["acknowledged"]);
  const call = paxos.clients.ask(c, kvReadRequest("absent"));
  runFor(world, 30_000, () => call.state !== "waiting");
  expect(call.body?.kind).toBe("kv.value");
});

test("a follower's reads do not wait behind the values that it forwards", () => {
  const { paxos, world } = store();
  changeLinks(world, [c], { mbitPerSecond: 10 });
  LARGE_PUTS.send({ paxos }, c);
  runFor(world, 10);
  const call = paxos.clients.ask(c, kvReadRequest("absent"));
  runFor(world, 500);
  expect(call.body?.kind).toBe("kv.value");
});

test("thousands of puts through a distant follower wait, and none fails", () => {
  const { paxos, world } = store();
  changeLinks(world, all, { delayMs: [600, 600] });
  const calls = Array.from({ length: 3_000 }, () => paxos.put(c));
  let forwardedMax = 0;
  runFor(world, 25_000, () => {
    forwardedMax = Math.max(forwardedMax, paxos.stateOf(c).clients.forwards.size);
    return false;
  });
  // A lost leader would leave the outcome of these unknown.
  expect(forwardedMax).toBe(1_024);
  expect(new Set(calls.map(({ body }) => body?.kind))).toEqual(new Set(["kv.written"]));
});

test("followers wait longer for a leader that has been late, unless its connection breaks", () => {
  const { paxos, world, electionCount } = store();
  for (const ms of [500, 2_500]) pause(world, a, ms);
  expect([paxos.stateOf(a).phase, electionCount()]).toEqual(["leading", 0]);
  world.crashNode(a);
  expect(runFor(world, 1_700, () => electionCount() > 0)).toBe("met");
});

test("a leader whose disk alone holds up writes gives up its role in time for them", () => {
  const { paxos, world, electionCount } = store();
  world.diskFaults(a).flushMs = 9_000;
  expect(outcomesOf(world, LARGE_PUTS.send({ paxos }, b), 8_000)).toEqual(["acknowledged"]);
  expect(electionCount()).toBe(1);
});

test("a follower behind a thin link is sent a bounded amount, and each value about once", () => {
  const { paxos, world } = store();
  changeLinks(world, [c], { mbitPerSecond: 10 });
  expect(outcomesOf(world, LARGE_PUTS.send({ paxos }, a), 500)).toEqual(["acknowledged"]);
  expect(world.network.queues.sentBytes).toBeLessThan(10 * MIB);
  expect(runFor(world, 30_000, () => paxos.stateOf(c).last === paxos.stateOf(a).last)).toBe("met");
  expect(world.network.queues.sentBytes).toBeLessThan(19 * MIB);
});

test("one node behind a thin link does not pace an upload", () => {
  const { world, s3 } = new SlowCluster(1, prng(1));
  changeLinks(world, [c], { mbitPerSecond: 10 });
  const asked = s3.clients.put(a, "large", 8 * MIB);
  runFor(world, 1_500);
  expect(asked.outcome).toStartWith("200");
});

/** The leader is a. The owner and the primary are other nodes. */
function withRolesApart() {
  for (let seed = 1; ; seed++) {
    const cluster = new SlowCluster(seed, prng(seed), "window");
    const owner = cluster.volumes.mapOf(cluster.volume).owner;
    const { primary } = cluster.log;
    if (owner !== a && primary !== a) return { cluster, world: cluster.world, owner, primary };
  }
}

test("an owner on thin links keeps its lease and its mirrors, slows its client, and resends nothing", () => {
  const { cluster, world, owner } = withRolesApart();
  changeLinks(world, all, { mbitPerSecond: 10 });
  changeLinks(world, [a], { mbitPerSecond: 7 });
  const { state } = cluster.volumes.cluster.activeOwner(cluster.volume.map.id);
  world.addCheck(() => (state.hasLease() ? null : "the lease has run out"));
  const writes = LONG_WRITES.send(cluster, owner);
  runFor(world, 200);
  expect(state.window.bytes).toBeWithin(MIB, 10 * MIB);
  expect(outcomesOf(world, writes, 30_000)).toEqual(["acknowledged"]);
  expect([state.counters.resent, world.trace.marks.get("volume.mirror-stale")]).toEqual([
    0,
    undefined,
  ]);
});

test("an owner that cannot reach the leader gives the volume up", () => {
  const { cluster, world, owner } = withRolesApart();
  const before = cluster.roleChanges().owner;
  world.network.cut(owner, a);
  world.network.cut(a, owner);
  runFor(world, 20_000);
  expect(cluster.roleChanges().owner).toBe(before + 1);
  const write = cluster.probes[3].write(owner === b ? c : b);
  expect(outcomesOf(world, [write], 1_000)).toEqual(["acknowledged"]);
});

test("a storage node on a thin link to the primary goes on giving receipts after a large add", () => {
  const { cluster, world, primary } = withRolesApart();
  const thin = primary === b ? c : b;
  for (const id of all) cluster.log.raiseFormat(id);
  world.network.changeLink(thin, primary, { mbitPerSecond: 1 });
  world.network.changeLink(primary, thin, { mbitPerSecond: 1 });
  const bundle = encodeBundle(
    Array.from({ length: 250 }, (_, n) => new Uint8Array(32_000).fill(n)),
  );
  const large = world.request(thin, { kind: "add", bundle }, cluster.log.service);
  const probe = new ReceiptProbe(cluster.log);
  for (let round = 0; round < 5; round++) {
    runFor(world, 10_000);
    expect(outcomesOf(world, [probe.write(thin)], 10_000)).toEqual(["acknowledged"]);
  }
  expect(large.body.kind).toBe("added");
});

test("a primary whose signing step is stuck loses its role", () => {
  const { cluster, world, primary } = withRolesApart();
  world.setStuckProcess(primary, "dist");
  const write = cluster.probes[1].write(a);
  expect(outcomesOf(world, [write], 10_000)).toEqual(["waiting"]);
  expect(outcomesOf(world, [write], 20_000)).toEqual(["acknowledged"]);
  expect(cluster.log.register().primary).not.toBe(primary);
});

test("a primary that needs over 20 s to copy a backlog keeps its role", () => {
  const { cluster, world, primary } = withRolesApart();
  const copying = { kind: "copy.where", from: "*", to: "*" };
  world.network.hold(copying);
  const entries = Array.from({ length: 128 }, (_, at) => new Uint8Array(60_000).fill(at));
  world.request(primary, { kind: "add", bundle: encodeBundle(entries) }, cluster.log.service);
  runFor(world, 1_000);
  changeLinks(world, [primary], { mbitPerSecond: 2 });
  for (const frame of world.network.release(copying)) world.courier.launch(frame, 0);
  const startMs = world.nowMs;
  runFor(world, 60_000, () => cluster.log.register().head.size > 0);
  expect(world.nowMs - startMs).toBeGreaterThan(SIGNING_STALL_MS);
  expect(cluster.log.register()).toMatchObject({ primary, epoch: 1, head: { size: 128 } });
});

test("a primary that has halted on purpose keeps its role while entries wait", () => {
  const { cluster, world, primary } = withRolesApart();
  const latch = { code: "STORE_SYNC_FAILED", detail: "test", timeMs: 0 };
  const { file, bytes } = latchFile(cluster.log.config(primary), latch);
  world.changeDisk(primary, (disk) => setFile(disk, file, bytes));
  const write = cluster.probes[1].write(a);
  runFor(world, 30_000);
  expect([write(), cluster.log.register().primary]).toEqual(["waiting", primary]);
});

test.each([
  ["is itself stuck", (world, id) => world.pauseDisk(id)],
  [
    "has only not been told of a signature",
    (world, to) => world.network.hold({ kind: "storage.settle", from: "*", to }),
  ],
])("a secondary that %s leaves a working primary alone", (_, makeFault) => {
  const { cluster, world, primary } = withRolesApart();
  const secondary = primary === b ? c : b;
  const promoting = [];
  world.onStart.push(({ name, node }) => name.includes("promote") && promoting.push(node));
  const receipt = new ReceiptProbe(cluster.log).write(secondary);
  expect(outcomesOf(world, [receipt], 1_000)).toEqual(["acknowledged"]);
  makeFault(world, secondary);
  runFor(world, 30_000);
  expect([cluster.log.register().head.size, promoting]).toEqual([1, []]);
});

test("a receipt waits for another storage node that is as slow as the first", () => {
  const { world, probes } = new SlowCluster(1, prng(1));
  for (const id of all) world.diskFaults(id).flushMs = 2_500;
  const write = probes[1].write(a);
  runFor(world, 10_000);
  expect([write(), world.trace.marks.get("storage.put-silent")]).toEqual(["waiting", undefined]);
});

test.each([500, 3_000])(
  "a storage node with flushes of %d ms delays only the first receipt",
  (ms) => {
    const { world, log } = new SlowCluster(1, prng(1));
    const receipts = new ReceiptProbe(log);
    world.diskFaults(b).flushMs = ms;
    expect(outcomesOf(world, [receipts.write(a)], 100)).toEqual(["waiting"]);
    runFor(world, 10_000);
    expect(outcomesOf(world, [receipts.write(a)], 100)).toEqual(["acknowledged"]);
  },
);

test("only the answer to a link's oldest request gives the others more time", () => {
  const link = new PendingRequests(10);
  for (const id of [1, 2, 3]) link.add(id, 0);
  link.answer(3, 8);
  expect(link.leftMs(1, 9)).toBe(1);
  link.answer(1, 9);
  expect([link.leftMs(2, 12), link.leftMs(2, 19)]).toEqual([7, 0]);
});
