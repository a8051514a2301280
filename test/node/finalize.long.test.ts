/** `cairn node finalize` on a cluster that an earlier release has left. */
import { expect, test } from "bun:test";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { UpBench } from "./up-bench.ts";

const awaitsFinalize = async (live: Cluster): Promise<boolean> =>
  JSON.parse((await live.run("status", "--json")).stdout).awaitsFinalize;

/** Of a cluster that has stopped. */
async function formatOf({ bench }: Cluster, service: string): Promise<number> {
  const words = ["store", "get", "replicated", `${service}/format`, "--node", `${bench.data}/a`];
  return Number((await bench.run(...words)).stdout);
}

test("an upgraded cluster keeps its formats until the operator confirms, and says so", async () => {
  const bench = await UpBench.open();
  await unpackCluster("s3-v3", bench.data);
  await using live = await new Cluster().openIn(bench);
  await eventually(() => awaitsFinalize(live), Boolean);
  for (const command of ["status", "doctor"])
    expect((await live.run(command)).stdout).toContain("cairn node finalize");
  expect((await live.run("node", "finalize")).stderr).toContain("NEEDS_ANSWER");
  await live.stopUp();
  expect(await formatOf(live, "table")).toBe(3);

  await live.startUp();
  expect((await live.run("node", "finalize", "--yes")).stdout).toBe("the upgrade is finalized\n");
  expect((await live.run("node", "finalize")).stdout).toBe("the cluster is already finalized\n");
  expect(await awaitsFinalize(live)).toBe(false);
  await live.stopUp();
  expect([await formatOf(live, "cluster"), await formatOf(live, "table")]).toEqual([5, 5]);
}, 120_000);

test("a new cluster is finalized, also if it restarts before its first use", async () => {
  await using live = await new Cluster().open(["--nodes", "1"]);
  await live.stopUp();
  await live.startUp();
  expect((await live.run("node", "finalize")).stdout).toBe("the cluster is already finalized\n");
  expect((await live.run("s3", "bucket", "create", "first")).status).toBe(0);
  await live.stopUp();
  expect([await formatOf(live, "cluster"), await formatOf(live, "table")]).toEqual([5, 5]);
}, 120_000);
