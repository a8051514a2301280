/** The S3 operations on three real nodes, through the AWS SDK and through raw requests. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { Readable } from "node:stream";
import { crc32 } from "node:zlib";
import { paginateListParts, type S3 } from "@aws-sdk/client-s3";
import { liveCluster } from "../cluster/cluster.ts";
import {
  ACLS_ON,
  bytesAt,
  md5,
  outcomeOf,
  randomBytes,
  s3Json,
  sdkAt,
  sendRaw,
  signRaw,
  type Unsigned,
} from "./cluster.ts";

setDefaultTimeout(60_000);
const live = liveCluster(60_000);
const Bucket = "objects";
const MIB = 1_024 * 1_024;
let [a, b, c] = [] as unknown as [S3, S3, S3];

beforeAll(async () => {
  [a, b, c] = [sdkAt(live, 0), sdkAt(live, 1), sdkAt(live, 2)];
  await b.createBucket({ Bucket });
});

const raw = (request: Unsigned) => sendRaw(signRaw(live.node(1).s3, live.ready.s3, request));

test("what one node acknowledged, the others return, at every size around a block", async () => {
  for (const size of [0, 1, 65_536, 65_537, 262_144, 262_145, 3 * MIB + 5]) {
    const Body = randomBytes(size);
    const { ETag } = await b.putObject({ Bucket, Key: `size/${size}`, Body });
    expect(ETag).toBe(`"${md5(Body)}"`);
    for (const s3 of [a, c]) expect(md5(await bytesAt(s3, Bucket, `size/${size}`))).toBe(md5(Body));
  }
});

test("keys are bytes: odd ones are distinct, come back unchanged and list in byte order", async () => {
  await a.createBucket({ Bucket: "keys" });
  const long = "l".repeat(1_000);
  const keys = [
    "a/../b",
    "b",
    "x//y",
    "x/y",
    "x/",
    "+",
    " ",
    "%",
    "%2F",
    "🪨",
    "\uffee",
    "<&>\"'\r\n",
  ];
  keys.push(long, `${long}/a`, long.padEnd(1_024, "z"), `${long.slice(1)}m`);
  for (const key of keys) {
    const path = `/keys/${encodeURIComponent(key).replaceAll("%2F", "/")}`;
    expect((await raw({ method: "PUT", path, body: key })).status).toBe(200);
  }
  for (const key of keys) {
    const path = `/keys/${encodeURIComponent(key).replaceAll("%2F", "/")}`;
    expect((await raw({ method: "GET", path })).text).toEndWith(`\r\n\r\n${key}`);
  }
  const listed = await c.listObjectsV2({ Bucket: "keys" });
  const sorted = keys.toSorted((x, y) => Buffer.compare(Buffer.from(x), Buffer.from(y)));
  expect(listed.Contents?.map(({ Key }) => Key)).toEqual(sorted);
  expect(await outcomeOf(a.putObject({ Bucket, Key: "k".repeat(1_025), Body: "x" }))).toBe(
    "400 KeyTooLongError",
  );
});

test("ranges and conditional reads", async () => {
  const Body = randomBytes(600_000);
  const { ETag } = await a.putObject({ Bucket, Key: "range", Body, Metadata: { note: "<b>" } });
  const cases = {
    "0-0": [0, 1],
    "262140-524290": [262_140, 524_291],
    "599990-": [599_990],
    "-7": [-7],
  };
  for (const [range, [from, to]] of Object.entries(cases)) {
    const got = await b.getObject({ Bucket, Key: "range", Range: `bytes=${range}` });
    expect(await got.Body?.transformToByteArray()).toEqual(Body.slice(from, to));
    expect([got.$metadata.httpStatusCode, got.Metadata]).toEqual([206, { note: "<b>" }]);
  }
  const get = (more: object): Promise<string> =>
    outcomeOf(c.getObject({ Bucket, Key: "range", ...more }));
  expect(await get({ Range: "bytes=600000-" })).toBe("416 InvalidRange");
  expect(await get({ IfMatch: '"other"' })).toBe("412 PreconditionFailed");
  expect(await get({ IfNoneMatch: ETag })).toStartWith("304");
});

test("of twelve If-None-Match writers on three nodes, exactly one wins", async () => {
  for (let round = 0; round < 10; round++) {
    const Key = `race/${round}`;
    const outcomes = await Promise.all(
      Array.from({ length: 12 }, (_, at) =>
        outcomeOf(
          ([a, b, c][at % 3] as S3).putObject({ Bucket, Key, Body: `${at}`, IfNoneMatch: "*" }),
        ),
      ),
    );
    expect(outcomes.toSorted()).toEqual([...Array(11).fill("412 PreconditionFailed"), "ok"]);
    expect(new TextDecoder().decode(await bytesAt(c, Bucket, Key))).toBe(
      `${outcomes.indexOf("ok")}`,
    );
  }
});

test("a streamed body with a trailing checksum, in each algorithm", async () => {
  const Body = randomBytes(300_000);
  for (const ChecksumAlgorithm of ["CRC32", "CRC32C", "SHA1", "SHA256"] as const) {
    const stream = Readable.from([Body.subarray(0, 100_000), Body.subarray(100_000)]);
    const Key = `trailer/${ChecksumAlgorithm}`;
    await b.putObject({ Bucket, Key, Body: stream, ContentLength: Body.length, ChecksumAlgorithm });
    const got = await a.getObject({ Bucket, Key, ChecksumMode: "ENABLED" });
    expect(md5((await got.Body?.transformToByteArray()) ?? new Uint8Array())).toBe(md5(Body));
    expect([typeof got[`Checksum${ChecksumAlgorithm}`], got.ContentEncoding]).toEqual([
      "string",
      undefined,
    ]);
  }
});

test("a space of Unicode may be signed as a plain one in metadata, but not in a copy's source", async () => {
  const put = async (headers: Record<string, string>): Promise<string> => {
    const { status, code } = await raw({ method: "PUT", path: `/${Bucket}/spaced`, headers });
    return `${status} ${code}`;
  };
  const wide = "a\u3000 b\u00a0c\u202f";
  expect(await put({ "x-amz-meta-by": wide, "content-disposition": wide })).toBe("200 ");
  expect(await put({ "content-type": `text/plain; name="${wide}"` })).toBe("200 ");
  const source = { "x-amz-copy-source": `${Bucket}/a\u3000b` };
  expect(await put(source)).toBe("403 SignatureDoesNotMatch");
});

test("the SDK's paginator comes to the end of an upload's parts, also if there are none", async () => {
  const named = { Bucket, Key: "paged" };
  const upload = { ...named, UploadId: (await a.createMultipartUpload(named)).UploadId };
  const pages = async (): Promise<number[][]> => {
    const found: number[][] = [];
    for await (const { Parts = [] } of paginateListParts({ client: a, pageSize: 2 }, { ...upload }))
      if (found.push(Parts.map(({ PartNumber = 0 }) => PartNumber)) > 4) break;
    return found;
  };
  expect(await pages()).toEqual([[], [], []]);
  const first = await a.listParts({ ...upload, PartNumberMarker: "0" });
  expect(Number(first.NextPartNumberMarker)).toBe(0);
  for (const PartNumber of [1, 2, 5]) await a.uploadPart({ ...upload, PartNumber, Body: "part" });
  expect(await pages()).toEqual([[1, 2], [5], []]);
  await a.abortMultipartUpload(upload);
});

test("multipart: parts from three nodes, a copied part, a full-object CRC, a repeated Complete", async () => {
  const [first, last] = [randomBytes(5 * MIB), randomBytes(1_000)];
  const named = { Bucket, Key: "multi" };
  await a.putObject({ Bucket, Key: "source", Body: last });
  const how = { ChecksumAlgorithm: "CRC32", ChecksumType: "FULL_OBJECT" } as const;
  const { UploadId } = await a.createMultipartUpload({ ...named, ...how });
  const upload = { ...named, UploadId };
  const one = await b.uploadPart({ ...upload, PartNumber: 1, Body: first });
  const spare = await c.uploadPart({ ...upload, PartNumber: 2, Body: "not chosen" });
  const copied = await c.uploadPartCopy({
    ...upload,
    PartNumber: 7,
    CopySource: `${Bucket}/source`,
    CopySourceRange: "bytes=10-999",
  });
  expect((await a.listParts(upload)).Parts?.map(({ Size }) => Size)).toEqual([5 * MIB, 10, 990]);
  const [p1, p2, p7] = [
    { PartNumber: 1, ETag: one.ETag },
    { PartNumber: 2, ETag: spare.ETag },
    { PartNumber: 7, ETag: copied.CopyPartResult?.ETag },
  ];
  const complete = (...Parts: object[]) =>
    b.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
  expect(await outcomeOf(complete(p7, p1))).toBe("400 InvalidPartOrder");
  expect(await outcomeOf(complete(p2, p7))).toBe("400 EntityTooSmall");
  expect(await outcomeOf(complete({ ...p1, ETag: spare.ETag }))).toBe("400 InvalidPart");
  const done = await complete(p1, p7);
  const whole = Buffer.concat([first, last.subarray(10)]);
  expect(Buffer.from(done.ChecksumCRC32 ?? "", "base64").readUInt32BE()).toBe(crc32(whole));
  expect([done.ETag?.endsWith('-2"'), (await complete(p1, p7)).ETag]).toEqual([true, done.ETag]);
  expect(md5(await bytesAt(c, Bucket, "multi"))).toBe(md5(whole));
  expect(await a.headObject({ ...named, PartNumber: 2 })).toMatchObject({
    ContentLength: 990,
    PartsCount: 2,
  });
  expect(await outcomeOf(a.abortMultipartUpload(upload))).toBe("404 NoSuchUpload");
});

test("versioning: the null version, delete markers, and deleting by version", async () => {
  const named = { Bucket: "versions", Key: "k" };
  const text = async (): Promise<string> =>
    new TextDecoder().decode(await bytesAt(c, "versions", "k"));
  await a.createBucket(named);
  await a.putObject({ ...named, Body: "zero" });
  await b.putBucketVersioning({ ...named, VersioningConfiguration: { Status: "Enabled" } });
  const one = await b.putObject({ ...named, Body: "one" });
  const marker = await c.deleteObject(named);
  expect(await outcomeOf(a.getObject(named))).toBe("404 NoSuchKey");
  const listed = await a.listObjectVersions(named);
  expect(listed.Versions?.map(({ VersionId }) => VersionId)).toEqual([one.VersionId, "null"]);
  expect(listed.DeleteMarkers).toMatchObject([{ VersionId: marker.VersionId, IsLatest: true }]);
  expect(await outcomeOf(a.deleteBucket(named))).toBe("409 BucketNotEmpty");
  await a.deleteObject({ ...named, VersionId: marker.VersionId });
  expect(await text()).toBe("one");
  await a.deleteObjects({
    ...named,
    Delete: { Objects: [{ Key: "k", VersionId: one.VersionId }] },
  });
  expect(await text()).toBe("zero");
});

test("copy, tags, CORS and lifecycle rules", async () => {
  await a.putObject({
    Bucket,
    Key: "tagged",
    Body: "text",
    Tagging: "kind=%3Ca%3E",
    ContentType: "text/x",
  });
  await b.copyObject({ Bucket, Key: "copy", CopySource: `${Bucket}/tagged` });
  expect((await c.getObjectTagging({ Bucket, Key: "copy" })).TagSet).toEqual([
    { Key: "kind", Value: "<a>" },
  ]);
  const Rules = [
    { ID: "old", Status: "Enabled" as const, Filter: { Prefix: "cop" }, Expiration: { Days: 3 } },
  ];
  await a.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules } });
  expect((await b.getBucketLifecycleConfiguration({ Bucket })).Rules).toEqual(Rules);
  expect(await c.headObject({ Bucket, Key: "copy" })).toMatchObject({
    ContentType: "text/x",
    Expiration: expect.stringContaining('rule-id="old"'),
  });
  const CORSRules = [{ AllowedOrigins: ["https://*.example.com"], AllowedMethods: ["PUT"] }];
  await a.putBucketCors({ Bucket, CORSConfiguration: { CORSRules } });
  const allowed = async (origin: string): Promise<string | null> => {
    const headers = { origin, "access-control-request-method": "PUT" };
    const answer = await fetch(`${live.node(2).s3}/${Bucket}/k`, { method: "OPTIONS", headers });
    return answer.headers.get("access-control-allow-origin");
  };
  expect([await allowed("https://a.example.com"), await allowed("https://example.org")]).toEqual([
    "https://a.example.com",
    null,
  ]);
});

test("bad input gets S3's own error and stores nothing", async () => {
  const path = `/${Bucket}/bad`;
  const chunked = (body: string, length: number): Unsigned => ({
    method: "PUT",
    path,
    body,
    headers: {
      "X-Amz-Content-Sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
      "x-amz-decoded-content-length": String(length),
      "x-amz-trailer": "x-amz-checksum-crc32",
    },
  });
  const put = (headers: Record<string, string>): Unsigned => ({
    method: "PUT",
    path,
    body: "abc",
    headers,
  });
  const unframed = (headers: Record<string, string>): Unsigned => ({
    ...put({ "X-Amz-Content-Sha256": "UNSIGNED-PAYLOAD", ...headers }),
    body: "3\r\nabc\r\n0\r\n\r\n",
  });
  const xml = (body: string): Unsigned => ({ method: "PUT", path: `/${Bucket}?tagging`, body });
  const cases: readonly (readonly [string, Unsigned])[] = [
    ["400 BadDigest", put({ "content-md5": "1B2M2Y8AsgTpgAmY7PhCfg==" })],
    ["400 InvalidDigest", put({ "content-md5": "?" })],
    ["400 BadDigest", put({ "x-amz-checksum-crc64nvme": "AAAAAAAAAAA=" })],
    ["400 XAmzContentSHA256Mismatch", put({ "X-Amz-Content-Sha256": "0".repeat(64) })],
    ["400 InvalidArgument", put({ "X-Amz-Content-Sha256": "STREAMING-SOMETHING" })],
    ["400 BadDigest", chunked("3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n", 3)],
    ["400 MalformedTrailerError", chunked("3\r\nabc\r\n0\r\n\r\n", 3)],
    ["400 IncompleteBody", chunked("3\r\nabc\r\n", 3)],
    ["400 IncompleteBody", chunked("3\r\nabc\r\n0\r\nx-amz-checksum-crc32:NSRBwg==\r\n\r\n", 4)],
    ["400 InvalidRequest", unframed({ "content-encoding": "aws-chunked" })],
    ["400 InvalidRequest", unframed({ "x-amz-decoded-content-length": "3" })],
    ["501 NotImplemented", put({ "content-range": "bytes 2-4/5" })],
    ["501 NotImplemented", put({ "if-unmodified-since": "Thu, 01 Jan 1970 00:00:00 GMT" })],
    ["400 MetadataTooLarge", put({ "x-amz-meta-a": "x".repeat(2_048) })],
    ["400 InvalidStorageClass", put({ "x-amz-storage-class": "GLACIER" })],
    ["501 NotImplemented", put({ "x-amz-server-side-encryption": "aws:kms" })],
    ["400 InvalidArgument", put({ "x-amz-object-lock-mode": "COMPLIANCE" })],
    ["501 NotImplemented", put({ "x-amz-grant-read": "id=other" })],
    ["400 InvalidRequest", { method: "PUT", path: `${path}?retention`, body: "<Retention/>" }],
    ["501 NotImplemented", { method: "DELETE", path: `/${Bucket}?replication` }],
    ["400 MalformedXML", xml(`<Tagging>${"<a>".repeat(20_000)}${"</a>".repeat(20_000)}</Tagging>`)],
    ["400 MalformedXML", xml('<!DOCTYPE a [<!ENTITY b "c">]><Tagging><TagSet/></Tagging>')],
    ["400 MaxMessageLengthExceeded", xml(`<Tagging>${" ".repeat(300_000)}</Tagging>`)],
    ["400 InvalidBucketName", { method: "PUT", path: "/Bad_Name" }],
  ];
  const found: string[] = [];
  for (const [, request] of cases)
    found.push(await raw(request).then(({ status, code }) => `${status} ${code}`));
  expect(found).toEqual(cases.map(([wanted]) => wanted));
  expect(await outcomeOf(a.getObject({ Bucket, Key: "bad" }))).toBe("404 NoSuchKey");
  expect(await outcomeOf(a.getBucketTagging({ Bucket }))).toBe("404 NoSuchTagSet");
});

test("a copy that asks for a checksum has that of the whole object, and not of its parts", async () => {
  const [named, Body] = [{ Bucket, Key: "composite" }, "one part"];
  const asked = { ChecksumAlgorithm: "SHA256" } as const;
  const { UploadId } = await a.createMultipartUpload({ ...named, ...asked });
  const part = { ...named, UploadId, PartNumber: 1 };
  const { ETag, ChecksumSHA256 } = await a.uploadPart({ ...part, ...asked, Body });
  const MultipartUpload = { Parts: [{ PartNumber: 1, ETag, ChecksumSHA256 }] };
  await a.completeMultipartUpload({ ...named, UploadId, MultipartUpload });
  const copy = { Bucket, Key: "whole", CopySource: `${Bucket}/composite` };
  expect((await a.copyObject(copy)).CopyObjectResult?.ChecksumType).toBe("COMPOSITE");
  expect((await a.copyObject({ ...copy, ...asked })).CopyObjectResult).toMatchObject({
    ChecksumType: "FULL_OBJECT",
    ChecksumSHA256: Bun.SHA256.hash(Body, "base64"),
  });
});

test("a copy's source has a plus for a space, and may have raw UTF-8", async () => {
  for (const Key of ["a b", "a+b", "grüße"]) await a.putObject({ Bucket, Key, Body: Key });
  await a.putBucketOwnershipControls({ Bucket, OwnershipControls: ACLS_ON });
  await a.putObjectAcl({ Bucket, Key: "grüße", ACL: "public-read" });
  await a.createBucket({
    Bucket: "copies",
    ACL: "public-read-write",
    ObjectOwnership: "ObjectWriter",
  });
  const copied = async (Key: string) => Buffer.from(await bytesAt(a, "copies", Key)).toString();
  await a.copyObject({ Bucket: "copies", Key: "space", CopySource: `${Bucket}/a+b` });
  await s3Json(live, "cp", `${Bucket}/a+b`, "copies/plus");
  const headers = { "x-amz-copy-source": `${Bucket}/grüße` };
  await sendRaw({
    method: "PUT",
    host: new URL(live.node(0).s3).host,
    path: "/copies/raw",
    headers,
    body: "",
  });
  expect(await Promise.all(["space", "plus", "raw"].map(copied))).toEqual(["a b", "a+b", "grüße"]);
});

test("an upload may begin with a condition, use SHA-512 and have the SDKs' other root element", async () => {
  const begin = {
    method: "POST",
    path: `/${Bucket}/once?uploads`,
    headers: { "if-none-match": "*", "x-amz-checksum-algorithm": "SHA512" },
  };
  const UploadId = /<UploadId>(\w+)/.exec((await raw(begin)).text)?.[1];
  const path = `/${Bucket}/once?uploadId=${UploadId}`;
  const sum = Bun.SHA512.hash("x", "base64");
  await raw({
    method: "PUT",
    path: `${path}&partNumber=1`,
    body: "x",
    headers: { "x-amz-checksum-sha512": sum },
  });
  const part = `<PartNumber>1</PartNumber><ETag>${Bun.MD5.hash("x", "hex")}</ETag><ChecksumSHA512>${sum}</ChecksumSHA512>`;
  const body = `<CompletedMultipartUpload><Part>${part}</Part></CompletedMultipartUpload>`;
  expect((await raw({ method: "POST", path, body })).text).toContain(
    `<ChecksumSHA512>${Bun.SHA512.hash(Buffer.from(sum, "base64"), "base64")}-1<`,
  );
  expect((await raw(begin)).status).toBe(412);
});

test("a call to STS that Cairn lacks is refused in the form that its clients parse", async () => {
  const headers = { "content-type": "application/x-www-form-urlencoded; charset=utf-8" };
  for (const ask of [
    { method: "POST", path: "/", headers, body: "Action=GetSessionToken" },
    { method: "GET", path: "/?Action=AssumeRoleWithSAML" },
  ]) {
    const { status, text } = await raw(ask);
    expect(status).toBe(501);
    expect(text).toMatch(
      /<ErrorResponse xmlns="https:..sts.*<Error>.*<Code>NotImplemented<.*other than AssumeRole/,
    );
  }
  expect((await raw({ method: "POST", path: "/" })).status).toBe(405);
  expect((await raw({ method: "GET", path: "/", headers })).status).toBe(200);
});

test("the rest of MinIO's admin API is refused by name, unless a bucket is called minio", async () => {
  const said = async (path: string) => (await raw({ method: "GET", path })).text;
  expect(await said("/minio/admin/v3/config")).toContain("MinIO's admin API");
  await a.createBucket({ Bucket: "minio" });
  for (const Key of ["admin/v3/info", "health/live"]) {
    await a.putObject({ Bucket: "minio", Key, Body: "an object" });
    expect(await said(`/minio/${Key}`)).toEndWith("an object");
  }
});

test("a refused request is answered without 100 Continue", async () => {
  const headers = { expect: "100-continue", "Content-Length": "5" };
  const { status, text } = await raw({ method: "PUT", path: "/no-such-bucket/k", headers });
  expect([status, text.includes("100 Continue")]).toEqual([404, false]);
});

test("DeleteObjects of versions whose rows together exceed one proposal", async () => {
  const bucket = { Bucket: "large-rows" };
  await a.createBucket(bucket);
  await a.putBucketVersioning({ ...bucket, VersioningConfiguration: { Status: "Enabled" } });
  const Objects = Array.from({ length: 700 }, (_, at) => ({ Key: `${at}`.padEnd(1_000, "k") }));
  const headers = {
    "cache-control": "c".repeat(8_000),
    "x-amz-tagging": Array.from({ length: 10 }, (_, at) => `${at}=${"v".repeat(256)}`).join("&"),
  };
  // In groups: this client does not retry, and 700 connections at once can overrun the backlog.
  for (let from = 0; from < Objects.length; from += 100) {
    const answers = await Promise.all(
      Objects.slice(from, from + 100).map(({ Key }) =>
        raw({ method: "PUT", path: `/large-rows/${Key}`, headers }),
      ),
    );
    expect(answers.filter(({ status }) => status !== 200)).toEqual([]);
  }
  const { Deleted } = await b.deleteObjects({ ...bucket, Delete: { Objects } });
  expect(Deleted?.map(({ Key }) => ({ Key }))).toEqual(Objects);
  expect((await c.listObjectsV2(bucket)).KeyCount).toBe(0);
  const { Versions, DeleteMarkers } = await c.listObjectVersions({ ...bucket, Prefix: "699" });
  expect([Versions?.length, DeleteMarkers?.length]).toEqual([1, 1]);
  const first = await c.listObjectVersions(bucket);
  const rest = await c.listObjectVersions({
    ...bucket,
    KeyMarker: first.NextKeyMarker,
    VersionIdMarker: first.NextVersionIdMarker,
  });
  const keysOf = (kind: "Versions" | "DeleteMarkers") =>
    [first, rest].flatMap((page) => (page[kind] ?? []).map(({ Key }) => Key));
  const keys = Objects.map(({ Key }) => Key).sort();
  expect([keysOf("Versions"), keysOf("DeleteMarkers")]).toEqual([keys, keys]);
});

test("lifecycle rules read back exactly as they were written, which Terraform waits for", async () => {
  const [s3, Bucket] = [sdkAt(live, 0), "echoed"];
  await s3.createBucket({ Bucket });
  const filters = [
    {},
    { Prefix: "" },
    { And: { Prefix: "a" } },
    { And: { Prefix: "", ObjectSizeGreaterThan: 0 } },
  ];
  const Rules = filters.map((Filter, at) => ({
    ID: `r${at}`,
    Status: "Enabled" as const,
    Filter,
    Expiration: { Days: 1 },
  }));
  const minimum = { TransitionDefaultMinimumObjectSize: "varies_by_storage_class" } as const;
  await s3.putBucketLifecycleConfiguration({
    Bucket,
    LifecycleConfiguration: { Rules },
    ...minimum,
  });
  const { $metadata: _, ...stored } = await s3.getBucketLifecycleConfiguration({ Bucket });
  expect(stored).toEqual({ Rules, ...minimum });
});

test("an error names what is missing, and a form's field names need no quotes", async () => {
  await sdkAt(live, 0).createBucket({
    Bucket: "fields",
    ACL: "public-read-write",
    ObjectOwnership: "ObjectWriter",
  });
  expect((await raw({ method: "GET", path: "/fields/a%26b" })).text).toContain(
    "<Key>a&amp;b</Key>",
  );
  expect((await raw({ method: "GET", path: "/absent/k" })).text).toContain("<BucketName>absent<");
  const part = (parameters: string, value: string): string =>
    `--edge\r\nContent-Disposition: form-data; ${parameters}\r\n\r\n${value}\r\n`;
  const body = `${part("name=key", `\${filename}`)}${part('filename="x; name=y"; name=file', "1")}--edge--`;
  const headers = { "content-type": "multipart/form-data; boundary=edge" };
  const url = `${live.node(0).s3}/fields`;
  const answer = await fetch(url, { method: "POST", headers, body });
  expect([answer.status, answer.headers.get("location")]).toEqual([204, `${url}/x%3B%20name%3Dy`]);
});

test("what MinIO's clients rely on: upload IDs are no numbers, no unasked checksum, 200 for tags", async () => {
  const named = { Bucket: "minio", Key: "k" };
  await a.createBucket(named);
  const { UploadId = "" } = await a.createMultipartUpload(named);
  const { UploadId: second } = await b.createMultipartUpload(named);
  expect(UploadId).toMatch(/^[g-z]/);
  expect(await c.listMultipartUploads({ ...named, MaxUploads: 1 })).toMatchObject({
    Uploads: [{ UploadId }],
    NextUploadIdMarker: UploadId,
  });
  const rest = await c.listMultipartUploads({ ...named, KeyMarker: "k", UploadIdMarker: UploadId });
  expect(rest.Uploads).toMatchObject([{ UploadId: second }]);
  await raw({ method: "PUT", path: `/minio/k?partNumber=1&uploadId=${UploadId}`, body: "x" });
  const Parts = [{ PartNumber: 1, ETag: Bun.MD5.hash("x", "hex") }];
  const complete = (more = {}) =>
    b.completeMultipartUpload({ ...named, UploadId, MultipartUpload: { Parts }, ...more });
  for (const done of [await complete(), await complete()])
    expect([done.ChecksumCRC64NVME, done.ChecksumType]).toEqual([undefined, undefined]);
  const { ChecksumCRC64NVME } = await c.headObject({ ...named, ChecksumMode: "ENABLED" });
  expect(ChecksumCRC64NVME).toBeString();
  expect(await complete({ ChecksumCRC64NVME })).toMatchObject({ ChecksumCRC64NVME });
  const Tagging = { TagSet: [{ Key: "a", Value: "b" }] };
  expect((await a.putBucketTagging({ ...named, Tagging })).$metadata.httpStatusCode).toBe(200);
});

test("a delete that finds nothing names a version that exists", async () => {
  const versionOf = async (method: string): Promise<number> => {
    const { text } = await raw({ method, path: `/${Bucket}/never-written` });
    return Number(/x-cairn-version: (\d+)/.exec(text)?.[1]);
  };
  expect(await versionOf("DELETE")).toBeLessThanOrEqual(await versionOf("GET"));
});
