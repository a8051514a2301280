/** Long copies and overtaken completions, through the gateway and a real connection, on timers that the test fires. */

import { afterAll, expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { S3 } from "@aws-sdk/client-s3";
import { S3Client } from "../../src/engine/client/s3.ts";
import { Future, taskOf, toPromise } from "../../src/engine/host/task.ts";
import { S3_LIMITS } from "../../src/engine/node/s3/connection.ts";
import type { ClientRequest } from "../../src/engine/node/s3/exchange.ts";
import { type GatewayOptions, S3Gateway } from "../../src/engine/s3/api/gateway.ts";
import type { S3Command } from "../../src/engine/s3/metadata/commands.ts";
import { uploadIdOf } from "../../src/engine/s3/metadata/format.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import { Master, PLAIN } from "./master.ts";
import { listenS3 } from "./port.ts";

const master = new Master();
master.upgrade();
master.put("k");
const keyring = new Keyring(new Uint8Array(32));
const timers = new Set<() => void>();
/** How many timers fire while a copy waits for its commit. */
let beatCount = 0;
/** The next of these runs just before each commit of the gateway. */
const rivals: (() => void)[] = [];
let nowMs = 0;

const doneWith = <T>(value: T): Future<T> => {
  const future = new Future<T>();
  future.resolve(value);
  return future;
};
const table = {
  mover: { sharers: 1 },
  commit(command: S3Command) {
    for (let count = 0; count < beatCount; count++)
      for (const work of [...timers]) if (timers.delete(work)) work();
    rivals.shift()?.();
    return doneWith(master.run(command));
  },
  deps: {
    read: (work: (rows: S3Rows) => unknown) => work(master.rows),
    ask: () => doneWith({ kind: "table.version", version: 0 }),
    monotonicMs: () => nowMs,
    timeMs: Date.now,
    timer(_ms: number, _name: string, work: () => void) {
      timers.add(work);
      return () => timers.delete(work);
    },
  },
};
const gateway = new S3Gateway({
  reads: "linearizable",
  domain: null,
  name: "a",
  health: () => ({ ready: true, missing: [] }),
  table: () => table,
  keyring: () => keyring,
  lanes: () => null,
  acls: { isDue: () => false },
  onBug: console.error,
} as unknown as GatewayOptions);
function answer(request: ClientRequest) {
  const read = request.read.bind(request);
  const asTasks = { lane: null, port: "s3", read: (offset: number) => taskOf(read(offset)) };
  return toPromise(gateway.answer(Object.assign(request, asTasks) as never));
}
const server = await listenS3({ host: "127.0.0.1", port: 0 }, { answer, failed() {} }, S3_LIMITS);
afterAll(() => server.close(0));

const url = `http://127.0.0.1:${server.port}`;
const client = new S3Client({ ...keyring.root, url, region: "us-east-1" }, 60_000);
const copyTo = (key: string, more = {}) => ({
  method: "PUT",
  path: `docs/${key}`,
  headers: { "x-amz-copy-source": "docs/k", ...more },
});

async function rawCopy(version: string): Promise<string> {
  const { target, headers } = client.sign(copyTo("raw"));
  const fields = Object.entries({ ...headers, connection: "close" });
  const socket = connect(server.port, "127.0.0.1");
  let text = "";
  socket.on("data", (piece) => {
    text += piece;
  });
  socket.write(
    `PUT ${target} HTTP/${version}\r\n${fields.map((it) => `${it.join(": ")}\r\n`).join("")}\r\n`,
  );
  await once(socket, "close");
  return text;
}

test("a short copy has its length and its version, and leaves no timer", async () => {
  beatCount = 0;
  expect(await rawCopy("1.1")).toMatch(/content-length: .*x-cairn-version: .*\?>\n<CopyObj/s);
  expect(timers.size).toBe(0);
});

test("a long copy sends 200 and blanks, in chunks unless the client has HTTP/1.0", async () => {
  beatCount = 3;
  const [chunked, plain] = [await rawCopy("1.1"), await rawCopy("1.0")];
  expect(chunked).toMatch(/^HTTP\/1.1 200 .*chunked.*\n1\r\n \r\n.*Result>\r\n0\r\n\r\n$/s);
  expect(plain).toMatch(/x-amz-request-id: a-.*\r\n\r\n<\?xml[^>]*>\n {2}<CopyObjectResult.*>$/s);
  expect(plain).not.toMatch(/chunked|content-length|x-cairn-version/);
  expect(timers.size).toBe(0);
});

test("the SDK and Cairn's own client find the result or the error after the blanks", async () => {
  beatCount = 2;
  const { accessKey: accessKeyId, secretKey: secretAccessKey } = keyring.root;
  const credentials = { accessKeyId, secretAccessKey };
  const options = { region: "us-east-1", forcePathStyle: true, maxAttempts: 1 };
  const sdk = new S3({ endpoint: url, credentials, ...options });
  const copy = { Bucket: "docs", Key: "new", CopySource: "docs/k", IfNoneMatch: "*" };
  expect((await sdk.copyObject(copy)).CopyObjectResult).toHaveProperty("ETag");
  await expect(sdk.copyObject(copy)).rejects.toMatchObject({ name: "PreconditionFailed" });
  sdk.destroy();
  const own = () => client.xml(copyTo("own", { "if-none-match": "*" }), "CopyObjectResult");
  expect((await own()).text("ETag")).not.toBeNull();
  await expect(own()).rejects.toMatchObject({ code: "S3_CONFLICT" });
});

test("a completion that a part overtakes fails only if the part differs, or keeps coming", async () => {
  beatCount = 0;
  const [same, other] = ["a".repeat(32), "b".repeat(32)];
  const completeAmid = async (...etags: string[]): Promise<string> => {
    const upload = master.run({ kind: "begin", ...PLAIN, key: "parts" }).stamp;
    const send = (etag: string): void => {
      master.run({
        kind: "part",
        ...PLAIN,
        key: "parts",
        upload,
        number: 1,
        etag,
        chunk: master.newChunk(9),
      });
      nowMs += 2_000;
    };
    send(same);
    rivals.splice(0, rivals.length, ...etags.map((etag) => () => send(etag)));
    const body = `<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>${same}</ETag></Part></CompleteMultipartUpload>`;
    const query = { uploadId: uploadIdOf(master.rows, upload) };
    const { target, headers } = client.sign({ method: "POST", path: "docs/parts", query, body });
    return (await fetch(url + target, { method: "POST", headers, body })).text();
  };
  expect(await completeAmid(same, same)).toContain("<CompleteMultipartUploadResult");
  expect(await completeAmid(other)).toContain("<Code>InvalidPart<");
  expect(await completeAmid(same, same, same)).toContain("<Code>SlowDown<");
});
