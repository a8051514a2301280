/** What the console of a `cairn server` says about access in Chromium is what requests then get. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import type { S3 } from "@aws-sdk/client-s3";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { type Keys, sdkAt, sendRaw, signRaw } from "../s3/cluster.ts";
import { keysOf, policy, statement } from "../s3/identity/bench.ts";
import { ADMIN_TOKEN, CHROMIUM, FLAGS } from "./browser-bench.ts";
import { press, shows } from "./steps.ts";

const TEST_MS = 240_000;
const ROOT = keysOf("tester");
const live = new SettingsCluster();
const url = (): string => `http://127.0.0.1:${live.port("a", 4)}`;
const consoleUrl = (): string => `http://127.0.0.1:${live.port("b", 0)}/`;
let browser: Browser;
let page: Page;
let dialog: Locator;
let s3: S3;

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const section = (name: string): Locator => page.getByRole("region", { name, exact: true });
const row = (name: string): Locator => page.locator("tbody tr").filter({ hasText: name }).first();
const confirm = (verb: string): Promise<void> =>
  press(dialog, verb).then(() => dialog.waitFor({ state: "detached" }));
const statusOf = async (keys: Keys | null, path: string): Promise<number> =>
  (await (keys ? sendRaw(signRaw(url(), keys, { method: "GET", path })) : fetch(url() + path)))
    .status;

async function cairn(...words: string[]): Promise<void> {
  const { status, stderr } = await live.bench.run(...words, "--cluster", live.path("a"));
  expect(status === 0 ? "" : stderr).toBe("");
}

async function addPolicy(name: string, ...statements: object[]): Promise<void> {
  await Bun.write(live.path(name), JSON.stringify(policy(...statements)));
  await cairn("s3", "policy", "create", name, live.path(name));
}

const addUser = (name: string, ...words: string[]): Promise<void> =>
  cairn("s3", "user", "create", name, "--secret-key", keysOf(name).secretKey, ...words);

async function signIn({ accessKey, secretKey }: Keys): Promise<void> {
  await page?.context().close();
  page = await (await browser.newContext()).newPage();
  page.setDefaultTimeout(60_000);
  dialog = page.locator("dialog");
  await page.goto(consoleUrl());
  await page.getByLabel("Access key").fill(accessKey);
  await page.getByLabel("Secret key").fill(secretKey);
  await page.keyboard.press("Enter");
  await page.locator("header nav").waitFor();
}

async function visit(place: Record<string, string>): Promise<void> {
  await page.goto(`${consoleUrl()}#view=connect`);
  await section("Connect a client").waitFor();
  await page.goto(`${consoleUrl()}#${new URLSearchParams(place)}`);
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.reserve(["a", "b"]);
  const variables = ["PEER", "ADMIN", "LOG", "NBD", "S3", "ETCD"].map(
    (name, at) => `CAIRN_${name}_PORT=${live.port("a", at)}`,
  );
  variables.push(`MINIO_ROOT_USER=${ROOT.accessKey}`, `MINIO_ROOT_PASSWORD=${ROOT.secretKey}`);
  variables.push(`CAIRN_ADMIN_TOKEN=${ADMIN_TOKEN}`);
  variables.push("CAIRN_LISTEN=127.0.0.1", `CAIRN_CONSOLE_PORT=${live.port("b", 0)}`);
  live.spawn("a", [
    "env",
    ...variables,
    ...live.bench.program,
    "--quiet",
    "server",
    live.path("a"),
  ]);
  await eventually(
    () => fetch(`${url()}/minio/health/ready`).catch(() => null),
    (answer) => answer?.status === 200,
    60_000,
  );
  s3 = sdkAt({ ready: { s3: { ...ROOT, region: "us-east-1" }, nodes: [{ s3: url() }] } }, 0);
  await s3.createBucket({ Bucket: "docs" });
  for (const Key of ["site/a.txt", "secret/b.txt", "readme"])
    await s3.putObject({ Bucket: "docs", Key, Body: Key });
  browser = await chromium.launch({ executablePath: CHROMIUM, args: FLAGS });
  await signIn(ROOT);
}, TEST_MS);

afterAll(async () => {
  await browser?.close();
  if (CHROMIUM !== null) await live.signal("a", "SIGTERM");
  await live[Symbol.asyncDispose]();
}, TEST_MS);

browserTest(
  "a dialog says whom a change lets read what, and a group's Deny outlasts Delete",
  async () => {
    await addPolicy("reads", statement("Allow", "s3:GetObject", "docs/*"));
    await addPolicy("closed", statement("Deny", "s3:GetObject", "docs/secret/*"));
    await cairn("s3", "group", "create", "staff", "--policy", "closed");
    await addUser("ann", "--policy", "reads", "--group", "staff");
    await visit({ view: "groups" });
    await press(row("staff"), "Delete");
    await shows(section("Effect on access"), ".note", /Deny|will be able to read docs\/secret/);
    await press(dialog, "Delete");
    await shows(dialog, "[role=alert]", "Deny");
    await confirm("Cancel");
    expect(await statusOf(keysOf("ann"), "/docs/secret/b.txt")).toBe(403);
    await press(row("staff"), "Edit");
    await dialog.getByLabel("ann", { exact: true }).uncheck();
    await shows(dialog, ".note.warn", "The user ann will be able to read docs/secret/*");
    await confirm("Save");
    expect(await statusOf(keysOf("ann"), "/docs/secret/b.txt")).toBe(200);
  },
);

browserTest("a user's row shows its grants, and what it can do", async () => {
  await addUser("temp");
  await cairn("s3", "key", "update", "temp", "--grant", "docs/site/*:rw");
  await visit({ view: "users" });
  await shows(row("temp"), "td", "Grants: docs/site/*:rw");
  await press(row("temp"), "Access");
  await shows(dialog, "p", /read and write: some.*docs\/site\/\* is allowed by its grant/);
  await confirm("Close");
});

browserTest("only what is published is marked public", async () => {
  await cairn("s3", "bucket", "public", "docs/site");
  await visit({ bucket: "docs" });
  await shows(row("site/"), ".badge", /^public$/);
  await shows(page, "h1 ~ .badge", "partly public");
  expect(await page.locator("tbody .badge").count()).toBe(1);
  const answered = page.waitForResponse((each) => each.request().postData()?.includes("secret/*"));
  await page.getByRole("link", { name: "secret/" }).click();
  expect((await (await answered).json()).places[0].holders[0].may.read.extent).toBe("none");
  await row("b.txt").waitFor();
  expect(await page.locator("main .badge").count()).toBe(0);
});

browserTest(
  "a place that covers nothing is refused, and the CORS panel has the server's sites",
  async () => {
    await visit({ view: "settings", bucket: "docs" });
    await shows(section("CORS rules"), "p", "this node lets pages of any site");
    await press(section("Policy"), "Edit");
    for (const [place, reason] of [
      ["/site", "begins with a slash"],
      ["site/*.txt", "the * at its end"],
      ["readme", "it is a file"],
    ]) {
      await dialog.getByLabel("Prefix to publish").fill(place);
      await shows(dialog, "[role=status]", reason);
    }
    await press(dialog, "Save");
    await confirm("Cancel");
    expect((await s3.getBucketPolicy({ Bucket: "docs" })).Policy).not.toContain("readme");
  },
);

browserTest("each public ACL is told apart, and Make private says what goes offline", async () => {
  await cairn("s3", "bucket", "create", "site", "--public-read");
  await s3.putObject({ Bucket: "site", Key: "page.txt", Body: "first" });
  await s3.createBucket({
    Bucket: "drop",
    ACL: "public-read-write",
    ObjectOwnership: "ObjectWriter",
  });
  await visit({ view: "settings", bucket: "drop" });
  await shows(section("Access"), ".note.warn", /read: none.*list, write, and delete: all/);
  await visit({ view: "settings", bucket: "site" });
  await shows(section("Access"), ".note.warn", /read: all.*list: all.*write and delete: none/);
  await press(page, "Make private");
  await shows(
    dialog,
    ".note",
    /Anyone, without a key, will no longer be able to read and list site\/\*/,
  );
  await confirm("Cancel");
});

browserTest("the settings show a default retention, and an old version its expiry", async () => {
  const Bucket = "kept";
  await s3.createBucket({ Bucket, ObjectLockEnabledForBucket: true });
  const Rules = [
    { Status: "Enabled", Filter: {}, NoncurrentVersionExpiration: { NoncurrentDays: 30 } } as const,
  ];
  await s3.putBucketLifecycleConfiguration({ Bucket, LifecycleConfiguration: { Rules } });
  const { VersionId } = await s3.putObject({ Bucket, Key: "k", Body: "old" });
  await s3.putObject({ Bucket, Key: "k", Body: "new" });
  const Rule = { DefaultRetention: { Mode: "GOVERNANCE", Years: 1 } } as const;
  await s3.putObjectLockConfiguration({
    Bucket,
    ObjectLockConfiguration: { ObjectLockEnabled: "Enabled", Rule },
  });
  await visit({ view: "settings", bucket: Bucket });
  await shows(
    section("Versioning"),
    "p",
    "Each new version is locked for 1 year, in governance mode.",
  );
  await visit({ bucket: Bucket, key: "k", version: VersionId });
  await shows(page, ".fact", /^Expires /);
});

browserTest(
  "a user with few rights keeps a replaced file public, and sees its versions",
  async () => {
    await s3.putBucketVersioning({
      Bucket: "site",
      VersioningConfiguration: { Status: "Enabled" },
    });
    const actions = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"];
    await addPolicy(
      "edits",
      statement("Allow", actions, "site/*"),
      statement("Deny", "s3:GetBucketVersioning", "site"),
    );
    await addUser("eve", "--policy", "edits");
    await signIn(keysOf("eve"));
    await visit({ bucket: "site" });
    await row("page.txt").waitFor();
    const file = { name: "page.txt", mimeType: "text/plain", buffer: Buffer.from("second") };
    await page.locator("input[type=file]").last().setInputFiles(file);
    await page
      .getByRole("button", { name: /^Replace/ })
      .first()
      .click();
    await shows(page, "tbody", "6 B");
    expect(await (await fetch(`${url()}/site/page.txt`)).text()).toBe("second");
    await visit({ bucket: "site", key: "page.txt" });
    await shows(section("Versions"), "td", "5 B");
    await page.locator("h1 ~ button", { hasText: "Delete" }).click();
    await shows(dialog, ".note", "Your key may not read whether this bucket keeps versions.");
    expect(await dialog.textContent()).not.toContain("cannot be undone");
  },
);

browserTest("Keys does not delete MINIO_ROOT_USER", async () => {
  await confirm("Cancel");
  await press(page, "Sign out");
  await press(page, "Use the admin token");
  await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "Keys" }).click();
  await press(row(ROOT.accessKey), "Delete");
  await press(dialog, "Delete");
  await shows(dialog, "[role=alert]", "change MINIO_ROOT_USER");
  expect(await statusOf(ROOT, "/docs/readme")).toBe(200);
});
