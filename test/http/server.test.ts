/** The HTTP server against clients that mean no good: paths, slowness, size, framing. Raw sockets, so that nothing is tidied on the way. */

import { afterEach, describe, expect, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { connect, type Socket } from "node:net";
import { utf8 } from "../../src/engine/base/bytes.ts";
import { bodyOf, type HttpHandler, textAnswer } from "../../src/engine/http/types.ts";
import { gzipped } from "../../src/engine/node/http/gzip.ts";
import {
  HTTP_LIMITS,
  type HttpLimits,
  type HttpServer,
  listenHttp,
} from "../../src/engine/node/http/server.ts";
import { eventually } from "../cluster/eventually.ts";

const BODY_MAX = 1_000;
const QUICK: HttpLimits = { ...HTTP_LIMITS, headersMs: 150, bodyMs: 150, answerMs: 2_000 };

/** Answers with what it saw: method, raw target, length of the body. */
const echo: HttpHandler = async (request) => {
  const body =
    request.method === "POST" ? await request.body(BODY_MAX, "HTTP_BODY_TOO_LARGE") : utf8("");
  return textAnswer(200, "text/plain", `${request.method} ${request.target} ${body.length}`);
};

const open: HttpServer[] = [];
async function serve(handle: HttpHandler, limits: HttpLimits = QUICK): Promise<number> {
  const server = await listenHttp({ host: "127.0.0.1", port: 0 }, handle, limits);
  open.push(server);
  return server.port;
}
afterEach(async () => {
  for (const server of open.splice(0)) await server.close(0);
});

type Said = {
  readonly text: string;
  /** By the server: otherwise we gave up after `holdMs`. */
  readonly isClosed: boolean;
  /** Parts that it let us send. */
  readonly sentCount: number;
};
/** Sends the parts with a pause between them; resolves with all that came when the server closed, or after `holdMs`. */
function talk(
  port: number,
  parts: readonly (string | Uint8Array)[],
  { gapMs = 0, holdMs = 20_000 } = {},
): Promise<Said> {
  return new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1");
    let text = "";
    let sentCount = 0;
    let isOver = false;
    const end = (isClosed: boolean): void => {
      if (isOver) return;
      isOver = true;
      clearTimeout(timer);
      socket.destroy();
      resolve({ text, isClosed, sentCount });
    };
    const timer = setTimeout(end, holdMs, false);
    socket.on("data", (chunk: Uint8Array) => {
      text += Buffer.from(chunk).toString("latin1");
    });
    socket.on("close", () => end(true)).on("error", () => {});
    socket.on("connect", async () => {
      for (const part of parts) {
        if (isOver) return;
        socket.write(part);
        sentCount++;
        if (gapMs > 0) await Bun.sleep(gapMs);
      }
    });
  });
}
const statusOf = (said: Said): number => Number(/^HTTP\/1\.1 (\d{3})/.exec(said.text)?.[1] ?? 0);

test("a port that is taken, and an address of another machine, are told apart", async () => {
  const port = await serve(echo);
  await expect(listenHttp({ host: "127.0.0.1", port }, echo)).rejects.toThrow(
    `cannot listen on 127.0.0.1:${port}: another process has that port`,
  );
  await expect(listenHttp({ host: "127.0.0.1", port }, echo)).rejects.toMatchObject({
    code: "CANNOT_LISTEN",
  });
  await expect(listenHttp({ host: "192.0.2.1", port: 0 }, echo)).rejects.toThrow(
    "cannot listen on 192.0.2.1:0: this machine has no such address",
  );
});

describe("targets", () => {
  test("a target arrives as it was sent: no dots resolved, nothing decoded", async () => {
    const port = await serve(echo);
    for (const target of [
      "/log/../../etc/passwd",
      "/log/%2e%2e/x",
      "//log//checkpoint",
      "/log/tile/0/000%2Fp",
      "/a?b=c?d=%00",
    ]) {
      const said = await talk(port, [
        `GET ${target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`,
      ]);
      expect(said.text).toContain(`GET ${target} 0`);
    }
  });

  test("a whole URL is its path", async () => {
    const port = await serve(echo);
    const ask = async (target: string): Promise<string | undefined> =>
      (
        await talk(port, [`GET ${target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`])
      ).text.split("\r\n\r\n")[1];
    expect([await ask("http://x:80/a?b=c"), await ask("HTTP://x"), await ask("*")]).toEqual([
      "GET /a?b=c 0",
      "GET / 0",
      "GET * 0",
    ]);
    expect(await ask("http://x?b=/c")).toBe("GET /?b=/c 0");
  });
});

describe("slowness", () => {
  test("headers sent a byte at a time are cut off at the deadline", async () => {
    const port = await serve(echo);
    const bytes = [..."GET / HTTP/1.1\r\nHost: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"];
    const said = await talk(port, bytes, { gapMs: 20 });
    expect(said.text).toBe("");
    expect(said.sentCount).toBeLessThan(bytes.length);
  });

  test("a connection that says nothing is closed", async () => {
    const port = await serve(echo);
    expect((await talk(port, [])).isClosed).toBe(true);
  });

  test("a connection kept alive has the same deadline for its next request", async () => {
    const port = await serve(echo);
    const said = await talk(port, ["GET /one HTTP/1.1\r\nHost: x\r\n\r\n"]);
    expect(said.text).toContain("GET /one 0");
    expect(said.isClosed).toBe(true);
  });

  test.each([
    ["the kernel holds", 1],
    ["the server holds", 24],
  ])(
    "a slow client that keeps reading gets a response that %s past every deadline",
    async (_, mebibytes) => {
      const body = new Uint8Array(mebibytes * 1_024 * 1_024);
      const port = await serve(() => ({ status: 200, headers: {}, body }), {
        ...QUICK,
        answerMs: 1_000,
      });
      const slow = connect(port, "127.0.0.1", () =>
        slow.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
      );
      let bytes = 0;
      for await (const chunk of slow) {
        bytes += chunk.length;
        await Bun.sleep((1_500 * chunk.length) / body.length);
      }
      expect(bytes).toBeGreaterThan(body.length);
    },
  );

  test("a client that does not read its answer is cut off, and its slot is freed", async () => {
    const port = await serve(
      () => ({ status: 200, headers: {}, body: new Uint8Array(64 * 1_024 * 1_024) }),
      {
        ...QUICK,
        answerMs: 2_000,
        connectionsPerClientMax: 1,
      },
    );
    const lazy = connect(port, "127.0.0.1", () => lazy.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"));
    lazy.pause();
    lazy.on("error", () => {});
    await Bun.sleep(100);
    expect(
      (
        await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"], {
          holdMs: 300,
        })
      ).text,
    ).toBe("");
    await eventually(
      async () =>
        (await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"])).text,
      (text) => text.startsWith("HTTP/1.1 200 "),
    );
    lazy.destroy();
  });

  test("unread answers are bounded over all clients, and small answers are still sent", async () => {
    const large = 8 * 1_024 * 1_024;
    const port = await serve(
      ({ target }) => ({
        status: 200,
        headers: {},
        body: new Uint8Array(target === "/small" ? 10 : large),
      }),
      {
        ...QUICK,
        unreadBytesMax: 2 * large,
      },
    );
    const lazy = [1, 2].map(() => {
      const socket = connect(port, "127.0.0.1", () =>
        socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
      );
      return socket.pause().on("error", () => {});
    });
    await Bun.sleep(100);
    const ask = async (path: string, method = "GET"): Promise<number> =>
      statusOf(
        await talk(port, [
          `${method} ${path} HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`,
        ]),
      );
    expect([await ask("/"), await ask("/small")]).toEqual([503, 200]);
    expect(await ask("/", "POST")).toBe(200); // it did something, and says so
    for (const socket of lazy) socket.destroy();
    await Bun.sleep(100);
    expect(await ask("/")).toBe(200);
  });

  test("a single answer may exceed the limit on unread bytes", async () => {
    const port = await serve(
      ({ target }) => ({
        status: 200,
        headers: {},
        body: new Uint8Array(target === "/small" ? 10 : 64 * 1_024 * 1_024),
      }),
      {
        ...QUICK,
        unreadBytesMax: 1,
      },
    );
    const lazy = connect(port, "127.0.0.1", () => lazy.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"));
    const first = await new Promise((resolve) => lazy.once("data", resolve));
    lazy.pause();
    expect(String(first)).toStartWith("HTTP/1.1 200 ");
    const ask = async (path: string): Promise<number> =>
      statusOf(await talk(port, [`GET ${path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`]));
    expect([await ask("/"), await ask("/small")]).toEqual([503, 200]);
    lazy.destroy();
  });

  test("when all slots are taken, a half-closed client is evicted", async () => {
    const port = await serve(
      ({ target }) =>
        target === "/now" ? echo({ method: "GET", target } as never) : new Promise(() => {}),
      {
        ...QUICK,
        connectionsMax: 2,
      },
    );
    for (const _ of [1, 2]) {
      const socket = connect({ port, host: "127.0.0.1", allowHalfOpen: true }, () =>
        socket.end("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
      );
      socket.on("error", () => {});
    }
    await Bun.sleep(100);
    expect(
      statusOf(await talk(port, ["GET /now HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"])),
    ).toBe(200);
  });

  test("a body sent a byte at a time is cut off at the deadline", async () => {
    const port = await serve(echo);
    const parts = ["POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 900\r\n\r\n", ..."x".repeat(60)];
    const said = await talk(port, parts, { gapMs: 20 });
    expect(statusOf(said)).toBe(408);
    expect(said.sentCount).toBeLessThan(parts.length);
  });
});

describe("size", () => {
  test("a body announced too long is refused before a byte of it is read", async () => {
    const port = await serve(echo);
    for (const length of [BODY_MAX + 1, "9".repeat(400)]) {
      const said = await talk(port, [
        `POST / HTTP/1.1\r\nHost: x\r\nContent-Length: ${length}\r\n\r\n`,
      ]);
      expect(statusOf(said)).toBe(413);
      expect(said.text).toContain('"code":"HTTP_BODY_TOO_LARGE"');
      expect(said.isClosed).toBe(true);
    }
  });

  test("with Expect: 100-continue it is refused instead of continued", async () => {
    const port = await serve(echo);
    const head = (length: number): string =>
      `POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nConnection: close\r\nContent-Length: ${length}\r\n\r\n`;
    const refused = await talk(port, [head(BODY_MAX + 1)]);
    expect(refused.text).toStartWith("HTTP/1.1 413");
    const taken = await talk(port, [head(3), "abc"], { gapMs: 30 });
    expect(taken.text).toStartWith("HTTP/1.1 100");
    expect(taken.text).toContain("POST / 3");
  });

  test("a chunked body is cut off where it passes the limit", async () => {
    const port = await serve(echo);
    const chunk = `1f4\r\n${"x".repeat(500)}\r\n`;
    const said = await talk(
      port,
      [
        "POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
        chunk,
        chunk,
        chunk,
        chunk,
      ],
      { gapMs: 5 },
    );
    expect(statusOf(said)).toBe(413);
    expect(said.isClosed).toBe(true);
  });

  test("a chunked body with trailers is read whole", async () => {
    const port = await serve(echo);
    const said = await talk(port, [
      "POST /t HTTP/1.1\r\nHost: x\r\nConnection: close\r\nTransfer-Encoding: chunked\r\nTrailer: x-sum\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\nx-sum: 7\r\n\r\n",
    ]);
    expect(said.text).toContain("POST /t 5");
  });

  test("bodies beyond the shared budget are refused, and the budget is released", async () => {
    let release = (): void => {};
    const held = new Promise<void>((resolve) => {
      release = resolve;
    });
    const handle: HttpHandler = async (request) => {
      const body = await request.body(BODY_MAX, "HTTP_BODY_TOO_LARGE");
      if (request.target === "/hold") await held;
      return textAnswer(200, "text/plain", `${body.length}`);
    };
    const port = await serve(handle, { ...QUICK, bodyBytesMax: 1_000 });
    const post = (target: string): Promise<Said> =>
      talk(port, [
        `POST ${target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 600\r\n\r\n${"x".repeat(600)}`,
      ]);
    const first = post("/hold");
    await Bun.sleep(50);
    expect(statusOf(await post("/"))).toBe(503);
    release();
    expect(statusOf(await first)).toBe(200);
    expect(statusOf(await post("/"))).toBe(200);
  });

  test("announced bodies that never arrive block no other client", async () => {
    const port = await serve(echo, { ...QUICK, bodyBytesMax: 1_000 });
    const slow = [1, 2, 3].map(() =>
      talk(port, ["POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 600\r\n\r\nx"]),
    );
    await Bun.sleep(50);
    const whole = await talk(port, [
      `POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 600\r\n\r\n${"x".repeat(600)}`,
    ]);
    expect(statusOf(whole)).toBe(200);
    await Promise.all(slow);
  });
});

describe("framing", () => {
  test("two lengths, a bad method and control bytes are refused and the connection ends", async () => {
    const port = await serve(echo);
    for (const request of [
      "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
      "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabcd",
      "\x00\x01 / HTTP/1.1\r\n\r\n",
    ]) {
      const said = await talk(port, [request]);
      expect(said.text).not.toContain("200 OK");
      expect(said.isClosed).toBe(true);
    }
  });

  test("a body that no handler read does not become the next request", async () => {
    const port = await serve(echo);
    const hidden = "GET /hidden HTTP/1.1\r\nHost: x\r\n\r\n";
    const said = await talk(port, [
      `PUT /one HTTP/1.1\r\nHost: x\r\nContent-Length: ${hidden.length}\r\n\r\n${hidden}`,
    ]);
    expect(said.text).toContain("PUT /one 0");
    expect(said.text).not.toContain("/hidden");
  });
});

describe("pipelining", () => {
  test("requests sent ahead are answered in their order, however they are cut", async () => {
    const handle: HttpHandler = async (request) => {
      const body =
        request.method === "POST" ? await request.body(BODY_MAX, "HTTP_BODY_TOO_LARGE") : utf8("");
      await Bun.sleep(request.target === "/1" ? 30 : 0);
      return textAnswer(200, "text/plain", `[${request.target} ${body.length}]`);
    };
    const port = await serve(handle);
    const requests = [
      "POST /1 HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nabcde",
      "POST /2 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
      "\r\nGET /3 HTTP/1.1\r\nHost: x\r\n\r\n",
      "HEAD /4 HTTP/1.1\r\nHost: x\r\n\r\n",
      "GET /5 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\nGET /6 HTTP/1.1\r\nHost: x\r\n\r\n",
    ].join("");
    for (const size of [requests.length, 50, 7]) {
      const parts = Array.from({ length: Math.ceil(requests.length / size) }, (_, at) =>
        requests.slice(at * size, (at + 1) * size),
      );
      const said = await talk(port, parts, { gapMs: size === requests.length ? 0 : 1 });
      expect(said.text.match(/\[[^\]]*\]/g)).toEqual(["[/1 5]", "[/2 3]", "[/3 0]", "[/5 0]"]);
      expect(said.text.match(/HTTP\/1\.1 200/g)).toHaveLength(5);
    }
  });

  test("a client that half-closes after its requests is answered, and the connection ends", async () => {
    const port = await serve(async (request) => {
      await Bun.sleep(20); // the client's end is here before the answer
      if (request.target === "/a")
        await talk(port, ["GET /c HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"]); // nor does another one take its place
      return echo(request);
    });
    const said = await new Promise<string>((resolve, reject) => {
      let text = "";
      const socket = connect({ port, host: "127.0.0.1", allowHalfOpen: true }, () =>
        socket.end("GET /a HTTP/1.1\r\nhost: x\r\n\r\nGET /b HTTP/1.1\r\nhost: x\r\n\r\n"),
      );
      socket.on("data", (chunk) => {
        text += chunk.toString();
      });
      socket.on("end", () => resolve(text)).on("error", reject);
    });
    expect(said.match(/GET \/[ab] 0/g)).toEqual(["GET /a 0", "GET /b 0"]);
  });

  test("read-ahead is bounded for a client that pipelines without end", async () => {
    const slow: HttpHandler = async () => {
      await Bun.sleep(1_000);
      return textAnswer(200, "text/plain", "done");
    };
    const port = await serve(slow, HTTP_LIMITS);
    const flood = Buffer.alloc(32 * 1_024 * 1_024, "GET /x HTTP/1.1\r\nHost: x\r\n\r\n");
    const socket = connect(port, "127.0.0.1");
    socket.on("error", () => {});
    await new Promise<void>((resolve) => socket.once("connect", resolve));
    const memoryBefore = process.memoryUsage.rss();
    socket.write(flood);
    await Bun.sleep(200);
    expect(socket.writableLength).toBeGreaterThan(flood.length / 2); // the rest waits at the client
    expect(process.memoryUsage.rss() - memoryBefore).toBeLessThan(flood.length);
    socket.destroy();
  });

  test("an invalid request gets an error status and the connection ends", async () => {
    const port = await serve(echo);
    const said = async (request: string): Promise<number> => statusOf(await talk(port, [request]));
    expect(await said("GET / HTTP/1.1\nHost: x\n\n")).toBe(400);
    expect(await said("GET /\x80 HTTP/1.1\r\nHost: x\r\n\r\n")).toBe(400);
    expect(await said(`GET / HTTP/1.1\r\nHost: x\r\nx-a: ${"y".repeat(20_000)}`)).toBe(431);
    expect(
      await said("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n"),
    ).toBe(400);
    expect(await said("GET / HTTP/1.0\r\n\r\n")).toBe(200);
  });
});

describe("streams", () => {
  const pieces = async function* (count: number, each: Uint8Array): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < count; at++) yield each;
  };
  const streaming =
    (make: (signal: AbortSignal) => AsyncIterable<Uint8Array>): HttpHandler =>
    ({ signal }) => ({ status: 200, headers: {}, body: utf8(""), stream: make(signal) });

  test("a stream comes in chunks and the connection goes on; an old client reads to the end", async () => {
    const port = await serve(streaming(() => pieces(3, utf8("abc"))));
    const kept = await talk(
      port,
      [
        "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
      ],
      { gapMs: 30 },
    );
    expect(kept.text.match(/3\r\nabc\r\n3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n/g)).toHaveLength(2);
    const old = await talk(port, ["GET / HTTP/1.0\r\n\r\n"]);
    expect(old.text.endsWith("\r\n\r\nabcabcabc")).toBe(true);
  });

  test("a stream ends when its client leaves, and a client that does not read is cut off and holds only a few pieces", async () => {
    let ended = 0;
    let made = 0;
    const port = await serve(
      streaming(async function* (signal) {
        try {
          for (; !signal.aborted; made++) yield new Uint8Array(1_024 * 1_024);
        } finally {
          ended++;
        }
      }),
      { ...QUICK, answerMs: 300 },
    );
    for (const isLeaving of [true, false]) {
      const socket = connect(port, "127.0.0.1", () =>
        socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
      );
      socket.pause();
      socket.on("error", () => {});
      await Bun.sleep(150);
      if (isLeaving) socket.destroy();
      await eventually(
        () => ended,
        (count) => count === (isLeaving ? 1 : 2),
      );
      socket.destroy();
    }
    expect(made).toBeLessThan(50);
  });

  test("unread streams are evicted for one that is read, and use bounded memory", async () => {
    const piece = new Uint8Array(32 * 1_024 * 1_024);
    let ended = 0;
    const port = await serve(
      streaming(async function* (signal) {
        try {
          while (!signal.aborted) yield piece;
        } finally {
          ended++;
        }
      }),
      { ...QUICK, answerMs: 30_000, unreadBytesMax: 2 * piece.length },
    );
    const mute = Array.from({ length: 6 }, () => connect(port, "127.0.0.1").on("error", () => {}));
    for (const socket of mute) {
      socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
      socket.pause();
    }
    await eventually(
      () => ended,
      (count) => count >= 3,
    );
    let read = 0;
    const stop = new AbortController();
    for await (const chunk of (await fetch(`http://127.0.0.1:${port}/`, { signal: stop.signal }))
      .body ?? []) {
      read += chunk.length;
      if (read > 4 * piece.length) break;
    }
    stop.abort();
    for (const socket of mute) socket.destroy();
    expect(read).toBeGreaterThan(4 * piece.length);
  });

  test("a failed stream does not look like a complete one", async () => {
    const port = await serve(
      streaming(async function* () {
        yield utf8("abc");
        throw new Error("planted");
      }),
    );
    const said = await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\n\r\n"]);
    expect(said.text).toContain("abc");
    expect(said.text).not.toContain("0\r\n\r\n");
  });
});

describe("connection limits", () => {
  test("connections beyond the cap of one client, or of all, are closed at once, and a place comes free again", async () => {
    for (const cap of [{ connectionsPerClientMax: 2 }, { connectionsMax: 2 }]) {
      const port = await serve(echo, { ...QUICK, headersMs: 400, ...cap });
      const idle = [talk(port, ["GET"]), talk(port, ["GET"])];
      await Bun.sleep(50);
      const refused = await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\n\r\n"]);
      expect(refused.text).toBe("");
      await Promise.all(idle);
      expect(
        statusOf(await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"])),
      ).toBe(200);
    }
  });

  test("a half-closed client frees its slot once, not again when it disconnects", async () => {
    const port = await serve(echo, { ...HTTP_LIMITS, connectionsPerClientMax: 2 });
    const idle = (): Promise<Said> => talk(port, ["GET"], { holdMs: 1_000 });
    const first = idle();
    const socket = connect({ port, host: "127.0.0.1", allowHalfOpen: true }, () =>
      socket.end("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
    );
    await new Promise((resolve) => socket.resume().once("close", resolve));
    const second = idle();
    await Bun.sleep(50);
    expect((await idle()).isClosed).toBe(true);
    expect([(await first).isClosed, (await second).isClosed]).toEqual([false, false]);
  });

  test("close lets a request in progress end and takes no new one", async () => {
    const [begun, refused] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const server = await listenHttp({ host: "127.0.0.1", port: 0 }, async () => {
      begun.resolve();
      await refused.promise;
      return textAnswer(200, "text/plain", "late");
    });
    const asked = talk(server.port, ["GET / HTTP/1.1\r\nHost: x\r\n\r\n"]);
    await begun.promise;
    const closing = server.close(20_000);
    expect(
      (await talk(server.port, ["GET / HTTP/1.1\r\nHost: x\r\n\r\n"], { holdMs: 300 })).text,
    ).toBe("");
    refused.resolve();
    expect((await asked).text).toContain("late");
    await closing;
  });

  test("close does not wait for idle clients, and waits a bounded time for active ones", async () => {
    for (const [request, graceMs] of [
      ["", 600_000],
      ["GET / HTTP/1.1\r\nHost: x\r\n\r\n", 10],
    ] as const) {
      const asked = Promise.withResolvers<void>();
      const server = await listenHttp({ host: "127.0.0.1", port: 0 }, () => {
        asked.resolve();
        return new Promise(() => {});
      });
      const said = talk(server.port, [request]);
      if (request !== "") await asked.promise;
      await server.close(graceMs);
      expect(await said).toMatchObject({ text: "", isClosed: true });
    }
  });

  test("a handler that throws reveals nothing to the client, and logs the cause", async () => {
    const log = spyOn(process.stderr, "write").mockReturnValue(true);
    const port = await serve(() => {
      throw new Error("secret path /var/lib");
    });
    const said = await talk(port, ["GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"]);
    expect(statusOf(said)).toBe(500);
    expect(said.text).not.toContain("secret");
    expect(log.mock.calls.join()).toContain("secret path /var/lib");
    log.mockRestore();
  });
});

describe("the last response of a connection", () => {
  const BYTES = 512 * 1_024;
  /** Returns the length of the body that a client gets, which begins to read only after `meanwhile`. */
  async function readLate(meanwhile: (socket: Socket) => Promise<unknown>): Promise<number> {
    const asked = Promise.withResolvers();
    const answer = () => {
      asked.resolve();
      return textAnswer(200, "text/plain", "x".repeat(BYTES));
    };
    const port = await serve(answer, { ...HTTP_LIMITS, headersMs: 60_000 });
    const socket = connect(port, "127.0.0.1").on("error", () => {});
    const closed = new Promise((resolve) => socket.on("close", resolve));
    socket.pause().write("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    await asked.promise;
    await Bun.sleep(50);
    await meanwhile(socket);
    let text = "";
    socket.on("data", (chunk) => (text += chunk)).resume();
    await closed;
    return text.split("\r\n\r\n")[1]?.length ?? 0;
  }

  test("ends whole if its client sends more before it reads", async () => {
    const sendMore = (socket: Socket) => new Promise((resolve) => socket.write("\r\n", resolve));
    expect(await readLate(sendMore)).toBe(BYTES);
  });

  test("ends whole if the server closes meanwhile", async () => {
    expect(await readLate(() => open.pop().close(2_000))).toBe(BYTES);
  });
});

test("a long body in parts arrives whole, also compressed, and a HEAD gets only its length", async () => {
  const parts = [10, 700_000, 0, 900_000].map((bytes) => randomBytes(bytes));
  const whole = Buffer.concat(parts);
  const port = await serve((request) =>
    gzipped(request, { status: 200, headers: {}, ...bodyOf(parts) }),
  );
  for (const encoding of ["identity", "gzip"]) {
    const answer = await fetch(`http://127.0.0.1:${port}/`, {
      headers: { "accept-encoding": encoding },
    });
    expect(whole.equals(await answer.bytes())).toBeTrue();
  }
  const { text } = await talk(port, ["HEAD / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"]);
  expect(text).toContain(`content-length: ${whole.length}\r\n`);
  expect(text).toEndWith("\r\n\r\n");
});
