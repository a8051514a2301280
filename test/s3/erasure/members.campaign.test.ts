/** Coded objects on real nodes through lost disks and changes of the members, while a client works. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { rmSync } from "node:fs";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { add, must } from "../../cluster/members.ts";
import { chunkFiles, sdkAt } from "../cluster.ts";
import { settledAs, Uploader } from "./live.ts";

setDefaultTimeout(900_000);
const Bucket = "coded";

test("six nodes lose two disks and restart a third under uploads, and heal by themselves", async () => {
  await using cluster = await new Cluster().open(["--nodes", "6"]);
  await cluster.stopUp();
  await cluster.startAll();
  await sdkAt(cluster, 0, 5).createBucket({ Bucket });
  const uploader = new Uploader(sdkAt(cluster, 0), Bucket, 100);
  await uploader.more(20);
  await settledAs(cluster, "4+2");
  const wiped = ["d", "e"];
  await cluster.kill(...wiped);
  for (const id of wiped) rmSync(cluster.path(id, "chunks"), { recursive: true });
  await uploader.more(5);
  for (const id of wiped) cluster.launch(id);
  await cluster.serves(...wiped);
  await cluster.kill("f");
  await uploader.more(5);
  await cluster.start("f");
  await uploader.more(5);
  await uploader.stop();
  const { codes } = await settledAs(cluster, "4+2");
  const shardCounts = (): number[] =>
    cluster.ids.map(
      (id) => chunkFiles(cluster.path(id)).filter((file) => /\/.{16}4.{15}$/.test(file)).length,
    );
  await eventually(
    shardCounts,
    (counts) => counts.every((count) => count >= codes[0]!.chunks),
    240_000,
  );
  await eventually(
    () => cluster.run("status", "--json"),
    ({ stdout }) => JSON.parse(stdout).services.s3.state === "healthy",
    240_000,
  );
  // The rebuilt shards must now stand in for two others.
  await cluster.kill("b", "c");
  await cluster.serves("d");
  expect(await uploader.unreadableAt(sdkAt(cluster, 3, 5))).toEqual([]);
  expect(uploader.wrong).toEqual([]);
});

test("a coded bucket follows its cluster from three nodes to six and back", async () => {
  await using cluster = await new Cluster().open();
  await sdkAt(cluster, 0, 5).createBucket({ Bucket });
  await must(cluster, "s3", "bucket", "class", Bucket, "reduced");
  const uploader = new Uploader(sdkAt(cluster, 0), Bucket, 1_500);
  await uploader.more(8);
  await settledAs(cluster, "2+1");
  for (const id of ["d", "e", "f"]) await add(cluster, id);
  await settledAs(cluster, "4+2");
  await uploader.more(2);
  for (const id of ["f", "e", "d"]) {
    await must(cluster, "node", "remove", id, "--yes", "--timeout", "2m");
    await cluster.stop(id);
    await settledAs(cluster, "2+1");
  }
  await uploader.stop();
  expect(uploader.failedReads).toEqual([]);
  await cluster.stopUp();
  await cluster.start("a", "c");
  expect(await uploader.unreadableAt(sdkAt(cluster, 2, 5))).toEqual([]);
  expect(uploader.wrong).toEqual([]);
});
