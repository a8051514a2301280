/** A node whose volumes, chunks or whole directory lie on a disk that hangs. */
import { expect, test } from "bun:test";
import { eventually } from "../cluster/eventually.ts";
import { randomBytes, sdkAt } from "../s3/cluster.ts";
import { MIB } from "../volume/raw-nbd.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";
import { canFreeze, ownDisk } from "./own-disk.ts";

test.skipIf(!canFreeze).each([
  ["volumes", "file system", "/volumes of node c is stalled"],
  ["chunks", "file system", "/chunks of node c is stalled"],
  ["", "file system", "the disk of node c is stalled"],
  ["", "device", "the disk of node c is stalled"],
] as const)(
  "with its folder '%s' on a %s that hangs, a node answers, is named, and stops (root, fsfreeze)",
  async (folder, hangs, problem) => {
    await using cluster = await VolumeCluster.open();
    await cluster.stop("c");
    await using disk = await ownDisk(cluster, cluster.path("c", folder), hangs);
    await cluster.startAll();
    await cluster.create("v", 64 * MIB, "abc");
    await cluster.moveOwnerAway("v", "c");
    const s3 = sdkAt(cluster, 0, 10);
    await s3.createBucket({ Bucket: "stall" });
    using client = await cluster.attach("a", "v");
    const askStatus = () =>
      fetch(`${cluster.admin("c")}/status`, { signal: AbortSignal.timeout(60_000) });
    const loadAndAsk = async (): Promise<string> => {
      await s3.putObject({ Bucket: "stall", Key: "k", Body: randomBytes(300_000) });
      await client.write(0, randomBytes(4_096));
      await client.flush();
      expect((await askStatus()).status).toBe(200);
      return (await cluster.run("status")).stdout;
    };
    await loadAndAsk();
    await disk.freeze();
    await eventually(loadAndAsk, (text) => text.includes(problem), 120_000);

    cluster.process("c").kill("SIGTERM");
    // The kernel ends no thread that waits for the disk, so the process is gone only after the thaw.
    const isGone = () =>
      askStatus().then(
        () => false,
        ({ name }) => name !== "TimeoutError",
      );
    const hasGivenUp = async () => cluster.output("c").includes("without waiting") || isGone();
    await eventually(hasGivenUp, Boolean, 120_000);
    await disk.thaw();
    await cluster.process("c").exited;
    await cluster.startAll();
    await cluster.whole("v");
    expect(await cluster.json("volume", "verify", "v", "--deep")).toMatchObject({ exit: 0 });
  },
  400_000,
);
