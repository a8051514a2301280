/** A rehearsal of a real cluster knows the ports of its nodes, and the data of one that it cannot read. */
import { expect, test } from "bun:test";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { worldOf } from "./world.ts";

test("the only gateway must keep running, and the only mirror is lost with its unseen disk", async () => {
  await using cluster = await new Cluster().open();
  const must = async (...words: string[]): Promise<void> =>
    expect(await cluster.run(...words)).toMatchObject({ status: 0 });
  const captured = async (): Promise<(plan: string) => string> => {
    const path = join(cluster.bench.folder, "capture");
    await must("debug", "capture", "--to", path, "--yes");
    const type = worldOf(path);
    return (plan) => type(`rehearse "${plan}" runs=1`);
  };
  await must("volume", "delete", "vol0", "--yes");
  await must("volume", "create", "solo", "--size", "1M", "--on", "c");
  {
    using clients = new NodeClients(cluster, "c");
    using _attached = await clients.attach("solo");
  }
  await cluster.stopUp();
  for (const id of ["a", "c"]) {
    const config = cluster.path(id, "config.toml");
    writeFileSync(config, readFileSync(config, "utf8").replaceAll(/^(s3|console) = .*\n/gm, ""));
  }
  await cluster.startAll();
  expect((await captured())("crash b")).toMatch(/^s3 +stays down.* none$/m);

  await cluster.stop("c");
  renameSync(cluster.path("c"), join(cluster.bench.folder, "elsewhere"));
  const report = (await captured())("node replace c");
  expect(report).not.toContain("without the plan, too");
  expect(report).toContain("volume solo lost 1 clean mirror");
  expect(report).toContain("loss: acknowledged data is gone");
}, 240_000);
