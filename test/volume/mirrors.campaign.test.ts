/** Where mirrors and owners go on five real nodes, and the commands that change that under load. */

import { afterAll, beforeAll, beforeEach, expect, setDefaultTimeout, test } from "bun:test";
import { appendFileSync, existsSync } from "node:fs";
import type { VolumeStatus } from "../../src/engine/volume/status.ts";
import { eventually } from "../cluster/eventually.ts";
import { BlockLoad } from "./block-load.ts";
import { unequalMirrors } from "./node-faults.ts";
import { BLOCK, MIB } from "./raw-nbd.ts";
import { VolumeCluster } from "./volume-cluster.ts";

setDefaultTimeout(180_000);
let cluster: VolumeCluster;

beforeAll(async () => {
  cluster = await VolumeCluster.open(5);
});
beforeEach(async () => {
  await cluster.startAll();
  await cluster.deleteAll();
});
afterAll(() => cluster[Symbol.asyncDispose]());

const volume = async (...words: string[]) =>
  (await cluster.json("volume", ...words)) as unknown as VolumeStatus & { exit: number };
const placeOf = ({ mirrors }: VolumeStatus): string =>
  mirrors
    .map(({ id }) => id)
    .sort()
    .join("");
const listed = async (name: string): Promise<VolumeStatus> => {
  const answer = await fetch(`${cluster.admin("a")}/volumes`);
  const { volumes } = (await answer.json()) as { volumes: VolumeStatus[] };
  return volumes.find((each) => each.name === name)!;
};

test("new volumes spread their mirrors and owners, and answer in the mode applied", async () => {
  const made = [];
  for (let at = 0; at < 5; at++) made.push(await volume("create", `v${at}`, "--size", "1M"));
  expect([...made.map(placeOf).join("")].sort().join("")).toBe("aaabbbcccdddeee");
  expect(new Set(made.map(({ owner }) => owner)).size).toBeGreaterThanOrEqual(4);
  expect(made.map(({ answer }) => answer)).toEqual(Array(5).fill("applied"));
});

test("doctor reports a volume in the mode window until `set` changes it", async () => {
  const findings = async () =>
    ((await cluster.json("doctor"))["findings"] as { check: string }[]).filter(
      ({ check }) => check === "volumes",
    );
  await cluster.create("risky", MIB, "abc", { answer: "window" });
  expect(await findings()).toMatchObject([
    { fix: "run `cairn volume set risky --answer applied`" },
  ]);
  expect(await volume("set", "risky", "--answer", "applied")).toMatchObject({
    exit: 0,
    answer: "applied",
  });
  expect(await findings()).toEqual([]);
});

test("mirrors are added, moved and removed, the owner's too, while a client writes", async () => {
  const subject = { cluster, name: "disk", load: new BlockLoad((8 * MIB) / BLOCK) };
  const { load } = subject;
  await cluster.create("disk", 8 * MIB, "a");
  using client = await cluster.attach("e", "disk");
  await load.fill(client);
  const running = load.run(client);
  const steps = [];
  for (const words of ["add b", "add c", "move a d", "remove c"]) {
    const [action = "", ...rest] = words.split(" ");
    await load.advance(50, running);
    const after = await volume("mirror", action, "disk", ...rest);
    steps.push([after.exit, placeOf(after), after.writeQuorum]);
  }
  load.stop();
  await running;
  expect(steps).toEqual([
    [0, "ab", 1],
    [0, "abc", 2],
    [0, "bcd", 2],
    [0, "bd", 1],
  ]);
  const image = await client.read(0, client.sizeBytes);
  expect([load.lost(image, "answered"), await unequalMirrors(subject, image)]).toEqual([[], []]);
  await eventually(
    () => cluster.ids.filter((id) => existsSync(cluster.path(id, "volumes", "disk"))).join(""),
    (holders) => holders === "bd",
  );
});

test("a change that would leave too few clean mirrors is refused", async () => {
  await cluster.create("thin", MIB, "ab");
  await cluster.kill("b");
  await cluster.until("thin", ({ mirrors }) => mirrors[1]?.state === "stale");
  for (const words of ["mirror remove thin a", "set thin --write-quorum 2"])
    expect(await volume(...words.split(" "))).toMatchObject({
      exit: 5,
      error: { code: "VOLUME_CONFLICT" },
    });
  expect(await volume("mirror", "move", "thin", "b", "a")).toMatchObject({ exit: 2 });
  expect(placeOf(await volume("mirror", "move", "thin", "b", "c"))).toBe("ac");
});

test("a running node is not removed while a volume cannot do without its mirror", async () => {
  await cluster.create("pair", MIB, "abcde"); // so the mirror has nowhere to go
  await volume("set", "pair", "--write-quorum", "5");
  expect(await cluster.json("node", "remove", "e", "--yes")).toMatchObject({
    exit: 5,
    error: { message: expect.stringContaining("cairn volume mirror move pair e NODE") },
  });
  await volume("set", "pair", "--write-quorum", "3");
});

test("a volume that was never used is placed on nodes that are up, and moves when it is needed", async () => {
  await volume("create", "early", "--size", "1M", "--on", "d,e,a");
  await volume("create", "edited", "--size", "1M", "--on", "d,a,b");
  await cluster.kill("d", "e");
  await eventually(
    () => listed("edited"),
    ({ state }) => state === "degraded",
  );
  expect(await listed("early")).toMatchObject({ state: "suspended", epoch: 0 });
  expect(placeOf(await volume("create", "late", "--size", "1M"))).toBe("abc");
  const never = ["volume", "create", "never", "--size", "1M", "--on", "d,e,a", "--timeout", "3s"];
  expect(await cluster.run(...never)).toMatchObject({
    status: 6,
    stderr: expect.stringContaining("down: d, e"),
  });
  expect(await volume("mirror", "move", "edited", "d", "c")).toMatchObject({
    state: "ok",
    epoch: 0,
  });
  for (const name of ["early", "edited"]) {
    expect(await cluster.content("b", name, BLOCK)).toEqual(Buffer.alloc(BLOCK));
    expect(placeOf(await cluster.whole(name))).toBe("abc");
  }
});

test("a mirror that stays away is replaced, and its node drops the old copy when it returns", async () => {
  await cluster.stop(...cluster.ids);
  for (const id of cluster.ids)
    appendFileSync(cluster.path(id, "config.toml"), "\n[volumes]\nreplaceMs = 3000\n");
  await cluster.startAll();
  await volume("create", "unused", "--size", "1M", "--on", "a,b,e");
  await cluster.create("used", MIB, "abe");
  using client = await cluster.attach("a", "used");
  await client.write(0, Buffer.from("kept"));
  await cluster.kill("e");
  const moved = await cluster.until(
    "used",
    (now) => now.state === "ok" && !placeOf(now).includes("e"),
  );
  const spare = placeOf(moved).at(-1)!;
  expect(String(await cluster.content("a", `used@${spare}`, 4))).toBe("kept");
  await eventually(
    () => listed("unused"),
    ({ state, epoch }) => state === "ok" && epoch === 0,
    60_000,
  );
  await cluster.start("e");
  await eventually(
    () => existsSync(cluster.path("e", "volumes", "used")),
    (exists) => !exists,
  );
});
