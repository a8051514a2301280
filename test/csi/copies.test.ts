/** A Kubernetes that was restored from a snapshot of another's etcd, and so has its UID. */
import { expect, test } from "bun:test";
import { SILENT_TURN_COUNT, SiteMarkKeeper } from "../../src/engine/csi/site-mark.ts";
import { claim, nodeObject, shown, TAINTED } from "./requests.ts";
import { CsiWorld, FAULTS, use } from "./world.ts";

const [DB, IDLE] = [use("db"), use("idle")];
const REFUSED = { code: "FAILED_PRECONDITION", message: expect.stringContaining("older copy") };
const LONG = 2 * SILENT_TURN_COUNT;

let drawCount = 0;

/** A controller's process. Its function lets some turns pass, and returns the last one's failure. */
async function keeperOf(world: CsiWorld) {
  const randomText = () => Bun.MD5.hash(String(drawCount++), "hex");
  const keeper = new SiteMarkKeeper({ ...(await world.plugin("controller")).deps, randomText });
  return async (count = 1): Promise<string | null> => {
    let failure = null;
    for (let at = 0; at < count; at++)
      failure = await keeper.turn().then(
        () => null,
        ({ message }) => message,
      );
    return failure;
  };
}

/** Production, in which m1 has db mounted, and a copy in which that Node has the taint. */
async function twins() {
  const live = new CsiWorld();
  for (const name of ["db", "idle"]) await live.ok("controller", "CreateVolume", claim(name));
  await live.ok("controller", "CreateSnapshot", { ...IDLE, name: "monday" });
  await live.mount("m1", DB);
  const liveTurns = await keeperOf(live);
  await liveTurns();
  const copy = Object.assign(new CsiWorld(live.cluster), { lease: live.lease.copy() });
  // The copy's machines draw other names for their attachments.
  Object.assign(copy, { nodeReply: shown(TAINTED), drawCount: 1_000 });
  await liveTurns();
  return { live, copy, liveTurns, copyTurns: await keeperOf(copy), cluster: live.cluster };
}

const stages = async (world: CsiWorld): Promise<boolean> =>
  (await world.call("m2", "NodeStageVolume", IDLE)).code === "OK";

test("a copy of a live Kubernetes takes, changes and deletes nothing, however long it runs", async () => {
  const { live, copy, liveTurns, copyTurns, cluster } = await twins();
  await live.unmount("m1", DB);
  for (let at = 0; at < LONG; at++) for (const turns of [liveTurns, copyTurns]) await turns();
  await live.mount("m1", DB);
  const request = { ...IDLE, ...claim("tuesday", 64), snapshotId: "idle:monday" };
  const replies = [
    await copy.call("m2", "NodeStageVolume", DB),
    await copy.call("m2", "NodeStageVolume", IDLE),
    await copy.call("m1", "NodeUnstageVolume", DB),
  ];
  const methods = ["DeleteVolume", "DeleteSnapshot", "CreateSnapshot", "ControllerExpandVolume"];
  for (const method of methods) replies.push(await copy.call("controller", method, request));
  expect(replies).toEqual(replies.map(() => REFUSED));
  await live.ok("controller", "DeleteSnapshot", request);
  await live.ok("controller", "DeleteVolume", IDLE);
  expect([[...cluster.volumes.keys()], live.harm]).toEqual([["db"], []]);
});

test("a copy succeeds a dead Kubernetes by itself, and its drill's deletions stay refused", async () => {
  const { live, copy, liveTurns, copyTurns } = await twins();
  live.machines.m1.reboot();
  await copyTurns(SILENT_TURN_COUNT);
  expect(await stages(copy)).toBe(false);
  await copyTurns();
  await copy.mount("m2", DB);
  const deletion = await copy.call("controller", "DeleteSnapshot", { snapshotId: "idle:monday" });
  expect(deletion.message).toContain("no pod has used it since");
  await liveTurns();
  expect([await stages(live), await stages(copy)]).toEqual([false, true]);
});

test("a connected machine shows that the original lives, unless it is the copy's own", async () => {
  const { copy, copyTurns } = await twins();
  expect(await copyTurns(LONG)).toContain("m1 is still connected to db");
  expect(await stages(copy)).toBe(false);
  copy.nodeReply = shown(nodeObject("True"));
  await copyTurns();
  expect(await stages(copy)).toBe(true);
});

test("an outage is no silence of the original", async () => {
  const { live, copy, copyTurns } = await twins();
  await live.unmount("m1", DB);
  copy.faultAt = (step) => (step.startsWith("POST") ? "error before" : null);
  await copyTurns(LONG);
  copy.faultAt = () => null;
  await copyTurns();
  expect(await stages(copy)).toBe(false);
});

test("a running controller repairs a Lease that was rolled back, and a restored cluster needs no wait", async () => {
  const { live, copy, liveTurns, cluster } = await twins();
  const saved = cluster.siteMarks.get("site1")!;
  live.lease = copy.lease.copy();
  await live.mount("m1", DB);
  await liveTurns(2);
  expect(await stages(live)).toBe(true);
  await live.unmount("m2", IDLE);
  cluster.siteMarks.set("site1", saved);
  expect(await stages(live)).toBe(true);
});

test("the original is never behind, whatever fails, and however many controllers it runs", async () => {
  const faults = FAULTS.filter((each) => each.startsWith("error"));
  for (let seed = 1; seed <= 20; seed++) {
    const { live, copy, liveTurns, copyTurns } = await twins();
    let state = seed * 7_919;
    const below = (count: number): number => {
      state = (state * 48_271) % 2_147_483_647;
      return state % count;
    };
    const keepers = [liveTurns, await keeperOf(live)];
    for (let round = 0; round < 8; round++) {
      live.faultAt = () => faults[below(6)] ?? null;
      await Promise.all([...keepers, copyTurns].map((turns) => turns(below(3))));
      live.faultAt = () => null;
      keepers[below(2)] = await keeperOf(live);
      expect([seed, await stages(copy), await stages(live)]).toEqual([seed, false, true]);
      await live.unmount("m2", IDLE);
    }
  }
});
