/** A link that passes leases and drops everything large, as a tunnel with a small MTU does. */
import { expect, test } from "bun:test";
import { nodeId } from "../../src/engine/base/ids.ts";
import { kvPutRequest } from "../../src/engine/sim/paxos/clients.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { linksTouching } from "../../src/engine/sim/world/network.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";

const [a, b, c] = [nodeId("a"), nodeId("b"), nodeId("c")];

function begin() {
  const paxos = new ScriptedPaxos({ seed: 1, nodeCount: 3 });
  paxos.begin(1);
  const { world } = paxos;
  world.trace.recording = false;
  const narrow = (id: typeof a): void => {
    for (const { from, to } of linksTouching([id], world.nodeIds()))
      world.network.changeLink(from, to, { frameBytesMax: 1_400 });
  };
  const narrowOneWay = (from: typeof a, to: typeof a): void =>
    void world.network.changeLink(from, to, { frameBytesMax: 1_400 });
  const put = (via: typeof a) => paxos.request(via, kvPutRequest("k", new Uint8Array(2_000)));
  /** Repeats a large put for a minute, and returns how long it took until one succeeded. */
  const servedAfterMs = (via: typeof a): number => {
    const startMs = world.nowMs;
    while (world.nowMs < startMs + 60_000) {
      const call = put(via);
      runFor(world, 30_000, () => call.state !== "waiting");
      if (call.body?.kind !== "refused") return world.nowMs - startMs;
    }
    return Infinity;
  };
  return { paxos, world, narrow, narrowOneWay, put, servedAfterMs };
}

test("a leader whose own version reaches nobody stands down", () => {
  const { paxos, world, narrow, put } = begin();
  narrow(a);
  put(a);
  runFor(world, 9_000);
  expect(paxos.leader()).toBe(a);
  runFor(world, 4_000);
  expect([paxos.leader(), world.violations]).toEqual([b, []]);
});

test("a leader that no large write reaches stands down", () => {
  const { paxos, world, narrow, servedAfterMs } = begin();
  narrow(a);
  expect(servedAfterMs(c)).toBeLessThan(25_000);
  expect([paxos.leader(), world.violations]).toEqual([b, []]);
});

test("a follower behind such a link does not depose the leader", () => {
  const { world, narrow, servedAfterMs } = begin();
  const wonCount = world.trace.marks.get("paxos.won");
  narrow(c);
  expect(servedAfterMs(c)).toBe(Infinity);
  expect(world.trace.marks.get("paxos.won")).toBe(wonCount);
});

test("a leader that can send large packets, but not receive them, stands down", () => {
  const { paxos, world, narrowOneWay, servedAfterMs } = begin();
  for (const id of [b, c]) narrowOneWay(id, a);
  expect(servedAfterMs(c)).toBeLessThan(25_000);
  expect([paxos.leader(), world.violations]).toEqual([b, []]);
});

test("a leader with one such link keeps its majority, and stays", () => {
  const { world, narrowOneWay, servedAfterMs } = begin();
  const wonCount = world.trace.marks.get("paxos.won");
  narrowOneWay(c, a);
  expect(servedAfterMs(c)).toBe(Infinity);
  expect(world.trace.marks.get("paxos.large-probe")).toBeGreaterThan(1);
  expect(world.trace.marks.get("paxos.won")).toBe(wonCount);
});

test("a leader stays if the links between the others drop large packets too", () => {
  const { world, narrowOneWay, servedAfterMs } = begin();
  const wonCount = world.trace.marks.get("paxos.won");
  for (const id of [b, c]) narrowOneWay(id, a);
  narrowOneWay(b, c);
  expect([servedAfterMs(c), servedAfterMs(b)]).toEqual([Infinity, Infinity]);
  expect(world.trace.marks.get("paxos.won")).toBe(wonCount);
});

test("a leader whose links are only slow passes the probe", () => {
  const { world, narrowOneWay, put } = begin();
  const wonCount = world.trace.marks.get("paxos.won");
  for (const { from, to } of linksTouching([a], world.nodeIds()))
    world.network.changeLink(from, to, { delayMs: [100, 100], mbitPerSecond: 1 });
  narrowOneWay(c, a);
  put(c);
  runFor(world, 30_000);
  expect(world.trace.marks.get("paxos.large-probe")).toBe(1);
  expect(world.trace.marks.get("paxos.won")).toBe(wonCount);
});

test("a leader stays for its reads while the others are too full to vote", () => {
  const { paxos, world, put } = begin();
  const term = paxos.stateOf(a)?.leading;
  for (const id of [b, c]) world.diskFaults(id).full = true;
  put(a);
  runFor(world, 30_000);
  expect([paxos.leader(), paxos.stateOf(a)?.leading === term]).toEqual([a, true]);
});
