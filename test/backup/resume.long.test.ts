/** A restore that is stopped at any step goes on from there when it is run again. */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { targetIn } from "../../src/cmd/backup/options.ts";
import type { Progress } from "../../src/engine/backup/progress.ts";
import { type OpenBackup, Repository } from "../../src/engine/backup/repository/repository.ts";
import { restoreBucket } from "../../src/engine/backup/restore-bucket.ts";
import { restoreCluster } from "../../src/engine/backup/restore-cluster.ts";
import { restoreVolumeBeside } from "../../src/engine/backup/restore-volume.ts";
import { wholeCluster } from "../../src/engine/client/discover.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { UpBench } from "../node/up-bench.ts";
import { randomBytes, sdkAt } from "../s3/cluster.ts";
import { MIB } from "../volume/raw-nbd.ts";
import { create, PASSPHRASE, quickRepository, SigningCluster } from "./backups.ts";
import { bucketContents, must } from "./contents.ts";

const live = new SigningCluster();
const image = randomBytes(24 * MIB);
let backup: OpenBackup;

beforeAll(async () => {
  await live.open(["--nodes", "1", "--volume", "data=24M"]);
  process.env["XDG_STATE_HOME"] = join(live.bench.folder, "state");
  const s3 = sdkAt(live, 0);
  await s3.createBucket({ Bucket: "docs" });
  // Each key gets its null version at another place among its versions.
  for (const [round, Status] of (["Enabled", "Suspended", "Enabled"] as const).entries()) {
    await s3.putBucketVersioning({ Bucket: "docs", VersioningConfiguration: { Status } });
    for (let key = 0; key < 8; key++)
      if (((key + 1) & (1 << round)) !== 0)
        await s3.putObject({ Bucket: "docs", Key: `k${key}`, Body: randomBytes(200_000) });
  }
  for (let key = 0; key < 4; key++) await must(live, "kv", "put", `k${key}`, "value");
  const entries = Array.from({ length: 600 }, (_, at) => `${at} ${"x".repeat(4_000)}\n`).join("");
  await Bun.write(join(live.bench.folder, "entries"), entries);
  await must(live, "log", "add", "--lines", join(live.bench.folder, "entries"), "--wait", "signed");
  using clients = new NodeClients(live, "a");
  using disk = await clients.attach("data");
  for (let at = 0; at < image.length; at += MIB) await disk.write(at, image.subarray(at, at + MIB));
  await disk.flush();
  const from = await quickRepository(join(live.bench.folder, "backups"));
  await create(live, from);
  const { signal } = new AbortController();
  const target = await targetIn({ ...new Run(), options: { from }, signal }, "from");
  const repository = await Repository.open(target, null, async () => PASSPHRASE);
  backup = await repository.openBackup(undefined);
});
afterAll(() => live[Symbol.asyncDispose]());

/** Counts the bytes that each part reads, and stops the work once one part has read so many. */
class Run {
  readonly read = new Map<string, number>();
  readonly notes: string[] = [];
  readonly timeoutMs = 60_000;
  readonly progress: Progress;
  readonly note = (text: string): void => void this.notes.push(text);

  constructor(stopsIn = "", afterBytes = 0) {
    this.progress =
      (part) =>
      (bytes, readBytes = bytes) => {
        this.read.set(part, (this.read.get(part) ?? 0) + readBytes);
        if (part === stopsIn && (this.read.get(part) ?? 0) > afterBytes) throw new Error("stopped");
      };
  }
}

async function holdsImage(cluster: SigningCluster, name: string): Promise<boolean> {
  using clients = new NodeClients(cluster, "a");
  using disk = await clients.attach(name);
  return (await disk.read(0, image.length)).equals(image);
}

test("a cluster is restored exactly by runs that each stop in another part", async () => {
  const bench = await UpBench.open();
  mkdirSync(bench.data);
  const restore = (run: Run) =>
    restoreCluster(backup, { ...run, dir: bench.data, nodeCount: 2, hosts: undefined });
  const runs = [
    new Run("keys and metadata"),
    new Run("objects", MIB),
    new Run("log", 2.1 * MIB),
    new Run("volume data", 16 * MIB),
  ];
  for (const run of runs) {
    await expect(restore(run)).rejects.toThrow("stopped");
    expect(run.notes.at(-1)).toStartWith("run the same command again to go on");
  }
  const last = new Run();
  await restore(last);
  await using restored = await new SigningCluster().openIn(bench);
  expect(runs[2]?.read.get("objects")).toBeLessThan(backup.manifest.objects.bytes - MIB / 2);
  expect(runs[3]?.read.get("log")).toBeLessThan(MIB);
  expect([...last.read.keys()]).toEqual(["volume data"]);
  expect(last.read.get("volume data")).toBeLessThan(12 * MIB);
  expect(existsSync(join(bench.data, "unfinished-restore"))).toBe(false);
  expect(await holdsImage(restored, "data")).toBe(true);
  expect(await must(restored, "kv", "scan")).toBe(await must(live, "kv", "scan"));
  expect(await must(restored, "log", "verify")).toContain("600");
  expect(await bucketContents(sdkAt(restored, 1), "docs", true)).toEqual(
    await bucketContents(sdkAt(live, 0), "docs", true),
  );
});

test("a bucket goes on with the versions that it lacks, and keeps its null versions", async () => {
  const s3 = sdkAt(live, 0);
  const cluster = await wholeCluster(live.bench.data);
  const restore = (run: Run, name: string) =>
    restoreBucket(backup, "docs", { ...run, cluster, name });
  await expect(restore(new Run("objects", 1.2 * MIB), "copy")).rejects.toThrow("stopped");
  const last = new Run();
  expect(await restore(last, "copy")).toBe(12);
  expect(last.read.get("objects")).toBeLessThan(backup.manifest.objects.bytes);
  expect(await bucketContents(s3, "copy", false)).toEqual(await bucketContents(s3, "docs", false));
  const nullVersions = async (Bucket: string) =>
    (await s3.listObjectVersions({ Bucket })).Versions?.map(
      ({ VersionId }) => VersionId === "null",
    );
  expect(await nullVersions("copy")).toEqual(await nullVersions("docs"));
  await expect(restore(new Run(), "copy")).rejects.toThrow("the bucket copy exists");

  await expect(restore(new Run("objects", 1.2 * MIB), "used")).rejects.toThrow("stopped");
  await s3.putObject({ Bucket: "used", Key: "k0", Body: "of another client" });
  await expect(restore(new Run(), "used")).rejects.toThrow('another client changed "k0"');
});

test("a volume goes on from where it stopped, unless a client has written to it", async () => {
  const cluster = await wholeCluster(live.bench.data);
  const saved = backup.manifest.volumes.find(({ name }) => name === "data")!;
  const restore = (run: Run, name: string) =>
    restoreVolumeBeside(backup.blobs, { ...saved, name }, { ...run, cluster });
  for (const name of ["copy", "used"])
    await expect(restore(new Run(`volume ${name}`, 16 * MIB), name)).rejects.toThrow("stopped");
  const last = new Run();
  await restore(last, "copy");
  expect(last.read.get("volume copy")).toBeLessThan(12 * MIB);
  expect(await holdsImage(live, "copy")).toBe(true);
  await expect(restore(new Run(), "copy")).rejects.toMatchObject({ code: "VOLUME_EXISTS" });

  using clients = new NodeClients(live, "a");
  using disk = await clients.attach("used");
  await disk.write(0, randomBytes(4_096));
  await expect(restore(new Run(), "used")).rejects.toMatchObject({ code: "VOLUME_EXISTS" });
});
