/** `cairn up` as somebody sees it who starts it, breaks it and starts it again. */

import { expect, setDefaultTimeout, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { lockFile } from "../../src/engine/os/lock.ts";
import { eventually } from "../cluster/eventually.ts";
import { healthOf, isAlive, processesOf, UpBench } from "./up-bench.ts";

setDefaultTimeout(60_000);

test("up: the ready line, a second up, a killed node, a manual start, a stop, and a restart with the same names and ports", async () => {
  await using bench = await UpBench.open();
  const first = await bench.up("--nodes", "3", "--no-merge");
  const { ready } = first;
  expect(Object.keys(ready)).toEqual(["event", "nodes", "s3", "log"]);
  expect(ready.event).toBe("ready");
  expect(Object.keys(ready.s3)).toEqual(["accessKey", "secretKey", "region"]);
  expect(Object.keys(ready.log)).toEqual(["origin", "vkey"]);
  expect(ready.log.vkey).toStartWith(`${ready.log.origin}+`);
  for (const [at, node] of ready.nodes.entries()) {
    expect(Object.keys(node)).toEqual([
      "id",
      "pid",
      "dir",
      "admin",
      "peer",
      "s3",
      "nbd",
      "etcd",
      "log",
      "console",
    ]);
    expect(node).toMatchObject({
      id: ["a", "b", "c"][at] as string,
      dir: join(bench.data, ["a", "b", "c"][at] as string),
      nbd: expect.stringMatching(/^nbd:\/\/127\.0\.0\.1:\d+$/),
    });
    expect(node.s3).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/);
    expect(node.admin).toMatch(/^http:\/\/127\.0\.0\.1:\d+$/);
    expect(node.log).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/log$/);
    expect(await (await fetch(`${node.console}/about`)).json()).toMatchObject({ s3: node.s3 });
    expect(await Bun.file(join(node.dir, "config.toml")).text()).toContain(
      `console = "${new URL(node.console).host}"`,
    );
    expect(await healthOf(node)).toBe(200);
    expect(await (await fetch(`${node.log}/checkpoint`)).text()).toStartWith(
      `${ready.log.origin}\n0\n`,
    );
  }

  const second = await bench.run("up", "--data", bench.data, "--json");
  expect(second.status).toBe(5);
  expect(JSON.parse(second.stdout)).toMatchObject({ error: { code: "NODE_RUNNING" } });
  expect(
    (await bench.run("node", "run", "--dir", join(bench.data, "b"), "--json")).stdout,
  ).toContain("NODE_RUNNING");

  const [a, , c] = ready.nodes;
  if (a === undefined || c === undefined) throw new Error("no nodes");
  process.kill(c.pid, "SIGKILL");
  await eventually(
    () => isAlive(c.pid), // its ports are closed before its lock is free
    (alive) => !alive,
  );
  const status = await bench.run("node", "list", "--json"); // finds the cluster by itself
  const rows = status.stdout
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line) as { id: string; ready: boolean; error?: { code: string } });
  expect(rows.map(({ id, ready: isReady, error }) => [id, isReady, error?.code])).toEqual([
    ["a", true, undefined],
    ["b", true, undefined],
    ["c", false, "UNAVAILABLE"],
  ]);
  expect(status.status).toBe(0);

  const byHand = bench.spawn("node", "run", "--dir", c.dir);
  expect(
    await eventually(
      () => healthOf(c),
      (code) => code === 200,
    ),
  ).toBe(200);
  byHand.kill("SIGSTOP"); // one that takes its time to end
  first.child.kill("SIGTERM");
  setTimeout(() => byHand.kill("SIGCONT"), 2_000);
  expect(await first.child.exited).toBe(143);
  await (await lockFile(join(c.dir, "lock.node"), { busy: "NODE_RUNNING" })).release(); // it was waited for
  await byHand.exited;
  expect(ready.nodes.map(({ pid }) => isAlive(pid))).toEqual([false, false, false]);
  expect(await readdir(a.dir)).not.toContain("running.json");

  const again = await bench.up("--no-merge");
  const lasting = ({ id, dir, admin, peer, log }: (typeof ready.nodes)[number]): unknown => ({
    id,
    dir,
    admin,
    peer,
    log,
  });
  expect(again.ready.nodes.map(lasting)).toEqual(ready.nodes.map(lasting));
  expect(again.ready.log).toEqual(ready.log);
  again.child.kill("SIGINT");
  expect(await again.child.exited).toBe(130);
});

test("up: when it is killed itself, its nodes end too", async () => {
  await using bench = await UpBench.open();
  const { child, ready } = await bench.up("--nodes", "1", "--no-merge");
  child.kill("SIGKILL");
  await child.exited;
  await eventually(
    () => ready.nodes.some(({ pid }) => isAlive(pid)),
    (alive) => !alive,
  );
});

const moments: readonly (readonly [name: string, reached: (data: string) => boolean])[] = [
  ["a node is being started", (data) => processesOf(join(data, "b")).length > 0],
  ["a node is ready", (data) => existsSync(join(data, "b", "running.json"))],
  ["the first head is being made", (data) => existsSync(join(data, "a", "merge", "lock.dist"))],
];
for (const [name, reached] of moments)
  test.skipIf(process.platform !== "linux")(
    `up: a signal while ${name} leaves no process`,
    async () => {
      await using bench = await UpBench.open();
      await createCluster(bench.data, { nodeCount: 3, knobs: {} });
      const child = bench.spawn("up", "--data", bench.data, "--no-merge");
      await eventually(() => reached(bench.data), Boolean, 30_000);
      child.kill("SIGINT");
      expect(await child.exited).toBe(130);
      expect(processesOf(bench.data)).toEqual([]);
    },
  );

test.skipIf(process.platform !== "linux")(
  "up --stdin: a cluster ends with whoever holds its stdin",
  async () => {
    await using bench = await UpBench.open();
    const { child } = await bench.up("--nodes", "1", "--no-merge", "--stdin");
    await child.stdin.end();
    expect(await child.exited).toBe(0);
    expect(processesOf(bench.data)).toEqual([]);
  },
);

test.skipIf(process.platform !== "linux").each([
  ["too", ""],
  ["also where that does not heed it", 'trap "" TERM; '],
])("up --run: told to stop, it ends what the shell waits for %s", async (_, deaf) => {
  await using bench = await UpBench.open();
  const file = join(bench.folder, "pid");
  const child = bench.spawn(
    "up",
    "--data",
    bench.data,
    "--nodes",
    "1",
    "--no-merge",
    "--run",
    `sh -c '${deaf}echo $$ > ${file}; exec sleep 300'; true`,
  );
  const pid = Number(
    await eventually(
      () => (existsSync(file) ? readFileSync(file, "utf8") : ""),
      (text) => text.endsWith("\n"),
      30_000,
    ),
  );
  child.kill("SIGTERM");
  expect(await child.exited).toBe(143);
  await eventually(
    () => existsSync(`/proc/${pid}`),
    (isThere) => !isThere,
  );
});

test("a node that cannot clean up its folder still stops, and says why", async () => {
  await using bench = await UpBench.open();
  const { nodes } = await createCluster(bench.data, { nodeCount: 1, knobs: {} });
  const dir = nodes[0]?.dir ?? "";
  const child = bench.spawn("node", "run", "--dir", dir, "--no-merge");
  const running = join(dir, "running.json");
  await eventually(() => existsSync(running), Boolean, 30_000);
  await rm(running);
  await mkdir(join(running, "in-the-way"), { recursive: true });
  child.kill("SIGTERM");
  expect(await child.exited).toBeGreaterThan(0);
  expect(await new Response(child.stderr).text()).toContain("running.json");
});

test("up --data: works without a state folder, and prints a hint about --cluster", async () => {
  await using bench = await UpBench.open();
  await writeFile(join(bench.folder, "state"), "in the way");
  const run = await bench.run(
    "up",
    "--data",
    bench.data,
    "--nodes",
    "1",
    "--no-merge",
    "--run",
    "exit 7",
  );
  expect([run.status, run.stderr]).toEqual([7, expect.stringContaining(`--cluster ${bench.data}`)]);
});

test("up --run: the command gets stdout and the cluster's environment, and decides the exit status", async () => {
  await using bench = await UpBench.open();
  const run = (command: string): Promise<{ stdout: string; stderr: string; status: number }> =>
    bench.run("up", "--data", bench.data, "--nodes", "1", "--no-merge", "--run", command);
  const shown = await run('printf "%s\\n" "$LOG_URL" "$LOG_VKEY" "$CAIRN_READY"; exit 7');
  expect(shown.status).toBe(7);
  const [url, vkey, line, rest] = shown.stdout.split("\n");
  const ready = JSON.parse(line ?? "") as { nodes: { log: string }[]; log: { vkey: string } };
  expect([url, vkey, rest]).toEqual([ready.nodes[0]?.log, ready.log.vkey, ""]);
  expect((await run("kill -TERM $$")).status).toBe(143);
});

test("up --restart: a node that dies is started again, on its ports", async () => {
  await using bench = await UpBench.open();
  const { ready } = await bench.up("--nodes", "1", "--no-merge", "--restart");
  const [a] = ready.nodes;
  if (a === undefined) throw new Error("no node");
  process.kill(a.pid, "SIGKILL");
  const pidOf = async (): Promise<number> => {
    const answer = await fetch(`${a.admin}/status`).catch(() => null);
    return answer === null ? 0 : ((await answer.json()) as { pid: number }).pid;
  };
  await eventually(pidOf, (pid) => pid !== 0 && pid !== a.pid);
});

test("up: usage errors are reported before anything runs", async () => {
  await using bench = await UpBench.open();
  for (const [words, code, status] of [
    [["--nodes", "27"], "BAD_OPTION", 2],
    [["--nodes", "27"], "BAD_OPTION", 2],
    [["--nodes", "0"], "BAD_OPTION", 2],
    [["--nodes", "2", "--backupquorum", "2"], "MERGE_QUORUM_IMPOSSIBLE", 2],
    [["--data", "/dev/null/x"], "BAD_OPTION", 2],
  ] as const) {
    const said = await bench.run("up", "--data", bench.data, ...words, "--json");
    expect([JSON.parse(said.stdout).error.code, said.status]).toEqual([code, status]);
    expect(existsSync(bench.data)).toBeFalse();
  }
  expect(await bench.run("node", "list")).toMatchObject({ status: 3 });
});
