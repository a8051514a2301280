/** Keep-alives on disks whose flushes take 1 s, beside other clients' writes. */
import { expect, test } from "bun:test";
import { kvRequestOf, kvResultCodec } from "../../src/engine/kv/commands.ts";
import { ScriptedPaxos } from "../../src/engine/sim/sync/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { onlyComputes } from "../only-computes.ts";

onlyComputes();

const RENEW = { kind: "renew", ids: [1n] };
const resultOf = ({ body }) => kvResultCodec.decode(body);

function leased(seed = 1) {
  const paxos = new ScriptedPaxos({ seed, nodeCount: 3 });
  paxos.begin(1);
  const { world, nodeIds } = paxos;
  world.trace.recording = false;
  const ask = (via, command, caller = "") => paxos.request(via, kvRequestOf(command, caller));
  paxos.wait(paxos.request("a", { kind: "kv.upgrade", readers: nodeIds, format: null }));
  for (const id of nodeIds) world.diskFaults(id).flushMs = 1_000;
  paxos.wait(ask("a", { kind: "grant", id: 1n, ttlSeconds: 10 }));
  const write = (count) => {
    for (let at = 0; at < count; at++) {
      paxos.put("c");
      runFor(world, 150);
    }
  };
  /** How long a keep-alive takes, while the writes go on. */
  const renewalMs = () => {
    const [call, startMs] = [ask("c", RENEW), world.nowMs];
    while (call.state === "waiting") write(1);
    expect([resultOf(call.body).ttlsSeconds, world.violations]).toEqual([[10], []]);
    return world.nowMs - startMs;
  };
  return { paxos, world, ask, write, renewalMs };
}

test("a keep-alive waits for no flush, not even while the leader hands over", () => {
  const { world, write, renewalMs } = leased();
  write(10);
  expect(renewalMs()).toBeLessThan(200);
  world.request("a", { kind: "paxos.step-aside", forMs: 60_000 });
  expect(renewalMs()).toBeLessThan(200);
});

test("a keep-alive fails once the expiry has been proposed", () => {
  const { paxos, world, ask } = leased();
  runFor(world, 10_000);
  ask("a", { kind: "expire" });
  runFor(world, 100);
  expect(resultOf(paxos.wait(ask("a", RENEW)).body).ttlsSeconds).toEqual([0]);
});

test("a keep-alive at a new leader names the revision of what that has found", () => {
  const { paxos, world, ask } = leased();
  const { revision } = resultOf(paxos.wait(ask("a", RENEW)).body);
  paxos.wait(paxos.put("a"));
  world.crashNode("a");
  runFor(world, 2_000);
  expect(resultOf(paxos.wait(ask("b", RENEW)).body).revision).toBe(revision + 1);
});

test("a keep-alive for a lease that is ending does not shorten the next one with its ID", () => {
  const { paxos, world, ask } = leased();
  paxos.wait(ask("a", { kind: "grant", id: 2n, ttlSeconds: 2 }, "app"));
  ask("a", { kind: "revoke", id: 2n });
  ask("a", { kind: "grant", id: 2n, ttlSeconds: 100 });
  runFor(world, 100);
  paxos.wait(ask("a", { kind: "renew", ids: [2n] }, "app"));
  const { body } = paxos.wait(ask("a", { kind: "time-to-live", id: 2n, wantsKeys: false }));
  expect(resultOf(body).leftSeconds).toBeGreaterThan(90);
});

test("after the loss of the leader, a keep-alive waits for four flushes of the next", () => {
  const times = Array.from({ length: 20 }, (_, seed) => {
    const { world, write, renewalMs } = leased(seed);
    // The leases of the two followers end at different times.
    if (seed % 2 === 0) world.network.changeLink("a", "c", { delayMs: [100, 100] });
    write(10 + (seed % 7));
    world.crashNode("a");
    runFor(world, 200);
    return 200 + renewalMs();
  });
  // Two flushes of the lost leader's versions may come first.
  expect(Math.max(...times)).toBeLessThan(6_500);
});
