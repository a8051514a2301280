/** A request's body stays with its connection, which checks the count of every reader. */

import { expect, test } from "bun:test";
import { S3_LIMITS, S3Connection } from "../../src/engine/node/s3/connection.ts";
import type { ClientRequest } from "../../src/engine/node/s3/exchange.ts";
import { checkStoredSize } from "../../src/engine/s3/api/data/intake.ts";
import { readBody, roomyBacklog } from "./port.ts";

/** A chunked request whose body `abcde` came with its head. */
function arrived(): ClientRequest {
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
      "PUT /b/k HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n3\r\ncde\r\n0\r\n\r\n",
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
