/** The answers of the CSI controller to bad input, to repeated requests, and in an outage. */
import { expect, test } from "bun:test";
import { answerCsiCall, csiMethodOf } from "../../src/engine/csi/messages.ts";
import { claim, FILE_SYSTEM, MIB, nodeObject, shown, TAINTED } from "./requests.ts";
import { CsiWorld, FAULTS, use } from "./world.ts";

const create = (world: CsiWorld, request: object) =>
  world.call("controller", "CreateVolume", request);
const withMode = (mode: number) => ({
  capabilities: [FILE_SYSTEM, { mount: {}, accessMode: { mode } }],
});
const xfs = { capabilities: [{ ...FILE_SYSTEM, mount: { fsType: "xfs" } }] };

test.each([
  [{ name: "" }, "INVALID_ARGUMENT", "no name"],
  [{ capabilities: [] }, "INVALID_ARGUMENT", "no volume capabilities"],
  [{ capabilities: [{ accessMode: { mode: 1 } }] }, "INVALID_ARGUMENT", "file system or raw"],
  [withMode(3), "INVALID_ARGUMENT", "one machine at a time"],
  [withMode(5), "INVALID_ARGUMENT", "ReadWriteOnce"],
  [xfs, "INVALID_ARGUMENT", '"xfs" is not offered'],
  [
    { parameters: { replicas: "3" } },
    "INVALID_ARGUMENT",
    'unknown parameter "replicas": use mirrors',
  ],
  [{ parameters: { mirrors: "three" } }, "INVALID_ARGUMENT", '"three"'],
  [{ parameters: { answer: "soon" } }, "INVALID_ARGUMENT", '"soon"'],
  [{ parameters: { snapshotSchedule: "10s:5" } }, "INVALID_ARGUMENT", "must be 1m to"],
  [
    { parameters: { snapshotSchedule: "daily" }, source: { volume: { id: "gone" } } },
    "INVALID_ARGUMENT",
    "such as 6h:28",
  ],
  [{ mutableParameters: { iops: "1" } }, "INVALID_ARGUMENT", '"iops"'],
  [{ range: { requiredBytes: -1 } }, "INVALID_ARGUMENT", "negative"],
  [{ range: { requiredBytes: 2 ** 43 + 1 } }, "OUT_OF_RANGE", "8T"],
  [{ range: { requiredBytes: 2 ** 62 } }, "OUT_OF_RANGE", "8T"],
  [{ range: { requiredBytes: 32 * MIB + 1, limitBytes: 32 * MIB + 2 } }, "OUT_OF_RANGE", "limit"],
  [{ source: {} }, "INVALID_ARGUMENT", "either a snapshot or a volume"],
  [{ source: { snapshot: { id: "../x" } } }, "NOT_FOUND", '"../x"'],
  [{ source: { volume: { id: "gone" } } }, "NOT_FOUND", "gone"],
])("the request %j is refused with %s, and makes nothing", async (fields, code, words) => {
  const world = new CsiWorld();
  const reply = await create(world, claim("db", 32, fields));
  expect(reply).toEqual({ code, message: expect.stringContaining(words) });
  expect(world.cluster.volumes.size).toBe(0);
});

test("bytes that are no request, and a method of the other service, get their codes", async () => {
  const { handlers } = await new CsiWorld().plugin("controller");
  const send = (method: "CreateVolume" | "NodeGetInfo") =>
    answerCsiCall(handlers, csiMethodOf(method).path, Uint8Array.of(10, 200)).catch(
      ({ code }) => code,
    );
  expect([await send("CreateVolume"), await send("NodeGetInfo")]).toEqual([
    "INVALID_ARGUMENT",
    "UNIMPLEMENTED",
  ]);
});

test("a volume gets a valid name, whole blocks, its class's settings and its claim", async () => {
  const world = new CsiWorld();
  const parameters = {
    mirrors: "2",
    "csi.storage.k8s.io/pvc/namespace": "shop",
    "csi.storage.k8s.io/pvc/name": "data",
  };
  const range = { requiredBytes: 32 * MIB + 1 };
  const { volume } = await create(world, claim("Ünusual Name", 0, { parameters, range }));
  expect(volume.volumeId).toMatch(/^pvc-[0-9a-f]{32}$/);
  const status = { sizeBytes: 32 * MIB + 4_096, claim: "shop/data", isNew: true };
  expect(world.cluster.status(volume.volumeId)).toMatchObject(status);
  expect(world.cluster.volume(volume.volumeId).map.mirrors).toHaveLength(2);
});

test.each([1e8, 1e9, 5e9, 1e12, 32 * MIB, 1_024 * MIB, 15_625 * MIB])(
  "the snapshot of a claim of %d bytes fits a claim of the same size",
  async (requiredBytes) => {
    const world = new CsiWorld();
    const range = { requiredBytes };
    const { volume } = await create(world, claim("db", 0, { range }));
    const taken = { volumeId: "db", name: "s" };
    const { snapshot } = await world.ok("controller", "CreateSnapshot", taken);
    // The provisioner refuses a claim that is smaller than this, without asking the driver.
    expect(snapshot.sizeBytes).toBe(requiredBytes);
    const source = { snapshot: { id: snapshot.snapshotId } };
    const restored = await create(world, claim("old", 0, { range, source }));
    expect(restored["volume"].capacityBytes).toBe(volume.capacityBytes);
  },
);

test("a different request for an existing name is ALREADY_EXISTS", async () => {
  const world = new CsiWorld();
  world.cluster.answer("POST /volumes", { body: { name: "by-hand", sizeBytes: 32 * MIB } });
  await create(world, claim("db"));
  const source = { volume: { id: "by-hand" } };
  const others = [claim("by-hand"), claim("db", 64), claim("db", 32, { source })];
  for (const other of [...others, claim("db", 32, { parameters: { mirrors: "1" } })])
    expect((await create(world, other)).code).toBe("ALREADY_EXISTS");
  await world.ok("controller", "CreateSnapshot", { volumeId: "db", name: "s" });
  const second = await world.call("controller", "CreateSnapshot", {
    volumeId: "by-hand",
    name: "s",
  });
  expect(second.code).toBe("ALREADY_EXISTS");
});

test("a volume past the cluster's limit is RESOURCE_EXHAUSTED, and leaves no snapshot", async () => {
  const world = new CsiWorld();
  world.cluster.volumesMax = 1;
  await create(world, claim("db"));
  for (const more of [{}, { source: { volume: { id: "db" } } }])
    expect(await create(world, claim("more", 32, more))).toEqual({
      code: "RESOURCE_EXHAUSTED",
      message: "a cluster can have at most 1 volumes",
    });
  expect(world.cluster.volume("db").snapshots.size).toBe(0);
});

const SOURCES = [{ volume: { id: "db" } }, { snapshot: { id: "db:s" } }];

test.each(SOURCES)(
  "a copy of %j without room is RESOURCE_EXHAUSTED and leaves nothing, wherever it is interrupted",
  async (source) => {
    for (const fault of FAULTS)
      for (let faultyStep = 0, stepCount = 1; faultyStep < stepCount; faultyStep++) {
        const world = new CsiWorld();
        await create(world, claim("db"));
        await world.ok("controller", "CreateSnapshot", { volumeId: "db", name: "s" });
        world.cluster.hasRoom = false;
        stepCount = 0;
        world.faultAt = () => (stepCount++ === faultyStep ? fault : null);
        const copying = world.ok("controller", "CreateVolume", claim("copy", 64, { source }));
        await expect(copying).rejects.toThrow("RESOURCE_EXHAUSTED: no room");
        expect([...world.cluster.volumes.keys()]).toEqual(["db"]);
        expect([...world.cluster.volume("db").snapshots.keys()]).toEqual(["s"]);
      }
  },
);

test.each(SOURCES)(
  "a finished copy of %j stays when a repeated call is refused",
  async (source) => {
    const world = new CsiWorld();
    await create(world, claim("db"));
    await world.ok("controller", "CreateSnapshot", { volumeId: "db", name: "s" });
    const range = { requiredBytes: 32 * MIB, limitBytes: 32 * MIB };
    await world.ok("controller", "CreateVolume", claim("copy", 0, { source, range }));
    const larger = { volumeId: "copy", range: { requiredBytes: 64 * MIB } };
    await world.ok("controller", "ControllerExpandVolume", larger);
    expect((await create(world, claim("copy", 0, { source, range }))).code).toBe("OUT_OF_RANGE");
    expect(world.cluster.volumes.has("copy")).toBe(true);
  },
);

test.each([
  [{ parameters: { mirrors: "4" } }, "INVALID_ARGUMENT", "cannot place 4 mirrors"],
  [{ range: { limitBytes: 16 * MIB } }, "OUT_OF_RANGE", "limit"],
  [{ range: { requiredBytes: 2 ** 44 } }, "OUT_OF_RANGE", "8T"],
])("a clone with %j is refused with %s, and leaves nothing", async (fields, code, words) => {
  const world = new CsiWorld();
  await create(world, claim("db"));
  const reply = await create(world, claim("copy", 32, { source: SOURCES[0], ...fields }));
  expect(reply).toEqual({ code, message: expect.stringContaining(words) });
  expect([world.cluster.volumes.size, world.cluster.volume("db").snapshots.size]).toEqual([1, 0]);
});

test("a clone whose source is deleted during the call is NOT_FOUND", async () => {
  const world = new CsiWorld();
  await create(world, claim("db"));
  world.faultAt = (step) => {
    if (step.endsWith("/clone")) world.cluster.volumes.delete("db");
    return null;
  };
  const reply = await create(world, claim("copy", 32, { source: SOURCES[0] }));
  expect([reply.code, world.cluster.volumes.size]).toEqual(["NOT_FOUND", 0]);
});

test("an outage is never NOT_FOUND, and never a finished deletion", async () => {
  const world = new CsiWorld();
  await create(world, claim("db"));
  await world.ok("controller", "CreateSnapshot", { volumeId: "db", name: "s" });
  world.faultAt = (step) => (step.includes("/volumes") ? "error before" : null);
  const db = use("db", FILE_SYSTEM, { name: "t", snapshotId: "db:s", ...claim("new", 64) });
  const replies = [
    await create(world, claim("old", 32, { source: { snapshot: { id: "db:s" } } })),
    await world.call("controller", "DeleteVolume", db),
    await world.call("controller", "DeleteSnapshot", db),
    await world.call("controller", "CreateSnapshot", db),
    await world.call("controller", "ControllerExpandVolume", db),
    await world.call("controller", "ValidateVolumeCapabilities", db),
    await world.call("m1", "NodeStageVolume", db),
    await world.call("m1", "NodeUnstageVolume", db),
  ];
  expect(replies.map(({ code }) => code)).toEqual(replies.map(() => "UNAVAILABLE"));
});

test("a volume is not deleted while it has a snapshot, or a live machine has it", async () => {
  const world = new CsiWorld();
  const remove = () => world.call("controller", "DeleteVolume", { volumeId: "db" });
  await create(world, claim("db"));
  await world.ok("controller", "CreateSnapshot", { volumeId: "db", name: "monday" });
  const code = "FAILED_PRECONDITION";
  expect(await remove()).toEqual({ code, message: expect.stringContaining("monday") });
  await world.ok("controller", "DeleteSnapshot", { snapshotId: "db:monday" });
  await world.mount("m1", use("db"));
  expect(await remove()).toEqual({ code, message: expect.stringContaining("in use on m1") });
  world.nodeReply = shown(TAINTED);
  expect(await remove()).toEqual({ code, message: expect.stringContaining("not deleted yet") });
  [world.nodeReply, world.machines.m1.isCutOff] = [shown(nodeObject("Unknown")), true];
  expect(await remove()).toEqual({ code, message: expect.stringContaining("in use on m1") });
  world.nodeReply = shown(TAINTED);
  expect([(await remove()).code, (await remove()).code]).toEqual(["OK", "OK"]);
  expect(world.cluster.volumes.size).toBe(0);
});

test("a class sets a snapshot schedule, and a request without one keeps the digest of 0.9.0", async () => {
  const world = new CsiWorld();
  await create(world, claim("db", 32, { parameters: { snapshotSchedule: "6h:28" } }));
  expect(world.cluster.volume("db").map.schedule).toEqual({ everyMs: 21_600_000, keep: 28 });
  await create(world, claim("old", 32, { parameters: { mirrors: "2" } }));
  const digest = Bun.SHA256.hash('["old",{"mirrors":2},null,null]', "hex").slice(0, 32);
  expect(world.cluster.volume("old").map.claim?.origin).toBe(`csi:${digest};site=site1`);
});

test("a scheduled snapshot can be restored, outlasts a refused deletion, and refuses none", async () => {
  const world = new CsiWorld();
  await create(world, claim("db"));
  const { snapshots, content } = world.cluster.volume("db");
  snapshots.set("auto-1", { content, sizeBytes: 32 * MIB, isNew: false, isScheduled: true });
  await create(world, claim("copy", 32, { source: { snapshot: { id: "db:auto-1" } } }));
  await world.call("controller", "CreateSnapshot", { volumeId: "db", name: "mine" });
  const remove = () => world.call("controller", "DeleteVolume", { volumeId: "db" });
  expect(await remove()).toEqual({
    code: "FAILED_PRECONDITION",
    message: expect.stringMatching(/first: mine$/),
  });
  expect([...snapshots.keys()]).toEqual(["auto-1", "mine"]);
  await world.call("controller", "DeleteSnapshot", { snapshotId: "db:mine" });
  await remove();
  expect([...world.cluster.volumes.keys()]).toEqual(["copy"]);
});

test("a clone that was given up does not keep its source from being deleted", async () => {
  const world = new CsiWorld();
  await create(world, claim("db"));
  world.faultAt = (step) => (step.endsWith("/clone") ? "kill before" : null);
  await create(world, claim("copy", 32, { source: { volume: { id: "db" } } }));
  expect(world.cluster.volume("db").snapshots.size).toBe(1);
  await world.ok("controller", "DeleteVolume", { volumeId: "db" });
  expect(world.cluster.volumes.size).toBe(0);
});

test("a volume never shrinks, and a concurrent call for it is ABORTED", async () => {
  const world = new CsiWorld();
  await world.plugin("controller");
  const replies = await Promise.all([
    create(world, claim("db", 64)),
    create(world, claim("db", 64)),
  ]);
  expect(replies.map(({ code }) => code)).toEqual(["OK", "ABORTED"]);
  const smaller = { volumeId: "db", range: { requiredBytes: 32 * MIB } };
  const { capacityBytes } = await world.ok("controller", "ControllerExpandVolume", smaller);
  expect(capacityBytes).toBe(64 * MIB);
});
