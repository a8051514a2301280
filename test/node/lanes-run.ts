/**
 * The experiment `lanes`: the CPU time of S3, KV and volume requests, and the main threads' share of it,
 * for this build and other binaries. All their clusters keep running and take turns in short rounds, so
 * that the machine's drift affects them alike. Linux only; needs fio.
 */
import { readdirSync, readFileSync } from "node:fs";
import { S3Client } from "../../src/engine/client/s3.ts";
import { Cluster } from "../cluster/cluster.ts";
import { times } from "../cluster/times.ts";
import { numbered } from "../limits/turns.ts";
import { randomBytes } from "../s3/cluster.ts";
import { COMPILED, type Ready, type ReadyNode } from "./up-bench.ts";

const MIB = 2 ** 20;
const OBJECT_SIZES = [
  { name: "4 KiB", bytes: 4_096, count: 1_000, clients: 16 },
  { name: "32 KiB", bytes: 32_768, count: 500, clients: 16 },
  { name: "1 MiB", bytes: MIB, count: 64, clients: 16 },
  { name: "64 MiB", bytes: 64 * MIB, count: 2, clients: 2 },
];
/** A GET costs far less than a PUT. */
const GETS_PER_PUT = 8;
const LISTED_COUNT = 3_000;
const KV_KEY_COUNT = 2_048;
const WARMING_ROUNDS = 4;

/** Each round is `count` operations. `prepare` writes what they read. */
type Load = {
  readonly name: string;
  readonly count: number;
  readonly prepare?: Load["run"];
  run(subject: Subject): Promise<unknown>;
};

/** The CPU time of each thread of a process, in ms, by the thread's name. The main one is `main`. */
export function threadMsOf(pid: number): Record<string, number> {
  const found: Record<string, number> = {};
  for (const thread of readdirSync(`/proc/${pid}/task`))
    try {
      const read = (file: string) => readFileSync(`/proc/${pid}/task/${thread}/${file}`, "utf8");
      const name = thread === `${pid}` ? "main" : read("comm").trim();
      found[name] = (found[name] ?? 0) + Number(read("schedstat").split(" ")[0]) / 1e6;
    } catch {
      // The thread has ended.
    }
  return found;
}

/** It includes threads that have ended. */
function processMsOf(pid: number): number {
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]!.split(" ");
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

const pssMibOf = (pid: number): number =>
  Number(/^Pss:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, "utf8"))?.[1]) / 1_024;

/** A running cluster, and its clients. */
class Subject {
  readonly nodes: readonly ReadyNode[];
  private readonly clients: S3Client[];

  constructor({ nodes, s3 }: Ready) {
    this.nodes = nodes;
    this.clients = nodes.map((node) => new S3Client({ ...s3, url: node.s3 }, 0));
  }

  sum(of: (pid: number) => number): number {
    return this.nodes.reduce((all, { pid }) => all + of(pid), 0);
  }

  s3(turn: number, method: string, path: string, more = {}): Promise<Uint8Array> {
    const { target, headers } = this.clients[turn % 3]!.sign({
      method,
      path: `lanes${path}`,
      ...more,
    });
    return send(this.nodes[turn % 3]!.s3 + target, { method, headers, ...more });
  }

  kv(turn: number, rest: string, init: RequestInit = {}): Promise<Uint8Array> {
    return send(`${this.nodes[turn % 3]!.admin}/kv/${rest}`, init);
  }
}

async function send(url: string, init: RequestInit): Promise<Uint8Array> {
  const answer = await fetch(url, init);
  const body = await answer.bytes();
  // A node that is starved of CPU may lose its lease.
  if (answer.status === 503) return send(url, init);
  if (!answer.ok) throw new Error(`${url}: ${answer.status}`);
  return body;
}

const requests = (
  name: string,
  { count, clients }: { readonly count: number; readonly clients: number },
  request: (subject: Subject, turn: number) => Promise<unknown>,
): Load => ({
  name,
  count,
  run: (subject) => times(count, (turn) => request(subject, turn), clients),
});

async function mustHave(bytesMin: number, body: Promise<Uint8Array>): Promise<void> {
  const { length } = await body;
  if (length < bytesMin) throw new Error(`got ${length} of ${bytesMin} bytes`);
}

function objectLoads({ name, bytes, count, clients }: (typeof OBJECT_SIZES)[number]): Load[] {
  const body = randomBytes(bytes);
  const payloadHash = bytes > MIB ? "UNSIGNED-PAYLOAD" : Bun.SHA256.hash(body, "hex");
  const put = requests(`PUT ${name}`, { count, clients }, (subject, turn) =>
    subject.s3(turn, "PUT", `/${bytes}/${turn}`, { body, payloadHash }),
  );
  const get = requests(`GET ${name}`, { count: GETS_PER_PUT * count, clients }, (subject, turn) =>
    mustHave(bytes, subject.s3(turn, "GET", `/${bytes}/${turn % count}`)),
  );
  return [put, { ...get, prepare: put.run }];
}

function listLoads(): Load[] {
  const prepare: Load["run"] = (subject) =>
    times(LISTED_COUNT, (turn) => subject.s3(turn, "PUT", `/listed/${numbered(turn)}`));
  const list = (name: string, keys: number, more = {}): Load => {
    const query = { "list-type": "2", prefix: "listed/", "max-keys": `${keys}`, ...more };
    const load = requests(name, { count: 200, clients: 1 }, (subject) =>
      mustHave(150 * keys, subject.s3(0, "GET", "", { query })),
    );
    return { ...load, prepare };
  };
  const token = Buffer.from(`listed/${numbered(999)}`).toString("base64url");
  return [
    list("LIST of 300", 300),
    list("LIST of 1,000, the first page", 1_000),
    list("LIST of 1,000, a later page", 1_000, { "continuation-token": token }),
  ];
}

function kvLoads(): Load[] {
  const body = "v".repeat(256);
  const keyOf = (turn: number): string => `lanes/${numbered(turn % KV_KEY_COUNT)}`;
  const put = requests("KV put", { count: 2 * KV_KEY_COUNT, clients: 64 }, (subject, turn) =>
    subject.kv(turn, keyOf(turn), { method: "PUT", body }),
  );
  const get = requests("KV get", { count: 10_000, clients: 64 }, (subject, turn) =>
    subject.kv(turn, keyOf(turn)),
  );
  const page = requests("KV page of 1,024", { count: 150, clients: 1 }, (subject) =>
    mustHave(1_024 * body.length, subject.kv(0, "?prefix=lanes/&limit=1024")),
  );
  return [put, { ...get, prepare: put.run }, { ...page, prepare: put.run }];
}

const volumeLoad = (name: string, count: number, job: string): Load => ({
  name,
  count,
  async run({ nodes }) {
    const fixed = `fio --name=lanes --ioengine=nbd --size=256M --end_fsync=1 --uri=${nodes[0]!.nbd}/vol0`;
    const status = await Bun.spawn(`${fixed} ${job}`.split(" "), { stdout: "ignore" }).exited;
    if (status !== 0) throw new Error(`fio ended with status ${status}`);
  },
});

const allLoads = (): Load[] => [
  ...OBJECT_SIZES.flatMap(objectLoads),
  ...listLoads(),
  ...kvLoads(),
  volumeLoad("sequential writes, MiB", 128, "--rw=write --bs=1M --iodepth=4 --io_size=128M"),
  volumeLoad(
    "sequential writes of 128 KiB, MiB",
    128,
    "--rw=write --bs=128k --iodepth=8 --fsync=256 --io_size=128M",
  ),
  volumeLoad("random 4 KiB writes", 10_240, "--rw=randwrite --bs=4k --iodepth=32 --io_size=40M"),
];

type Cost = { readonly allMs: number; readonly mainMs: number };

async function costOf(subject: Subject, load: Load): Promise<Cost> {
  const mainMsOf = (pid: number): number => threadMsOf(pid)["main"] ?? 0;
  const before = { allMs: subject.sum(processMsOf), mainMs: subject.sum(mainMsOf) };
  await load.run(subject);
  return {
    allMs: (subject.sum(processMsOf) - before.allMs) / load.count,
    mainMs: (subject.sum(mainMsOf) - before.mainMs) / load.count,
  };
}

/** Means over the rounds. A ratio is this build's to the other's, with the range of single rounds. */
function lineOf(name: string, [own = [], ...others]: readonly Cost[][]): string {
  const mean = (costs: readonly Cost[], field: keyof Cost = "allMs"): number =>
    costs.reduce((sum, cost) => sum + cost[field], 0) / costs.length;
  const share = Math.round((100 * mean(own, "mainMs")) / mean(own));
  const compared = others.map((other) => {
    const ratios = own.map(({ allMs }, round) => allMs / other[round]!.allMs);
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
    const ratio = (mean(own) / mean(other)).toFixed(2);
    return `; against ${mean(other).toPrecision(3)} ms: ${ratio} (${range})`;
  });
  return `${name}: ${mean(own).toPrecision(3)} ms, ${share}% on the main threads${compared.join("")}`;
}

/** This build, then each of `others`. `LOADS` in the environment is a pattern that selects by name. */
export async function runLanes(rounds: number, others: readonly string[]): Promise<string[]> {
  await using clusters = new AsyncDisposableStack();
  const subjects: Subject[] = [];
  const idle: string[] = [];
  for (const program of [COMPILED, ...others.map((path) => [path])]) {
    const subject = new Subject(clusters.use(await new Cluster().open([], program)).ready);
    idle.push(subject.sum(pssMibOf).toPrecision(3));
    await subject.s3(0, "PUT", "");
    subjects.push(subject);
  }
  const lines = [`idle, MiB PSS of the three nodes: ${idle.join(", ")}`];
  const only = new RegExp(process.env["LOADS"] ?? "");
  const done = new Set<Load["run"]>();
  for (const load of allLoads().filter(({ name }) => only.test(name))) {
    if (load.prepare !== undefined && !done.has(load.prepare))
      for (const subject of subjects) await load.prepare(subject);
    done.add(load.prepare ?? load.run);
    const costs = subjects.map((): Cost[] => []);
    for (let round = -WARMING_ROUNDS; round < rounds; round++)
      for (const [at, subject] of subjects.entries()) {
        const cost = await costOf(subject, load);
        if (round >= 0) costs[at]!.push(cost);
      }
    lines.push(lineOf(load.name, costs));
  }
  return lines;
}
