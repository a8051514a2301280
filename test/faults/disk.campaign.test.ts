/**
 * Disks that fail below real nodes and steps: full and free again, and an fsync that fails once.
 */

import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, healthOf } from "../node/up-bench.ts";
import { HandCluster } from "./hand-cluster.ts";
import { straceInject } from "./strace.ts";

setDefaultTimeout(120_000);

/** Admission stops below 1 GiB free: a file system of a little more is full soon. */
const TMPFS_MIB = 1_104;
const FILL_MIB = 100;
const canMount =
  Bun.spawnSync(["unshare", "--mount", "--map-root-user", "mount", "-t", "tmpfs", "none", "/mnt"])
    .exitCode === 0;

/** A node whose folder is on a file system of its own, of which a shell command may take some room before the node starts. */
function startOnTmpfs(
  dir: string,
  mib: number,
  before = ":",
): Bun.Subprocess<"pipe", "ignore", "ignore"> {
  const copy = `cp -a "$0" "$0.copy" && mount -t tmpfs -o size=${mib}m none "$0" && cp -a "$0.copy/." "$0"`;
  const script = `${copy} && { ${before}; exec "$1" node run --dir "$0" --no-merge --stdin; }`;
  return Bun.spawn(
    ["unshare", "--mount", "--map-root-user", "sh", "-c", script, dir, COMPILED[0] as string],
    {
      stdin: "pipe",
      stdout: "ignore",
      stderr: "ignore",
    },
  );
}

test.skipIf(!canMount)(
  "a storage node with a full disk refuses new entries with 507, while reads and the merge go on, and recovers with space",
  async () => {
    await using cluster = await HandCluster.open("--nodes", "3");
    await cluster.add("c", "before");
    await cluster.round();
    await cluster.kill("c");
    const { dir, admin, log } = cluster.node("c");
    const node = startOnTmpfs(dir, TMPFS_MIB);
    try {
      await eventually(
        () => healthOf({ admin }),
        (status) => status === 200,
        30_000,
      );
      const add = async (entry: string): Promise<[number, string]> => {
        const answer = await fetch(`${log}/add`, { method: "POST", body: entry });
        return [answer.status, await answer.text()];
      };
      await eventually(
        () => add("accepted"),
        ([status]) => status === 202, // 503 until another storage node has it too
      );
      const fill = join(`/proc/${await cluster.pidOf("c")}/root`, dir, "fill");
      expect(Bun.spawnSync(["fallocate", "-l", `${FILL_MIB}M`, fill]).exitCode).toBe(0);
      const refused = await eventually(
        () => add(`while full ${Math.random()}`),
        ([status]) => status === 507,
        30_000,
      );
      expect(refused[1]).toContain("STORE_FULL");
      expect((await fetch(`${log}/checkpoint`)).status).toBe(200);
      await cluster.add("a", "to another node");
      await cluster.round();
      const size = await cluster.served("c");
      expect(size).toBeGreaterThanOrEqual(3);
      expect(size).toBe(await cluster.served("a"));
      rmSync(fill);
      await eventually(
        () => add("after"),
        ([status]) => status === 202,
        30_000,
      );
      await cluster.round();
      expect(await cluster.served("c")).toBe(size + 1);
      const tail = await cluster.cairn("log", "tail", "--from", "0");
      const entries = tail.stdout
        .split("\n")
        .flatMap((line) =>
          line === "" ? [] : [atob((JSON.parse(line) as { entry: string }).entry)],
        );
      for (const entry of ["before", "accepted", "to another node", "after"])
        expect(entries).toContain(entry);
    } finally {
      await node.stdin.end();
      await node.exited;
    }
  },
);

test.skipIf(!canMount)(
  "a node starts on a full disk, serves what it has, and records itself in its folder once there is room",
  async () => {
    await using cluster = await HandCluster.open("--nodes", "3");
    const { dir, admin, log } = cluster.node("c");
    expect((await fetch(`${admin}/kv/colour`, { method: "PUT", body: "blue" })).status).toBe(200);
    await cluster.kill("c");
    const node = startOnTmpfs(dir, 64, 'rm "$0/running.json"; head -c 1G /dev/zero > "$0/fill"'); // as one that was told to end
    try {
      const read = async (): Promise<string> => {
        const answer = await fetch(`${admin}/kv/colour?consistency=local`).catch(() => null);
        return answer === null ? "" : answer.text();
      };
      await eventually(read, (text) => text === "blue", 30_000);
      expect((await fetch(`${log}/checkpoint`)).status).toBe(200);
      const inside = join(`/proc/${await cluster.pidOf("c")}/root`, dir);
      expect(existsSync(join(inside, "running.json"))).toBe(false);
      rmSync(join(inside, "fill"));
      await eventually(() => existsSync(join(inside, "running.json")), Boolean, 30_000);
    } finally {
      await node.stdin.end();
      await node.exited;
    }
  },
);

test.skipIf(!canMount)(
  "a watch on a node with a full store ends with NOT_READY, and resumes once there is room",
  async () => {
    await using cluster = await HandCluster.open("--nodes", "3");
    const { dir, admin } = cluster.node("c");
    const put = (key: string, body: string): Promise<boolean> =>
      eventually(
        async () =>
          (await fetch(`${cluster.node("a").admin}/kv/${key}`, { method: "PUT", body })).ok,
        Boolean,
      );
    await put("colour", "blue");
    await cluster.kill("c");
    const node = startOnTmpfs(dir, 64);
    try {
      const watch = (after: number): Promise<Response> =>
        fetch(`${admin}/kv/?prefix=watched&watch=${after}`);
      const has = (key: string): Promise<boolean> =>
        eventually(
          async () => (await fetch(`${admin}/kv/${key}`).catch(() => null))?.status === 200,
          Boolean,
        );
      await has("colour");
      const fill = join(`/proc/${await cluster.pidOf("c")}/root`, dir, "fill");
      expect(() => writeFileSync(fill, new Uint8Array(64 * 2 ** 20))).toThrow("ENOSPC");
      for (let n = 0; n < 12; n++) await put(`large${n}`, "x".repeat(1_000_000)); // more than the store has reserved
      await put("watched", "meanwhile");
      const told = await eventually(
        async () => (await watch(0)).text(),
        (text) => !text.includes("it knows no leader"), // its votes find no room either, and sooner
      );
      const lines = told.trimEnd().split("\n");
      const [before, last] = lines.slice(-2).map((line) => JSON.parse(line) as { upTo: number });
      expect(last).toMatchObject({
        error: { code: "NOT_READY", message: expect.stringContaining("its store is full") },
      });
      rmSync(fill);
      await has("watched");
      let text = "";
      for await (const bytes of (await watch(before!.upTo)).body!) {
        text += Buffer.from(bytes).toString();
        if (text.includes("meanwhile")) break;
      }
      expect(text).toContain('"value":"meanwhile"');
    } finally {
      await node.stdin.end();
      await node.exited;
    }
  },
);

test("a step whose fsync fails once ends with STORE_SYNC_FAILED and signs nothing, and the next run finishes", async () => {
  await using cluster = await HandCluster.open("--nodes", "3");
  await cluster.add("b", "one", "two");
  const trace =
    'strace -f -qq -o /dev/null -e trace=fdatasync -e inject=fdatasync:error=EIO:when=1 "$CAIRN" merge';
  const heals: [step: string, then: string[][]][] = [
    [
      "fetch --storage b",
      [
        ["fetch", "--storage", "a"],
        ["fetch", "--storage", "b"],
      ],
    ],
    ["queue", [["queue"], ["backup"]]],
    ["dist", []],
  ];
  for (const [step, then] of heals) {
    const failed = await cluster.shell(`${trace} ${step} --dir "$DIR" --json`);
    expect([step, failed.code, failed.status]).toEqual([step, "STORE_SYNC_FAILED", 1]);
    if (existsSync(cluster.path("a", "merge/latch")))
      expect((await cluster.merge("unlatch", "--yes")).status).toBe(0);
    for (const words of then) expect((await cluster.merge(...words)).status).toBe(0);
  }
  expect([await cluster.served("a"), await cluster.served("b")]).toEqual([0, 0]);
  await cluster.round();
  expect([await cluster.served("a"), await cluster.served("b"), await cluster.served("c")]).toEqual(
    [2, 2, 2],
  );
  expect((await cluster.cairn("log", "verify")).status).toBe(0);
});

test("a secondary whose fsync fails once ends with STORE_SYNC_FAILED without retrying, and restarts whole", async () => {
  await using cluster = await HandCluster.open("--nodes", "3", "--backupquorum", "2");
  await cluster.add("a", "before");
  await cluster.round();
  await cluster.kill("c");
  const trace = straceInject("fdatasync", "error=EIO:when=2");
  const words = [
    ...trace,
    COMPILED[0] as string,
    "node",
    "run",
    "--dir",
    cluster.node("c").dir,
    "--no-merge",
    "--stdin",
    "--json",
  ];
  const node = Bun.spawn(words, { stdin: "pipe", stdout: "pipe", stderr: "ignore" });
  const said = new Response(node.stdout).text();
  let added = 1;
  for (; node.exitCode === null && added < 40; added++) {
    await cluster.add("a", `entry ${added}`);
    for (const step of [["fetch"], ["backup"]]) await cluster.merge(...step);
  }
  expect(await node.exited).toBe(1);
  expect(await said).toContain("STORE_SYNC_FAILED");
  await cluster.merge("dist");
  const signed = await cluster.served("a");
  expect(signed).toBeLessThanOrEqual(added);
  await cluster.start("c");
  await cluster.round();
  for (const name of ["a", "b", "c"]) expect(await cluster.served(name)).toBe(added);
  expect((await cluster.cairn("log", "verify")).status).toBe(0);
});
