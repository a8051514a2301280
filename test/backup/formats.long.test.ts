/**
 * `fixtures/formats/backup-v1` and `backup-v2` hold backups of one-node clusters with the same data.
 * In each, the newest backup adds a layer to the volume. In `backup-v2`, backup 2 was pruned from
 * between 1 and 3. `backup-v2-snapshots` has only a volume, which was rolled back to the first of its
 * two snapshots. Their passphrases and keys protect nothing.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { emptyFolder } from "../cli/run-cairn.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { sdkAt } from "../s3/cluster.ts";
import { BLOCK, MIB } from "../volume/raw-nbd.ts";
import { backup, backupJson, create, failureOf, SigningCluster } from "./backups.ts";
import { must } from "./contents.ts";

setDefaultTimeout(120_000);

/** Returns the copy as a target. */
function copyOf(fixture: string, folder: string): string {
  cpSync(join(import.meta.dir, "../../fixtures/formats", fixture), folder, { recursive: true });
  return `dir:${folder}`;
}

async function expectSavedData(cluster: SigningCluster, motdVersion: number): Promise<void> {
  expect(JSON.parse(await must(cluster, "kv", "list", "--json"))).toMatchObject({
    key: "motd",
    value: "second",
    version: motdVersion,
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
}

test("a backup of format 1 is verified, restored, pruned and continued", async () => {
  await using folder = await emptyFolder();
  const target = copyOf("backup-v1", folder.path);
  const from = ["--from", target];
  expect(await backupJson(["verify", ...from])).toMatchObject({ intact: [1, 2] });
  await using cluster = await SigningCluster.restored([...from, "--nodes", "1"]);
  await expectSavedData(cluster, 23);
  expect(await backupJson(["prune", ...from, "--keep-daily", "1", "--yes"])).toMatchObject({
    removed: [1],
  });
  await must(cluster, "backup", "take-over", "--yes");
  // Only a full backup has `checked`.
  expect(await create(cluster, target)).toMatchObject({
    backup: 3,
    checked: { wrongPieces: 0, damagedFiles: 0 },
  });
  expect(await create(cluster, target)).toMatchObject({ backup: 4, checked: null });
  expect(await backupJson(["verify", ...from])).toMatchObject({ intact: [2, 3, 4] });
});

test("a backup of format 2 is verified and restored, and its mark explains the pruned one", async () => {
  await using folder = await emptyFolder();
  const from = ["--from", copyOf("backup-v2", folder.path)];
  expect(await backupJson(["verify", ...from])).toMatchObject({ intact: [1, 3], faults: [] });
  await using cluster = await SigningCluster.restored([...from, "--nodes", "1"]);
  await expectSavedData(cluster, 33);
  rmSync(join(folder.path, "pruned"), { recursive: true });
  expect(failureOf(await backup(["verify", ...from]))).toMatch(/^7 BACKUP_DAMAGED.*backups\/2/);
});

test("a backup with snapshots is restored", async () => {
  await using folder = await emptyFolder();
  const from = ["--from", copyOf("backup-v2-snapshots", folder.path)];
  await using cluster = await SigningCluster.restored([...from, "--nodes", "1"]);
  using clients = new NodeClients(cluster, "a");
  for (const [name, blocks] of Object.entries({
    "data:first": "aaaa",
    "data:second": "abaa",
    data: "aaca",
  })) {
    using disk = await clients.attach(name);
    expect((await disk.read(0, 4 * BLOCK)).toString()).toBe(
      blocks.replaceAll(/./g, (each) => each.repeat(BLOCK)),
    );
  }
});
