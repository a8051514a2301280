/** One service's disk hangs, and the other services of that node go on. */
import { expect, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { eventually } from "../cluster/eventually.ts";
import { bytesAt, md5, randomBytes, sdkAt } from "../s3/cluster.ts";
import { MIB } from "../volume/raw-nbd.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";
import { canFreeze, ownDisk } from "./own-disk.ts";

const Bucket = "stall";
const UPLOADS = 12;

const blockedThreadsOf = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`).filter((thread) =>
    readFileSync(`/proc/${pid}/task/${thread}/stat`, "utf8").includes(") D "),
  ).length;

test.skipIf(!canFreeze).each(["volumes", "chunks"] as const)(
  "with %s/ frozen, a node serves the other bulk service and large reads (root, fsfreeze)",
  async (folder) => {
    await using cluster = await VolumeCluster.open(1, undefined, { a: 1 });
    await cluster.stop("a");
    await using disk = await ownDisk(cluster, cluster.path("a", folder), "file system");
    await cluster.startAll();
    await cluster.create("v", MIB, "a");
    const s3 = sdkAt(cluster, 0, 10);
    await s3.createBucket({ Bucket });
    using client = await cluster.attach("a", "v");
    const kv = `${cluster.admin("a")}/kv/`;
    const keys = Array.from({ length: 200 }, (_, at) => `large/${100 + at}`);
    await Promise.all(keys.map((key) => fetch(kv + key, { method: "PUT", body: "x" })));
    const Body = randomBytes(300_000);
    const useChunks = async (Key: string): Promise<void> => {
      await s3.putObject({ Bucket, Key, Body });
      expect(md5(await bytesAt(s3, Bucket, Key))).toBe(md5(Body));
    };
    const useVolume = async (): Promise<void> => {
      await client.write(0, Body.subarray(0, 4_096));
      await client.flush();
      expect(md5(await client.read(0, 4_096))).toBe(md5(Body.subarray(0, 4_096)));
    };

    await disk.freeze();
    // A new mirror blocks its lane. Each upload blocks a thread of the pool.
    const stalled: Promise<unknown>[] =
      folder === "volumes"
        ? [cluster.create("w", MIB, "a")]
        : Array.from({ length: UPLOADS }, (_, at) => useChunks(`${at}`));
    const resumed = Promise.allSettled(stalled);
    const pid = await cluster.pidOf("a");
    await eventually(
      () => blockedThreadsOf(pid),
      (count) => count >= (folder === "volumes" ? 1 : UPLOADS / 2),
    );
    let listed = "";
    const others = (folder === "volumes" ? useChunks("k") : useVolume()).then(async () => {
      listed = await (await fetch(`${kv}?prefix=large/&limit=1000`)).text();
    });
    // A test that timed out would leave the disk frozen.
    await Promise.race([others, eventually(() => listed, Boolean)]);
    expect(listed).toContain("large/299");
    await disk.thaw();
    await resumed;
    await (folder === "volumes" ? useVolume() : useChunks("k"));
  },
  300_000,
);
