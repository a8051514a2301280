/**
 * More rows of the table of faults (`fault-table.ts`): those of clocks, damaged, full and stalled disks,
 * reports and certificates.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { appendFileSync, mkdirSync, readFileSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { METRICS } from "../../src/engine/http/metrics.ts";
import { encodeBundle } from "../../src/engine/log/format/entry.ts";
import { problemsIn, unreproducedIn, worldOf } from "../capture/world.ts";
import { cairn, shell } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { canFreeze, ownDisk } from "../faults/own-disk.ts";
import { newDisk, release } from "../faults/several-disks.ts";
import { flipAt } from "../node/log-damage.ts";
import { Links } from "./fault-bench.ts";
import { runTable, stoppedCluster, WAIT_MS } from "./fault-table.ts";

setDefaultTimeout(400_000);

/** The first bundle of the log is then complete, and is never written again. */
const ENTRY_COUNT = 300;

/** Makes this the only disk for the chunks and mirrors of the stopped node c. */
const giveDataDisk = (cluster: Cluster, dir: string): void =>
  appendFileSync(
    cluster.path("c", "config.toml"),
    `\n[data]\ndirs = ["${dir}"]\nuseOwnDir = false\n`,
  );

/** Waits until the metrics of c have this line. */
const cReports = (cluster: Cluster, line: RegExp): Promise<string> =>
  eventually(
    async () => (await fetch(`${cluster.admin("c")}/metrics`)).text(),
    (metrics) => line.test(metrics),
    WAIT_MS,
    () => `c does not report ${line}`,
  );

/** A proxy for a node's admin port that leaves one metric out. */
const withoutMetric = (admin: string, name: string): Bun.Server<undefined> =>
  Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    async fetch(request) {
      const { pathname } = new URL(request.url);
      const { method } = request;
      const body = method === "GET" ? null : await request.bytes();
      const answer = await fetch(admin + pathname, { method, body });
      if (pathname !== "/metrics") return answer;
      const lines = (await answer.text()).split("\n");
      return new Response(lines.filter((line) => !line.includes(name)).join("\n"));
    },
  });

test.skipIf(Bun.which("faketime") === null)(
  "a report, a clock, a refill and damage (faketime)",
  async () => {
    using links = new Links();
    await using cluster = await stoppedCluster();
    const disk = join(cluster.bench.folder, "data-disk");
    await links.insert(cluster);
    mkdirSync(disk);
    giveDataDisk(cluster, disk);
    await cluster.startAll();
    await using proxy = withoutMetric(cluster.admin("c"), METRICS.chunksLost);
    await runTable(cluster, [
      {
        fault: "a report lacks a metric",
        provoke() {},
        addresses: [cluster.admin("a"), cluster.admin("b"), proxy.url.origin].join(),
        failing: [],
        named: /the state of node c is unknown: it does not report cairn_chunks_lost/,
        unreproduced: "the state of node c is unknown",
      },
      {
        fault: "a clock is five minutes ahead",
        async provoke() {
          await cluster.stop("b");
          const ahead = ["faketime", "-m", "--exclude-monotonic", "-f", "+5m"];
          cluster.launch("b", ["env", "NO_FAKE_STAT=1", ...ahead, ...cluster.bench.program]);
          await cluster.serves("b");
        },
        failing: [],
        named: /(the clock of node b|b: its clock) is [\w. ]+ ahead/,
        async mend() {
          await cluster.stop("b");
          await cluster.start("b");
        },
      },
      {
        fault: "a node's disks have changed, and it cannot fetch what it lacks",
        async provoke() {
          await cReports(cluster, /^cairn_chunks_unchecked 0$/m);
          // The refill cannot end while c is cut off.
          links.cut("ac", "ca", "bc", "cb");
          await cReports(cluster, /^cairn_ready 0$/m);
          renameSync(disk, `${disk}.away`);
          await cReports(cluster, /^cairn_data_disk_state.*"missing"/m);
          renameSync(`${disk}.away`, disk);
        },
        failing: [],
        named: /node c is checking and refilling its disks/,
        unreproduced: "node c is refilling its disks",
        mend: () => links.cut(),
      },
      {
        fault: "an entry of the log is damaged on every node",
        async provoke() {
          const texts = Array.from({ length: ENTRY_COUNT }, (_, at) => `marked-entry-${at}-text`);
          const url = `http://${cluster.listen("a").log}/log/add-many`;
          const added = await fetch(url, { method: "POST", body: encodeBundle(texts.map(utf8)) });
          expect(added.ok).toBe(true);
          await eventually(
            () => cluster.run("log", "scrub", "--json"),
            ({ stdout }) => stdout.match(/"size":[3-9]\d\d/g)?.length === cluster.ids.length,
            WAIT_MS,
          );
          for (const id of cluster.ids) flipAt(cluster.path(id), "marked-entry-7-text", 16);
          expect((await cluster.run("log", "scrub")).status).toBe(7);
        },
        failing: ["log"],
        named: /the log of node b is damaged/,
        unreproduced: "the log of node b is damaged",
      },
    ]);
  },
);

test.skipIf(!canFreeze)("a full data disk, and a stalled disk (root, fsfreeze)", async () => {
  await using cluster = await stoppedCluster();
  const disk = join(cluster.bench.folder, "data-disk");
  const filler = join(disk, "filler");
  await using mounts = new AsyncDisposableStack();
  mounts.defer(() => release(disk));
  await newDisk(disk);
  giveDataDisk(cluster, disk);
  const ofB = mounts.use(await ownDisk(cluster, cluster.path("b"), "file system"));
  await cluster.startAll();
  await runTable(cluster, [
    {
      fault: "a node's only data disk is full",
      // It takes all that is left, and then fails.
      provoke: () => Bun.spawn(["fallocate", "-l", "3G", filler], { stderr: "ignore" }).exited,
      failing: [],
      named: /the disk \S+ of node c is full/,
      mend: () => rmSync(filler),
    },
    {
      fault: "the disk of a node's directory is stalled",
      async provoke() {
        await ofB.freeze();
        // Only a write that waits shows the stall.
        expect(await cluster.run("kv", "put", "marked-key", "marked")).toMatchObject({ status: 0 });
      },
      failing: [],
      named: /the disk of node b is stalled/,
      unreproduced: "the disk of node b is stalled",
      mend: () => ofB.thaw(),
    },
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
  const runOn = async (given: string, ...words: string[]): Promise<string> => {
    const ended = await cairn([...words, "--cluster", given], { env: { CAIRN_CA: ca } });
    return `${ended.stderr}${ended.stdout}exit ${ended.status}`;
  };
  const run = (command: string): Promise<string> => runOn(cluster.path("a"), command);
  await shows(() => ask("a", "/kv/k", "PUT"), /"version"/);
  await shows(() => ask("c", "/kv/k", "PUT"), /CERT_HAS_EXPIRED/);
  await shows(() => run("status"), /2 gateways serving.*node c is unreachable: .*expired.*exit 8/s);
  await shows(() => run("doctor"), /reachability: c: .*expired.*exit 8/s);
  await shows(() => ask("a", "/metrics"), /^cairn_certificate_expiry_timestamp_seconds \d{10}$/m);

  const to = join(cluster.bench.folder, "expired.capture");
  const capture = ["debug", "capture", "--to", to, "--yes"];
  const statusOfWorld = (): string => worldOf(to)("run 5s show=none; status");
  expect(await runOn(folder, ...capture)).toMatch(
    /^c: running; its report and its events are left out \(.*expired/m,
  );
  const withDirectory = statusOfWorld();
  expect(withDirectory).toStartWith("a b c up");
  expect(problemsIn(withDirectory)).toEqual([
    "node c: its report and its events are left out (TLS_UNTRUSTED)",
  ]);
  expect(unreproducedIn(withDirectory)).toContain("node c is unreachable");

  expect(await runOn(cluster.path("a"), ...capture)).toMatch(/^c: not captured; .*expired/m);
  expect(unreproducedIn(statusOfWorld())).toContain("node c is unreachable");
  expect(await runOn(folder, "rehearse", "run 1s", "--runs", "1")).toMatch(
    /^c: its report .*not checked: not reproduced .*: node c is unreachable.*not checked: node c: its report .*^unknown: .*node c.*exit 8/ms,
  );

  // With the wrong authority no node is trusted, and that is the caller's mistake.
  const env = { CAIRN_CA: cluster.path("c", "tls.crt") };
  expect((await cairn([...capture, "--cluster", folder], { env })).stderr).toContain(
    "error[TLS_UNTRUSTED]",
  );
});
