/** Whose volume it is: a second Kubernetes, an operator's own assignment, a transfer, and the volumes of 0.9.0. */
import { expect, test } from "bun:test";
import { restoredOrigin } from "../../src/engine/csi/ownership.ts";
import { transferVolumes } from "../../src/engine/csi/transfer.ts";
import { markBoundVolumes } from "../../src/engine/csi/unmarked.ts";
import { claim, deleted, MIB, shown, TAINTED } from "./requests.ts";
import { CsiWorld, use } from "./world.ts";

const DB = use("db");
const FOREVER = new AbortController().signal;
const refused = (words: string) => ({
  code: "FAILED_PRECONDITION",
  message: expect.stringContaining(words),
});

/** Production, in which a pod on m1 has written to db, and a second Kubernetes that knows none of its Nodes. */
async function twoSites() {
  const live = new CsiWorld();
  await live.ok("controller", "CreateVolume", claim("db"));
  await live.mount("m1", DB);
  live.machines.m1.contentAt("/pod/db").data.push("precious");
  const { cluster } = live;
  const drill = Object.assign(new CsiWorld(cluster), { site: "site2", authority: "ffffffff" });
  drill.nodeReply = deleted;
  const access = (await drill.plugin("controller")).deps.cluster;
  const transfer = (choice: { name: string } | { from: string } = { name: "db" }) =>
    transferVolumes(access, choice, "site2");
  const assign = (expected: string | null, attachment: string | null) => {
    const body = { expected, attachment, machine: attachment && "m1" };
    cluster.answer("POST /volumes/:name/assign", { name: "db", body });
  };
  const set = (body: object) => cluster.answer("POST /volumes/:name/set", { name: "db", body });
  return { live, drill, cluster, transfer, assign, set };
}

test.each(["mounted", "idle", "left by a dead machine"])(
  "a second Kubernetes can only copy a volume that is %s",
  async (state) => {
    const { live, drill, cluster } = await twoSites();
    await live.ok("controller", "CreateSnapshot", { ...DB, name: "monday" });
    if (state === "idle") await live.unmount("m1", DB);
    if (state === "left by a dead machine") live.machines.m1.reboot();
    const before = structuredClone(cluster.status("db"));
    const request = { ...DB, name: "tuesday", snapshotId: "db:monday" };
    const replies = [
      await drill.call("m1", "NodeStageVolume", DB),
      await drill.call("m2", "NodePublishVolume", DB),
      await drill.call("controller", "DeleteVolume", DB),
      await drill.call("controller", "DeleteSnapshot", request),
      await drill.call("controller", "CreateSnapshot", request),
      await drill.call("controller", "ControllerExpandVolume", { ...DB, ...claim("db", 64) }),
    ];
    expect(replies).toEqual(replies.map(() => refused("belongs to another Kubernetes, site1")));
    await drill.unmount("m1", DB);
    await drill.run((await drill.plugin("m1")).node!.sweep(FOREVER));
    expect((await drill.call("controller", "CreateVolume", claim("db"))).code).toBe(
      "ALREADY_EXISTS",
    );

    await drill.ok(
      "controller",
      "CreateVolume",
      claim("copy", 32, { source: { volume: { id: "db" } } }),
    );
    await drill.mount("m1", use("copy"));
    expect(drill.machines.m1.contentAt("/pod/copy").data).toEqual(["precious"]);
    await drill.unmount("m1", use("copy"));
    await drill.ok("controller", "DeleteVolume", use("copy"));
    expect(cluster.status("db")).toEqual(before);
  },
);

test("a volume that was assigned by hand waits for its operator, also under a Node's name", async () => {
  const { live, cluster, assign } = await twoSites();
  await live.unmount("m1", DB);
  assign(null, "repair-1");
  live.nodeReply = shown(TAINTED);
  for (const place of ["m1", "m2"] as const)
    expect(await live.call(place, "NodeStageVolume", DB)).toEqual(refused("by hand"));
  expect(await live.call("controller", "DeleteVolume", DB)).toEqual(refused("by hand"));
  await live.unmount("m1", DB);
  expect(cluster.status("db")["assignment"].attachment).toBe("repair-1");
  assign("repair-1", null);
  await live.mount("m2", DB);
});

test("a released volume is never deleted, even after a pod has used it again", async () => {
  const { live, set } = await twoSites();
  await live.unmount("m1", DB);
  set({ claim: null });
  expect(await live.call("controller", "DeleteVolume", DB)).toEqual(refused("was released"));
  await live.mount("m1", DB);
  await live.unmount("m1", DB);
  expect(await live.call("controller", "DeleteVolume", DB)).toEqual(refused("was released"));
});

test("a Kubernetes keeps its volumes through a change of its authority", async () => {
  const { live } = await twoSites();
  live.kill("m1");
  live.machines.m1.reboot();
  live.authority = "99999999";
  await live.unmount("m1", DB);
  await live.mount("m2", DB);
  expect(live.machines.m2.contentAt("/pod/db").data).toEqual(["precious"]);
});

test("a transfer changes nothing while the former Kubernetes is connected, and can be repeated", async () => {
  const { live, drill, cluster, transfer } = await twoSites();
  await live.ok("controller", "CreateVolume", claim("cache"));
  const before = cluster.answer("GET /volumes", {});
  await expect(transfer({ from: "site1" })).rejects.toThrow("db is in use on m1");
  await expect(transfer({ from: "site3" })).rejects.toThrow("no volume belongs to site3");
  expect(cluster.answer("GET /volumes", {})).toEqual(before);
  live.machines.m1.isCutOff = true;
  drill.faultAt = (step) => (step.endsWith("/assign") ? "error before" : null);
  await expect(transfer({ from: "site1" })).rejects.toThrow("assign");
  drill.faultAt = () => null;
  expect(await transfer({ from: "site1" })).toEqual(["db", "cache"]);
  await drill.mount("m1", DB);
  await transfer();
  expect(drill.machines.m1.contentAt("/pod/db").data).toEqual(["precious"]);
  live.machines.m1.isCutOff = false;
  await live.unmount("m1", DB);
  expect(await live.call("m1", "NodeStageVolume", DB)).toEqual(refused("Kubernetes, site2"));
});

test("a deletion that a drill has left pending does not succeed after a transfer", async () => {
  const { live, drill, transfer } = await twoSites();
  await live.unmount("m1", DB);
  await transfer();
  expect(await drill.call("controller", "DeleteVolume", DB)).toEqual(refused("no pod has used"));
  await drill.mount("m1", DB);
  await drill.unmount("m1", DB);
  await drill.ok("controller", "DeleteVolume", DB);
});

test("a pending deletion does not take a volume that has just been restored", async () => {
  const { live, cluster, set } = await twoSites();
  await live.unmount("m1", DB);
  set({ claimOrigin: restoredOrigin(cluster.status("db")["claimOrigin"]) });
  expect(await live.call("controller", "DeleteVolume", DB)).toEqual(refused("no pod has used"));
  await live.mount("m1", DB);
  await live.unmount("m1", DB);
  await live.ok("controller", "DeleteVolume", DB);
  expect([null, "csi:of-0.9.0"].map(restoredOrigin)).toEqual([null, "csi:of-0.9.0"]);
});

test("a volume that is transferred just before its assignment is given up again", async () => {
  const { live, cluster, set } = await twoSites();
  await live.unmount("m1", DB);
  live.faultAt = (step) => {
    if (step === "write record") set({ claimOrigin: "csi:request;site=site2;unused" });
    return null;
  };
  expect(await live.call("m1", "NodeStageVolume", DB)).toEqual(refused("Kubernetes, site2"));
  expect([cluster.status("db")["assignment"], live.machines.m1.records.size]).toEqual([null, 0]);
});

/** Leaves db as 0.9.0 has made and staged it. */
async function stagedByLastRelease() {
  const sites = await twoSites();
  const { live, assign, set } = sites;
  const { m1 } = live.machines;
  const [record, attachment] = [m1.records.get("db")!, `${live.authority}-${"a".repeat(24)}`];
  live.kill("m1");
  assign(record.attachment, attachment);
  set({ claimOrigin: "csi:request" });
  m1.records.set("db", { ...record, attachment });
  m1.devices.set("db", { ...m1.devices.get("db")!, attachment });
  return sites;
}

test.each(["runs on", "runs on under another authority", "has restarted"])(
  "a volume that 0.9.0 has staged is marked by its machine, which %s",
  async (event) => {
    const { live, drill, cluster } = await stagedByLastRelease();
    const { m1 } = live.machines;
    expect(await drill.call("m1", "NodeStageVolume", DB)).toEqual(refused("another Kubernetes"));
    expect(await drill.call("controller", "DeleteVolume", DB)).toEqual(refused("is not known"));
    if (event === "has restarted") m1.reboot();
    if (event.endsWith("authority")) live.authority = "99999999";
    await live.run((await live.plugin("m1")).node!.sweep(FOREVER));
    expect(cluster.status("db")["claimOrigin"]).toBe("csi:request;site=site1");
    if (event !== "has restarted") expect(m1.contentAt("/pod/db").data).toEqual(["precious"]);
    live.nodeReply = shown(TAINTED);
    await live.mount("m2", DB);
    await live.unmount("m2", DB);
    await live.ok("controller", "DeleteVolume", DB);
  },
);

test("the controller marks the idle volumes of 0.9.0 that are bound to their first claims", async () => {
  const world = new CsiWorld();
  const objects = {
    "pvc-1": { spec: { claimRef: { uid: "1" } }, status: { phase: "Bound" } },
    "pvc-2": { spec: { claimRef: { uid: "copy" } }, status: { phase: "Bound" } },
    "pvc-3": { spec: { claimRef: { uid: "3" } }, status: { phase: "Released" } },
    "pvc-4": null,
  };
  for (const [name, object] of Object.entries(objects)) {
    const body = { name, sizeBytes: 32 * MIB, claimOrigin: "csi:request" };
    world.cluster.answer("POST /volumes", { body });
    if (object !== null) world.persistentVolumes.set(name, object);
  }
  await world.run(markBoundVolumes((await world.plugin("controller")).deps, FOREVER));
  for (const volumeId of Object.keys(objects))
    await world.call("controller", "DeleteVolume", { volumeId });
  expect([...world.cluster.volumes.keys()]).toEqual(["pvc-2", "pvc-3", "pvc-4"]);
});
