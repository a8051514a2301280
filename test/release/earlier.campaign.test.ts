/**
 * This build beside the binaries of earlier releases, which are built from git: their data and their
 * backups open, the last release upgrades one node at a time, and the one before it is refused.
 */
import { expect, test } from "bun:test";
import { join } from "node:path";
import { buildLastRelease, buildRelease } from "../../scripts/built-release.ts";
import { RELEASES } from "../../scripts/last-release.ts";
import { cairn } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { NodeClients, ServiceLoad } from "../cluster/service-load.ts";
import { mustRun, runUpgrade } from "../node/rolling.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { VolumeCluster } from "../volume/volume-cluster.ts";

const LIMIT_MS = 600_000;
const STEP = "runs 0.9.0 or older: upgrade every node to 0.10.0 first, or stop all nodes";
process.env["CAIRN_BACKUP_PASSPHRASE"] = "a passphrase for the test";

async function openRelease(commit: string): Promise<VolumeCluster> {
  const cluster = await VolumeCluster.open(3, [await buildRelease(commit)]);
  await cluster.stop(...cluster.ids);
  cluster.runsMerge = true;
  await cluster.startAll();
  return cluster;
}

const runNew = ({ bench }: Cluster, ...words: string[]) =>
  cairn([...words, "--cluster", bench.data]);

/** Writes to every service of the release. Returns a check that lists what a node `a` has lost of it. */
async function fill(
  cluster: Cluster,
  version: string,
): Promise<(on: Cluster) => Promise<string[]>> {
  if (version === "0.1.0") {
    await mustRun(cluster, "kv", "put", "key", "value");
    const file = join(cluster.bench.folder, "entry");
    await Bun.write(file, "entry");
    await mustRun(cluster, "log", "add", file, "--wait", "signed");
    return async (on) => {
      using clients = new NodeClients(on, "a");
      const hash = Bun.SHA256.hash("\0entry", "hex");
      const reads = [clients.admin("GET", "/kv/key"), clients.log("GET", `/proof?hash=${hash}`)];
      const outcomes = await Promise.allSettled(reads);
      return outcomes.flatMap((each) => (each.status === "rejected" ? String(each.reason) : []));
    };
  }
  const load = await ServiceLoad.prepare(cluster);
  await load.start("b");
  await load.advance();
  await load.stop();
  expect([...load.errors, ...(await load.lost("a"))]).toEqual([]);
  return (on) => load.lost("a", on);
}

test.each(RELEASES)(
  "three killed nodes of %s start together with all their data, and its backup restores",
  async (version, commit) => {
    await using cluster = await openRelease(commit);
    const lostOn = await fill(cluster, version);
    await mustRun(cluster, "kv", "put", "last", "saved");
    const saved = join(cluster.bench.folder, "backup");
    // The first two releases could only copy one node.
    const isOfNode = version < "0.3.0";
    await cluster.settled();
    if (isOfNode) await mustRun(cluster, "node", "backup", "a", "--to", saved);
    else await mustRun(cluster, "backup", "create", "--to", `dir:${saved}`);

    await cluster.kill(...cluster.ids);
    cluster.programs.clear();
    await cluster.startAll();
    expect(await lostOn(cluster)).toEqual([]);
    const formatOf = async (id: string): Promise<number> => {
      const words = ["debug", "store", "get", "replicated", "cluster/format"];
      return Number((await cairn([...words, "--node", cluster.path(id)])).stdout);
    };
    for (const id of cluster.ids)
      await eventually(
        () => formatOf(id),
        (format) => format === 9,
      );
    expect(await runNew(cluster, "node", "finalize", "--yes")).toMatchObject({ status: 0 });
    await cluster.stop(...cluster.ids);

    if (isOfNode) {
      // The copy of a node has no mirrors.
      const recovered = await cairn(["node", "recover", saved, "--accept-loss", "--yes"]);
      expect(recovered).toMatchObject({ status: 0 });
      await using node = Bun.spawn([...COMPILED, "node", "run", "--dir", saved, "--stdin"], {
        stdio: ["pipe", "ignore", "ignore"],
      });
      const read = () => cairn(["kv", "get", "last", "--cluster", saved]);
      await eventually(read, ({ stdout }) => stdout.trim() === "saved");
      await node.stdin.end();
      return void (await node.exited);
    }
    const bench = await UpBench.open();
    const restore = await bench.run("backup", "restore", saved, "--dir", bench.data);
    expect(restore).toMatchObject({ status: 0 });
    await using restored = await new Cluster().openIn(bench);
    await restored.serves(...restored.ids);
    expect(await lostOn(restored)).toEqual([]);
  },
  LIMIT_MS,
);

test(
  "the last release upgrades one node at a time under writes to all four services",
  async () => {
    const report = await runUpgrade(await buildLastRelease());
    expect(report.filter((line) => /errors of clients: (?!none)/.test(line))).toEqual([]);
  },
  LIMIT_MS,
);

test(
  "the release before the last is refused, commands name the step, and every node can go back",
  async () => {
    await using cluster = await openRelease(RELEASES.at(-2)![1]);
    const lostOn = await fill(cluster, "0.9.0");
    const old = cluster.programs.get("a")!;
    for (const words of [["status"], ["kv", "put", "k", "v"], ["volume", "list"], ["s3", "ls"]])
      expect((await runNew(cluster, ...words)).stderr).toContain(STEP);

    // One node is upgraded too early, and goes back.
    await cluster.stop("c");
    cluster.launch("c", COMPILED);
    await eventually(
      () => cluster.output("c"),
      (text) => text.includes(`a ${STEP}`),
    );
    await mustRun(cluster, "kv", "put", "beside", "c");
    for (const command of ["status", "doctor"])
      expect((await runNew(cluster, command)).stdout).toContain(`a ${STEP}`);
    await cluster.stop("c");
    await cluster.start("c");

    // Two nodes are upgraded together. The third is refused, and still runs its own binary.
    await cluster.stop(...cluster.ids);
    for (const id of ["a", "b"]) cluster.programs.delete(id);
    await cluster.start("a", "b");
    cluster.launch("c", old);
    expect(await runNew(cluster, "kv", "put", "without", "c")).toMatchObject({ status: 0 });
    await eventually(
      () => cluster.output("a"),
      (text) => text.includes(`c ${STEP}`),
    );
    for (const command of ["status", "doctor"])
      expect((await runNew(cluster, command)).stdout).toContain(`c ${STEP}`);
    const words = ["debug", "store", "get", "replicated", "cluster/format"];
    expect(Number((await cairn([...words, "--node", cluster.path("c")])).stdout)).toBe(8);
    expect(cluster.isRunning("c")).toBe(true);

    await cluster.stop("c");
    cluster.programs.clear();
    await cluster.start("c");
    expect(await lostOn(cluster)).toEqual([]);
  },
  LIMIT_MS,
);
