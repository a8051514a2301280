/** Each call of the CSI driver finishes what was interrupted, at whichever step that happened. */
import { expect, test } from "bun:test";
import { nextChance, pickRandom, prng } from "../../src/engine/base/prng.ts";
import { claim, FILE_SYSTEM, MIB, RAW_BLOCKS } from "./requests.ts";
import { CsiWorld, FAULTS, use } from "./world.ts";

/** A claim is written, grown, snapshotted, moved, restored, cloned and deleted. */
async function liveThrough(world: CsiWorld, capability: object): Promise<void> {
  const { cluster, machines } = world;
  const held = (data: string[], mebibytes: number) => ({
    data,
    fileSystemBytes: capability === FILE_SYSTEM ? mebibytes * MIB : 0,
  });
  const db = use("db", capability);
  await world.ok("controller", "CreateVolume", claim("db"));
  await world.mount("m1", db);
  machines.m1.contentAt("/pod/db").data.push("first");
  const larger = { ...db, range: { requiredBytes: 48 * MIB } };
  await world.ok("controller", "ControllerExpandVolume", larger);
  await world.ok("m1", "NodeExpandVolume", larger);
  expect(machines.m1.contentAt("/pod/db")).toEqual(held(["first"], 48));
  const { snapshot } = await world.ok("controller", "CreateSnapshot", { ...db, name: "monday" });
  await world.unmount("m1", db);
  await world.mount("m2", db);
  machines.m2.contentAt("/pod/db").data.push("second");

  const sources = {
    old: { snapshot: { id: snapshot.snapshotId } },
    copy: { volume: { id: "db" } },
  };
  for (const [name, source] of Object.entries(sources)) {
    const { volume } = await world.ok("controller", "CreateVolume", claim(name, 64, { source }));
    expect(volume).toMatchObject({ volumeId: name, capacityBytes: 64 * MIB, source });
  }
  expect([...cluster.volume("db").snapshots.keys()]).toEqual(["monday"]);
  await world.unmount("m2", db);
  await world.ok("controller", "DeleteSnapshot", snapshot);
  await world.ok("controller", "DeleteVolume", db);

  for (const [name, data] of Object.entries({ old: ["first"], copy: ["first", "second"] })) {
    const readonly = name === "old" && capability === FILE_SYSTEM;
    const request = use(name, capability, { readonly });
    await world.mount("m1", request);
    expect(machines.m1.contentAt(`/pod/${name}`)).toEqual(held(data, 64));
    expect(machines.m1.mountAt(`/pod/${name}`)?.isReadOnly).toBe(readonly);
    await world.unmount("m1", request);
    await world.ok("controller", "DeleteVolume", request);
  }
  const left = Object.values(machines).flatMap(({ records, devices, processes, mounts, targets }) =>
    [records, devices, processes, mounts, targets].flatMap((each) => [...each]),
  );
  expect([world.harm, left, [...cluster.volumes.keys()]]).toEqual([[], [], []]);
}

for (const [kind, capability] of Object.entries({ ext4: FILE_SYSTEM, blocks: RAW_BLOCKS })) {
  test(`a claim of ${kind} lives through an error or a kill at each step`, async () => {
    const [whole, steps] = [new CsiWorld(), [] as string[]];
    whole.faultAt = (step) => void steps.push(step) ?? null;
    await liveThrough(whole, capability);
    expect(steps).toContain("POST /volumes/:name/formatted");
    for (const [at, step] of steps.entries())
      for (const fault of FAULTS) {
        const world = new CsiWorld();
        let count = 0;
        world.faultAt = () => (count++ === at ? fault : null);
        await liveThrough(world, capability).catch((cause) => {
          throw new Error(`${fault} step ${at}, ${step}`, { cause });
        });
      }
  }, 60_000);
}

test("a claim lives through many faults in one run", async () => {
  for (let seed = 1; seed <= 100; seed++) {
    const [world, random] = [new CsiWorld(), prng(seed)];
    world.faultAt = () => (nextChance(random, 0.15) ? pickRandom(random, FAULTS) : null);
    await liveThrough(world, seed % 2 === 0 ? FILE_SYSTEM : RAW_BLOCKS).catch((cause) => {
      throw new Error(`seed ${seed}`, { cause });
    });
  }
}, 60_000);
