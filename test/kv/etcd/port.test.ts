/** The etcd port on real sockets, with its rows in memory: what keeps or ends a client's connection. */
import { expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { gzipSync } from "node:zlib";
import { answerJson, type Pause } from "../../../src/engine/kv/etcd/json.ts";
import type { MethodName } from "../../../src/engine/kv/etcd/proto.ts";
import type { Http2Socket } from "../../../src/engine/node/http/http2-socket.ts";
import { HTTP_LIMITS, listenHttp, OPEN_ENTRANCE } from "../../../src/engine/node/http/server.ts";
import { serveGrpc } from "../../../src/engine/node/kv/grpc.ts";
import { eventually } from "../../cluster/eventually.ts";
import { b64, Client, framed, type Json } from "./client.ts";
import { ADMIN, Node, SHOP } from "./node.ts";

const token = ADMIN.secret as string;
const pause: Pause = async (_, signal) => void (signal.aborted || (await once(signal, "abort")));

async function open({ limits = HTTP_LIMITS, headers = {} } = {}) {
  const node = new Node();
  const sockets: Http2Socket[] = [];
  const http2 = (socket: Http2Socket): void => {
    sockets.push(socket);
    queueMicrotask(() => serveGrpc(socket, node.api));
  };
  const server = await listenHttp(
    { host: "127.0.0.1", port: 0 },
    (request) => answerJson(request, node.api, pause),
    limits,
    { ...OPEN_ENTRANCE, http2 },
  );
  const client = new Client(`http://127.0.0.1:${server.port}`, { token, headers });
  const close = (): Promise<void> => {
    client[Symbol.dispose]();
    return server.close(0);
  };
  return { node, client, sockets, port: server.port, [Symbol.asyncDispose]: close };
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
