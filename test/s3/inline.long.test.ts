/** Objects that are stored with their metadata, on three real nodes, through the AWS SDK. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import type { S3 } from "@aws-sdk/client-s3";
import { liveCluster } from "../cluster/cluster.ts";
import { bytesAt, md5, outcomeOf, randomBytes, s3Json, sdkAt } from "./cluster.ts";

setDefaultTimeout(60_000);
const live = liveCluster(60_000);
const Bucket = "small";
const LIMIT = 4_096;
let [a, b] = [] as unknown as [S3, S3];

beforeAll(async () => {
  [a, b] = [sdkAt(live, 0), sdkAt(live, 1)];
  await a.createBucket({ Bucket });
});

const chunkCount = async (): Promise<number | undefined> =>
  (await s3Json<{ chunks: number }>(live, "scrub"))[0]?.chunks;

test("an object is inline up to the limit, encrypted or not, and reads by range on any node", async () => {
  for (const more of [{}, { ServerSideEncryption: "AES256" } as const])
    for (const size of [1, LIMIT, LIMIT + 1]) {
      const [Key, Body] = [`${size}/${Object.keys(more)}`, randomBytes(size)];
      await a.putObject({ Bucket, Key, Body, ...more });
      expect(await bytesAt(b, Bucket, Key)).toEqual(Body);
      const from = size >> 1;
      const part = await b.getObject({ Bucket, Key, Range: `bytes=${from}-${from + 9}` });
      expect(await part.Body?.transformToByteArray()).toEqual(Body.slice(from, from + 10));
    }
  expect(await chunkCount()).toBe(2);
});

test("a copy, a re-encrypted copy and a part keep the data after its source is gone", async () => {
  const [Body, CopySource] = [randomBytes(1_000), `${Bucket}/source`];
  expect((await a.putObject({ Bucket, Key: "source", Body })).ETag).toBe(`"${md5(Body)}"`);
  await b.copyObject({ Bucket, Key: "source", CopySource, MetadataDirective: "REPLACE" });
  await b.putObjectTagging({ Bucket, Key: "source", Tagging: { TagSet: [] } });
  await b.copyObject({ Bucket, Key: "copy", CopySource });
  await b.copyObject({ Bucket, Key: "sealed", CopySource, ServerSideEncryption: "AES256" });
  const { UploadId } = await b.createMultipartUpload({ Bucket, Key: "parts" });
  const upload = { Bucket, Key: "parts", UploadId };
  const { CopyPartResult } = await b.uploadPartCopy({ ...upload, PartNumber: 1, CopySource });
  const Parts = [{ PartNumber: 1, ETag: CopyPartResult?.ETag }];
  await b.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
  await a.deleteObject({ Bucket, Key: "source" });
  for (const Key of ["copy", "sealed", "parts"])
    expect(await bytesAt(a, Bucket, Key)).toEqual(Body);
});

test("a body with a wrong checksum is not stored, and a quota counts inline data", async () => {
  const [Body, ContentMD5] = [randomBytes(1_000), new Uint8Array(16).toBase64()];
  expect(await outcomeOf(a.putObject({ Bucket, Key: "bad", Body, ContentMD5 }))).toBe(
    "400 BadDigest",
  );
  expect(await outcomeOf(a.getObject({ Bucket, Key: "bad" }))).toBe("404 NoSuchKey");
  await a.createBucket({ Bucket: "limited" });
  await s3Json(live, "bucket", "quota", "limited", "1500");
  const put = (Key: string) => outcomeOf(a.putObject({ Bucket: "limited", Key, Body }));
  expect([await put("one"), await put("one"), await put("two")]).toEqual([
    "ok",
    "ok",
    expect.stringContaining("QuotaExceeded"),
  ]);
});
