/** The guards of the CSI node plugin: formatting, fencing, publishing, and its processes. */
import { expect, test } from "bun:test";
import {
  claim,
  deleted,
  FILE_SYSTEM,
  MIB,
  nodeObject,
  RAW_BLOCKS,
  shown,
  TAINTED,
} from "./requests.ts";
import { CsiWorld, use } from "./world.ts";

const DB = use("db");
const UNSTAGE = { volumeId: "db", path: "/stage/db" };

/** A world in which a pod on m1 has written to db. */
async function written(): Promise<CsiWorld> {
  const world = new CsiWorld();
  await world.ok("controller", "CreateVolume", claim("db"));
  await world.mount("m1", DB);
  world.machines.m1.contentAt("/pod/db").data.push("precious");
  return world;
}
const withOptions = (...mountFlags: string[]) =>
  use("db", { ...FILE_SYSTEM, mount: { mountFlags } });
const machineOf = (world: CsiWorld) => world.cluster.status("db")["assignment"]?.machine;
const passTime = (world: CsiWorld) => world.run(world.sleep(60_000));

test("a failed read never leads to mkfs, and the kubelet is told to unstage", async () => {
  const world = await written();
  await world.unmount("m1", DB);
  world.machines.m2.isUnreadable = true;
  const reply = await world.call("m2", "NodeStageVolume", DB);
  expect(reply).toEqual({ code: "UNAVAILABLE", message: "bad superblock" });
  expect(world.cluster.volume("db").content.data).toEqual(["precious"]);
  await world.ok("m2", "NodeUnstageVolume", UNSTAGE);
  expect(machineOf(world)).toBeUndefined();
});

test("raw blocks are not formatted when they are later claimed as a file system", async () => {
  const world = new CsiWorld();
  await world.ok("controller", "CreateVolume", claim("db"));
  await world.mount("m1", use("db", RAW_BLOCKS));
  world.machines.m1.contentAt("/pod/db").data.push("precious");
  expect((await world.call("m1", "NodeStageVolume", DB)).code).toBe("ALREADY_EXISTS");
  await world.unmount("m1", DB);
  expect((await world.call("m1", "NodeStageVolume", DB)).code).toBe("UNAVAILABLE");
  expect([world.harm, world.cluster.volume("db").content.data]).toEqual([[], ["precious"]]);
});

test("publishing never binds an empty staging folder", async () => {
  const world = await written();
  const { m1 } = world.machines;
  world.kill("m1");
  m1.reboot();
  await world.ok("m1", "NodePublishVolume", DB);
  expect([world.harm, m1.contentAt("/pod/db").data]).toEqual([[], ["precious"]]);

  m1.mounts = [{ point: "/stage/db", device: "/dev/sda1", isReadOnly: false }];
  const reply = await world.call("m1", "NodePublishVolume", DB);
  expect([reply.message, m1.mountAt("/pod/db")]).toEqual([
    "/stage/db has another file system than that of db",
    null,
  ]);
});

test("a pod that only reads gets the volume's mount options too", async () => {
  const world = new CsiWorld();
  await world.ok("controller", "CreateVolume", claim("db"));
  await world.mount("m1", { ...withOptions("nosuid", "noexec"), readonly: true });
  expect(world.machines.m1.boundFlags.get("/pod/db")).toEqual(["nosuid", "noexec"]);
});

test.each(["ro", "ro,noatime"])("publishing with the option %s can be repeated", async (option) => {
  const world = new CsiWorld();
  await world.ok("controller", "CreateVolume", claim("db"));
  for (const _ of [1, 2]) await world.mount("m1", withOptions(option));
  expect([world.harm, world.machines.m1.mountAt("/pod/db")?.isReadOnly]).toEqual([[], true]);
});

test("pods leave a volume side by side, but one pod has one call at a time", async () => {
  const world = await written();
  const pods = ["a", "b", "c"].map((pod) => ({ ...DB, path: `/pod/${pod}` }));
  for (const pod of pods) await world.ok("m1", "NodePublishVolume", pod);
  const replies = await Promise.all([
    world.call("m1", "NodePublishVolume", DB),
    ...[...pods, DB].map((pod) => world.call("m1", "NodeUnpublishVolume", pod)),
  ]);
  expect(replies.map(({ code }) => code)).toEqual(["OK", "OK", "OK", "OK", "ABORTED"]);
  expect(world.machines.m1.mounts.map(({ point }) => point)).toEqual(["/stage/db", "/pod/db"]);
});

test.each([
  ["is ready", shown(nodeObject("True")), "FAILED_PRECONDITION"],
  ["has not been ready for years", shown(nodeObject("Unknown")), "FAILED_PRECONDITION"],
  ["has another taint", shown(nodeObject("True", 0, ["gpu"])), "FAILED_PRECONDITION"],
  ["has no conditions", shown({ kind: "Node" }), "FAILED_PRECONDITION"],
  ["is outside Kubernetes", () => null, "FAILED_PRECONDITION"],
  ["may not be read", () => ({ ...deleted("m1"), status: 403 }), "UNAVAILABLE"],
  ["is hidden by a proxy's 404", () => ({ status: 404, body: null }), "UNAVAILABLE"],
])("a live machine is not displaced: its Node %s", async (_, nodeReply, code) => {
  const world = await written();
  world.nodeReply = nodeReply;
  world.machines.m1.isCutOff = true;
  const reply = await world.call("m2", "NodeStageVolume", DB);
  expect(reply).toEqual({ code, message: expect.stringContaining("m1") });
  expect([machineOf(world), world.machines.m2.records.size]).toEqual(["m1", 0]);
});

test.each([
  ["is deleted, and it is cut off", deleted, true],
  ["is out of service", shown(TAINTED), false],
])(
  "a machine loses its volume if its Node %s, and its return changes nothing",
  async (_, reply, isCutOff) => {
    const world = await written();
    const { m1, m2 } = world.machines;
    [world.nodeReply, m1.isCutOff] = [reply, isCutOff];
    await world.mount("m2", DB);
    m1.isCutOff = false;
    await world.unmount("m1", DB);
    expect([machineOf(world), m1.devices.size]).toEqual(["m2", 0]);
    expect(m2.contentAt("/pod/db").data).toEqual(["precious"]);
  },
);

test("a machine without a Node keeps its volume while it may be connected", async () => {
  const world = await written();
  world.nodeReply = deleted;
  expect(await world.call("m2", "NodeStageVolume", DB)).toEqual({
    code: "FAILED_PRECONDITION",
    message: expect.stringContaining("m1 is still connected to db"),
  });
  [world.machines.m1.isCutOff, world.cluster.state] = [true, "suspended"];
  expect((await world.call("m2", "NodeStageVolume", DB)).code).toBe("UNAVAILABLE");
  expect(machineOf(world)).toBe("m1");
});

test("a new pod never gets a device that has failed under its running process", async () => {
  const world = await written();
  const { m1 } = world.machines;
  const next = { ...DB, path: "/pod/next" };
  m1.devices.get("db")!.isFailed = true;
  expect((await world.call("m1", "NodePublishVolume", next)).message).toContain("delete that pod");
  await world.ok("m1", "NodeUnpublishVolume", DB);
  await world.ok("m1", "NodePublishVolume", next);
  expect([world.harm, m1.contentAt("/pod/next").data]).toEqual([[], ["precious"]]);
});

test("a new pod never gets a file system that errors have stopped", async () => {
  const world = await written();
  const { m1 } = world.machines;
  const next = { ...DB, path: "/pod/next" };
  m1.isAborted = true;
  for (const _ of [1, 2])
    expect((await world.call("m1", "NodePublishVolume", next)).message).toEndWith(
      "a pod still has it at /pod/db; delete that pod",
    );
  await world.ok("m1", "NodeUnpublishVolume", DB);
  await world.ok("m1", "NodePublishVolume", next);
  expect([world.harm, m1.contentAt("/pod/next").data]).toEqual([[], ["precious"]]);
});

test("a machine that was displaced never gives a pod its old mount again", async () => {
  const world = await written();
  const { m1 } = world.machines;
  const before = m1.mountAt("/pod/db")?.device;
  world.nodeReply = shown(TAINTED);
  await world.mount("m2", DB);
  await world.unmount("m2", DB);
  const second = { ...DB, path: "/pod/second" };
  expect((await world.call("m1", "NodePublishVolume", second)).message).toContain("/pod/db");
  await world.ok("m1", "NodeUnpublishVolume", DB);
  await world.ok("m1", "NodePublishVolume", second);
  expect(m1.mountAt("/pod/second")?.device).not.toBe(before);
  expect([world.harm, m1.contentAt("/pod/second").data]).toEqual([[], ["precious"]]);
});

test("a process that dies is restarted, unless it has lost writes", async () => {
  const world = await written();
  const { m1 } = world.machines;
  m1.processes.get("db")!.exit(false);
  await passTime(world);
  expect([m1.startCount, m1.contentAt("/pod/db").data]).toEqual([2, ["precious"]]);
  m1.processes.get("db")!.exit(true);
  await passTime(world);
  world.kill("m1");
  await world.plugin("m1");
  await passTime(world);
  expect(m1.startCount).toBe(2);
  // The next pod gets a new device.
  await world.ok("m1", "NodeUnpublishVolume", DB);
  await world.mount("m1", DB);
  expect([world.harm, m1.contentAt("/pod/db").data]).toEqual([[], ["precious"]]);
});

test("a plugin leaves its devices to the next, which resumes them without the cluster's routes", async () => {
  const world = await written();
  const { m1 } = world.machines;
  const [{ signals }, { node }] = [m1.processes.get("db")!, await world.plugin("m1")];
  await world.run(node!.handOver());
  await passTime(world);
  expect([signals, m1.processes.size]).toEqual([["SIGUSR2"], 0]);
  expect((await world.call("m1", "NodeStageVolume", DB)).code).toBe("UNAVAILABLE");
  world.kill("m1");
  world.faultAt = (step) => (step.includes("/volumes") ? "error before" : null);
  await world.plugin("m1");
  await passTime(world);
  m1.processes.get("db")!.exit(false);
  await passTime(world);
  expect([m1.startCount, m1.processes.size, world.harm]).toEqual([3, 1, []]);
  expect(m1.contentAt("/pod/db").data).toEqual(["precious"]);
});

test("unstaging keeps the assignment until the last writes are flushed, and signals once", async () => {
  const world = await written();
  const { m1 } = world.machines;
  await world.ok("m1", "NodeUnpublishVolume", DB);
  m1.isCutOff = true;
  for (const _ of [1, 2])
    expect((await world.call("m1", "NodeUnstageVolume", UNSTAGE)).code).toBe("UNAVAILABLE");
  expect([machineOf(world), world.harm]).toEqual(["m1", []]);
  // The process is killed meanwhile. Its successor resumes the device, and then ends it.
  m1.isCutOff = false;
  m1.processes.get("db")!.exit(false);
  await world.ok("m1", "NodeUnstageVolume", UNSTAGE);
  expect([machineOf(world), m1.startCount, world.harm]).toEqual([undefined, 2, []]);
});

test("a volume leaves a machine on which another container has copied its mounts", async () => {
  const world = await written();
  const { m1 } = world.machines;
  m1.copies = [...m1.mounts];
  await world.unmount("m1", DB);
  expect([machineOf(world), m1.devices.size]).toEqual([undefined, 0]);
});

test("a file system with errors is checked and grown for the next pod, but never under a running one", async () => {
  const world = await written();
  const { m1 } = world.machines;
  const next = { ...DB, path: "/pod/next" };
  m1.hasErrors = true;
  await world.ok("controller", "ControllerExpandVolume", { ...claim("db", 64), volumeId: "db" });
  expect((await world.call("m1", "NodePublishVolume", next)).code).toBe("UNAVAILABLE");
  expect(m1.mounts.map(({ point }) => point)).toEqual(["/stage/db", "/pod/db"]);
  // The kubelet does not unstage a volume that the next pod is waiting for.
  await world.ok("m1", "NodeUnpublishVolume", DB);
  await world.ok("m1", "NodePublishVolume", next);
  expect(m1.contentAt("/pod/next")).toEqual({ data: ["precious"], fileSystemBytes: 64 * MIB });
});

test("after a reboot a plugin clears its own assignments that have no record, and no others", async () => {
  const world = await written();
  world.kill("m1");
  world.machines.m1.reboot();
  const names = ["db", "staged", "neighbour", "namesake"];
  for (const name of names.slice(1)) await world.ok("controller", "CreateVolume", claim(name));
  await world.mount("m1", use("staged"));
  await world.mount("m2", use("neighbour"));
  const body = { expected: null, attachment: `site2-${"7".repeat(24)}`, machine: "m1" };
  world.cluster.answer("POST /volumes/:name/assign", { name: "namesake", body });
  let failures = 3;
  world.faultAt = () => (failures-- > 0 ? "error before" : null);
  await world.run((await world.plugin("m1")).node!.sweep(new AbortController().signal));
  const machines = names.map((name) => world.cluster.status(name)["assignment"]?.machine);
  expect(machines).toEqual([undefined, "m1", "m2", "m1"]);
});

test.each([
  ["NodeStageVolume", { volumeId: "" }, "INVALID_ARGUMENT"],
  ["NodeStageVolume", { stagingPath: "stage" }, "INVALID_ARGUMENT"],
  [
    "NodeStageVolume",
    { capability: { ...FILE_SYSTEM, accessMode: { mode: 5 } } },
    "INVALID_ARGUMENT",
  ],
  ["NodeStageVolume", { volumeId: "gone" }, "NOT_FOUND"],
  ["NodePublishVolume", { stagingPath: "" }, "FAILED_PRECONDITION"],
  ["NodePublishVolume", { capability: RAW_BLOCKS, readonly: true }, "INVALID_ARGUMENT"],
  ["NodeGetVolumeStats", { path: "/elsewhere" }, "NOT_FOUND"],
  ["NodeExpandVolume", { volumeId: "gone" }, "NOT_FOUND"],
  ["NodeExpandVolume", { range: { requiredBytes: 2 ** 40 } }, "UNAVAILABLE"],
  ["NodeUnpublishVolume", { volumeId: "gone", path: "/pod/gone" }, "OK"],
  ["NodeUnstageVolume", { volumeId: "gone", path: "/stage/gone" }, "OK"],
] as const)("%s with %j is %s, and the pod keeps its disk", async (method, fields, code) => {
  const world = await written();
  expect((await world.call("m1", method, { ...DB, ...fields })).code).toBe(code);
  expect(world.machines.m1.contentAt("/pod/db").data).toEqual(["precious"]);
});
