/**
 * Whole one-node clusters, written through boto3 and stopped, run again on this build. Their keys
 * protect nothing. `fixtures/formats/s3-v1-cluster` is from release 0.2.0, which lacks format 3.
 */
import { expect, setDefaultTimeout, test } from "bun:test";
import { unpackCluster } from "../cluster/stored.ts";
import { UpBench } from "../node/up-bench.ts";
import { chunkFiles, outcomeOf, s3Json, sdkAt, sendRaw, signRaw } from "./cluster.ts";

setDefaultTimeout(60_000);
const Bucket = "docs";

async function start(bench: UpBench, name: string) {
  await unpackCluster(name, bench.data);
  const up = await bench.up("--no-merge");
  const s3 = sdkAt(up, 0);
  return {
    s3,
    url: up.ready.nodes[0]!.s3,
    dir: up.ready.nodes[0]!.dir,
    textOf: async (Key: string, more = {}) =>
      (await s3.getObject({ Bucket, Key, ...more })).Body?.transformToString(),
    collect: () => s3Json({ bench }, "gc", "--grace", "0", "--yes"),
    async finishUpload(): Promise<void> {
      const named = {
        Bucket,
        Key: "open",
        UploadId: (await s3.listMultipartUploads({ Bucket })).Uploads?.[0]?.UploadId,
      };
      const Parts = (await s3.listParts(named)).Parts!.map(({ PartNumber, ETag }) => ({
        PartNumber,
        ETag,
      }));
      await s3.completeMultipartUpload({ ...named, MultipartUpload: { Parts } });
    },
  };
}

test("objects of format 1 open whole, and are copied, counted, scrubbed and collected", async () => {
  await using bench = await UpBench.open();
  const { s3, dir, textOf, collect, finishUpload } = await start(bench, "s3-v1-cluster");
  const texts = {
    small: "second",
    empty: "",
    large: "0123456789".repeat(30_000),
    parts: `${"p".repeat(5 * 1_024 * 1_024)}last part`,
    open: "open part",
  };
  expect(await s3Json({ bench }, "du")).toMatchObject([
    { objects: 4, oldVersionBytes: 5, partBytes: 9 },
  ]);
  await s3.putObject({ Bucket, Key: "upgrades", ContentLength: 0, ServerSideEncryption: "AES256" });
  expect((await s3.listMultipartUploads({ Bucket })).Uploads?.[0]?.UploadId).toMatch(
    /^[\da-f]{16}$/,
  );
  await finishUpload();
  expect(await textOf("small", { VersionId: "null" })).toBe("first");
  await s3.createBucket({ Bucket: "copies" });
  for (const [Key, text] of Object.entries(texts)) {
    expect((await textOf(Key)) === text).toBe(true);
    await s3.copyObject({ Bucket: "copies", Key, CopySource: `docs/${Key}` });
  }
  const Objects = (await s3.listObjectVersions({ Bucket })).Versions!.map(({ Key, VersionId }) => ({
    Key,
    VersionId,
  }));
  await s3.deleteObjects({ Bucket, Delete: { Objects } });
  expect(await collect()).toMatchObject([{ live: { chunks: 5 }, deleted: { chunks: 1 } }]);
  expect(await s3Json({ bench }, "scrub")).toMatchObject([{ chunks: 5, damaged: 0 }]);
  for (const [Key, text] of Object.entries(texts)) {
    expect((await textOf(Key, { Bucket: "copies" })) === text).toBe(true);
    await s3.deleteObject({ Bucket: "copies", Key });
  }
  expect(await collect()).toMatchObject([{ live: { chunks: 0 }, deleted: { chunks: 5 } }]);
  expect(chunkFiles(dir)).toEqual([]);
});

test("format 3 of S3: shared and encrypted data, ACLs, settings and a quota read as they were written", async () => {
  await using bench = await UpBench.open();
  const { s3, textOf, collect, finishUpload } = await start(bench, "s3-v3");
  expect(await s3Json({ bench }, "du")).toMatchObject([
    { objects: 6, bytes: 70_050, quotaBytes: 1_024 * 1_024 },
  ]);
  await finishUpload();
  for (const Key of ["small", "parts"]) await s3.deleteObject({ Bucket, Key });
  expect(await collect()).toMatchObject([{ live: { chunks: 5 }, deleted: { chunks: 0 } }]);
  expect(await textOf("small copy")).toBe("first");
  expect(await textOf("parts copy")).toBe("one part");
  expect(await textOf("open")).toBe("open part");
  expect(await textOf("managed")).toBe("0123456789".repeat(7_000));
  const customer = { SSECustomerAlgorithm: "AES256", SSECustomerKey: "k".repeat(32) };
  expect(await textOf("customer", customer)).toBe("for key holders");
  expect((await s3.getObjectAcl({ Bucket, Key: "small copy" })).Grants).toHaveLength(2);
  expect(await outcomeOf(s3.putObject({ Bucket, Key: "denied", Body: "x" }))).toBe(
    "403 AccessDenied",
  );
  expect((await s3.putObject({ Bucket, Key: "new", Body: "x" })).ServerSideEncryption).toBe(
    "AES256",
  );
});

test("format 3 of S3: inline objects, plain and encrypted, read as they were written", async () => {
  await using bench = await UpBench.open();
  const { textOf } = await start(bench, "s3-v3-inline");
  expect(await s3Json({ bench }, "scrub")).toMatchObject([{ chunks: 0 }]);
  expect(await textOf("plain")).toBe("second");
  expect(await textOf("plain", { VersionId: "null" })).toBe("first");
  expect(await textOf("managed")).toBe("m".repeat(4_096));
  expect(await textOf("managed copy")).toBe("m".repeat(4_096));
  const customer = { SSECustomerAlgorithm: "AES256", SSECustomerKey: "k".repeat(32) };
  expect(await textOf("customer", customer)).toBe("for key holders");
});

test("format 4 of S3: a key that was taken over, a newer policy and checksum, and a conditional upload", async () => {
  await using bench = await UpBench.open();
  const { s3, url, finishUpload } = await start(bench, "s3-v4");
  expect(await s3Json({ bench }, "key", "list")).toContainEqual(
    expect.objectContaining({ accessKey: "web-app", name: "the shop", grants: ["docs:r"] }),
  );
  const keys = { accessKey: "web-app", secretKey: "the-old-secret" };
  const statusOf = async (path: string) =>
    (await sendRaw(signRaw(url, keys, { method: "GET", path }))).status;
  expect([await statusOf("/docs/summed"), await statusOf("/docs/old")]).toEqual([200, 403]);
  expect(await s3.headObject({ Bucket, Key: "summed", ChecksumMode: "ENABLED" })).toMatchObject({
    ChecksumSHA512: Bun.SHA512.hash("summed", "base64"),
  });
  // Release 0.3.0 began this upload, and stored this policy with its actions without effect.
  const earlier = { Bucket, Key: "earlier", UploadId: "u0000000000070000" };
  expect((await s3.listMultipartUploads({ Bucket })).Uploads?.[0]?.UploadId).toBe(earlier.UploadId);
  await s3.abortMultipartUpload(earlier);
  expect(await outcomeOf(s3.putObject({ Bucket: "idle", Key: "k", Body: "x" }))).toBe(
    "403 AccessDenied",
  );
  await s3.putObject({ Bucket, Key: "open", Body: "x" });
  expect(await outcomeOf(finishUpload())).toBe("412 PreconditionFailed");
});

test("format 5 of S3: queued garbage is collected, and the notes of the background work are read", async () => {
  await using bench = await UpBench.open();
  const { dir, textOf, collect, s3 } = await start(bench, "s3-v5");
  expect(await textOf("small")).toBe("s".repeat(5_000));
  expect(await textOf("large")).toBe("l".repeat(70_000));
  expect(await outcomeOf(s3.headObject({ Bucket, Key: "queued" }))).toStartWith("404");
  expect(chunkFiles(dir)).toHaveLength(2);
  await collect();
  expect(chunkFiles(dir)).toHaveLength(1);
});
