/** A snapshot schedule on real nodes: its commands and its backups. */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { backup, create, quickRepository, SigningCluster } from "../backup/backups.ts";
import { fillVolume, must } from "../backup/contents.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { UpBench } from "../node/up-bench.ts";

const statusOf = (cluster: Cluster, name: string): Promise<string> =>
  must(cluster, "volume", "status", name);

test("a schedule is set, shown and restored, also into a cluster whose upgrade is not finalized", async () => {
  await using live = await new SigningCluster().open(["--nodes", "1"]);
  await fillVolume(live, "data");
  const bad = await live.run(
    "volume",
    "create",
    "bad",
    "--size",
    "1M",
    "--snapshot-schedule",
    "1h",
  );
  expect(bad.stderr).toContain("error[BAD_OPTION]: invalid snapshot schedule");
  await must(live, "volume", "set", "data", "--snapshot-schedule", "360m:28");
  const list = () => must(live, "volume", "snapshot", "list", "data");
  const [snapshot] = /auto-\S+/.exec(await eventually(list, (text) => text.includes("yes")))!;
  expect(await statusOf(live, "data")).toContain(
    "snapshot schedule: every 6h, keep 28; 1 kept now",
  );
  await must(live, "volume", "clone", `data:${snapshot}`, "plain");
  await must(live, "volume", "clone", `data:${snapshot}`, "own", "--snapshot-schedule", "1d:7");
  expect(await statusOf(live, "plain")).not.toContain("schedule");
  expect(await statusOf(live, "own")).toContain("every 1d, keep 7");
  expect((await live.run("volume", "delete", "data", "--yes")).stderr).toContain("has clones");
  expect(await list()).toContain(snapshot);
  for (const name of ["plain", "own"]) await must(live, "volume", "delete", name, "--yes");
  const from = await quickRepository(join(live.bench.folder, "backups"));
  await create(live, from);
  await must(live, "volume", "delete", "data", "--yes");
  await live.stopUp();
  {
    await using whole = await SigningCluster.restored(["--from", from]);
    expect(await statusOf(whole, "data")).toContain("every 6h, keep 28");
  }

  const bench = await UpBench.open();
  await unpackCluster("s3-v3", bench.data);
  await using old = await new Cluster().openIn(bench);
  const only = ["--only", "volume:data", "--cluster", bench.data];
  expect(await backup(["restore", "--from", from, ...only])).toMatchObject({ status: 0 });
  expect(await statusOf(old, "data")).toContain("every 6h, keep 28");
}, 240_000);
