/** Crowds that ask for large answers and read nothing. Another client must get the same answers meanwhile. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync } from "node:fs";
import type { Socket } from "node:net";
import { FLAG, FRAME, SETTING } from "../../../src/engine/http/http2/frames.ts";
import { ETCD_METHODS, type MethodName } from "../../../src/engine/kv/etcd/proto.ts";
import { PIECE_KIND } from "../../../src/engine/log/merge/copy/pieces.ts";
import { openStream, readPayload } from "../../../src/engine/node/link/link.ts";
import { identityOf, linkAddressOf } from "../../../src/engine/node/link/member-links.ts";
import { answers, requests, type WireRequest } from "../../../src/engine/wire/messages.ts";
import { eventually } from "../../cluster/eventually.ts";
import { isCampaignTier } from "../../cluster/rounds.ts";
import { frame, GREETING, request } from "../../http/http2-peer.ts";
import { b64, framed, type Json, prefix } from "../../kv/etcd/client.ts";
import { joined, type Request } from "../../requests/http-client.ts";
import { CMD, MIB, requestHeader, u16, u32 } from "../../volume/raw-nbd.ts";
import {
  CrowdedNode,
  data,
  get,
  inBatches,
  KEY_COUNT,
  type Port,
  post,
  TOKEN,
  VALUE_COUNT,
  WITHIN_MS,
} from "./crowded-node.ts";

const CROWD = 500;
/** Without a limit on its unsent bytes, a socket queues up to 4 MiB. */
const SEND_QUEUE_BYTES_MAX = MIB;

async function stalled(node: CrowdedNode, port: Port, bytes: Buffer): Promise<Socket> {
  const socket = (await node.open(port)).pause();
  socket.write(bytes);
  return socket;
}

type Stalled = { destroy(): void };
type Crowd = {
  readonly count?: number;
  /** Opens a connection, asks for more than the kernel buffers, and reads nothing. */
  stall(node: CrowdedNode, at: number): Promise<Stalled>;
  /** Does what a well-behaved client does, and checks its answer. */
  beside(node: CrowdedNode): Promise<void>;
};

/** A crowd of HTTP/1.1, whose clients send `times` requests ahead. */
function http(port: Port, ask: Request, beside: Crowd["beside"] | number, times = 1): Crowd {
  const bytesOf = (
    host: string,
    { method, path, headers, body = Buffer.alloc(0) }: Request,
  ): Buffer => {
    const fields = Object.entries({
      host,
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
  const getsAsMuch = async (node: CrowdedNode) =>
    expect((await node.served(port, ask)).length).toBeGreaterThanOrEqual(Number(beside));
  return {
    stall: (node) =>
      stalled(
        node,
        port,
        joined(...Array(times).fill(bytesOf(node.urlOf(port).host, node.sign(port, ask)))),
      ),
    beside: typeof beside === "number" ? getsAsMuch : beside,
  };
}

/** Raises the windows of each stream and of the connection to about 1 GiB. */
const WIDE_WINDOWS = joined(
  frame(FRAME.settings, 0, 0, joined(u16(SETTING.windowBytes), u32(2 ** 30))),
  frame(FRAME.windowUpdate, 0, 0, u32(2 ** 30)),
);

function grpc(name: MethodName, ask: Json, beside: Crowd["beside"]): Crowd {
  const head = request(1, {
    ":path": ETCD_METHODS[name].grpcPath,
    "content-type": "application/grpc",
    token: TOKEN,
  });
  const call = joined(head, frame(FRAME.data, FLAG.endStream, 1, framed(name, ask)));
  // Half of the clients hold the node up by their windows, and the others by their sockets.
  const greetingOf = (at: number) => (at % 2 === 0 ? GREETING : joined(GREETING, WIDE_WINDOWS));
  return { stall: (node, at) => stalled(node, "etcd", joined(greetingOf(at), call)), beside };
}

const lists = (keys: Json, count: number) => async (node: CrowdedNode) => {
  using client = node.etcdClient();
  const answer = await eventually(
    () => client.call("range", keys),
    ({ code }) => code === undefined,
    WITHIN_MS,
  );
  expect(answer["kvs"].length).toBe(count);
};

async function watches(node: CrowdedNode): Promise<void> {
  using client = node.etcdClient();
  const watch = await client.watch({ key: b64("watched") });
  await client.put("watched", "new");
  await eventually(() => watch.got.some(({ events }) => events?.length === 1), Boolean, WITHIN_MS);
}

const nbd = (port: "nbd" | "admin"): Crowd => ({
  count: 250, // the port admits 256
  async stall(node, at) {
    const { socket } = await node.attach(port, at % 2 === 0);
    const read = (n: number) =>
      requestHeader({ type: CMD.read, offset: n * MIB, length: MIB }, BigInt(n));
    socket.pause().write(joined(...Array.from({ length: 16 }, (_, n) => read(n))));
    return socket;
  },
  async beside(node) {
    using disk = (await node.attach(port)).client;
    expect((await disk.read(0, data.length)).equals(data)).toBe(true);
  },
});

/** A crowd that sends these bytes in place of a handshake, and then waits. */
const unfinished = (port: Port, bytes: Buffer, beside: Crowd["beside"]): Crowd => ({
  async stall(node) {
    const socket = (await node.dial(port)).pause();
    socket.write(bytes);
    return socket;
  },
  beside,
});

/** The merge reaches the signer's register through the peer port. */
async function signs(node: CrowdedNode): Promise<void> {
  const body = joined(Buffer.of(0, 36), crypto.randomUUID());
  await node.served("log", { method: "POST", path: "/log/add-many?wait=signed", body });
}

/** Links with the key of the only member. Each reads one answer, and then asks for 64 more. */
const members: Crowd = {
  count: 10, // the port keeps 16 of one member, and the node needs some itself
  async stall(node) {
    const config = await node.config();
    const { log, epoch } = config.merge;
    const what = PIECE_KIND.entries;
    const read: WireRequest = { kind: "copy.read", log, epoch, what, level: 0, from: 0, to: 256 };
    const first = Promise.withResolvers<Uint8Array>();
    const channel = openStream(linkAddressOf(identityOf(config), config.self), {
      frame: first.resolve,
      drained() {},
      closed: first.reject,
    });
    channel.send(requests.encodePieces(read, 0));
    expect(readPayload(await first.promise, answers).body.kind).toBe("copy.piece");
    channel.setReading(false);
    for (let id = 1; id <= 64; id++) channel.send(requests.encodePieces(read, id));
    return { destroy: () => channel.fail(null) };
  },
  beside: signs,
};

const BIG = prefix("big");
const ONE = { key: b64("big0") };
const HISTORY = { create_request: { ...BIG, start_revision: 1 } };
const ALL_BYTES = VALUE_COUNT * 1_000_000;
/** The header of a TLS record of 16 KiB, and most of that record. */
const PART_OF_HELLO = joined(Buffer.of(22, 3, 1, 64, 0, 1, 0, 63, 252), Buffer.alloc(16_000));
const CROWDS = {
  "gRPC watches": grpc("watch", HISTORY, watches),
  "S3 listings": http("s3", get("/crowd?list-type=2"), 1_000_000, 4),
  "NBD reads": nbd("nbd"),
  "NBD reads on the admin port": nbd("admin"),
  "values of the HTTP API": http("admin", get("/kv/big0"), 1_000_000, 8),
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
  "values that it asks for far ahead": http("admin", get("/kv/big0"), 1_000_000, 8_000),
  "TLS handshakes": unfinished("etcd", PART_OF_HELLO, lists(ONE, 1)),
  "handshakes on the peer port": unfinished("peer", Buffer.of(0), signs),
  "refusals on the peer port": unfinished("peer", data.subarray(0, MIB), signs),
  "answers on the peer port": members,
} satisfies Record<string, Crowd>;
type CrowdName = keyof typeof CROWDS;
const EVERY_PORT: CrowdName[] = [
  "gRPC ranges of large values",
  "S3 listings",
  "NBD reads",
  "lists of the HTTP API",
  "entry bundles of the log",
];

/** The most bytes that the kernel holds for one client of the node. */
function longestSendQueue(node: CrowdedNode): number {
  const names = ["admin", "log", "s3", "etcd", "console", "nbd"] as const;
  const ports = names.map((name) => Number(node.urlOf(name).port));
  const rows = readFileSync("/proc/net/tcp", "utf8").matchAll(/: \w+:(\w+) \S+ 01 (\w+):/g);
  const queues = [...rows].filter(([, port]) => ports.includes(Number(`0x${port}`)));
  return Math.max(0, ...queues.map(([, , bytes]) => Number(`0x${bytes}`)));
}

/** Runs the crowds together, and returns the node's largest anonymous memory. */
async function peakMibUnder(node: CrowdedNode, ...crowds: Crowd[]): Promise<number> {
  const { live } = node;
  const status = `/proc/${await live.pidOf(0)}/status`;
  const sockets: Stalled[] = [];
  let peakMib = 0;
  const watch = setInterval(() => {
    const kib = live.isRunning(0) ? /RssAnon:\s*(\d+)/.exec(readFileSync(status, "utf8"))?.[1] : 0;
    peakMib = Math.max(peakMib, Math.round(Number(kib ?? 0) / 1_024));
  }, 20);
  try {
    for (const { count = CROWD, stall } of crowds)
      await inBatches(count, 25, async (at) => sockets.push(await stall(node, at)));
    for (let round = 0; round < (isCampaignTier ? 2 : 1); round++)
      for (const { beside } of crowds) {
        await Bun.sleep(1_000); // gives the node time to take on too much
        expect(longestSendQueue(node)).toBeLessThan(SEND_QUEUE_BYTES_MAX);
        await beside(node);
      }
  } finally {
    clearInterval(watch);
    for (const socket of sockets) socket.destroy();
  }
  expect(live.isRunning(0)).toBe(true);
  return peakMib;
}

/** Declares a test for each crowd, all on one node. The ci tier runs only the `quick` ones. */
export function testCrowds(tls: "auto" | "off", quick: CrowdName[]): void {
  const node = new CrowdedNode();
  setDefaultTimeout(600_000);
  beforeAll(() => node.start(tls));
  afterAll(() => node[Symbol.asyncDispose]());
  test.each(isCampaignTier ? (Object.keys(CROWDS) as CrowdName[]) : quick)(
    "a node serves beside a crowd that reads none of its %s",
    async (name) => {
      const peakMib = await peakMibUnder(node, CROWDS[name]);
      console.log(`note: ${name}: at most ${peakMib} MiB of anonymous memory`);
    },
  );
  if (!isCampaignTier) return;
  test("a node serves beside a crowd on every port at once", async () => {
    const peakMib = await peakMibUnder(node, ...EVERY_PORT.map((name) => CROWDS[name]));
    console.log(`note: every port: at most ${peakMib} MiB of anonymous memory`);
  });
}
