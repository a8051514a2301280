/** `cairn s3 import` and `sync` between a real MinIO and a real node. The tests build on each other. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test";
import { type AddressInfo, connect, createServer } from "node:net";
import type * as sdk from "@aws-sdk/client-s3";
import { S3Client } from "../../../src/engine/client/s3.ts";
import { PASSWORD, startMinio, USER } from "../../interop/minio.ts";
import { type Ready, UpBench } from "../../node/up-bench.ts";
import { clientOf, MIB, ODD_KEY, objectsOf, putInParts, startS3, versionsOf } from "./stores.ts";

setDefaultTimeout(120_000);
const lacksTools = ["minio", "mc"].some((tool) => !Bun.which(tool));
const closers = new AsyncDisposableStack();
const FAR = new Date("2099-01-01");
const EXPIRY = new Date(Math.ceil(Date.now() / 1_000) * 1_000 + 86_400_000);
const REPORT = { Bucket: "docs", Key: "report", ContentType: "text/plain" };
let bench: UpBench;
let ready: Ready;
let minio: Awaited<ReturnType<typeof startMinio>>;
let [old, own] = [] as unknown as [sdk.S3, sdk.S3];
/** MinIO's address behind a relay, which shows each request to `onRequest`. */
let relayed: string;
let onRequest = (_line: string): void => {};
const methods = new Set<string>();

async function mc(script: string): Promise<void> {
  const env = {
    PATH: process.env["PATH"],
    MC_CONFIG_DIR: `${bench.folder}/mc`,
    MC_HOST_old: minio.endpoint.replace("//", `//${USER}:${PASSWORD}@`),
  };
  const child = Bun.spawn(["bash", "-ec", script], { env, cwd: bench.folder, stderr: "pipe" });
  expect(await child.exited, await child.stderr.text()).toBe(0);
}

const s3 = (...words: string[]) => startS3(bench, minio.env, ...words);

async function runImport(...words: string[]) {
  const { status, stdout, stderr } = await s3("import", relayed, "--json", ...words);
  const rows = stdout.split("\n").flatMap((line) => (line === "" ? [] : [JSON.parse(line)]));
  const textsOf = (wanted: string): string[] =>
    rows.filter(({ kind }) => kind === wanted).map(({ subject, text }) => `${subject}: ${text}`);
  const summary = rows.find(({ kind }) => kind === "summary");
  expect(summary, stdout + stderr).toBeDefined();
  const [changes, differences, notes] = ["change", "difference", "note"].map(textsOf);
  return { status, summary, changes, differences, notes };
}

async function expectEqualBuckets(): Promise<void> {
  for (const bucket of ["docs", "vault", "paused"])
    expect(await versionsOf(own, bucket)).toEqual(await versionsOf(old, bucket));
  expect(await objectsOf(own, "site")).toEqual(await objectsOf(old, "site"));
}

const anonymousStatus = async (path: string): Promise<number> =>
  (await fetch(`${ready.nodes[0]!.s3}/${path}`, { method: "HEAD" })).status;

/** Whether each key may read in `docs`, and may list `vault`. */
async function accessAt(endpoint: string): Promise<Record<string, string>> {
  const access: Record<string, string> = {};
  for (const name of ["writer", "reader", "former", "narrow", "laptop", "of-root"]) {
    const client = clientOf(endpoint, name, `${name}-secret`);
    const tries = [
      client.headObject({ ...REPORT, Key: "large" }),
      client.listObjectsV2({ Bucket: "vault" }),
    ];
    const results = await Promise.allSettled(tries);
    access[name] = results
      .map(({ status }, at) => (status === "fulfilled" ? "rl"[at] : ""))
      .join("");
  }
  return access;
}

async function expectAccess(expected: Record<string, string>): Promise<void> {
  for (const endpoint of [minio.endpoint, ready.nodes[0]!.s3])
    expect(await accessAt(endpoint)).toEqual({
      former: "",
      laptop: "",
      "of-root": "rl",
      ...expected,
    });
}

beforeAll(async () => {
  if (lacksTools) return;
  bench = closers.use(await UpBench.open());
  minio = closers.use(await startMinio(bench.folder));
  ({ ready } = await bench.up("--nodes", "1", "--no-merge"));
  old = clientOf(minio.endpoint, USER, PASSWORD);
  own = clientOf(ready.nodes[0]!.s3, ready.s3.accessKey, ready.s3.secretKey);
  const relay = createServer((near) => {
    const far = connect(Number(new URL(minio.endpoint).port), "127.0.0.1");
    near.on("data", (bytes) => {
      const [line, method] = /^([A-Z]+) \S+/.exec(bytes.toString("latin1")) ?? [];
      if (line === undefined) return;
      methods.add(method!);
      if (line === "GET /damaged/bad") near.destroy();
      onRequest(line);
    });
    near.on("error", () => far.destroy()).pipe(far);
    far.on("error", () => near.destroy()).pipe(near);
  });
  await new Promise<void>((resolve) => relay.listen(0, "127.0.0.1", resolve));
  closers.defer(() => void relay.close());
  relayed = `http://127.0.0.1:${(relay.address() as AddressInfo).port}`;

  for (const Bucket of ["docs", "site", "paused"]) await old.createBucket({ Bucket });
  await old.createBucket({ Bucket: "vault", ObjectLockEnabledForBucket: true });
  await old.putObject({ ...REPORT, Body: "from before versioning" });
  await old.putObject({ Bucket: "vault", Key: "free", Body: "from before the default" });
  await mc(`mc version enable old/docs; mc version enable old/paused
    echo text > small; mc cp --attr 'by=Müller €' small old/docs/wide
    mc anonymous set download old/site; mc tag set old/site 'team=web'; mc quota set old/site --size 1GiB
    mc retention set --default compliance 30d old/vault; mc encrypt set sse-s3 old/vault
    mc ilm rule add old/docs --expire-days 30 --tags 'a=b&c=d' --size-gt 1KiB
    echo '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:GetObject"],
      "Resource": ["arn:aws:s3:::docs/*"]}]}' > read-docs.json
    mc admin policy create old read-docs read-docs.json
    for user in writer reader former; do mc admin user add old $user $user-secret; done
    for user in writer former; do mc admin policy attach old readwrite --user $user; done
    mc admin group add old staff reader; mc admin policy attach old read-docs --group staff
    account() { mc admin user svcacct add old $1 --access-key $2 --secret-key $2-secret "\${@:3}"; }
    account writer narrow --policy read-docs.json --expiry ${EXPIRY.toISOString()}
    account former laptop; account ${USER} of-root; mc admin user disable old former`);
  await old.putObject({ ...REPORT, Body: "two", Tagging: "a=b c&d=", Metadata: { by: "me" } });
  await old.deleteObject(REPORT);
  await old.putObject({ ...REPORT, Body: "two", ServerSideEncryption: "AES256" });
  await putInParts(old, { ...REPORT, CacheControl: "no-cache" }, [6 * MIB, 5 * MIB, 7]);
  await putInParts(old, { ...REPORT, Key: "sealed", ServerSideEncryption: "AES256" }, [5 * MIB, 1]);
  await old.putObject({ ...REPORT, Key: "large", Body: new Uint8Array(3 * MIB).fill(3) });
  await old.putObject({ ...REPORT, Key: "kms", Body: "kms", ServerSideEncryption: "aws:kms" });
  await old.putObject({ ...REPORT, Key: "zip", Body: Bun.gzipSync("z"), ContentEncoding: "gzip" });
  await old.putObject({ ...REPORT, Key: ODD_KEY, Body: new Uint8Array(0) });
  await old.deleteObject({ ...REPORT, Key: ODD_KEY });
  for (let at = 0; at < 48; at++) await old.putObject({ ...REPORT, Key: `n${at % 2}`, Body: "n" });
  for (const Key of ["index.html", "gone", "folder/"])
    await old.putObject({ Bucket: "site", Key, Body: Key.endsWith("/") ? "" : Key });
  await old.putObject({ Bucket: "site", Key: "summed", Body: "s", ChecksumAlgorithm: "SHA256" });
  await old.putObject({ Bucket: "vault", Key: "by-default", Body: "locked" });
  await old.putObject({
    ...{ Bucket: "vault", Key: "held", Body: "kept", ContentMD5: Bun.MD5.hash("kept", "base64") },
    ...{ ObjectLockMode: "GOVERNANCE", ObjectLockRetainUntilDate: FAR },
    ObjectLockLegalHoldStatus: "ON",
  });
  await old.putObject({ Bucket: "paused", Key: "k", Body: "kept" });
  await mc("mc version suspend old/paused");
  await old.putObject({ Bucket: "paused", Key: "k", Body: "null" });
});
afterAll(() => closers.disposeAsync());

test.skipIf(lacksTools)("a dry run changes nothing (needs minio and mc)", async () => {
  const { status, summary, changes } = await runImport("--dry-run");
  expect([status, summary.copied]).toEqual([0, 69]);
  expect(changes).toContainValues(["site: set policy", "user former: create it, disabled"]);
  expect(changes).not.toContain("policy diagnostics: update it");
  expect((await s3("user", "list", "--json")).stdout).toBe("");
  expect((await own.listBuckets()).Buckets).toEqual([]);
});

test.skipIf(lacksTools)(
  "an import that is killed while the source takes writes ends equal (needs minio and mc)",
  async () => {
    const writes: Promise<unknown>[] = [];
    const first = s3("import", relayed);
    onRequest = (line) => {
      if (!line.startsWith("GET /docs/n")) return;
      if (writes.length === 20) return first.child.kill("SIGKILL");
      const place = { ...REPORT, Key: `n${writes.length % 3}` };
      writes.push(
        writes.length % 5 ? old.putObject({ ...place, Body: line }) : old.deleteObject(place),
      );
    };
    await first;
    onRequest = () => {};
    expect(first.child.signalCode).toBe("SIGKILL");
    await Promise.all(writes);
    await expect(own.getBucketLifecycleConfiguration(REPORT)).rejects.toThrow();

    const { status, differences, notes } = await runImport();
    expect([status, differences]).toEqual([0, []]);
    expect(notes!.filter((note) => !note.startsWith("docs: "))).toEqual([
      `user ${USER}: MinIO's root user is not imported`,
    ]);
    await expectAccess({ writer: "rl", reader: "r", narrow: "r" });
    expect((await s3("key", "list", "--json")).stdout).toContain(`"expiresMs":${EXPIRY.getTime()}`);
    await expectEqualBuckets();
    for (const [read, Bucket] of [
      ["getBucketVersioning", "paused"],
      ["getObjectLockConfiguration", "vault"],
      ["getBucketTagging", "site"],
    ] as const) {
      const [ours, theirs] = await Promise.all([own, old].map((side) => side[read]({ Bucket })));
      expect({ ...ours, $metadata: null }).toEqual({ ...theirs, $metadata: null });
    }
    expect((await own.getBucketLifecycleConfiguration(REPORT)).Rules).toHaveLength(1);
    await own.getBucketEncryption({ Bucket: "vault" });
    const summed = await own.headObject({ Bucket: "site", Key: "summed", ChecksumMode: "ENABLED" });
    expect(summed.ChecksumSHA256).toBe(Bun.SHA256.hash("s", "base64"));
    expect(JSON.parse((await s3("du", "site", "--json")).stdout).quotaBytes).toBe(1_024 * MIB);
    expect([await anonymousStatus("site/gone"), await anonymousStatus("docs/large")]).toEqual([
      200, 403,
    ]);
    expect(await runImport()).toMatchObject({
      status: 0,
      changes: [],
      summary: { copied: 0, updated: 0, removed: 0 },
    });
  },
);

test.skipIf(lacksTools)("another run catches up (needs minio and mc)", async () => {
  const { Versions, DeleteMarkers } = await old.listObjectVersions({ ...REPORT, Prefix: "report" });
  for (const { VersionId } of [Versions![1]!, DeleteMarkers![0]!])
    await old.deleteObject({ ...REPORT, VersionId });
  await old.putObjectTagging({ ...REPORT, Tagging: { TagSet: [{ Key: "new", Value: "a+b" }] } });
  await old.deleteObjectTagging({ ...REPORT, VersionId: Versions![2]!.VersionId });
  await old.deleteObject({ Bucket: "site", Key: "gone" });
  await old.putObject({
    Bucket: "site",
    Key: "index.html",
    Body: "index.html",
    Metadata: { a: "b" },
  });
  await old.putObject({ Bucket: "paused", Key: "k", Body: "null again" });
  await old.deleteBucketPolicy({ Bucket: "site" });
  // This version has no retention, though Cairn's bucket has a default by now.
  await mc(`mc retention clear --default old/vault; mc cp small old/vault/late
    mc retention set --default compliance 30d old/vault
    mc legalhold set old/vault/free; mc retention set governance 2d old/vault/free
    mc admin user remove old writer; mc admin policy attach old readwrite --group staff`);
  const { status, differences, summary } = await runImport();
  expect([status, differences]).toEqual([0, []]);
  expect(summary).toMatchObject({ copied: 3, removed: 4, updated: 4 });
  await expectAccess({ writer: "", reader: "rl", narrow: "" });
  await expectEqualBuckets();
  expect(await anonymousStatus("site/index.html")).toBe(403);
  const { ObjectLockConfiguration } = await own.getObjectLockConfiguration({ Bucket: "vault" });
  expect(ObjectLockConfiguration?.Rule?.DefaultRetention?.Days).toBe(30);
  expect((await own.getBucketVersioning({ Bucket: "paused" })).Status).toBe("Suspended");
});

test.skipIf(lacksTools)(
  "what others wrote in Cairn stays, and stays private (needs minio and mc)",
  async () => {
    await own.putObject({ Bucket: "site", Key: "index.html", Body: "after the move" });
    const { Versions } = await own.listObjectVersions({ ...REPORT, Prefix: "large" });
    const CopySource = `docs/large?versionId=${Versions![0]!.VersionId}`;
    await own.copyObject({ Bucket: "docs", Key: "large", CopySource });
    await old.putObject({ Bucket: "site", Key: "late", Body: "late" });
    await old.createBucket({ Bucket: "emptied" });
    await old.putObject({ Bucket: "emptied", Key: "k", Body: "k" });
    const before = await versionsOf(own, "docs");
    const shared = await runImport("site", "docs", "emptied");
    expect(shared).toMatchObject({ status: 8, summary: { copied: 2, removed: 0 } });
    expect(shared.differences!.map((text) => text.split(":")[0])).toEqual([
      "site/index.html",
      "docs/large",
    ]);
    expect(await versionsOf(own, "docs")).toEqual(before);

    await old.deleteObject({ Bucket: "emptied", Key: "k" });
    await mc("mc anonymous set download old/site");
    expect((await runImport("site", "emptied")).differences).toEqual([
      expect.stringContaining("other settings (policy)"),
      expect.stringContaining("the source is empty"),
    ]);
    expect(await anonymousStatus("site/index.html")).toBe(403);
    const kept = await own.getObject({ Bucket: "site", Key: "index.html" });
    expect(await kept.Body!.transformToString()).toBe("after the move");
    expect([...methods].sort()).toEqual(["GET", "HEAD"]);
  },
);

test.skipIf(lacksTools)(
  "a version that Cairn refuses is listed, and the one before it is not made public (needs minio and mc)",
  async () => {
    const place = { Bucket: "refused", Key: "k" };
    await mc("mc mb --with-versioning old/refused; mc anonymous set download old/refused");
    await own.createBucket(place);
    await s3("bucket", "quota", "refused", "1K");
    for (const Body of ["withdrawn", "x".repeat(2_000)]) await old.putObject({ ...place, Body });
    // A bucket that existed before its first import gets the source's policy only on request.
    const { status, differences } = await runImport("refused", "--overwrite");
    expect([status, differences]).toEqual([
      8,
      [expect.stringContaining("QuotaExceeded"), expect.stringContaining("policy was not copied")],
    ]);
    expect(await anonymousStatus("refused/k")).toBe(403);
  },
);

test.skipIf(lacksTools)(
  "an object that cannot be read stops no other (needs minio and mc)",
  async () => {
    await old.createBucket({ Bucket: "damaged" });
    for (const Key of ["bad", "good"]) await old.putObject({ Bucket: "damaged", Key, Body: Key });
    const { summary, differences } = await runImport("damaged");
    expect([summary.copied, differences]).toEqual([1, [expect.stringMatching(/^damaged.bad: /)]]);
  },
);

test.skipIf(lacksTools)(
  "`sync` copies to another store and back (needs minio and mc)",
  async () => {
    await Promise.all([old, own].map((side) => side.createBucket({ Bucket: "copy" })));
    await old.putObject({ Bucket: "copy", Key: "extra", Body: "extra" });
    const there = `${minio.endpoint}/copy`;
    for (const [from, to, side] of [
      ["s3://docs", there, old],
      [there, "s3://copy", own],
    ] as const) {
      expect(await s3("sync", from, to, "--delete", "--allow-empty-source")).toMatchObject({
        status: 0,
      });
      expect(await objectsOf(side, "copy")).toEqual(await objectsOf(own, "docs"));
      expect((await s3("sync", from, to)).stderr).toStartWith("0 files copied");
    }
  },
);

test.skipIf(lacksTools)(
  "headers with Unicode's white space reach MinIO, and come back with mc (needs minio and mc)",
  async () => {
    const wide = Buffer.from("\u3000a\u3000 b\u00a0à\u202f").toString("latin1");
    const headers = { "x-amz-meta-by": wide, "content-type": `text/plain; name="${wide}"` };
    const access = { accessKey: USER, secretKey: PASSWORD, region: "us-east-1" };
    const there = new S3Client({ ...access, url: minio.endpoint }, 60_000);
    const here = new S3Client({ ...ready.s3, url: ready.nodes[0]!.s3 }, 60_000);
    await Promise.all([old, own].map((side) => side.createBucket({ Bucket: "wide" })));
    for (const size of [1, 2 * MIB])
      await here.headersOf({
        method: "PUT",
        path: `wide/${size}`,
        headers,
        body: "w".repeat(size),
      });
    const { status, stderr } = await s3("sync", "s3://wide", `${minio.endpoint}/wide`);
    expect(status, stderr).toBe(0);
    for (const path of ["wide/1", `wide/${2 * MIB}`])
      expect(await there.headersOf({ method: "HEAD", path })).toMatchObject(headers);
    await mc(`mc alias set new ${ready.nodes[0]!.s3} ${ready.s3.accessKey} ${ready.s3.secretKey}
      mc cp old/wide/1 new/wide/back`);
    expect(await here.headersOf({ method: "HEAD", path: "wide/back" })).toMatchObject(headers);
  },
);

test.skipIf(lacksTools)(
  "a dry run lists the identities that Cairn refuses (needs minio and mc)",
  async () => {
    await mc(`for user in józef a/b lifecycle fine; do mc admin user add old $user a-long-secret; done
      mc admin user svcacct add old józef --access-key of-jozef --secret-key a-long-secret
      mc admin user svcacct add old fine --access-key 'a*b' --secret-key a-long-secret`);
    const [dry, real] = [await runImport("--dry-run"), await runImport()];
    const ofKeys = (texts?: string[]) =>
      texts!.filter((text) => /^(user|service account) /.test(text));
    expect(ofKeys(real.differences)).toHaveLength(5);
    expect(ofKeys(dry.differences)).toEqual(ofKeys(real.differences));
    expect(ofKeys(dry.changes)).toEqual(ofKeys(real.changes));
  },
);

test.skipIf(lacksTools)("a bucket is not copied onto itself (needs minio and mc)", async () => {
  const env = { AWS_ACCESS_KEY_ID: ready.s3.accessKey, AWS_SECRET_ACCESS_KEY: ready.s3.secretKey };
  const self = ready.nodes[0]!.s3;
  const synced = await startS3(bench, env, "sync", "s3://docs", `${self}/docs/below`);
  expect([synced.status, synced.stderr]).toEqual([2, expect.stringContaining("overlap")]);
  const imported = await startS3(bench, env, "import", self, "docs");
  expect([imported.status, imported.stdout]).toEqual([8, expect.stringContaining("very bucket")]);
  expect(
    (await own.listMultipartUploads({ Bucket: "docs", Prefix: "below" })).Uploads,
  ).toBeUndefined();
});
