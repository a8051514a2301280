/**
 * The repairs of docs/operations.md, on real nodes and in the world of their capture. `repair-table.ts`
 * says what must hold in each row.
 */
import { setDefaultTimeout, test } from "bun:test";
import { cpSync, readFileSync, renameSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { must } from "../cluster/members.ts";
import { LOAD_BUCKET, LOAD_VOLUME, NodeClients } from "../cluster/service-load.ts";
import { unpackCluster } from "../cluster/stored.ts";
import { OBJECT } from "../health/fault-bench.ts";
import { stoppedCluster } from "../health/fault-table.ts";
import { flipAt } from "../node/log-damage.ts";
import { UpBench } from "../node/up-bench.ts";
import { chunkFiles, flipBit } from "../s3/cluster.ts";
import { runRepairs } from "./repair-table.ts";

setDefaultTimeout(600_000);

const VALUE = "the value of a key";
const ENTRY = "the text of an entry";

/** Three running nodes with a key, a signed entry, a volume, and an object that has one chunk. */
async function filledCluster(): Promise<Cluster> {
  const cluster = await stoppedCluster();
  try {
    await cluster.startAll();
    using clients = new NodeClients(cluster, "a");
    await clients.admin("PUT", "/kv/key", VALUE);
    await clients.s3("PUT", `/${LOAD_BUCKET}/object`, OBJECT);
    await clients.log("POST", "/add?wait=signed", ENTRY);
    await eventually(
      () => cluster.ids.flatMap((id) => chunkFiles(cluster.path(id))),
      ({ length }) => length === cluster.ids.length,
    );
    await cluster.settled();
    return cluster;
  } catch (error) {
    await cluster[Symbol.asyncDispose]();
    throw error;
  }
}

const chunkOf = (cluster: Cluster, id: string): string => chunkFiles(cluster.path(id))[0]!;

async function loseNodes(cluster: Cluster, ...ids: string[]): Promise<void> {
  await cluster.kill(...ids.filter((id) => cluster.isRunning(id)));
  for (const id of ids) rmSync(cluster.path(id), { recursive: true });
}

test("drains, zones, the log's latch and primary, and scrubs", async () => {
  await using cluster = await filledCluster();
  const unlatch = `merge unlatch --dir ${cluster.path("a")}`;
  await runRepairs(cluster, [
    {
      repair: "a restart while another node is down",
      provoke: () => cluster.kill("c"),
      steps: [
        { line: "node drain b --timeout 1s", ends: "TIMEOUT" },
        { line: "node drain e", ends: "UNKNOWN_NODE" },
        "node finalize",
        "start c",
        "node drain b",
        "crash b",
        "start b",
      ],
    },
    {
      repair: "a drain that was forgotten",
      provoke: () => must(cluster, "node", "drain", "c", "--timeout", "60s"),
      steps: [{ line: "node drain b --timeout 1s", ends: "TIMEOUT" }, "node drain c --cancel"],
    },
    {
      repair: "a zone that is wrong",
      provoke: () => must(cluster, "node", "zone", "a", "rack-9"),
      steps: [
        { line: "node zone a Rack/1", ends: "BAD_OPTION" },
        { line: "node zone e rack-1", ends: "UNKNOWN_NODE" },
        "node zone a rack-1",
        "node zone a --clear",
      ],
    },
    {
      repair: "a latched merge",
      provoke() {
        const latch = { format: 1, code: "REGISTER_CONFLICT", detail: "", timeMs: 1 };
        writeFileSync(cluster.path("a", "merge", "latch"), `${JSON.stringify(latch)}\n`);
      },
      steps: [unlatch, { line: unlatch, ends: "NOT_FOUND" }],
    },
    {
      repair: "a missing and a damaged copy of a chunk",
      provoke() {
        rmSync(chunkOf(cluster, "c"));
        flipBit(chunkOf(cluster, "b"), OBJECT.length / 2);
      },
      steps: [{ line: "scrub", says: /stand-ins for the objects.*stand-ins for the volumes/s }],
    },
    {
      repair: "a damaged log",
      provoke: () => flipAt(cluster.path("c"), ENTRY, 0),
      steps: [
        { line: "log scrub c --repair", says: /stand-ins for the log's entries/ },
        "log scrub c --rebuild",
        { line: "log scrub --rebuild", ends: "USAGE" },
      ],
    },
    {
      repair: "a primary that is down",
      provoke: () => cluster.kill("a"),
      steps: [
        { line: "log promote a", ends: "UNAVAILABLE" },
        { line: "log promote b", ends: "NOT_FOUND" },
        { line: "log promote b --backupquorum 3", ends: "MERGE_QUORUM_IMPOSSIBLE" },
        `log promote b --key ${cluster.path("a", "log.key")}`,
        "start a",
      ],
      leaves: { primary: "b" },
    },
  ]);
});

test("lost, damaged and rolled-back disks", async () => {
  await using cluster = await filledCluster();
  const recoverVolume = `volume recover ${LOAD_VOLUME}`;
  await runRepairs(cluster, [
    {
      repair: "a damaged store",
      async provoke() {
        await cluster.kill("c");
        const path = cluster.path("c", "store", "data.mdb");
        const text = readFileSync(path, "latin1").replaceAll(VALUE, VALUE.toUpperCase());
        writeFileSync(path, text, "latin1");
      },
      opensWith: /node c: the damaged rows of its store are left out/,
      steps: ["start c"],
    },
    {
      repair: "a damaged journal",
      async provoke() {
        await cluster.kill("c");
        truncateSync(cluster.path("c", "accepts.0"), 4_096);
      },
      opensWith: /node c: its store is left out \(STORE_TRUNCATED\)/,
      steps: ["node replace c"],
    },
    {
      repair: "a lost node",
      provoke: () => loseNodes(cluster, "c"),
      steps: [
        { line: "node replace b", ends: "NODE_RUNNING" },
        { line: `${recoverVolume} --accept-loss`, ends: "VOLUME_NOT_SUSPENDED" },
        "node replace c",
        "s3 scrub",
      ],
    },
    {
      repair: "a rolled-back disk",
      async provoke() {
        const old = join(cluster.bench.folder, "old");
        await cluster.stop(...cluster.ids);
        cpSync(cluster.path("b"), old, { recursive: true });
        // The next leader needs a promise of b, which the copy has not made.
        await cluster.start("a", "b");
        await must(cluster, "kv", "put", "key", "a later value");
        await cluster.start("c");
        await loseNodes(cluster, "b");
        renameSync(old, cluster.path("b"));
        await cluster.start("b");
      },
      steps: [
        "crash b",
        {
          line: "node replace b",
          ends: "NODE_EXISTS",
          says: /first move the directory of b aside/,
        },
        {
          line: "node replace b",
          prepare: () => renameSync(cluster.path("b"), join(cluster.bench.folder, "aside")),
        },
      ],
    },
    {
      repair: "a lost majority",
      provoke: () => loseNodes(cluster, "b", "c"),
      steps: [
        { line: "node replace b", ends: "PAXOS_NO_QUORUM" },
        { line: "node recover a", ends: "NODE_RUNNING" },
        "crash a",
        "node recover a",
        "start a",
        "node replace b",
        "node replace c",
        "log resume --accept-fork",
        { line: recoverVolume, ends: "USAGE", says: /the real command needs --accept-loss/ },
        `${recoverVolume} --accept-loss`,
      ],
    },
  ]);
});

test("an upgrade that is not finalized", async () => {
  const bench = await UpBench.open();
  await unpackCluster("s3-v3", bench.data);
  await using cluster = await new Cluster().openIn(bench);
  await cluster.stopUp();
  cluster.runsMerge = true;
  await runRepairs(cluster, [
    {
      repair: "an upgrade",
      provoke: () => cluster.startAll(),
      steps: [],
      leaves: { awaitsFinalize: true },
    },
    {
      repair: "finalizing",
      provoke() {},
      steps: ["node finalize"],
      leaves: { awaitsFinalize: false },
    },
  ]);
});
