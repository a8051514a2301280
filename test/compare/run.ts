/**
 * The experiment `compare`: the main loads of each service against Cairn and another product, in
 * alternating rounds. It takes its rounds from the experiments of the services.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { runBesideEtcd } from "../kv/etcd/speed-run.ts";
import { runS3Speed } from "../s3/speed-run.ts";
import { THIS_BUILD } from "../s3/speed-servers.ts";
import { runVolumeSpeed } from "../volume/speed-run.ts";
import { tool } from "../volume/volume-cluster.ts";
import { type DiskUse, measureDiskUse } from "./disk-use.ts";
import type { Comparison, Report } from "./report.ts";

type Row = Record<string, unknown>;
/** The rounds of Cairn and of the other product. */
type Rounds = { readonly ours: Row[]; readonly theirs: Row[] };
type Work = readonly [title: string, field: string, unit: Comparison["unit"]];

const ETCD_SECONDS = "2";
const S3_LOAD_MS = 1_500;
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
  ["Volume, 4 KiB writes, each flushed", "4 KiB writes, each flushed", "/s"],
  ["Volume, sequential reads", "MiB/s of 128 KiB reads", " MiB/s"],
  ["Volume, sequential flushed writes", "MiB/s of overwrites, flushed every 32 MiB", " MiB/s"],
];
/** A load of the S3 benchmark, such as `GET 1 MiB`, as a row. */
const s3Work = (load: string): Work => {
  const title = `S3, ${load.replace(" ", " of ")}`;
  return load.endsWith("KiB")
    ? [title, `${load}, warm, a second`, "/s"]
    : [title, `${load}, warm, MiB/s`, " MiB/s"];
};
/** The loads that each other product is compared in. */
type S3Loads = Readonly<Record<string, readonly string[]>>;
const SHORT_LOADS = ["GET 4 KiB", "PUT 4 KiB", "GET 1 MiB", "PUT 1 MiB"];
const S3: S3Loads = {
  minio: [...SHORT_LOADS, "GET 64 MiB", "PUT 64 MiB"],
  garage: ["PUT 4 KiB", "GET 1 MiB", "PUT 1 MiB", "GET 16 MiB", "PUT 16 MiB"],
};
const S3_ALONE: S3Loads = { minio: SHORT_LOADS };
const alone = ([title, ...rest]: Work): Work => [`One node: ${title}`, ...rest];
const ETCD_ALONE = ETCD.map(alone);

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

/** conda-forge's build knows only its commit, so its version comes from the record of its package. */
async function garageVersion(): Promise<string> {
  const records = join(Bun.which("garage") ?? "", "../../conda-meta");
  const names = existsSync(records) ? readdirSync(records).join(" ") : "";
  const version = /\bgarage-(\d+\.\d+\.\d+)/.exec(names)?.[1];
  return version ?? (await versionOf("garage", /\d+\.\d+\.\d+/));
}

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
    (take) => runVolumeSpeed(rounds, ["applied", "peer"], take, "main"),
  );
  return compared(VOLUME, product, found);
}

/** `products` has the name and version of each subject. Cairn's one turn in a round serves for all of them. */
async function compareS3(
  rounds: number,
  products: Readonly<Record<string, string>>,
  nodeCount: number,
): Promise<Comparison[]> {
  const loads = nodeCount === 1 ? S3_ALONE : S3;
  const isWanted = (subject: string, load: string): boolean =>
    (loads[subject] ?? Object.values(loads).flat()).includes(load);
  const plan = { scope: "rates", nodeCount, loadMs: S3_LOAD_MS, isWanted } as const;
  const { ours, theirs } = await collect(
    ({ subject }) => subject === THIS_BUILD,
    (take) => runS3Speed(rounds, Object.keys(loads), take, plan),
  );
  return Object.entries(loads).flatMap(([other, names]) => {
    const works = names.map(s3Work).map((work) => (nodeCount === 1 ? alone(work) : work));
    const rows = theirs.filter(({ subject }) => subject === other);
    return compared(works, products[other]!, { ours, theirs: rows });
  });
}

export async function runCompare(rounds: number, peers: Peers): Promise<Report> {
  const products = {
    [THIS_BUILD]: "Cairn",
    minio: `MinIO ${await versionOf("minio", /\d{4}-\d\d-\d\d/)}`,
    garage: `Garage ${await garageVersion()}`,
  };
  const qemu = `qemu ${await versionOf("qemu-storage-daemon", /\d+\.\d+/)} quorum`;
  const disks: Record<string, DiskUse> = {};
  for (const [subject, product] of Object.entries(products))
    disks[product] = await measureDiskUse(subject, 3);
  const rows = [
    ...(await compareLog(rounds, peers)),
    ...(await compareEtcd(rounds, peers, 3)),
    ...(await compareVolume(rounds, qemu)),
    ...(await compareS3(rounds, products, 3)),
    ...(await compareEtcd(rounds, peers, 1)),
    ...(await compareS3(rounds, products, 1)),
  ];
  return { rows, disks };
}
