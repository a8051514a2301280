/** Server-side encryption on three real nodes, through the AWS SDK. */

import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { GetObjectCommandInput, S3 } from "@aws-sdk/client-s3";
import { joinBytes } from "../../src/engine/base/bytes.ts";
import type { S3Call } from "../../src/engine/s3/api/call.ts";
import { dataKeyOf, newDataKey, wrapDataKey } from "../../src/engine/s3/api/data/encryption.ts";
import { chunkIdOf } from "../../src/engine/s3/metadata/schema.ts";
import { SEGMENT_DATA_BYTES as SEGMENT } from "../../src/engine/s3/metadata/segments.ts";
import { Decryptor, Encryptor } from "../../src/engine/s3/protocol/cipher.ts";
import { liveCluster } from "../cluster/cluster.ts";
import { ACLS_ON, md5, outcomeOf, randomBytes, sdkAt, sendRaw, signRaw } from "./cluster.ts";

setDefaultTimeout(60_000);
const live = liveCluster(60_000);
const Bucket = "sealed";
const MIB = 1_024 * 1_024;
let [a, b, c] = [] as unknown as [S3, S3, S3];

beforeAll(async () => {
  [a, b, c] = [sdkAt(live, 0), sdkAt(live, 1), sdkAt(live, 2)];
  await b.createBucket({ Bucket });
});

const customer = (key: Uint8Array) => ({
  SSECustomerAlgorithm: "AES256",
  SSECustomerKey: key.toBase64(),
  SSECustomerKeyMD5: Bun.MD5.hash(key, "base64"),
});
const SECRET = randomBytes(32);
const [MINE, OTHER] = [customer(SECRET), customer(randomBytes(32))];
const MANAGED = { ServerSideEncryption: "AES256" } as const;
/** What a write and a read send, and what their answers say. */
const MODES = {
  plain: { write: {}, read: {}, said: {} },
  managed: { write: MANAGED, read: {}, said: MANAGED },
  mine: { write: MINE, read: MINE, said: { SSECustomerKeyMD5: MINE.SSECustomerKeyMD5 } },
  other: { write: OTHER, read: OTHER, said: { SSECustomerKeyMD5: OTHER.SSECustomerKeyMD5 } },
};
const asSource = (read: object) =>
  Object.fromEntries(Object.entries(read).map(([name, value]) => [`CopySource${name}`, value]));

async function md5At(Key: string, more: Partial<GetObjectCommandInput> = {}): Promise<string> {
  return md5(await (await c.getObject({ Bucket, Key, ...more })).Body!.transformToByteArray());
}

function isOnDisk(bytes: Uint8Array): boolean {
  const needle = Buffer.from(bytes.subarray(0, 32));
  return live.ready.nodes.some(({ dir }) =>
    readdirSync(dir, { recursive: true, withFileTypes: true }).some(
      (entry) =>
        entry.isFile() &&
        !entry.parentPath.endsWith("tmp") &&
        readFileSync(join(entry.parentPath, entry.name)).includes(needle),
    ),
  );
}

for (const name of ["managed", "mine"] as const) {
  const { write, read, said } = MODES[name];

  test(`${name} key: every size around a segment and a block, whole and in ranges`, async () => {
    for (const size of [0, 1, SEGMENT, SEGMENT + 1, 4 * SEGMENT, 4 * SEGMENT + 1, MIB]) {
      const [Key, Body] = [`${name}/${size}`, randomBytes(size)];
      const put = await a.putObject({ Bucket, Key, Body, ...write });
      expect(put).toMatchObject(said);
      expect(put.ETag === `"${md5(Body)}"`).toBe(name === "managed");
      expect(await b.headObject({ Bucket, Key, ...read })).toMatchObject({
        ...said,
        ContentLength: size,
      });
      expect(await md5At(Key, read)).toBe(md5(Body));
      for (const [from, to] of [
        [0, 1],
        [SEGMENT - 1, SEGMENT + 1],
        [SEGMENT, 9 * SEGMENT],
        [size - 1, size],
      ] as const)
        if (from >= 0 && from < size)
          expect(await md5At(Key, { ...read, Range: `bytes=${from}-${to - 1}` })).toBe(
            md5(Body.subarray(from, to)),
          );
    }
  });

  test(`${name} key: a multipart upload with a copied part, read across its parts`, async () => {
    const [Key, first, second] = [`${name}/parts`, randomBytes(5 * MIB), randomBytes(100_000)];
    await a.putObject({ Bucket, Key: "second", Body: second, ...OTHER });
    const { UploadId, ...begun } = await a.createMultipartUpload({ Bucket, Key, ...write });
    const named = { Bucket, Key, UploadId, ...read };
    expect(await outcomeOf(b.uploadPart({ ...named, ...OTHER, PartNumber: 1, Body: "x" }))).toBe(
      "400 InvalidRequest",
    );
    const one = await b.uploadPart({ ...named, PartNumber: 1, Body: first });
    const two = await c.uploadPartCopy({
      ...named,
      PartNumber: 2,
      CopySource: "sealed/second",
      CopySourceRange: "bytes=7-99999",
      ...asSource(OTHER),
    });
    for (const answer of [begun, one, two]) expect(answer).toMatchObject(said);
    const Parts = [one.ETag, two.CopyPartResult?.ETag].map((ETag, at) => ({
      ETag,
      PartNumber: at + 1,
    }));
    await a.completeMultipartUpload({ ...named, MultipartUpload: { Parts } });
    const whole = Buffer.concat([first, second.subarray(7)]);
    expect(await md5At(Key, read)).toBe(md5(whole));
    expect(await md5At(Key, { ...read, Range: `bytes=${5 * MIB - 9}-` })).toBe(
      md5(whole.subarray(5 * MIB - 9)),
    );
    expect(await md5At(Key, { ...read, PartNumber: 2 })).toBe(md5(second.subarray(7)));
    expect(isOnDisk(first)).toBe(false);
  });
}

test("neither the data nor a customer's key reaches a disk", async () => {
  const bodies = [100, 100, 100].map(randomBytes);
  for (const [at, write] of [{}, MANAGED, MINE].entries())
    await a.putObject({ Bucket, Key: `disk/${at}`, Body: bodies[at]!, ...write });
  expect([...bodies, SECRET, Buffer.from(MINE.SSECustomerKey)].map(isOnDisk)).toEqual([
    true,
    false,
    false,
    false,
    false,
  ]);
});

test("a copy has only the redirect that it names, and `s3 sync` follows a new redirect and a new encryption", async () => {
  const [Key, CopySource] = ["staged/page", "sealed/staged/page"];
  const headOf = async (key: string) => {
    const head = await c.headObject({ Bucket, Key: key });
    return [head.WebsiteRedirectLocation, head.ServerSideEncryption];
  };
  const synced = async () => {
    const { status, stderr } = await live.run(
      "s3",
      "sync",
      "s3://sealed/staged",
      "s3://sealed/shown",
    );
    expect(status, stderr).toBe(0);
    return headOf("shown/page");
  };
  await a.putObject({ Bucket, Key, Body: "page", WebsiteRedirectLocation: "/1/" });
  await b.copyObject({ Bucket, Key: "plain-copy", CopySource });
  expect(await headOf("plain-copy")).toEqual([undefined, undefined]);
  expect(await synced()).toEqual(["/1/", undefined]);
  await b.copyObject({ Bucket, Key, CopySource, WebsiteRedirectLocation: "/2/" });
  expect(await synced()).toEqual(["/2/", undefined]);
  await b.copyObject({ Bucket, Key, CopySource, WebsiteRedirectLocation: "/2/", ...MANAGED });
  expect(await synced()).toEqual(["/2/", "AES256"]);
});

test("a copy in parts stays encrypted, and is refused beside a part in the clear", async () => {
  const [Body, sent] = [randomBytes(11 * MIB), randomBytes(1_000)];
  await a.putObject({ Bucket, Key: "large", Body, ...MANAGED });
  const begin = async (Key: string) => {
    const { UploadId } = await a.createMultipartUpload({ Bucket, Key });
    return { Bucket, Key, UploadId };
  };
  const CopySource = "sealed/large";
  const upload = await begin("renamed");
  const ranges = [`bytes=0-${5 * MIB - 1}`, `bytes=${5 * MIB}-${Body.length - 1}`];
  const copied = await Promise.all(
    ranges.map((CopySourceRange, at) =>
      [b, c][at].uploadPartCopy({ ...upload, PartNumber: at + 1, CopySource, CopySourceRange }),
    ),
  );
  const last = await c.uploadPart({ ...upload, PartNumber: 3, Body: sent });
  const Parts = [...copied.map(({ CopyPartResult }) => CopyPartResult), last].map((part, at) => ({
    PartNumber: at + 1,
    ETag: part?.ETag,
  }));
  await a.completeMultipartUpload({ ...upload, MultipartUpload: { Parts } });
  expect(await b.headObject({ Bucket, Key: "renamed" })).toMatchObject(MANAGED);
  expect(await md5At("renamed")).toBe(md5(joinBytes([Body, sent])));

  const mixed = await begin("mixed");
  await a.uploadPart({ ...mixed, PartNumber: 2, Body: randomBytes(1_000) });
  await expect(b.uploadPartCopy({ ...mixed, PartNumber: 1, CopySource })).rejects.toThrow(
    "has parts that are not",
  );
  expect([isOnDisk(Body), isOnDisk(sent)]).toEqual([false, false]);
});

test("a copy goes from any kind of encryption to any other, and never into the clear", async () => {
  const Body = randomBytes(70_000);
  for (const from of Object.values(MODES)) {
    await a.putObject({ Bucket, Key: "from", Body, ...from.write });
    for (const to of Object.values(MODES)) {
      const copied = await b.copyObject({
        Bucket,
        Key: "to",
        CopySource: "sealed/from",
        ...asSource(from.read),
        ...to.write,
      });
      expect(copied).toMatchObject(to.said);
      expect(await md5At("to", to.read)).toBe(md5(Body));
      const head = await c.headObject({ Bucket, Key: "to", ...to.read });
      const isManaged = to === MODES.managed || (to === MODES.plain && from !== MODES.plain);
      expect(head.ServerSideEncryption).toBe(isManaged ? "AES256" : undefined);
    }
  }
});

test("a missing, wrong or needless key is refused", async () => {
  const [Key, CopySource] = ["guarded", "sealed/guarded"];
  await a.putObject({ Bucket, Key, Body: "x", ...MINE });
  await a.putObject({ Bucket, Key: "open", Body: "x" });
  const put = (fields: object) => a.putObject({ Bucket, Key: "never", Body: "x", ...fields });
  const cases: [string, Promise<string>][] = (
    [
      ["400 InvalidRequest", b.getObject({ Bucket, Key })],
      ["403 AccessDenied", b.getObject({ Bucket, Key, ...OTHER })],
      ["400 InvalidRequest", b.getObjectAttributes({ Bucket, Key, ObjectAttributes: ["ETag"] })],
      ["400 InvalidRequest", b.getObject({ Bucket, Key: "open", ...MINE })],
      ["400 InvalidRequest", b.copyObject({ Bucket, Key: "never", CopySource, ...MINE })],
      [
        "403 AccessDenied",
        b.copyObject({ Bucket, Key: "never", CopySource, ...asSource(OTHER), ...OTHER }),
      ],
      ["400 InvalidArgument", put({ ...MINE, ...MANAGED })],
      ["400 InvalidArgument", put({ ...MINE, SSECustomerAlgorithm: "DES" })],
      ["400 InvalidArgument", put({ SSECustomerAlgorithm: "AES256" })],
      ["400 InvalidArgument", put({ ServerSideEncryption: "rot13" })],
      ["400 InvalidArgument", put({ ...MANAGED, SSEKMSKeyId: "key" })],
      ["501 NotImplemented", put({ ServerSideEncryption: "aws:kms" })],
    ] as const
  ).map(([wanted, call]) => [wanted, outcomeOf(call)]);
  expect(await Promise.all(cases.map(([, outcome]) => outcome))).toEqual(
    cases.map(([wanted]) => wanted),
  );
  const headers = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": MINE.SSECustomerKey,
    "x-amz-server-side-encryption-customer-key-md5": OTHER.SSECustomerKeyMD5,
  };
  const damaged = await sendRaw(
    signRaw(live.node(0).s3, live.ready.s3, { method: "PUT", path: "/sealed/never", headers }),
  );
  expect(damaged.code).toBe("InvalidArgument");
  expect(await outcomeOf(a.headObject({ Bucket, Key: "never" }))).toBe("404 NotFound");
});

test("listing and completing an upload need no customer key, but refuse a wrong or needless one", async () => {
  for (const [own, foreign] of [
    [MINE, OTHER],
    [{}, MINE],
  ]) {
    const { UploadId } = await a.createMultipartUpload({ Bucket, Key: "checked", ...own });
    const named = { Bucket, Key: "checked", UploadId };
    const { ETag } = await a.uploadPart({ ...named, PartNumber: 1, Body: "x", ...own });
    const listed = { ...named, MultipartUpload: { Parts: [{ PartNumber: 1, ETag }] } };
    expect(await outcomeOf(b.listParts({ ...named, ...foreign }))).toBe("400 InvalidRequest");
    expect(await outcomeOf(b.completeMultipartUpload({ ...listed, ...foreign }))).toBe(
      "400 InvalidRequest",
    );
    for (const key of [own, {}])
      expect((await b.listParts({ ...named, ...key })).Parts).toHaveLength(1);
    await b.completeMultipartUpload({ ...listed, ...own });
  }
});

test("a bucket's default applies to PUTs, copies, uploads and forms, on every node at once", async () => {
  const named = { Bucket: "default" };
  await a.createBucket(named);
  await a.putObject({ ...named, Key: "before", Body: "x" });
  const Rules = [
    {
      ApplyServerSideEncryptionByDefault: { SSEAlgorithm: "AES256" as const },
      BucketKeyEnabled: true,
    },
  ];
  await a.putBucketEncryption({ ...named, ServerSideEncryptionConfiguration: { Rules } });
  expect(await c.putObject({ ...named, Key: "put", Body: "x" })).toMatchObject(MANAGED);
  expect((await b.getBucketEncryption(named)).ServerSideEncryptionConfiguration).toEqual({ Rules });
  expect(
    await b.copyObject({ ...named, Key: "before", CopySource: "default/before" }),
  ).toMatchObject(MANAGED);
  expect(await b.createMultipartUpload({ ...named, Key: "parts" })).toMatchObject(MANAGED);
  await a.putBucketOwnershipControls({ ...named, OwnershipControls: ACLS_ON });
  await a.putBucketAcl({ ...named, ACL: "public-read-write" });
  const post = (fields: Record<string, string>): Promise<Response> => {
    const body = new FormData();
    for (const [name, value] of Object.entries(fields)) body.set(name, value);
    body.set("file", new Blob(["posted"]), "name");
    return fetch(`${live.node(1).s3}/default`, { method: "POST", body });
  };
  await post({ key: "by default" });
  await a.deleteBucketEncryption(named);
  await post({ key: "by field", "x-amz-server-side-encryption": "AES256" });
  for (const Key of ["before", "by default", "by field"])
    expect(await c.headObject({ ...named, Key })).toMatchObject(MANAGED);
  expect(
    (await c.putObject({ ...named, Key: "after", Body: "x" })).ServerSideEncryption,
  ).toBeUndefined();
  expect(await outcomeOf(b.getBucketEncryption(named))).toBe(
    "404 ServerSideEncryptionConfigurationNotFoundError",
  );
});

test("a rule that only blocks customer keys has the default AES256", async () => {
  const named = { Bucket: "blocking" };
  await a.createBucket(named);
  const Rules = [{ BlockedEncryptionTypes: { EncryptionType: ["SSE-C" as const] } }];
  await a.putBucketEncryption({ ...named, ServerSideEncryptionConfiguration: { Rules } });
  expect((await b.getBucketEncryption(named)).ServerSideEncryptionConfiguration).toMatchObject({
    Rules,
  });
  expect(await c.putObject({ ...named, Key: "put", Body: "x" })).toMatchObject(MANAGED);
});

test("a customer key from another machine needs TLS, at the node or at a proxy", () => {
  const prefix = "x-amz-server-side-encryption-customer";
  const sent = {
    [`${prefix}-algorithm`]: "AES256",
    [`${prefix}-key`]: MINE.SSECustomerKey,
    [`${prefix}-key-md5`]: MINE.SSECustomerKeyMD5,
  };
  const stored = wrapDataKey(
    newDataKey({ isCustomer: true, key: SECRET }, randomBytes),
    randomBytes,
  );
  const read = (isSecure: boolean, more = {}) => {
    const call = {
      request: { address: "192.0.2.1", isSecure },
      headers: new Map(Object.entries({ ...sent, ...more })),
    };
    return dataKeyOf(call as unknown as S3Call, stored, "read");
  };
  expect(() => read(false)).toThrow("over HTTPS");
  expect(read(true)).not.toBeNull();
  expect(read(false, { "x-forwarded-proto": "https" })).not.toBeNull();
});

test("a segment that is changed, moved or from another chunk does not decrypt", () => {
  const [id, data] = [chunkIdOf(1, 1), randomBytes(2 * SEGMENT)];
  const pieces = new Encryptor(SECRET, id, randomBytes).add(data);
  const sealed = joinBytes(Array.from(pieces, (piece) => new Uint8Array(piece)));
  const [first, second] = [sealed.slice(0, sealed.length / 2), sealed.slice(sealed.length / 2)];
  const open = (segment: Uint8Array, of = id) =>
    new Decryptor(SECRET, [{ id: of, size: data.length, from: 0, to: 9 }]).open(segment);
  expect(open(first)).toEqual(data.subarray(0, 9));
  expect(() => open(first.with(99, first[99]! ^ 1))).toThrow("does not decrypt");
  expect(() => open(second)).toThrow("does not decrypt");
  expect(() => open(first, chunkIdOf(1, 2))).toThrow("does not decrypt");
});
