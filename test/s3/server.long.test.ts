/** The S3 port with short deadlines: what it cuts off, and what it must not. */

import { expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { Backlog, newSharedBacklog } from "../../src/engine/node/s3/backlog.ts";
import type { ClientResponse } from "../../src/engine/node/s3/connection.ts";
import { S3_LIMITS, type S3Limits } from "../../src/engine/node/s3/connection.ts";
import type { ClientRequest } from "../../src/engine/node/s3/exchange.ts";
import { S3Error } from "../../src/engine/s3/protocol/errors.ts";
import { eventually } from "../cluster/eventually.ts";
import { listenS3, readBody, roomyBacklog } from "./port.ts";

const PIECE_BYTES = 256 * 1_024;

async function serve(
  limits: Partial<S3Limits>,
  answer: (request: ClientRequest) => Promise<ClientResponse>,
  backlog = roomyBacklog(),
) {
  const handler = { answer, failed: () => {} };
  const server = await listenS3(
    { host: "127.0.0.1", port: 0 },
    handler,
    {
      ...S3_LIMITS,
      ...limits,
    },
    undefined,
    backlog,
  );
  return {
    open: (text: string): Socket => {
      const socket = connect(server.port, "127.0.0.1").on("error", () => {});
      socket.write(text);
      return socket;
    },
    [Symbol.asyncDispose]: () => server.close(0),
  };
}

function untilClosed(socket: Socket): Promise<string> {
  let text = "";
  socket.on("data", (piece) => {
    text += piece.toString("latin1");
  });
  return new Promise((resolve) => socket.on("close", () => resolve(text)));
}

const upload = async (request: ClientRequest): Promise<ClientResponse> => {
  try {
    await readBody(request);
    return { status: 200, headers: {} };
  } catch (error) {
    return { status: 400, headers: {}, body: error instanceof S3Error ? error.code : "other" };
  }
};

/** A download of `count` pieces. `state.sent` counts those that the server has asked for. */
function download(count: number, failsAt = -1) {
  const state = { sent: 1, closed: Promise.withResolvers<void>() };
  const next = async (): Promise<Uint8Array | null> => {
    if (state.sent === failsAt) throw new Error("no copy left");
    return state.sent++ < count ? new Uint8Array(PIECE_BYTES).fill(97) : null;
  };
  const answer = async (): Promise<ClientResponse> => ({
    status: 200,
    headers: { "content-length": String(count * PIECE_BYTES) },
    body: new Uint8Array(PIECE_BYTES).fill(97),
    rest: { next, close: state.closed.resolve },
  });
  return { state, answer };
}

const GET = "GET /b/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n";
const bodyOf = (text: string): string => text.slice(text.indexOf("\r\n\r\n") + 4);

test("a request head that never ends is cut off", async () => {
  await using server = await serve({ headMs: 200 }, upload);
  expect(await untilClosed(server.open("PUT /b/k HTTP/1.1\r\nhost: h\r\n"))).not.toContain(" 200 ");
});

test("an upload that stalls gets RequestTimeout", async () => {
  await using server = await serve({ progressMs: 200 }, upload);
  const socket = server.open("PUT /b/k HTTP/1.1\r\nhost: h\r\ncontent-length: 100\r\n\r\nabc");
  expect(bodyOf(await untilClosed(socket))).toBe("RequestTimeout");
});

test("an upload that trickles for longer than the deadline is not cut off", async () => {
  await using server = await serve({ progressMs: 2_000 }, upload);
  const socket = server.open(
    "PUT /b/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\ncontent-length: 30\r\n\r\n",
  );
  const answer = untilClosed(socket);
  for (let sent = 0; sent < 30; sent++) {
    socket.write("x");
    await Bun.sleep(100);
  }
  expect(await answer).toStartWith("HTTP/1.1 200");
});

test("a download that fails midway ends short of its length", async () => {
  await using server = await serve({}, download(8, 3).answer);
  expect(bodyOf(await untilClosed(server.open(GET))).length).toBeLessThanOrEqual(3 * PIECE_BYTES);
});

test("a download that is not read is not buffered, and is cut off", async () => {
  const { state, answer } = download(4_000);
  await using server = await serve({ stallMs: 300 }, answer);
  const socket = server.open(GET).pause();
  await state.closed.promise;
  socket.destroy();
  expect(state.sent).toBeLessThan(200);
});

test("a slow download outlives the deadlines for heads, uploads and idle connections", async () => {
  await using server = await serve(
    { headMs: 100, progressMs: 100, keepAliveMs: 100 },
    download(64).answer,
  );
  const socket = server.open(GET).pause();
  await Bun.sleep(1_500);
  const text = untilClosed(socket);
  socket.resume();
  expect(bodyOf(await text).length).toBe(64 * PIECE_BYTES);
});

test("the last response of a connection ends whole, also if its client sends more before it reads", async () => {
  const { state, answer } = download(2);
  await using server = await serve({}, answer);
  const socket = server.open(GET).pause();
  await state.closed.promise;
  await Bun.sleep(50);
  await new Promise((resolve) => socket.write("\r\n", resolve));
  const text = untilClosed(socket);
  socket.resume();
  expect(bodyOf(await text).length).toBe(2 * PIECE_BYTES);
});

test("a client that reads its last response only after the idle deadline still gets all of it", async () => {
  const { state, answer } = download(2);
  await using server = await serve({ keepAliveMs: 50 }, answer);
  const socket = server.open(GET).pause();
  await state.closed.promise;
  await Bun.sleep(500);
  const text = untilClosed(socket);
  socket.resume();
  expect(bodyOf(await text).length).toBe(2 * PIECE_BYTES);
});

test("a header value loses its outer spaces and tabs, and no other byte", async () => {
  await using server = await serve({}, async ({ headers }) => ({
    status: 200,
    headers: {},
    body: Buffer.from(headers.get("x-amz-meta-word") ?? "", "latin1").toHex(),
  }));
  const request = GET.replace("host:", "x-amz-meta-word: \t voilà \t \r\nhost:");
  expect(bodyOf(await untilClosed(server.open(request)))).toBe(Buffer.from("voilà").toHex());
});

/** Answers with the method, the target and the body, and refuses `/refused` without reading. */
const echo = async (request: ClientRequest): Promise<ClientResponse> => {
  if (request.target === "/refused") return { status: 403, headers: {}, body: "[refused]" };
  let text = "";
  try {
    text = (await readBody(request)).toString("latin1");
  } catch (error) {
    return { status: 400, headers: {}, body: `[${(error as S3Error).code}]` };
  }
  const twice = request.headers.get("x-twice") ?? "";
  return {
    status: 200,
    headers: {},
    body: `[${request.method} ${request.target} ${text}${twice}]`,
  };
};
const put = (target: string, fields: string, body = ""): string =>
  `PUT ${target} HTTP/1.1\r\nhost: h\r\n${fields}\r\n\r\n${body}`;
const statusesAndBodies = (text: string): string[] =>
  text.match(/(?<=HTTP\/1.1 )\d+|\[.*?\]/g) ?? [];

test("pipelined requests get the same answers wherever their bytes are cut", async () => {
  await using server = await serve({}, echo);
  const sent = [
    put("/a/../b", "content-length: 3\r\nx-twice: 1\r\nX-Twice: 2", "abc"),
    put("/refused", "content-length: 24", "GET /smuggled HTTP/1.1\r\n"),
    "\r\n",
    put(
      "/c",
      "transfer-encoding: chunked\r\nexpect: other",
      "2;x=y\r\nde\r\n0000000000000001\r\nf\r\n0\r\na: b\r\n\r\n",
    ),
    "HEAD /d HTTP/1.1\r\nhost: h\r\n\r\n",
    GET,
  ].join("");
  const wanted = "200,[PUT /a/../b abc1,2],403,[refused],200,[PUT /c def],200,200,[GET /b/k ]";
  for (let at = 1; at < sent.length; at++) {
    const socket = server.open(sent.slice(0, at)).setNoDelay();
    const answers = untilClosed(socket);
    await Bun.sleep(1);
    socket.write(sent.slice(at));
    expect(`${at} ${statusesAndBodies(await answers)}`).toBe(`${at} ${wanted}`);
  }
});

test("100 Continue is sent only once the body is read, and a refusal without it ends the connection", async () => {
  await using server = await serve({}, echo);
  const fields = "content-length: 1\r\nexpect: 100-continue";
  const socket = server.open(put("/a", fields));
  socket.once("data", () => socket.write(`x${put("/refused", fields)}`));
  const answers = statusesAndBodies(await untilClosed(socket));
  expect(answers).toEqual(["100", "200", "[PUT /a x]", "403", "[refused]"]);
});

test("a request whose end is in doubt is refused, and nothing after it is taken for a request", async () => {
  await using server = await serve({}, echo);
  const answersTo = async (text: string) =>
    statusesAndBodies(await untilClosed(server.open(text + GET))).join();
  expect(await answersTo(put("/a", "content-length: 1\r\ntransfer-encoding: chunked"))).toBe("400");
  expect(await answersTo(put("/a", "content-length: 0\r\ncontent-length: 1"))).toBe("400");
  expect(await answersTo(put("/a", `x: ${"x".repeat(40_000)}`))).toBe("431");
  const broken = "transfer-encoding: chunked";
  expect(await answersTo(put("/a", broken, "zz\r\n"))).toBe("400,[IncompleteBody]");
  expect(await answersTo(put("/refused", broken, "zz\r\n"))).toBe("403,[refused]");
});

test("the handler learns that its client has left", async () => {
  const arrived = Promise.withResolvers<void>();
  const left = Promise.withResolvers<boolean>();
  await using server = await serve({}, async (request) => {
    request.onGone = () => left.resolve(request.isGone());
    arrived.resolve();
    await left.promise;
    return { status: 200, headers: {} };
  });
  const socket = server.open(GET);
  await arrived.promise;
  socket.end();
  expect(await left.promise).toBe(true);
});

test("a client that closes its sending side gets the whole response, and then the connection ends", async () => {
  const { answer } = download(40);
  await using server = await serve({}, async (request) => {
    if (!request.isGone())
      await new Promise<void>((resolve) => {
        request.onGone = resolve;
      });
    return request.method === "GET" ? answer() : echo(request);
  });
  const answerTo = (text: string): Promise<string> => untilClosed(server.open(text).end());
  const whole = await answerTo("GET /b/k HTTP/1.1\r\nhost: h\r\n\r\n");
  expect(bodyOf(whole).length).toBe(40 * PIECE_BYTES);
  const short = await answerTo(put("/a", "content-length: 2", "x"));
  expect(statusesAndBodies(short)).toEqual(["400", "[IncompleteBody]"]);
  expect(await answerTo("GET /b/k HT")).toBe("");
});

test("a full backlog answers large bodies with SlowDown before small ones, and empties again", async () => {
  const backlog = new Backlog(newSharedBacklog(10_000), () => {});
  const goOn = Promise.withResolvers<void>();
  await using server = await serve(
    {},
    (request) => goOn.promise.then(() => request.admitted()).then(() => upload(request)),
    backlog,
  );
  const put = (length: number, sent: number): Socket =>
    server.open(
      `PUT /b/k HTTP/1.1\r\nhost: h\r\nconnection: close\r\ncontent-length: ${length}\r\n\r\n${"x".repeat(sent)}`,
    );
  const holds = (bytes: number) =>
    eventually(
      async () => backlog.bytes,
      (now) => now === bytes,
    );
  const large = put(99_000, 7_000);
  await holds(7_000);
  expect(await untilClosed(put(99_000, 1_000))).toContain("<Code>SlowDown<");
  const small = put(3_000, 1);
  await holds(10_000);
  expect(await untilClosed(put(1, 1))).toContain("<Code>SlowDown<");
  goOn.resolve();
  large.write("x".repeat(92_000));
  small.destroy();
  expect(await untilClosed(large)).toStartWith("HTTP/1.1 200");
  await holds(0);
});

test("the unsent end of a piece can be taken back, and its buffer reused", async () => {
  const data = Buffer.alloc(32 * 2 ** 20, "0123456789a");
  const buffer = Buffer.alloc(PIECE_BYTES);
  const blocked = Promise.withResolvers<number>();
  let at = 0;
  const rest = {
    async next() {
      const length = data.copy(buffer, 0, at);
      at += length;
      return length === 0 ? null : buffer.subarray(0, length);
    },
    blocked(takeBack: () => number) {
      const bytes = takeBack();
      at -= bytes;
      buffer.fill("!");
      if (bytes > 0) blocked.resolve(bytes);
    },
    close() {},
  };
  const headers = { "content-length": String(data.length) };
  await using server = await serve({}, async () => ({ status: 200, headers, rest }));
  const text = untilClosed(server.open(GET));
  expect(bodyOf(await text) === data.toString("latin1")).toBe(true);
  expect(await blocked.promise).toBeGreaterThan(0);
});

test("a body that is read before it is admitted counts too, and may fill the backlog only alone", async () => {
  const backlog = new Backlog(newSharedBacklog(2 ** 20), () => {});
  await using server = await serve({}, upload, backlog);
  const post = async (): Promise<string> => {
    const socket = server.open(
      "POST /b HTTP/1.1\r\nhost: h\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 2000000\r\n\r\n",
    );
    socket.once("data", () => socket.write("x".repeat(2_000_000)));
    return untilClosed(socket);
  };
  expect(await post()).toContain("HTTP/1.1 200");
  backlog.add(0.75 * 2 ** 20);
  expect(await post()).toEndWith("SlowDown");
});

test("a client that does not read an endless response is cut off", async () => {
  const ended = Promise.withResolvers<boolean>();
  await using server = await serve({}, async (request) => {
    const head = { status: 200, headers: {} };
    for (let count = 0; count < 100 && !request.isGone(); count++)
      request.sendAhead(head, "a".repeat(PIECE_BYTES));
    ended.resolve(request.isGone());
    return head;
  });
  const socket = server.open(GET).pause();
  expect(await ended.promise).toBe(true);
  socket.destroy();
});
