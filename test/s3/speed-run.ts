/**
 * The experiment `s3-speed`: PUTs and GETs against this build, another binary and MinIO, in alternating
 * rounds. Flushes are those of the whole disk under TMPDIR, so nothing else should use it. It needs
 * Linux and fio.
 */
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { latencyPercentiles, median } from "../../src/cmd/bench/statistics.ts";
import { type S3Access, S3Client } from "../../src/engine/client/s3.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../cluster/eventually.ts";
import { DefaultCluster } from "../compare/default-cluster.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { tool } from "../volume/volume-cluster.ts";
import { randomBytes } from "./cluster.ts";

const MIB = 2 ** 20;
const VOLUME_SIZE = "512M";
const KV_PAUSE_MS = 5;
const TRIES_MAX = 50;
const RETRY_MS = 100;
const LOADS = [
  { name: "4 KiB", bytes: 4_096, clients: 16 },
  { name: "1 MiB", bytes: MIB, clients: 16 },
  { name: "64 MiB", bytes: 64 * MIB, clients: 2 },
];

type Server = AsyncDisposable & {
  readonly accesses: readonly S3Access[];
  readonly folder: string;
  readonly pids: readonly number[];
  /** The admin port, and the URI of a volume. Null for MinIO. */
  readonly others: { readonly admin: string; readonly volume: string } | null;
};
type Plan = {
  /** With `rates`, the store's latency is not measured, and large PUTs warm up only once. */
  readonly scope: "all" | "rates";
  readonly nodeCount: number;
  readonly loadMs: number;
  readonly objectBytesMax: number;
};
type Figures = Record<string, number>;

const FULL_PLAN: Plan = { scope: "all", nodeCount: 3, loadMs: 3_000, objectBytesMax: Infinity };

async function startCairn(program: readonly string[], nodeCount: number): Promise<Server> {
  const cluster = await new DefaultCluster().open(["--nodes", String(nodeCount)], program);
  const { nodes, s3 } = cluster.ready;
  const created = await cluster.run("volume", "create", "speed", "--size", VOLUME_SIZE);
  if (created.status !== 0) throw new Error(created.stderr);
  return {
    accesses: nodes.map((node) => ({ ...s3, url: node.s3 })),
    folder: cluster.bench.folder,
    pids: nodes.map(({ pid }) => pid),
    others: { admin: cluster.admin(0), volume: `nbd://${cluster.listen("a").nbd}/speed` },
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

/**
 * Each node has one drive. In a container, MinIO's nodes need an address for each other that
 * is not in 127.0.0.0/8. Run in a network namespace then, and name its address in MINIO_PEER_HOST.
 */
async function startMinio(nodeCount: number): Promise<Server> {
  const bench = await UpBench.open();
  const key = { accessKey: "campaign", secretKey: "campaign-secret", region: "us-east-1" };
  const isAlone = nodeCount === 1;
  const ports = await findFreePorts(nodeCount);
  const peerHost = isAlone ? undefined : process.env["MINIO_PEER_HOST"];
  const urls = ports.map((port) => `http://127.0.0.1:${port}`);
  const drives = ports.map((port, at) => {
    const path = join(bench.folder, `drive${at}`);
    return isAlone ? path : `http://${peerHost ?? "127.0.0.1"}:${port}${path}`;
  });
  const listenHost = peerHost === undefined ? "127.0.0.1" : "";
  const env = {
    PATH: process.env["PATH"],
    HOME: bench.folder,
    MINIO_ROOT_USER: key.accessKey,
    MINIO_ROOT_PASSWORD: key.secretKey,
    MINIO_UPDATE: "off",
    MINIO_BROWSER: "off",
    ...(isAlone ? {} : { MINIO_CI_CD: "on" }), // allows a cluster's drives on the root disk
  };
  const children = ports.map((port) =>
    Bun.spawn(["minio", "server", "--quiet", "--address", `${listenHost}:${port}`, ...drives], {
      env,
      stdout: "ignore",
      stderr: "ignore",
    }),
  );
  const stop = async (): Promise<void> => {
    for (const child of children) child.kill("SIGKILL");
    await Promise.all(children.map(({ exited }) => exited));
    await bench[Symbol.asyncDispose]();
  };
  for (const url of urls)
    await eventually(
      () => fetch(`${url}/minio/health/cluster`).catch(() => null),
      (answer) => answer?.ok === true,
      60_000,
    );
  const accesses = urls.map((url) => ({ ...key, url }));
  const pids = children.map(({ pid }) => pid);
  return { accesses, folder: bench.folder, pids, others: null, [Symbol.asyncDispose]: stop };
}

function flushCountOf(folder: string): number {
  const { dev } = statSync(folder);
  const device = `/sys/dev/block/${(dev >> 8) & 0xfff}:${(dev & 0xff) | ((dev >> 12) & 0xfff00)}`;
  const fields = readFileSync(`${device}/stat`, "utf8").trim().split(/\s+/);
  return Number(fields[15]);
}

function cpuMsOf(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ");
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

const peakMibOf = (pid: number): number =>
  Number(/^VmHWM:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1_024;

/** Returns how long each call took, and the calls a second. */
async function repeatFor(
  loadMs: number,
  clients: number,
  work: () => Promise<unknown>,
  pauseMs = 0,
) {
  const [startMs, waits] = [performance.now(), [] as number[]];
  const client = async (): Promise<void> => {
    while (performance.now() - startMs < loadMs) {
      const sinceMs = performance.now();
      await work();
      waits.push(performance.now() - sinceMs);
      if (pauseMs > 0) await Bun.sleep(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  return { waits, perSecond: (waits.length * 1_000) / (performance.now() - startMs) };
}

/** A new MinIO cluster asks for some writes to be repeated. Their time counts. */
async function bodyOf(url: string, init: RequestInit, tries = TRIES_MAX): Promise<Uint8Array> {
  const answer = await fetch(url, init);
  if (answer.ok) return answer.bytes();
  const text = await answer.text();
  if (tries === 1 || !text.includes("SlowDownWrite"))
    throw new Error(`${init.method} ${url}: ${answer.status} ${text}`);
  await Bun.sleep(RETRY_MS);
  return bodyOf(url, init, tries - 1);
}

/** Writes in sequence as fast as it can, and flushes every 32 MiB. Returns the MiB a second. */
async function writeVolume(uri: string, loadMs: number): Promise<number> {
  const job = `--name=speed --ioengine=nbd --uri=${uri} --size=${VOLUME_SIZE} --rw=write --bs=128k --iodepth=8 --fsync=256 --time_based --runtime=${loadMs}ms --output-format=json`;
  const text = await tool("fio", ...job.split(" "));
  return JSON.parse(text.slice(text.indexOf("{"))).jobs[0].write.bw_bytes / MIB;
}

async function measure({ accesses, folder, pids, others }: Server, plan: Plan): Promise<Figures> {
  const { scope, loadMs, objectBytesMax } = plan;
  const repeat = repeatFor.bind(null, loadMs);
  const gateways = accesses.map((access) => [access.url, new S3Client(access, 0)] as const);
  let turn = 0;
  const send = (
    method: string,
    path: string,
    more: { body?: Uint8Array; payloadHash?: string } = {},
  ) => {
    const [url, client] = gateways[turn++ % gateways.length]!;
    const { target, headers } = client.sign({ method, path: `speed${path}`, ...more });
    return bodyOf(url + target, { method, headers, body: more.body ?? null });
  };
  const failureOf = (work: Promise<unknown>): Promise<string | null> =>
    work.then(() => null, String);
  await eventually(
    () => failureOf(send("PUT", "")),
    (failure) => failure === null,
  );
  await eventually(
    () => Promise.all(gateways.map(() => failureOf(send("PUT", "/ready")))),
    (failures) => failures.every((failure) => failure === null),
  );
  const kvP99Ms = async (): Promise<number> => {
    const put = () => bodyOf(`${others?.admin}/kv/speed`, { method: "PUT", body: "x" });
    return latencyPercentiles((await repeat(1, put, KV_PAUSE_MS)).waits).p99Ms;
  };
  const cpuMs = (): number => pids.reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  const figures: Figures = {};
  for (const { name, bytes, clients } of LOADS) {
    if (bytes > objectBytesMax) continue;
    const body = randomBytes(bytes);
    const [payloadHash, sum] = [Bun.SHA256.hash(body, "hex"), Bun.hash.xxHash3(body)];
    const [unit, scale] = bytes < MIB ? ["a second", 1] : ["MiB/s", bytes / MIB];
    let [written, read] = [0, 0];
    // A MinIO cluster that has just started may not find what it has acknowledged.
    let firstWarm = 0;
    const put = () => send("PUT", `/${bytes}/${written++}`, { body, payloadHash });
    const get = async (): Promise<void> => {
      const number = firstWarm + (read++ % (written - firstWarm));
      if (Bun.hash.xxHash3(await send("GET", `/${bytes}/${number}`)) !== sum)
        throw new Error("an object came back with other bytes");
    };
    figures[`PUT ${name}, cold, ${unit}`] = (await repeat(clients, put)).perSecond * scale;
    if (others !== null && scope === "all") {
      const [p99Ms] = await Promise.all([kvP99Ms(), repeat(clients, put)]);
      figures[`KV p99 beside PUT ${name}, ms`] = p99Ms;
    } else if (scope === "all" || bytes < MIB) await repeat(clients, put);
    firstWarm = written;
    const [flushesBefore, cpuBefore] = [flushCountOf(folder), cpuMs()];
    const { perSecond, waits } = await repeat(clients, put);
    figures[`PUT ${name}, warm, ${unit}`] = perSecond * scale;
    figures[`PUT ${name}, flushes each`] = (flushCountOf(folder) - flushesBefore) / waits.length;
    figures[`PUT ${name}, CPU ms each`] = (cpuMs() - cpuBefore) / waits.length;
    await repeat(clients, get);
    const cpuBeforeGets = cpuMs();
    const gets = await repeat(clients, get);
    figures[`GET ${name}, warm, ${unit}`] = gets.perSecond * scale;
    figures[`GET ${name}, CPU ms each`] = (cpuMs() - cpuBeforeGets) / gets.waits.length;
    if (others === null || scope === "rates") continue;
    const [p99Ms, , mib] = await Promise.all([
      kvP99Ms(),
      repeat(clients, put),
      writeVolume(others.volume, loadMs),
    ]);
    figures[`KV p99 beside PUT ${name} and volume writes, ms`] = p99Ms;
    figures[`Volume writes beside PUT ${name}, MiB/s`] = mib;
  }
  if (others !== null && scope === "all") figures["KV p99 idle, ms"] = await kvP99Ms();
  figures["peak MiB of a node"] = Math.max(...pids.map(peakMibOf));
  const rounded = Object.entries(figures).map(([name, value]) => [
    name,
    Number(value.toPrecision(3)),
  ]);
  return Object.fromEntries(rounded);
}

/** This build, then each of `others`: `minio`, or the path of another binary. Returns medians. */
export async function runS3Speed(
  rounds: number,
  others: readonly string[],
  print: (row: object) => void,
  changes: Partial<Plan> = {},
): Promise<string[]> {
  const plan = { ...FULL_PLAN, ...changes };
  const subjects = ["this build", ...others];
  const results = subjects.map((): Figures[] => []);
  for (let round = 1; round <= rounds; round++)
    for (const [at, subject] of subjects.entries()) {
      await using server =
        subject === "minio"
          ? await startMinio(plan.nodeCount)
          : await startCairn(at === 0 ? COMPILED : [subject], plan.nodeCount);
      const figures = await measure(server, plan);
      results[at]!.push(figures);
      print({ round, subject, ...figures });
    }
  return Object.keys(results[0]?.[0] ?? {}).map((name) => {
    const cells = results.flatMap((figures, at) =>
      name in figures[0]! ? `${subjects[at]} ${median(figures.map((each) => each[name]!))}` : [],
    );
    return `${name}: ${cells.join(", ")}`;
  });
}
