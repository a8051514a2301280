/** The runtime's settings in a node that is started by hand, and the flushes of its puts. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, readlinkSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { runtimeSettings } from "../../src/engine/os/runtime-settings.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, healthOf } from "./up-bench.ts";

setDefaultTimeout(120_000);
const isLinux = process.platform === "linux";
const cluster = new Cluster();
beforeAll(async () => {
  await cluster.open(["--nodes", "1"]);
  await cluster.stopUp();
});
afterAll(() => cluster[Symbol.asyncDispose]());

const wordsOf = (pid: number, file: "environ" | "cmdline"): string[] =>
  readFileSync(`/proc/${pid}/${file}`, "utf8").split("\0").slice(0, -1);

const settingsOf = (pid: number): Record<string, string> =>
  Object.fromEntries(
    wordsOf(pid, "environ")
      .map((each) => each.split("="))
      .filter(([name]) => name! in runtimeSettings()),
  );

async function stop(): Promise<void> {
  await cluster.process("a").stdin.end();
  expect(await cluster.process("a").exited).toBe(0);
}

test.skipIf(!isLinux)(
  "on Linux a node and its merge get the settings that the user has not set",
  async () => {
    const own = { BUN_JSC_largeHeapSize: "12345678" };
    cluster.runsMerge = true;
    cluster.launch("a", ["env", `BUN_JSC_largeHeapSize=${own.BUN_JSC_largeHeapSize}`, ...COMPILED]);
    cluster.runsMerge = false;
    await cluster.serves("a");
    // Only a log that is used keeps its merge.
    const add = () => fetch(`${cluster.node("a").log}/add`, { method: "POST", body: "entry" });
    await eventually(add, ({ ok }) => ok);
    const { pid } = cluster.process("a");
    const childOf = (): number =>
      Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8"), 10);
    const merge = await eventually(
      childOf,
      (child) => child > 0 && wordsOf(child, "cmdline")[1] === "merge",
    );
    expect(wordsOf(pid, "cmdline").slice(0, 3)).toEqual([COMPILED[0]!, "node", "run"]);
    expect(settingsOf(pid)).toEqual({ ...runtimeSettings(), ...own });
    expect(settingsOf(merge)).toEqual({ ...runtimeSettings(), ...own });
    await stop();
  },
);

test.skipIf(!isLinux)(
  "on Linux a node keeps the name of its link, and what its shell holds open",
  async () => {
    const more = join(cluster.bench.folder, "more.toml");
    writeFileSync(more, "[s3]\nscrubPeriodMs = 123456789\n");
    const link = join(cluster.bench.folder, "storaged");
    symlinkSync(resolve(COMPILED[0]!), link);
    const script = `exec "$@" --config <(cat ${more}) 7</dev/zero`;
    cluster.launch("a", ["bash", "-c", script, "bash", link]);
    const isOver = async (): Promise<boolean> =>
      !cluster.isRunning("a") || (await healthOf({ admin: cluster.admin("a") })) === 200;
    await eventually(isOver, Boolean, 60_000);
    expect(readFileSync(cluster.path("a", "config.toml"), "utf8")).toContain("123456789");
    const { pid } = cluster.process("a");
    expect(settingsOf(pid)).toEqual(runtimeSettings());
    expect(readFileSync(`/proc/${pid}/comm`, "utf8")).toBe("storaged\n");
    expect(readlinkSync(`/proc/${pid}/fd/7`)).toBe("/dev/zero");
    await stop();
  },
);

test.skipIf(Bun.which("strace") === null)(
  "strace counts one flush of the journal for each etcd put",
  async () => {
    const trace = join(cluster.bench.folder, "flushes");
    const strace = ["strace", "-f", "-y", "--seccomp-bpf", "-e", "trace=fsync,fdatasync"];
    cluster.launch("a", [...strace, "-o", trace, ...COMPILED]);
    await cluster.serves("a");
    const put = async (): Promise<boolean> => {
      const body = JSON.stringify({ key: btoa("key"), value: btoa("value") });
      return (await fetch(`${cluster.node("a").etcd}/v3/kv/put`, { method: "POST", body })).ok;
    };
    const flushCount = (): number => readFileSync(trace, "utf8").split("/accepts.").length;
    await eventually(put, Boolean);
    const before = flushCount();
    for (let count = 0; count < 100; count++) expect(await put()).toBe(true);
    // The node also makes a few versions of its own after a start.
    expect(flushCount() - before).toBeWithin(100, 110);
    await stop();
  },
);
