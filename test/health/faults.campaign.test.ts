/**
 * A table of faults on real nodes. `fault-table.ts` says what must hold in each row, and
 * `machine-faults.campaign.test.ts` has the other rows.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { appendFileSync, cpSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { LOAD_BUCKET, LOAD_VOLUME, NodeClients } from "../cluster/service-load.ts";
import { chunkFiles } from "../s3/cluster.ts";
import { failingWitness, Links, launchOnOwnDisk, OBJECT, onOwnDisk } from "./fault-bench.ts";
import { runTable, stoppedCluster, WAIT_MS } from "./fault-table.ts";

setDefaultTimeout(300_000);
const canUnshare = Bun.spawnSync(["unshare", "-rm", "nsenter", "--version"]).exitCode === 0;

test("nodes, links, chunks and mirrors", async () => {
  using links = new Links();
  await using cluster = await stoppedCluster();
  await links.insert(cluster);
  await cluster.startAll();
  const lostKey = `/${LOAD_BUCKET}/lost%20one`;
  const s3 = async (method: string, body?: Buffer): Promise<Buffer> => {
    using clients = new NodeClients(cluster, "b");
    return await clients.s3(method, lostKey, body);
  };
  const loseMirrors = async (...ids: string[]): Promise<void> => {
    await cluster.stop(...ids);
    for (const id of ids) rmSync(cluster.path(id, "volumes", LOAD_VOLUME), { recursive: true });
    await cluster.startAll();
  };
  await runTable(cluster, [
    {
      fault: "a lost chunk",
      async provoke() {
        await s3("PUT", OBJECT);
        const files = () => cluster.ids.flatMap((id) => chunkFiles(cluster.path(id)));
        for (const file of await eventually(files, ({ length }) => length === 3)) rmSync(file);
        await expect(s3("GET")).rejects.toThrow();
      },
      failing: [],
      named: /S3 has lost objects/,
      async mend() {
        const { status, stderr } = await cluster.run("s3", "scrub");
        expect([status, stderr.match(/lost: .*/g)]).toEqual([7, [`lost: ${LOAD_BUCKET}/lost one`]]);
        await s3("DELETE");
      },
    },
    {
      fault: "a link that works one way",
      provoke: () => links.cut("cb"),
      failing: [],
      named: /cannot reach (node )?b|node c is (cut off|waiting)/,
      mend: () => links.cut(),
    },
    {
      fault: "the primary is cut off",
      provoke: () => links.cut("ab", "ac", "ba", "ca"),
      failing: ["log"],
      named: /the log cannot sign: its primary, a,/,
      mend: () => links.cut(),
    },
    {
      fault: "a node is down",
      provoke: () => cluster.kill("b"),
      failing: [],
      named: /volume load is degraded/,
    },
    {
      fault: "two nodes are down",
      provoke: () => cluster.kill("a"),
      failing: ["kv", "log", "volumes", "s3"],
      named: /no leader has a majority/,
      mend: () => cluster.startAll(),
    },
    {
      fault: "a lost mirror, which is copied again",
      provoke: () => loseMirrors("c"),
      failing: [],
      named: null,
    },
    {
      fault: "every mirror is lost",
      provoke: () => loseMirrors(...cluster.ids),
      failing: ["volumes"],
      named: /volume load is suspended/,
    },
  ]);
});

test("data disks, members, unfinished work and the log", async () => {
  await using cluster = await stoppedCluster();
  const disk = join(cluster.bench.folder, "data-disk");
  mkdirSync(disk);
  appendFileSync(
    cluster.path("c", "config.toml"),
    `\n[data]\ndirs = ["${disk}"]\nuseOwnDir = false\n`,
  );
  await using witness = failingWitness("marked.example");
  await cluster.startAll();
  const post = async (path: string, body: object): Promise<void> => {
    using clients = new NodeClients(cluster, "a");
    await clients.admin("POST", path, JSON.stringify(body));
  };
  const mustRun = async (...words: string[]): Promise<void> =>
    expect(await cluster.run(...words)).toMatchObject({ status: 0 });
  const importId = "5e".repeat(16);
  await runTable(cluster, [
    {
      fault: "a node's only data disk is not mounted",
      provoke: () => renameSync(disk, `${disk}.away`),
      failing: [],
      named: /the disk \S+ of node c is missing/,
      mend: () => renameSync(`${disk}.away`, disk),
    },
    {
      fault: "a member is being removed",
      provoke: () => post("/members/amend", { id: "b", isLeaving: true }),
      failing: [],
      named: /node b is being removed/,
      mend: () => mustRun("node", "remove", "b", "--cancel"),
    },
    {
      fault: "an import has not ended",
      provoke: () => post("/unfinished/import", { id: importId, hasEnded: false }),
      failing: [],
      named: /1 unfinished import/,
      mend: () => post("/unfinished/import", { id: importId, hasEnded: true }),
    },
    {
      fault: "a node misses the copy of a chunk",
      async provoke() {
        await cluster.stop("c");
        using clients = new NodeClients(cluster, "a");
        await clients.s3("PUT", `/${LOAD_BUCKET}/marked-object`, OBJECT);
      },
      failing: [],
      named: /too few copies/,
      mend: () => cluster.startAll(),
    },
    {
      fault: "the merge is latched",
      provoke() {
        const latch = { format: 1, code: "REGISTER_CONFLICT", detail: "marked", timeMs: 1 };
        writeFileSync(cluster.path("a", "merge", "latch"), `${JSON.stringify(latch)}\n`);
      },
      failing: ["log"],
      named: /the merge stopped with REGISTER_CONFLICT/,
    },
    {
      fault: "a change to an audited bucket waits for the log",
      async provoke() {
        await mustRun("s3", "bucket", "create", "marked-bucket");
        await mustRun("s3", "bucket", "audit", "marked-bucket");
        const isLate = ({ stdout }: { stdout: string }): boolean =>
          stdout.includes("the oldest for");
        await eventually(() => cluster.run("status"), isLate, 2 * WAIT_MS);
      },
      failing: ["log"],
      named: /to audited buckets not in the log yet, the oldest/,
      mend: () => mustRun("merge", "unlatch", "--dir", cluster.path("a"), "--yes"),
    },
    {
      fault: "an old copy takes the place of a directory",
      async provoke() {
        const old = join(cluster.bench.folder, "old");
        await cluster.stop(...cluster.ids);
        cpSync(cluster.path("b"), old, { recursive: true });
        // The next leader needs a promise of b, which the copy has not made.
        await cluster.start("a", "b");
        await mustRun("kv", "put", "marked-key", "marked-value");
        await cluster.start("c");
        await cluster.stop("b");
        rmSync(cluster.path("b"), { recursive: true });
        renameSync(old, cluster.path("b"));
        cluster.launch("b");
      },
      failing: [],
      named: /node b has no vote/,
    },
    {
      fault: "a witness fails",
      async provoke() {
        await cluster.stop("a");
        witness.addTo(cluster, "a");
        await cluster.start("a");
      },
      failing: ["log"],
      named: /the log cannot publish/,
    },
  ]);
});

test.skipIf(!canUnshare)("disks without space or inodes (unshare, nsenter)", async () => {
  await using cluster = await stoppedCluster();
  for (const id of cluster.ids) launchOnOwnDisk(cluster, id);
  await cluster.serves(...cluster.ids);
  await runTable(cluster, [
    { fault: "none", provoke() {}, failing: [], named: null },
    {
      fault: "no free inodes on one node",
      provoke: () => onOwnDisk(cluster, "use up inodes", "c"),
      failing: [],
      named: /node c has 0 of 2000 inodes free/,
      unreproduced: "node c is low on inodes",
    },
    {
      fault: "no free inodes on two nodes",
      provoke: () => onOwnDisk(cluster, "use up inodes", "b"),
      failing: ["s3"],
      named: /S3: 1 of 3 available and 2 needed/,
      unreproduced: "S3 has lost its quorum",
      mend: () => onOwnDisk(cluster, "free", "b", "c"),
    },
    {
      fault: "one full disk",
      provoke: () => onOwnDisk(cluster, "fill", "c"),
      failing: [],
      named: /node c is low on disk space/,
      unreproduced: "node c is low on disk space",
    },
    {
      fault: "two full disks",
      provoke: () => onOwnDisk(cluster, "fill", "b"),
      failing: ["kv", "log", "volumes", "s3"],
      named: /Paxos: 1 of 3 available and 2 needed/,
      unreproduced: "Paxos has lost its quorum",
      mend: () => onOwnDisk(cluster, "free", "b", "c"),
    },
    {
      fault: "no free inodes on the primary",
      provoke: () => onOwnDisk(cluster, "use up inodes", "a"),
      failing: ["log"],
      named: /node a has 0 of 2000 inodes free/,
      unreproduced: "node a is low on inodes",
      mend: () => onOwnDisk(cluster, "free", "a"),
    },
    { fault: "inodes are free again", provoke() {}, failing: [], named: null },
  ]);
});
