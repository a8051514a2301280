/**
 * How a session in the console changes and ends, in Chromium. The tests run in order. Each continues where
 * the last one ended, with the same cookies and storage.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { BrowserContext, Page } from "playwright-core";
import {
  type SigningKeys,
  signedHeaders,
  signedUrl,
  urlOf,
} from "../../src/engine/console/api/sign.ts";
import { eventually } from "../cluster/eventually.ts";
import { sdkAt } from "../s3/cluster.ts";
import { ADMIN_TOKEN, BrowserBench, CHROMIUM } from "./browser-bench.ts";
import { CLIENT, PASSWORD, TestProvider } from "./oidc-provider.ts";
import { press, shows, signInAtProvider } from "./steps.ts";

const TEST_MS = 120_000;
const SECRET = "the-secret-of-a-user";

const live = new BrowserBench();
const provider = new TestProvider();
let context: BrowserContext;
let page: Page;
const faults: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);

async function run(line: string): Promise<void> {
  const { status, stderr } = await live.run("s3", ...line.split(" "));
  expect(status, stderr).toBe(0);
}

function fileWith(name: string, content: string): string {
  writeFileSync(join(live.bench.folder, name), content);
  return join(live.bench.folder, name);
}

async function openTab(): Promise<Page> {
  const tab = await context.newPage();
  tab.on("pageerror", (error) => faults.push(String(error)));
  await tab.goto(live.url);
  return tab;
}

/** Signs in at the provider, which must show its form. Returns the temporary key. */
async function signInAs(username: string, tab = page): Promise<SigningKeys> {
  await signInAtProvider(tab, "corp", { username, password: PASSWORD });
  await shows(tab, "header", username);
  return JSON.parse(await tab.evaluate('sessionStorage.getItem("cairn-console")'));
}

async function signInWithKey(user: string, isKept: boolean): Promise<void> {
  await page.getByLabel("Access key").fill(user);
  await page.getByLabel("Secret key").fill(SECRET);
  await page.getByLabel("Stay signed in").setChecked(isKept);
  await press(page, "Sign in");
  await shows(page, "header", user);
}

/** Whether another node than the browser's takes the key. */
async function works(keys: SigningKeys): Promise<boolean> {
  const ask = { path: "", query: { "cairn-grants": "" } };
  const headers = signedHeaders(keys, ask, Date.now());
  const { status } = await fetch(`${live.node("c").console}/${urlOf(ask)}`, { headers });
  expect([200, 400, 403]).toContain(status);
  return status === 200;
}

const ends = (keys: SigningKeys): Promise<unknown> =>
  eventually(
    () => works(keys),
    (isWorking) => !isWorking,
    30_000,
  );

const hasNoNotes = (): Promise<unknown> =>
  eventually(
    () => page.evaluate("localStorage.length"),
    (count) => count === 0,
    30_000,
  );

/** Lets the proxy answer the node's routes with an error, while the page's files still load. */
function failRequests(status: number | null): void {
  live.onRequest = ({ pathname }) =>
    status !== null && /\/(s3|sign-in|about)$/.test(pathname)
      ? Promise.resolve(new Response("<html>", { status }))
      : undefined;
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  await provider.start(`${live.url}oauth_callback`);
  await run("bucket create docs");
  await run(`user create first ${SECRET} --policy consoleAdmin`);
  await run(`user create second ${SECRET} --policy readonly`);
  const statement = { Effect: "Allow", Action: "s3:ListAllMyBuckets", Resource: "arn:aws:s3:::*" };
  const policy = JSON.stringify({ Version: "2012-10-17", Statement: [statement] });
  await run(`policy create own-folder ${fileWith("policy", policy)}`);
  await run(
    `issuer create corp ${provider.url} --audience ${CLIENT.client_id} --policy-claim policy --client-secret-file ${fileWith("client", CLIENT.client_secret)}`,
  );
  context = await live.browser.newContext();
  context.setDefaultTimeout(30_000);
  page = await openTab();
}, TEST_MS);

afterAll(async () => {
  if (CHROMIUM === null) return;
  provider.stop();
  await live.end();
}, TEST_MS);

browserTest("Sign out ends that key alone, and the provider asks the next person", async () => {
  const own = await signInAs("boss");
  const otherTab = await openTab();
  const other = await signInAs("boss", otherTab);
  await page.reload();
  await shows(page, "header", "boss");
  await press(page, "Sign out");
  await ends(own);
  expect(await works(other)).toBe(true);
  expect(await context.cookies(provider.url)).not.toEqual([]);
  const next = await signInAs("ada");
  expect(await page.locator("header nav a").allTextContents()).not.toContain("Users");
  await otherTab.close();
  expect(await works(next)).toBe(true);
});

browserTest(
  "a closed tab's key ends by itself, but not at a reload or with a copy of the tab",
  async () => {
    const own = JSON.parse(await page.evaluate('sessionStorage.getItem("cairn-console")'));
    // Another browser has no tab that could show the form.
    await using browser = await live.browser.newContext();
    const last = await browser.newPage();
    await last.goto(live.url);
    const closed = await signInAs("boss", last);
    await using reloaded = await openTab();
    const kept = await signInAs("bob", reloaded);
    await hasNoNotes();
    await reloaded.reload();
    await shows(reloaded, "header", "bob");
    // A window that a page opens gets a copy of its session storage, as a duplicated tab does.
    const [copy] = await Promise.all([
      context.waitForEvent("page"),
      page.evaluate("void open(location.href)"),
    ]);
    await shows(copy, "header", "ada");
    const reclaiming = page.waitForRequest((request) =>
      String(request.postData()).includes("ReclaimTab"),
    );
    await copy.close();
    await reclaiming;
    await hasNoNotes();
    await using form = await openTab();
    await form.locator(".sign-in").waitFor();
    // This key's grace begins last, so it also ends last.
    await last.close();
    await ends(closed);
    expect([await works(own), await works(kept)]).toEqual([true, true]);
  },
);

browserTest("a key ends once the node is back, if it was down at the sign-out", async () => {
  await press(page, "Sign out");
  const keys = await signInAs("boss");
  failRequests(502);
  await press(page, "Sign out");
  await shows(page, ".note", "has not yet revoked");
  expect(await page.evaluate("JSON.stringify([sessionStorage, localStorage])")).not.toContain(
    keys.secretKey,
  );
  await page.close();
  expect(await works(keys)).toBe(true);
  failRequests(null);
  page = await openTab();
  await ends(keys);
  await hasNoNotes();
});

browserTest("a reload that fails ends the stored login and its key", async () => {
  const keys = await signInAs("boss");
  failRequests(503);
  const listing = page.waitForResponse((answer) =>
    String(answer.request().postData()).includes("ListIssuers"),
  );
  await page.reload();
  await shows(page, ".sign-in [role=alert]", "The node is not ready.");
  expect((await listing).status()).toBe(503);
  failRequests(null);
  await shows(page, "button", "Continue with corp");
  await ends(keys);
  await page.reload();
  await signInWithKey("first", true);
  await run("user disable first");
  await page.reload();
  await shows(page, ".sign-in [role=alert]", "disabled");
  await signInWithKey("second", false);
  await run("user enable first");
  await page.reload();
  await page.locator(".sign-in").waitFor();
});

browserTest("Refresh shows new rights, and any refusal notices a disabled user", async () => {
  await signInWithKey("second", true);
  await run("policy attach consoleAdmin --user second");
  await press(page, "Refresh");
  await page.getByRole("link", { name: "Keys" }).click();
  await shows(page, "main", "consoleAdmin");
  await shows(page, "header nav", "Users");
  await run("user disable second");
  await page.getByRole("link", { name: "Users" }).click();
  await shows(page, ".sign-in [role=alert]", /You were signed out.*disabled/);
  expect(await page.evaluate("sessionStorage.length")).toBe(0);
});

browserTest("an open dialog of an ended session is not shown to the next person", async () => {
  await signInWithKey("first", false);
  await page.getByRole("link", { name: "Buckets" }).click();
  await shows(page, "tbody", "0 objects");
  await press(page, "Create bucket");
  await page.getByLabel("Name").fill("private-plans");
  await run("user disable first");
  await page.keyboard.press("Enter");
  await shows(page, ".sign-in [role=alert]", "You were signed out.");
  await run("user enable second");
  await signInWithKey("second", false);
  expect(await page.locator("dialog").count()).toBe(0);
});

browserTest("an upload ends with its session, and never uses the next person's key", async () => {
  const s3 = sdkAt(live, 0, 10);
  await run(`user create third ${SECRET} --policy readwrite`);
  const held = Promise.withResolvers<undefined>();
  const answer = Promise.withResolvers<Response>();
  // Only the first attempt to complete the upload fails.
  live.onRequest = ({ searchParams }) => {
    if (!searchParams.has("uploadId") || searchParams.has("partNumber")) return undefined;
    failRequests(null);
    held.resolve(undefined);
    return answer.promise;
  };
  await page.goto(`${live.url}#bucket=docs`);
  await shows(page, ".empty", "Drop files");
  const path = fileWith("large", "x".repeat(17 * 1_024 * 1_024));
  await page.locator("input[type=file]").last().setInputFiles(path);
  await held.promise;
  await press(page, "Sign out");
  await press(page.locator("dialog"), "Sign out");
  await signInWithKey("third", false);
  const next = page.waitForRequest(/uploadId/);
  answer.resolve(new Response("", { status: 503 }));
  expect((await next).method()).toBe("DELETE");
  expect((await next).headers().authorization).toContain("Credential=second/");
  await eventually(
    () => s3.listMultipartUploads({ Bucket: "docs" }),
    ({ Uploads }) => Uploads === undefined,
    30_000,
  );
  expect((await s3.listObjectsV2({ Bucket: "docs" })).KeyCount).toBe(0);
});

browserTest(
  "a page that the browser kept for its Back button does not keep its session",
  async () => {
    // Playwright turns that cache off, so the test sends its event.
    await page.evaluate('dispatchEvent(new PageTransitionEvent("pageshow", { persisted: true }))');
    await page.locator(".sign-in").waitFor();
  },
);

browserTest("a provider's refusal leaves no stored login behind the form", async () => {
  await run("user enable first");
  await press(page, "Continue with corp");
  await page.locator("input[name=username]").waitFor();
  await page.goBack();
  await signInWithKey("first", true);
  await page.goForward();
  await page.getByRole("button", { name: "Go" }).click();
  await shows(page, ".sign-in [role=alert]", "The provider refused");
  await page.reload();
  await page.locator(".sign-in").waitFor();
  expect(await page.evaluate("sessionStorage.length")).toBe(0);
});

browserTest("a provider that does not ask again signs nobody in as the last person", async () => {
  await signInAs("boss");
  await press(page, "Sign out");
  provider.ignoresPrompt = true;
  await press(page, "Continue with corp");
  await shows(page, ".sign-in [role=alert]", "has no auth_time");
  provider.isBroken = true;
  await press(page, "Continue with corp");
  await shows(page, ".sign-in [role=alert]", "The provider has failed with HTTP status 500.");
  provider.isBroken = false;
  provider.ignoresPrompt = false;
});

browserTest(
  "a key whose creation is cancelled is revoked, and its secret is shown to nobody",
  async () => {
    await press(page, "Use the admin token");
    await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
    await press(page, "Sign in");
    await page.getByRole("link", { name: "Keys" }).click();
    await press(page, "Create key");
    await page.getByLabel("Name").fill("cancelled");
    await page.getByLabel("Bucket, or * for all").fill("docs");
    const [held, passed] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
    live.onRequest = ({ pathname }) => {
      if (!pathname.endsWith("/add-key")) return undefined;
      held.resolve(undefined);
      return passed.promise;
    };
    await press(page.locator("dialog"), "Create");
    await held.promise;
    await press(page, "Cancel");
    await press(page, "Sign out");
    await signInWithKey("second", false);
    const revoking = page.waitForResponse(/admin\/s3\/revoke/);
    passed.resolve(undefined);
    await revoking;
    expect(await page.locator("dialog").count()).toBe(0);
    const { stdout } = await live.run("s3", "key", "list");
    expect(stdout).toMatch(/revoked .*cancelled/);
  },
);

browserTest("the next person does not start in the folder of an ended session", async () => {
  await page.goto(`${live.url}#bucket=docs&prefix=private-plans/`);
  await shows(page, "main", "private-plans");
  await run("user disable second");
  await press(page, "Refresh");
  await shows(page, ".sign-in [role=alert]", "You were signed out.");
  expect(page.url()).toBe(live.url);
  await signInWithKey("third", false);
  await shows(page, "tbody", "docs");
  expect(page.url()).toBe(live.url);
});

browserTest("an expired link says so in words", async () => {
  await page.goto(live.url + signedUrl(live.s3Key, { path: "docs/a" }, Date.now() - 660_000, 600));
  expect(await page.locator("body").textContent()).toBe(
    "This link has expired, or no longer works. Ask whoever sent it for a new one.\n\nThe reason: Request has expired\n",
  );
  expect(faults).toEqual([]);
});
