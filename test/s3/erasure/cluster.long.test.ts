/** A reduced bucket on three real nodes, with the AWS SDK and the commands. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { writeFileSync } from "node:fs";
import type { S3 } from "@aws-sdk/client-s3";
import { liveCluster } from "../../cluster/cluster.ts";
import { must } from "../../cluster/members.ts";
import { bytesAt, chunkFiles, flipBit, md5, outcomeOf, randomBytes, sdkAt } from "../cluster.ts";
import { diskBytesOf, MIB, settledAs } from "./live.ts";

setDefaultTimeout(300_000);
const live = liveCluster();
const Bucket = "coded";
const bodies = new Map<string, Uint8Array>();
let a: S3;

async function put(Key: string, bytes: number, more: object = {}): Promise<void> {
  bodies.set(Key, randomBytes(bytes));
  await a.putObject({ Bucket, Key, Body: bodies.get(Key)!, ...more });
}
async function expectAllAt(s3: S3): Promise<void> {
  for (const [key, body] of bodies)
    expect(md5(await bytesAt(s3, Bucket, key)), key).toBe(md5(body));
}
const classOf = async (Key: string) => (await a.headObject({ Bucket, Key })).StorageClass;
async function diskShare(): Promise<number> {
  await must(live, "s3", "gc", "--grace", "0", "--yes");
  return diskBytesOf(live) / bodies.values().reduce((sum, { length }) => sum + length, 0);
}

beforeAll(async () => {
  a = sdkAt(live, 0, 5);
  await a.createBucket({ Bucket });
});

test("a bucket's class converts what it has, and halves its disk", async () => {
  await put("before", 2 * MIB);
  expect(await diskShare()).toBeCloseTo(3, 2);
  expect(await must(live, "s3", "bucket", "class", Bucket, "reduced")).toBe(
    "coded: REDUCED_REDUNDANCY, so large objects are 2+1 shards, which take 1.5 times their size and survive 1 lost disk\n",
  );
  await settledAs(live, "2+1");
  expect(await classOf("before")).toBe("REDUCED_REDUNDANCY");
  expect(await diskShare()).toBeCloseTo(1.5, 2);
  expect(await must(live, "s3", "coding")).toContain("coding saves 3 MiB of disk");
  expect(await must(live, "df")).toContain("the weakest object survives 1 lost disk");
});

test("uploads of every kind read back, also in ranges across stripes", async () => {
  for (const bytes of [MIB / 2, MIB / 2 + 1, 0.75 * MIB, 0.75 * MIB + 1, MIB - 1])
    await put(`plain${bytes}`, bytes);
  await put("sealed", MIB + 5, { ServerSideEncryption: "AES256" });
  const parts = [randomBytes(5 * MIB), randomBytes(700_000)];
  const upload = { Bucket, Key: "parts" };
  const { UploadId } = await a.createMultipartUpload(upload);
  const Parts = [];
  for (const [at, Body] of parts.entries()) {
    const { ETag } = await a.uploadPart({ ...upload, UploadId, PartNumber: at + 1, Body });
    Parts.push({ ETag, PartNumber: at + 1 });
  }
  await a.completeMultipartUpload({ ...upload, UploadId, MultipartUpload: { Parts } });
  bodies.set("parts", Buffer.concat(parts));
  for (const at of [0, 1, 2]) await expectAllAt(sdkAt(live, at));
  for (const [Key, from, to] of [
    ["parts", MIB / 4 - 1, MIB / 2 + 1],
    ["parts", 5 * MIB - 3, 5 * MIB + 699_999],
    ["sealed", 300_000, 800_000],
  ] as const) {
    const { Body } = await a.getObject({ Bucket, Key, Range: `bytes=${from}-${to}` });
    expect(md5(await Body!.transformToByteArray())).toBe(md5(bodies.get(Key)!.slice(from, to + 1)));
  }
});

test("a standard copy of a reduced object has data of its own, and an unknown class is refused", async () => {
  await settledAs(live, "2+1");
  await diskShare();
  const before = diskBytesOf(live);
  await a.copyObject({ Bucket, Key: "safe", CopySource: "coded/before", StorageClass: "STANDARD" });
  bodies.set("safe", bodies.get("before")!);
  await settledAs(live, "2+1");
  await diskShare();
  expect(await classOf("safe")).toBeUndefined();
  expect((diskBytesOf(live) - before) / (2 * MIB)).toBeCloseTo(3, 2);
  expect(
    await outcomeOf(a.putObject({ Bucket, Key: "x", Body: "x", StorageClass: "GLACIER" })),
  ).toBe("400 InvalidStorageClass");
  expect((await live.run("s3", "bucket", "class", Bucket, "cold")).stderr).toContain(
    "expected standard or reduced",
  );
});

test("a copy of a standard object stays standard, unless its request names the other class", async () => {
  const change = { Bucket, CopySource: "coded/safe", MetadataDirective: "REPLACE" } as const;
  await a.copyObject({ ...change, Key: "safe" });
  expect(await classOf("safe")).toBeUndefined();
  await a.copyObject({ ...change, Key: "other" });
  expect(await classOf("other")).toBeUndefined();
  for (const StorageClass of [undefined, "REDUCED_REDUNDANCY"] as const) {
    const upload = { Bucket, Key: "other" };
    const { UploadId } = await a.createMultipartUpload({ ...upload, StorageClass });
    const part = { ...upload, UploadId, PartNumber: 1, CopySource: "coded/safe" };
    const { CopyPartResult } = await a.uploadPartCopy(part);
    const Parts = [{ PartNumber: 1, ETag: CopyPartResult?.ETag }];
    await a.completeMultipartUpload({ ...upload, UploadId, MultipartUpload: { Parts } });
    expect(await classOf("other")).toBe(StorageClass);
  }
  await a.copyObject({ ...change, Key: "safe", StorageClass: "REDUCED_REDUNDANCY" });
  expect(await classOf("safe")).toBe("REDUCED_REDUNDANCY");
  await a.deleteObject({ Bucket, Key: "other" });
});

test("a request for the reduced class counts once its bucket or the cluster allows that", async () => {
  const named = { Bucket: "plain", Key: "k" };
  await a.createBucket({ Bucket: "plain" });
  const classes = [];
  for (const line of ["", "on --bucket plain", "off --bucket plain", "on", "off"]) {
    await must(live, "s3", "allow-reduced", ...line.split(" ").filter(Boolean));
    await a.putObject({ ...named, Body: "x", StorageClass: "REDUCED_REDUNDANCY" });
    classes.push((await a.headObject(named)).StorageClass === "REDUCED_REDUNDANCY");
  }
  expect(classes).toEqual([false, true, false, true, false]);
  await must(live, "s3", "rb", "plain", "--force", "--yes");
});

test("a backup brings back an object whose shards are lost, and a bucket with its class", async () => {
  const filesAt = (id: string): string[] => chunkFiles(live.path(id));
  const body = randomBytes(3 * MIB);
  await a.createBucket({ Bucket: "saved" });
  await must(live, "s3", "bucket", "class", "saved", "reduced");
  await a.putObject({ Bucket: "saved", Key: "safe", Body: "x", StorageClass: "STANDARD" });
  await settledAs(live, "2+1");
  const older = ["a", "b"].flatMap(filesAt);
  await a.putObject({ Bucket: "saved", Key: "lost", Body: body });
  await settledAs(live, "2+1");
  await diskShare();
  const [repository, passphrase] = [live.path("..", "backups"), live.path("..", "passphrase")];
  writeFileSync(passphrase, "a passphrase for the test\n");
  const backup = (verb: string, ...words: string[]): Promise<string> =>
    must(live, "backup", verb, repository, "--passphrase-file", passphrase, ...words);
  await backup("create", "--init");

  // The damage is in the last stripe, so a download begins well.
  for (const file of ["a", "b"].flatMap(filesAt))
    if (!older.includes(file)) flipBit(file, 1.5 * MIB - 1_000);
  const get = await live.run("s3", "get", "saved/lost", `${repository}.out`, "--timeout", "2s");
  expect(get.stderr).toContain("error[CHUNK_UNREADABLE]");
  expect(await backup("restore", "--only", "object:saved/")).toBe(
    "restored 1 object of backup 1 to saved/, which had 1 already\n",
  );
  expect(md5(await bytesAt(a, "saved", "lost"))).toBe(md5(body));

  await backup("restore", "--only", "bucket:saved", "--as", "again");
  expect(await must(live, "s3", "bucket", "class", "again")).toContain("REDUCED_REDUNDANCY");
  const { Contents = [] } = await a.listObjectsV2({ Bucket: "again" });
  expect(Contents.map((each) => each.StorageClass)).toEqual(["REDUCED_REDUNDANCY", "STANDARD"]);
  for (const name of ["saved", "again"]) await must(live, "s3", "rb", name, "--force", "--yes");
});

test("a damaged shard is never served, and a scrub rebuilds it", async () => {
  await diskShare();
  for (const file of chunkFiles(live.path("b"))) flipBit(file, 1_000);
  await expectAllAt(sdkAt(live, 1));
  await must(live, "s3", "scrub");
  await live.stopUp();
  await live.start("a", "b");
  await expectAllAt(a);
  expect((await live.run("status")).stdout).toContain("the weakest object survives no lost disk");
  const { stdout, stderr } = await live.run("s3", "status", "--json");
  expect(stderr).toMatch(/warning: \d+ chunks have files on c, which does not answer/);
  expect(stdout).toMatch(/"underReplicated": ?[1-9]/);
  expect(stdout).not.toMatch(/"underReplicated": ?0/);
});

test("an upload while a node is down becomes shards when it is back", async () => {
  await put("during", MIB);
  await live.start("c");
  await settledAs(live, "2+1");
  await expectAllAt(sdkAt(live, 2, 5));
  await must(live, "s3", "bucket", "class", Bucket, "standard");
  await settledAs(live);
  expect(await diskShare()).toBeCloseTo(3, 2);
  await expectAllAt(a);
});
