/** A bucket's settings and an object's page in Chromium: they save what they show, and show what is in effect. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { dirname, join } from "node:path";
import type { S3 } from "@aws-sdk/client-s3";
import type { Locator, Page } from "playwright-core";
import { signedHeaders, type UnsignedRequest, urlOf } from "../../src/engine/console/api/sign.ts";
import { ACLS_ON, type Keys, randomBytes, sdkAt } from "../s3/cluster.ts";
import { policy, statement } from "../s3/identity/bench.ts";
import { ADMIN_TOKEN, BrowserBench, CHROMIUM } from "./browser-bench.ts";
import { press, shows } from "./steps.ts";

const TEST_MS = 240_000;
const live = new BrowserBench();
let page: Page;
let dialog: Locator;
let s3: S3;
const faults: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const section = (name: string): Locator => page.getByRole("region", { name, exact: true });
const edit = (name: string): Promise<void> => press(section(name), "Edit");
const type = (label: string, text: string): Promise<void> => dialog.getByLabel(label).fill(text);
const closed = (): Promise<void> => dialog.waitFor({ state: "detached" });
const confirm = (verb: string): Promise<void> => press(dialog, verb).then(closed);
const statusesOf = (bucket: string, keys: string[]): Promise<number[]> =>
  Promise.all(
    keys.map(async (key) => (await fetch(`${live.node("a").s3}/${bucket}/${key}`)).status),
  );
const setVersioning = (Bucket: string, Status): Promise<unknown> =>
  s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status } });

const setPolicy = (Bucket: string, ...statements: object[]): Promise<unknown> =>
  s3.putBucketPolicy({ Bucket, Policy: JSON.stringify(policy(...statements)) });
const askConsole = (keys: Keys, ask: UnsignedRequest): Promise<Response> =>
  fetch(`${live.node("b").console}/${urlOf(ask)}`, {
    ...ask,
    headers: signedHeaders(keys, ask, Date.now()),
  });

async function visit(place: Record<string, string>): Promise<void> {
  await page.goto(`${live.url}#view=connect`);
  await section("Connect a client").waitFor();
  await page.goto(`${live.url}#${new URLSearchParams(place)}`);
}

async function settingsOfNew(Bucket: string, keys: string[] = []): Promise<void> {
  await s3.createBucket({ Bucket });
  for (const Key of keys) await s3.putObject({ Bucket, Key, Body: Key });
  await visit({ view: "settings", bucket: Bucket });
}

/** Save is refused, and the browser gives this reason at the first field. */
async function expectRefusal(reason: string): Promise<void> {
  await shows(dialog, "[role=status]", reason);
  await press(dialog, "Save");
  const focused = dialog.locator("input:focus");
  expect(await focused.evaluate((input) => input.validationMessage)).toContain(reason);
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  s3 = sdkAt(live, 0, 10);
  page = await (await live.browser.newContext()).newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(String(error)));
  dialog = page.locator("dialog");
  await page.goto(live.url);
  await press(page, "Use the admin token");
  await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  await page.keyboard.press("Enter");
  await page.locator("header nav").waitFor();
}, TEST_MS);

afterAll(() => (CHROMIUM === null ? undefined : live.end()), TEST_MS);

browserTest(
  "a policy publishes what is typed, as a folder, whether or not it was added",
  async () => {
    const keys = ["site/a.txt", "site-private/b.txt", "site.txt", "secret/b.txt", "a*b/c", "axb/c"];
    await settingsOfNew("web", keys);
    await edit("Policy");
    await press(dialog, "Add public reading");
    await page.keyboard.type("site");
    await shows(dialog, ".note", "Anyone, without a key, will be able to read web/site/*");
    await page.keyboard.press("Enter");
    await closed();
    expect(await statusesOf("web", keys)).toEqual([200, 403, 403, 403, 403, 403]);
    await shows(section("Policy"), ".note", "web/site/*");
    await edit("Policy");
    await press(dialog, "Remove");
    await type("Prefix to publish", "site-*");
    await press(dialog, "Add public reading");
    expect(await dialog.getByLabel("Prefix to publish").inputValue()).toBe("");
    await type("Prefix to publish", "a*b");
    await confirm("Save");
    expect(await statusesOf("web", keys)).toEqual([403, 200, 403, 403, 200, 403]);
  },
);

browserTest("a lifecycle rule needs a place and days, and is the command line's rule", async () => {
  const Bucket = "aging";
  await settingsOfNew(Bucket, ["tmp/a", "tmp-kept/b"]);
  await edit("Lifecycle rules");
  await type("Days to keep objects", "1");
  await press(dialog, "Add rule");
  await expectRefusal("type * for the whole bucket");
  await type("Prefix", "tmp");
  await type("Days to keep objects", "");
  await expectRefusal("Give a number of days");
  await type("Days to keep objects", "30");
  await confirm("Save");
  expect((await s3.getBucketLifecycleConfiguration({ Bucket })).Rules).toMatchObject([
    { Filter: { Prefix: "tmp/" }, Expiration: { Days: 30 } },
  ]);
  await shows(section("Lifecycle rules"), ".note", /"tmp\/"\.$/);
  await edit("Lifecycle rules");
  await type("Prefix", "tmp");
  await type("Days to keep unfinished uploads", "2");
  await press(dialog, "Add rule");
  await confirm("Save");
  expect((await s3.getBucketLifecycleConfiguration({ Bucket })).Rules).toMatchObject([
    { Expiration: { Days: 30 }, AbortIncompleteMultipartUpload: { DaysAfterInitiation: 2 } },
  ]);
  await setVersioning(Bucket, "Enabled");
  await press(page, "Refresh");
  await shows(section("Lifecycle rules"), ".note", "Expired objects stay as old versions.");
  await visit({ bucket: Bucket, key: "tmp/a" });
  await shows(page, ".fact", /^Expires .*\d{4}.*, and then stays as an old version$/);
  await visit({ bucket: Bucket, key: "tmp-kept/b" });
  await shows(page, ".fact", "ETag");
  expect(await section("Details").textContent()).not.toContain("Expires");
  expect((await live.run("s3", "bucket", "expire", "aging/tmp", "never")).status).toBe(0);
  await expect(s3.getBucketLifecycleConfiguration({ Bucket })).rejects.toThrow();
});

browserTest(
  "a site that no browser sends is refused, and a stored one is said to be idle",
  async () => {
    const Bucket = "sites";
    await settingsOfNew(Bucket);
    await edit("CORS rules");
    await dialog.getByLabel("Also uploads").check();
    await expectRefusal('No browser names its site ""');
    await type("Site", "https://app.example/");
    await expectRefusal("Write https://app.example,");
    await type("Site", "https://app.example");
    await confirm("Save");
    const headers = { origin: "https://app.example", "access-control-request-method": "PUT" };
    const preflight = await fetch(`${live.node("a").s3}/sites/k`, { method: "OPTIONS", headers });
    expect(preflight.status).toBe(200);
    const CORSRules = [{ AllowedOrigins: ["https://old.example/"], AllowedMethods: ["GET"] }];
    const file = join(live.bench.folder, "cors.json");
    await Bun.write(file, JSON.stringify({ CORSRules }));
    expect((await live.run("s3", "bucket", "cors", Bucket, file)).status).toBe(2);
    await s3.putBucketCors({ Bucket, CORSConfiguration: { CORSRules } });
    await press(page, "Refresh");
    await shows(section("CORS rules"), ".note", /^Has no effect for "https:\/\/old.example\/"/);
    await edit("CORS rules");
    await type("Site", "*");
    await press(dialog, "Save");
    await shows(dialog, "[role=alert]", "Write https://old.example,");
    await confirm("Cancel");
  },
);

browserTest(
  "a public object shows an address that works, until public access is blocked",
  async () => {
    const Bucket = "shown";
    const address = section("Public address").locator("pre");
    await settingsOfNew(Bucket, ["open/a b+ü.txt", "closed"]);
    await s3.putBucketOwnershipControls({ Bucket, OwnershipControls: ACLS_ON });
    await s3.putObject({ Bucket, Key: "by-acl", Body: "by-acl", ACL: "public-read" });
    expect((await live.run("s3", "bucket", "public", "shown/open")).status).toBe(0);
    for (const key of ["open/a b+ü.txt", "by-acl"]) {
      await visit({ bucket: Bucket, key });
      expect(await (await fetch((await address.textContent())!)).text()).toBe(key);
    }
    await press(page, "Share");
    await shows(dialog, "pre", `${live.node("b").s3}/shown/by-acl`);
    await confirm("Close");
    const PublicAccessBlockConfiguration = { RestrictPublicBuckets: true };
    for (const key of ["closed", "open/a b+ü.txt"]) {
      const answered = page.waitForResponse((each) => each.request().postData()?.includes(key));
      await visit({ bucket: Bucket, key });
      await shows(page, ".fact", "ETag");
      await answered;
      expect(await section("Public address").count()).toBe(0);
      await s3.putPublicAccessBlock({ Bucket, PublicAccessBlockConfiguration });
    }
    expect((await s3.getBucketPolicyStatus({ Bucket })).PolicyStatus?.IsPublic).toBe(false);
    await visit({ view: "settings", bucket: Bucket });
    await shows(section("Policy"), ".note", "This bucket blocks public access");
    await shows(section("Access"), ".note", /^Anyone, without a key.*shown\/by-acl is allowed/);
    expect(await section("Access").textContent()).not.toContain("shown/open/*");
    await edit("Policy");
    await type("Prefix to publish", "*");
    await expectRefusal("blocks public access");
    await confirm("Cancel");
  },
);

browserTest(
  "an object is public to all, some or none, wherever the console's user is",
  async () => {
    await s3.createBucket({ Bucket: "fenced" });
    await s3.putObject({ Bucket: "fenced", Key: "k", Body: "x", Tagging: "a=b" });
    const forAll = (Effect: string, Condition?: object) =>
      statement(Effect, "s3:GetObject", "fenced/*", { Principal: "*", Condition });
    const from = (range: string) => ({ IpAddress: { "aws:SourceIp": range } });
    const tagged = (value: string) => ({ StringEquals: { "s3:ExistingObjectTag/a": value } });
    const cases = [
      ["all", forAll("Allow", tagged("b"))],
      ["none", forAll("Allow", tagged("c"))],
      ["none", forAll("Allow", { DateLessThan: { "aws:CurrentTime": "2020-01-01T00:00:00Z" } })],
      ["some", forAll("Allow", from("127.0.0.1"))],
      ["some", forAll("Allow", from("10.0.0.0/8"))],
      ["some", forAll("Allow"), forAll("Deny", from("10.0.0.0/8"))],
    ] as const;
    for (const [readers, ...statements] of cases) {
      await setPolicy("fenced", ...statements);
      const body = JSON.stringify({ bucket: "fenced", objects: ["k"], as: "" });
      const ask = { method: "POST", path: "", query: { "cairn-access": "" }, body };
      const { places } = await (await askConsole(live.s3Key, ask)).json();
      expect([statements, places[0].holders[0].may.read.extent]).toEqual([statements, readers]);
    }
    await visit({ bucket: "fenced", key: "k" });
    await shows(section("Public address"), "p", "Whoever meets the conditions");
  },
);

browserTest("the node refuses an old page's edit of versioning, the ACL or the quota", async () => {
  const Bucket = "stale";
  await s3.createBucket({ Bucket, ACL: "public-read", ObjectOwnership: "ObjectWriter" });
  await visit({ view: "settings", bucket: Bucket });
  const edits = [
    ["Enable", "Enable", () => setVersioning(Bucket, "Suspended")],
    ["Make private", "Make private", () => s3.putBucketAcl({ Bucket, ACL: "authenticated-read" })],
    ["Set quota", "Save", () => live.run("s3", "bucket", "quota", Bucket, "1G")],
  ] as const;
  for (const [opener, verb, meanwhile] of edits) {
    await press(page, opener);
    await meanwhile();
    await press(dialog, verb);
    await shows(dialog, "[role=alert]", /somebody (else )?has changed/i);
    await confirm("Cancel");
  }
  await visit({ view: "settings", bucket: Bucket });
  await shows(page, ".badge", "suspended");
  await shows(page, ".fact", "Quota 1 GiB");
  await press(page, "Make private");
  await confirm("Make private");
  expect((await s3.getBucketAcl({ Bucket })).Grants).toHaveLength(1);
});

browserTest("a restored or replaced object keeps its encryption, tags and metadata", async () => {
  const named = { Bucket: "kept", Key: "report" };
  const attributes = {
    ServerSideEncryption: "AES256",
    CacheControl: "max-age=60",
    ContentType: "text/x-report",
  } as const;
  const expectKept = async (ContentLength: number): Promise<void> => {
    const head = await s3.headObject(named);
    expect(head).toMatchObject({ ...attributes, ContentLength, Metadata: { owner: "ada" } });
    expect((await s3.getObjectTagging(named)).TagSet).toEqual([{ Key: "a b", Value: "c&d" }]);
  };
  await s3.createBucket({ Bucket: "kept" });
  await setVersioning("kept", "Enabled");
  for (const Body of ["1", "22"])
    await s3.putObject({
      ...named,
      ...attributes,
      Body,
      Metadata: { owner: "ada" },
      Tagging: "a%20b=c%26d",
    });
  await visit({ bucket: "kept", key: "report" });
  await press(page, "Restore");
  await confirm("Restore");
  await expectKept(1);
  await visit({ bucket: "kept" });
  await shows(page, "tbody", "report");
  // The second file is sent in parts.
  for (const size of [3, 17 * 1_024 * 1_024]) {
    const path = join(live.bench.folder, "report");
    await Bun.write(path, randomBytes(size));
    await page.locator("input[type=file]").last().setInputFiles(path);
    await press(page, "Replace");
    await shows(page, ".uploads", "1 of 1 file uploaded");
    await press(page, "Close");
    await expectKept(size);
  }
});

browserTest("a replacement drops what describes the old bytes, and obeys the policy", async () => {
  const named = { Bucket: "blind", Key: "k" };
  const StorageClass = "REDUCED_REDUNDANCY";
  await s3.createBucket({ Bucket: "blind" });
  await live.run("s3", "allow-reduced", "on", "--bucket", "blind");
  const Metadata = { owner: "ada", mtime: "1" };
  await s3.putObject({
    ...named,
    Body: "x",
    StorageClass,
    Metadata,
    ContentEncoding: "gzip",
    Tagging: "a=b",
  });
  const created = await live.run("s3", "key", "create", "--grant", "blind:w", "--json");
  const ask = { method: "PUT", path: "blind/k", body: "yy", headers: { "x-cairn-keep": "true" } };
  const replace = async () => (await askConsole(JSON.parse(created.stdout), ask)).status;
  expect(await replace()).toBe(200);
  const head = await s3.headObject(named);
  expect(head).toMatchObject({ StorageClass, ContentLength: 2, TagCount: 1 });
  expect([head.Metadata, head.ContentEncoding]).toEqual([{ owner: "ada" }, undefined]);
  const SSECustomerKey = Buffer.alloc(32, 7).toString("base64");
  const SSECustomerKeyMD5 = Bun.MD5.hash(Buffer.alloc(32, 7), "base64");
  await s3.putObject({
    ...named,
    Body: "x",
    SSECustomerAlgorithm: "AES256",
    SSECustomerKey,
    SSECustomerKeyMD5,
  });
  expect(await replace()).toBe(400);
  await s3.putObject({ ...named, Body: "x", Tagging: "a=b" });
  await setPolicy("blind", statement("Deny", "s3:PutObjectTagging", "blind/*", { Principal: "*" }));
  expect(await replace()).toBe(403);
});

browserTest(
  "a quota reopens as it was typed, and Refresh counts what is stored again",
  async () => {
    await settingsOfNew("small");
    await press(page, "Set quota");
    await type("GiB", "0.02");
    await confirm("Save");
    await shows(page, ".fact", "Quota 20.5 MiB");
    await press(page, "Set quota");
    expect(await dialog.getByLabel("GiB").inputValue()).toBe("0.02");
    await visit({ view: "health" });
    await shows(page, "#addresses", "Stored in buckets");
    const counted = page.waitForRequest(/admin\/s3\/buckets/);
    await press(page, "Refresh");
    await counted;
  },
);

browserTest("the audit's command runs as it is copied, and prefers the saved keys", async () => {
  await visit({});
  await press(page, "Create bucket");
  await page.getByLabel(/^Name/).fill("ledger");
  await page.getByLabel("Audited").check();
  await confirm("Create");
  const saved = (await section("Audit").locator("pre").textContent())!;
  await s3.putObject({ Bucket: "ledger", Key: "march.txt", Body: "100" });
  const prove = ["s3", "proof", "ledger/march.txt", "-o", join(live.bench.folder, "published")];
  expect((await live.run(...prove, "--timeout", "60s")).status).toBe(0);
  await visit({ bucket: "ledger", key: "march.txt" });
  for (const name of ["Download", "Download proof"]) {
    const started = page.waitForEvent("download");
    await page.getByRole("link", { name, exact: true }).click();
    await (await started).saveAs(join(live.bench.folder, (await started).suggestedFilename()));
  }
  const command = (await section("Audit history").locator("pre").textContent())!;
  const env = { PATH: dirname(live.bench.program[0]!) };
  const statusAfter = (lines: string): number =>
    Bun.spawnSync(["/bin/sh", "-c", `${lines}\n${command}`], { cwd: live.bench.folder, env })
      .exitCode;
  expect(saved).toContain(live.ready.log.vkey);
  const [own, ...others] = ["AUDIT_ID_ledger", "AUDIT_ID_other", "AUDIT_ID"].map(
    (name) => `${name}=${"0".repeat(64)}`,
  );
  expect(["", saved, ...others, own, "LOG_VKEY=other"].map(statusAfter)).toEqual([
    0, 0, 0, 0, 7, 2,
  ]);
  expect(faults).toEqual([]);
});
