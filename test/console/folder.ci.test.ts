/** A folder's rows, selection and search in Chromium: each covers the folder, and not one answer of the node. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { S3 } from "@aws-sdk/client-s3";
import type { Page } from "playwright-core";
import { sdkAt } from "../s3/cluster.ts";
import { BrowserBench, CHROMIUM } from "./browser-bench.ts";
import { loseAnswer, press, problemIn, shows } from "./steps.ts";

const TEST_MS = 240_000;
const Bucket = "docs";
const live = new BrowserBench();
let page: Page;
let s3: S3;

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const visit = (place: Record<string, string>): Promise<unknown> =>
  page.goto(`${live.url}#${new URLSearchParams({ bucket: Bucket, ...place })}`);
const rows = (): Promise<string[]> => page.locator("tbody th").allTextContents();
const keysIn = async (Prefix: string): Promise<string[]> =>
  (await s3.listObjectsV2({ Bucket, Prefix })).Contents?.map(({ Key }) => Key!) ?? [];
const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, at) => prefix + (1_000 + at));

async function putAll(keys: readonly string[]): Promise<void> {
  for (let at = 0; at < keys.length; at += 50)
    await Promise.all(
      keys.slice(at, at + 50).map((Key) => s3.putObject({ Bucket, Key, Body: "1" })),
    );
}

async function search(text: string): Promise<void> {
  const box = await page.getByLabel("Search this folder").elementHandle();
  await box!.fill(text);
  await box!.press("Enter");
  await box!.waitForElementState("hidden");
}

async function deleteSelected(count: string): Promise<void> {
  await press(page, `Delete ${count} selected`);
  await shows(page, "dialog", `This deletes ${count} objects`);
  await press(page.locator("dialog"), "Delete");
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  s3 = sdkAt(live, 0, 10);
  await s3.createBucket({ Bucket });
  await s3.putBucketVersioning({ Bucket, VersioningConfiguration: { Status: "Enabled" } });
  page = await live.browser.newPage();
  page.setDefaultTimeout(60_000);
  await page.goto(live.url);
  await page.getByLabel("Access key").fill(live.s3Key.accessKey);
  await page.getByLabel("Secret key").fill(live.s3Key.secretKey);
  await page.keyboard.press("Enter");
  await shows(page, "tbody", Bucket);
}, TEST_MS);
afterAll(() => (CHROMIUM === null ? undefined : live.end()), TEST_MS);

browserTest("old versions make no empty pages", async () => {
  await putAll([...Array(250).fill("old/a.txt"), "old/z.txt"]);
  await s3.deleteObject({ Bucket, Key: "old/z.txt" });
  await visit({ view: "deleted", prefix: "old/" });
  await shows(page, "tbody", "deleted");
  expect(await rows()).toEqual(["a.txt", "z.txt"]);
  expect(await page.getByRole("navigation", { name: "Pages" }).count()).toBe(0);
});

browserTest("ticks on all pages count, and spare an object that was replaced since", async () => {
  await putAll([...numbered("many/", 150), "many/1098x/a", "many/1098x/b"]);
  await visit({ prefix: "many/" });
  for (const name of ["1000", "1001", "1002"]) await page.getByLabel(`Select many/${name}`).check();
  const first = await rows();
  await press(page, "Next");
  await page.getByLabel("Select many/1149").check();
  expect([first[0], ...first.slice(1), ...(await rows())]).toEqual([
    "1098x/",
    ...numbered("", 150),
  ]);
  await s3.putObject({ Bucket, Key: "many/1002", Body: "newer" });
  await deleteSelected("4");
  await shows(page, "dialog [role=alert]", "many/1002 could not be deleted. It was replaced");
  await press(page.locator("dialog"), "Cancel");
  const left = await keysIn("many/");
  expect(numbered("many/", 150).filter((key) => !left.includes(key))).toEqual(
    ["1000", "1001", "1149"].map((name) => `many/${name}`),
  );
});

browserTest("a search finds any part of a name, also below the folder", async () => {
  const decomposed = "re\u0301sume\u0301.txt";
  await putAll(["Report-2026.pdf", "sub/deep.txt", decomposed].map((name) => `found/${name}`));
  await visit({ prefix: "found/" });
  await shows(page, "tbody", "sub/");
  for (const [text, ...names] of [
    ["report", "Report-2026.pdf"],
    ["2026", "Report-2026.pdf"],
    [".PDF ", "Report-2026.pdf"],
    ["deep", "sub/deep.txt"],
    ["r\u00e9sum\u00e9", decomposed],
    ["found"],
  ]) {
    await search(text!);
    await page.locator("tbody, .empty").waitFor();
    expect(await rows()).toEqual(names);
  }
});

// With keys this long, the node needs two answers for a search.
const LONG = `long/${"x".repeat(990)}/`;

browserTest("a long search shows its first hits and its progress, stops, and goes on", async () => {
  await putAll([...numbered(LONG, 1_400), `${LONG}0-needle`, `${LONG}9-needle`]);
  const released = Promise.withResolvers<undefined>();
  live.onRequest = (url) =>
    url.searchParams.has("continuation-token") ? released.promise : undefined;
  await visit({ prefix: LONG, search: "needle" });
  await shows(page, "[role=status]", /Looked at 1,\d\d\d names/);
  expect(await rows()).toEqual(["0-needle"]);
  await press(page, "Stop");
  await page.getByRole("button", { name: "Stop" }).waitFor({ state: "detached" });
  expect(await rows()).toEqual(["0-needle"]);
  released.resolve(undefined);
  await press(page, "Next");
  await shows(page, "tbody", "9-needle");
});

browserTest('"Select all" takes every page, and its deletion goes on past a refusal', async () => {
  await visit({ prefix: LONG });
  await shows(page, "tbody", "1000");
  await page.getByLabel("Select all").check();
  await shows(page, "button", "Delete 1,402 selected");
  await page.getByLabel(`Select ${LONG}1007`).uncheck();
  await s3.putObject({ Bucket, Key: `${LONG}1008`, Body: "newer" });
  await deleteSelected("1,401");
  await shows(page, "dialog [role=alert]", /^1,400 deleted, 1 refused, 0 left\. .*1008 could not/);
  expect(await keysIn("long/")).toEqual([`${LONG}1007`, `${LONG}1008`]);
  await press(page.locator("dialog"), "Cancel");
  await shows(page, "tbody", "5 B");
  await press(page, "Delete 1 selected");
  await press(page.locator("dialog"), "Delete");
  await page.locator("dialog").waitFor({ state: "detached" });
  expect(await keysIn("long/")).toEqual([`${LONG}1007`]);
  await page
    .getByRole("button", { name: /selected/ })
    .first()
    .waitFor({ state: "detached" });
});

browserTest("a deletion whose answer is lost says what is left, and can be repeated", async () => {
  await putAll([...numbered("cut/", 10), "cut/sub/a", "cut/sub/b"]);
  await visit({ prefix: "cut/" });
  await page.getByLabel("Select all").check();
  await page.route(/[?&]delete=/, loseAnswer, { times: 1 });
  await press(page, "Delete 11 selected");
  await press(page.locator("dialog"), "Delete");
  await shows(page, "dialog [role=alert]", "0 deleted, 0 refused, 12 left. The node is not");
  expect(await keysIn("cut/")).toEqual(["cut/sub/a", "cut/sub/b"]);
  await press(page.locator("dialog"), "Delete");
  await page.locator("dialog").waitFor({ state: "detached" });
  expect(await keysIn("cut/")).toEqual([]);
});

browserTest("a selection is restored past a refusal, and replaces no newer object", async () => {
  await s3.putObject({ Bucket, Key: "cut/1009", Body: "newest" });
  await s3.deleteObject({ Bucket, Key: "cut/1009" });
  await visit({ view: "deleted", prefix: "cut/" });
  await page.getByLabel("Select all").check();
  await press(page, "Restore 11 selected");
  await shows(page, "dialog", "This brings back 12 deleted objects");
  live.onRequest = (url) => {
    if (url.searchParams.get("path") === "/docs/cut/1001")
      return putAll(["cut/1001"]).then(() => undefined);
    const isDenied = url.searchParams.get("path") === "/docs/cut/1002";
    return isDenied ? Promise.resolve(new Response("", { status: 403 })) : undefined;
  };
  await press(page.locator("dialog"), "Restore");
  await shows(
    page,
    "dialog [role=alert]",
    /^10 restored, 2 refused, 0 left\. cut.1001 .* stored again meanwhile\. cut.1002 .* not allowed/,
  );
  live.onRequest = () => undefined;
  await shows(page, "dialog", "This brings back 1 deleted object,");
  await press(page.locator("dialog"), "Restore");
  await page.locator("dialog").waitFor({ state: "detached" });
  expect(await keysIn("cut/")).toEqual([...numbered("cut/", 10), "cut/sub/a", "cut/sub/b"]);
  expect((await s3.headObject({ Bucket, Key: "cut/1009" })).ContentLength).toBe(6);
  await page.getByRole("link", { name: "1009" }).click();
  await page.getByRole("region", { name: "Versions" }).getByRole("link").last().click();
  await shows(page, "tbody tr:last-child", "shown above");
});

browserTest("a new folder needs a usable and free name, and a search finds it", async () => {
  const create = async (name: string): Promise<string> => {
    await page.getByLabel("Name", { exact: true }).fill(name);
    const problem = await problemIn(page.getByLabel("Name", { exact: true }));
    await press(page.locator("dialog"), "Create");
    return problem;
  };
  await visit({ prefix: "found/" });
  await press(page, "New folder");
  for (const name of ["..", "/", " ", "a//b", "a "]) expect(await create(name)).toContain("folder");
  expect(await create("vacant")).toBe("");
  await shows(page, "h1", "vacant");
  await visit({ prefix: "found/", search: "vaca" });
  await shows(page, "tbody a.folder", "vacant/");
  await press(page, "New folder");
  await create("vacant");
  await shows(page, "dialog [role=alert]", "A folder of this name exists already.");
});

browserTest("an object with a customer's key says why it is not shown", async () => {
  const SSECustomerKey = new Uint8Array(32).toBase64();
  const SSECustomerKeyMD5 = Bun.MD5.hash(new Uint8Array(32), "base64");
  const sealed = { SSECustomerAlgorithm: "AES256", SSECustomerKey, SSECustomerKeyMD5 };
  await s3.putObject({ Bucket, Key: "sealed", Body: "1", ...sealed });
  await visit({ key: "sealed" });
  await shows(page, "[role=alert]", "encrypted with a customer key");
});

browserTest("a deletion that promised to keep versions stops once versioning is off", async () => {
  const named = { Bucket: "paused", Key: "only-copy" };
  const setVersioning = (Status: "Enabled" | "Suspended"): Promise<unknown> =>
    s3.putBucketVersioning({ Bucket: "paused", VersioningConfiguration: { Status } });
  await s3.createBucket({ Bucket: "paused" });
  await s3.putObject({ ...named, Body: "1" });
  await setVersioning("Enabled");
  await visit({ bucket: "paused" });
  await page.getByLabel("Select only-copy").check();
  await press(page, "Delete 1 selected");
  await shows(page, "dialog", "Their versions stay");
  await setVersioning("Suspended");
  await press(page.locator("dialog"), "Delete");
  await shows(page, "dialog [role=alert]", "versioning has changed");
  await shows(page, "dialog", "It cannot be undone.");
  expect((await s3.headObject(named)).ContentLength).toBe(1);
});
