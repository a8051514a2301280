/** Claimed volumes, in the cases that seeds do not reach or cannot judge. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { isRestoredAsNew } from "../../src/engine/backup/restore/volume.ts";
import type { NodeId } from "../../src/engine/base/ids.ts";
import { Mask } from "../../src/engine/capture/mask.ts";
import { maskedRow } from "../../src/engine/capture/mask-store.ts";
import { SCENARIO_LIMITS } from "../../src/engine/debugger/volume/area.ts";
import type { Task } from "../../src/engine/host/task.ts";
import { AttachedClient, connectionIdOf } from "../../src/engine/sim/volume/attached.ts";
import { ClientHistory } from "../../src/engine/sim/volume/client-history.ts";
import { type IoRequest, sectorsOf } from "../../src/engine/sim/volume/connection.ts";
import { ScriptedVolumes } from "../../src/engine/sim/volume/scripted.ts";
import { runFor } from "../../src/engine/sim/world/steer.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { changeAssignment } from "../../src/engine/volume/assignment/operator.ts";
import { type ClaimDraft, mayFormat } from "../../src/engine/volume/assignment/rules.ts";
import type { MapEdit } from "../../src/engine/volume/edits.ts";
import { cloneSnapshot, rollBack, takeSnapshot } from "../../src/engine/volume/layers/operator.ts";
import type { VolumeNode } from "../../src/engine/volume/node.ts";
import { deleteVolume, editVolume } from "../../src/engine/volume/operator/operator.ts";
import { mapRow } from "../../src/engine/volume/stored-map.ts";
import type { WireRequest } from "../../src/engine/wire/messages.ts";
import { DATA } from "../../src/engine/wire/volume-messages.ts";

setDefaultTimeout(60_000);

const [a, b, c] = ["a", "b", "c"] as [NodeId, NodeId, NodeId];
const MS = 10_000;
const BLOCK = { first: 0, count: 1 };

function volumeWith(draft: ClaimDraft = { claim: "shop/db", isNew: true }) {
  const options = { seed: 1, nodeCount: 3, recording: false, limits: SCENARIO_LIMITS };
  const scenario = new ScriptedVolumes(options);
  const { cluster } = scenario;
  const { world } = cluster;
  const volume = scenario.create({ name: "v", sizeBytes: 2 ** 20, answer: "window", ...draft });
  const on = <T>(task: (node: VolumeNode) => Task<T>): T => cluster.finish(b, 2 * MS, task);
  const assign = (expected: string | null, attachment: string | null) =>
    on((node) => {
      const machine = attachment && `machine-${attachment}`;
      return changeAssignment(node, "v", { kind: "assign", expected, attachment, machine }, MS);
    });
  const formatted = (attachment: string) =>
    on((node) => changeAssignment(node, "v", { kind: "formatted", attachment }, MS));
  /** Connects as the attachment with this name, or as a plain client. */
  const join = (name: string | null, node = b) => {
    const client = new AttachedClient({
      id: name === null ? "plain" : connectionIdOf(name, 1),
      host: "proxy",
      cluster,
      history: new ClientHistory(() => {}),
      map: volume.map,
      node,
      keepsAnswered: () => false,
    });
    const ask = (request: IoRequest) => {
      const io = client.submit(request);
      runFor(world, 300, () => io.outcome !== null);
      return io.outcome;
    };
    const write = (value = 1): string => {
      const sectors = sectorsOf(BLOCK);
      const outcome = ask({ kind: "write", content: DATA, sectors, value, isFua: false });
      return outcome === null ? "waits" : (outcome.error ?? "ok");
    };
    return { client, write, read: () => ask({ kind: "read", range: BLOCK })?.data?.[0] };
  };
  const edit = (change: MapEdit) => on((node) => editVolume(node, "v", change, MS));
  const paxos = (request: WireRequest) =>
    on(function* ({ host }) {
      return yield* host.ask(request, MS);
    });
  const map = () => scenario.mapOf(volume);
  return { cluster, world, on, assign, formatted, join, edit, paxos, map };
}

test("an assignment is a compare-and-swap that can be repeated, and never undone", () => {
  const { assign, formatted } = volumeWith();
  const one = { attachment: "one", machine: "machine-one" };
  for (const _ of [1, 2]) expect(assign(null, "one").assignment).toEqual(one);
  expect(() => assign(null, "two")).toThrow('v is assigned to "one" on machine-one');
  expect(() => formatted("two")).toThrow('assigned to "one"');
  for (const _ of [1, 2]) expect(formatted("one").isNew).toBe(false);
  expect(assign("one", "two")).toMatchObject({ isNew: false, claim: "shop/db" });
  expect(() => assign("one", null)).toThrow('assigned to "two"');
  for (const _ of [1, 2]) expect(assign("two", null).assignment).toBeNull();
  expect(() => assign(null, "one")).toThrow("has had v before");
  expect(() => assign(null, "x".repeat(129))).toThrow("1 to 128 bytes");
});

test("an assignment that is displaced before its answer is refused", () => {
  const { cluster, world, map } = volumeWith();
  const begin = (expected: string | null, attachment: string) =>
    cluster.begin(b, (node) =>
      changeAssignment(node, "v", { kind: "assign", expected, attachment, machine: "m" }, MS),
    );
  const writes = { kind: "volume.write", from: "*", to: "*" };
  world.network.hold(writes);
  const first = begin(null, "one");
  runFor(world, MS, () => map().claim?.assignment?.attachment === "one");
  const second = begin("one", "two");
  runFor(world, MS, () => map().claim?.assignment?.attachment === "two");
  expect(first).toEqual([]);
  world.network.release(writes);
  runFor(world, MS, () => first.length + second.length === 2);
  expect(first).toMatchObject([{ code: "VOLUME_ASSIGNED" }]);
  expect(second).toMatchObject([{ value: { assignment: { attachment: "two" } } }]);
});

test("only the committed answer for its own attachment says that it may format", () => {
  const answer = { isCommitted: true, isNew: true, assignment: { attachment: "one" } };
  const others = [
    { isCommitted: false },
    { isNew: false },
    { isNew: undefined },
    { assignment: null },
  ];
  expect([mayFormat(answer, "one"), mayFormat(answer, "two")]).toEqual([true, false]);
  for (const other of others) expect(mayFormat({ ...answer, ...other }, "one")).toBe(false);
});

test("no write takes a claimed volume, no close frees it, and no setting shares it", () => {
  const { assign, join, edit, world } = volumeWith();
  const writes = () => [null, "one", "two"].map((name) => join(name).write());
  expect(writes()).toEqual(["EPERM", "EPERM", "EPERM"]);
  assign(null, "one");
  const one = join("one");
  expect(one.write()).toBe("ok");
  one.client.giveUp("closed");
  runFor(world, 1_000);
  expect(writes()).toEqual(["EPERM", "ok", "EPERM"]);
  const changes = [{ exclusive: false }, { heir: "proxy" }, { claim: null }];
  for (const change of changes) expect(() => edit({ kind: "set", ...change })).toThrow("assign");
  expect(() => edit({ kind: "detach", host: "proxy" })).toThrow("assign");
  assign("one", null);
  expect(writes()).toEqual(["EPERM", "EPERM", "EPERM"]);
  edit({ kind: "set", claim: null });
  expect(join(null).write()).toBe("ok");
});

test("a first assignment takes a volume from no ordinary client", () => {
  const { assign, join, edit } = volumeWith({});
  expect(join(null).write()).toBe("ok");
  expect(() => assign(null, "one")).toThrow("proxy holds v");
  edit({ kind: "detach", host: "proxy" });
  expect(assign(null, "one").isNew).toBe(false);
  expect(join("one").write()).toBe("ok");
});

test("a write that waits at the owner is dropped with its assignment", () => {
  const { assign, join, cluster, world, map } = volumeWith();
  assign(null, "one");
  const one = join("one");
  one.write(1);
  // A write to a part of a block waits until the rest has been read.
  runFor(world, 5_000);
  const owner = cluster.activeOwner(map().id)!;
  const { read } = owner.views;
  const reads: (() => void)[] = [];
  owner.views.read = (...args) => void reads.push(() => read.apply(owner.views, args));
  const sectors = { from: 0, to: 1 };
  one.client.submit({ kind: "write", content: DATA, sectors, value: 2, isFua: false });
  runFor(world, 100);
  owner.views.read = read;
  expect(reads).toHaveLength(1);
  assign("one", "two");
  cluster.act(owner.state.host.self, () => reads[0]?.(), "v");
  expect(join("two").read()).toBe(1);
});

test("a lost write that a late gateway brings does not land once the volume is reassigned", () => {
  const { assign, join, cluster, world, map } = volumeWith();
  assign(null, "one");
  const one = join("one", c);
  one.write(1);
  runFor(world, 5_000);
  world.network.hold({ kind: "volume.write", from: "*", to: "*" });
  expect([map().owner, one.write(2)]).toEqual([a, "ok"]);
  world.pauseNode(c);
  world.crashNode(a);
  world.network.release({ kind: "*", from: "*", to: "*" });
  world.startNode(a);
  runFor(world, MS, () => cluster.activeOwner(map().id)?.gateways.sessions.isOpen === true);
  assign("one", "two");
  const two = join("two");
  expect(two.read()).toBe(1);
  world.resumeNode(c);
  runFor(world, 5_000);
  expect(two.read()).toBe(1);
});

test("a clone is new only if its snapshot is of a new volume, and a rollback makes none new", () => {
  const { assign, formatted, on, map } = volumeWith();
  const asking = (node: VolumeNode, snapshot: string) => ({
    node,
    name: "v",
    snapshot,
    timeoutMs: MS,
  });
  const clone = (snapshot: string, name: string, claim?: string) =>
    on((node) => cloneSnapshot(asking(node, snapshot), { name, claim }));
  on((node) => takeSnapshot(asking(node, "blank")));
  expect(clone("blank", "early", "x")).toMatchObject({ isNew: true, claim: "x" });
  assign(null, "one");
  formatted("one");
  on((node) => takeSnapshot(asking(node, "used")));
  expect(clone("blank", "late", "x")).toMatchObject({ isNew: true });
  expect(clone("blank", "plain")).toMatchObject({ isNew: false, needsAssignment: false });
  expect(clone("used", "copy", "x")).toMatchObject({ isNew: false, assignment: null });
  on((node) => rollBack(asking(node, "blank")));
  expect(map().claim?.isNew).toBe(false);
});

test("an assigned volume is deleted only by a request that names its attachment", () => {
  const { assign, on, paxos, map } = volumeWith();
  assign(null, "one");
  const { id, name } = map();
  const remove = (expected: string | null) =>
    on((node) => deleteVolume(node, name, MS, false, expected));
  for (const wrong of [null, "two"]) expect(() => remove(wrong)).toThrow('assigned to "one"');
  expect(paxos({ kind: "volume.delete", name, id })).toMatchObject({ code: "VOLUME_ASSIGNED" });
  expect(remove("one").deleted).toBe(true);
});

test("a map that is older than its mirrors is neither new nor assigned", () => {
  const { assign, formatted, join, paxos, map, cluster, world } = volumeWith();
  assign(null, "one");
  const { claim, tree } = map();
  formatted("one");
  paxos({ kind: "volume.swap", map: { ...map(), version: map().version + 1, claim, tree } });
  cluster.kill(a);
  world.startNode(a);
  expect(() => assign(null, "one")).toThrow("has had v before");
  expect(join("one").write()).toBe("EPERM");
  expect(assign(null, "two").isNew).toBe(false);
});

test("a restore makes a volume new only if it was, and has no data", () => {
  const isNew = (wasNew: boolean, bytes: number) =>
    isRestoredAsNew({
      sizeBytes: 4_096,
      claim: { wasNew },
      layers: [{ bytes: 0 }, { bytes }],
    } as never);
  expect([isNew(true, 0), isNew(true, 4_096), isNew(false, 0)]).toEqual([true, false, false]);
});

test("a capture has none of a claim's names", () => {
  const { assign, map } = volumeWith({ claim: "secret/db", claimOrigin: "secret" });
  assign(null, "secret");
  const row = { key: replicatedKeys.volumeMap("v"), value: mapRow.encode({ map: map() }) };
  const { value } = maskedRow(new Mask(new Uint8Array(32)), "replicated", row, () => true)!;
  expect(Buffer.from(value).includes("secret")).toBe(false);
  expect(mapRow.decode(value).map.claim?.assignment?.attachment).toMatch(/^[0-9a-f]{16}$/);
});
