/**
 * A table of faults on real nodes. In each row, real clients try every service. `cairn status` and
 * the cluster's metrics must call exactly the failing ones unavailable, and `cairn doctor` must name
 * the fault. The world of a capture must have the same fault, or say that it lacks it.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import {
  appendFileSync,
  cpSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import type { Overview, Service } from "../../src/engine/health/overview.ts";
import { marksIn } from "../capture/marks.ts";
import { problemsIn, unreproducedIn, worldOf } from "../capture/world.ts";
import { cairn, shell } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { LOAD_BUCKET, LOAD_VOLUME, NodeClients, ServiceLoad } from "../cluster/service-load.ts";
import { chunkFiles } from "../s3/cluster.ts";
import {
  failingServices,
  failingWitness,
  Links,
  launchOnOwnDisk,
  OBJECT,
  onOwnDisk,
} from "./fault-bench.ts";

setDefaultTimeout(300_000);
const WAIT_MS = 60_000;
const canUnshare = Bun.spawnSync(["unshare", "-rm", "nsenter", "--version"]).exitCode === 0;

type Row = {
  readonly fault: string;
  provoke(): unknown;
  readonly failing: readonly Service[];
  /** In the output of both commands. Null: there is no problem. */
  readonly named: RegExp | null;
  /** The finding that the world says it lacks. Without it, the world has the problem that is `named`. */
  readonly unreproduced?: string;
  /** Without it, the next row goes on from this fault. */
  mend?(): unknown;
};

async function mustShow(cluster: Cluster, { fault, failing, named }: Omit<Row, "provoke">) {
  const look = async () => {
    const status = await cluster.run("status", "--json");
    const { services, problems } = JSON.parse(status.stdout) as Overview;
    const unavailable = Object.entries(services).filter(([, { state }]) => state === "unavailable");
    return { exit: status.status, unavailable: unavailable.map(([name]) => name), problems };
  };
  const inRow = (found: unknown): string => `${fault}: ${JSON.stringify(found)}`;
  const isSame = (services: readonly string[]): boolean => `${services}` === `${failing}`;
  const isTrue = ({ exit, unavailable, problems }: Awaited<ReturnType<typeof look>>): boolean =>
    isSame(unavailable) && (named === null ? exit === 0 : exit !== 0 && named.test(`${problems}`));
  await eventually(look, isTrue, WAIT_MS, inRow);
  await eventually(() => failingServices(cluster), isSame, WAIT_MS, inRow);
  await eventually(
    () => cluster.run("doctor"),
    ({ status, stdout }) => (named === null ? status === 0 : status === 8 && named.test(stdout)),
    WAIT_MS,
    inRow,
  );
  const via = cluster.ids.findLast((id) => cluster.isRunning(id))!;
  const metrics = async (): Promise<string[]> => {
    const text = await (await fetch(`${cluster.admin(via)}/overview/metrics`)).text();
    return [...text.matchAll(/service_state\{service="(\w+)"\} 2/g)].map(([, name]) => name!);
  };
  await eventually(metrics, isSame, WAIT_MS, inRow);
}

async function mustBeCaptured(cluster: Cluster, { fault, failing, named, unreproduced }: Row) {
  const to = join(cluster.bench.folder, "row.capture");
  const statusOfWorld = async (): Promise<string> => {
    expect((await cluster.run("debug", "capture", "--to", to, "--yes")).stderr).not.toContain(
      "error",
    );
    expect(marksIn(gunzipSync(readFileSync(to)), ["marked"])).toEqual([]);
    return worldOf(to)("run 5s show=none; status");
  };
  const isTrue = (status: string): boolean => {
    const [problems, lacking] = [problemsIn(status), unreproducedIn(status)];
    if (unreproduced !== undefined) return lacking.includes(unreproduced);
    const unavailable = status.match(/\b(kv|log|volumes|s3)(?= unavailable)/g) ?? [];
    const isNamed = named === null ? problems.length === 0 : named.test(`${problems}`);
    return isNamed && `${unavailable}` === `${failing}`;
  };
  await eventually(statusOfWorld, isTrue, WAIT_MS, (status) => `${fault}, in its world: ${status}`);
}

async function runTable(cluster: Cluster, rows: readonly Row[]): Promise<void> {
  for (const row of rows) {
    await row.provoke();
    await mustShow(cluster, row);
    await mustBeCaptured(cluster, row);
    if (row.mend === undefined) continue;
    await row.mend();
    await eventually(
      () => cluster.run("status"),
      ({ status }) => status === 0,
      WAIT_MS,
    );
  }
}

async function stoppedCluster(): Promise<Cluster> {
  const cluster = await new Cluster().open();
  expect((await cluster.run("volume", "delete", "vol0", "--yes")).status).toBe(0);
  await ServiceLoad.prepare(cluster);
  await cluster.stopUp();
  cluster.runsMerge = true;
  return cluster;
}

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

test.skipIf(Bun.which("openssl") === null)("an expired certificate (openssl)", async () => {
  await using cluster = await new Cluster().open();
  await cluster.stopUp();
  const folder = cluster.bench.data;
  const newKey = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
  const made = await shell(
    `set -e; openssl req -x509 ${newKey} -subj /CN=CA -keyout ca.key -out ca.crt
    for node in a:30 b:30 c:0; do id=\${node%:*}; cp ca.crt $id
      openssl req ${newKey} -subj /CN=$id -addext subjectAltName=IP:127.0.0.1 -keyout $id/tls.key |
        openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy -days \${node#*:} -out $id/tls.crt
    done`,
    { folder },
  );
  expect(made.status).toBe(0);
  for (const id of cluster.ids) {
    const tls = '\n[tls]\ncert = "tls.crt"\nkey = "tls.key"\nca = "ca.crt"\n';
    appendFileSync(cluster.path(id, "config.toml"), tls);
    cluster.launch(id);
  }
  const ca = join(folder, "ca.crt");
  const ask = (id: string, path: string, method = "GET"): Promise<string> =>
    fetch(cluster.admin(id).replace("http", "https") + path, {
      method,
      tls: { ca: readFileSync(ca) },
    }).then(
      (answer) => answer.text(),
      (error: { code: string }) => error.code,
    );
  const shows = (get: () => Promise<string>, wanted: RegExp): Promise<string> =>
    eventually(get, (text) => wanted.test(text), WAIT_MS);
  const run = async (command: string): Promise<string> => {
    const { status, stdout } = await cairn([command, "--cluster", cluster.path("a")], {
      env: { CAIRN_CA: ca },
    });
    return `${stdout}exit ${status}`;
  };
  await shows(() => ask("a", "/kv/k", "PUT"), /"version"/);
  await shows(() => ask("c", "/kv/k", "PUT"), /CERT_HAS_EXPIRED/);
  await shows(() => run("status"), /2 gateways serving.*node c is unreachable: .*expired.*exit 8/s);
  await shows(() => run("doctor"), /reachability: c: .*expired.*exit 8/s);
  await shows(() => ask("a", "/metrics"), /^cairn_certificate_expiry_timestamp_seconds \d{10}$/m);
});
