/** Five nodes of the last release, which is built from git, keep their coded objects through an upgrade. */
import { expect, test } from "bun:test";
import { buildLastRelease } from "../../../scripts/built-release.ts";
import { cairn } from "../../cli/run-cairn.ts";
import { VolumeCluster } from "../../volume/volume-cluster.ts";
import { chunkFiles, sdkAt } from "../cluster.ts";
import { SHARD_FILE, settledAs, Uploader } from "./live.ts";

const Bucket = "old";

test("a coded cluster upgrades one node at a time, and then survives two lost nodes", async () => {
  await using cluster = await VolumeCluster.open(5, [await buildLastRelease()]);
  const runNew = (...words: string[]) => cairn([...words, "--cluster", cluster.bench.data]);
  const shardFiles = (): string[] =>
    cluster.ids
      .flatMap((id) => chunkFiles(cluster.path(id)))
      .filter((file) => SHARD_FILE.test(file));
  const s3 = sdkAt(cluster, 0, 10);
  await s3.createBucket({ Bucket });
  const uploader = new Uploader(s3, Bucket, 300);
  for (const id of cluster.ids.toReversed()) {
    await uploader.more(2);
    await cluster.signal(id, "SIGTERM");
    cluster.programs.delete(id);
    await cluster.start(id);
  }
  expect(await runNew("node", "finalize", "--yes")).toMatchObject({ status: 0 });
  await uploader.more(2);
  await uploader.stop();
  const { codes } = await settledAs(cluster, "3+2");
  expect(codes[0]!.chunks).toBeGreaterThanOrEqual(uploader.sums.size);
  expect(await runNew("s3", "gc", "--grace", "0", "--yes")).toMatchObject({ status: 0 });
  expect(shardFiles().length).toBe(5 * codes[0]!.chunks);
  await cluster.kill("d", "e");
  await cluster.serves("a");
  expect(await uploader.unreadableAt(s3)).toEqual([]);
  expect(uploader.wrong).toEqual([]);
}, 900_000);
