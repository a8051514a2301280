/** The disks of a real node fail and stall under the load of all four services. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { tool } from "../volume/volume-cluster.ts";
import { canFreeze } from "./own-disk.ts";
import {
  becomes,
  breakDisk,
  byMirror,
  closeCluster,
  disk,
  diskOf,
  hasMirror,
  LONG_MS,
  live,
  mount,
  openCluster,
  underLoad,
} from "./several-disks.ts";

setDefaultTimeout(5 * LONG_MS);
const drill = test.skipIf(!canFreeze);

beforeAll(() => openCluster("one", "two"));
afterAll(closeCluster);

drill(
  "one of two disks fails, and comes back with what it had synced (root, python3)",
  async () => {
    await underLoad(() => becomes("one", "ok"), "one", "two");
    const [broken, other] = byMirror();
    await underLoad(() => breakDisk(disk(broken)).then(() => becomes(broken, "failed")), other);
    expect((await live.run("status")).stdout).toContain(`${disk(broken)} of node c has failed`);
    await underLoad(
      async () => {
        await tool("umount", disk(broken));
        await becomes(broken, "missing");
        await mount(disk(broken));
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
  await live.stop(...live.ids);
});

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
