/**
 * `fixtures/formats/backup-v1` holds two backups of a one-node cluster, of which the second adds a
 * layer to the volume. Its passphrase and keys protect nothing.
 */
import { expect, test } from "bun:test";
import { cpSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "../cli/run-cairn.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { sdkAt } from "../s3/cluster.ts";
import { MIB } from "../volume/raw-nbd.ts";
import { backupJson, SigningCluster } from "./backups.ts";
import { must } from "./contents.ts";

test("a backup of format 1 is verified, restored and pruned", async () => {
  await using folder = await emptyFolder();
  cpSync(join(import.meta.dir, "../../fixtures/formats/backup-v1"), folder.path, {
    recursive: true,
  });
  const from = ["--from", `dir:${folder.path}`];
  expect(await backupJson(["verify", ...from])).toMatchObject({ intact: [1, 2] });
  await using cluster = await SigningCluster.restored([...from, "--nodes", "1"]);
  expect(JSON.parse(await must(cluster, "kv", "scan", "--json"))).toMatchObject({
    key: "motd",
    value: "second",
    version: 23,
  });
  expect(await must(cluster, "log", "checkpoint")).toContain(
    "\n300\nyjk9Apa+xeC43KuYO9H7fRRh9RLnJny4ljGtJv1m2Eg=\n",
  );
  for (const [Key, count] of [
    ["inline", 1],
    ["pieces", 200_000],
    ["encrypted", 500],
  ] as const) {
    const { Body } = await sdkAt(cluster, 0).getObject({ Bucket: "docs", Key });
    expect((await Body?.transformToString()) === Key.repeat(count)).toBe(true);
  }
  using clients = new NodeClients(cluster, "a");
  using disk = await clients.attach("data");
  const expected = Buffer.alloc(4 * MIB)
    .fill("a", 0, 2 * MIB)
    .fill("b", 4_096, 8_192);
  expect((await disk.read(0, 4 * MIB)).equals(expected)).toBe(true);
  expect(await backupJson(["prune", ...from, "--keep-daily", "1", "--yes"])).toMatchObject({
    removed: [1],
  });
  expect(await backupJson(["verify", ...from])).toMatchObject({ intact: [2] });
}, 90_000);
