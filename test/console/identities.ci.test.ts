/** Users, groups, policies and health in Chromium. The tests run in order, and each continues where the last one ended. */

import { afterAll, beforeAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page, Route } from "playwright-core";
import { signedHeaders, urlOf } from "../../src/engine/console/api/sign.ts";
import { killProcesses } from "../cluster/cluster.ts";
import type { Keys } from "../s3/cluster.ts";
import { ADMIN_TOKEN, BrowserBench, CHROMIUM } from "./browser-bench.ts";
import { homePolicy, loseAnswer, press, problemIn, shows, workInOwnFolder } from "./steps.ts";

const TEST_MS = 240_000;
const ADA = { accessKey: "ada", secretKey: "the secret of ada" };
const BOSS = { accessKey: "boss", secretKey: "the secret of boss" };
const REPORTS = ["overview", "overview/findings", "status", "s3/status"];

const live = new BrowserBench();
let page: Page;
const faults: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(CHROMIUM === null)(`chromium: ${name}`, work, TEST_MS);
const tabs = (): Promise<string[]> => page.locator("header nav a").allTextContents();
const row = (name: string) =>
  page.locator("tbody tr", { has: page.locator(`th bdi:text-is("${name}")`) });
const keyRow = (id: string) =>
  page.locator("tbody tr", { has: page.locator(`th :text-is("${id}")`) });
const box = (name: string) => page.getByLabel(name, { exact: true });

async function open(tab: string): Promise<void> {
  await page.locator("header").getByRole("link", { name: tab }).click();
  await shows(page, "header [aria-current=true]", tab);
}

async function confirm(verb: string): Promise<void> {
  await press(page.locator("dialog"), verb);
  await page.locator("dialog").waitFor({ state: "detached" });
}

/** Presses the dialog's button, reads the refusal, and closes the dialog. */
async function refused(verb: string, words: string): Promise<void> {
  await press(page.locator("dialog"), verb);
  await shows(page, "dialog [role=alert]", words);
  await confirm("Cancel");
}

async function signIn(login: Keys | "admin token", isKept = false): Promise<void> {
  if (page.url().startsWith(live.url)) await page.evaluate("sessionStorage.clear()");
  await page.goto("about:blank");
  await page.goto(live.url);
  if (login === "admin token") {
    await press(page, "Use the admin token");
    await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  } else {
    await page.getByLabel("Access key").fill(login.accessKey);
    await page.getByLabel("Secret key").fill(login.secretKey);
    await page.getByLabel("Stay signed in").setChecked(isKept);
  }
  await page.keyboard.press("Enter");
  await page.locator("header").waitFor();
}

async function createUser({ accessKey, secretKey }: Keys, ...ticked: string[]): Promise<void> {
  await press(page, "Create user");
  await box("Name").fill(accessKey);
  await page.getByLabel("Secret key").fill(secretKey);
  for (const name of ticked) await box(name).check();
}

/** The statuses of admin routes on the console's port, for the request that the health page signs. */
function statusesOf(keys: Keys, routes: readonly string[]): Promise<number[]> {
  const headers = signedHeaders(keys, { path: "minio/admin/v3/cairn-health" }, Date.now());
  const url = `${live.node("b").console}/admin`;
  return Promise.all(
    routes.map(async (each) => (await fetch(`${url}/${each}`, { headers })).status),
  );
}

async function run(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await live.run(...words);
  expect(status, stderr).toBe(0);
  return stdout;
}

beforeAll(async () => {
  if (CHROMIUM === null) return;
  await live.begin();
  // A bucket of this name must not swallow the console's calls.
  for (const bucket of ["home", "minio"]) await run("s3", "bucket", "create", bucket);
  page = await live.browser.newPage();
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(String(error)));
}, TEST_MS);

afterAll(() => (CHROMIUM === null ? undefined : live.end()), TEST_MS);

browserTest(
  "the admin token makes an administrator, and replaces no user by accident",
  async () => {
    await signIn("admin token");
    await open("Users");
    await createUser(BOSS, "consoleAdmin");
    await confirm("Create");
    await shows(row("boss"), "td", "consoleAdmin");
    await createUser({ ...BOSS, secretKey: "another secret" });
    await press(page.locator("dialog"), "Create");
    await shows(page, "dialog [role=alert]", "The user boss exists already.");
  },
);

browserTest("that user's key makes a policy, a group and a user", async () => {
  await signIn(BOSS);
  expect(await tabs()).toEqual(
    "Buckets Keys Users Groups Policies Requests Health Connect".split(" "),
  );
  await open("Policies");
  await press(page, "Create policy");
  await box("Name").fill("own-folder");
  await page.getByLabel("Document").fill('{"Statement": [{"Effect": "Perhaps"}]}');
  await press(page.locator("dialog"), "Create");
  expect(await problemIn(page.getByLabel("Document"))).toBe("Effect must be Allow or Deny.");
  await page.getByLabel("Document").fill('{\n"Statement": [\n{"Effect" "Allow"}\n]\n}');
  expect(await problemIn(page.getByLabel("Document"))).toContain("not valid JSON in line 3");
  await page.getByLabel("Document").fill(homePolicy("aws:username"));
  await confirm("Create");
  await press(row("readonly"), "Edit");
  await shows(page, "dialog .note", "readonly is a built-in policy");
  await confirm("Cancel");
  await open("Groups");
  await press(page, "Create group");
  await box("Name").fill("staff");
  await box("own-folder").check();
  await confirm("Create");
  await open("Users");
  await createUser(ADA, "staff");
  await confirm("Create");
  await open("Groups");
  await shows(row("staff"), "td", /^ada$/);
  await shows(row("staff"), "td", "own-folder");
});

browserTest(
  "a user with one folder lands there, and meets no refusal and no other tab",
  async () => {
    await signIn(ADA);
    await workInOwnFolder(page, "ada");
    expect(await tabs()).toEqual(["Buckets", "Keys", "Connect"]);
    await page.goto(`${live.url}#view=users`);
    await shows(page, "h1", "Buckets");
    expect(await page.getByRole("alert").count()).toBe(0);
  },
);

browserTest("a policy for all buckets opens the whole bucket beside that folder", async () => {
  await run("s3", "policy", "attach", "readwrite", "--user", "ada");
  await signIn(ADA);
  await shows(page, "tbody", "minio");
  expect((await page.locator("tbody a").allTextContents()).sort()).toEqual([
    "home",
    "home/ada/",
    "minio",
  ]);
  await run("s3", "policy", "detach", "readwrite", "--user", "ada");
});

browserTest("health is for admin:ServerInfo, and a key reaches no other admin route", async () => {
  const plain = JSON.parse(await run("s3", "key", "create", "--grant", "*:rwlda", "--json"));
  for (const keys of [plain, ADA, { ...BOSS, secretKey: "wrong" }])
    expect(await statusesOf(keys, REPORTS)).toEqual([403, 403, 403, 403]);
  expect(await statusesOf(BOSS, REPORTS)).toEqual([200, 200, 200, 200]);
  expect(await statusesOf(BOSS, ["s3/access", "s3/keys", "s3/usage"])).toEqual([403, 403, 403]);
  await signIn(BOSS);
  await open("Health");
  await shows(page, "#nodes", "leader");
  await shows(page, "#addresses", live.ready.log.vkey);
});

browserTest("an edit is refused if somebody else has attached a policy meanwhile", async () => {
  await open("Users");
  await press(row("ada"), "Edit");
  await run("s3", "policy", "attach", "writeonly", "--user", "ada");
  await box("diagnostics").check();
  await refused("Save", "The user ada was changed meanwhile.");
  await shows(row("ada"), "td", /^writeonly$/);
  await press(row("ada"), "Edit");
  await box("diagnostics").check();
  await box("staff").uncheck();
  await confirm("Save");
  await shows(row("ada"), "td", "diagnostics, writeonly");
  expect(await row("ada").textContent()).not.toContain("staff");
  expect(await statusesOf(ADA, ["overview"])).toEqual([200]);
  await press(row("ada"), "Disable");
  await confirm("Disable");
  await shows(row("ada"), ".badge", "disabled");
  expect(await statusesOf(ADA, ["overview"])).toEqual([403]);
  await run("s3", "policy", "detach", "writeonly", "--user", "ada");
  await press(row("ada"), "Enable");
  await refused("Enable", "The user ada was changed meanwhile.");
  await shows(row("ada"), "td", /^diagnostics$/);
  await press(row("ada"), "Enable");
  await confirm("Enable");
});

browserTest("a stale page replaces no policy that somebody else has changed", async () => {
  const [wide, narrow] = ["*", "docs/*"].map((path) => {
    const file = join(live.bench.folder, `stale-${path.length}.json`);
    const Resource = `arn:aws:s3:::${path}`;
    const Statement = [{ Effect: "Allow", Action: "s3:GetObject", Resource }];
    writeFileSync(file, JSON.stringify({ Version: "2012-10-17", Statement }, null, 1));
    return file;
  });
  await run("s3", "policy", "create", "stale", wide);
  await open("Policies");
  await row("stale").waitFor();
  await run("s3", "policy", "update", "stale", narrow);
  await press(row("stale"), "Edit");
  await refused("Save", "The policy stale was changed meanwhile.");
  await row("stale").getByText("docs/*").waitFor({ state: "attached" });
  await press(row("stale"), "Edit");
  await confirm("Save");
  expect(await run("s3", "policy", "show", "stale")).toContain("docs/*");
  await press(row("stale"), "Delete");
  await run("s3", "policy", "update", "stale", wide);
  await refused("Delete", "The policy stale was changed meanwhile.");
  await press(row("stale"), "Edit");
  await run("s3", "policy", "delete", "stale", "--yes");
  await refused("Save", "The policy stale was deleted meanwhile.");
  await row("stale").waitFor({ state: "detached" });
});

browserTest("a stale page revives no user and no group", async () => {
  await run("s3", "user", "create", "gone");
  await run("s3", "group", "create", "gone", "--policy", "readonly");
  for (const [tab, kind, ticked] of [
    ["Users", "user", "readwrite"],
    ["Groups", "group", "ada"],
  ]) {
    await open(tab);
    await press(row("gone"), "Edit");
    await run("s3", kind, "delete", "gone", "--yes");
    if (kind === "user") await page.getByLabel("Secret key").fill("a secret of nobody");
    await box(ticked).check();
    await refused("Save", `The ${kind} gone was deleted meanwhile.`);
    expect(await run("s3", kind, "list")).not.toContain("gone");
  }
});

browserTest(
  "an interrupted create leaves no user or a whole one, and can be repeated",
  async () => {
    await open("Users");
    await createUser({ accessKey: "eve/1", secretKey: "short" }, "readwrite", "staff");
    expect(await problemIn(box("Name"))).toContain("invalid access key");
    expect(await problemIn(page.getByLabel("Secret key"))).toContain("8 to 128 bytes");
    await box("Name").fill("eve");
    await page.getByLabel("Secret key").fill("the secret of eve");
    for (const arrives of [false, true]) {
      const lost = Promise.withResolvers<void>();
      const lose = async (route: Route): Promise<void> => {
        const url = route.request().url().replace("console.test", "127.0.0.1");
        if (arrives) await route.fetch({ url });
        lost.resolve(await route.abort());
      };
      await page.route(/cairn-user/, lose, { times: 1 });
      await press(page.locator("dialog"), "Create");
      await lost.promise;
      await page.locator("dialog [role=alert]").waitFor();
      const line = (await run("s3", "user", "list")).match(/^eve .*/m)?.[0].split(/ +/);
      expect(line).toEqual(arrives ? ["eve", "active", "readwrite", "staff"] : undefined);
    }
    await confirm("Create");
  },
);

browserTest("the tab goes on after its user has changed its own secret", async () => {
  await signIn(BOSS, true);
  await open("Users");
  await press(row("boss"), "Edit");
  BOSS.secretKey = "the next secret of boss";
  await page.getByLabel("Secret key").fill(BOSS.secretKey);
  await box("diagnostics").check();
  await confirm("Save");
  await shows(row("boss"), "td", "consoleAdmin, diagnostics");
  await page.reload();
  await shows(row("boss"), "td", "consoleAdmin, diagnostics");
  expect(await statusesOf(BOSS, ["overview"])).toEqual([200]);
});

browserTest("the policy template lets a user browse and read a bucket", async () => {
  const file = join(live.bench.folder, "hello.txt");
  writeFileSync(file, "hello there");
  await run("s3", "put", file, "home/hello.txt");
  await open("Policies");
  await press(page, "Create policy");
  await box("Name").fill("reader");
  const field = page.getByLabel("Document");
  expect(await problemIn(field)).toContain("No bucket can be named BUCKET.");
  await field.fill((await field.inputValue()).replaceAll("BUCKET", "home"));
  await confirm("Create");
  await signIn(
    JSON.parse(await run("s3", "user", "create", "reader", "--policy", "reader", "--json")),
  );
  await page.getByRole("link", { name: "hello.txt" }).click();
  await shows(page, "pre.preview", "hello there");
  await page.getByRole("link", { name: "Buckets" }).click();
  await shows(page, "tbody", "home");
  expect(await page.getByRole("alert").allTextContents()).toEqual([]);
});

browserTest(
  "a key's prefix is a folder unless it ends in a star, and an edit keeps it",
  async () => {
    const grants = async () =>
      (await run("s3", "key", "list", "--json"))
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line))
        .find(({ name }) => name === "places").grants;
    await signIn("admin token");
    await open("Keys");
    await press(page, "Create key");
    await box("Name").fill("places");
    await page.getByLabel("Bucket, or").fill("Home");
    expect(await problemIn(page.getByLabel("Bucket, or"))).toBe("No bucket can be named Home.");
    await page.getByLabel("Bucket, or").fill("home");
    await page.getByLabel("Prefix").fill("photos");
    await box("configure").check();
    expect(await problemIn(box("configure"))).toContain("only for a whole bucket");
    await box("configure").uncheck();
    await press(page, "Add grant");
    await page.getByLabel("Bucket, or").last().fill("home");
    await page.getByLabel("Prefix").last().fill("log*");
    await press(page.locator("dialog"), "Create");
    await confirm("Close");
    expect(await grants()).toEqual(["home/photos/*:rl", "home/log*:rl"]);
    await press(row("places"), "Edit");
    await box("write").last().check();
    await confirm("Save");
    expect(await grants()).toEqual(["home/photos/*:rl", "home/log*:rlw"]);
  },
);

browserTest("a lost answer to Create key leaves no stray key and no second one", async () => {
  const working = async (name: string): Promise<Keys[]> =>
    (await run("s3", "key", "list", "--json"))
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line))
      .filter((key) => key.name === name && !key.isRevoked);
  const begin = async (name: string): Promise<void> => {
    await press(page, "Create key");
    await box("Name").fill(name);
    await page.getByLabel("Bucket, or").fill("home");
  };
  const createInVain = async (name: string): Promise<void> => {
    await begin(name);
    await page.route(/add-key$/, loseAnswer, { times: 1 });
    await page.route(/update-key$/, (route) => route.abort(), { times: 1 });
    await press(page.locator("dialog"), "Create");
    await shows(page, "dialog [role=alert]", "not answering");
  };
  await createInVain("twice");
  await press(page.locator("dialog"), "Create");
  const lines = await page.locator("dialog pre").textContent();
  const [accessKey, secretKey] = lines.match(/(?<==).*/g);
  await confirm("Close");
  expect(await working("twice")).toMatchObject([{ accessKey }]);
  const ask = { path: "home", query: { "list-type": "2" } };
  const headers = signedHeaders({ accessKey, secretKey }, ask, Date.now());
  expect((await fetch(`${live.node("b").console}/${urlOf(ask)}`, { headers })).status).toBe(200);
  await begin("twice");
  await refused("Create", "A key named twice exists already.");
  await createInVain("stray");
  expect(await working("stray")).toHaveLength(1);
  const revoked = page.waitForResponse(/revoke$/);
  await confirm("Cancel");
  await revoked;
  expect(await working("stray")).toEqual([]);
});

browserTest("a key that would open nothing is not saved", async () => {
  await press(row("twice"), "Edit");
  for (const prefix of ["/pub/", "pub/ "]) {
    await page.getByLabel("Prefix").fill(prefix);
    await press(page.locator("dialog"), "Save");
    await shows(page, "dialog [role=alert]", prefix === "/pub/" ? "a slash" : "white space");
  }
  await press(page, "Remove grant");
  await refused("Save", "A key needs a grant.");
});

browserTest(
  "a disabled user is not created again, and Keys names it and its accounts",
  async () => {
    const idle = { accessKey: "idle", secretKey: "the secret of idle" };
    await run("s3", "user", "create", "idle", "--secret-key", idle.secretKey);
    await run("s3", "key", "create", "--parent", "idle");
    await run("s3", "user", "disable", "idle");
    await open("Users");
    await createUser(idle);
    await refused("Create", "The user idle exists already.");
    await open("Keys");
    await shows(page, "tbody .badge", "its parent is disabled");
    await shows(row("idle"), ".badge", "disabled");
  },
);

browserTest("a list is searched, and leaves a page whose last row is deleted", async () => {
  const others = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`u${at}`, {}]));
  await page.route(/list-users/, async (route) => {
    const url = route.request().url().replace("console.test", "127.0.0.1");
    const { idle } = await (await route.fetch({ url })).json();
    await route.fulfill({ json: { ...others, idle } });
  });
  await open("Users");
  await page.getByLabel("Search this list").fill("IDL");
  await row("idle").waitFor();
  expect(await page.locator("tbody tr").count()).toBe(1);
  await page.getByLabel("Search this list").fill("");
  await press(page, "Next");
  await press(row("idle"), "Delete");
  await confirm("Delete");
  await row("u0").waitFor();
  await page.unroute(/list-users/);
  await open("Keys");
});

browserTest("a stale page gives a key no right back, and does not delete it", async () => {
  await shows(row("places"), "td", "read, write, list");
  const id = await row("places").locator("th p").textContent();
  await run("s3", "key", "update", id, "--grant", "home:r");
  await press(row("places"), "Edit");
  await box("Name").fill("renamed");
  await refused("Save", "somebody else has changed");
  await press(row("places"), "Delete");
  await run("s3", "key", "update", id, "--name", "needed");
  await refused("Delete", "somebody else has changed");
  await shows(row("needed"), "td", /^home read$/);
  await press(row("needed"), "Delete");
  await confirm("Delete");
  await row("needed").waitFor({ state: "detached" });
});

browserTest(
  "the list of keys shows each end, and a user that it deletes frees its name",
  async () => {
    const account = async (life: string): Promise<string> =>
      JSON.parse(await run("s3", "key", "create", "--parent", "eve", "--expires", life, "--json"))
        .accessKey;
    const [ended, lasting] = [await account("1ms"), await account("30d")];
    await signIn("admin token");
    await open("Keys");
    await shows(keyRow(ended), ".badge", "expired");
    await shows(keyRow(lasting), "td", /Valid until \d{4}-/);
    expect(await keyRow(lasting).locator(".badge").count()).toBe(0);
    await press(keyRow("eve"), "Delete");
    await shows(page, "dialog h2", "Delete this user");
    await confirm("Delete");
    await open("Users");
    await createUser({ accessKey: "eve", secretKey: "the secret of eve" });
    await confirm("Create");
    await row("eve").waitFor();
  },
);

browserTest("a deletion names the service accounts that end with it", async () => {
  const { accessKey } = JSON.parse(await run("s3", "key", "create", "--parent", "ada", "--json"));
  await signIn("admin token");
  for (const tab of ["Keys", "Users"]) {
    await open(tab);
    await press(keyRow("ada"), "Delete");
    await shows(page, "dialog", `These service accounts end with it: ${accessKey}.`);
    await confirm(tab === "Keys" ? "Cancel" : "Delete");
  }
  await row("ada").waitFor({ state: "detached" });
  await open("Groups");
  await press(row("staff"), "Edit");
  await box("boss").check();
  await confirm("Save");
  await shows(row("staff"), "td", "boss");
  await press(row("staff"), "Delete");
  await confirm("Delete");
  await shows(page, ".empty", "none");
  await open("Policies");
  await press(row("own-folder"), "Delete");
  await confirm("Delete");
  await row("own-folder").waitFor({ state: "detached" });
});

browserTest("the record shows who deleted an object, and a key sees only S3 in it", async () => {
  const name = "<img src=x onerror=alert(1)>";
  const client = new Bun.S3Client({
    ...{ endpoint: live.node("b").s3, bucket: "home" },
    ...{ accessKeyId: BOSS.accessKey, secretAccessKey: BOSS.secretKey },
  });
  await client.write(name, "text");
  await client.delete(name);
  await run("kv", "put", "of-the-store", "value");
  const search = async (object: string): Promise<void> => {
    await open("Requests");
    await box("Object or folder/").fill(object);
    await press(page, "Search");
  };
  await signIn("admin token");
  await search("of-the-store");
  await shows(page, "tbody tr:only-child", /of-the-store.*admin/);
  await signIn(BOSS);
  await search("of-the-store");
  await shows(page, ".empty", "No line of the record matches.");
  await search(name);

  await page
    .getByRole("link", { name: `home/${name}` })
    .first()
    .click();
  await shows(page, ".note", "does not exist");
  await shows(page, "[aria-label=Requests] tbody tr", /DeleteObject.*boss.*127\.0\.0\.1.*204/);
  await shows(page, "[aria-label=Requests] > small", "The record of a, b, c has");
});

browserTest("status names the console", async () => {
  const { console } = live.node("a");
  expect(await run("status")).toContain(`\nconsole: ${console}/\n`);
});

browserTest("the admin token signs in and sees the health without a quorum", async () => {
  await signIn(BOSS, true);
  await killProcesses(...["a", "c"].map((id) => live.node(id).pid));
  const released = Promise.withResolvers<undefined>();
  live.onRequest = ({ pathname }) => (pathname.endsWith("/about") ? released.promise : undefined);
  await page.reload({ waitUntil: "commit" });
  await shows(page, "body", "Waiting for the node");
  released.resolve(undefined);
  await signIn("admin token");
  await open("Health");
  await shows(page, "main > .row .badge", "unavailable");
  expect(faults).toEqual([]);
});
