/** A real node with several disks gains, empties and loses them under the load of all four services. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DiskOverview } from "../../src/engine/health/overview.ts";
import { withValues } from "../../src/engine/node/config/checked-edit.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { LOAD_VOLUME, ServiceLoad } from "../cluster/service-load.ts";
import { tool } from "../volume/volume-cluster.ts";
import { canFreeze } from "./own-disk.ts";

const LONG_MS = 120_000;
setDefaultTimeout(5 * LONG_MS);
const drill = test.skipIf(!canFreeze);
const live = new Cluster();
const undo = new AsyncDisposableStack();
let load: ServiceLoad;

const diskOf = (cluster: Cluster, name: string): string => join(cluster.bench.folder, name);
const disk = (name: string): string => diskOf(live, name);

const mount = (dir: string) => tool("mount", "-o", "loop", `${dir}.image`, dir);

async function newDisk(dir: string): Promise<void> {
  mkdirSync(dir, { recursive: true });
  rmSync(`${dir}.image`, { force: true });
  await tool("truncate", "-s", "2G", `${dir}.image`);
  await tool("mkfs.ext4", "-q", `${dir}.image`);
  await mount(dir);
}

async function release(dir: string): Promise<void> {
  await tool("fsfreeze", "-u", dir).catch(() => "it is not frozen");
  await tool("umount", "-l", dir).catch(() => "it is not mounted");
}

/** EXT4_IOC_SHUTDOWN without a flush: every later call gets EIO, and what was not synced is lost. */
const breakDisk = (dir: string) =>
  tool(
    "python3",
    "-c",
    "import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587D, struct.pack('I', 2))",
    dir,
  );

function list(...names: string[]): void {
  const path = live.path("c", "config.toml");
  const data = { dirs: names.map(disk), useOwnDir: false };
  writeFileSync(path, withValues(readFileSync(path, "utf8"), { data }));
}

async function stateOf(name: string): Promise<string | undefined> {
  const { disks } = (await (await fetch(`${live.admin("c")}/status`)).json()) as {
    disks: DiskOverview[];
  };
  return disks.find(({ dir }) => dir === disk(name))?.state;
}

const becomes = (name: string, wanted: string | undefined) =>
  eventually(
    () => stateOf(name),
    (state) => state === wanted,
    LONG_MS,
    (state) => `${name} is ${state}\n${live.output("c")}`,
  );

function chunksIn(dir: string): string[] {
  const sealed = join(dir, "chunks", "v1");
  return existsSync(sealed)
    ? readdirSync(sealed).flatMap((shard) => readdirSync(join(sealed, shard)))
    : [];
}

const hasMirror = (name: string): boolean => existsSync(join(disk(name), "volumes", LOAD_VOLUME));

/** Runs the change while the clients of c write. Afterwards these disks of c have one copy of everything. */
async function underLoad(change: () => Promise<unknown>, ...names: string[]): Promise<void> {
  const pid = await live.pidOf("c");
  await load.start("c");
  try {
    await change();
    await load.advance(20);
  } finally {
    await load.stop();
  }
  expect([load.errors, await live.pidOf("c")]).toEqual([[], pid]);
  const state = async () => {
    const held = names.flatMap((name) => chunksIn(disk(name)));
    const volume = JSON.parse((await live.run("volume", "status", LOAD_VOLUME, "--json")).stdout);
    const lacking = chunksIn(live.path("a")).filter((id) => !held.includes(id)).length;
    const twice = held.length - new Set(held).size;
    return [lacking, twice, names.filter(hasMirror).length, volume.state].join();
  };
  await eventually(
    state,
    (found) => found === "0,0,1,ok",
    LONG_MS,
    (found) => `${found}\n${live.output("c")}`,
  );
  expect(await live.run("volume", "verify", LOAD_VOLUME, "--deep")).toMatchObject({ status: 0 });
  expect(await load.lost("c")).toEqual([]);
}

/** The disk with the mirror, and then the other. */
const byMirror = (): [string, string] => (hasMirror("one") ? ["one", "two"] : ["two", "one"]);

beforeAll(async () => {
  if (!canFreeze) return;
  await live.open();
  await live.stopUp();
  for (const name of ["one", "two"]) {
    undo.defer(() => release(disk(name)));
    await newDisk(disk(name));
  }
  const config = live.path("c", "config.toml");
  writeFileSync(config, withValues(readFileSync(config, "utf8"), { node: { lanes: 3 } }));
  live.runsMerge = true;
  await live.startAll();
  load = await ServiceLoad.prepare(live);
  load.objectBytes = 80_000;
});

afterAll(async () => {
  await undo.disposeAsync();
  await live[Symbol.asyncDispose]();
});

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
