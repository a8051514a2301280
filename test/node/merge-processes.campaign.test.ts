/** The merge's processes on a real cluster: frozen, killed, idle, orphaned, or not needed at all. */

import { expect, test } from "bun:test";
import { copyFileSync, existsSync, readFileSync } from "node:fs";
import { eventually } from "../cluster/eventually.ts";
import { processesOf, type ReadyNode, UpBench } from "./up-bench.ts";

const STEPS = ["backup.b", "backup.c", "dist", "fetch.a", "fetch.b", "fetch.c", "queue"];
const WAIT_MS = 90_000;

/** The primary's merge processes by step; the loop is `run`. */
function processes({ dir }: ReadyNode): Record<string, number> {
  const found: Record<string, number> = {};
  for (const pid of processesOf(`\0--dir\0${dir}\0`)) {
    try {
      const words = readFileSync(`/proc/${pid}/cmdline`, "utf8");
      const [, step, peer] = /\0merge\0(\w+)\0(?:--s\w+\0(\w+)\0)?--dir/.exec(words) ?? [];
      if (step !== undefined) found[peer === undefined ? step : `${step}.${peer}`] = Number(pid);
    } catch {
      // it has just exited
    }
  }
  return found;
}
const only = (node: ReadyNode, ...steps: string[]) =>
  eventually(
    () => processes(node),
    (found) => Object.keys(found).sort().join() === steps.sort().join(),
    WAIT_MS,
  );

/** Waits until the loop has run and ended. */
async function rests(node: ReadyNode): Promise<void> {
  await eventually(() => existsSync(`${node.dir}/merge/currentsize`), Boolean, WAIT_MS);
  await only(node);
}

async function signs({ log }: ReadyNode, entry: string): Promise<number> {
  const url = `${log}/add?wait=signed&timeoutMs=20000`;
  return (await fetch(url, { method: "POST", body: entry })).status;
}

test("frozen and killed steps leave the others alone, idle ones exit, and none outlives the loop", async () => {
  await using bench = await UpBench.open();
  const { ready } = await bench.up("--processes", "separate", "--no-merge");
  const [a, b, c] = ready.nodes as [ReadyNode, ReadyNode, ReadyNode];
  const loop = bench.spawn("merge", "run", "--dir", a.dir);
  const before = await only(a, "run", ...STEPS);
  expect(await signs(a, "first")).toBe(200);

  // A process that is stopped while it opens the log blocks commits. Its lock is taken after that.
  await eventually(() => STEPS.every((step) => existsSync(`${a.dir}/merge/lock.${step}`)), Boolean);
  const frozen = [before["fetch.c"], before["backup.c"]] as number[];
  for (const pid of frozen) process.kill(pid, "SIGSTOP");
  process.kill(before["queue"] as number, "SIGKILL");
  expect(await signs(b, "second")).toBe(200);
  const after = processes(a);
  expect(after["queue"]).not.toBe(before["queue"]);
  expect([after["run"], after["fetch.c"], after["backup.c"]]).toEqual([loop.pid, ...frozen]);
  for (const pid of frozen) process.kill(pid, "SIGKILL");

  // This loop gets no hints, so only its probes can wake a fetcher.
  await only(a, "run");
  expect(await signs(c, "third")).toBe(200);

  process.kill(processes(a)["dist"] as number, "SIGSTOP");
  loop.kill("SIGKILL");
  await only(a);
}, 300_000);

test("the option overrides the setting, and a frozen step does not hold up the loop's exit", async () => {
  await using bench = await UpBench.open();
  const { ready } = await bench.up("--nodes", "1", "--processes", "shared", "--no-merge");
  const [a] = ready.nodes as [ReadyNode];
  const loop = bench.spawn("merge", "run", "--dir", a.dir, "--processes", "separate");
  expect(await signs(a, "first")).toBe(200);
  const running = await only(a, "run", "fetch.a", "queue", "dist");
  process.kill(running["fetch.a"] as number, "SIGSTOP");
  loop.kill("SIGTERM");
  expect(await loop.exited).toBe(143);
  expect(processes(a)).toEqual({});
}, 120_000);

test.each(["1", "3"])(
  "an unused log on %s nodes has no process until its first add",
  async (count) => {
    await using bench = await UpBench.open();
    const { ready } = await bench.up("--nodes", count);
    const [a] = ready.nodes as [ReadyNode];
    await rests(a);
    for (const command of ["status", "doctor"])
      await eventually(
        () => bench.run(command, "--cluster", bench.data),
        ({ status }) => status === 0,
        WAIT_MS,
      );
    expect(processes(a)).toEqual({});
    expect(await signs(ready.nodes.at(-1)!, "first")).toBe(200);
    expect(processes(a)["run"]).toBeNumber();
  },
  120_000,
);

test("the promoted primary of an unused log rests too, and signs the first entry", async () => {
  await using bench = await UpBench.open();
  const { ready } = await bench.up();
  const [a, b, c] = ready.nodes as [ReadyNode, ReadyNode, ReadyNode];
  await rests(a);
  copyFileSync(`${a.dir}/log.key`, `${b.dir}/log.key`);
  const promoted = await bench.run("log", "promote", "b", "--yes", "--cluster", bench.data);
  expect(promoted).toMatchObject({ status: 0 });
  await rests(b);
  expect(await signs(c, "first")).toBe(200);
  expect(processes(a)).toEqual({});
}, 120_000);
