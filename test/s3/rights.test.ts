/** Checks of access and of conditions that need no running node: expiry, revocation, the source of a copy. */

import { expect, test } from "bun:test";
import { EngineError } from "../../src/engine/base/errors.ts";
import { Future, immediateTask, toPromise } from "../../src/engine/host/task.ts";
import { fetchAgreedTime, policyNeedsTime } from "../../src/engine/s3/api/access/context.ts";
import { Permissions } from "../../src/engine/s3/api/access/permissions.ts";
import { parseSignature } from "../../src/engine/s3/api/auth/auth.ts";
import {
  ANONYMOUS,
  findBucket,
  S3Call,
  type S3Services,
  type Signature,
} from "../../src/engine/s3/api/call.ts";
import { type GatewayOptions, S3Gateway } from "../../src/engine/s3/api/gateway.ts";
import { putObject } from "../../src/engine/s3/api/objects/copy.ts";
import { postObject } from "../../src/engine/s3/api/objects/post.ts";
import { getUsage } from "../../src/engine/s3/api/own-operations.ts";
import { sharedKeyIdOf } from "../../src/engine/s3/metadata/bucket-shares.ts";
import { withoutObjectKeys } from "../../src/engine/s3/metadata/feed/failure.ts";
import { PartList } from "../../src/engine/s3/metadata/manifest.ts";
import { findVersion } from "../../src/engine/s3/metadata/objects.ts";
import type { S3Rows } from "../../src/engine/s3/metadata/rows.ts";
import { keyRow, rowKeys } from "../../src/engine/s3/metadata/schema.ts";
import { Keyring, parseGrant } from "../../src/engine/s3/policy/keys.ts";
import { parseTarget, type S3Request } from "../../src/engine/s3/protocol/request.ts";
import { inBucket, Master, PLAIN } from "./master.ts";

const requestOf = (method: string, target: string, headers = {}): S3Request => ({
  method,
  target,
  headers: new Map(Object.entries({ host: "localhost", ...headers })),
  address: "127.0.0.1",
  isSecure: false,
  tlsVersion: null,
  sendAhead: () => {},
  lane: null as never,
  isGone: () => false,
  port: "s3",
  read: () => immediateTask(() => null),
});
const credentials = { accessKey: "KEY", secretKey: "secret" };
const newBucket = {
  kind: "create-bucket",
  by: "",
  isPublic: false,
  settings: null,
  lock: null,
} as const;

/** An anonymous call on the leader's rows. */
function callOf(master: Master, request: S3Request): S3Call {
  const deps = {
    read: (work: (rows: S3Rows) => unknown) => work(master.rows),
    monotonicMs: () => 0,
    timeMs: () => 0,
    timer: () => () => {},
  };
  const services = { table: { deps }, keyring: new Keyring(new Uint8Array(32)) };
  const call = new S3Call(services as unknown as S3Services, request, parseTarget(request, null));
  call.found = findBucket(master.rows, call.bucketName);
  return call;
}

test("a presigned URL expires after its own X-Amz-Expires", () => {
  const query = new URLSearchParams({
    "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
    "X-Amz-Credential": "KEY/20250101/us-east-1/s3/aws4_request",
    "X-Amz-Date": "20250101T000000Z",
    "X-Amz-Expires": "60",
    "X-Amz-SignedHeaders": "host",
    "X-Amz-Signature": "0".repeat(64),
  });
  const request = requestOf("GET", `/docs/k?${query}`);
  const claimAfter = (seconds: number) =>
    parseSignature(request, parseTarget(request, null), Date.UTC(2025, 0, 1, 0, 0, seconds));
  expect(claimAfter(59)?.accessKey).toBe("KEY");
  expect(() => claimAfter(61)).toThrow("Request has expired");
});

test("URLs and forms expire by the majority's time, and by the node's only without one", async () => {
  const endMs = Date.UTC(2025, 0, 1, 0, 1);
  const v4 = `X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=KEY/20250101/r/s3/aws4_request&X-Amz-Date=20250101T000000Z&X-Amz-Expires=60&X-Amz-SignedHeaders=host&X-Amz-Signature=0`;
  const v2 = `AWSAccessKeyId=KEY&Expires=${endMs / 1_000}&Signature=0`;
  const policy = btoa(JSON.stringify({ expiration: new Date(endMs), conditions: [] }));
  const field = (name: string, value: string): string =>
    `--b\r\ncontent-disposition: form-data; name="${name}"\r\n\r\n${value}\r\n`;
  const form = `${field("key", "k")}${field("policy", policy)}${field("file", "x")}--b--\r\n`;
  const areExpired = async (ownMs: number, agreedMs: number | null): Promise<boolean[]> => {
    const time = new Future<number>();
    if (agreedMs === null) time.reject(new EngineError("NOT_READY", "too few nodes answer"));
    else time.resolve(agreedMs);
    const deps = { timeMs: () => ownMs, monotonicMs: () => 0 };
    const table = {
      deps,
      clock: { polledMs: () => null, presentMs: () => time },
      mover: { sharers: 1 },
    };
    const options = {
      domain: null,
      health: () => ({ ready: true }),
      table: () => table,
      keyring: () => ({}),
      lanes: () => null,
      logAccess: () => {},
    };
    const gateway = new S3Gateway(options as unknown as GatewayOptions);
    const refusals: string[] = [];
    for (const query of [v4, v2]) {
      // This header is refused just after the URL's time has been checked.
      const request = requestOf("GET", `/docs/k?${query}`, { "x-cairn-consistency": "none" });
      refusals.push(String((await toPromise(gateway.answer(request)))?.body));
    }
    const pieces = [Buffer.from(form)];
    const post = requestOf("POST", "/docs", { "content-type": "multipart/form-data; boundary=b" });
    const read = () => immediateTask(() => pieces.pop() ?? null);
    const services = gateway.servicesOf(table as never);
    const call = new S3Call(services, { ...post, read }, parseTarget(post, null));
    refusals.push(await toPromise(postObject(call)).then(String, (error) => error.message));
    return refusals.map((text) => text.includes("expired"));
  };
  expect(await areExpired(endMs - 1, endMs)).toEqual([true, true, true]);
  expect(await areExpired(endMs, endMs - 1)).toEqual([false, false, false]);
  expect(await areExpired(endMs, null)).toEqual([true, true, true]);
});

test("a request may have any region, ask for `//`, and leave only its payload hash out of SignedHeaders", () => {
  const claimWith = (headers: object) => {
    const request = requestOf("GET", "//", {
      authorization:
        "AWS4-HMAC-SHA256 Credential=KEY/20250101/dc1.example:a/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=0",
      "x-amz-date": "20250101T000000Z",
      "x-amz-content-sha256": "UNSIGNED-PAYLOAD",
      ...headers,
    });
    return parseSignature(request, parseTarget(request, null), Date.UTC(2025, 0));
  };
  expect(claimWith({})).toMatchObject({ payloadHash: "UNSIGNED-PAYLOAD" });
  expect(() => claimWith({ "x-amz-acl": "public-read" })).toThrow("not signed");
});

test("new grants and a revocation hold for a key that was used before", () => {
  const [master, keyring] = [new Master(), new Keyring(new Uint8Array(32))];
  const sealed = keyring.seal(credentials, (length) => new Uint8Array(length));
  master.run({ kind: "create-key", accessKey: "KEY", sealed, grants: ["docs:r"], name: null });
  expect(keyring.find(master.rows, "KEY")?.secretKey).toBe("secret");
  const update = { kind: "update-key", accessKey: "KEY", grants: ["docs:l"], name: null } as const;
  master.upgrade();
  master.run(update);
  expect(keyring.find(master.rows, "KEY")?.grants).toEqual([parseGrant("docs:l")]);
  master.run({ kind: "revoke-key", accessKey: "KEY" });
  expect(master.run(update).error).toBe("InvalidAccessKeyId");
  expect(keyring.find(master.rows, "KEY")).toBeNull();
});

test("a copy needs the right to read the source bucket, not the target bucket", async () => {
  const master = new Master();
  master.put("k");
  master.run({ ...newBucket, bucket: "mine" });
  const copyWith = (...grants: string[]): Promise<unknown> => {
    const request = requestOf("PUT", "/mine/k", {
      "x-amz-copy-source": "/docs/k",
      "x-amz-copy-source-if-match": "other", // ends a copy that is allowed
    });
    const call = callOf(master, request);
    call.caller = { ...ANONYMOUS, key: { ...credentials, grants: grants.map(parseGrant) } };
    return toPromise(putObject(call)).catch((error) => error.code ?? error);
  };
  expect(await copyWith("mine:rw")).toBe("AccessDenied");
  expect(await copyWith("mine:w", "docs:r")).toBe("PreconditionFailed");
});

/** The bucket `docs`, with statements about everyone and all its objects unless they say otherwise. */
function masterWith(Action: string, statements: object[]): Master {
  const master = new Master();
  master.upgrade();
  const common = { Principal: "*", Action, Resource: "arn:aws:s3:::docs/*" };
  const Statement = statements.map((statement) => ({ ...common, ...statement }));
  const json = JSON.stringify(JSON.stringify({ Version: "2012-10-17", Statement }));
  expect(master.run({ kind: "configure", ...inBucket, name: "policy", json }).error).toBe("");
  return master;
}

test("a condition on time takes the majority's time, and fails the request without it", async () => {
  const Condition = { DateGreaterThan: { "aws:CurrentTime": "2030-01-01" } };
  const master = masterWith("s3:PutObject", [{ Effect: "Allow", Condition }]);
  const allowsAt = async (agreedMs: number | null): Promise<boolean> => {
    const call = callOf(master, requestOf("PUT", "/docs/k"));
    const time = new Future<number>();
    if (agreedMs === null) time.reject(new EngineError("NOT_READY", "too few nodes answer"));
    else time.resolve(agreedMs);
    Object.assign(call.services.table, { clock: { polledMs: () => null, presentMs: () => time } });
    if (policyNeedsTime(call, "docs")) await toPromise(fetchAgreedTime(call));
    return new Permissions(call).allows({ action: "PutObject", key: "k" });
  };
  expect([await allowsAt(Date.UTC(2029, 0)), await allowsAt(Date.UTC(2031, 0))]).toEqual([
    false,
    true,
  ]);
  expect(await allowsAt(null).catch((error) => error.code)).toBe("ServiceUnavailable");
});

test("conditions see the referrer, the signature and the size of a listing, and NotResource the other keys", () => {
  const isDenied = (deny: object, target: string, signature: Signature | null = null): boolean => {
    const master = masterWith("s3:*", [
      { Effect: "Allow", Resource: "*" },
      { Effect: "Deny", ...deny },
    ]);
    const call = callOf(master, requestOf("GET", target, { referer: "https://a.test/page" }));
    call.caller = { ...ANONYMOUS, signature };
    call.agreedMs = 100_000;
    const action = call.key === "" ? "ListBucket" : "PutObject";
    return !new Permissions(call).allows({ action, key: call.key });
  };
  const from = (site: string) => ({ Condition: { StringNotLike: { "aws:Referer": `${site}/*` } } });
  expect(
    ["https://a.test", "https://b.test"].map((site) => isDenied(from(site), "/docs/k")),
  ).toEqual([false, true]);
  const long = { Resource: "*", Condition: { NumericGreaterThanIfExists: { "s3:max-keys": 10 } } };
  expect(
    ["?max-keys=10", "?max-keys=11", ""].map((query) => isDenied(long, `/docs${query}`)),
  ).toEqual([false, true, true]);
  const others = { Resource: undefined, NotResource: "arn:aws:s3:::docs/open/*" };
  expect(["/open/k", "/k", ""].map((path) => isDenied(others, `/docs${path}`))).toEqual([
    false,
    true,
    true,
  ]);
  const link = { version: "AWS4-HMAC-SHA256", place: "REST-QUERY-STRING" } as const;
  const signatures: Signature[] = [
    { ...link, signedMs: 99_000 },
    { ...link, signedMs: 0 },
    { ...link, signedMs: 0, place: "REST-HEADER" },
    { ...link, signedMs: Number.NaN, version: "AWS" },
  ];
  const deniedBy = (Condition: object) =>
    signatures.map((each) => isDenied({ Condition }, "/docs/k", each));
  expect(deniedBy({ NumericGreaterThan: { "s3:signatureAge": 60_000 } })).toEqual([
    false,
    true,
    false,
    true,
  ]);
  expect(deniedBy({ StringEquals: { "s3:signatureversion": "AWS" } })).toEqual([
    false,
    false,
    false,
    true,
  ]);
});

test("a copy by a caller who may not read tags gets none that are set meanwhile", async () => {
  const master = masterWith("s3:GetObjectTagging", [{ Effect: "Deny" }]);
  master.put("k");
  const call = callOf(master, requestOf("PUT", "/docs/copy", { "x-amz-copy-source": "docs/k" }));
  call.caller = { ...ANONYMOUS, key: { ...credentials, grants: [parseGrant("docs:rw")] } };
  call.commit = (command) => {
    master.run({
      kind: "tag",
      ...inBucket,
      key: "k",
      versionId: null,
      tags: [{ name: "a", value: "b" }],
    });
    return immediateTask(() => master.run(command));
  };
  await toPromise(putObject(call));
  expect(findVersion(master.rows, call.bucket, "copy", null)?.version.tags).toEqual([]);
});

test("an upload's condition holds when it begins and when it is completed", () => {
  const master = new Master();
  master.upgrade();
  const conditions = { ifMatch: null, ifNoneMatch: "*" };
  const begin = () => master.run({ kind: "begin", ...PLAIN, key: "k", conditions });
  const upload = begin().stamp;
  master.put("k");
  const complete = () =>
    master.run({ kind: "complete", ...PLAIN, key: "k", upload, parts: PartList.of([]) });
  expect([begin().error, complete().error]).toEqual(["PreconditionFailed", "PreconditionFailed"]);
  master.delete("k");
  expect(complete().error).toBe("");
});

test("the parts of an upload meet a policy's conditions on the address and on TLS", () => {
  const mayUploadPart = (statements: object[], from: Partial<S3Request>): boolean => {
    const call = callOf(masterWith("s3:PutObject", statements), {
      ...requestOf("PUT", "/docs/k?uploadId=1&partNumber=1"),
      ...from,
    });
    return new Permissions(call).allows({ action: "PutObject", key: "k" });
  };
  const office = [{ Effect: "Allow", Condition: { IpAddress: { "aws:SourceIp": "10.0.0.0/8" } } }];
  expect(mayUploadPart(office, { address: "10.1.2.3" })).toBe(true);
  expect(mayUploadPart(office, { address: "192.0.2.1" })).toBe(false);
  const onlyTls = [
    { Effect: "Allow" },
    { Effect: "Deny", Condition: { Bool: { "aws:SecureTransport": "false" } } },
  ];
  expect(mayUploadPart(onlyTls, { isSecure: true })).toBe(true);
  expect(mayUploadPart(onlyTls, { isSecure: false })).toBe(false);
});

/** Whether a Deny with this condition lets a request through. */
function passes(Condition: object, request: S3Request, ask: object = {}, form?: object): boolean {
  const master = masterWith("s3:*", [{ Effect: "Allow" }, { Effect: "Deny", Condition }]);
  const headers = form && { headers: new Map(Object.entries(form)) };
  const permissions = new Permissions(callOf(master, request), headers);
  return permissions.allows({ action: "PutObject", key: "k", ...ask });
}

test("a write-once policy holds for puts, copies, forms and the completion of an upload", () => {
  const once = {
    Null: { "s3:if-none-match": "true" },
    Bool: { "s3:ObjectCreationOperation": "true" },
  };
  for (const [method, target, more] of [
    ["PUT", "/docs/k", {}],
    ["PUT", "/docs/k", { "x-amz-copy-source": "docs/a" }],
    ["POST", "/docs/k?uploadId=1", {}],
    ["POST", "/docs", {}],
  ] as const) {
    const results = [{}, { "if-none-match": '"other"' }, { "if-none-match": "*" }].map((headers) =>
      passes(once, requestOf(method, target, { ...more, ...headers })),
    );
    expect([target, results]).toEqual([target, [false, false, true]]);
  }
  expect(passes(once, requestOf("POST", "/docs"), {}, { "if-none-match": "*" })).toBe(false);
  expect(passes(once, requestOf("POST", "/docs/k?uploads"))).toBe(true);
  expect(passes(once, requestOf("PUT", "/docs/k?uploadId=1&partNumber=1"))).toBe(true);
});

test("a condition on the source of a copy holds for parts, and for every spelling", () => {
  for (const pattern of ["docs/secret/*", "/docs/secret/*"])
    for (const target of ["/docs/k", "/docs/k?uploadId=1&partNumber=1"]) {
      const results = ["docs/open", "docs/secret/a", "/docs%2F%73ecret/a?versionId=null"].map(
        (source) =>
          passes(
            { StringLike: { "s3:x-amz-copy-source": pattern } },
            requestOf("PUT", target, { "x-amz-copy-source": source }),
          ),
      );
      expect(results).toEqual([true, false, false]);
    }
});

test("conditions see the version of TLS, and the version and ETag of each deleted object", () => {
  const old = { NumericLessThan: { "s3:TlsVersion": 1.3 } };
  const put = requestOf("PUT", "/docs/k", { "if-match": '"e"' });
  expect([1.2, 1.3].map((tlsVersion) => passes(old, { ...put, tlsVersion }))).toEqual([
    false,
    true,
  ]);
  expect(passes({ StringEquals: { "s3:if-match": "e" } }, put)).toBe(false);
  const master = masterWith("s3:*", [
    { Effect: "Allow", Condition: { Null: { "s3:if-match": "false" } } },
    { Effect: "Deny", Condition: { StringEquals: { "s3:VersionId": "null" } } },
  ]);
  const permissions = new Permissions(callOf(master, requestOf("POST", "/docs?delete")));
  const items = [
    { etag: "e" },
    {},
    { etag: "e", versionId: "null" },
    { etag: "e", versionId: "1" },
  ];
  expect(permissions.mayDeleteSome()).toBe(true);
  expect(
    items.map((item) => permissions.allows({ action: "DeleteObject", key: "k", ...item })),
  ).toEqual([true, false, false, true]);
});

test("a write with If-Match needs the current ETag", () => {
  const master = new Master();
  master.put("k", { etag: "one" });
  expect(master.put("k", { etag: "two", ifMatch: "other" }).error).toBe("PreconditionFailed");
  expect(master.put("k", { etag: "two", ifMatch: "one" }).error).toBe("");
  expect(master.put("k", { ifMatch: "one" }).error).toBe("PreconditionFailed");
});

test("of two deletes with If-Match, only the first succeeds", () => {
  for (const isVersioned of [false, true])
    for (const ifMatch of ["one", "*"]) {
      const master = new Master();
      if (isVersioned) master.setVersioning("Enabled");
      master.put("k", { etag: "one" });
      const errors = [1, 2].map(() => master.delete("k", null, ifMatch).items[0]?.error);
      expect(errors).toEqual(["", "PreconditionFailed"]);
    }
});

test("a write that was admitted to a deleted bucket does not reach a new one of that name", () => {
  const master = new Master();
  expect(master.run({ kind: "delete-bucket", ...inBucket }).error).toBe("");
  const { stamp } = master.run({ ...newBucket, bucket: "docs" });
  expect(master.put("k").error).toBe("NoSuchBucket");
  expect(master.put("k", { bucketId: stamp }).error).toBe("");
});

test("a shared key ends with its bucket, and an application's key does not", () => {
  const master = new Master();
  const keys = [sharedKeyIdOf(`CK${"0".repeat(18)}`), "CKSHOP"];
  const sealed = new Uint8Array(8);
  for (const accessKey of keys)
    master.run({ kind: "create-key", accessKey, sealed, grants: ["docs:r"], name: null });
  expect(master.run({ kind: "delete-bucket", ...inBucket }).error).toBe("");
  const rows = keys.map((accessKey) => master.rows.get(rowKeys.accessKey(accessKey), keyRow));
  expect(rows).toMatchObject([{ isRevoked: true }, { isRevoked: false, grants: ["docs:r"] }]);
});

test("a status for readers has no object's key, also where a copy's reason quotes one", () => {
  const subscribers = [
    { type: "webhook", failure: "it answers with status 400", key: "secret" },
    { type: "subscription", failure: "secret is refused", key: "secret" },
  ];
  expect<unknown>(withoutObjectKeys({ subscribers }).subscribers).toEqual([
    { type: "webhook", failure: "it answers with status 400", key: null },
    { type: "subscription", failure: "its copy reports an error", key: null },
  ]);
});

test("a key for a prefix does not get the totals of its bucket", async () => {
  const master = new Master();
  master.run({ ...newBucket, bucket: "totals" });
  const totalsFor = (grant: string, query = "") => {
    const call = callOf(master, requestOf("GET", `/totals?cairn-usage${query}`));
    Object.assign(call.services.table.deps, {
      ask: () => immediateTask(() => ({ kind: "table.version" })),
      timer: (_ms: number, _name: string, work: () => void) => {
        setImmediate(work);
        return () => {};
      },
    });
    call.caller = { ...ANONYMOUS, key: { ...credentials, grants: [parseGrant(grant)] } };
    return toPromise(getUsage(call));
  };
  expect((await totalsFor("totals:l")).body).toContain('"isComplete":true');
  await expect(totalsFor("totals/mine/*:l")).rejects.toMatchObject({ code: "AccessDenied" });
  await expect(totalsFor("totals:l", "&prefix=mine/")).rejects.toMatchObject({
    code: "InvalidArgument",
  });
});
