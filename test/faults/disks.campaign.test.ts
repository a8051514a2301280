/** A real node with several disks gains, empties and loses them under the load of all four services. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { tool } from "../volume/volume-cluster.ts";
import { canFreeze } from "./own-disk.ts";
import {
  becomes,
  breakDisk,
  byMirror,
  chunksIn,
  closeCluster,
  disk,
  diskOf,
  hasMirror,
  LONG_MS,
  list,
  live,
  mountMended,
  newDisk,
  openCluster,
  release,
  underLoad,
} from "./several-disks.ts";

setDefaultTimeout(5 * LONG_MS);
const drill = test.skipIf(!canFreeze);

beforeAll(() => openCluster());
afterAll(closeCluster);

drill("two disks are added, and the node's own directory is emptied (root)", async () => {
  await underLoad(
    async () => {
      list("one", "two");
      await eventually(
        () => [...chunksIn(live.path("c")), ...readdirSync(live.path("c", "volumes"))],
        (left) => left.length === 0,
        LONG_MS,
      );
    },
    "one",
    "two",
  );
  expect(Math.min(chunksIn(disk("one")).length, chunksIn(disk("two")).length)).toBeGreaterThan(0);
  const status = await eventually(
    () => live.run("status"),
    ({ status }) => status === 0,
    LONG_MS,
  );
  expect(status.stdout).toMatch(/^c +\S+\/two +ok /m);
});

drill(
  "one of two disks fails, and comes back with what it had synced (root, python3)",
  async () => {
    const [broken, other] = byMirror();
    await underLoad(() => breakDisk(disk(broken)).then(() => becomes(broken, "failed")), other);
    expect((await live.run("status")).stdout).toContain(`${disk(broken)} of node c has failed`);
    await underLoad(
      async () => {
        await tool("umount", disk(broken));
        await becomes(broken, "missing");
        await mountMended(disk(broken));
        await becomes(broken, "ok");
      },
      broken,
      other,
    );
    expect(hasMirror(other)).toBe(true);
  },
);

drill("a disk stalls, and answers again (root, fsfreeze)", async () => {
  const [frozen, other] = byMirror();
  await underLoad(
    () => tool("fsfreeze", "-f", disk(frozen)).then(() => becomes(frozen, "stalled")),
    other,
  );
  await underLoad(
    () => tool("fsfreeze", "-u", disk(frozen)).then(() => becomes(frozen, "ok")),
    frozen,
    other,
  );
});

drill(
  "a disk is pulled, nothing fills its mount point, and a new one takes its place (root)",
  async () => {
    const [pulled, other] = byMirror();
    await underLoad(() => release(disk(pulled)).then(() => becomes(pulled, "missing")), other);
    expect(readdirSync(disk(pulled))).toEqual([]);
    await newDisk(disk(pulled));
    expect(await live.run("node", "use-disk", "c", disk(pulled))).toMatchObject({ status: 0 });
    await underLoad(async () => {
      list(pulled);
      await becomes(other, undefined);
    }, pulled);
    expect([chunksIn(disk(other)), hasMirror(other)]).toEqual([[], false]);
    await eventually(
      () => live.run("status"),
      ({ status }) => status === 0,
      LONG_MS,
    );
    expect(await live.run("s3", "scrub")).toMatchObject({ status: 0 });
    await live.stop(...live.ids);
  },
);

test("a node that has lost its directory starts by itself on its old disk, and resyncs the mirror there", async () => {
  await using cluster = await new SettingsCluster().reserve([..."abc"]);
  const dir = diskOf(cluster, "data");
  const config = diskOf(cluster, "settings.toml");
  mkdirSync(dir);
  writeFileSync(config, "[data]\nuseOwnDir = false\n");
  const begin = (name: string): void =>
    cluster.begin(name, "abc", name === "c" ? { "data-dirs": dir, config } : {});
  const ok = async (...words: string[]): Promise<void> =>
    expect(await cluster.run(...words, "--timeout", "60s")).toMatchObject({ status: 0 });
  const write = (byte: number) =>
    eventually(
      () =>
        fetch(`${cluster.admin("a")}/volumes/v/data?offset=0`, {
          method: "PUT",
          headers: { authorization: `Bearer ${readFileSync(cluster.secretFile, "utf8").trim()}` },
          body: Buffer.alloc(4_096, byte),
        }),
      ({ ok }) => ok,
    );
  for (const name of "abc") begin(name);
  await cluster.passes("/health", ..."abc");
  await ok("volume", "create", "v", "--size", "4M");
  await write(1);
  await eventually(() => existsSync(join(dir, "volumes/v/state.1")), Boolean);
  await cluster.loseDisk("c");
  await write(2);
  begin("c");
  await cluster.passes("/health", "c");
  await cluster.passes("/readyz", "c");
  await ok("volume", "verify", "v", "--deep");
  expect(existsSync(cluster.path("c", "volumes"))).toBe(false);
  expect(readFileSync(cluster.path("a", "config.toml"), "utf8")).not.toContain("[data]");
});
