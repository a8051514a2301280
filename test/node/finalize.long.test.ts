/** `cairn node finalize` on a cluster that an earlier release has left. */
import { expect, test } from "bun:test";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { UpBench } from "./up-bench.ts";

const awaitsFinalize = async (live: Cluster): Promise<boolean> =>
  JSON.parse((await live.run("status", "--json")).stdout).awaitsFinalize;

async function formatOf({ bench }: Cluster, service: string): Promise<number> {
  const words = [
    "debug",
    "store",
    "get",
    "replicated",
    `${service}/format`,
    "--node",
    `${bench.data}/a`,
  ];
  return Number.parseInt((await bench.run(...words)).stdout, 16);
}

test("an upgraded cluster keeps the previous release's formats until the operator confirms, and says so", async () => {
  const bench = await UpBench.open();
  await unpackCluster("s3-v3", bench.data);
  await using live = await new Cluster().openIn(bench);
  await eventually(() => awaitsFinalize(live), Boolean);
  for (const command of ["status", "doctor"])
    expect((await live.run(command)).stdout).toContain("cairn node finalize");
  expect((await live.run("node", "finalize")).stderr).toContain("NEEDS_ANSWER");
  await eventually(
    () => formatOf(live, "table"),
    (format) => format === 9,
  );
  await live.stopUp();
  expect([await formatOf(live, "cluster"), await formatOf(live, "table")]).toEqual([9, 9]);

  await live.startUp();
  expect((await live.run("node", "finalize", "--yes")).stdout).toBe("the upgrade is finalized\n");
  expect((await live.run("node", "finalize")).stdout).toBe("the cluster is already finalized\n");
  expect(await awaitsFinalize(live)).toBe(false);
  await live.stopUp();
  expect([await formatOf(live, "cluster"), await formatOf(live, "table")]).toEqual([10, 9]);
}, 120_000);

/** 0.5.0 founded `log-v1-waiting` and signed 100 entries. An add of one and an add of 100 still wait. */
test("a log of 0.5.0 takes format 2 by itself, and signs the entries that waited", async () => {
  const bench = await UpBench.open();
  await unpackCluster("log-v1-waiting", bench.data);
  await using live = await new Cluster().openIn(bench, ["--no-merge"]);
  const logFormat = async (): Promise<string> =>
    (
      await bench.run(
        "debug",
        "store",
        "get",
        "log",
        "0000000000000000/format",
        "--node",
        live.path("a"),
      )
    ).stdout;
  await eventually(logFormat, (text) => Number(text) === 2);

  const sizeAfterMerge = async (): Promise<number> => {
    expect((await live.run("merge", "run", "--sequential", "--rounds", "1")).status).toBe(0);
    return JSON.parse((await bench.run("log", "verify", live.path("a"), "--json")).stdout).size;
  };
  expect(await sizeAfterMerge()).toBe(201);
  const file = `${bench.folder}/entries`;
  const lines = (word: string) =>
    Array.from({ length: 100 }, (_, at) => `${word} entry ${at + 1}\n`);
  await Bun.write(file, ["signed", "waiting", "new"].flatMap(lines).join(""));
  expect((await live.run("log", "add", "--lines", file)).status).toBe(0);
  expect(await sizeAfterMerge()).toBe(301);
}, 120_000);

test("a new cluster is finalized, also if it restarts before its first use", async () => {
  await using live = await new Cluster().open(["--nodes", "1"]);
  await live.stopUp();
  await live.startUp();
  expect((await live.run("node", "finalize")).stdout).toBe("the cluster is already finalized\n");
  expect((await live.run("s3", "bucket", "create", "first")).status).toBe(0);
  await live.stopUp();
  expect([await formatOf(live, "cluster"), await formatOf(live, "table")]).toEqual([10, 9]);
}, 120_000);
