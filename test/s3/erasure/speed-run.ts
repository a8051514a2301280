/**
 * The experiment `erasure-speed`: this build and MinIO with the same code, in alternating rounds.
 * Three nodes have 2+1, and six have 4+2. It needs Linux and du.
 */
import { rmSync } from "node:fs";
import { median } from "../../../src/cmd/bench/statistics.ts";
import { must } from "../../cluster/members.ts";
import { DefaultCluster } from "../../compare/default-cluster.ts";
import { COMPILED } from "../../node/up-bench.ts";
import { cpuMsOf, repeatFor } from "../speed-run.ts";
import { type FailingServer, SpeedBucket, startMinio, THIS_BUILD } from "../speed-servers.ts";
import { MIB } from "./live.ts";

const LOAD_MS = 3_000;
const LOADS = [
  { name: "1 MiB", bytes: MIB, clients: 16 },
  { name: "16 MiB", bytes: 16 * MIB, clients: 8 },
];
const POLL_MS = 250;
const REBUILD_MS_MAX = 600_000;
/** A rebuilt folder may lack some files that are no part of an object. */
const REBUILT_SHARE = 0.99;

type Figures = Record<string, number>;

async function startCairn(program: readonly string[], nodeCount: number): Promise<FailingServer> {
  const cluster = await new DefaultCluster().open(["--nodes", String(nodeCount)], program);
  await cluster.stopUp();
  cluster.runsMerge = true;
  await cluster.startAll();
  const { nodes, s3 } = cluster.ready;
  return {
    accesses: nodes.map((node) => ({ ...s3, url: node.s3 })),
    folder: cluster.bench.folder,
    pids: cluster.ids.map((id) => cluster.process(id).pid),
    cluster,
    dataFolderOf: (node) => cluster.path(node, "chunks"),
    kill: (node) => cluster.kill(node),
    launch: (node) => cluster.launch(node),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

function start(subject: string, nodeCount: number): Promise<FailingServer> {
  if (subject !== "minio")
    return startCairn(subject === THIS_BUILD ? COMPILED : [subject], nodeCount);
  return startMinio(nodeCount, { MINIO_STORAGE_CLASS_STANDARD: `EC:${nodeCount / 3}` });
}

/** The space that some folders take, in whole blocks. */
async function bytesIn(...folders: string[]): Promise<number> {
  const lines = await Bun.$`du -scB1 ${folders}`.nothrow().quiet().text();
  return Number.parseInt(lines.trimEnd().split("\n").at(-1)!, 10);
}

/** Empties the folder of a node that is down, and starts it. MinIO looks for new drives only every 10 s. */
async function timeRebuild(server: FailingServer, node: number): Promise<Figures> {
  const folder = server.dataFolderOf(node);
  const bytes = await bytesIn(folder);
  rmSync(folder, { recursive: true });
  server.launch(node);
  const startMs = performance.now();
  let begunMs = startMs;
  for (let share = 0; share < REBUILT_SHARE; share = (await bytesIn(folder)) / bytes) {
    if (performance.now() - startMs > REBUILD_MS_MAX) throw new Error(`${share} was rebuilt`);
    if (share < 1 - REBUILT_SHARE) begunMs = performance.now();
    await Bun.sleep(POLL_MS);
  }
  const rateSince = (sinceMs: number): number =>
    bytes / MIB / ((performance.now() - sinceMs) / 1_000);
  return {
    "rebuilt MiB": bytes / MIB,
    "rebuild from the node's start, MiB/s": rateSince(startMs),
    "rebuild from its first files, MiB/s": rateSince(begunMs),
  };
}

async function measure(subject: string, nodeCount: number): Promise<Figures> {
  await using server = await start(subject, nodeCount);
  const bucket = await SpeedBucket.create(server);
  if (server.cluster !== null)
    await must(server.cluster, "s3", "bucket", "class", "speed", "reduced");
  const folders = server.pids.map((_, node) => server.dataFolderOf(node));
  const figures: Figures = {};
  let { pids } = server;
  const cpuMs = (): number => pids.reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  const time = async (name: string, load: (typeof LOADS)[0], work: () => Promise<void>) => {
    await repeatFor(LOAD_MS, load.clients, work);
    const cpuBefore = cpuMs();
    const { perSecond, waits } = await repeatFor(LOAD_MS, load.clients, work);
    figures[`${name}, MiB/s`] = (perSecond * load.bytes) / MIB;
    figures[`${name}, CPU ms each`] = (cpuMs() - cpuBefore) / waits.length;
  };
  const gets = new Map<(typeof LOADS)[0], () => Promise<void>>();
  for (const load of LOADS) {
    let [written, read] = [0, 0];
    const put = () => bucket.put(load.bytes, written++);
    // A MinIO cluster that has just started may not find what it has acknowledged.
    await repeatFor(LOAD_MS, load.clients, put);
    const [firstWarm, bytesBefore] = [written, await bytesIn(...folders)];
    await time(`PUT ${load.name}`, load, put);
    const count = written - firstWarm;
    const diskBytes = (await bytesIn(...folders)) - bytesBefore;
    figures[`disk for each byte of ${load.name}`] = diskBytes / (count * load.bytes);
    gets.set(load, () => bucket.get(load.bytes, firstWarm + (read++ % count)));
    await time(`GET ${load.name}`, load, gets.get(load)!);
  }
  await server.kill(nodeCount - 1);
  pids = pids.slice(0, -1);
  bucket.avoidLastNode();
  for (const [load, get] of gets) await time(`GET ${load.name} with a node down`, load, get);
  return { ...figures, ...(await timeRebuild(server, nodeCount - 1)) };
}

/** `others` are the paths of further binaries. Returns a line for each figure, with its median and its rounds. */
export async function runErasureSpeed(
  rounds: number,
  nodeCount: number,
  others: readonly string[],
): Promise<string[]> {
  const results = new Map([THIS_BUILD, ...others, "minio"].map((name) => [name, [] as Figures[]]));
  for (let round = 1; round <= rounds; round++)
    for (const [subject, figures] of results) figures.push(await measure(subject, nodeCount));
  const short = (value: number): number => Number(value.toPrecision(3));
  return Object.keys(results.get(THIS_BUILD)![0]!).map((name) => {
    const cells = [...results].map(([subject, figures]) => {
      const values = figures.map((each) => each[name]!);
      return `${subject} ${short(median(values))} (${values.map(short).join(" ")})`;
    });
    return `${name}: ${cells.join(", ")}`;
  });
}
