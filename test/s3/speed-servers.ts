/** Fresh clusters of the S3 products that benchmarks load, and a client that asks all their nodes in turn. */
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { type S3Access, S3Client } from "../../src/engine/client/s3.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { DefaultCluster } from "../compare/default-cluster.ts";
import { InstalledCluster } from "../compare/installed-cluster.ts";
import { COMPILED, UpBench } from "../node/up-bench.ts";
import { randomBytes } from "./cluster.ts";
import { GARAGE_KEY, startGarage } from "./garage.ts";

export const THIS_BUILD = "this build";
const TRIES_MAX = 50;
const RETRY_MS = 100;
/** Garage stores equal blocks of this size only once. */
const DISTINCT_BYTES = 2 ** 20;
/** A larger answer is checked as it arrives. Allocating a buffer for it would cost more than serving it. */
const BUFFERED_BYTES_MAX = 2 ** 20;

export type Server = AsyncDisposable & {
  readonly accesses: readonly S3Access[];
  readonly folder: string;
  readonly pids: readonly number[];
  /** The nodes, if they are Cairn's. */
  readonly cluster: Cluster | null;
  /** The certificate that clients trust, if the server has TLS. */
  readonly ca?: string | undefined;
};

/** A server whose nodes can fail. A node is named by its index. */
export type FailingServer = Server & {
  /** The folder with a node's share of the objects. */
  dataFolderOf(node: number): string;
  kill(node: number): Promise<void>;
  /** Does not wait for the node. */
  launch(node: number): void;
};

/** A subject is `THIS_BUILD`, `minio`, `garage`, or the path of another binary. Garage has no TLS. */
export function startServer(subject: string, nodeCount: number, hasTls = false): Promise<Server> {
  if (subject === "minio") return startMinio(nodeCount, {}, hasTls);
  if (subject === "garage") return startGarageServer(nodeCount);
  const program = subject === THIS_BUILD ? COMPILED : [subject];
  return (hasTls ? startInstalledCairn : startCairn)(program, nodeCount);
}

async function startInstalledCairn(program: readonly string[], nodeCount: number): Promise<Server> {
  const cluster = await InstalledCluster.start(nodeCount, program);
  return {
    accesses: cluster.urls("s3").map((url) => ({ ...cluster.s3Key, url })),
    folder: cluster.bench.folder,
    pids: cluster.pids,
    cluster,
    ca: cluster.ca,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

async function startCairn(program: readonly string[], nodeCount: number): Promise<Server> {
  const cluster = await new DefaultCluster().open(["--nodes", String(nodeCount)], program);
  const { nodes, s3 } = cluster.ready;
  return {
    accesses: nodes.map((node) => ({ ...s3, url: node.s3 })),
    folder: cluster.bench.folder,
    pids: nodes.map(({ pid }) => pid),
    cluster,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

/** Makes the certificate that MinIO's nodes find in their home, with a key of the kind that Cairn's have. */
async function certifyMinio(home: string, hosts: readonly string[]): Promise<string> {
  const folder = join(home, ".minio/certs");
  const names = `subjectAltName=${hosts.map((host) => `IP:${host}`).join()}`;
  await Bun.$`mkdir -p ${folder}/CAs && cd ${folder} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=minio -addext ${names} -keyout private.key -out public.crt && cp public.crt CAs`.quiet();
  return Bun.file(join(folder, "public.crt")).text();
}

/**
 * Each node has one drive. In a container, MinIO's nodes need an address for each other that
 * is not in 127.0.0.0/8. Run in a network namespace then, and name its address in MINIO_PEER_HOST.
 */
export async function startMinio(
  nodeCount: number,
  moreEnv: Record<string, string> = {},
  hasTls = false,
): Promise<FailingServer> {
  const bench = await UpBench.open();
  const key = { accessKey: "campaign", secretKey: "campaign-secret", region: "us-east-1" };
  const isAlone = nodeCount === 1;
  const ports = await findFreePorts(nodeCount);
  const peerHost = isAlone ? undefined : process.env["MINIO_PEER_HOST"];
  const hosts = ["127.0.0.1", peerHost ?? "127.0.0.1"];
  const ca = hasTls ? await certifyMinio(bench.folder, hosts) : undefined;
  const scheme = hasTls ? "https" : "http";
  const urls = ports.map((port) => `${scheme}://127.0.0.1:${port}`);
  const dataFolderOf = (node: number): string => join(bench.folder, `drive${node}`);
  const drives = ports.map((port, at) => {
    const path = dataFolderOf(at);
    return isAlone ? path : `${scheme}://${hosts[1]}:${port}${path}`;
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
    ...moreEnv,
  };
  const spawnAt = (port: number) =>
    Bun.spawn(["minio", "server", "--quiet", "--address", `${listenHost}:${port}`, ...drives], {
      env,
      stdout: "ignore",
      stderr: "ignore",
    });
  const children = ports.map(spawnAt);
  const kill = async (node: number): Promise<void> => {
    children[node]!.kill("SIGKILL");
    await children[node]!.exited;
  };
  const stop = async (): Promise<void> => {
    await Promise.all(children.keys().map(kill));
    await bench[Symbol.asyncDispose]();
  };
  for (const url of urls)
    await eventually(
      () => fetch(`${url}/minio/health/cluster`, { tls: { ca } }).catch(() => null),
      (answer) => answer?.ok === true,
      60_000,
    );
  const accesses = urls.map((url) => ({ ...key, url }));
  const pids = children.map(({ pid }) => pid);
  return {
    accesses,
    folder: bench.folder,
    pids,
    cluster: null,
    ca,
    dataFolderOf,
    kill,
    launch: (node) => void children.splice(node, 1, spawnAt(ports[node]!)),
    [Symbol.asyncDispose]: stop,
  };
}

async function startGarageServer(nodeCount: number): Promise<Server> {
  await using closers = new AsyncDisposableStack();
  const { folder } = closers.use(await UpBench.open());
  const { endpoints, pids } = closers.use(await startGarage(folder, nodeCount));
  const accesses = endpoints.map((url) => ({ ...GARAGE_KEY, url }));
  return Object.assign(closers.move(), { accesses, folder, pids, cluster: null });
}

/** A new MinIO cluster asks for some writes to be repeated. Their time counts. */
async function answerOf(url: string, init: RequestInit, tries = TRIES_MAX): Promise<Response> {
  const answer = await fetch(url, init);
  if (answer.ok) return answer;
  const text = await answer.text();
  if (tries === 1 || !text.includes("SlowDownWrite"))
    throw new Error(`${init.method} ${url}: ${answer.status} ${text}`);
  await Bun.sleep(RETRY_MS);
  return answerOf(url, init, tries - 1);
}

export const bodyOf = async (url: string, init: RequestInit): Promise<Uint8Array> =>
  (await answerOf(url, init)).bytes();

/** A bucket of a server. No two of its objects share a block, so that no product can store less than it is sent. */
export class SpeedBucket {
  private gateways: readonly (readonly [string, S3Client])[];
  private readonly sums = new Map<string, number>();
  /** The bodies that no PUT is sending, by their size. */
  private readonly spare = new Map<number, Uint8Array[]>();
  private readonly trust: BunFetchRequestInit;
  private turn = 0;

  private constructor({ accesses, ca }: Server) {
    this.trust = ca === undefined ? {} : { tls: { ca } };
    this.gateways = accesses.map((access) => [access.url, new S3Client(access, 0)] as const);
  }

  /** Returns once every node takes writes. */
  static async create(server: Server): Promise<SpeedBucket> {
    const bucket = new SpeedBucket(server);
    const failureOf = (path: string): Promise<string | null> =>
      bodyOf(...bucket.signed("PUT", path)).then(() => null, String);
    await eventually(
      () => failureOf(""),
      (failure) => failure === null,
    );
    await eventually(
      () => Promise.all(server.accesses.map(() => failureOf("/ready"))),
      (failures) => failures.every((failure) => failure === null),
    );
    return bucket;
  }

  /** Leaves the last node out of all further requests. */
  avoidLastNode(): void {
    this.gateways = this.gateways.slice(0, -1);
  }

  async put(bytes: number, number: number): Promise<void> {
    const spare = this.spare.getOrInsert(bytes, []);
    const body = spare.pop() ?? randomBytes(bytes);
    for (let at = 0; at < bytes; at += DISTINCT_BYTES)
      crypto.getRandomValues(body.subarray(at, at + 16));
    const path = `/${bytes}/${number}`;
    this.sums.set(path, crc32(body));
    await bodyOf(...this.signed("PUT", path, { body, payloadHash: Bun.SHA256.hash(body, "hex") }));
    spare.push(body);
  }

  async get(bytes: number, number: number): Promise<void> {
    const path = `/${bytes}/${number}`;
    const answer = await answerOf(...this.signed("GET", path));
    let sum = 0;
    for await (const piece of bytes > BUFFERED_BYTES_MAX ? answer.body! : [await answer.bytes()])
      sum = crc32(piece, sum);
    if (sum !== this.sums.get(path)) throw new Error("an object came back with other bytes");
  }

  private signed(
    method: string,
    path: string,
    more: { body?: Uint8Array; payloadHash?: string } = {},
  ): [string, RequestInit] {
    const [url, client] = this.gateways[this.turn++ % this.gateways.length]!;
    const { target, headers } = client.sign({ method, path: `speed${path}`, ...more });
    return [url + target, { method, headers, body: more.body ?? null, ...this.trust }];
  }
}
