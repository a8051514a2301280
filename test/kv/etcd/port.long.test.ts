/** The etcd port on real sockets, with its rows in memory: what keeps or ends a client's connection. */
import { expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { gzipSync } from "node:zlib";
import { FLAG, FRAME } from "../../../src/engine/http/http2/frames.ts";
import { type AbortableSleep, handleEtcdHttp } from "../../../src/engine/kv/etcd/json.ts";
import { ETCD_METHODS, type MethodName } from "../../../src/engine/kv/etcd/proto.ts";
import { Http2Socket } from "../../../src/engine/node/http/http2-socket.ts";
import { ACCEPT_ALL, HTTP_LIMITS, listenHttp } from "../../../src/engine/node/http/server.ts";
import { serveGrpc } from "../../../src/engine/node/kv/grpc.ts";
import { eventually } from "../../cluster/eventually.ts";
import {
  credit,
  errorsIn,
  frame,
  framesIn,
  GREETING,
  PING,
  request,
  setting,
} from "../../http/http2-peer.ts";
import { b64, Client, framed, type Json, prefix } from "./client.ts";
import { ADMIN, Node, SHOP, turn } from "./node.ts";

const token = ADMIN.secret as string;
const pause: AbortableSleep = async (_, signal) =>
  void (signal.aborted || (await once(signal, "abort")));

async function open({ limits = HTTP_LIMITS, headers = {} } = {}) {
  const node = new Node();
  const sockets: Http2Socket[] = [];
  const http2 = (socket: Http2Socket): void => {
    sockets.push(socket);
    queueMicrotask(() => serveGrpc(socket, node.api));
  };
  const server = await listenHttp(
    { host: "127.0.0.1", port: 0 },
    (request) => handleEtcdHttp(request, node.api, pause),
    limits,
    { ...ACCEPT_ALL, http2 },
  );
  const client = new Client(`http://127.0.0.1:${server.port}`, { token, headers });
  const close = (): Promise<void> => {
    client[Symbol.dispose]();
    return server.close(0);
  };
  return { node, client, server, sockets, port: server.port, [Symbol.asyncDispose]: close };
}

test("a client may reset any number of streams", async () => {
  await using it = await open();
  const renewOnce = async (): Promise<void> => {
    const stream = it.client.stream("keepAlive");
    await stream.ask({ ID: 1 });
    stream.raw.destroy(new Error("done"));
  };
  for (let round = 0; round < 25; round++)
    await Promise.all(Array.from({ length: 100 }, renewOnce));
  expect([await it.client.get("k"), it.sockets.length]).toEqual([null, 1]);
});

test("a client may send a whole request before it hears from the node", async () => {
  await using it = await open();
  const { raw } = await it.client.watch({ key: b64("w") });
  expect(raw.session?.remoteSettings.initialWindowSize).toBeGreaterThan(1_536 * 1_024);
  const puts = Array.from({ length: 40 }, () => it.client.put("k", "x".repeat(1_000_000)));
  expect((await Promise.all(puts)).filter((answer) => "code" in answer)).toEqual([]);
});

test("a stream may send several times its window", async () => {
  await using it = await open();
  const { raw } = await it.client.watch({ key: b64("w") });
  const stream = it.client.stream("watch");
  const create_request = { key: b64("k".repeat(500_000)) };
  const count = Math.ceil((3 * (raw.session?.remoteSettings.initialWindowSize ?? 0)) / 500_000);
  for (let at = 0; at < count; at++) {
    stream.send({ create_request });
    // A node that withholds its window answers other calls, and never this request.
    for (let round = 0; stream.got.length === at && round < 1_000; round++)
      await it.client.call("health");
    expect(stream.got).toHaveLength(at + 1);
  }
});

test("a node that cannot serve refuses calls as not begun, ends streams and takes no connection", async () => {
  await using it = await open();
  const watch = await it.client.watch({ key: b64("k") });
  it.node.canServe = false;
  const put = it.client.stream("put");
  put.raw.end(framed("put", { key: b64("k") }));
  await put.ended;
  expect([put.raw.rstCode, it.node.bench.rows("kv/key/")]).toEqual([7, []]);
  it.node.api.checkStreams();
  expect((await watch.ended).code).toBe(14);
  using other = new Client(it.client.url, { token });
  expect(await other.call("health")).toEqual({ code: 14, message: "the connection is lost" });
  it.node.canServe = true;
  expect(await it.client.get("k")).toBeNull();
});

test("a client that is silent for an hour keeps its connection, but not for ever", async () => {
  await using it = await open();
  const watch = await it.client.watch({ key: b64("k") });
  it.sockets[0]?.checkDeadlines(performance.now() + 3_600_000);
  await it.client.put("k");
  await watch.until(() => watch.events.length === 1);
  it.sockets[0]?.checkDeadlines(performance.now() + 3 * 3_600_000);
  expect((await watch.ended).code).toBe(14);
});

test("requests may be compressed with gzip, within the usual limit", async () => {
  await using it = await open({ headers: { "grpc-encoding": "gzip" } });
  const packed = (name: MethodName, request: Json): Buffer => {
    const body = gzipSync(framed(name, request).subarray(5));
    const head = Buffer.of(1, 0, 0, 0, 0);
    head.writeUInt32BE(body.length, 1);
    return Buffer.concat([head, body]);
  };
  const send = async (name: MethodName, ...messages: Buffer[]) => {
    const stream = it.client.stream(name);
    stream.raw.end(Buffer.concat(messages));
    return [(await stream.ended).code, stream.got.length];
  };
  expect(await send("put", packed("put", { key: b64("k"), value: b64("v") }))).toEqual([0, 1]);
  expect(await it.client.get("k")).toBe("v");
  const renewals = [packed("keepAlive", { ID: 1 }), framed("keepAlive", { ID: 2 })];
  expect(await send("keepAlive", ...renewals, ...renewals)).toEqual([0, 4]);
  expect(await send("range", packed("range", { key: b64("k".repeat(2_000_000)) }))).toEqual([3, 0]);
  expect(await send("put", Buffer.from("0100000002ffff", "hex"))).toEqual([3, 0]);
});

test("a JSON waiter outlasts the port's deadlines, and leaves the queue when it hangs up", async () => {
  await using it = await open({ limits: { ...HTTP_LIMITS, answerMs: 300, headersMs: 600 } });
  const { node, client } = it;
  const request = (lease: number): Json => ({ name: b64("L"), lease });
  const queued = (count: number) =>
    eventually(
      () => node.bench.rows("kv/key/").length,
      (now) => now === count,
    );
  for (const ID of [1, 2, 3]) await node.call("grant", { ID, TTL: 5 });
  await node.call("lock", request(1));
  const body = JSON.stringify(request(2));
  const leaving = connect(it.port, "127.0.0.1");
  leaving.write(
    `POST /v3/election/campaign HTTP/1.1\r\nhost: a\r\nauthorization: ${token}\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
  );
  await queued(2);
  const waiting = client.json("lock", request(3));
  await queued(3);
  await once(connect(it.port, "127.0.0.1").resume(), "close"); // a later and longer deadline has passed
  expect(node.bench.rows("kv/key/")).toEqual(["L/1", "L/2", "L/3"]);
  leaving.end();
  await queued(2);
  await node.call("unlock", { key: b64("L/1") });
  expect(await waiting).toMatchObject({ key: b64("L/3") });
});

test("an election is observed in gRPC and in JSON", async () => {
  await using it = await open();
  const name = b64("E");
  const { leader } = await it.client.json("campaign", { name, value: b64("a") });
  const stream = it.client.stream("observe");
  stream.raw.end(framed("observe", { name }));
  await stream.until(() => true);
  await it.client.call("proclaim", { leader, value: b64("b") });
  await stream.until(({ kv }) => kv.value === b64("b"));
  const { body } = await fetch(`${it.client.url}/v3/election/observe`, {
    method: "POST",
    body: JSON.stringify({ name }),
    headers: { authorization: token },
  });
  const reader = body!.getReader();
  const line = JSON.parse(Buffer.from((await reader.read()).value!).toString());
  expect(line.result.kv.value).toBe(b64("b"));
  await reader.cancel();
  stream.raw.close(8);
  await eventually(
    () => it.node.store.watches.count,
    (count) => count === 0,
  );
});

test("the metrics count calls, and need a token that may read them", async () => {
  await using it = await open();
  await it.client.put("");
  const metrics = (secret: string | null): Promise<Response> =>
    fetch(`${it.client.url}/metrics`, {
      headers: secret === null ? {} : { authorization: `Bearer ${secret}` },
    });
  for (const secret of [null, SHOP.secret]) expect((await metrics(secret)).status).toBe(403);
  const line =
    'grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1';
  await eventually(
    async () => (await metrics(token)).text(),
    (text) => text.includes(line),
  );
});

const initialWindow = (bytes: number): Buffer => setting("windowBytes", bytes);
const callOf = (id: number, name: MethodName): Buffer =>
  request(id, { ":path": ETCD_METHODS[name].grpcPath, "content-type": "application/grpc", token });

test("a new initial window size moves the window of an open stream by the difference", async () => {
  await using it = await open();
  await it.client.put("k", "x".repeat(400_000));
  const socket = connect(it.port, "127.0.0.1").on("error", () => {});
  let unread = Buffer.alloc(0);
  let dataBytes = 0;
  socket.on("data", (bytes: Buffer) => {
    unread = Buffer.concat([unread, bytes]);
    while (unread.length >= 9 && unread.length >= 9 + unread.readUIntBE(0, 3)) {
      if (unread[3] === FRAME.data) dataBytes += unread.readUIntBE(0, 3);
      unread = unread.subarray(9 + unread.readUIntBE(0, 3));
    }
  });
  const brings = async (totalBytes: number, ...frames: Buffer[]): Promise<void> => {
    socket.write(Buffer.concat(frames));
    await eventually(
      () => dataBytes,
      (bytes) => bytes >= totalBytes,
    );
    await it.client.call("health");
    expect(dataBytes).toBe(totalBytes);
  };
  await brings(
    65_535,
    GREETING,
    initialWindow(65_535),
    credit(0, 1_000_000),
    callOf(1, "range"),
    frame(FRAME.data, 1, 1, framed("range", { key: b64("k") })),
  );
  await brings(165_535, credit(1, 100_000));
  await brings(200_000, initialWindow(100_000));
  await brings(210_000, initialWindow(50_000), credit(1, 20_000), credit(1, 40_000));
  await brings(380_000, initialWindow(220_000));
  socket.destroy();
});

/** A connection that sends frames as it is told, and keeps all that it gets. */
function rawClient(port: number) {
  const socket = connect(port, "127.0.0.1").setNoDelay();
  const got: Buffer[] = [];
  socket.on("data", (bytes: Buffer) => got.push(bytes)).on("error", () => {});
  socket.write(GREETING);
  const frames = () => framesIn(Buffer.concat(got));
  return {
    socket,
    frames,
    send: (...parts: Buffer[]) => socket.write(Buffer.concat(parts)),
    /** The last frame of a stream, as text. */
    end: async (id: number): Promise<string> => {
      const last = () => frames().find((each) => each.id === id && each.flags & 1);
      return String((await eventually(last, Boolean))?.payload);
    },
    [Symbol.dispose]: () => void socket.destroy(),
  };
}

test("a violation is answered with GOAWAY, and closes the connection", async () => {
  await using it = await open();
  using raw = rawClient(it.port);
  raw.send(request(2));
  await once(raw.socket, "close");
  expect(errorsIn(raw.frames())).toEqual(["goAway protocol"]);
});

test("a request may come in frames of one byte, over many turns", async () => {
  await using it = await open();
  using raw = rawClient(it.port);
  const body = framed("put", { key: b64("k"), value: b64("v".repeat(20_000)) });
  raw.send(callOf(1, "put"), ...[...body].map((byte) => frame(FRAME.data, 0, 1, Buffer.of(byte))));
  expect(await raw.end(1)).toEndWith("grpc-status\x010");
  expect(await it.client.get("k")).toBe("v".repeat(20_000));
});

test("unfinished requests keep within the budget for bodies, and give it back at their deadline", async () => {
  await using it = await open({ limits: { ...HTTP_LIMITS, bodyBytesMax: 20_000 } });
  using raw = rawClient(it.port);
  const begun = framed("put", { key: b64("k"), value: b64("v".repeat(17_000)) }).subarray(
    0,
    16_000,
  );
  raw.send(...[1, 3].flatMap((id) => [callOf(id, "put"), frame(FRAME.data, 0, id, begun)]));
  expect(await raw.end(3)).toEndWith("etcdserver:%20too%20many%20requests");
  using long = new Client(it.client.url, { token: "t".repeat(5_000) });
  expect((await long.call("health"))["code"]).toBe(8);
  it.sockets[0]?.checkDeadlines(performance.now() + 2 * HTTP_LIMITS.bodyMs);
  expect(await raw.end(1)).toContain("took%20too%20long");
  expect(await it.client.put("k", "v".repeat(17_000))).not.toHaveProperty("code");
});

test("a closing port lets answers reach their clients, in gRPC and in JSON", async () => {
  await using it = await open();
  for (let at = 0; at < 6; at++) await it.client.put(`k${at}`, "x".repeat(1_000_000));
  const url = `http://127.0.0.1:${it.port}/v3/kv/range`;
  const json = await fetch(url, {
    method: "POST",
    headers: { authorization: token },
    body: JSON.stringify(prefix("k")),
  });
  // This client has a wide window, and returns credit when it reads at last.
  const socket = connect(it.port, "127.0.0.1")
    .on("error", () => {})
    .pause();
  const head = request(1, {
    ":path": "/etcdserverpb.KV/Range",
    "content-type": "application/grpc",
    token,
  });
  const ask = frame(FRAME.data, FLAG.endStream, 1, framed("range", { key: b64("k0") }));
  socket.write(
    Buffer.concat([GREETING, setting("windowBytes", 2 ** 24), credit(0, 2 ** 24), head, ask]),
  );
  const got: Buffer[] = [];
  const input = socket[Symbol.asyncIterator]();
  while (Buffer.concat(got).length < 1_000) got.push((await input.next()).value);
  const closing = it.server.close(60_000);
  expect(((await json.json()) as Json)["kvs"]).toHaveLength(6);
  for await (const bytes of input) {
    got.push(bytes);
    socket.write(credit(0, bytes.length));
    await Bun.sleep(5);
  }
  await closing;
  const frames = framesIn(Buffer.concat(got));
  expect(
    frames.filter(({ type, flags }) => type === FRAME.headers && flags & FLAG.endStream),
  ).toHaveLength(1);
});

test("a client that does not read is not heard until it does, and leaves no output behind", async () => {
  const node = new Node();
  const written: Buffer[] = [];
  const state = { room: 0, isPaused: false, unreadBytes: 0 };
  const wire = {
    write: (bytes: Uint8Array) => {
      written.push(Buffer.from(bytes.subarray(0, state.room)));
      return written.at(-1)!.length;
    },
    pause: () => Object.assign(state, { isPaused: true }),
    resume: () => Object.assign(state, { isPaused: false }),
  };
  const unread = { hold: (_, unreadBytes: number) => Object.assign(state, { unreadBytes }) };
  const socket = new Http2Socket(wire as never, { unread } as never, null);
  const pongs = () => framesIn(Buffer.concat(written)).filter(({ type }) => type === FRAME.ping);
  serveGrpc(socket, node.api);
  socket.take(GREETING);
  await turn();
  socket.take(PING);
  await turn();
  expect([state.isPaused, state.unreadBytes]).toEqual([true, 49]);
  state.room = 10;
  for (let round = 0; round < 10; round++) await turn().then(() => socket.drain());
  expect([state.isPaused, state.unreadBytes, pongs().length]).toEqual([false, 0, 1]);
  socket.take(PING);
  await turn();
  expect(state.unreadBytes).toBe(7);
  socket.over();
  expect(state.unreadBytes).toBe(0);
});
