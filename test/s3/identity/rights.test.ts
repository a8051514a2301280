/** What users, service accounts and temporary keys may do, and when they end (docs/reference/identities.md). */
import { expect, test } from "bun:test";
import { createHmac } from "node:crypto";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";
import { signingKey } from "../../../src/engine/s3/protocol/sigv4.ts";
import { randomBytes, signRaw } from "../cluster.ts";
import { DELETE } from "../master.ts";
import { Bench, keysOf, policy, statement, stsRequest } from "./bench.ts";

const [READ, DELETE_ONE, LIST] = ["GET /docs/k", "DELETE /docs/k", "GET /docs?versioning"];
const ALL = statement("Allow", "s3:*");
const READS = policy(statement("Allow", "s3:GetObject"));

test("a user has its own and its enabled groups' policies, and a Deny wins", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:GetObject", "docs/*"));
  expect(await bench.allows(alice, READ, DELETE_ONE)).toEqual([true, false]);
  await bench.declare({
    policies: { closed: policy(statement("Deny", "s3:GetObject", "docs/k")) },
    groups: { staff: { policies: ["readwrite", "closed"] } },
    users: { alice: { groups: ["staff"] } },
  });
  expect(await bench.allows(alice, READ, DELETE_ONE)).toEqual([false, true]);
  await bench.declare({ groups: { staff: { isDisabled: true } } });
  expect(await bench.allows(alice, READ, DELETE_ONE)).toEqual([false, false]);
  await bench.declare({ users: { alice: { groups: [] } } });
  expect(await bench.allows(alice, READ, DELETE_ONE)).toEqual([true, false]);
  bench.bucketPolicy(statement("Deny", "s3:GetObject", "docs/*", { Principal: { AWS: "alice" } }));
  expect(await bench.allows(alice, READ)).toEqual([false]);
});

test("disabling a group gives its members nothing, by its policies or by a condition on it", async () => {
  const on = (operator: string, key = "aws:groups") => ({
    Condition: { [operator]: { [key]: "staff" } },
  });
  const closed = statement("Deny", "s3:GetObject", "docs/*");
  const mayDelete = statement("Allow", "s3:DeleteObject");
  const mayRead = statement("Allow", "s3:GetObject");
  for (const [own, ofGroup] of [
    [[mayRead], policy(mayDelete, closed)],
    [[mayRead, { ...closed, ...on("StringEquals") }], policy(mayDelete)],
    [[mayRead, { ...closed, ...on("StringEquals", "jwt:groups") }], policy(mayDelete)],
    [[{ ...mayRead, ...on("StringNotEquals") }], policy(mayDelete)],
    [[{ ...mayDelete, ...on("StringEquals") }], policy(closed)],
  ]) {
    const bench = new Bench();
    const bob = await bench.user("bob", ...own);
    await bench.declare({
      policies: { ofGroup },
      groups: { staff: { policies: ["ofGroup"] } },
      users: { bob: { groups: ["staff"] } },
    });
    const all = [bob, await bench.account("job", "bob"), await bench.assume(bob)];
    for (const isDisabled of [false, true]) {
      await bench.declare({ groups: { staff: { isDisabled } } });
      for (const keys of all)
        expect(await bench.allows(keys, READ, DELETE_ONE)).toEqual([false, !isDisabled]);
    }
  }
});

test("a variable stands for the user, also in its derived keys", async () => {
  const bench = new Bench();
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a policy's variable
  const alice = await bench.user("alice", statement("Allow", "s3:*", "docs/${aws:username}/*"));
  for (const keys of [alice, await bench.account("job", "alice"), await bench.assume(alice)])
    expect(await bench.allows(keys, "GET /docs/alice/k", "GET /docs/job/k")).toEqual([true, false]);
});

test("an escape stands for its own character, in a user's policy and in a bucket's", async () => {
  const [star, mark, dollar] = ["*", "?", "$"].map((char) => `\${${char}}`);
  const path = `docs/${star}${mark}${dollar}{aws:username}*`;
  const deletes = [...["*?", "a?", "*a"].map((start) => `${start}\${aws:username}`), "*?alice"].map(
    (key) => `DELETE /docs/${encodeURIComponent(key)}/k`,
  );
  const lists = ["%2A", "a"].map((prefix) => `GET /docs?prefix=${prefix}`);
  for (const operator of ["StringEquals", "StringLike"]) {
    const Condition = { [operator]: { "s3:prefix": star } };
    const statements = [
      statement("Allow", "s3:DeleteObject", path),
      statement("Allow", "s3:ListBucket", "docs", { Condition }),
    ];
    const bench = new Bench();
    const users = [await bench.user("alice", ...statements), await bench.user("bob")];
    bench.bucketPolicy(...statements.map((each) => ({ ...each, Principal: { AWS: "bob" } })));
    for (const keys of users) {
      expect(await bench.allows(keys, ...deletes)).toEqual([true, false, false, false]);
      expect(await bench.allows(keys, ...lists)).toEqual([true, false]);
    }
  }
});

test("a derived key has no more than its parent has now, and than its inline policy allows", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", ["s3:GetObject", "s3:DeleteObject"]));
  const inline = policy(statement("Allow", ["s3:GetObject", "s3:GetBucketVersioning"]));
  const derived = [
    await bench.account("job", "alice", { policy: inline }),
    await bench.assume(alice, inline),
  ];
  const Principal = { AWS: derived.map(({ accessKey }) => accessKey) };
  bench.bucketPolicy(
    statement("Allow", "s3:GetBucketVersioning", "docs", { Principal }),
    statement("Allow", "s3:DeleteObject", "docs/*", { Principal: "*" }),
  );
  for (const keys of derived)
    expect(await bench.allows(keys, READ, DELETE_ONE, LIST)).toEqual([true, false, false]);
  await bench.declare({ users: { alice: { policies: [] } } });
  for (const keys of derived) expect(await bench.allows(keys, READ)).toEqual([false]);
});

test("a derived key follows the grants of a parent that stands alone", async () => {
  const bench = new Bench();
  const app = bench.standalone("app", ["docs:rd"]);
  const derived = [await bench.account("job", "app"), await bench.assume(app)];
  for (const keys of derived) expect(await bench.allows(keys, DELETE_ONE)).toEqual([true]);
  bench.master.run({ kind: "update-key", accessKey: "app", grants: ["docs:r"], name: null });
  for (const keys of derived)
    expect(await bench.allows(keys, READ, DELETE_ONE)).toEqual([true, false]);
  bench.master.run({ kind: "revoke-key", accessKey: "app" });
  for (const keys of derived) expect(await bench.code(keys)).toBe("InvalidAccessKeyId");
  const job = await bench.account("of-root", bench.root.accessKey);
  expect(await bench.code(job)).toBe("NoSuchKey");
  bench.master.run({ kind: "revoke-key", accessKey: "of-root" });
  expect(await bench.code(job)).toBe("InvalidAccessKeyId");
  const narrowed = await bench.assume(bench.root, READS);
  const lines = [READ, "PUT /new", "PUT /docs?policy", "GET /minio/admin/v3/groups"];
  expect(await bench.allows(narrowed, ...lines)).toEqual([true, false, false, false]);
});

test("a disabled user ends its derived keys, and a deleted one's namesake does not revive them", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", ALL);
  const all = [alice, await bench.account("job", "alice"), await bench.assume(alice)];
  const codes = () => Promise.all(all.map((keys) => bench.code(keys)));
  const refused = (by: string) => bench.master.run({ ...DELETE, by, items: [] }).error;
  expect(await codes()).toEqual(Array(3).fill("NoSuchKey"));
  await bench.declare({ users: { alice: { isDisabled: true } } });
  expect(await codes()).toEqual(Array(3).fill("InvalidAccessKeyId"));
  expect(["alice", "job"].map(refused)).toEqual(Array(2).fill("InvalidAccessKeyId"));
  await bench.declare({ users: { alice: { isDisabled: false } } });
  expect(await codes()).toEqual(Array(3).fill("NoSuchKey"));
  await bench.declare({ serviceAccounts: { job: { isDisabled: true } } });
  expect(await codes()).toEqual(["NoSuchKey", "InvalidAccessKeyId", "NoSuchKey"]);
  await bench.declare({ serviceAccounts: { job: { isDisabled: false } } });
  await bench.declare({ users: { alice: null } });
  expect(["alice", "job"].map(refused)).toEqual(Array(2).fill("InvalidAccessKeyId"));
  await bench.user("alice", ALL);
  expect(await codes()).toEqual(["NoSuchKey", "InvalidAccessKeyId", "InvalidAccessKeyId"]);
});

test("tokens and service accounts expire by the voters' time, in headers, URLs and forms", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", ALL);
  const expires = new Date(Date.now() + 3_600_000).toISOString();
  const derived = [await bench.assume(alice), await bench.account("job", "alice", { expires })];
  const post = (keys) => {
    const scope = "20300101/us-east-1/s3/aws4_request";
    const text = btoa(JSON.stringify({ expiration: "2000-01-01T00:00:00Z", conditions: [] }));
    const fields = {
      ...{ key: "k", policy: text, "x-amz-algorithm": "AWS4-HMAC-SHA256" },
      "x-amz-credential": `${keys.accessKey}/${scope}`,
      "x-amz-date": "20300101T000000Z",
      "x-amz-security-token": keys.token ?? "",
      "x-amz-signature": createHmac("sha256", signingKey(keys.secretKey, scope))
        .update(text)
        .digest("hex"),
      file: "x",
    };
    const parts = Object.entries(fields).map(
      ([name, value]) =>
        `--b\r\ncontent-disposition: form-data; name="${name}"\r\n\r\n${value}\r\n`,
    );
    const headers = { "content-type": "multipart/form-data; boundary=b" };
    return bench.answer({
      method: "POST",
      path: "/docs",
      headers,
      body: `${parts.join("")}--b--\r\n`,
    });
  };
  const codes = async (keys) => {
    const form = await post(keys);
    return [
      await bench.code(keys),
      await bench.code(keys, "GET /docs/k?X-Amz-Expires=86400", { signQuery: true }),
      // The form's own policy is checked after its key.
      form.text.includes("Policy expired") ? "NoSuchKey" : form.code,
    ];
  };
  bench.aheadMs = 3_000_000;
  for (const keys of derived) expect(await codes(keys)).toEqual(Array(3).fill("NoSuchKey"));
  bench.aheadMs = 3_601_000;
  expect(await codes(derived[0])).toEqual(Array(3).fill("ExpiredToken"));
  expect(await codes(derived[1])).toEqual(Array(3).fill("InvalidAccessKeyId"));
});

test("a token that is changed, missing or another key's is refused", async () => {
  const bench = new Bench();
  const [narrow, wide] = [await bench.assume(bench.root, READS), await bench.assume(bench.root)];
  const { token } = narrow;
  for (let at = 0; at < token.length - 1; at += 7) {
    const changed = token.slice(0, at) + (token[at] === "A" ? "B" : "A") + token.slice(at + 1);
    expect(await bench.code({ ...narrow, token: changed })).toBe("InvalidToken");
  }
  for (const other of [wide.token, token.slice(0, 40), "A", "!", `${token}=`, "A".repeat(20_000)])
    expect(await bench.code({ ...narrow, token: other })).toBe("InvalidToken");
  expect(await bench.code({ ...wide, secretKey: narrow.secretKey })).toBe("SignatureDoesNotMatch");
  expect(await bench.code({ ...narrow, token: undefined })).toBe("InvalidAccessKeyId");
  expect(await bench.code({ ...bench.root, token })).toBe("InvalidToken");
  expect(await new Bench().code(narrow)).toBe("InvalidToken");
});

test("a token outlives a rotation of the cluster secret, but not its parent's secret", async () => {
  const bench = new Bench();
  const temporary = await bench.assume(await bench.user("alice", ALL));
  bench.keyring = new Keyring(randomBytes(32), [bench.keyring.secret]);
  expect(await bench.code(temporary)).toBe("NoSuchKey");
  await bench.declare({ users: { alice: { secret: "another-secret" } } });
  expect(await bench.code(temporary)).toBe("SignatureDoesNotMatch");
});

test("AssumeRole refuses a derived key, a changed body, and what it cannot honour", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", ALL);
  const codeOf = async (keys, form = {}) => (await bench.sts(keys, form)).code;
  expect(await codeOf(await bench.assume(alice, READS))).toBe("AccessDenied");
  expect(await codeOf(await bench.account("job", "alice", { policy: READS }))).toBe("AccessDenied");
  const barred = await bench.user("barred", ALL, { Effect: "Deny", Action: "sts:AssumeRole" });
  expect(await codeOf(barred)).toBe("AccessDenied");
  expect(await codeOf(keysOf("nobody"))).toBe("InvalidClientTokenId");
  expect(await codeOf(alice, { DurationSeconds: "899" })).toBe("ValidationError");
  expect(await codeOf(alice, { Policy: "{" })).toBe("MalformedPolicyDocument");
  expect(await codeOf(alice, { "PolicyArns.member.1.arn": "x" })).toBe("NotImplemented");
  expect(await codeOf(alice, { Action: "GetSessionToken" })).toBe("NotImplemented");
  const signed = signRaw("http://localhost", alice, stsRequest({ Policy: JSON.stringify(READS) }));
  const body = stsRequest({ Pad: "" }).body.padEnd(signed.body.length, "x");
  expect((await bench.answer({ ...signed, body })).code).toBe("SignatureDoesNotMatch");
  const unsigned = await bench.answer({ ...stsRequest(), host: "localhost" });
  expect([unsigned.status, unsigned.text.slice(0, 14)]).toEqual([403, "<ErrorResponse"]);
});

test("a wildcard neither publishes data nor administers", async () => {
  const bench = new Bench();
  const publish = async (keys) =>
    (await bench.code(keys, "PUT /docs/home/k?acl", {
      headers: { "x-amz-acl": "public-read" },
    })) !== "AccessDenied";
  const home = await bench.user("home", statement("Allow", "s3:*", "docs/home/*"));
  const wide = await bench.user("wide", statement("Allow", "*"));
  const barred = await bench.user("barred", ALL, statement("Deny", "s3:PutBucketPolicy", "docs"));
  const named = await bench.user("named", statement("Allow", "s3:PutObjectAcl", "docs/home/*"));
  const published = [];
  for (const keys of [home, wide, barred, named]) published.push(await publish(keys));
  expect(published).toEqual([false, true, false, true]);
  expect(await bench.allows(wide, "GET /minio/admin/v3/groups")).toEqual([false]);
});

test("a new bucket is public or locked only if its creator may make it so", async () => {
  const bench = new Bench();
  const alice = await bench.user("alice", statement("Allow", "s3:CreateBucket"));
  const open = { headers: { "x-amz-acl": "public-read-write" } };
  const locked = { headers: { "x-amz-bucket-object-lock-enabled": "true" } };
  for (const more of [open, locked])
    expect(await bench.code(alice, "PUT /own", more)).toBe("AccessDenied");
  bench.minio = { region: "us-east-1", origins: [] };
  expect(await bench.code(alice, "PUT /own", open)).toBe("ok");
  expect((await bench.send(bench.root, "GET", "/own?acl")).text).not.toContain("AllUsers");
});

test("a forced delete of a bucket needs its own action, as in MinIO", async () => {
  const bench = new Bench();
  const plain = ["s3:DeleteBucket", "s3:DeleteObject", "s3:ListBucket"];
  const force = { headers: { "x-minio-force-delete": "true" } };
  const alice = await bench.user("alice", statement("Allow", plain));
  expect(await bench.code(alice, "DELETE /docs", force)).toBe("AccessDenied");
  await bench.user("alice", statement("Allow", [...plain, "s3:ForceDeleteBucket"]));
  expect(await bench.code(alice, "DELETE /docs", force)).toBe("ok");
});

test("ListBuckets shows what a user may list, and CreateBucket needs its action on that name", async () => {
  const bench = new Bench();
  const create = (bucket: string) => statement("Allow", "s3:CreateBucket", bucket);
  const alice = await bench.user(
    "alice",
    create("own-*"),
    statement("Allow", "s3:ListBucket", "own-1"),
  );
  expect(await bench.allows(alice, "PUT /own-1", "PUT /own-2", "PUT /other")).toEqual([
    true,
    true,
    false,
  ]);
  const shown = async (keys) =>
    [...(await bench.send(keys, "GET", "/")).text.matchAll(/<Name>(.*?)</g)].map(
      ([, name]) => name,
    );
  expect(await shown(alice)).toEqual(["own-1"]);
  const lister = await bench.user("lister", statement("Allow", "s3:ListAllMyBuckets"));
  expect(await shown(lister)).toEqual(["docs", "own-1", "own-2"]);
  bench.bucketPolicy(statement("Deny", "s3:ListAllMyBuckets", "docs", { Principal: "*" }));
  expect(await shown(lister)).toEqual(["own-1", "own-2"]);
});

test("ListBuckets shows a bucket whose top level the user may list with a delimiter", async () => {
  const bench = new Bench();
  const Condition = { StringEquals: { "s3:prefix": ["", "home/"], "s3:delimiter": "/" } };
  const ada = await bench.user("ada", statement("Allow", "s3:ListBucket", "docs", { Condition }));
  expect((await bench.send(ada, "GET", "/")).text).toContain("<Name>docs</Name>");
  expect(await bench.code(ada, "GET /docs?prefix=")).toBe("AccessDenied");
});

test("a bucket's Allow of a read covers its attributes, within an inline policy", async () => {
  const bench = new Bench();
  bench.master.put("k");
  const person = await bench.user("person");
  const reads = statement("Allow", "s3:GetObject", "docs/*");
  const narrowed = await bench.account("job", "person", { policy: policy(reads) });
  const reader = await bench.user("reader", reads);
  bench.bucketPolicy({ ...reads, Principal: { AWS: "person" } });
  const headers = { "x-amz-object-attributes": "ETag" };
  const codes = [];
  for (const keys of [person, narrowed, reader])
    codes.push(await bench.code(keys, "GET /docs/k?attributes", { headers }));
  expect(codes).toEqual(["ok", "AccessDenied", "AccessDenied"]);
});
