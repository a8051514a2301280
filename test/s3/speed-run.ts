/**
 * The experiment `s3-speed`: PUTs and GETs against this build, another binary, MinIO and Garage, in
 * alternating rounds. Flushes are those of the whole disk under TMPDIR, so nothing else should use it.
 * It needs Linux and fio.
 */
import { readFileSync, statSync } from "node:fs";
import { latencyPercentiles, median } from "../../src/cmd/bench/statistics.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { must } from "../cluster/members.ts";
import { tool } from "../volume/volume-cluster.ts";
import { bodyOf, SpeedBucket, startServer, THIS_BUILD } from "./speed-servers.ts";

/** This build with a bucket of the class `reduced`, which three nodes code as 2+1. */
export const THIS_BUILD_CODED = "this build with 2+1";
const MIB = 2 ** 20;
const VOLUME_SIZE = "512M";
const KV_PAUSE_MS = 5;
/** One wave of large requests outlasts a short load, and would time only how they begin and end together. */
const CALLS_EACH_MIN = 3;
const LOADS = [
  { name: "4 KiB", bytes: 4_096, clients: 16 },
  { name: "1 MiB", bytes: MIB, clients: 16 },
  { name: "16 MiB", bytes: 16 * MIB, clients: 8 },
  { name: "64 MiB", bytes: 64 * MIB, clients: 2 },
];

type Plan = {
  /** With `rates`, the servers have TLS, the store's latency is not measured, and large PUTs warm up only once. */
  readonly scope: "all" | "rates";
  readonly nodeCount: number;
  readonly loadMs: number;
  /** Whether to put a load, such as `GET 1 MiB`, on a subject. GETs need the PUTs of their size. */
  isWanted(subject: string, load: string): boolean;
};
type Figures = Record<string, number>;

const FULL_PLAN: Plan = { scope: "all", nodeCount: 3, loadMs: 3_000, isWanted: () => true };

/** Creates a volume, and returns its URI and the admin port. */
async function otherServicesOf(cluster: Cluster) {
  const created = await cluster.run("volume", "create", "speed", "--size", VOLUME_SIZE);
  if (created.status !== 0) throw new Error(created.stderr);
  return { admin: cluster.admin(0), volume: `nbd://${cluster.listen("a").nbd}/speed` };
}

function flushCountOf(folder: string): number {
  const { dev } = statSync(folder);
  const device = `/sys/dev/block/${(dev >> 8) & 0xfff}:${(dev & 0xff) | ((dev >> 12) & 0xfff00)}`;
  const fields = readFileSync(`${device}/stat`, "utf8").trim().split(/\s+/);
  return Number(fields[15]);
}

export function cpuMsOf(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ");
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

export const peakMibOf = (pid: number): number =>
  Number(/^VmHWM:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]) / 1_024;

/** Returns how long each call took, and the calls a second. */
export async function repeatFor(
  loadMs: number,
  clients: number,
  work: () => Promise<unknown>,
  pauseMs = 0,
) {
  const [startMs, waits] = [performance.now(), [] as number[]];
  const client = async (): Promise<void> => {
    for (let calls = 0; calls < CALLS_EACH_MIN || performance.now() - startMs < loadMs; calls++) {
      const sinceMs = performance.now();
      await work();
      waits.push(performance.now() - sinceMs);
      if (pauseMs > 0) await Bun.sleep(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  return { waits, perSecond: (waits.length * 1_000) / (performance.now() - startMs) };
}

/** Writes in sequence as fast as it can, and flushes every 32 MiB. Returns the MiB a second. */
async function writeVolume(uri: string, loadMs: number): Promise<number> {
  const job = `--name=speed --ioengine=nbd --uri=${uri} --size=${VOLUME_SIZE} --rw=write --bs=128k --iodepth=8 --fsync=256 --time_based --runtime=${loadMs}ms --output-format=json`;
  const text = await tool("fio", ...job.split(" "));
  return JSON.parse(text.slice(text.indexOf("{"))).jobs[0].write.bw_bytes / MIB;
}

async function measure(subject: string, plan: Plan): Promise<Figures> {
  const { scope, loadMs } = plan;
  const product = subject === THIS_BUILD_CODED ? THIS_BUILD : subject;
  await using server = await startServer(product, plan.nodeCount, scope === "rates");
  const { folder, pids, cluster } = server;
  const others = cluster !== null && scope === "all" ? await otherServicesOf(cluster) : null;
  const bucket = await SpeedBucket.create(server);
  if (subject === THIS_BUILD_CODED)
    await must(cluster!, "s3", "bucket", "class", "speed", "reduced");
  const repeat = repeatFor.bind(null, loadMs);
  const kvP99Ms = async (): Promise<number> => {
    const put = () => bodyOf(`${others?.admin}/kv/speed`, { method: "PUT", body: "x" });
    return latencyPercentiles((await repeat(1, put, KV_PAUSE_MS)).waits).p99Ms;
  };
  const cpuMs = (): number => pids.reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  const figures: Figures = {};
  for (const { name, bytes, clients } of LOADS) {
    if (!plan.isWanted(subject, `PUT ${name}`)) continue;
    const [unit, scale] = bytes < MIB ? ["a second", 1] : ["MiB/s", bytes / MIB];
    let [written, read] = [0, 0];
    // A MinIO cluster that has just started may not find what it has acknowledged.
    let firstWarm = 0;
    const put = () => bucket.put(bytes, written++);
    const get = () => bucket.get(bytes, firstWarm + (read++ % (written - firstWarm)));
    figures[`PUT ${name}, cold, ${unit}`] = (await repeat(clients, put)).perSecond * scale;
    if (others !== null) {
      const [p99Ms] = await Promise.all([kvP99Ms(), repeat(clients, put)]);
      figures[`KV p99 beside PUT ${name}, ms`] = p99Ms;
    } else if (scope === "all" || bytes < MIB) await repeat(clients, put);
    firstWarm = written;
    const [flushesBefore, cpuBefore] = [flushCountOf(folder), cpuMs()];
    const { perSecond, waits } = await repeat(clients, put);
    figures[`PUT ${name}, warm, ${unit}`] = perSecond * scale;
    figures[`PUT ${name}, flushes each`] = (flushCountOf(folder) - flushesBefore) / waits.length;
    figures[`PUT ${name}, CPU ms each`] = (cpuMs() - cpuBefore) / waits.length;
    if (!plan.isWanted(subject, `GET ${name}`)) continue;
    await repeat(clients, get);
    const cpuBeforeGets = cpuMs();
    const gets = await repeat(clients, get);
    figures[`GET ${name}, warm, ${unit}`] = gets.perSecond * scale;
    figures[`GET ${name}, CPU ms each`] = (cpuMs() - cpuBeforeGets) / gets.waits.length;
    if (others === null) continue;
    const [p99Ms, , mib] = await Promise.all([
      kvP99Ms(),
      repeat(clients, put),
      writeVolume(others.volume, loadMs),
    ]);
    figures[`KV p99 beside PUT ${name} and volume writes, ms`] = p99Ms;
    figures[`Volume writes beside PUT ${name}, MiB/s`] = mib;
  }
  if (others !== null) figures["KV p99 idle, ms"] = await kvP99Ms();
  figures["peak MiB of a node"] = Math.max(...pids.map(peakMibOf));
  const rounded = Object.entries(figures).map(([name, value]) => [
    name,
    Number(value.toPrecision(3)),
  ]);
  return Object.fromEntries(rounded);
}

/** This build, then each of `others`: `THIS_BUILD_CODED`, `minio`, `garage`, or the path of another binary. Returns medians. */
export async function runS3Speed(
  rounds: number,
  others: readonly string[],
  print: (row: object) => void,
  changes: Partial<Plan> = {},
): Promise<string[]> {
  const plan = { ...FULL_PLAN, ...changes };
  const subjects = [THIS_BUILD, ...others];
  const results = subjects.map((): Figures[] => []);
  for (let round = 1; round <= rounds; round++)
    for (const [at, subject] of subjects.entries()) {
      const figures = await measure(subject, plan);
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
