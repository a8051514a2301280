/** Fills a cluster with every kind of data, and reads all of it back as its clients would. */
import type { S3 } from "@aws-sdk/client-s3";
import { ALL_RIGHTS } from "../../src/engine/s3/policy/keys.ts";
import type { Cluster } from "../cluster/cluster.ts";
import { NodeClients } from "../cluster/service-load.ts";
import { md5, randomBytes, sdkAt } from "../s3/cluster.ts";
import { BLOCK, MIB } from "../volume/raw-nbd.ts";

export const CUSTOMER_KEY = {
  SSECustomerAlgorithm: "AES256",
  SSECustomerKey: Buffer.alloc(32, 7).toString("base64"),
  SSECustomerKeyMD5: Bun.MD5.hash(Buffer.alloc(32, 7), "base64"),
};
const SSE = { ServerSideEncryption: "AES256" } as const;

/** The output of a command that must succeed. */
export async function must(cluster: Cluster, ...words: string[]): Promise<string> {
  const { stdout, stderr, status } = await cluster.run(...words, "--timeout", "60s");
  if (status !== 0) throw new Error(`${words.join(" ")}: ${status} ${stdout}${stderr}`);
  return stdout;
}

export function policyFor(bucket: string, allows: boolean): string {
  const statement = (Effect: string, Action: string) => ({
    Effect,
    Principal: "*",
    Action,
    Resource: [`arn:aws:s3:::${bucket}/kept/*`],
  });
  const Statement = [
    statement("Deny", "s3:DeleteObject"),
    {
      Effect: "Deny",
      Principal: "*",
      Action: "s3:PutObjectLegalHold",
      NotResource: [`arn:aws:s3:::${bucket}/kept/*`],
    },
    ...(allows ? [statement("Allow", "s3:GetObject")] : []),
  ];
  return JSON.stringify({ Version: "2012-10-17", Statement });
}

async function upload(
  s3: S3,
  target: { Bucket: string; Key: string },
  sizes: readonly number[],
  completes: boolean,
) {
  const { UploadId } = await s3.createMultipartUpload({
    ...target,
    ...SSE,
    ChecksumAlgorithm: "CRC32",
  });
  const Parts = [];
  for (const size of sizes) {
    const PartNumber: number = Parts.length + 1;
    const { ETag } = await s3.uploadPart({
      ...target,
      UploadId,
      PartNumber,
      Body: randomBytes(size),
    });
    Parts.push({ PartNumber, ETag });
  }
  if (completes)
    await s3.completeMultipartUpload({ ...target, UploadId, MultipartUpload: { Parts } });
}

/** A bucket with versions, a delete marker, parts, shared, inline and encrypted data, and every setting. */
export async function fillBucket(s3: S3, Bucket: string): Promise<void> {
  await s3.createBucket({ Bucket, ObjectOwnership: "ObjectWriter" });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  for (const size of [0, 100, 20_000, 65_536, 65_537, MIB + 300_000]) {
    await s3.putObject({ Bucket, Key: "versions", Body: randomBytes(size) });
    await s3.putObject({ Bucket, Key: `encrypted/${size}`, Body: randomBytes(size), ...SSE });
  }
  const described = {
    ContentType: "text/x-note",
    Metadata: { by: "me" },
    Tagging: "a=1&b%20c=2%2B",
    ACL: "public-read",
  } as const;
  await s3.putObject({ Bucket, Key: "a/../é ?#%", Body: "described", ...described });
  await s3.putObject({ Bucket, Key: "k".repeat(1_020), Body: "a long key" });
  const ChecksumSHA512 = Bun.SHA512.hash("summed", "base64");
  await s3.putObject({ Bucket, Key: "summed", Body: "summed", ChecksumSHA512 });
  await s3.putObject({ Bucket, Key: "deleted", Body: randomBytes(9_000) });
  await s3.deleteObject({ Bucket, Key: "deleted" });
  await s3.copyObject({ Bucket, Key: "copy", CopySource: `${Bucket}/versions` });
  await upload(s3, { Bucket, Key: "parts" }, [5 * MIB, 70_000], true);
  await s3.putBucketPolicy({ Bucket, Policy: policyFor(Bucket, true) });
  await s3.putBucketCors({
    Bucket,
    CORSConfiguration: { CORSRules: [{ AllowedMethods: ["GET"], AllowedOrigins: ["*"] }] },
  });
  await s3.putBucketTagging({ Bucket, Tagging: { TagSet: [{ Key: "team", Value: "x" }] } });
  const Rules = [
    { ID: "old", Status: "Enabled" as const, Filter: { Prefix: "tmp/" }, Expiration: { Days: 3 } },
  ];
  await s3.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules } });
  const byDefault = { ApplyServerSideEncryptionByDefault: { SSEAlgorithm: "AES256" as const } };
  await s3.putBucketEncryption({
    Bucket,
    ServerSideEncryptionConfiguration: { Rules: [byDefault] },
  });
}

export async function fill(cluster: Cluster): Promise<void> {
  const s3 = sdkAt(cluster, 0);
  using clients = new NodeClients(cluster, "a");
  await fillBucket(s3, "docs");
  await s3.putObject({
    Bucket: "docs",
    Key: "customer",
    Body: randomBytes(90_000),
    ...CUSTOMER_KEY,
  });
  await upload(s3, { Bucket: "docs", Key: "unfinished" }, [80_000], false);
  await must(cluster, "s3", "key", "create", "--grant", "docs:r", "--name", "a reader");
  for (let n = 0; n < 40; n++) await clients.admin("PUT", `/kv/key-${n}`, "v".repeat(n * n * 20));
  await clients.admin("DELETE", "/kv/key-7");
  const entries = `${cluster.bench.folder}/entries`;
  await Bun.write(entries, Array.from({ length: 700 }, (_, n) => `entry ${n}\n`).join(""));
  await must(cluster, "log", "add", "--lines", entries, "--wait", "signed");
}

export async function fillVolume(cluster: Cluster, name: string): Promise<void> {
  using clients = new NodeClients(cluster, "a");
  await clients.admin(
    "POST",
    "/volumes",
    JSON.stringify({ name, sizeBytes: 16 * MIB, answer: "durable" }),
  );
  using disk = await clients.attach(name);
  await disk.write(MIB - BLOCK, randomBytes(3 * MIB));
  await disk.write(16 * MIB - BLOCK, randomBytes(BLOCK));
  await disk.flush();
}

const plain = (call: Promise<object>): Promise<unknown> =>
  call.then(
    (answer) => ({ ...answer, $metadata: null }),
    (error: Error) => error.name,
  );

/** `isExact` adds what only a restore of the whole cluster keeps: IDs, times and open uploads. */
export async function bucketContents(s3: S3, Bucket: string, isExact: boolean) {
  const versions: Record<string, unknown>[] = [];
  for (let from = {}; ;) {
    const page = await s3.listObjectVersions({ Bucket, ...from });
    for (const { Key, VersionId, IsLatest } of page.DeleteMarkers ?? [])
      versions.push({ Key, IsLatest, isMarker: true, ...(isExact && { VersionId }) });
    for (const { Key = "", VersionId, IsLatest } of page.Versions ?? []) {
      const named = { Bucket, Key, VersionId };
      const {
        Body,
        $metadata: _,
        LastModified,
        VersionId: id,
        ...head
      } = await s3.getObject({
        ...named,
        ChecksumMode: "ENABLED",
        ...(Key === "customer" && CUSTOMER_KEY),
      });
      const tags = head.TagCount ? (await s3.getObjectTagging(named)).TagSet : [];
      const body = md5((await Body?.transformToByteArray()) ?? new Uint8Array());
      versions.push({ Key, IsLatest, body, head, tags, ...(isExact && { LastModified, id }) });
    }
    if (page.IsTruncated !== true) break;
    from = { KeyMarker: page.NextKeyMarker, VersionIdMarker: page.NextVersionIdMarker };
  }
  const settings = await Promise.all(
    [
      s3.getBucketVersioning({ Bucket }),
      s3.getBucketCors({ Bucket }),
      s3.getBucketTagging({ Bucket }),
      s3.getBucketLifecycleConfiguration({ Bucket }),
      s3.getBucketEncryption({ Bucket }),
      s3.getPublicAccessBlock({ Bucket }),
      ...(isExact ? [s3.listMultipartUploads({ Bucket })] : []),
    ].map(plain),
  );
  return { versions, settings, policy: await plain(s3.getBucketPolicy({ Bucket })) };
}

/** The hash of each block. */
export async function volumeContents(
  cluster: Cluster,
  name: string,
  sizeBytes: number,
): Promise<string[]> {
  using clients = new NodeClients(cluster, "a");
  using disk = await clients.attach(name);
  const blocks: string[] = [];
  for (let offset = 0; offset < sizeBytes; offset += 4 * MIB) {
    const data = await disk.read(offset, Math.min(4 * MIB, sizeBytes - offset));
    for (let at = 0; at < data.length; at += BLOCK)
      blocks.push(Bun.hash(data.subarray(at, at + BLOCK)).toString(36));
  }
  return blocks;
}

const linesOf = <Line>(text: string): Line[] =>
  text.split("\n").flatMap((line) => (line === "" ? [] : [JSON.parse(line) as Line]));

/** Every key, entry, object and block. Volumes of more than 64 MiB are only listed. */
export async function contentsOf(cluster: Cluster) {
  const s3 = sdkAt(cluster, cluster.ids.length - 1);
  const buckets: Record<string, Awaited<ReturnType<typeof bucketContents>>> = {};
  for (const { Name = "" } of (await s3.listBuckets()).Buckets ?? [])
    buckets[Name] = await bucketContents(s3, Name, true);
  const volumes: Record<string, object> = {};
  type Volume = { name: string; sizeBytes: number; answer: string };
  for (const { name, sizeBytes, answer } of linesOf<Volume>(
    await must(cluster, "volume", "list", "--json"),
  ))
    volumes[name] = {
      sizeBytes,
      answer,
      blocks: sizeBytes > 64 * MIB ? null : await volumeContents(cluster, name, sizeBytes),
    };
  const keys = linesOf<{ key: string; version: number }>(
    await must(cluster, "kv", "list", "--json"),
  );
  const [origin, size, root] = (await must(cluster, "log", "checkpoint")).split("\n");
  const entries = linesOf<object>(await must(cluster, "log", "tail", "--from", "0", "--json"));
  // A trial has one more root key.
  const accessKeys = linesOf<{ grants: string[] }>(
    await must(cluster, "s3", "key", "list", "--json"),
  ).filter(({ grants }) => !grants.includes(ALL_RIGHTS));
  return { keys, log: { origin, size, root, entries }, buckets, volumes, accessKeys };
}
