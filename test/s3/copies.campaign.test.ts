/** Copies, quotas and slow clients on three real nodes. */

import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readdirSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { join } from "node:path";
import type { S3 } from "@aws-sdk/client-s3";
import { liveCluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import {
  bytesAt,
  chunkFiles,
  headOf,
  md5,
  outcomeOf,
  randomBytes,
  s3Json,
  sdkAt,
  sendRaw,
  signRaw,
  type Unsigned,
} from "./cluster.ts";

setDefaultTimeout(120_000);
const live = liveCluster(60_000);
const Bucket = "copies";
const MIB = 1_024 * 1_024;
let [a, b, c] = [] as unknown as [S3, S3, S3];

beforeAll(async () => {
  [a, b, c] = [sdkAt(live, 0), sdkAt(live, 1), sdkAt(live, 2)];
  await b.createBucket({ Bucket });
});

const collect = () => s3Json(live, "gc", "--grace", "0", "--yes");
/** Chunks that have a file on any node. */
const storedCount = (): number =>
  new Set(
    live.ready.nodes.flatMap(({ dir }) =>
      chunkFiles(dir).map((path) => path.split("/").at(-1)?.slice(0, 32)),
    ),
  ).size;
const signed = (request: Unsigned) => signRaw(live.node(1).s3, live.ready.s3, request);

function open(request: Unsigned): Socket {
  const { hostname, port } = new URL(live.node(1).s3);
  const socket = connect(Number(port), hostname).on("error", () => {});
  socket.write(headOf(signed(request)));
  return socket;
}

async function transferCount(): Promise<number> {
  return ((await (await fetch(`${live.node(1).admin}/s3/status`)).json()) as { transfers: number })
    .transfers;
}

test("copies of objects and of whole parts store no data, and the last one keeps it", async () => {
  const bodies = [randomBytes(5 * MIB), randomBytes(MIB)];
  const whole = md5(Buffer.concat(bodies));
  const upload = async (
    Key: string,
    part: (named: {
      Bucket: string;
      Key: string;
      UploadId: string;
      PartNumber: number;
    }) => Promise<string | undefined>,
  ) => {
    const { UploadId = "" } = await a.createMultipartUpload({ Bucket, Key });
    const Parts = [];
    for (const PartNumber of [1, 2])
      Parts.push({ PartNumber, ETag: await part({ Bucket, Key, UploadId, PartNumber }) });
    return a.completeMultipartUpload({ Bucket, Key, UploadId, MultipartUpload: { Parts } });
  };
  const { ETag, Location } = await upload(
    "first",
    async (named) => (await b.uploadPart({ ...named, Body: bodies[named.PartNumber - 1]! })).ETag,
  );
  expect(Location).toBe(`${live.node(0).s3}/copies/first`);
  await c.copyObject({
    Bucket,
    Key: "first",
    CopySource: "copies/first",
    MetadataDirective: "REPLACE",
    Metadata: { new: "yes" },
  });
  await a.createBucket({ Bucket: "other" });
  const copied = await c.copyObject({ Bucket: "other", Key: "second", CopySource: "copies/first" });
  expect(copied.CopyObjectResult?.ETag).toBe(ETag);
  await upload("third", async (named) => {
    const CopySourceRange =
      named.PartNumber === 1 ? `bytes=0-${5 * MIB - 1}` : `bytes=${5 * MIB}-${6 * MIB - 1}`;
    return (await b.uploadPartCopy({ ...named, CopySource: "other/second", CopySourceRange }))
      .CopyPartResult?.ETag;
  });
  expect(storedCount()).toBe(2);
  await a.deleteObject({ Bucket, Key: "first" });
  await collect();
  expect(md5(await bytesAt(a, "other", "second"))).toBe(whole);
  expect((await a.headObject({ Bucket: "other", Key: "second" })).Metadata).toEqual({ new: "yes" });
  await a.deleteObject({ Bucket: "other", Key: "second" });
  await collect();
  expect(md5(await bytesAt(c, Bucket, "third"))).toBe(whole);
  await a.deleteObject({ Bucket, Key: "third" });
  await collect();
  expect(storedCount()).toBe(0);
});

test("a copy with another checksum algorithm computes it", async () => {
  await a.putObject({ Bucket, Key: "summed", Body: "text" });
  const { CopyObjectResult } = await b.copyObject({
    Bucket,
    Key: "summed",
    CopySource: "copies/summed",
    ChecksumAlgorithm: "SHA256",
  });
  expect(CopyObjectResult?.ChecksumSHA256).toBe(Bun.SHA256.hash("text", "base64"));
});

test("a copy onto itself never undoes a PUT, whether it shares or rewrites the data", async () => {
  for (let round = 0; round < 6; round++) {
    await a.putObject({ Bucket, Key: "raced", Body: new Uint8Array(4 * MIB) });
    const rewrites = round % 2 === 0 ? { ServerSideEncryption: "AES256" as const } : {};
    await Promise.all([
      b.copyObject({
        Bucket,
        Key: "raced",
        CopySource: "copies/raced",
        MetadataDirective: "REPLACE",
        ...rewrites,
      }),
      c.putObject({ Bucket, Key: "raced", Body: "new" }),
    ]);
    expect((await a.headObject({ Bucket, Key: "raced" })).ContentLength).toBe(3);
  }
});

test("a copy whose client has hung up does not replace what the client writes next", async () => {
  await a.putObject({ Bucket, Key: "large", Body: new Uint8Array(48 * MIB) });
  const headers = { "x-amz-copy-source": "copies/large", "x-amz-server-side-encryption": "AES256" };
  const socket = open({ method: "PUT", path: "/copies/abandoned", headers }).resume();
  await eventually(transferCount, (count) => count === 1 || socket.bytesRead > 0);
  socket.destroy();
  await b.putObject({ Bucket, Key: "abandoned", Body: "new" });
  await eventually(transferCount, (count) => count === 0);
  expect((await b.headObject({ Bucket, Key: "abandoned" })).ContentLength).toBe(3);
});

test("600 paused downloads hold up no other request", async () => {
  const sockets = Array.from({ length: 600 }, () =>
    open({ method: "GET", path: "/copies/large" }).pause(),
  );
  try {
    await eventually(transferCount, (count) => count === sockets.length, 60_000);
    const Body = randomBytes(MIB);
    await b.putObject({ Bucket, Key: "beside", Body });
    expect(md5(await bytesAt(b, Bucket, "beside"))).toBe(md5(Body));
  } finally {
    for (const socket of sockets) socket.destroy();
  }
  await eventually(transferCount, (count) => count === 0);
});

test("600 slow uploads hold up no other upload", async () => {
  const [body, sentBytes] = [new Uint8Array(MIB), 300_000];
  const sockets = Array.from({ length: 600 }, () =>
    open({ method: "PUT", path: "/copies/slow", body }),
  );
  for (const socket of sockets) socket.write(body.subarray(0, sentBytes));
  const trickle = setInterval(() => {
    for (const socket of sockets) socket.write("x");
  }, 2_000);
  try {
    // A store that lags is dropped from an upload, so no single node need have every draft.
    const drafts = async () =>
      new Set(
        live.ready.nodes.flatMap(({ dir }) =>
          readdirSync(join(dir, "chunks/tmp")).map((name) => name.slice(0, 32)),
        ),
      ).size;
    await eventually(drafts, (count) => count >= sockets.length, 60_000);
    const Body = randomBytes(MIB);
    await b.putObject({ Bucket, Key: "beside", Body });
    expect(md5(await bytesAt(c, Bucket, "beside"))).toBe(md5(Body));
    expect(await transferCount()).toBeGreaterThanOrEqual(sockets.length);
  } finally {
    clearInterval(trickle);
    for (const socket of sockets) socket.destroy();
  }
  await eventually(transferCount, (count) => count === 0);
});

test("a body that cannot fit the quota is refused before it is sent, and a replacement fits", async () => {
  await a.createBucket({ Bucket: "small" });
  await a.putObject({ Bucket: "small", Key: "k", Body: new Uint8Array(1_000) });
  await s3Json(live, "bucket", "quota", "small", "1K");
  const { text } = await sendRaw(
    signed({
      method: "PUT",
      path: "/small/more",
      headers: { expect: "100-continue" },
      body: "x".repeat(25),
    }),
  );
  expect(text).toMatch(/^HTTP\/1.1 403 .*QuotaExceeded/s);
  await b.putObject({ Bucket: "small", Key: "k", Body: new Uint8Array(1_024) });
  expect(
    await outcomeOf(c.copyObject({ Bucket: "small", Key: "copy", CopySource: "small/k" })),
  ).toBe("403 QuotaExceeded");
  expect(await s3Json(live, "du", "small")).toMatchObject([
    { objects: 1, bytes: 1_024, quotaBytes: 1_024 },
  ]);
});
