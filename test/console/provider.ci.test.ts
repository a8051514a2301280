/** Signing in at `oidc-provider` in Chromium. The tests run in order, and each continues where the last one ended. */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { S3 } from "@aws-sdk/client-s3";
import type { Page } from "playwright-core";
import { eventually } from "../cluster/eventually.ts";
import { BrowserBench, CHROMIUM } from "./browser-bench.ts";
import { CLIENT, PASSWORD, REFUSAL, TestProvider } from "./oidc-provider.ts";
import { homePolicy, press, shows, signInAcrossRotation, signInAtProvider } from "./steps.ts";

const TEST_MS = 240_000;
const MARKUP = "<img src=x onerror=alert(1)>";
const LABEL = "<i>Corp";
const ENDED = "Your session has expired or was revoked.";

const live = new BrowserBench();
const provider = new TestProvider();
let page: Page;
const faults: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const signIn = (username: string): Promise<void> =>
  signInAtProvider(page, LABEL, { username, password: PASSWORD });

async function run(...words: string[]): Promise<void> {
  const { status, stderr } = await live.run(...words);
  expect(status, stderr).toBe(0);
}

function fileWith(name: string, content: string): string {
  writeFileSync(join(live.bench.folder, name), content);
  return join(live.bench.folder, name);
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  await provider.start(`${live.url}oauth_callback`);
  for (const bucket of ["home", "other"]) await run("s3", "bucket", "create", bucket);
  await run(
    "s3",
    "policy",
    "create",
    "own-folder",
    fileWith("policy", homePolicy("jwt:preferred_username")),
  );
  await run(
    ...["s3", "issuer", "create", "corp", provider.url, "--audience", CLIENT.client_id],
    ...["--policy-claim", "policy", "--label", LABEL],
    ...["--client-secret-file", fileWith("secret", CLIENT.client_secret)],
  );
  page = await live.browser.newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(String(error)));
  page.on("dialog", (dialog) => faults.push(`dialog: ${dialog.message()}`));
}, TEST_MS);

afterAll(async () => {
  if (CHROMIUM === null) return;
  provider.stop();
  await live.end();
}, TEST_MS);

browserTest(
  "a provider's refusal is shown as text, and a foreign callback is not followed",
  async () => {
    await page.goto(live.url);
    await press(page, `Continue with ${LABEL}`);
    await page.getByRole("button", { name: "Go" }).click();
    await shows(page, "[role=alert]", REFUSAL);
    expect(page.url()).toBe(live.url);
    await page.goto(`${live.url}oauth_callback?error=access_denied&error_description=Call+us`);
    await shows(page, "[role=alert]", "This tab did not begin that sign-in.");
  },
);

browserTest(
  "a person works in their own folder, before and after the provider's new key",
  async () => {
    const person = { username: "ada", password: PASSWORD };
    await signInAcrossRotation(page, {
      label: LABEL,
      person,
      rotateKey: async () => provider.rotateKey(),
    });
    expect(await page.locator("header nav a").allTextContents()).toEqual([
      "Buckets",
      "Keys",
      "Connect",
    ]);
    await page.goto(`${live.url}#bucket=home&prefix=bob/`);
    await shows(page, "[role=alert]", "not allowed");
  },
);

browserTest("the Connect page's temporary key works on the S3 port", async () => {
  await page.getByRole("link", { name: "Connect" }).click();
  const script = `${await page.locator("pre").textContent()}`.replace(/^aws .*/m, "");
  const echo =
    "echo $S3_ENDPOINT $AWS_REGION $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY $AWS_SESSION_TOKEN";
  const { stdout } = Bun.spawnSync(["/bin/sh", "-c", `${script}\n${echo}`], { env: {} });
  const [endpoint, region, accessKeyId, secretAccessKey, sessionToken] = `${stdout}`
    .trim()
    .split(" ");
  const credentials = { accessKeyId, secretAccessKey, sessionToken };
  const s3 = new S3({ endpoint, region, credentials, forcePathStyle: true });
  await s3.putObject({ Bucket: "home", Key: "ada/from-a-client", Body: "text" });
  await expect(s3.putObject({ Bucket: "home", Key: "bob/x", Body: "" })).rejects.toThrow("Denied");
});

browserTest("a revoked session leads to the sign-in, which returns to the same page", async () => {
  await page.goto(`${live.url}#bucket=home&key=ada/from-a-client`);
  await shows(page, "pre.preview", "text");
  await run("s3", "issuer", "revoke", "corp", "ada");
  const revokedMs = Date.now();
  await press(page, "Refresh");
  await shows(page, ".sign-in [role=alert]", ENDED);
  expect(await page.evaluate("sessionStorage.length")).toBe(0);
  // A token's time has whole seconds, and must lie over 30 s after the revocation.
  await eventually(
    async () => Date.now(),
    (nowMs) => nowMs > revokedMs + 32_000,
    TEST_MS,
  );
  await signIn("ada");
  await shows(page, "pre.preview", "text");
});

browserTest("a name stays text, and a provider's administrator has every page", async () => {
  await press(page, "Sign out");
  await signIn(MARKUP);
  await shows(page, "header", MARKUP);
  await press(page, "Sign out");
  await signIn("boss");
  await page.getByRole("link", { name: "Policies" }).click();
  await shows(page, "tbody", "own-folder");
  await page.getByRole("link", { name: "Health" }).click();
  await shows(page, "#nodes", "leader");
});

browserTest("the page ends a session at its expiry, without a request", async () => {
  await page.clock.install();
  await page.goto(`${live.url}#view=connect`);
  await page.reload();
  await shows(page, ".note", "This is your temporary key.");
  await page.clock.fastForward("13:00:00");
  await shows(page, ".sign-in [role=alert]", ENDED);
  expect(faults).toEqual([]);
});
