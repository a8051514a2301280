/**
 * Runs what the console hands out, as it is copied from the page in Chromium. The last test reads the
 * console's source, and fails if that has a command which the others have not run.
 */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { shellQuote } from "../../src/engine/base/text.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { killProcesses } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { COMPILED, healthOf, type Ready, UpBench } from "../node/up-bench.ts";
import { ADMIN_TOKEN, CHROMIUM, FLAGS } from "./browser-bench.ts";
import { CLIENT, PASSWORD, TestProvider } from "./oidc-provider.ts";
import { press, shows, signInAtProvider } from "./steps.ts";

const TEST_MS = 120_000;
const SOURCE = join(import.meta.dir, "../../src/engine/console");
/** A program with its first words, or a variable of a shell. */
const COMMAND =
  /(?<![\w-])(?:(?:cairn|aws|mc|curl|rclone|s3cmd|etcdctl|openssl|mkdir)(?: [a-z-][\w-]*){1,3}|export [A-Z]\w+=)/g;
const HAS_TOOLS = CHROMIUM !== null && Bun.which("aws") !== null && Bun.which("mc") !== null;

const provider = new TestProvider();
let bench: UpBench;
let browser: Browser;
let page: Page;
let [url, dir, home] = ["", "", ""];
let root: Ready["s3"];
/** Every text that was copied from a page and has run. */
const ran: string[] = [];

const browserTest = (name: string, work: () => Promise<void>): void =>
  test.skipIf(!HAS_TOOLS)(`chromium, aws and mc: ${name}`, work, TEST_MS);

/** A new shell in the download folder, which stops at the first failure. */
function shell(script: string): Bun.Subprocess<"ignore", "pipe", "pipe"> {
  const PATH = `${dirname(COMPILED[0]!)}:${process.env["PATH"]}`;
  const env = {
    ...bench.env,
    PATH,
    HOME: home,
    AWS_EC2_METADATA_DISABLED: "true",
    MC_UPDATE: "off",
  };
  return Bun.spawn(["sh", "-ec", script], { cwd: home, env, stderr: "pipe" });
}

async function output(script: string, status = 0): Promise<string> {
  const child = shell(script);
  const text = (await Promise.all([child.stdout.text(), child.stderr.text()])).join("");
  expect(await child.exited, `${script}\n${text}`).toBe(status);
  return text;
}

async function copy(start: string | RegExp, within: Page | Locator = page): Promise<string> {
  const text = await within.locator("code, pre").filter({ hasText: start }).first().textContent();
  ran.push(text!);
  return text!;
}

const cairn = (line: string): Promise<string> => output(`cairn ${line} --cluster '${dir}'`);
const open = (tab: string): Promise<void> =>
  page.locator("header").getByRole("link", { name: tab }).click();

async function download(link: string): Promise<string> {
  const started = page.waitForEvent("download");
  await page.getByRole("link", { name: link, exact: true }).click();
  const file = await started;
  await file.saveAs(join(home, file.suggestedFilename()));
  return file.suggestedFilename();
}

async function signIn({ accessKey, secretKey }: Ready["s3"]): Promise<void> {
  await page.getByLabel("Access key").fill(accessKey);
  await page.getByLabel("Secret key").fill(secretKey);
  await press(page, "Sign in");
  await page.locator("header").waitFor();
}

/** Collects what a process prints, and waits for a pattern in it. */
function watch(stream: ReadableStream<Uint8Array>): (pattern: RegExp) => Promise<string> {
  const pieces: Uint8Array[] = [];
  void stream.pipeTo(new WritableStream({ write: (bytes) => void pieces.push(bytes) }));
  return async (pattern) =>
    pattern.exec(
      await eventually(
        async () => Buffer.concat(pieces).toString(),
        (all) => pattern.test(all),
        60_000,
      ),
    )![1]!;
}

beforeAll(async () => {
  if (!HAS_TOOLS) return;
  bench = await UpBench.open();
  [dir, home] = [join(bench.folder, "a node"), join(bench.folder, "home")];
  mkdirSync(home);
  writeFileSync(join(home, "token"), ADMIN_TOKEN, { mode: 0o600 });
  const names = ["peer", "admin", "log", "s3", "nbd", "etcd", "console"];
  const ports = (await findFreePorts(names.length)).map(
    (port, at) => `--${names[at]}-port=${port}`,
  );
  const node = bench.spawn(
    ...["node", "run", "--dir", dir, "--single", "--tls", "auto", "--listen", "127.0.0.1"],
    ...["--admin-token-file", join(home, "token"), ...ports],
  );
  url = `${JSON.parse(await watch(node.stdout)(/(.*)\n/)).console}/`;
  browser = await chromium.launch({ executablePath: CHROMIUM!, args: FLAGS });
  page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.setDefaultTimeout(30_000);
  await provider.start(`${url}oauth_callback`);
}, TEST_MS);

afterAll(async () => {
  if (!HAS_TOOLS) return;
  provider.stop();
  await browser?.close();
  await bench[Symbol.asyncDispose]();
}, TEST_MS);

browserTest("the sign-in page's hint prints the root key of a single node", async () => {
  await page.goto(url);
  const keys = await output(
    `eval "$(${await copy("cairn env")})"; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY`,
  );
  const [accessKey = "", secretKey = ""] = keys.split(/\s/);
  root = { accessKey, secretKey, region: "" };
  await signIn(root);
});

browserTest("the downloaded authority and the script reach a node with TLS", async () => {
  await cairn("s3 bucket create docs");
  await open("Connect");
  expect(await download("Download ca-cert.pem")).toBe("ca-cert.pem");
  expect(await output(await copy("cairn tls ca"))).toContain(
    readFileSync(join(home, "ca-cert.pem"), "utf8").trim(),
  );
  const script = (await copy("aws ")).replace("YOUR-SECRET-KEY", root.secretKey);
  const another = join(home, ".mc/certs/CAs/ca-cert.pem");
  await Bun.write(another, "another cluster's");
  // The shell may still have the token of an earlier temporary key.
  expect(await output(`export AWS_SESSION_TOKEN=old\n${script}\nmc ls cairn`)).toMatch(
    / docs\n.* docs\/\n/s,
  );
  expect(readFileSync(another, "utf8")).toBe("another cluster's");
});

browserTest("the script of a provider's temporary key works until the sign-out", async () => {
  writeFileSync(join(home, "client"), CLIENT.client_secret);
  await cairn(
    `s3 issuer create corp ${provider.url} --audience ${CLIENT.client_id} --policy-claim policy --client-secret-file client`,
  );
  await press(page, "Sign out");
  await signInAtProvider(page, "corp", { username: "boss", password: PASSWORD });
  await open("Connect");
  const script = await copy("aws ");
  expect(await output(`rm -r .mc\n${script}\nmc ls cairn`)).toMatch(/ docs\n.* docs\/\n/s);
  await press(page, "Sign out");
  // The page's policy forbids the `eval` with which `waitForFunction` would poll.
  await eventually(
    () => page.evaluate("localStorage.length"),
    (count) => count === 0,
  );
  expect(await output(`sh -e <<'END' || true\n${script}\nEND`)).toContain("InvalidAccessKeyId");
});

browserTest("the lines of a new key are all that a client needs beside the address", async () => {
  await press(page, "Use the admin token");
  await page.getByLabel("Admin token").fill(ADMIN_TOKEN);
  await press(page, "Sign in");
  await open("Connect");
  const script = (await copy("aws ")).replace(/^(export AWS_\w*ACCESS_KEY|mc ).*/gm, "");
  await open("Keys");
  await press(page, "Create key");
  await page.getByLabel("Bucket, or").fill("docs");
  await press(page.locator("dialog"), "Create");
  expect(await output(`${await copy("AWS_", page.locator("dialog"))}\n${script}`)).toContain(
    "docs",
  );
  await press(page.locator("dialog"), "Close");
  await press(page, "Sign out");
});

browserTest("the commands of a bucket's settings and of an audited object", async () => {
  writeFileSync(join(home, "source"), "text");
  await cairn("s3 bucket create ledger --audit");
  await cairn("s3 cp source s3://ledger/notes.txt");
  await signIn(root);
  await page.goto(`${url}#bucket=ledger&view=settings`);
  await output(await copy("cairn s3 bucket quota"));
  const saved = await copy("AUDIT_ID");
  await press(page, "Refresh");
  await shows(page, ".fact", /Quota 10/);
  await page.goto(`${url}#bucket=ledger&key=notes.txt`);
  const verify = await copy("cairn s3 verify");
  for (const link of ["Download", "Download proof"]) await download(link);
  for (const script of [verify, `${saved}\n${verify}`]) await output(script);
  await page.goto(`${url}#bucket=ledger&view=settings`);
  await output(`${saved}\n${await copy("cairn s3 audit")}`);
});

browserTest("the command of a website publishes its pages", async () => {
  await cairn("s3 bucket website docs --index index.html");
  await page.goto(`${url}#bucket=docs&view=settings`);
  await output(await copy("cairn s3 bucket public"));
  await press(page, "Refresh");
  await page.getByText("Nothing here is public yet").waitFor({ state: "detached" });
  expect(await cairn("s3 bucket website docs")).not.toContain("cairn s3 bucket public");
});

browserTest("the command of an audited object runs for any name", async () => {
  const names = [
    ...["backup.2026-01-08.sql", "re\u0301sum\u00e9.pdf", "invoice (1).pdf", "-rf", ".env"],
    ...[`it's $(a) "b": 5%20~*?.txt. `, "a\u202eb\tc", `${"é".repeat(200)}.txt`, "photo", "a.lnk"],
  ];
  for (const name of names) {
    const type = name === "photo" ? "image/png" : "text/plain";
    await cairn(`s3 put source ${shellQuote(`ledger/${name}`)} --content-type ${type}`);
  }
  await cairn("s3 proof ledger/a.lnk -o published --timeout 60s");
  for (const name of names) {
    await page.goto(`${url}#bucket=ledger&view=settings`);
    await page.getByLabel("Path of an object").fill(name);
    await press(page, "Show history");
    const verify = await copy("cairn s3 verify");
    for (const link of ["Download", "Download proof"]) await download(link);
    await output(verify);
  }
});

browserTest(
  "without a quorum nothing is called healthy, and the advised restart brings the console back",
  async () => {
    const up = bench.spawn("up", "--data", bench.data);
    const logged = watch(up.stderr);
    const {
      nodes: [a, b, c],
      s3,
    }: Ready = JSON.parse(await watch(up.stdout)(/(.*)\n/));
    await page.goto(`${a!.console}/#view=keys`);
    await copy("cairn env");
    expect(await page.getByRole("button", { name: "Use the admin token" }).count()).toBe(0);
    await signIn(s3);
    expect(await output(await copy("cairn s3 key"))).not.toContain("error");
    await open("Health");
    await shows(page, "#services", "healthy");
    await killProcesses(b!.pid, c!.pid);
    await shows(page, "[role=alert]", /cannot report the cluster's health.*quorum/);
    expect(await page.locator("#services, #nodes, main > .row .badge").count()).toBe(0);
    expect(await page.locator("main").textContent()).not.toMatch(
      /not answering|SyntaxError|admin token/,
    );
    expect(await output(await copy("cairn status"), 6)).toContain("no quorum");

    const advice = await logged(/node b ended.*start it again with: (.*)\n/);
    await using restarted = shell(`exec env ${advice}`);
    await eventually(
      () => healthOf(b!),
      (status) => status === 200,
      60_000,
    );
    await shows(page, "#services", "degraded");
    await page.goto(b!.console);
    await signIn(s3);
    expect(restarted.exitCode).toBeNull();
  },
);

browserTest("the console's source has no other command", async () => {
  const transpiler = new Bun.Transpiler({ loader: "tsx" });
  const files = readdirSync(SOURCE, { recursive: true, encoding: "utf8" }).filter((name) =>
    /\.tsx?$/.test(name),
  );
  const texts = files.map((name) => [name, readFileSync(join(SOURCE, name), "utf8")] as const);
  const printed = texts.flatMap(
    ([, text]) => transpiler.transformSync(text).replaceAll("\\n", "\n").match(COMMAND) ?? [],
  );
  expect(printed).toContain("cairn env");
  expect(printed.filter((command) => !ran.some((text) => text.includes(command)))).toEqual([]);
  // A command of another program would be in one of these. Run a new one above, and then count it here.
  const places = texts.flatMap(([name, text]) => {
    const count = text.match(/<(Copyable|Command|code)\b/g)?.length;
    return count === undefined ? [] : [[name, count]];
  });
  expect(Object.fromEntries(places)).toEqual({
    "parts/elements.tsx": 1,
    "views/connect.tsx": 2,
    "views/health.tsx": 1,
    "views/history.tsx": 1,
    "views/keys.tsx": 2,
    // These two are addresses.
    "views/object.tsx": 2,
    "views/settings.tsx": 3,
    "views/sign-in.tsx": 1,
    // One of these is an option.
    "views/website.tsx": 2,
  });
});
