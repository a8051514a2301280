/** One connection of the HTTP server by itself, over a socket that takes as much as it is told to: what a client sees and costs when it leaves, floods or stalls. */
import { expect, test } from "bun:test";
import { utf8 } from "../../src/engine/base/bytes.ts";
import {
  failureAnswer,
  type HttpAnswer,
  type HttpHandler,
  textAnswer,
} from "../../src/engine/http/types.ts";
import { UnreadAnswers } from "../../src/engine/node/http/client-memory.ts";
import {
  type ConnectionHost,
  HttpConnection,
  headText,
} from "../../src/engine/node/http/connection.ts";
import type { ClientSocket } from "../../src/engine/node/http/http1-connection.ts";
import { HTTP_LIMITS } from "../../src/engine/node/http/server.ts";

const AHEAD = Buffer.alloc(65 * 1_024, "x");

/** A connection and what became of it. `roomBytes`: so much is taken at a time. */
function open(
  handle: HttpHandler,
  { roomBytes = Number.POSITIVE_INFINITY, isClosing = false } = {},
) {
  const seen = {
    text: "",
    calls: [] as string[],
    isBroken: false,
    roomBytes,
    unreadBytes: 0,
    heldBytes: 0,
    openCount: 0,
  };
  const call = (name: string) => () => void seen.calls.push(name);
  const socket = {
    write(bytes: Uint8Array) {
      if (seen.isBroken || seen.calls.includes("terminate")) return -1;
      const taken = Math.min(seen.roomBytes, bytes.length);
      seen.text += Buffer.from(bytes.subarray(0, taken)).toString("latin1");
      return taken;
    },
    ...{
      end: call("end"),
      shutdown: call("shutdown"),
      terminate: call("terminate"),
      pause: call("pause"),
      resume: call("resume"),
    },
  } as unknown as ClientSocket;
  const host: ConnectionHost = {
    limits: HTTP_LIMITS,
    isClosing,
    answer: async (request) => {
      try {
        return await handle(request);
      } catch (error) {
        return failureAnswer(error);
      }
    },
    began: () => void seen.openCount++,
    ended: () => void seen.openCount--,
    unread: Object.assign(new UnreadAnswers(), {
      hold: (_, bytes: number) => {
        seen.unreadBytes = bytes;
      },
    }),
    refused: () => {},
    mustHaveRoom: () => {},
    reserve: (bytes) => {
      seen.heldBytes += bytes;
    },
    release: (bytes) => {
      seen.heldBytes -= bytes;
    },
  };
  const connection = new HttpConnection(socket, host);
  const send = async (text: string | Buffer): Promise<void> => {
    connection.take(Buffer.from(text));
    await turns();
  };
  return { connection, seen, send };
}
/** Whatever can go on without the client has gone on. */
const turns = async (): Promise<void> => {
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
};
const head = (line: string, ...fields: string[]): string =>
  [`${line} HTTP/1.1`, "Host: x", ...fields, "", ""].join("\r\n");
const plain = (text: string): HttpAnswer => textAnswer(200, "text/plain", text);
const streamed = (make: (signal: AbortSignal) => AsyncIterable<Uint8Array>): HttpHandler => {
  return ({ signal }) => ({ status: 200, headers: {}, body: utf8(""), stream: make(signal) });
};

test("a header never contains a line break or non-ASCII text", () => {
  const answerWith = (etag: string): HttpAnswer => ({
    status: 200,
    headers: { etag },
    body: utf8(""),
  });
  expect(headText(answerWith('"1"'), 0, false)).toStartWith(
    'HTTP/1.1 200 OK\r\netag: "1"\r\ncontent-length: 0\r\n',
  );
  for (const text of ["a\rb", "a\nb", "\x7f", "\u010a"])
    expect(() => headText(answerWith(text), 0, false)).toThrow("one line of ASCII");
  expect(() => headText({ ...answerWith(""), headers: { "a\r\nb": "c" } }, 0, false)).toThrow(
    "one line of ASCII",
  );
});

test("bytes after an unread body are never parsed as a request", async () => {
  const asked: string[] = [];
  const { connection, seen, send } = open(({ target }) => {
    asked.push(target);
    return plain("done");
  });
  await send(head("PUT /one", "Content-Length: 100"));
  expect(seen.text).toContain("connection: close\r\n");
  await send(head("PUT /hidden", "Content-Length: 0"));
  expect([asked, seen.calls]).toEqual([["/one"], ["shutdown"]]); // not cut off: it may still be sending, and would not read its answer
  connection.checkDeadlines(performance.now() + 1_000);
  expect(seen.calls).toEqual(["shutdown", "terminate"]);
});

test("after its last response a client may close first, and at the idle deadline it is not reset", async () => {
  const { connection, seen, send } = open(() => plain("done"));
  await send(head("GET /", "Connection: close"));
  await send(head("GET /more"));
  connection.checkDeadlines(performance.now() + HTTP_LIMITS.headersMs / 2);
  expect([seen.text.split("done").length, seen.calls]).toEqual([2, ["shutdown"]]);
  connection.checkDeadlines(performance.now() + HTTP_LIMITS.headersMs);
  expect(seen.calls).toEqual(["shutdown", "end"]);
});

test("a client that has already closed its side is not waited for after its last response", async () => {
  const { connection, seen } = open(() => plain("done"));
  connection.take(Buffer.from(head("GET /", "Connection: close")));
  connection.peerEnded();
  await turns();
  expect([seen.text.endsWith("done"), seen.calls]).toEqual([true, ["end"]]);
});

test("a half-closed client is disconnected if nothing is left to answer: when idle, within a body, or on a stream", async () => {
  const idle = open(() => plain("done"));
  idle.connection.peerEnded();
  let told = "";
  const reading = open(async (request) => {
    await request.body(100, "HTTP_BODY_TOO_LARGE").catch((error: Error) => {
      told = error.message;
    });
    return plain("");
  });
  await reading.send(`${head("PUT /", "Content-Length: 10")}abc`);
  expect(reading.seen.heldBytes).toBe(3);
  reading.connection.peerEnded();
  const forever = streamed(async function* (signal) {
    for (yield utf8("first"); !signal.aborted; await turns());
  });
  const stream = open(forever);
  await stream.send(head("GET /"));
  stream.connection.peerEnded();
  const early = open(forever);
  early.connection.take(Buffer.from(head("GET /"))); // and leaves before the stream begins
  early.connection.peerEnded();
  await turns();
  for (const { seen } of [idle, reading, stream, early])
    expect([seen.calls, seen.openCount, seen.heldBytes]).toEqual([["end"], 0, 0]);
  expect([reading.seen.text, told, early.seen.text]).toEqual(["", "the client disconnected", ""]);
});

test("an answer to a client that has gone is dropped, and its handler is notified", async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  let begunCount = 0;
  const pieces = async function* (): AsyncGenerator<Uint8Array> {
    begunCount++;
    yield utf8("x");
  };
  const aborted: boolean[] = [];
  const gone = [plain("late"), { ...plain(""), stream: pieces() }].map((answer, at) =>
    open(async (request) => {
      const early = at === 0 ? request.signal : null;
      await promise;
      aborted.push((early ?? request.signal).aborted);
      return answer;
    }),
  );
  for (const { connection, send } of gone) {
    await send(head("GET /"));
    connection.cut();
  }
  resolve();
  await turns();
  for (const { seen } of gone)
    expect([seen.text, seen.unreadBytes, seen.openCount]).toEqual(["", 0, 0]);
  expect([aborted, begunCount]).toEqual([[true, true], 0]);
});

test("a stream whose client has gone ends even if it ignores the signal, and yields between its pieces", async () => {
  let isOver = false;
  const { connection, seen, send } = open(
    streamed(async function* () {
      try {
        for (let at = 0; at < 1_000; at++) yield utf8("x");
      } finally {
        isOver = true;
      }
    }),
  );
  await send(head("GET /"));
  expect([seen.text.endsWith("1\r\nx\r\n"), isOver]).toEqual([true, false]);
  connection.cut();
  await turns();
  expect([isOver, seen.unreadBytes, seen.openCount]).toEqual([true, 0, 0]);
});

test("answers leave in order however little the socket takes, and no byte is counted twice", async () => {
  const { connection, seen, send } = open(({ target }) => plain(target.padEnd(70_000)), {
    roomBytes: 10,
  });
  await send(head("GET /one") + head("GET /two"));
  expect(seen.unreadBytes).toBeGreaterThan(0);
  for (let bytes = 1; seen.unreadBytes > 0; bytes *= 2) {
    seen.roomBytes = bytes;
    connection.drain();
    await turns();
  }
  expect(seen.text.match(/\r\n\r\n\/(one|two)/g)).toEqual(["\r\n\r\n/one", "\r\n\r\n/two"]);
  seen.roomBytes = 10;
  await send(head("GET /three"));
  seen.isBroken = true;
  connection.drain();
  expect(seen.unreadBytes).toBeGreaterThan(70_000);
  connection.over();
  expect(seen.unreadBytes).toBe(0);
});

test("input sent far ahead is not read, even if it is a body that is requested late", async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  const { seen, send } = open(async (request) => {
    await promise;
    return plain(`${(await request.body(100_000, "HTTP_BODY_TOO_LARGE")).length}`);
  });
  await send(head("PUT /", "Content-Length: 100000"));
  await send(AHEAD);
  expect(seen.calls).toEqual(["pause"]);
  resolve();
  await turns();
  expect(seen.calls).toEqual(["pause", "resume"]);
  await send(Buffer.alloc(100_000 - AHEAD.length));
  expect(seen.text).toEndWith("\r\n\r\n100000");
  const answer = Promise.withResolvers<HttpAnswer>();
  const unread = open(() => answer.promise);
  await unread.send(head("PUT /", "Content-Length: 100000"));
  await unread.send(AHEAD);
  answer.resolve(plain(""));
  await turns();
  expect(unread.seen.calls).toEqual(["pause", "shutdown", "resume"]); // read to its end, or the client would see a reset
});

test("the size limit of a head also holds if it arrives at once", async () => {
  const { seen, send } = open(() => plain("done"));
  await send(head("GET /", `x-a: ${"y".repeat(17_000)}`));
  expect(seen.text).toStartWith("HTTP/1.1 431 ");
});

test("an answer without a body sends no Content-Length for a body that it could not have", async () => {
  for (const answer of [
    { ...plain(""), status: 204 },
    { ...plain(""), status: 304 },
    { ...plain(""), stream: (async function* () {})() },
  ]) {
    const { seen, send } = open(() => answer);
    await send(head("HEAD /"));
    expect(seen.text).toStartWith(`HTTP/1.1 ${answer.status} `);
    expect(seen.text).not.toMatch(/content-length|transfer-encoding/);
    await send(head("HEAD /"));
    expect(seen.text.match(/HTTP\/1.1 /g)).toHaveLength(2);
  }
});

test("a stream continues after an empty piece, and each piece renews its deadline", async () => {
  const next = Promise.withResolvers<void>();
  const { connection, seen, send } = open(
    streamed(async function* () {
      yield utf8("");
      yield utf8("abc");
      await next.promise;
      yield utf8("de");
      await new Promise(() => {});
    }),
  );
  await send(head("GET /"));
  const beganMs = performance.now();
  expect(seen.text).toEndWith("\r\n\r\n3\r\nabc\r\n");
  expect(seen.text).not.toContain("\r\n0\r\n"); // that would be its end
  while (performance.now() < beganMs + 20);
  next.resolve();
  await turns();
  connection.checkDeadlines(beganMs + HTTP_LIMITS.answerMs + 10);
  expect([seen.calls, seen.text.endsWith("2\r\nde\r\n")]).toEqual([[], true]);
  connection.checkDeadlines(performance.now() + HTTP_LIMITS.answerMs);
  expect(seen.calls).toEqual(["terminate"]);
});

test("an answer's deadline restarts after the request body, and ends when the server closes", async () => {
  let signal: AbortSignal | undefined;
  const { connection, seen, send } = open(async (request) => {
    ({ signal } = request);
    await request.body(100, "HTTP_BODY_TOO_LARGE");
    return new Promise(() => {});
  });
  await send(`${head("PUT /", "Content-Length: 4")}ab`);
  await send("cd");
  connection.stop();
  connection.checkDeadlines(performance.now() + HTTP_LIMITS.bodyMs + 1);
  expect([seen.calls, signal?.aborted]).toEqual([[], false]);
});

test("a closing server ends connections after their answers, and ends streams at once", async () => {
  const answered = open(() => plain("done"), { isClosing: true });
  await answered.send(head("GET /"));
  const stream = open(
    streamed(async function* (signal) {
      while (!signal.aborted) await turns();
      yield utf8("over");
    }),
    { isClosing: true },
  );
  await stream.send(head("GET /"));
  expect(stream.seen.text).toEndWith("\r\n\r\n4\r\nover\r\n0\r\n\r\n");
  for (const { seen } of [answered, stream])
    expect([seen.text.includes("connection: close\r\n"), seen.calls]).toEqual([true, ["end"]]);
});

test("after each MiB of a body, the socket is not read until the turn has ended", async () => {
  const mib = Buffer.alloc(2 ** 20, "x");
  const { connection, seen, send } = open(async (request) =>
    plain(`${(await request.body(2 * mib.length, "HTTP_BODY_TOO_LARGE")).length}`),
  );
  await send(head("PUT /", `Content-Length: ${2 * mib.length}`));
  connection.take(mib);
  expect(seen.calls).toEqual(["pause"]);
  await new Promise(setImmediate);
  expect(seen.calls).toEqual(["pause", "resume"]);
  await send(mib);
  expect(seen.text).toContain(`\r\n\r\n${2 * mib.length}`);
});
