/**
 * A node in a cgroup of 512 MiB, with default settings, under crowds that ask for large answers and read
 * nothing. Another client must get the same answers meanwhile. It needs root.
 */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { FLAG, FRAME } from "../../../src/engine/http/http2/frames.ts";
import { ETCD_METHODS, type MethodName } from "../../../src/engine/kv/etcd/proto.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { MemoryGroup } from "../../cluster/memory-group.ts";
import { isCampaignTier } from "../../cluster/rounds.ts";
import { frame, GREETING, request } from "../../http/http2-peer.ts";
import { b64, Client, framed, type Json, prefix } from "../../kv/etcd/client.ts";
import { HttpClient, joined, type Request } from "../../requests/http-client.ts";
import { Rng } from "../../requests/rng.ts";
import { signed } from "../../requests/s3-signing.ts";
import { CMD, MIB, RawNbd, requestHeader } from "../../volume/raw-nbd.ts";

setDefaultTimeout(300_000);
const CROWD = 500;
const WITHIN_MS = 120_000;
const live = new Cluster();
const group = new MemoryGroup(512 * MIB);
const data = new Rng(1).bytes(16 * MIB);
const [VALUE_COUNT, KEY_COUNT, OBJECT_COUNT] = [24, 40_960, 1_000];

type Port = "admin" | "log" | "s3" | "etcd" | "console";
const urlOf = (port: Port): URL => new URL(live.node(0)[port]);
const sign = (port: Port, ask: Request): Request =>
  port === "s3" ? signed({ ...live.s3Key, url: urlOf(port) }, ask, "unsigned payload") : ask;
const get = (path: string): Request => ({ method: "GET", path });
const post = (path: string, json: Json): Request => ({
  method: "POST",
  path,
  body: Buffer.from(JSON.stringify(json)),
});

/** Sends a request as often as it is told to slow down, and returns the body of its answer. */
async function served(port: Port, ask: Request): Promise<Buffer> {
  using client = new HttpClient(urlOf(port).href, null);
  const isFinal = ({ status }: { status: number }) => status !== 503;
  const { status, body } = await eventually(() => client.ask(sign(port, ask)), isFinal, WITHIN_MS);
  expect(status < 300 ? "served" : `${status} ${body}`).toBe("served");
  return body;
}

async function inBatches(count: number, width: number, one: (at: number) => Promise<unknown>) {
  for (let first = 0; first < count; first += width)
    await Promise.all(
      Array.from({ length: Math.min(width, count - first) }, (_, at) => one(first + at)),
    );
}

beforeAll(async () => {
  await live.open(["--nodes", "1"]);
  await live.stopUp();
  const config = live.path(0, "config.toml");
  const withConsole = `[listen]\nconsole = "${urlOf("console").host}"`;
  writeFileSync(config, readFileSync(config, "utf8").replace("[listen]", withConsole));
  live.runsMerge = true;
  live.launch(0, group.around(live.bench.program));
  await live.serves(0);
  await served("etcd", post("/v3/kv/put", { key: b64("first") }));
  const value = data.subarray(0, 1_000_000);
  await inBatches(VALUE_COUNT, 4, (at) =>
    served("admin", { method: "PUT", path: `/kv/big${at}`, body: value }),
  );
  const put = (key: string) => ({ request_put: { key: b64(key), value: b64("v".repeat(100)) } });
  await inBatches(KEY_COUNT / 128, 8, (at) =>
    served(
      "etcd",
      post("/v3/kv/txn", {
        success: Array.from({ length: 128 }, (_, n) => put(`small${at}/${n}`)),
      }),
    ),
  );
  await served("s3", { method: "PUT", path: "/crowd" });
  await served("s3", { method: "PUT", path: "/crowd/object", body: data });
  await inBatches(OBJECT_COUNT, 50, (at) =>
    served("s3", { method: "PUT", path: `/crowd/${at}${"k".repeat(1_000)}` }),
  );
  await inBatches(4, 1, (part) => {
    const entryAt = (at: number) => joined(Buffer.of(255, 255), data.subarray(at, at + 65_535));
    const body = joined(...Array.from({ length: 64 }, (_, at) => entryAt(64 * part + at)));
    return served("log", { method: "POST", path: "/log/add-many?wait=signed", body });
  });
  expect((await live.run("volume", "create", "disk", "--size", "16M")).status).toBe(0);
  using disk = (await attach()).client;
  await disk.write(0, data);
  await disk.flush();
});
afterAll(async () => {
  await live[Symbol.asyncDispose]();
  group.remove();
});

async function open({ hostname, port }: URL): Promise<Socket> {
  const socket = connect(Number(port), hostname).on("error", () => {});
  await once(socket, "connect");
  return socket;
}

async function attach(isStructured = true): Promise<{ client: RawNbd; socket: Socket }> {
  const socket = await open(new URL(`nbd://${live.listen(live.node(0).id).nbd}`));
  const client = new RawNbd({
    write: (bytes) => void socket.write(bytes),
    setReading: () => {},
    destroy: () => void socket.destroy(),
  });
  socket.on("data", (bytes: Buffer) => client.receive(bytes)).on("close", () => client.end());
  return { client: await client.attach("disk", isStructured), socket };
}

async function stalled(port: Port, bytes: Buffer): Promise<Socket> {
  const socket = (await open(urlOf(port))).pause();
  socket.write(bytes);
  return socket;
}

type Crowd = {
  readonly count?: number;
  /** Opens a connection, asks for more than the kernel buffers, and reads nothing. */
  stall(at: number): Promise<Socket>;
  /** Does what a well-behaved client does, and checks its answer. */
  beside(): Promise<void>;
};

/** A crowd of HTTP/1.1, whose clients send `times` requests ahead. */
function http(port: Port, ask: Request, beside: Crowd["beside"] | number, times = 1): Crowd {
  const bytesOf = ({ method, path, headers, body = Buffer.alloc(0) }: Request): Buffer => {
    const fields = Object.entries({
      host: urlOf(port).host,
      "content-length": body.length,
      ...headers,
    });
    return joined(
      `${method} ${path} HTTP/1.1\r\n`,
      ...fields.map((field) => `${field.join(": ")}\r\n`),
      "\r\n",
      body,
    );
  };
  const getsAsMuch = async () =>
    expect((await served(port, ask)).length).toBeGreaterThanOrEqual(Number(beside));
  return {
    stall: () => stalled(port, joined(...Array(times).fill(bytesOf(sign(port, ask))))),
    beside: typeof beside === "number" ? getsAsMuch : beside,
  };
}

function grpc(name: MethodName, ask: Json, beside: Crowd["beside"]): Crowd {
  const head = request(1, {
    ":path": ETCD_METHODS[name].grpcPath,
    "content-type": "application/grpc",
  });
  const bytes = joined(GREETING, head, frame(FRAME.data, FLAG.endStream, 1, framed(name, ask)));
  return { stall: () => stalled("etcd", bytes), beside };
}

const lists = (keys: Json, count: number) => async () => {
  using client = new Client(urlOf("etcd").origin);
  const answer = await eventually(
    () => client.call("range", keys),
    ({ code }) => code === undefined,
    WITHIN_MS,
  );
  expect(answer["kvs"].length).toBe(count);
};

async function watches(): Promise<void> {
  using client = new Client(urlOf("etcd").origin);
  const watch = await client.watch({ key: b64("watched") });
  await client.put("watched", "new");
  await eventually(() => watch.got.some(({ events }) => events?.length === 1), Boolean, WITHIN_MS);
}

const nbd: Crowd = {
  count: 250, // the port admits 256
  async stall(at) {
    const { socket } = await attach(at % 2 === 0);
    const read = (n: number) =>
      requestHeader({ type: CMD.read, offset: n * MIB, length: MIB }, BigInt(n));
    socket.pause().write(joined(...Array.from({ length: 16 }, (_, n) => read(n))));
    return socket;
  },
  async beside() {
    using disk = (await attach()).client;
    expect((await disk.read(0, data.length)).equals(data)).toBe(true);
  },
};

const BIG = prefix("big");
const ONE = { key: b64("big0") };
const HISTORY = { create_request: { ...BIG, start_revision: 1 } };
const ALL_BYTES = VALUE_COUNT * 1_000_000;
/** The ci tier runs only these, one for each kind of connection. */
const QUICK: Record<string, Crowd> = {
  "gRPC watches": grpc("watch", HISTORY, watches),
  "S3 listings": http("s3", get("/crowd?list-type=2"), 1_000_000, 4),
  "NBD reads": nbd,
  "values of the HTTP API": http("admin", get("/kv/big0"), 1_000_000, 8),
};
const CROWDS: Record<string, Crowd> = {
  ...QUICK,
  "gRPC ranges of large values": grpc("range", BIG, lists(BIG, VALUE_COUNT)),
  "gRPC ranges of many keys": grpc("range", prefix("small"), lists(prefix("small"), KEY_COUNT)),
  "gRPC ranges of one value": grpc("range", ONE, lists(ONE, 1)),
  "gRPC transactions": grpc("txn", { success: [{ request_range: ONE }] }, lists(ONE, 1)),
  "JSON ranges": http("etcd", post("/v3/kv/range", BIG), ALL_BYTES),
  "JSON watches": http("etcd", post("/v3/watch", HISTORY), watches),
  "JSON ranges on the admin port": http("admin", post("/v3/kv/range", BIG), ALL_BYTES),
  "lists of the HTTP API": http("admin", get("/kv/?prefix=big"), 4_000_000),
  "watches of the HTTP API": http("admin", get("/kv/?prefix=big&watch=1"), lists(ONE, 1)),
  // A node serves only four of these at once, so the other client asks for something else.
  "rows of a backup": http("admin", get("/backup/rows"), lists(BIG, VALUE_COUNT)),
  metrics: http("admin", get("/metrics"), 1_000, 100),
  "pages of the console": http("console", get("/"), 100, 100),
  "S3 downloads": http("s3", get("/crowd/object"), data.length),
  "entry bundles of the log": http("log", get("/log/tile/entries/000"), 256 * 65_535),
};

/** Runs the crowds together, and returns the node's largest anonymous memory. */
async function peakMibUnder(...crowds: Crowd[]): Promise<number> {
  const status = `/proc/${await live.pidOf(0)}/status`;
  const sockets: Socket[] = [];
  let peakMib = 0;
  const watch = setInterval(() => {
    const kib = live.isRunning(0) ? /RssAnon:\s*(\d+)/.exec(readFileSync(status, "utf8"))?.[1] : 0;
    peakMib = Math.max(peakMib, Math.round(Number(kib ?? 0) / 1_024));
  }, 20);
  try {
    for (const { count = CROWD, stall } of crowds)
      await inBatches(count, 25, async (at) => sockets.push(await stall(at)));
    for (let round = 0; round < (isCampaignTier ? 2 : 1); round++)
      for (const { beside } of crowds) {
        await Bun.sleep(1_000); // gives the node time to take on too much
        await beside();
      }
  } finally {
    clearInterval(watch);
    for (const socket of sockets) socket.destroy();
  }
  expect(live.isRunning(0)).toBe(true);
  return peakMib;
}

test.each(Object.entries(isCampaignTier ? CROWDS : QUICK))(
  "a node serves beside a crowd that reads none of its %s",
  async (name, crowd) => {
    console.log(`note: ${name}: at most ${await peakMibUnder(crowd)} MiB of anonymous memory`);
  },
);
