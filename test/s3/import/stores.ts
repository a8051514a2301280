/** What the tests of copies between stores share: clients, the command, and all that a bucket shows. */
import * as sdk from "@aws-sdk/client-s3";
import type { UpBench } from "../../node/up-bench.ts";

export const MIB = 1_024 * 1_024;
export const ODD_KEY = "a b+c/é&%41.txt";

export const clientOf = (
  endpoint: string,
  accessKeyId: string,
  secretAccessKey: string,
  region = "us-east-1",
): sdk.S3 =>
  new sdk.S3({
    endpoint,
    region,
    forcePathStyle: true,
    credentials: { accessKeyId, secretAccessKey },
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
  });

/** Starts `cairn s3 WORDS` with another store's key in its environment. */
export function startS3(bench: UpBench, env: Record<string, string>, ...words: string[]) {
  const child = Bun.spawn([...bench.program, "s3", ...words], {
    env: { ...bench.env, ...env, CAIRN_CLUSTER: bench.data },
    stderr: "pipe",
  });
  const ended = Promise.all([child.stdout.text(), child.stderr.text(), child.exited]).then(
    ([stdout, stderr, status]) => ({ stdout, stderr, status }),
  );
  return Object.assign(ended, { child });
}

export async function putInParts(
  s3: sdk.S3,
  place: sdk.CreateMultipartUploadRequest,
  sizes: readonly number[],
): Promise<void> {
  const { UploadId } = await s3.createMultipartUpload(place);
  const upload = { Bucket: place.Bucket, Key: place.Key, UploadId };
  const Parts: sdk.CompletedPart[] = [];
  for (const [at, size] of sizes.entries()) {
    const part = { ...upload, PartNumber: at + 1, Body: new Uint8Array(size).fill(at + 1) };
    Parts.push({ PartNumber: at + 1, ETag: (await s3.uploadPart(part)).ETag });
  }
  await s3.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
}

async function objectOf(s3: sdk.S3, place: sdk.GetObjectRequest): Promise<object> {
  const got = await s3.getObject(place);
  const hash = Bun.hash(await got.Body!.transformToByteArray());
  const tags = got.TagCount ? (await s3.getObjectTagging(place)).TagSet : [];
  return {
    hash,
    headers: [got.ContentType, got.CacheControl, got.ContentDisposition, got.ContentEncoding],
    metadata: got.Metadata,
    tags: Object.fromEntries(tags!.map(({ Key, Value }) => [Key, Value])),
    locks: [got.ObjectLockMode, got.ObjectLockRetainUntilDate, got.ObjectLockLegalHoldStatus],
    etag: got.ServerSideEncryption === undefined ? got.ETag : "encrypted",
  };
}

/** The current objects of a bucket, with all that a client can read of them. */
export async function objectsOf(s3: sdk.S3, Bucket: string): Promise<object[]> {
  const { Contents = [] } = await s3.listObjectsV2({ Bucket });
  return Promise.all(
    Contents.map(async ({ Key }) => ({ Key, ...(await objectOf(s3, { Bucket, Key })) })),
  );
}

/** Every version and delete marker. Pages of one entry keep the order of both kinds. */
export async function versionsOf(s3: sdk.S3, Bucket: string): Promise<object[]> {
  const versions: object[] = [];
  for (let marker = {}; ;) {
    const page = await s3.listObjectVersions({ Bucket, MaxKeys: 1, ...marker });
    for (const { Key, IsLatest } of page.DeleteMarkers ?? []) versions.push({ Key, IsLatest });
    for (const { Key, IsLatest, VersionId } of page.Versions ?? [])
      versions.push({ Key, IsLatest, ...(await objectOf(s3, { Bucket, Key, VersionId })) });
    if (!page.IsTruncated) return versions;
    marker = { KeyMarker: page.NextKeyMarker, VersionIdMarker: page.NextVersionIdMarker };
  }
}
