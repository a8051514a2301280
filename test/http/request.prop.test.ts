/** Heads and bodies of HTTP requests: what was written is read, however it is cut, and nothing that two readers could take for two things is read at all. */
import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import { concatBytes, equalBytes, utf8 } from "../../src/engine/base/bytes.ts";
import { EngineError } from "../../src/engine/base/errors.ts";
import { BodyReader } from "../../src/engine/http/body.ts";
import { parseHead } from "../../src/engine/http/head.ts";

const LIMIT = { bytesMax: 10_000, tooLarge: "HTTP_BODY_TOO_LARGE" } as const;
const piece = fc.uint8Array({ minLength: 1, maxLength: 60 });
const cuts = fc.array(fc.integer({ min: 1, max: 12 }), { minLength: 1, maxLength: 20 });

/** All of it, a few bytes at a time, as long as the reader takes everything; how much it took. */
function feed(reader: BodyReader, bytes: Uint8Array, sizes: readonly number[]): number {
  let at = 0;
  for (let turn = 0; at < bytes.length && !reader.isDone; turn++) {
    const part = bytes.subarray(at, at + (sizes[turn % sizes.length] ?? 1));
    const taken = reader.push(part);
    at += taken;
    if (taken < part.length) break;
  }
  return at;
}

type Chunk = { readonly data: Uint8Array; readonly isUpper: boolean; readonly extension: string };
const chunk: fc.Arbitrary<Chunk> = fc.record({
  data: piece,
  isUpper: fc.boolean(),
  extension: fc.constantFrom("", ";a=b", " ; x", "\t"),
});
const sizeOf = ({ data, isUpper }: Chunk): string =>
  isUpper ? `0${data.length.toString(16).toUpperCase()}` : data.length.toString(16);
const written = (chunks: readonly Chunk[], trailers: readonly string[]): Uint8Array =>
  concatBytes(
    ...chunks.flatMap((each) => [
      utf8(`${sizeOf(each)}${each.extension}\r\n`),
      each.data,
      utf8("\r\n"),
    ]),
    utf8(`0\r\n${trailers.map((each) => `${each}\r\n`).join("")}\r\n`),
  );
const trailers = fc.array(fc.constantFrom("x-sum: 7", 'etag: "1"', "x-empty:"), { maxLength: 3 });

describe("a body in chunks", () => {
  test("gives its data however it is split, and leaves the bytes after it", async () => {
    await fc.assert(
      fc.property(
        fc.array(chunk, { maxLength: 8 }),
        trailers,
        cuts,
        piece,
        (chunks, ends, sizes, behind) => {
          const bytes = written(chunks, ends);
          const reader = new BodyReader(null, LIMIT);
          expect(feed(reader, concatBytes(bytes, behind), sizes)).toBe(bytes.length);
          expect(reader.isDone).toBe(true);
          expect(reader.whole()).toEqual(concatBytes(...chunks.map(({ data }) => data)));
        },
      ),
    );
  });

  test("is not done before its last byte", async () => {
    await fc.assert(
      fc.property(fc.array(chunk, { maxLength: 4 }), trailers, fc.nat(), (chunks, ends, at) => {
        const bytes = written(chunks, ends);
        const reader = new BodyReader(null, LIMIT);
        reader.push(bytes.subarray(0, at % bytes.length));
        expect(reader.isDone).toBe(false);
      }),
    );
  });

  test("is refused if it is malformed, or too long before its data arrives", () => {
    const codeOf = (text: string): string => {
      const reader = new BodyReader(null, { ...LIMIT, bytesMax: 8 });
      try {
        for (const byte of utf8(text)) reader.push(Uint8Array.of(byte));
        return "taken";
      } catch (error) {
        return error instanceof EngineError ? error.code : "thrown";
      }
    };
    for (const text of [
      "zz\r\n",
      "\r\n",
      "3\n",
      "3;\n",
      "3;\0\r\n",
      "3\r\nabc\n0\r\n\r\n",
      "-3\r\n",
      "0x3\r\n",
      "3\r\nabcd\r\n",
      "3 3\r\n",
      `1${";".padEnd(2_000, "x")}`,
      "123456789\r\n",
      `0\r\n${"a: b\r\n".repeat(3_000)}`,
    ])
      expect([text.slice(0, 20), codeOf(text)]).toEqual([text.slice(0, 20), "USAGE"]);
    expect(codeOf("9\r\n")).toBe("HTTP_BODY_TOO_LARGE");
    expect(codeOf("5\r\nabcde\r\n4\r\n")).toBe("HTTP_BODY_TOO_LARGE");
    expect(codeOf("5\r\nabcde\r\n3\r\nabc\r\n0\r\n\r\n")).toBe("taken");
  });
});

test("a body of a known length consumes exactly that many bytes", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), piece, cuts, (body, behind, sizes) => {
      const reader = new BodyReader(body.length, LIMIT);
      expect(feed(reader, concatBytes(body, behind), sizes)).toBe(body.length);
      expect(reader.whole()).toEqual(body);
    }),
  );
});

test("a body may come in any number of pieces", () => {
  const body = new Uint8Array(1_000_000).map((_, at) => at);
  const reader = new BodyReader(body.length, LIMIT);
  for (let at = 0; at < body.length; at++) reader.push(body.subarray(at, at + 1));
  expect(equalBytes(reader.whole(), body)).toBe(true);
  expect(reader.heldBytes).toBe(body.length); // the room doubles, but not beyond what can come
});

describe("heads", () => {
  const name = fc.constantFrom(
    "x-a",
    "X-A",
    "If-Match",
    "Accept",
    "authorization",
    "x-cairn-min-version",
  );
  const value = fc.stringMatching(/^[!-~]([ -~]{0,20}[!-~])?$/);
  const field = fc.tuple(name, value, fc.constantFrom("", " ", "\t ", "  "));

  test("keep method and target as sent, with lower-case names and trimmed values", async () => {
    const target = fc.stringMatching(/^\/[!-~]{0,40}$/);
    await fc.assert(
      fc.property(
        fc.constantFrom("GET", "PUT", "M-SEARCH", "get"),
        target,
        fc.array(field, { maxLength: 8 }),
        (method, path, fields) => {
          const text = [
            `${method} ${path} HTTP/1.1`,
            "Host: a",
            ...fields.map(([key, said, space]) => `${key}:${space}${said}${space}`),
          ].join("\r\n");
          const head = parseHead(text);
          if (typeof head === "number") throw new Error(`refused with ${head}`);
          const wanted = new Map<string, string[]>([["host", ["a"]]]);
          for (const [key, said] of fields)
            wanted.set(key.toLowerCase(), [...(wanted.get(key.toLowerCase()) ?? []), said]);
          expect([head.method, head.target]).toEqual([method, path]);
          expect([...head.fields.headers].sort()).toEqual(
            [...wanted].map(([key, all]) => [key, all.join(", ")] as [string, string]).sort(),
          );
        },
      ),
    );
  });

  const refused: readonly (readonly [status: number, lines: readonly string[]])[] = [
    [400, [""]],
    [400, ["GET /"]],
    [400, ["GET  / HTTP/1.1", "Host: a"]],
    [400, ["GET / HTTP/1.1 ", "Host: a"]],
    [400, ["GET /a b HTTP/1.1", "Host: a"]],
    [400, ["GET /\x7f HTTP/1.1", "Host: a"]],
    [400, ["GET /\xfc HTTP/1.1", "Host: a"]],
    [400, ["GE\x00T / HTTP/1.1", "Host: a"]],
    [400, ["GET / http/1.1", "Host: a"]],
    [505, ["GET / HTTP/2.0", "Host: a"]],
    [400, ["GET / HTTP/1.1"]],
    [400, ["GET / HTTP/1.1", "Host: a", "Host: a"]],
    [400, ["GET / HTTP/1.1", "Host: a", "x-a : 1"]],
    [400, ["GET / HTTP/1.1", "Host: a", " folded"]],
    [400, ["GET / HTTP/1.1", "Host: a", "x-a: 1\n2"]],
    [400, ["GET / HTTP/1.1", "Host: a", "x-a: 1\r2"]],
    [400, ["GET / HTTP/1.1", "Host: a", "no colon"]],
    [400, ["GET / HTTP/1.1", "Host: a", "colonless"]],
    [400, ["GET / HTTP/1.1", "Host: a", ": no name"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length: 3", "Content-Length: 3"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length: 3", "Transfer-Encoding: chunked"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length: +3"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length: 3, 3"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length: 0x3"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Content-Length:"]],
    [400, ["POST / HTTP/1.1", "Host: a", "Transfer-Encoding: gzip, chunked"]],
    [
      400,
      ["POST / HTTP/1.1", "Host: a", "Transfer-Encoding: chunked", "Transfer-Encoding: chunked"],
    ],
    [400, ["POST / HTTP/1.0", "Transfer-Encoding: chunked"]],
    [417, ["POST / HTTP/1.1", "Host: a", "Content-Length: 3", "Expect: miracles"]],
    [431, ["GET / HTTP/1.1", "Host: a", ...Array.from({ length: 100 }, (_, at) => `x-${at}: 1`)]],
  ];
  test("that are invalid or ambiguous give only an error status", () => {
    for (const [status, lines] of refused)
      expect([lines, parseHead(lines.join("\r\n"))]).toEqual([lines, status]);
  });

  test("full of blanks cost no more than others, so they cannot stall the node", () => {
    const inside = `y${" \t".repeat(100_000)}y`; // more than a request may have: what looks at each blank anew takes minutes, and the test's time is over
    const head = parseHead(`GET / HTTP/1.1\r\nHost: a\r\nx-a: ${inside} `);
    expect(typeof head === "number" ? head : head.fields.headers.get("x-a")).toBe(inside);
  });

  test("parse the same whatever the fields of the previous request were", async () => {
    const lines = fc.constantFrom(
      "Host: a",
      "Host: b",
      "Content-Length: 3",
      "Connection: close",
      "Expect: 100-continue",
      "no colon",
    );
    const text = fc.tuple(
      fc.constantFrom("GET / HTTP/1.1", "PUT /b HTTP/1.1", "GET / HTTP/1.0"),
      fc.array(lines, { maxLength: 2 }),
    );
    await fc.assert(
      fc.property(text, text, ([first, before], [line, fields]) => {
        const last = parseHead([first, ...before].join("\r\n"));
        const said = [line, ...fields].join("\r\n");
        expect(parseHead(said, typeof last === "number" ? null : last.fields)).toEqual(
          parseHead(said),
        );
      }),
      {
        examples: [
          [
            ["GET / HTTP/1.1", ["Host: a"]],
            ["GET / HTTP/1.0", ["Host: a"]],
          ],
        ],
      },
    );
  });

  test("tell where the body ends and whether another request may follow", () => {
    const seen = (...lines: string[]): unknown => {
      const head = parseHead(lines.join("\r\n"));
      return typeof head === "number"
        ? head
        : [head.fields.bodyBytes, head.fields.wantsContinue, head.fields.isLast];
    };
    expect(seen("GET / HTTP/1.1", "Host: a")).toEqual([0, false, false]);
    expect(
      seen("GET / HTTP/1.1", "Host: a", ...Array.from({ length: 99 }, (_, at) => `x-${at}: 1`)),
    ).toEqual([0, false, false]);
    expect(seen("PUT / HTTP/1.1", "Host: a", "Content-Length: 12", "Expect: 100-Continue")).toEqual(
      [12, true, false],
    );
    expect(seen("PUT / HTTP/1.1", "Host: a", "Transfer-Encoding: Chunked")).toEqual([
      null,
      false,
      false,
    ]);
    expect(seen("GET / HTTP/1.1", "Host: a", "Connection: x, Close")).toEqual([0, false, true]);
    expect(seen("GET / HTTP/1.1", "Host: a", "Connection: closed")).toEqual([0, false, false]);
    expect(seen("GET / HTTP/1.0")).toEqual([0, false, true]);
    expect(seen("PUT / HTTP/1.0", "Content-Length: 12", "Expect: 100-continue")).toEqual([
      12,
      false,
      true,
    ]); // RFC 9110 section 10.1.1
  });
});
