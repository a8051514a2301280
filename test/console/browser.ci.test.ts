/** The console in Chromium, on one cluster. The tests run in order, and each continues where the last one ended. */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { S3 } from "@aws-sdk/client-s3";
import type { Download, Locator, Page } from "playwright-core";
import { signedHeaders, type UnsignedRequest, urlOf } from "../../src/engine/console/api/sign.ts";
import { killProcesses } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { ACLS_ON, bytesAt, type Keys, md5, randomBytes, sdkAt } from "../s3/cluster.ts";
import { ADMIN_TOKEN, BrowserBench, CHROMIUM } from "./browser-bench.ts";

const WAIT_MS = 60_000;
const TEST_MS = 240_000;
const MARKUP = "<img src=x onerror=alert(1)>";
const PNG = Uint8Array.fromBase64(
  "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mP8z8BQDwAEhQGAhKmMIQAAAABJRU5ErkJggg==",
);
const Bucket = "docs";

const live = new BrowserBench();
let page: Page;
let s3: S3;
let narrow: Keys;
/** Script errors, policy violations, dialogs and requests to other hosts. */
const faults: string[] = [];
const urls: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const shows = (selector: string, wanted: RegExp | string): Promise<void> =>
  page.locator(selector).filter({ hasText: wanted }).first().waitFor();
const click = (name: string, within: Page | Locator = page): Promise<void> =>
  within.getByRole("button", { name, exact: true }).click();
const section = (name: string): Locator => page.getByRole("region", { name, exact: true });
const visit = (place: Record<string, string>): Promise<unknown> =>
  page.goto(`${live.url}#${new URLSearchParams(place)}`);
const keysIn = async (Prefix: string): Promise<unknown[]> =>
  ((await s3.listObjectsV2({ Bucket, Prefix })).Contents ?? []).map(({ Key }) => Key);
const textAt = async (key: string): Promise<string> =>
  new TextDecoder().decode(await bytesAt(s3, Bucket, key));
const openUploads = async (): Promise<number> =>
  (await s3.listMultipartUploads({ Bucket })).Uploads?.length ?? 0;
const pick = (path: string): Promise<void> =>
  page.locator("input[type=file]").last().setInputFiles(path);

async function confirm(verb: string): Promise<void> {
  await click(verb, page.locator("dialog"));
  await page.locator("dialog").waitFor({ state: "detached" });
}

async function download(name: string): Promise<string> {
  const started = page.waitForEvent("download");
  await page.getByRole("link", { name, exact: true }).click();
  const path = join(live.bench.folder, (await started).suggestedFilename());
  await (await started).saveAs(path);
  return path;
}

function fileWith(name: string, content: string | Uint8Array): string {
  const path = join(live.bench.folder, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
  return path;
}

async function signIn({ accessKey, secretKey }: Keys): Promise<void> {
  await page.getByLabel("Access key").fill(accessKey);
  await page.getByLabel("Secret key").fill(secretKey);
  await page.keyboard.press("Enter");
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  s3 = sdkAt(live, 0, 10);
  page = await (await live.browser.newContext()).newPage();
  page.setDefaultTimeout(WAIT_MS);
  // The browser's clock is a day ahead.
  await page.addInitScript("{ const { now } = Date; Date.now = () => now() + 86_400_000; }");
  page.on("pageerror", (error) => faults.push(String(error)));
  page.on("dialog", (dialog) => faults.push(`dialog: ${dialog.message()}`));
  page.on("request", (sent) => urls.push(sent.url()));
  page.on("console", (line) => {
    if (line.type() === "error" && !/^Failed to load|insecure connection/.test(line.text()))
      faults.push(line.text());
  });
}, TEST_MS);

afterAll(() => (CHROMIUM === null ? undefined : live.end()), TEST_MS);

browserTest("a wrong secret is refused, and an empty console shows how to connect", async () => {
  await page.goto(live.url);
  expect(await page.evaluate("isSecureContext")).toBe(false);
  await signIn({ ...live.s3Key, secretKey: "wrong" });
  await shows("[role=alert]", "The secret key is wrong.");
  await click("Use the admin token");
  await shows("form", "/data/secret");
  await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  await page.keyboard.press("Enter");
  await shows("pre", `S3_ENDPOINT=${live.node("b").s3}`);
});

browserTest("a bucket is created by keyboard", async () => {
  await page.getByRole("button", { name: "Create bucket" }).press("Enter");
  await page.locator("dialog input:focus").waitFor();
  await page.keyboard.type(Bucket);
  await page.keyboard.press("Enter");
  await shows(".empty", "Drop files");
  expect((await s3.listBuckets()).Buckets?.map(({ Name }) => Name)).toEqual([Bucket]);
});

browserTest(
  "a dragged folder is uploaded, and nothing is replaced without a question",
  async () => {
    fileWith("tree/sub/a+b %41.txt", "deep");
    fileWith("tree/dot.png", PNG);
    mkdirSync(join(live.bench.folder, "tree/vacant"));
    const session = await page.context().newCDPSession(page);
    const data = { items: [], files: [join(live.bench.folder, "tree")], dragOperationsMask: 1 };
    for (const type of ["dragEnter", "dragOver", "drop"] as const)
      await session.send("Input.dispatchDragEvent", { type, x: 600, y: 300, data });
    await shows(".uploads", "3 of 3 files uploaded");
    expect(await keysIn("")).toEqual(["tree/dot.png", "tree/sub/a+b %41.txt", "tree/vacant/"]);
    await click("Close");
    await page.getByRole("link", { name: "tree/" }).click();
    await page.getByRole("link", { name: "sub/" }).click();
    await shows("tbody", "a+b %41.txt");
    await pick(fileWith("a+b %41.txt", "newer"));
    await shows(".uploads", "Replace 1 existing object?");
    expect(await textAt("tree/sub/a+b %41.txt")).toBe("deep");
    await click("Replace");
    await shows(".uploads", "1 of 1 file uploaded");
    expect(await textAt("tree/sub/a+b %41.txt")).toBe("newer");
    await click("Close");
  },
);

browserTest("an upload that is cancelled or refused leaves nothing, and says why", async () => {
  const path = fileWith("large.bin", randomBytes(17 * 1_024 * 1_024));
  const gate = Promise.withResolvers<undefined>();
  live.onRequest = (url) => (url.searchParams.has("partNumber") ? gate.promise : undefined);
  await pick(path);
  await eventually(openUploads, (count) => count === 1, WAIT_MS);
  await click("Cancel");
  gate.resolve(undefined);
  await shows(".uploads", "1 cancelled");
  await eventually(openUploads, (count) => count === 0, WAIT_MS);
  expect((await live.run("s3", "bucket", "quota", Bucket, "2M")).status).toBe(0);
  await pick(path);
  await shows(".uploads small", /quota/i);
  await eventually(openUploads, (count) => count === 0, WAIT_MS);
  expect(await keysIn("tree/sub/large")).toEqual([]);
  expect((await live.run("s3", "bucket", "quota", Bucket, "1G")).status).toBe(0);
});

browserTest("an upload goes on when its node is killed between two parts and returns", async () => {
  const first = Promise.withResolvers<unknown>();
  page.on("response", (answer) => answer.url().endsWith("partNumber=1") && first.resolve(answer));
  let killing: Promise<undefined> | undefined;
  live.onRequest = (url) => {
    if (url.searchParams.get("partNumber") !== "2") return undefined;
    killing ??= first.promise.then(() => killProcesses(live.node("b").pid)).then(() => undefined);
    return killing;
  };
  await click("Try again");
  await shows(".uploads", "Trying again");
  await killing;
  const isLeavingQuestioned = '!dispatchEvent(new Event("beforeunload", { cancelable: true }))';
  expect(await page.evaluate(isLeavingQuestioned)).toBe(true);
  await live.start("b");
  await shows(".uploads", "1 of 1 file uploaded");
  const sent = readFileSync(join(live.bench.folder, "large.bin"));
  expect(md5(await bytesAt(s3, Bucket, "tree/sub/large.bin"))).toBe(md5(sent));
  await click("Close");
  await page.getByRole("link", { name: "large.bin" }).click();
  expect(md5(readFileSync(await download("Download")))).toBe(md5(sent));
});

browserTest(
  "Refresh finds marks, objects and metadata, and a selection is downloaded",
  async () => {
    const names = Array.from({ length: 12 }, (_, at) => `file-${at}.txt`);
    await s3.createBucket({ Bucket: "marked" });
    await visit({ bucket: "marked" });
    await shows(".empty", "Drop files");
    const keys = names.map((name, at) => (at < 2 ? name : `sub/${name}`));
    for (const [at, Key] of keys.entries())
      await s3.putObject({
        Bucket: "marked",
        Key,
        Body: names[at],
        Metadata: { note: `a: ${MARKUP}` },
      });
    await s3.putBucketOwnershipControls({ Bucket: "marked", OwnershipControls: ACLS_ON });
    await s3.putBucketAcl({ Bucket: "marked", ACL: "public-read" });
    const audit = { method: "PUT", path: "marked", query: { "cairn-audit": "" } };
    const headers = signedHeaders(live.s3Key, audit, Date.now());
    await fetch(`${live.node("b").console}/${urlOf(audit)}`, { method: "PUT", headers });
    await click("Refresh");
    for (const mark of ["anyone can list", "audited"]) await shows(".badge", mark);
    const saved: string[] = [];
    const keep = async (file: Download) =>
      saved.push(`${file.suggestedFilename()} ${readFileSync(await file.path())}`);
    page.on("download", keep);
    await page.getByLabel("Select all").check();
    await click("Download 3 selected");
    await shows("dialog", "12 files");
    await confirm("Download");
    await eventually(
      async () => saved.length,
      (count) => count === names.length,
      WAIT_MS,
    );
    page.off("download", keep);
    expect(saved.sort()).toEqual(names.map((name) => `${name} ${name}`).sort());
    await visit({ bucket: "marked", key: "file-0.txt" });
    await shows(".fact", `note a: ${MARKUP}`);
    await visit({});
    await shows("tr", /marked.*anyone can list.*audited/);
    expect(await page.locator(".badge").count()).toBe(2);
  },
);

browserTest("odd names are shown, fetched and deleted as they are", async () => {
  const names = [MARKUP, "a+b c", "%2e%2e", "..", "../keep", "x//y", "😀\u202egnp.exe"];
  for (const name of ["../x/y", "x/y", ...names])
    await s3.putObject({ Bucket, Key: `odd/${name}`, Body: `is ${name}` });
  await s3.putObject({ Bucket, Key: "keep", Body: "another" });
  for (const name of names) {
    await visit({ bucket: Bucket, prefix: "odd/" });
    for (const step of name.replace("\u202e", "\\u202e").match(/[^/]*\/|.+/g)!)
      await page.locator("tbody").getByRole("link", { name: step, exact: true }).click();
    expect(readFileSync(await download("Download"), "utf8")).toBe(`is ${name}`);
    await click("Delete");
    await confirm("Delete");
  }
  const left = await s3.listObjectsV2({ Bucket, Prefix: "odd/" });
  expect(left.Contents?.map(({ Key }) => Key)).toEqual(["odd/../x/y", "odd/x/y"]);
  expect(await keysIn("keep")).toEqual(["keep"]);
});

browserTest("a folder is listed in pages, and its deletion says how much it deletes", async () => {
  const keys = Array.from({ length: 105 }, (_, at) => `many/${1_000 + at}`);
  await Promise.all(keys.map((Key) => s3.putObject({ Bucket, Key, Body: "12" })));
  await visit({ bucket: Bucket, prefix: "many/" });
  await click("Next");
  await shows("tbody", "1104");
  expect(await page.locator("tbody tr").count()).toBe(5);
  await visit({ bucket: Bucket });
  await page.getByLabel("Select many/").check();
  await click("Delete 1 selected");
  await shows("dialog", "This deletes 105 objects, 210 B. It cannot be undone.");
  const [counted] = (await s3.listObjectsV2({ Bucket, Prefix: "many/" })).Contents.map(
    ({ LastModified }) => +LastModified,
  )
    .sort()
    .reverse();
  await eventually(
    () =>
      s3
        .putObject({ Bucket, Key: "many/late", Body: "12" })
        .then(() => s3.headObject({ Bucket, Key: "many/late" })),
    ({ LastModified }) => +LastModified > counted,
  );
  await click("Delete", page.locator("dialog"));
  await shows(
    "dialog [role=alert]",
    "105 deleted, 1 refused, 0 left. many/late could not be deleted. It was stored since the count.",
  );
  expect(await keysIn("many")).toEqual(["many/late"]);
  await shows("dialog", "This deletes 1 object, 2 B.");
  await confirm("Delete");
  expect(await keysIn("many")).toEqual([]);
});

browserTest("images are previewed, and stored pages stay text, also by a shared link", async () => {
  await visit({ bucket: Bucket, key: "tree/dot.png" });
  await page.locator("img.preview").waitFor({ state: "attached" });
  const width = 'document.querySelector("img.preview").naturalWidth';
  await eventually(
    () => page.evaluate(width),
    (pixels) => pixels === 1,
    WAIT_MS,
  );
  const Body = '<svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>';
  for (const ContentType of ["text/html", "image/svg+xml"]) {
    const Key = ContentType.replace("/", ".");
    await s3.putObject({
      Bucket,
      Key,
      Body,
      ContentType,
      ContentDisposition: "inline",
      Tagging: "a=b",
    });
    await visit({ bucket: Bucket, key: Key });
    await shows(".fact", ContentType);
    await shows("pre.preview", Body);
    await shows(".fact", "a b");
  }
  await click("Share");
  await page.getByLabel("Valid for").selectOption("7 days");
  await shows("dialog pre", "X-Amz-Expires=604800");
  const link = (await page.locator("dialog pre").textContent())!;
  await page.keyboard.press("Escape");
  expect(link).toStartWith(live.url);
  const stranger = await live.browser.newPage();
  const saved = stranger.waitForEvent("download", { timeout: WAIT_MS });
  await expect(stranger.goto(link)).rejects.toThrow("Download is starting");
  expect(readFileSync(await (await saved).path(), "utf8")).toBe(Body);
  await stranger.goto(new URL("/framing", live.url.replace("console", "other")).href);
  // A frame has no address until its load has ended, one way or the other.
  const framed = await eventually(() => stranger.frames()[1]?.url(), Boolean, WAIT_MS);
  expect(framed).toStartWith("chrome-error:");
  await stranger.close();
});

browserTest("settings are told in words before they are saved, and keep other rules", async () => {
  const Filter = { Tag: { Key: "kind", Value: "temporary" } };
  const rule = { ID: "tagged", Status: "Enabled", Filter, Expiration: { Days: 3 } } as const;
  await s3.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules: [rule] } });
  await visit({ view: "settings", bucket: Bucket });
  await shows(".fact", "Quota 1 GiB");
  await click("Set quota");
  expect(await page.getByLabel("GiB").inputValue()).toBe("1");
  await page.getByLabel("GiB").fill("2");
  await confirm("Save");
  await shows(".fact", "Quota 2 GiB");
  await click("Edit", section("Lifecycle rules"));
  await page.getByLabel("Prefix").fill("logs/");
  await page.getByLabel("Days to keep objects").fill("30");
  await click("Add rule");
  await shows("dialog", /Deletes objects 30 days after they were stored, .* "logs\/"/);
  await confirm("Save");
  expect((await s3.getBucketLifecycleConfiguration({ Bucket })).Rules).toMatchObject([
    rule,
    { Filter: { Prefix: "logs/" }, Expiration: { Days: 30 } },
  ]);
  await click("Edit", section("Policy"));
  await page.getByLabel("Prefix to publish").fill("tree/");
  await click("Add public reading");
  await shows("dialog", "Anyone, without a key, will be able to read docs/tree/*");
  await confirm("Save");
  const anonymous = ["/tree/dot.png", "/keep", "?prefix=tree/"].map(
    async (path) => (await fetch(`${live.node("a").s3}/${Bucket}${path}`)).status,
  );
  expect(await Promise.all(anonymous)).toEqual([200, 403, 403]);
  await click("Edit", section("Policy"));
  await click("Remove");
  await confirm("Save");
  await click("Edit", section("CORS rules"));
  await page.getByLabel("Site", { exact: true }).fill("*");
  await click("Add site");
  const CORSRules = [{ AllowedOrigins: ["https://first.example"], AllowedMethods: ["GET"] }];
  await s3.putBucketCors({ Bucket, CORSConfiguration: { CORSRules } });
  await click("Save");
  await shows("dialog [role=alert]", "Somebody has changed this setting meanwhile.");
  await s3.deleteBucketCors({ Bucket });
  await confirm("Save");
  expect((await s3.getBucketCors({ Bucket })).CORSRules?.[0]?.AllowedOrigins).toEqual(["*"]);
  await click("Enable");
  await confirm("Enable");
  await click("Delete bucket");
  await click("Delete bucket", page.locator("dialog"));
  await shows("dialog [role=alert]", "The bucket still has objects");
});

browserTest("a deleted object is found, and one of its versions is brought back", async () => {
  await s3.putObject({ Bucket, Key: "keep", Body: "a later text" });
  await s3.deleteObject({ Bucket, Key: "keep" });
  await visit({ bucket: Bucket });
  await page.getByLabel("Show deleted").click();
  await page.getByRole("link", { name: "keep" }).click();
  await click("Restore", page.getByRole("row", { name: "7 B" }));
  await confirm("Restore");
  await shows("pre.preview", "another");
  expect(await textAt("keep")).toBe("another");
});

browserTest(
  "in a public bucket, an object that is restored or replaced is no more public than before",
  async () => {
    const site = { Bucket: "site" };
    expect((await live.run("s3", "bucket", "create", "site", "--public-read")).status).toBe(0);
    await visit({ bucket: "site" });
    await shows(".badge", "public");
    await s3.putBucketVersioning({ ...site, VersioningConfiguration: { Status: "Enabled" } });
    for (const Body of ["1", "22"]) {
      await s3.putObject({ ...site, Key: "closed", Body, ACL: "private" });
      await s3.putObject({ ...site, Key: "open", Body });
    }
    const anonymous = (): Promise<unknown[]> =>
      Promise.all(
        ["closed", "open"].map(async (key) => {
          const answer = await fetch(`${live.node("a").s3}/site/${key}`);
          return answer.ok ? answer.text() : answer.status;
        }),
      );
    for (const key of ["closed", "open"]) {
      await visit({ bucket: "site", key });
      await shows("pre.preview", "22");
      await click("Restore");
      await confirm("Restore");
      await shows("pre.preview", /^1$/);
    }
    expect(await anonymous()).toEqual([403, "1"]);
    const setVersioning = (Status) =>
      s3.putBucketVersioning({ ...site, VersioningConfiguration: { Status } });
    await page.getByRole("button", { name: "Restore" }).first().click();
    await setVersioning("Suspended");
    await click("Restore", page.locator("dialog"));
    await shows("dialog [role=alert]", "versioning has changed");
    await setVersioning("Enabled");
    await visit({ bucket: "site" });
    for (const Key of ["closed", "open"]) {
      await pick(fileWith(Key, "333"));
      await page
        .getByRole("button", { name: /^Replace/ })
        .first()
        .click();
      await eventually(
        () => s3.headObject({ ...site, Key }),
        ({ ContentLength }) => ContentLength === 3,
        WAIT_MS,
      );
    }
    expect(await anonymous()).toEqual([403, "333"]);
  },
);

browserTest("an object with an encoding is downloaded as it is stored", async () => {
  const Body = Bun.gzipSync("text ".repeat(100));
  await s3.putObject({ Bucket, Key: "packed", Body, ContentEncoding: "gzip" });
  await visit({ bucket: Bucket, key: "packed" });
  await shows(".fact", "Encoding gzip");
  expect(md5(readFileSync(await download("Download")))).toBe(md5(Body));
});

browserTest("an audited object shows its lock and history, and its proof verifies", async () => {
  await visit({});
  await click("Create bucket");
  await page.getByLabel(/^Name/).fill("ledger");
  await page.getByLabel("Audited").check();
  await page.getByLabel("Object Lock").check();
  await confirm("Create");
  const Key = "it's $(paid)/march 1.txt";
  await s3.putObject({ Bucket: "ledger", Key, Body: "100", ObjectLockLegalHoldStatus: "ON" });
  await visit({ bucket: "ledger", key: Key });
  await shows(".fact", "Legal hold on");
  await shows("tr", `Stored 3 B${live.s3Key.accessKey}`);
  await click("Delete", section("Versions"));
  await click("Delete", page.locator("dialog"));
  await shows("dialog [role=alert]", "it has a legal hold");
  await page.keyboard.press("Escape");
  const prove = ["s3", "proof", `ledger/${Key}`, "-o", join(live.bench.folder, "published")];
  expect((await live.run(...prove, "--timeout", "60s")).status).toBe(0);
  for (const name of ["Download", "Download proof"]) await download(name);
  const command = (await section("Audit history").locator("pre").textContent())!;
  const env = { PATH: dirname(live.bench.program[0]!) };
  const { stdout, stderr } = Bun.spawnSync(["/bin/sh", "-c", command], {
    cwd: live.bench.folder,
    env,
  });
  expect(`${stderr}${stdout}`).toStartWith(`march 1.txt was stored as ledger/${Key}`);
});

browserTest("an empty bucket is deleted, and a key is created and changed", async () => {
  await s3.createBucket({ Bucket: "spare" });
  await visit({ view: "settings", bucket: "spare" });
  await click("Delete bucket");
  await confirm("Delete bucket");
  expect((await s3.listBuckets()).Buckets?.map(({ Name }) => Name)).toEqual([
    Bucket,
    "ledger",
    "marked",
    "site",
  ]);
  await page.getByRole("link", { name: "Keys" }).click();
  await click("Create key");
  await page.getByLabel("Name").fill(MARKUP);
  await page.getByLabel("Bucket, or").fill(Bucket);
  await page.getByLabel("Prefix").fill("tree/sub/");
  await click("Create", page.locator("dialog"));
  const [accessKey, secretKey] = (await page.locator("dialog pre").textContent())!.match(
    /(?<==).*/g,
  )!;
  narrow = { accessKey, secretKey: secretKey! };
  await confirm("Close");
  await click("Edit", page.getByRole("row", { name: MARKUP }));
  await page.getByLabel("write").check();
  await confirm("Save");
  await shows("td", "docs/tree/sub/* read, write, list");
  expect(await page.evaluate("sessionStorage.length")).toBe(0);
});

browserTest("a key for one prefix lands there, and reaches nothing else", async () => {
  await click("Sign out");
  await page.getByLabel("Stay signed in").check();
  await signIn(narrow);
  await shows("tbody", "large.bin");
  await page.reload();
  await shows("tbody", "large.bin");
  expect(await page.locator("h1 a").allTextContents()).toEqual(["sub"]);
  await page.setViewportSize({ width: 360, height: 740 });
  expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(360);
  await visit({ bucket: Bucket });
  await shows("[role=alert]", "This key is not allowed to do that.");
  const port = live.node("c").console;
  const statusOf = async (ask: UnsignedRequest): Promise<number> => {
    const headers = { ...signedHeaders(narrow, ask, Date.now()), origin: "http://other.test" };
    const answer = await fetch(`${port}/${urlOf(ask)}`, { method: ask.method ?? "GET", headers });
    expect(answer.headers.has("access-control-allow-origin")).toBe(false);
    return answer.status;
  };
  expect(await statusOf({ method: "PUT", path: "docs/tree/sub/../../keep" })).toBe(200);
  for (const ask of [
    { path: "docs/keep" },
    { path: "docs", query: { "cairn-usage": "" } },
    { path: "ledger" },
    { method: "PUT", path: "docs/keep" },
    { method: "PUT", path: "docs/tree/sub/copy", headers: { "x-amz-copy-source": "docs/keep" } },
    { method: "DELETE", path: "docs/tree/sub/large.bin" },
  ])
    expect([ask, await statusOf(ask)]).toEqual([ask, 403]);
  for (const headers of [{}, { authorization: `Bearer ${narrow.secretKey}` }])
    expect((await fetch(`${port}/admin/s3/access`, { headers })).status).toBe(403);
  expect(await textAt("keep")).toBe("another");
});

browserTest("a key is deleted, and no secret was left anywhere", async () => {
  await click("Sign out");
  await click("Use the admin token");
  await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Keys" }).click();
  await click("Delete", page.getByRole("row", { name: MARKUP }));
  await confirm("Delete");
  await click("Sign out");
  await signIn(narrow);
  await shows("[role=alert]", "This access key does not exist, or was deleted or disabled.");
  expect(await page.evaluate("sessionStorage.length")).toBe(0);
  expect(await page.context().storageState()).toEqual({ cookies: [], origins: [] });
  for (const secret of [ADMIN_TOKEN, live.s3Key.secretKey, narrow.secretKey])
    expect([...urls, live.output("b")].filter((text) => text.includes(secret))).toEqual([]);
  expect(urls.filter((url) => !url.startsWith(live.url))).toEqual([]);
  expect(faults).toEqual([]);
});
