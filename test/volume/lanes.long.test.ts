/** Volumes on real nodes that have different numbers of lanes. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { laneOfName } from "../../src/engine/volume/lanes.ts";
import { threadMsOf } from "../node/lanes-run.ts";
import { randomBytes } from "../s3/cluster.ts";
import { MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(180_000);
const LANES = { a: 3, b: 3, c: 2 };
const NAMES = ["two", "six", "one"];
const contents = NAMES.map(() => Buffer.from(randomBytes(MIB)));
let cluster: VolumeCluster;

beforeAll(async () => {
  cluster = await VolumeCluster.open(3, undefined, LANES);
});
afterAll(() => cluster[Symbol.asyncDispose]());

const post = (id: string, path: string, body: object) =>
  fetch(`${cluster.admin(id)}/volumes/${path}`, { method: "POST", body: JSON.stringify(body) });

test.skipIf(process.platform !== "linux")(
  "a lane starts with its first volume, and does that volume's work (Linux)",
  async () => {
    expect(NAMES.map((name) => laneOfName(name, LANES.a))).toEqual([0, 1, 2]);
    const pid = await cluster.pidOf("a");
    const lanesMs = () => threadMsOf(pid);
    expect(Object.keys(lanesMs()).filter((name) => name.startsWith("volumes"))).toEqual([
      "volumes lane 0",
    ]);
    await cluster.create("one", MIB, "abc");
    using client = await cluster.attach("a", "one");
    const before = lanesMs();
    for (let round = 0; round < 64; round++) await client.write(0, contents[2]!);
    await client.flush();
    const spentMs = (name: string) => lanesMs()[name]! - before[name]!;
    expect(spentMs("volumes lane 2")).toBeGreaterThan(2 * spentMs("volumes lane 0"));
  },
);

test("every node serves the volumes of every lane, and reports those that it owns", async () => {
  for (const [at, name] of NAMES.entries()) {
    if (name !== "one" || process.platform !== "linux") await cluster.create(name, MIB, "abc");
    using client = await cluster.attach(cluster.ids[at]!, name);
    await client.write(0, contents[at]!);
    await client.flush();
  }
  for (const id of cluster.ids)
    for (const [at, name] of NAMES.entries())
      expect((await cluster.content(id, name)).equals(contents[at]!)).toBe(true);
  const metrics = await (await fetch(`${cluster.admin("a")}/metrics`)).text();
  expect(metrics.match(/^# TYPE cairn_volume_epoch/gm)).toHaveLength(1);
  for (const name of NAMES) expect(metrics).toContain(`cairn_volume_epoch{volume="${name}"}`);
});

test("a clone reads its origin from another lane", async () => {
  expect(laneOfName("clone", LANES.a)).not.toBe(laneOfName("one", LANES.a));
  expect((await post("a", "one/snapshots", { name: "s" })).ok).toBe(true);
  const draft = { name: "clone", on: ["a", "b", "c"] };
  expect((await post("c", "one/snapshots/s/clone", draft)).ok).toBe(true);
  expect((await cluster.content("b", "clone")).equals(contents[2]!)).toBe(true);
  expect((await cluster.content("c", "one:s")).equals(contents[2]!)).toBe(true);
});

test("clients of every lane outlive their owner, which comes back with another number of lanes", async () => {
  const clients = await Promise.all(NAMES.map((name) => cluster.attach("b", name)));
  await cluster.signal("a", "SIGTERM");
  for (const client of clients) {
    using closing = client;
    await closing.write(0, contents[0]!);
    await closing.flush();
  }
  cluster.setLanes("a", 2);
  await cluster.start("a");
  for (const name of NAMES) {
    await cluster.whole(name, "b");
    expect((await cluster.content("c", `${name}@a`)).equals(contents[0]!)).toBe(true);
  }
});
