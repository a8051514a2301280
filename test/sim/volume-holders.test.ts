/** Attachments of an exclusive volume, which hold it by their IDs. */
import { expect, test } from "bun:test";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { AttachedClient } from "../../src/engine/sim/volume/attached.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { admitsWriter, claimExclusive, exclusiveStatus } from "../../src/engine/volume/access.ts";
import { applyMapEdit, type MapEdit } from "../../src/engine/volume/edits.ts";
import { VOLUME_LIMITS } from "../../src/engine/volume/host.ts";
import { NO_HOLDER } from "../../src/engine/volume/map.ts";
import { editVolume } from "../../src/engine/volume/operator/operator.ts";
import { attachmentTag, clientTagOf } from "../../src/engine/volume/owner/clients/generations.ts";
import { DATA, DETACHED_MAX } from "../../src/engine/wire/volume-messages.ts";

const [a, b, c] = ["a", "b", "c"] as [NodeId, NodeId, NodeId];
const tag = (id: number, run = 1, generation = 1): string =>
  attachmentTag({ id: `${id}`.padStart(10, "0"), run: `${run}`.padStart(6, "0") }, generation);

function exclusiveVolume() {
  const limits = { ...VOLUME_LIMITS, segmentBytes: 2 ** 20 };
  const scenario = new ScriptedVolumes({ seed: 1, nodeCount: 3, recording: false, limits });
  const { cluster } = scenario;
  const { map, history } = scenario.create({
    name: "v",
    sizeBytes: 2 ** 22,
    mirrors: 3,
    exclusive: true,
  });
  const run = (): unknown => runFor(cluster.world, 700);
  const join = (id: string, host: string, node = b) => {
    const client = new AttachedClient({
      id,
      host,
      cluster,
      history,
      map,
      node,
      keepsAnswered: () => false,
    });
    run();
    /** Sends a write, and returns a function that tells what has become of it. */
    const start = (sectorCount = 8): (() => string) => {
      const io = client.submit({
        kind: "write",
        content: DATA,
        sectors: { from: 0, to: sectorCount },
        value: 1,
        isFua: true,
      });
      return () => (io.outcome === null ? "waits" : (io.outcome.error ?? "ok"));
    };
    const write = (): string => {
      const outcome = start();
      run();
      return outcome();
    };
    const close = (): void => {
      client.giveUp("closed");
      run();
    };
    return { client, start, write, close };
  };
  const edit = (change: MapEdit) =>
    cluster.finish(a, 10_000, (node) => editVolume(node, "v", change, 10_000));
  const owner = () => cluster.activeOwner(map.id)!;
  return { cluster, map, join, edit, owner, access: () => owner().state.map.exclusive! };
}

test("an attachment holds a volume from any address, and no other does from its own", () => {
  const { cluster, join, access } = exclusiveVolume();
  const early = join(tag(2), "proxy");
  expect([join(tag(1), "proxy").write(), early.write()]).toEqual(["ok", "EPERM"]);
  cluster.kill(a);
  runFor(cluster.world, 5_000);
  const moved = join(tag(1, 1, 2), "alpha", c);
  // The other one was told that it may write, so it loses its connection and learns better on the next.
  const again = join(tag(2, 1, 2), "proxy");
  expect(early.client.isAlive).toBe(false);
  expect([moved.write(), again.write(), join("plain", "alpha").write()]).toEqual([
    "ok",
    "EPERM",
    "EPERM",
  ]);
  expect(exclusiveStatus(access())).toEqual({ holder: "proxy", detached: [], heir: undefined });
  moved.close();
  expect(access()).toEqual(NO_HOLDER);
  expect(again.write()).toBe("ok");
});

test("a restart gets the volume back, and cuts off the process before it", () => {
  const { cluster, join } = exclusiveVolume();
  const old = join(tag(1, 1, 7), "one", c);
  expect(old.write()).toBe("ok");
  cluster.kill(c);
  const [restarted, twin] = [join(tag(1, 2), "one"), join(tag(1, 3), "one")];
  runFor(cluster.world, 7_000);
  expect([restarted.write(), twin.client.isAlive]).toEqual(["ok", false]);
  expect([join(tag(1, 1, 8), "one").write(), restarted.write()]).toEqual(["EPERM", "ok"]);
});

test.each(["one", "two"])("a clone waits at %s while the holder is connected", (address) => {
  const { cluster, join } = exclusiveVolume();
  const holder = join(tag(1), "one", c);
  holder.write();
  const clone = join(tag(1, 2), address);
  runFor(cluster.world, 10_000);
  expect([clone.client.isReady, holder.write()]).toEqual([false, "ok"]);
  cluster.kill(c);
  runFor(cluster.world, 7_000);
  expect(clone.write()).toBe("ok");
});

test("a holder keeps its volume while it moves to another node, and the owner changes", () => {
  const { cluster, join } = exclusiveVolume();
  join(tag(1), "one", a).write();
  const clone = join(tag(1, 2), "one");
  runFor(cluster.world, 10_000);
  cluster.kill(a);
  runFor(cluster.world, 5_000);
  expect([clone.client.isReady, join(tag(1, 1, 2), "one", c).write()]).toEqual([false, "ok"]);
});

test("clients without an ID go by their address, and never write beside an attachment", () => {
  const { join } = exclusiveVolume();
  const ids = [clientTagOf("a".repeat(16), 1), clientTagOf("b".repeat(16), 1), "plain"];
  const writers = ids.map((id) => join(id, "one"));
  expect(writers.map(({ write }) => write())).toEqual(["ok", "ok", "ok"]);
  expect(join(tag(3), "one").write()).toBe("EPERM");
  for (const { close } of writers) close();
  expect([join(tag(1), "one").write(), join("plain", "one").write()]).toEqual(["ok", "EPERM"]);
  expect([join(tag(2), "one").write(), join(tag(1, 1, 2), "two").write()]).toEqual(["EPERM", "ok"]);
});

test.each([a, b, c])("a second plain client at %s is refused once the first shows life", (node) => {
  const { cluster, join } = exclusiveVolume();
  const [first, second] = [join("first", "one"), join("second", "one", node)];
  expect(first.write()).toBe("ok");
  const outcome = second.start();
  expect([first.write(), outcome()]).toEqual(["ok", "waits"]);
  runFor(cluster.world, 2_000);
  expect([first.write(), outcome(), second.write()]).toEqual(["ok", "EPERM", "EPERM"]);
  first.close();
  expect([second.write(), join("third", "one").write()]).toEqual(["ok", "waits"]);
});

test("a second plain client is refused also if the first closes right after its request", () => {
  const { cluster, join } = exclusiveVolume();
  const first = join("first", "one", a);
  first.write();
  const outcome = join("second", "one").start();
  runFor(cluster.world, 2_000);
  first.client.submit({ kind: "read", range: { first: 0, count: 1 } });
  cluster.act(a, () => first.client.close());
  runFor(cluster.world, 700);
  expect(outcome()).toBe("EPERM");
});

test("a second plain client is refused in the end beside an idle one, and reads meanwhile", () => {
  const { cluster, join } = exclusiveVolume();
  join("first", "one").write();
  const outcome = join("second", "one").start();
  const read = join("reader", "one").client.submit({ kind: "read", range: { first: 0, count: 1 } });
  runFor(cluster.world, 1_000);
  expect([outcome(), read.outcome?.error]).toEqual(["waits", null]);
  runFor(cluster.world, 31_000);
  expect(outcome()).toBe("EPERM");
});

test("the waiting writes of a second plain client do not hold up the first", () => {
  const { join, owner } = exclusiveVolume();
  const [first, second] = [join("first", "one"), join("second", "one")];
  first.write();
  for (let count = 0; count < 160; count++) second.start(1_024);
  expect([first.write(), first.write()]).toEqual(["ok", "ok"]);
  expect([...owner().gateways.sessions.all].map(({ queue }) => queue.length)).toEqual([0, 1]);
});

test.each(["keepalive", "crash"])(
  "a plain client gets back in after a cut that ends by %s",
  (end) => {
    const { cluster, join } = exclusiveVolume();
    const old = join("old", "one", c);
    old.write();
    old.client.giveUp("silent");
    const outcome = join("new", "one").start();
    runFor(cluster.world, 24_000);
    expect(outcome()).toBe("waits");
    if (end === "crash") cluster.kill(c);
    else cluster.act(c, () => old.client.close());
    runFor(cluster.world, 5_000);
    expect(outcome()).toBe("ok");
  },
);

test("a plain writer keeps its place through a takeover", () => {
  const { cluster, join } = exclusiveVolume();
  const [first, second] = [join("first", "one", c), join("second", "one")];
  first.write();
  const outcome = second.start();
  cluster.kill(a);
  runFor(cluster.world, 8_000);
  expect([outcome(), first.write(), outcome()]).toEqual(["waits", "ok", "EPERM"]);
});

test("a plain writer keeps its place while its gateway opens a new stream", () => {
  const { cluster, join, owner } = exclusiveVolume();
  const [first, second] = [join("first", "one", c), join("second", "one")];
  first.write();
  const outcome = second.start();
  runFor(cluster.world, 700);
  cluster.act(a, () => owner().gateways.lost(c));
  runFor(cluster.world, 5_000);
  expect([outcome(), first.write(), outcome()]).toEqual(["waits", "ok", "EPERM"]);
});

test("detaching bars the ID and the address until the host is admitted", () => {
  const { join, edit, access } = exclusiveVolume();
  join(tag(1), "one").write();
  const moved = join(tag(1, 1, 2), "alpha");
  edit({ kind: "detach", host: "one" });
  const barred = [join(tag(1, 2), "alpha"), join(tag(2), "one"), join("plain", "one")];
  expect(barred.map((each) => each.write())).toEqual(["EPERM", "EPERM", "EPERM"]);
  expect(moved.client.isAlive).toBe(false);
  edit({ kind: "set", admit: "one" });
  expect(access()).toEqual(NO_HOLDER);
  expect(barred[0]?.write()).toBe("ok");
});

test.each(["one", "two"])("an attachment at %s inherits once the holder has left", (successor) => {
  const { join, edit, access } = exclusiveVolume();
  join(tag(1), "one").write();
  edit({ kind: "set", heir: successor });
  const next = join(tag(2), successor);
  const holder = join(tag(1, 1, 2), "alpha");
  expect([next.write(), holder.write()]).toEqual(["waits", "ok"]);
  holder.close();
  expect([next.write(), join(tag(1, 1, 3), "one").write()]).toEqual(["ok", "EPERM"]);
  expect(exclusiveStatus(access())).toEqual({ holder: successor, detached: [], heir: undefined });
});

test("an attachment still holds a volume that 0.5.0 has recorded under its ID", () => {
  const stranger = "attach-0000000002";
  expect(admitsWriter({ holder: stranger, detached: [] }, { id: tag(2), host: "proxy" })).toBe(
    true,
  );
});

test("bindings fit into the map, and take no place from detached hosts", () => {
  let { map } = exclusiveVolume();
  for (let count = 0; count < DETACHED_MAX; count++) {
    const caller = { id: tag(count), host: `${count}`.padEnd(90 + (count % 30), "x") };
    const exclusive = claimExclusive(map.exclusive!, caller);
    expect(claimExclusive(exclusive, caller)).toBe(exclusive);
    expect(exclusive.detached.length).toBeLessThanOrEqual(DETACHED_MAX);
    expect(exclusive.detached.filter(({ length }) => length > 128)).toEqual([]);
    map = applyMapEdit({ ...map, exclusive }, { kind: "detach", host: caller.host });
  }
  expect(exclusiveStatus(map.exclusive!).detached).toHaveLength(DETACHED_MAX);
});
