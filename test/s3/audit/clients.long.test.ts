/** Audited buckets on real nodes, as S3 clients, holders of a proof and auditors meet them. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import type { S3 } from "@aws-sdk/client-s3";
import { utf8 } from "../../../src/engine/base/bytes.ts";
import { publicKeyOf } from "../../../src/engine/base/ed25519.ts";
import { vkeyOf } from "../../../src/engine/log/format/note.ts";
import { auditHash, signLeaf } from "../../../src/engine/s3/metadata/audit/record.ts";
import { eventually } from "../../cluster/eventually.ts";
import { type Keys, randomBytes, s3Json, sdkAt, sendRaw, signRaw } from "../cluster.ts";
import { AUDITED_WAYS } from "../ways.ts";
import { AuditedCluster, verdictOf } from "./cluster.ts";

setDefaultTimeout(120_000);

const live = new AuditedCluster();
let s3: S3;
beforeAll(async () => {
  s3 = sdkAt(await live.open(), 1, 5);
});
afterAll(() => live[Symbol.asyncDispose]());

const PARTS = [randomBytes(5 * 1_024 * 1_024), randomBytes(1_000)];
const CUSTOMER = { SSECustomerAlgorithm: "AES256", SSECustomerKey: "k".repeat(32) };
const ODD_KEY = 'a "b"\n\u001b[31m%+é/../x';

/** `between` runs after the first part. */
async function upload(Bucket: string, Key: string, between = async () => {}, more = {}) {
  const { UploadId } = await s3.createMultipartUpload({ Bucket, Key, ...more });
  const Parts = [];
  for (const [at, Body] of PARTS.entries()) {
    const PartNumber = at + 1;
    Parts.push({
      PartNumber,
      ETag: (await s3.uploadPart({ Bucket, Key, UploadId, PartNumber, Body })).ETag,
    });
    if (at === 0) await between();
  }
  await s3.completeMultipartUpload({ Bucket, Key, UploadId, MultipartUpload: { Parts } });
}

async function verify(
  proof: string,
  bytes: Uint8Array | string,
  ...words: string[]
): Promise<string> {
  writeFileSync(live.file("proof"), proof);
  writeFileSync(live.file("object"), bytes);
  const given = ["--object", live.file("object"), "--vkey", live.ready.log.vkey, ...words];
  return verdictOf(await live.bench.run("s3", "verify", live.file("proof"), ...given));
}

const proofOf = async (path: string, ...words: string[]): Promise<string> =>
  (await live.json("s3", "proof", path, ...words)).proof;
const get = (keys: Keys, path: string, method = "GET") =>
  sendRaw(signRaw(live.node(2).s3, keys, { method, path }));
const newKey = (grant: string): Promise<Keys> => live.json("s3", "key", "create", "--grant", grant);

test("every kind of write is recorded, proved and audited, and the log reveals no name", async () => {
  const Bucket = "confidential";
  const { auditId } = await live.json("s3", "bucket", "create", Bucket, "--audit");
  await s3.putObject({ Bucket, Key: "salaries", Body: "one" });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  await s3.putObject({ Bucket, Key: "salaries", Body: "two", ServerSideEncryption: "AES256" });
  await s3.putObject({ Bucket, Key: ODD_KEY, Body: "" });
  await s3.putObject({ Bucket, Key: "sealed", Body: "mine", ...CUSTOMER });
  await upload(Bucket, "parts");
  const copy = await s3.copyObject({ Bucket, Key: "copy", CopySource: `${Bucket}/parts` });
  expect(copy.CopyObjectResult?.ETag).toBe((await s3.headObject({ Bucket, Key: "parts" })).ETag!);
  await s3.deleteObjects({ Bucket, Delete: { Objects: [{ Key: "parts" }] } });
  expect(await live.audit(Bucket, "--deep", "--id", auditId)).toMatchObject({
    records: 10,
    versions: 7,
    hashed: 5,
    skipped: 1,
  });
  expect(await verify(await proofOf(`${Bucket}/salaries`), "two", "--id", auditId)).toBe("0");
  expect(await verify(await proofOf(`${Bucket}/salaries`, "--version-id", "null"), "one")).toBe(
    "0",
  );
  expect(await verify(await proofOf(`${Bucket}/${ODD_KEY}`), "")).toBe("0");
  expect(await verify(await proofOf(`${Bucket}/copy`), Buffer.concat(PARTS))).toBe("0");
  expect((await live.run("s3", "proof", `${Bucket}/sealed`)).stderr).toContain("customer key");

  const history = await s3Json<{ op: string; by: string }>(live, "history", `${Bucket}/parts`);
  expect(history).toMatchObject(["put", "mark"].map((op) => ({ op, by: live.ready.s3.accessKey })));
  expect((await live.run("s3", "history", Bucket)).stdout).not.toContain("\u001b");
  const entries = (await live.run("log", "diff", "0", "--text")).stdout;
  expect(entries).toContain(auditId);
  expect(entries).not.toMatch(/confidential|salaries/);
});

test("a bucket's objects are adopted, also an upload that began before", async () => {
  const Bucket = "older";
  const historyError = async () => (await live.run("s3", "history", Bucket)).stderr;
  expect(await historyError()).toContain("hint: check the name");
  await s3.createBucket({ Bucket });
  expect(await historyError()).toMatch(/hint: .*`cairn s3 bucket audit older`/);
  await s3.putObject({ Bucket, Key: "small", Body: "small", ServerSideEncryption: "AES256" });
  await s3.putObject({ Bucket, Key: "sealed", Body: "mine", ...CUSTOMER });
  await upload(Bucket, "whole", undefined, { ServerSideEncryption: "AES256" });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  await s3.deleteObjects({
    Bucket,
    Delete: { Objects: Array.from({ length: 600 }, (_, at) => ({ Key: `gone/${at}` })) },
  });
  expect(await live.verdict(Bucket)).toStartWith("3 error[NOT_FOUND]");
  await upload(Bucket, "half", () => live.json("s3", "bucket", "audit", Bucket), {
    ServerSideEncryption: "AES256",
  });
  expect(await live.audit(Bucket, "--deep")).toMatchObject({
    versions: 604,
    hashed: 3,
    skipped: 1,
  });
  for (const key of ["whole", "half"])
    expect(await verify(await proofOf(`${Bucket}/${key}`), Buffer.concat(PARTS))).toBe("0");
});

test("a copy keeps its ETag and is proved, from a plain or an audited bucket", async () => {
  const Bucket = "copies";
  await live.json("s3", "bucket", "create", Bucket, "--audit");
  await s3.createBucket({ Bucket: "unaudited" });
  await upload("unaudited", "parts", undefined, { ServerSideEncryption: "AES256" });
  await s3.putObject({ Bucket: "unaudited", Key: "empty", Body: "" });
  await s3.putObject({ Bucket, Key: "small", Body: "small" });
  for (const [at, CopySource] of ["unaudited/parts", "unaudited/empty", "copies/small"].entries()) {
    const sealing = at === 0 ? ({ ServerSideEncryption: "AES256" } as const) : {};
    await s3.copyObject({ Bucket, Key: `${at}`, CopySource, ...sealing });
  }
  expect((await s3.headObject({ Bucket, Key: "0" })).ETag).toEndWith('-2"');
  expect(await live.audit(Bucket, "--deep")).toMatchObject({ versions: 4, hashed: 4 });
});

test("an audit names what changed since its state, and says what it cannot see", async () => {
  await s3.putObject({ Bucket: "copies", Key: "small", Body: "other" });
  await s3.deleteObject({ Bucket: "copies", Key: "1" });
  const { stdout } = await live.run(...live.auditWords("copies"), "--timeout", "60s");
  expect(stdout).toMatch(/the newest record was written \d+ \w+ ago.*\n {2}no witnesses: /);
  expect(stdout).toMatch(/1 replacement and 1 deletion .*\n.* replaced +small\n.* deleted +1\n$/);
  expect(await live.verdict("copies", "--max-age", "1h")).toStartWith("2 error[BAD_OPTION]");
});

test("a proof fails with other bytes, another name, key or ID, and survives other line endings", async () => {
  await live.json("s3", "bucket", "create", "proved", "--audit");
  await upload("proved", "x");
  const [proof, bytes] = [await proofOf("proved/x"), Buffer.concat(PARTS)];
  expect(await verify(`\uFEFF${proof.replaceAll("\n", "\r\n")}`, bytes)).toBe("0");
  for (const other of [bytes.subarray(0, -1), Buffer.concat([bytes, utf8("!")]), PARTS[0]!])
    expect(await verify(proof, other)).toContain("7 error[S3_PROOF]");
  const renamed = proof.replace('"key":"x"', '"key":"y"');
  const [, record = "", , , leaf = ""] = renamed.split("\n");
  const id = leaf.split(" ")[1]!;
  const relinked = renamed.replace(leaf.split(" ")[3]!, auditHash(record));
  const shorter = proof.replace(/^1000 .*\n/m, "");
  expect(await verify(renamed, bytes)).toContain("leaf is that of another record");
  expect(await verify(relinked, bytes)).toContain("leaf is not signed");
  expect(await verify(shorter, PARTS[0]!)).toContain("list of parts");
  expect(await verify(proof.replace(/^index \d+/m, "index 0"), bytes)).toStartWith(
    "7 error[LOG_PROOF]",
  );
  expect(await verify(proof.replace(/^— \S+ .*\n/m, ""), bytes)).toStartWith(
    "7 error[LOG_SIGNATURE]",
  );
  expect(await verify(proof, bytes, "--bucket", "proved", "--key", "x")).toBe("0");
  for (const name of ["bucket", "key"])
    expect(await verify(proof, bytes, `--${name}`, "y")).toMatch(
      `7 error[S3_PROOF]: ${live.file("proof")}: its ${name} is`,
    );
  expect(await verify(proof, bytes, "--id", "0".repeat(64))).toContain(
    `7 error[S3_PROOF]: ${live.file("proof")}: its audit has the ID ${id}`,
  );
  const witness = vkeyOf("absent.example", 4, publicKeyOf(new Uint8Array(32)));
  writeFileSync(
    live.file("policy"),
    `log ${live.ready.log.vkey}\nwitness w ${witness}\nquorum w\n`,
  );
  expect(await verify(proof, bytes, "--policy", live.file("policy"))).toStartWith(
    "7 error[LOG_SIGNATURE]",
  );
  expect(await live.verdict("proved", "--policy", live.file("policy"))).toStartWith(
    "7 error[LOG_SIGNATURE]",
  );
});

test("an auditor needs only a key that reads, and an imitated leaf raises no alarm", async () => {
  const { auditId: id } = await live.json(
    "s3",
    "bucket",
    "create",
    "outside",
    "--audit",
    "--public-read",
  );
  await s3.putObject({ Bucket: "outside", Key: "mine/x", Body: "x" });
  for (const seq of [2, 3]) {
    const Body = signLeaf(new Uint8Array(32), { id, seq, hash: auditHash("") });
    const added = await fetch(`${live.node(0).log}/add?wait=signed&timeoutMs=30000`, {
      method: "POST",
      body: Buffer.from(Body),
    });
    expect(added.status).toBe(200);
  }
  const reader = await newKey("outside:rl");
  const outside = [
    "--endpoint",
    live.node(2).s3,
    "--log-url",
    live.node(1).log,
    "--deep",
    "--timeout",
    "60s",
  ];
  const env = { ...live.bench.env, CAIRN_S3_KEY: `${reader.accessKey}:${reader.secretKey}` };
  const child = Bun.spawn([...live.bench.program, ...live.auditWords("outside"), ...outside], {
    env,
  });
  expect(await new Response(child.stdout).text()).toStartWith(
    "outside matches the log: 3 records, 1 version, 1 hashed",
  );

  const { status, text } = await get(reader, "/outside/mine/x?cairn-proof");
  expect([status, await verify(text.slice(text.indexOf("\r\n\r\n") + 4), "x")]).toEqual([200, "0"]);
  expect((await get(reader, "/outside?cairn-audit", "PUT")).status).toBe(403);
  const narrow = await newKey("outside/mine/*:rl");
  expect((await get(narrow, "/outside?cairn-audit&from=0&prefix=mine/")).status).toBe(403);
  for (const path of ["outside?cairn-audit&from=0", "outside/mine/x?cairn-proof"])
    expect((await fetch(`${live.node(0).s3}/${path}`)).status).toBe(403);
});

test("anonymous readers get proofs only of what they may read, and a policy names for that", async () => {
  const Bucket = "downloads";
  await live.json("s3", "bucket", "create", Bucket, "--audit");
  for (const Key of ["open/x", "open/y", "closed"]) await s3.putObject({ Bucket, Key, Body: "x" });
  await proofOf(`${Bucket}/closed`, "--node", "b");
  const statusesUnder = async (...allowed: [action: string, keys: string][]) => {
    const Statement = allowed.map(([Action, keys]) => {
      return {
        Effect: "Allow",
        Principal: "*",
        Action,
        Resource: `arn:aws:s3:::${Bucket}/${keys}`,
      };
    });
    await s3.putBucketPolicy({ Bucket, Policy: JSON.stringify({ Statement }) });
    const statusOf = async (key: string) =>
      (await fetch(`${live.node(1).s3}/${Bucket}/${key}?cairn-proof`)).status;
    return Promise.all(["open/x", "open/y", "closed"].map(statusOf));
  };
  expect(await statusesUnder(["s3:*", "*"])).toEqual([403, 403, 403]);
  const read: [string, string] = ["s3:GetObject", "open/*"];
  expect(await statusesUnder(read, ["s3:GetObjectProof", "*"])).toEqual([200, 200, 403]);
  expect(await statusesUnder(read, ["s3:GetObjectProof", "open/x"])).toEqual([200, 403, 403]);
});

test("a state file is written only after its report", async () => {
  const words = [...live.bench.program, ...live.auditWords("downloads")];
  const { env } = live.bench;
  expect(
    await Bun.spawn(words, { env, stdout: Bun.file("/dev/full"), stderr: "ignore" }).exited,
  ).toBe(1);
  expect(await live.audit("downloads")).toMatchObject({ isFirst: true });
});

test("a damaged or foreign state file is refused and left alone", async () => {
  const file = live.file("outside.audit");
  const intact = readFileSync(file, "utf8");
  writeFileSync(live.file("proved.audit"), intact);
  expect(await live.verdict("proved")).toContain("it is of outside");
  writeFileSync(file, intact.replace("mine/x", "mine/y"));
  expect(await live.verdict("outside")).toStartWith("2 error[BAD_OPTION]");
  expect(readFileSync(file, "utf8")).toContain("mine/y");
  writeFileSync(file, intact.replaceAll("\n", "\r\n"));
  expect(await live.audit("outside")).toMatchObject({ newRecords: 0 });
});

test("audits go on after a new cluster secret, and notice a new ID or a deleted bucket", async () => {
  const Bucket = "renewed";
  const keys = await newKey("*:rwlda");
  const client = sdkAt({ ready: { ...live.ready, s3: { ...live.ready.s3, ...keys } } }, 0, 10);
  await live.json("s3", "bucket", "create", Bucket, "--audit");
  await live.json("secret", "rotate", "--yes");
  await client.putObject({ Bucket, Key: "x", Body: "x" });
  const { records, auditId: oldId } = await live.audit(Bucket);
  expect(records).toBe(3);
  const root = JSON.parse((await live.run("env", "--json")).stdout);
  for (const each of [
    keys,
    { accessKey: root.AWS_ACCESS_KEY_ID, secretKey: root.AWS_SECRET_ACCESS_KEY },
  ]) {
    const { status, text } = await get(each, `/${Bucket}?cairn-audit&replaces=${oldId}`, "PUT");
    expect([status, text]).toEqual([403, expect.stringContaining("Only the admin token")]);
  }
  const { auditId } = await live.json("s3", "bucket", "audit", Bucket, "--restart", "--yes");
  expect(await live.verdict(Bucket)).toContain("it was begun again");
  const fresh = await live.json("s3", "audit", Bucket, "--vkey", live.ready.log.vkey, "--deep");
  expect(fresh).toMatchObject({ auditId, records: 3, hashed: 1 });
  await client.deleteObject({ Bucket, Key: "x" });
  await client.deleteBucket({ Bucket });
  expect(await live.verdict(Bucket)).toStartWith("7 error[S3_AUDIT]: the audited bucket is gone");
});

test("proofs and audit records show nothing that a Deny hides", async () => {
  const Bucket = "recorded";
  const statusOf = async (way: string): Promise<number> => {
    const [method = "", path = ""] = way.split(" ");
    const raw = signRaw(live.node(0).s3, live.ready.s3, { method, path: `/${Bucket}${path}` });
    return (await sendRaw(raw)).status;
  };
  const deny = (action: string, resource: string) => {
    const Resource = `arn:aws:s3:::${Bucket}${resource}`;
    const Statement = [{ Effect: "Deny", Principal: "*", Action: `s3:${action}`, Resource }];
    return s3.putBucketPolicy({ Bucket, Policy: JSON.stringify({ Statement }) });
  };
  await s3Json(live, "bucket", "create", Bucket, "--public-read");
  expect(await statusOf("PUT ?cairn-audit")).toBe(200);
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  const ObjectLockConfiguration = { ObjectLockEnabled: "Enabled" } as const;
  await s3.putObjectLockConfiguration({ Bucket, ObjectLockConfiguration });
  await s3.putBucketAcl({ Bucket, ACL: "private" });
  await s3.putObject({ Bucket, Key: "unlocked", Body: "x" });
  await s3.putObject({
    Bucket,
    Key: "k",
    Body: "x",
    ObjectLockMode: "GOVERNANCE",
    ObjectLockRetainUntilDate: new Date("2140-01-01"),
    ObjectLockLegalHoldStatus: "ON",
  });
  await s3.putObjectAcl({ Bucket, Key: "k", ACL: "authenticated-read" });
  await eventually(
    () => statusOf("GET /k?cairn-proof"),
    (status) => status === 200,
  );
  for (const [action, ways] of Object.entries(AUDITED_WAYS)) {
    await deny(action, action.includes("Bucket") ? "" : "/*");
    for (const way of ways) expect([action, way, await statusOf(way)]).toEqual([action, way, 403]);
    expect(await statusOf("GET /unlocked?cairn-proof")).toBe(200);
    await deny("*", "/other");
    for (const way of ways) expect([action, way, await statusOf(way)]).toEqual([action, way, 200]);
  }
});
