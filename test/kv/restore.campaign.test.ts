/** A restore of keys on real nodes, while its client and the leader are killed and others read and write. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { BINARY } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { statusOf } from "../node/up-bench.ts";
import { Bench, put, txn } from "./etcd/bench.ts";
import { Client, prefix, text } from "./etcd/client.ts";
import { snapshotOf } from "./etcd/saving.ts";

/** Each generation has its own number of keys. The first and the last key say which it is. */
const COUNTS = [10_000, 12_500];

function snapshotOfGeneration(generation: number): Uint8Array {
  const bench = new Bench().upgraded();
  const value = `${generation}`.repeat(500);
  for (let from = 0; from < COUNTS[generation]!; from += 125)
    bench.run(txn(...Array.from({ length: 125 }, (_, at) => put(`r/${from + at}`, value))));
  return snapshotOf(bench);
}

test("no reader sees a mix, and a killed restore can be repeated", async () => {
  await using live = await new Cluster().open();
  await live.stopUp();
  await live.startAll();
  const { folder, data } = live.bench;
  const files = [0, 1].map((generation) => join(folder, `${generation}.db`));
  for (const [generation, file] of files.entries())
    await Bun.write(file, snapshotOfGeneration(generation));
  const restore = (generation: number): Bun.Subprocess =>
    Bun.spawn(
      [
        BINARY,
        "kv",
        "import",
        "--from-snapshot",
        files[generation]!,
        "--prefix",
        "r/",
        "--yes",
        "--cluster",
        data,
        "--timeout",
        "60s",
      ],
      { stdout: "ignore", stderr: "ignore" },
    );
  const version = async (): Promise<number> => (await statusOf(live.node(0)))?.paxos.applied ?? 0;
  const leader = async (): Promise<string> =>
    (await eventually(
      () => statusOf(live.node(0)),
      (status) => status?.paxos.leader != null,
    ))!.paxos.leader!;
  const isStaged = async (): Promise<boolean> =>
    (
      await live.run("debug", "store", "list", "replicated", "--prefix", "kv/new/", "--limit", "1")
    ).stdout.includes("kv/new/");
  expect(await restore(0).exited).toBe(0);
  await eventually(isStaged, (is) => !is, 60_000);

  const seen = new Set<string>();
  let isOver = false;
  async function read(at: number): Promise<void> {
    using client = new Client(live.node(at).etcd);
    while (!isOver) {
      const first = await client.call("range", { ...prefix("r/"), limit: 1, serializable: true });
      const revision = first["header"]?.revision;
      const last = revision && (await client.call("range", { ...prefix("r/9999"), revision }));
      if (last?.["kvs"] !== undefined)
        seen.add(
          `${first["count"]} ${text(first["kvs"][0].value)[0]} ${text(last["kvs"][0].value)[0]}`,
        );
      // This only keeps the readers from taking the whole machine.
      await Bun.sleep(100);
    }
  }
  const readers = Promise.all([0, 1, 2].map(read));
  const hasAdvanced = (from: number): Promise<number> =>
    eventually(version, (now) => now > from + 3, 60_000);
  const killLeader = async (): Promise<void> => {
    const killed = await leader();
    await live.kill(killed);
    await live.start(killed);
  };
  try {
    const killed = restore(1);
    await hasAdvanced(await version());
    killed.kill("SIGKILL");
    await killed.exited;
    const repeated = restore(1);
    await hasAdvanced(await version());
    await killLeader();
    expect(await repeated.exited).toBe(0);
    await killLeader();
    expect((await live.run("kv", "put", "r/9998", "later", "--timeout", "60s")).status).toBe(0);
    await eventually(isStaged, (is) => !is, 60_000);
    await eventually(
      async () => seen.size,
      (count) => count > 1,
    );
  } finally {
    isOver = true;
    await readers;
  }
  expect([...seen].sort()).toEqual(["10000 0 0", "12500 1 1"]);
  expect((await live.run("kv", "get", "r/9998")).stdout).toBe("later");
}, 600_000);
