/**
 * The experiment `compare`: the main loads of each service against Cairn and another product, in
 * alternating rounds. It takes its rounds from the experiments of the services.
 */
import { runBesideEtcd } from "../kv/etcd/speed-run.ts";
import { runS3Speed } from "../s3/speed-run.ts";
import { runVolumeSpeed } from "../volume/speed-run.ts";
import { tool } from "../volume/volume-cluster.ts";
import type { Comparison } from "./report.ts";

type Row = Record<string, unknown>;
/** The rounds of Cairn and of the other product. */
type Rounds = { readonly ours: Row[]; readonly theirs: Row[] };
type Work = readonly [title: string, field: string, unit: Comparison["unit"]];

const ETCD_SECONDS = "2";
const S3_LOAD_MS = 2_000;
const LOG: Work[] = [
  ["Log entries, from submitted to published", "entriesPerSecond", "/s"],
  ["Log, from one add to its signed checkpoint", "submitToSignedMs", " ms"],
];
const ETCD: Work[] = [
  ["etcd API, puts from 1 client", "put1", "/s"],
  ["etcd API, puts from 64 clients", "put64", "/s"],
  ["etcd API, reads from 64 clients", "read64", "/s"],
];
const VOLUME: Work[] = [
  ["Volume, 4 KiB random reads", "4 KiB reads at depth 32", "/s"],
  ["Volume, 4 KiB random writes", "4 KiB writes at depth 32, after a fill", "/s"],
  ["Volume, sequential reads", "MiB/s of 128 KiB reads", " MiB/s"],
  ["Volume, sequential flushed writes", "MiB/s of overwrites, flushed every 32 MiB", " MiB/s"],
];
const S3: Work[] = [
  ["S3, GET of 4 KiB", "GET 4 KiB, warm, a second", "/s"],
  ["S3, PUT of 4 KiB", "PUT 4 KiB, warm, a second", "/s"],
  ["S3, GET of 1 MiB", "GET 1 MiB, warm, MiB/s", " MiB/s"],
  ["S3, PUT of 1 MiB", "PUT 1 MiB, warm, MiB/s", " MiB/s"],
  ["S3, GET of 64 MiB", "GET 64 MiB, warm, MiB/s", " MiB/s"],
  ["S3, PUT of 64 MiB", "PUT 64 MiB, warm, MiB/s", " MiB/s"],
];
const alone = ([title, ...rest]: Work): Work => [`One node: ${title}`, ...rest];
const ETCD_ALONE = ETCD.map(alone);
const S3_ALONE = S3.filter(([title]) => !title.includes("64 MiB")).map(alone);

async function collect(
  isOurs: (row: Row) => boolean,
  run: (take: (row: object) => void) => Promise<unknown>,
): Promise<Rounds> {
  const rows: Row[] = [];
  await run((row) => {
    process.stdout.write(`${JSON.stringify(row)}\n`);
    rows.push(row as Row);
  });
  return { ours: rows.filter(isOurs), theirs: rows.filter((row) => !isOurs(row)) };
}

function compared(works: readonly Work[], product: string, rounds: Rounds): Comparison[] {
  const figureOf = (row: Row, field: string, unit: Comparison["unit"]): number => {
    const value = row[field] as number | { perSecond: number; p50Ms: number };
    if (typeof value === "number") return value;
    return unit === " ms" ? value.p50Ms : value.perSecond;
  };
  return works.map(([work, field, unit]) => ({
    work,
    unit,
    product,
    ours: rounds.ours.map((row) => figureOf(row, field, unit)),
    theirs: rounds.theirs.map((row) => figureOf(row, field, unit)),
  }));
}

const versionOf = async (program: string, pattern: RegExp): Promise<string> =>
  pattern.exec(await tool(program, "--version"))?.[0] ?? "";

const versionIn = ({ theirs }: Rounds): string =>
  /\d+\.\d+\.\d+/.exec(String(theirs[0]?.["peer"]))?.[0] ?? "";

export type Peers = {
  /** The program that loads etcd and Cairn. */
  readonly etcd: string;
  /** Runs the log's benchmark beside Tessera. */
  mergeRounds(options: readonly string[], take: (row: object) => void): Promise<unknown>;
};

async function compareLog(rounds: number, peers: Peers): Promise<Comparison[]> {
  const found = await collect(
    ({ who }) => who !== "peer",
    (take) => peers.mergeRounds(["--rounds", String(rounds)], take),
  );
  return compared(LOG, `Tessera ${versionIn(found)}`, found);
}

async function compareEtcd(rounds: number, peers: Peers, nodes: number): Promise<Comparison[]> {
  const works = nodes === 1 ? ETCD_ALONE : ETCD;
  const loads = works.map(([, field]) => field);
  const found = await collect(
    ({ name }) => name === "cairn",
    (take) => runBesideEtcd(peers.etcd, { rounds, seconds: ETCD_SECONDS, loads, nodes }, take),
  );
  return compared(works, `etcd ${versionIn(found)}`, found);
}

async function compareVolume(rounds: number, product: string): Promise<Comparison[]> {
  const found = await collect(
    ({ subject }) => subject !== "peer",
    (take) => runVolumeSpeed(rounds, ["applied", "peer"], take),
  );
  return compared(VOLUME, product, found);
}

async function compareS3(
  rounds: number,
  product: string,
  nodeCount: number,
): Promise<Comparison[]> {
  const [works, objectBytesMax] = nodeCount === 1 ? [S3_ALONE, 2 ** 20] : [S3, Infinity];
  const plan = { scope: "rates", nodeCount, loadMs: S3_LOAD_MS, objectBytesMax } as const;
  const found = await collect(
    ({ subject }) => subject !== "minio",
    (take) => runS3Speed(rounds, ["minio"], take, plan),
  );
  return compared(works, product, found);
}

export async function runCompare(rounds: number, peers: Peers): Promise<Comparison[]> {
  const minio = `MinIO ${await versionOf("minio", /\d{4}-\d\d-\d\d/)}`;
  const qemu = `qemu ${await versionOf("qemu-storage-daemon", /\d+\.\d+/)} quorum`;
  return [
    ...(await compareLog(rounds, peers)),
    ...(await compareEtcd(rounds, peers, 3)),
    ...(await compareVolume(rounds, qemu)),
    ...(await compareS3(rounds, minio, 3)),
    ...(await compareEtcd(rounds, peers, 1)),
    ...(await compareS3(rounds, minio, 1)),
  ];
}
