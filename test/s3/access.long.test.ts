/** Who may do what under policies, ACLs and copies between buckets. Every signed request is sent with both signature versions. */
import { beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { once } from "node:events";
import { appendFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import type { BucketCannedACL, ObjectCannedACL } from "@aws-sdk/client-s3";
import { liveCluster } from "../cluster/cluster.ts";
import { statusOf } from "../node/up-bench.ts";
import {
  adminPost,
  headOf,
  type Keys,
  outcomeOf,
  s3Json,
  sdkAt,
  sendRaw,
  signRaw,
  signRawV2,
} from "./cluster.ts";
import { deleting, RETENTION, TAGGING, tagging, UNTIL, WAYS } from "./ways.ts";

setDefaultTimeout(90_000);
const live = liveCluster(60_000);

/** `guest` and `other` have no grant on any bucket of these tests. */
const callers: Record<string, Keys> = {};
beforeAll(async () => {
  callers["root"] = live.ready.s3;
  const grants = { guest: "none:r", other: "none:r", writer: "*:w", editor: "*:rw" };
  for (const [name, grant] of Object.entries(grants))
    callers[name] = await adminPost(live, "/s3/keys", { grants: [grant] });
});

/** `CALLER METHOD PATH [HEADER=VALUE...]`, the status that it must get, and its body. */
type Row = readonly [request: string, status: number, body?: string];

function requestOf(bucket: string, [method = "", path = "", ...pairs]: string[], body: string) {
  const headers: Record<string, string> = Object.fromEntries(
    pairs.map((pair) => pair.split(/=(.*)/)),
  );
  return { method, path: `/${bucket}${path === "-" ? "" : path}`, headers, body };
}

async function check(bucket: string, rows: readonly Row[]): Promise<void> {
  const wrong: string[] = [];
  for (const [at, [line, wanted, body = ""]] of rows.entries()) {
    const [who = "", ...words] = line.split(" ");
    const request = requestOf(bucket, words, body);
    const [url, keys] = [live.node(at % 3).s3, callers[who]];
    const raws =
      keys === undefined
        ? [{ ...request, host: new URL(url).host }]
        : [
            signRaw(url, keys, request),
            ...(/prefix=/.test(request.path) ? [] : [signRawV2(url, keys, request)]),
          ];
    for (const raw of raws) {
      const { status, code } = await sendRaw(raw);
      // DeleteObjects reports a refused key inside a 200.
      if ((code === "AccessDenied" ? 403 : status) !== wanted)
        wrong.push(`${line}: ${status} ${code}`);
    }
  }
  expect(wrong).toEqual([]);
}

async function bucketWith(
  Bucket: string,
  objects: Record<string, ObjectCannedACL | undefined>,
  ACL?: BucketCannedACL,
): Promise<void> {
  const s3 = sdkAt(live, 0);
  await s3.createBucket({ Bucket, ACL, ObjectOwnership: "ObjectWriter" });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  for (const [Key, acl] of Object.entries(objects))
    await s3.putObject({ Bucket, Key, Body: "x", ACL: acl });
}

/** The path of a version that has been replaced. */
async function oldVersion(Bucket: string, Key: string, ACL?: ObjectCannedACL): Promise<string> {
  const { VersionId } = await sdkAt(live, 0).putObject({ Bucket, Key, Body: "old", ACL });
  await sdkAt(live, 0).deleteObject({ Bucket, Key });
  return `/${Key}?versionId=${VersionId}`;
}

type Rule = readonly [
  effect: string,
  who: string,
  action: string | string[],
  keys: string,
  condition?: object,
];

function putPolicy(Bucket: string, ...rules: Rule[]): Promise<unknown> {
  const Statement = rules.map(([Effect, who, Action, keys, Condition]) => ({
    Effect,
    Principal: { AWS: callers[who]?.accessKey ?? who },
    Action,
    Resource: `arn:aws:s3:::${Bucket}${keys}`,
    Condition,
  }));
  return sdkAt(live, 0).putBucketPolicy({ Bucket, Policy: JSON.stringify({ Statement }) });
}

async function postForm(bucket: string, fields: Record<string, string>): Promise<number> {
  const body = new FormData();
  for (const [name, value] of Object.entries(fields)) body.set(name, value);
  body.set("file", new Blob(["x"]));
  return (await fetch(`${live.node(1).s3}/${bucket}`, { method: "POST", body })).status;
}

test("a policy allows exactly its principals, actions and resources", async () => {
  await bucketWith("allow", { "pub/a": undefined, secret: undefined });
  const old = await oldVersion("allow", "pub/old");
  await putPolicy(
    "allow",
    ["Allow", "*", "s3:GetObject", "/pub/*"],
    ["Allow", "guest", ["s3:PutObject", "s3:DeleteObject"], "/in/?/*.txt"],
    ["Allow", "guest", "s3:ListBucket", "", { StringLike: { "s3:prefix": "pub/*" } }],
  );
  await check("allow", [
    ["anyone GET /pub/a", 200],
    ["other HEAD /pub/a", 200],
    ["anyone GET /secret", 403],
    ["anyone GET /pub/missing", 403],
    ["guest GET /pub/missing", 404],
    [`anyone GET ${old}`, 403],
    ["anyone GET /pub/a?tagging", 403],
    ["anyone GET /pub/a?acl", 403],
    ["anyone PUT /pub/a", 403],
    ["anyone GET -", 403],
    ["anyone GET ?policy", 403],
    [`anyone POST ?delete`, 403, "not even read"],
    ["guest GET ?prefix=pub%2F", 200],
    ["guest GET ?prefix=pu", 403],
    ["guest GET -", 403],
    ["guest GET ?versions&prefix=pub%2F", 403],
    ["other GET ?prefix=pub%2F", 403],
    ["guest PUT /in/1/a.txt", 200],
    ["guest PUT /in/12/a.txt", 403],
    ["guest PUT /in/1/a.txt.exe", 403],
    ["guest PUT /in/1/a.txt x-amz-acl=public-read", 403],
    ["guest PUT /in/1/a.txt x-amz-tagging=a=b", 403],
    ["other PUT /in/1/a.txt", 403],
    ["guest GET /in/1/a.txt", 403],
    ["guest DELETE /in/1/a.txt?versionId=null", 403],
    ["guest DELETE /in/1/a.txt", 204],
    ["guest POST ?delete", 200, deleting("in/1/a.txt")],
    ["guest POST ?delete", 403, deleting("secret")],
    ["guest POST ?delete", 403, deleting("in/1/a.txt", "<VersionId>null</VersionId>")],
  ]);
  await sdkAt(live, 0).deleteBucketPolicy({ Bucket: "allow" });
  await check("allow", [["anyone GET /pub/a", 403]]);
});

test("a Deny beats grants, Allows and ACLs, and the root key can always remove it", async () => {
  await bucketWith("deny", { "locked/a": "public-read", free: undefined });
  await putPolicy(
    "deny",
    ["Allow", "*", "s3:*", "/*"],
    ["Deny", "*", "s3:*", "/locked/*"],
    ["Deny", "*", "s3:*", ""],
  );
  await check("deny", [
    ["anyone GET /free", 200],
    ["anyone GET /locked/a", 403],
    ["root GET /locked/a", 403],
    ["root GET /%6Cocked/a", 403],
    ["root GET /locked/a?attributes", 403],
    ["root PUT /locked/b", 403],
    ["root POST /locked/b?uploads", 403],
    ["root POST ?delete", 403, deleting("locked/a")],
    ["root PUT /free x-amz-copy-source=deny/%6Cocked/a", 403],
    ["root GET -", 403],
    ["root GET ?policy", 200],
    ["root DELETE ?policy", 204],
    ["root GET /locked/a", 200],
  ]);
});

test.each(["plain", "locked"])(
  "in a %s bucket, each Deny holds on every way to the same data",
  async (kind) => {
    const [s3, Bucket] = [sdkAt(live, 0), `ways-${kind}`];
    await s3.createBucket({
      Bucket,
      ObjectLockEnabledForBucket: kind === "locked",
      ObjectOwnership: "ObjectWriter",
    });
    const { UploadId } = await s3.createMultipartUpload({ Bucket, Key: "up" });
    const isDenied = async (way: string, id: string): Promise<boolean> => {
      const [line = "", body = ""] = way
        .replace("SOURCE", `x-amz-copy-source=${Bucket}/k`)
        .replace("PART", "partNumber=1&UPLOAD")
        .replace(/\bID\b/, id)
        .replace("VERSION", `versionId=${id}`)
        .replace("UPLOAD", `uploadId=${UploadId}`)
        .split("|");
      const raw = signRaw(live.node(0).s3, live.ready.s3, requestOf(Bucket, line.split(" "), body));
      const { status, code } = await sendRaw(raw);
      return status === 403 || code === "AccessDenied";
    };
    const wrong: string[] = [];
    for (const [action, ways] of Object.entries(WAYS)) {
      const { VersionId = "null" } = await s3.putObject({
        Bucket,
        Key: "k",
        Body: "x",
        Tagging: "a=b",
      });
      await putPolicy(Bucket, ["Deny", "*", `s3:${action}`, action.includes("Bucket") ? "" : "/*"]);
      for (const way of ways)
        if (!(await isDenied(way, VersionId))) wrong.push(`${action} lets ${way} pass`);
      const { TagCount } = await s3.headObject({ Bucket, Key: "k" }).catch(() => ({ TagCount: 1 }));
      expect([action, TagCount]).toEqual([action, action === "GetObjectTagging" ? undefined : 1]);
      await s3.deleteBucketPolicy({ Bucket });
      for (const way of ways)
        if (await isDenied(way, VersionId)) wrong.push(`${way} is always denied`);
    }
    expect(wrong).toEqual([]);
  },
);

test("conditions on tags and locks see what is stored, whether a header, a body, a form or a copy brings it", async () => {
  const [s3, Bucket] = [sdkAt(live, 0), "stored"];
  await s3.createBucket({
    Bucket,
    ObjectLockEnabledForBucket: true,
    ObjectOwnership: "ObjectWriter",
  });
  await s3.putObject({ Bucket, Key: "tagged", Body: "x", Tagging: "a=b" });
  await s3.putObject({ Bucket, Key: "k", Body: "x" });
  await putPolicy(
    Bucket,
    ["Allow", "*", "s3:GetObject", "/*", { StringEquals: { "s3:ExistingObjectTag/a": "b" } }],
    ["Allow", "*", "s3:Put*", "/in/*", { StringEquals: { "s3:RequestObjectTag/a": "b" } }],
    ["Deny", "*", "s3:DeleteObject", "/*", { Null: { "s3:ExistingObjectTag/a": false } }],
    [
      "Deny",
      "*",
      "s3:Put*",
      "/k",
      { "ForAnyValue:StringEquals": { "s3:RequestObjectTagKeys": "a" } },
    ],
    [
      "Deny",
      "*",
      "s3:Put*",
      "/*",
      { NumericGreaterThan: { "s3:object-lock-remaining-retention-days": 30 } },
    ],
    ["Deny", "*", "s3:Put*", "/*", { StringEquals: { "s3:object-lock-legal-hold": "ON" } }],
    ["Allow", "guest", "s3:ListAllMyBuckets", ""],
    ["Deny", "editor", "s3:ListAllMyBuckets", ""],
  );
  const soon = new Date(Date.now() + 86_400_000).toISOString();
  await check(Bucket, [
    ["anyone GET /tagged", 200],
    ["anyone GET /k", 403],
    [
      "root POST ?delete",
      403,
      deleting("none").replace("</Delete>", "<Object><Key>tagged</Key></Object>$&"),
    ],
    ["root PUT /k x-amz-tagging=c=d&a=b", 403],
    ["root PUT /k?tagging", 403, TAGGING],
    ["root PUT /k x-amz-copy-source=stored/tagged", 403],
    ["anyone PUT /in/1 x-amz-tagging=a=b", 200],
    ["anyone PUT /in/1?tagging", 200, TAGGING],
    ["anyone PUT /in/1?tagging x-amz-tagging=a=b", 403, tagging("")],
    [`root PUT /k x-amz-object-lock-mode=GOVERNANCE ${UNTIL}`, 403],
    ["root PUT /k?retention", 403, RETENTION],
    ["root PUT /k?retention", 200, RETENTION.replace("2140-01-01T00:00:00Z", soon)],
    ["root PUT /k x-amz-object-lock-legal-hold=on", 403],
    ["root PUT /k?legal-hold", 403, "<LegalHold><Status>ON</Status></LegalHold>"],
  ]);
  expect(await postForm(Bucket, { key: "in/2" })).toBe(403);
  expect(await postForm(Bucket, { key: "in/2", tagging: TAGGING })).toBe(204);
  const sees = ["guest", "other", "editor", "writer"].map(async (who) => {
    const raw = signRaw(live.node(0).s3, callers[who]!, { method: "GET", path: "/" });
    return (await sendRaw(raw)).text.includes(`<Name>${Bucket}<`);
  });
  expect(await Promise.all(sees)).toEqual([true, false, false, true]);
});

test("a Deny holds on a node that has not heard of it yet", async () => {
  await bucketWith("at-once", {});
  for (let round = 0; round < 3; round++) {
    // Neither the leader nor the node through which the policy is set.
    const leader = (await statusOf(live.node(0)))?.paxos.leader;
    const at = leader === live.node(1).id ? 2 : 1;
    const [s3, { pid }] = [sdkAt(live, at, 10), live.node(at)];
    const put = () => outcomeOf(s3.putObject({ Bucket: "at-once", Key: `${round}`, Body: "x" }));
    expect(await put()).toBe("ok");
    let waiting: Promise<string>;
    process.kill(pid, "SIGSTOP");
    try {
      // The node has to work through these before it reaches the policy.
      for (let count = 0; count < 8; count++)
        await fetch(`${live.node(0).admin}/kv/backlog`, {
          method: "PUT",
          body: new Uint8Array(500_000),
        });
      await putPolicy("at-once", ["Deny", "*", "s3:PutObject", `/${round}`]);
      waiting = put();
      // Gives the request time to arrive. If it comes later, the answer must be the same.
      await Bun.sleep(50);
    } finally {
      process.kill(pid, "SIGCONT");
    }
    expect(await waiting).toBe("403 AccessDenied");
  }
});

test("conditions see the connection and the object's headers, and nothing that a client only claims", async () => {
  const objects = {
    near: undefined,
    far: undefined,
    plain: undefined,
    tls: undefined,
    acl: undefined,
  };
  await bucketWith("when", objects);
  const sse = "x-amz-server-side-encryption";
  await putPolicy(
    "when",
    ["Allow", "*", "s3:GetObject", "/near", { IpAddress: { "aws:SourceIp": "127.0.0.0/8" } }],
    ["Allow", "*", "s3:GetObject", "/far", { IpAddress: { "aws:SourceIp": "192.0.2.0/24" } }],
    ["Allow", "*", "s3:GetObject", "/plain", { Bool: { "aws:SecureTransport": false } }],
    ["Deny", "*", "s3:*", "/plain", { NotIpAddress: { "aws:SourceIp": "127.0.0.0/8" } }],
    ["Deny", "*", "s3:*", "/tls", { Bool: { "aws:SecureTransport": "false" } }],
    ["Allow", "*", "s3:*", "/acl", { StringEquals: { "s3:x-amz-acl": "private" } }],
    ["Allow", "*", "s3:PutObject", "/sse"],
    ["Deny", "*", "s3:PutObject", "/sse", { StringNotEquals: { [`s3:${sse}`]: "AES256" } }],
    ["Deny", "*", "s3:PutObjectAcl", "/far", { StringLike: { "s3:x-amz-acl": "public*" } }],
  );
  const upload = await sdkAt(live, 0).createMultipartUpload({
    Bucket: "when",
    Key: "sse",
    ServerSideEncryption: "AES256",
  });
  await check("when", [
    ["anyone GET /near", 200],
    ["anyone GET /far x-forwarded-for=192.0.2.1", 403],
    ["anyone GET /near x-forwarded-for=192.0.2.1", 403],
    ["anyone GET /near x-forwarded-for=127.0.0.9", 200],
    ["root GET /plain x-real-ip=198.51.100.7", 403],
    ["anyone GET /plain", 200],
    ["root GET /tls x-forwarded-proto=https", 403],
    ["anyone GET /acl x-amz-acl=private", 403],
    ["anyone PUT /acl x-amz-acl=private", 200],
    ["root PUT /sse", 403],
    ["root POST /sse?uploads", 403],
    [`root PUT /sse ${sse}=AES256`, 200],
    [`root PUT /sse?partNumber=1&uploadId=${upload.UploadId}`, 200],
    ["root PUT /far?acl", 403, PUBLIC_GRANT],
  ]);
  expect(await postForm("when", { key: "sse" })).toBe(403);
  expect(await postForm("when", { key: "sse", [sse]: "AES256" })).toBe(204);
});

const PUBLIC_GRANT =
  "<AccessControlPolicy><AccessControlList><Grant><Grantee><URI>http://acs.amazonaws.com/groups/global/AllUsers</URI></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>";

test("an object's ACL publishes its current version and nothing else", async () => {
  await bucketWith("objects", {
    open: "public-read",
    shut: undefined,
    members: "authenticated-read",
  });
  const old = await oldVersion("objects", "old", "public-read");
  await check("objects", [
    ["anyone GET /open", 200],
    ["anyone GET /shut", 403],
    ["anyone GET /members", 403],
    ["guest GET /members", 200],
    [`anyone GET ${old}`, 403],
    ["anyone GET /old", 403],
    ["anyone GET /open?tagging", 403],
    ["anyone PUT /open", 403],
    ["anyone PUT /open?acl x-amz-acl=private", 403],
    ["anyone GET -", 403],
    ["writer PUT /shut?acl x-amz-acl=public-read", 403],
    ["editor PUT /shut?acl", 501, PUBLIC_GRANT.replace("READ", "WRITE_ACP")],
    ["editor PUT /shut?acl", 200, PUBLIC_GRANT],
    ["anyone GET /shut", 200],
    ["writer PUT /shut?acl x-amz-acl=private", 200],
    ["anyone GET /shut", 403],
    ["root PUT /copy x-amz-copy-source=objects/open", 200],
    ["anyone GET /copy", 403],
    ["root PUT /open", 200],
    ["anyone GET /open", 403],
  ]);
});

test("a bucket's ACL lets others list or write, and publishes no object", async () => {
  await bucketWith("listed", { k: undefined }, "public-read");
  await check("listed", [
    ["anyone GET -", 200],
    ["anyone GET /k", 403],
    ["anyone GET /missing", 404],
    ["anyone GET ?versions", 403],
    ["anyone GET ?uploads", 403],
    ["anyone GET ?acl", 403],
    ["anyone PUT /new", 403],
    ["anyone DELETE /k", 403],
    ["root PUT ?acl x-amz-acl=public-read-write", 200],
    ["anyone PUT /new", 200],
    ["anyone GET /new", 403],
    ["anyone PUT /k?acl x-amz-acl=public-read", 403],
    ["anyone PUT /new x-amz-acl=public-read x-amz-copy-source=listed/k", 403],
    ["anyone DELETE /k?versionId=null", 403],
    ["anyone DELETE /new", 204],
    ["anyone DELETE -", 403],
    ["root PUT ?acl x-amz-acl=authenticated-read", 200],
    ["anyone GET -", 403],
    ["guest GET -", 200],
    ["root PUT ?acl x-amz-acl=private", 200],
    ["guest GET -", 403],
  ]);
  expect(await postForm("listed", { key: "form" })).toBe(403);
});

test("a bucket created with --public-read serves its current objects, except private ones", async () => {
  await s3Json(live, "bucket", "create", "site", "--public-read");
  await bucketWith(
    "site",
    { page: undefined, named: "public-read", draft: "private" },
    "public-read",
  );
  const old = await oldVersion("site", "old");
  await check("site", [
    ["anyone GET /page", 200],
    ["anyone GET -", 200],
    ["anyone GET /draft", 403],
    [`anyone GET ${old}`, 403],
    ["anyone GET /old", 404],
    ["anyone GET ?versions", 403],
    ["anyone PUT /page", 403],
    ["root PUT ?acl x-amz-acl=public-read", 200],
    ["anyone GET /page", 200],
    ["root PUT ?acl x-amz-acl=private", 200],
    ["anyone GET /page", 403],
    ["anyone GET /named", 403],
    ["anyone GET -", 403],
  ]);
});

test("a copy needs leave to read its source under the source bucket's rules, and to write its target", async () => {
  await bucketWith("from", { shared: undefined, open: "public-read", secret: undefined });
  await bucketWith("into", {});
  const old = await oldVersion("from", "shared-old");
  await putPolicy(
    "from",
    ["Allow", "guest", "s3:GetObject", "/shared*"],
    ["Deny", "editor", "s3:GetObject", "/secret"],
    ["Deny", "*", "s3:GetObject", "/shared", { StringEquals: { "aws:Referer": "elsewhere" } }],
  );
  await check("from", [
    ["editor PUT /secret?acl x-amz-acl=public-read", 403],
    ["editor PUT /shared?acl x-amz-acl=public-read referer=elsewhere", 200],
    ["anyone GET /shared referer=elsewhere", 403],
    ["editor PUT /shared?acl x-amz-acl=private", 200],
  ]);
  await putPolicy("into", ["Allow", "*", "s3:*", "/ok*"]);
  const { UploadId } = await sdkAt(live, 0).createMultipartUpload({ Bucket: "into", Key: "ok" });
  for (const target of ["/ok", `/ok?partNumber=1&uploadId=${UploadId}`])
    await check("into", [
      [`guest PUT ${target} x-amz-copy-source=from/shared`, 200],
      [`anyone PUT ${target} x-amz-copy-source=from/open`, 200],
      [`guest PUT ${target} x-amz-copy-source=from/secret`, 403],
      [`guest PUT ${target} x-amz-copy-source=from/ok`, 403],
      [`guest PUT ${target} x-amz-copy-source=from${old}`, 403],
      [`other PUT ${target} x-amz-copy-source=from/shared`, 403],
      [`writer PUT ${target} x-amz-copy-source=from/shared`, 403],
      [`editor PUT ${target} x-amz-copy-source=from/secret`, 403],
      ["guest PUT /elsewhere x-amz-copy-source=from/shared", 403],
    ]);
});

test("a public access block and BucketOwnerEnforced shut off what is public, and refuse more", async () => {
  const [s3, Bucket] = [sdkAt(live, 0), "blocked"];
  await bucketWith(Bucket, { acl: "public-read", policy: undefined });
  const publish = () => outcomeOf(putPolicy(Bucket, ["Allow", "*", "s3:GetObject", "/policy"]));
  await publish();
  const blocks = [
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
  ];
  for (const block of blocks) {
    await s3.putPublicAccessBlock({ Bucket, PublicAccessBlockConfiguration: { [block]: true } });
    const refusedBy = (name: string): number => (name === block ? 403 : 200);
    await check(Bucket, [
      ["root PUT /new x-amz-acl=public-read", refusedBy("BlockPublicAcls")],
      ["root PUT /acl?acl x-amz-acl=public-read", refusedBy("BlockPublicAcls")],
      ["anyone GET /acl", refusedBy("IgnorePublicAcls")],
      ["anyone GET /policy", refusedBy("RestrictPublicBuckets")],
    ]);
    expect(await publish()).toBe(block === "BlockPublicPolicy" ? "403 AccessDenied" : "ok");
  }
  const Rules = [{ ObjectOwnership: "BucketOwnerEnforced" } as const];
  await s3.putBucketOwnershipControls({ Bucket, OwnershipControls: { Rules } });
  await check(Bucket, [
    ["anyone GET /acl", 403],
    ["root PUT /new x-amz-acl=public-read", 400],
    ["root PUT ?acl x-amz-acl=public-read", 400],
    ["root PUT /new x-amz-acl=bucket-owner-full-control", 200],
  ]);
});

test("a policy that names an unknown key or an action without effect is refused, and the old one stays", async () => {
  await bucketWith("typo", { k: undefined });
  await putPolicy("typo", ["Allow", "*", "s3:GetObject", "/*"]);
  expect(await outcomeOf(putPolicy("typo", ["Deny", "CK0", "s3:*", "/*"]))).toBe(
    "400 MalformedPolicy",
  );
  const idle = putPolicy("typo", ["Deny", "*", ["s3:GetObject", "s3:RestoreObject"], "/*"]);
  expect(await outcomeOf(idle)).toBe("400 MalformedPolicy");
  await check("typo", [["anyone GET /k", 200]]);
});

test("a key that is taken over signs with its own secret, and its new grants hold on every node", async () => {
  await bucketWith("moved", { k: undefined });
  const keys = { accessKey: "web-app.1@example+x:!#~=%&", secretKey: "an old/secret: ü" };
  callers["moved"] = keys;
  const file = join(live.node(0).dir, "secret.txt");
  writeFileSync(file, `${keys.secretKey}\n`);
  const options = ["--secret-key-file", file, "--name", "the shop", "--grant", "moved:r"];
  expect(await s3Json(live, "key", "create", "--access-key", keys.accessKey, ...options)).toEqual([
    { accessKey: keys.accessKey, name: "the shop", grants: ["moved:r"] },
  ]);
  const onEachNode = (...rows: Row[]) =>
    check(
      "moved",
      rows.flatMap((row) => [row, row, row]),
    );
  await onEachNode(["moved GET /k", 200], ["moved GET -", 403]);
  await s3Json(live, "key", "update", keys.accessKey, "--grant", "moved:l");
  await onEachNode(["moved GET /k", 403], ["moved GET -", 200]);
  await putPolicy("moved", ["Deny", "moved", "s3:ListBucket", ""]);
  await check("moved", [["moved GET -", 403]]);
  const refused = [
    { accessKey: keys.accessKey },
    { accessKey: live.ready.s3.accessKey },
    { accessKey: "cairn" },
    { accessKey: "lifecycle" },
    { accessKey: "a/b" },
    { accessKey: "*" },
    { secretKey: "short" },
    { secretKey: undefined },
    { name: "two\nlines" },
  ].map(async (fields) => {
    const body = JSON.stringify({ ...keys, accessKey: "other", grants: ["docs:r"], ...fields });
    return (await fetch(`${live.node(0).admin}/s3/add-key`, { method: "POST", body })).status;
  });
  expect(await Promise.all(refused)).toEqual([409, 409, 400, 400, 400, 400, 400, 400, 400]);
  await s3Json(live, "key", "delete", keys.accessKey, "--yes");
  expect(await s3Json(live, "key", "list")).toContainEqual(
    expect.objectContaining({ name: "the shop", grants: ["moved:l"], isRevoked: true }),
  );
});

test("signatureV2 = false refuses headers, links and forms of Version 2", async () => {
  await bucketWith("strict", { k: undefined });
  appendFileSync(join(live.node(1).dir, "config.toml"), "\n[s3]\nsignatureV2 = false\n");
  await live.kill(1);
  live.launch(1);
  await live.serves(1);
  const [url, keys, request] = [
    live.node(1).s3,
    live.ready.s3,
    { method: "GET", path: "/strict/k" },
  ];
  const raws = [
    signRaw(url, keys, request),
    signRawV2(url, keys, request),
    signRawV2(url, keys, { ...request, signQuery: true }),
  ];
  expect((await Promise.all(raws.map(sendRaw))).map(({ code }) => code)).toEqual([
    "",
    "InvalidRequest",
    "InvalidRequest",
  ]);
  const form = { key: "k", policy: "e30=", AWSAccessKeyId: keys.accessKey, signature: "x" };
  expect(await postForm("strict", form)).toBe(400);
});

test("an upload is refused if its key is revoked while the body arrives", async () => {
  const keys = await adminPost<Keys>(live, "/s3/keys", { grants: ["*:rw"] });
  const root = sdkAt(live, 0);
  await root.createBucket({ Bucket: "revoked" });
  const url = live.node(0).s3;
  const raw = signRaw(url, keys, { method: "PUT", path: "/revoked/k", body: "late" });
  const socket = connect(Number(new URL(url).port), "127.0.0.1");
  socket.write(headOf({ ...raw, headers: { ...raw.headers, expect: "100-continue" } }));
  expect(String(await once(socket, "data"))).toContain("100 Continue");
  await adminPost(live, "/s3/revoke", { accessKey: keys.accessKey });
  socket.write(raw.body);
  expect((await socket.toArray()).join("")).toContain("InvalidAccessKeyId");
  expect(await outcomeOf(root.headObject({ Bucket: "revoked", Key: "k" }))).toStartWith("404");
});
