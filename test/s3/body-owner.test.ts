/** A request's body stays with its connection, which checks the count of every reader. */

import { expect, test } from "bun:test";
import { S3_LIMITS, S3Connection } from "../../src/engine/node/s3/connection.ts";
import type { ClientRequest } from "../../src/engine/node/s3/exchange.ts";
import { checkStoredSize } from "../../src/engine/s3/api/data/intake.ts";
import { readBody, roomyBacklog } from "./port.ts";

/** A chunked request whose whole body came with its head. */
function arrived(chunks: readonly string[] = ["ab", "cde"]): ClientRequest {
  const framed = chunks.map((chunk) => `${chunk.length.toString(16)}\r\n${chunk}\r\n`);
  let request!: ClientRequest;
  const answer = (given: ClientRequest) => {
    request = given;
    return new Promise<null>(() => {});
  };
  const options = {
    tlsVersion: () => null,
    socket: {},
    handler: { answer },
    limits: S3_LIMITS,
    backlog: roomyBacklog(),
  };
  new S3Connection(options as never).take(
    Buffer.from(
      `PUT /b/k HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n${framed.join("")}0\r\n\r\n`,
    ),
  );
  return request;
}

test("a body that another thread has a copy of can be read from its start, or from the copy's end", async () => {
  const request = arrived();
  expect(Buffer.from(request.peekArrived()!).toString()).toBe("abcde");
  expect(await request.read(5)).toBeNull();
  expect((await readBody(request)).toString()).toBe("abcde");
});

test("a buffer is freed only after the last of its pieces, also if short ones lie between them", async () => {
  const chunks = ["a".repeat(20_000), "b", "c".repeat(20_000)];
  const request = arrived(chunks);
  let [offset, piece] = [0, new Uint8Array(0)];
  for (const chunk of chunks) {
    piece = (await request.read(offset))!;
    expect(Buffer.from(piece).toString() === chunk).toBe(true);
    offset += piece.length;
    request.recycle(piece);
  }
  expect(piece).toHaveLength(0);
});

test("a reader that has missed a piece gets an error, and not the rest", async () => {
  const request = arrived();
  await expect(request.read(5)).rejects.toThrow("every byte");
  await request.read(0);
  await expect(request.read(0)).rejects.toThrow("every byte");
});

test("data is committed only if as many bytes were stored as were read", () => {
  const check =
    (stored: object, isSealed = false) =>
    () =>
      checkStoredSize({ size: 5, chunk: null, inline: null, ...stored }, isSealed);
  for (const right of [{ inline: new Uint8Array(5) }, { chunk: { size: 5 } }, { size: 0 }])
    expect(check(right)).not.toThrow();
  for (const wrong of [{}, { inline: new Uint8Array(4) }, { chunk: { size: 6 } }])
    expect(check(wrong)).toThrow("every byte");
  expect(check({ chunk: { size: 5 } }, true)).toThrow("every byte");
});
