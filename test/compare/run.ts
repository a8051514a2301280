/**
 * The experiment `compare`: the main loads of each service against Cairn and another product, in
 * alternating rounds. It takes its rounds from the experiments of the services.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { runBesideEtcd } from "../kv/etcd/speed-run.ts";
import { runS3Speed, THIS_BUILD_CODED } from "../s3/speed-run.ts";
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
const s3Work = (label: string, load: string): Work => {
  const title = `${label}, ${load.replace(" ", " of ")}`;
  return load.endsWith("KiB")
    ? [title, `${load}, warm, a second`, "/s"]
    : [title, `${load}, warm, MiB/s`, " MiB/s"];
};
/** Loads in which one of our subjects is compared with another product. The label begins each row. */
type S3Match = { ours: string; theirs: string; label: string; loads: readonly string[] };
const SHORT_LOADS = ["GET 4 KiB", "PUT 4 KiB", "GET 1 MiB", "PUT 1 MiB"];
const LARGE_LOADS = ["GET 1 MiB", "PUT 1 MiB", "GET 16 MiB", "PUT 16 MiB"];
const S3: S3Match[] = [
  {
    ours: THIS_BUILD,
    theirs: "minio",
    label: "S3",
    loads: [...new Set([...SHORT_LOADS, ...LARGE_LOADS])],
  },
  { ours: THIS_BUILD_CODED, theirs: "minio", label: "S3 with 2+1", loads: LARGE_LOADS },
  { ours: THIS_BUILD, theirs: "garage", label: "S3", loads: ["PUT 4 KiB", ...LARGE_LOADS] },
];
const S3_ALONE: S3Match[] = [
  { ours: THIS_BUILD, theirs: "minio", label: "One node: S3", loads: SHORT_LOADS },
];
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

/** `products` has the name and version of each subject. A subject's one turn in a round serves for all its matches. */
async function compareS3(
  rounds: number,
  products: Readonly<Record<string, string>>,
  nodeCount: number,
): Promise<Comparison[]> {
  const matches = nodeCount === 1 ? S3_ALONE : S3;
  const isWanted = (subject: string, load: string): boolean =>
    matches.some(
      ({ ours, theirs, loads }) => [ours, theirs].includes(subject) && loads.includes(load),
    );
  const others = new Set(matches.flatMap(({ ours, theirs }) => [ours, theirs]));
  others.delete(THIS_BUILD);
  const plan = { scope: "rates", nodeCount, loadMs: S3_LOAD_MS, isWanted } as const;
  const found = await collect(
    ({ subject }) => String(subject).startsWith(THIS_BUILD),
    (take) => runS3Speed(rounds, [...others], take, plan),
  );
  return matches.flatMap(({ ours, theirs, label, loads }) =>
    compared(
      loads.map((load) => s3Work(label, load)),
      products[theirs]!,
      {
        ours: found.ours.filter(({ subject }) => subject === ours),
        theirs: found.theirs.filter(({ subject }) => subject === theirs),
      },
    ),
  );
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
