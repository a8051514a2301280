/** A generated site on three nodes of the compiled binary, with TLS: deployed by commands, and browsed in Chromium. */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { join } from "node:path";
import { type Browser, chromium } from "playwright-core";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { eventually } from "../../cluster/eventually.ts";
import { CHROMIUM, FLAGS } from "../../console/browser-bench.ts";
import { press, shows } from "../../console/steps.ts";
import { TlsCluster } from "../../node/tls/cluster.ts";
import { certify, HAS_OPENSSL, type Issued, knock } from "./certificates.ts";

setDefaultTimeout(180_000);
const NAMES = ["a", "b", "c"];
const HOSTS = ["www.example.test", "s3.example.test", "console.example.test"];
const CHAPTER_COUNT = 5;
/** A body of this size is sent by a worker thread. */
const PADDING = `<!--${"x".repeat(300_000)}-->`;

const live = new TlsCluster();
let ports: number[];
let issued: Issued;
let browser: Browser;

const at = (...names: string[]): string => join(live.bench.folder, ...names);
const siteAt = (node: number): string => `https://www.example.test:${ports[node]}`;
const publicUrl = (): string => `https://s3.example.test:${live.port("a", 4)}`;
const cairn = (line: string) => live.bench.run(...line.split(" "), "--timeout", "60s");
const must = (line: string): Promise<string> => live.ok(...line.split(" "));

/** Asks the first node by a host's name, and checks its certificate. */
async function curl(url: string, ...words: string[]): Promise<string> {
  const trust = ["--cacert", at("certs/fullchain.pem"), "--noproxy", "*"];
  return Bun.$`curl -sS ${trust} --connect-to ::127.0.0.1: ${words} ${url}`.text();
}

async function generateSite(): Promise<void> {
  const page = (title: string, body = ""): string =>
    `<!doctype html><meta charset="utf-8"><title>${title}</title><link rel="stylesheet" href="/style.css"><script type="module" src="/main.js"></script><h1>${title}</h1>${body}`;
  const files = {
    "index.html": page("Home", '<a href="guide">Guide</a>'),
    "404.html": page("Not here", PADDING),
    "style.css": "h1 { color: rgb(1, 2, 3) }",
    "main.js": 'document.body.dataset.ran = "yes";',
    "guide/index.html": page("Guide", '<a href="étape 0/">Next</a>'),
    "private/index.html": page("Salaries"),
  };
  for (let number = 0; number < CHAPTER_COUNT; number++)
    files[`guide/étape ${number}/index.html`] = page(
      `Step ${number}`,
      `<a href="../étape ${number + 1}">Next</a>${number === 2 ? PADDING : ""}`,
    );
  for (const [name, text] of Object.entries(files)) await Bun.write(at("public", name), text);
}

async function browse(origin: string): Promise<void> {
  await using page = await browser.newPage();
  await page.goto(origin);
  await page.locator("body[data-ran=yes]").waitFor();
  expect(await page.locator("h1").evaluate((each) => getComputedStyle(each).color)).toBe(
    "rgb(1, 2, 3)",
  );
  await page.getByRole("link", { name: "Guide" }).click();
  await page.waitForURL(`${origin}/guide/`);
  for (let number = 0; number <= CHAPTER_COUNT; number++) {
    await page.getByRole("link", { name: "Next" }).click();
    await shows(page, "h1", number < CHAPTER_COUNT ? `Step ${number}` : "Not here");
  }
  for (const [path, status] of Object.entries({
    "/private/": 403,
    "/private/index.html": 403,
    "/none": 404,
  }))
    expect([(await page.goto(origin + path))?.status(), await page.title()]).toEqual([
      status,
      "Not here",
    ]);
}

describe.skipIf(CHROMIUM === null || !HAS_OPENSSL)("a website (chromium, openssl, curl)", () => {
  beforeAll(async () => {
    await live.reserve(NAMES);
    const taken = Array.from({ length: 6 * NAMES.length }, (_, offset) => live.port("a", offset));
    ports = await findFreePorts(NAMES.length + 1, taken);
    issued = await certify(at("certs"), ...HOSTS);
    for (const [number, name] of NAMES.entries())
      live.secure(name, {
        "website-port": String(ports[number]),
        "public-certs": at("certs"),
        "s3-public-url": publicUrl(),
        ...(name === "a" && { "console-port": String(ports.at(-1)) }),
      });
    const args = [...FLAGS, `--ignore-certificate-errors-spki-list=${issued.pin}`];
    browser = await chromium.launch({ executablePath: CHROMIUM!, args });
    await generateSite();
    await live.formed(NAMES);
    await live.logIn();
  });
  afterAll(async () => {
    await browser?.close();
    await live[Symbol.asyncDispose]();
  });

  test("turning it on says what is not public yet, and the line that publishes it", async () => {
    await must("s3 bucket create site");
    await must(`s3 sync ${at("public")} s3://site`);
    const on = await cairn("s3 bucket website site --error 404.html --host www.example.test");
    expect(on.stdout).toContain(`${siteAt(0)}/`);
    expect(on.stderr).toContain("nothing in site is public yet");
    expect(await curl(siteAt(0))).toContain("403 AccessDenied");
    const Statement = [
      {
        Effect: "Deny",
        Principal: "*",
        Action: "s3:GetObject",
        Resource: "arn:aws:s3:::site/private/*",
      },
    ];
    await Bun.write(at("policy.json"), JSON.stringify({ Statement }));
    await must(`s3 bucket policy site ${at("policy.json")}`);
    await must(/`cairn (.*?)`/.exec(on.stderr)![1]!);
    expect(await must("s3 access site")).toContain(`also a website: ${siteAt(0)}/`);
  });

  test("Chromium browses it by its own name, and its private folder is refused", () =>
    browse(siteAt(1)));

  test("the port serves nothing else", async () => {
    const statusOf = (path: string, ...words: string[]) =>
      curl(siteAt(0) + path, "-o", "/dev/null", "-w", "%{http_code}", ...words);
    for (const path of ["/about", "/minio/health/live", "/site/index.html", "/.well-known/cairn"])
      expect(await statusOf(path, "--head"), path).toBe("404");
    expect(await statusOf("/", "-H", "host: other.test")).toBe("404");
    expect(await statusOf("/404.html", "-r", "100000-299999")).toBe("206");
  });

  test("presign, env and share give the public address", async () => {
    const url = (await must("s3 presign site/main.js")).trim();
    expect(url).toStartWith(`${publicUrl()}/site/main.js?`);
    expect(await curl(url)).toContain("dataset.ran");
    expect(JSON.parse(await must("env --json")).S3_ENDPOINT).toBe(publicUrl());
    expect(JSON.parse(await must("s3 bucket share site --json")).endpoint).toBe(publicUrl());
  });

  test("the console edits the site, and shares links at the public address", async () => {
    await using page = await browser.newPage();
    const url = `https://console.example.test:${ports.at(-1)}/`;
    await page.goto(`${url}#view=settings&bucket=site`);
    await page.getByLabel("Access key").fill(live.s3Key.accessKey);
    await page.getByLabel("Secret key").fill(live.s3Key.secretKey);
    await page.keyboard.press("Enter");
    const section = page.getByRole("region", { name: "Website", exact: true });
    await shows(section, ".fact", siteAt(0));
    await press(section, "Edit website");
    await page.getByLabel("Hosts").fill("www.example.test example.test");
    await press(page.locator("dialog"), "Save");
    await shows(section, ".fact", "https://example.test:");
    await shows(section, ".fact", "404.html");
    await page.goto(`${url}#bucket=site&key=${encodeURIComponent("guide/étape 0/index.html")}`);
    await page.getByRole("button", { name: /^Share/ }).click();
    const link = await page.locator("dialog pre", { hasText: "X-Amz-Signature" }).innerText();
    expect(link).toStartWith(publicUrl());
    expect(await curl(link)).toContain("Step 0");
  });

  test("a restored bucket has its site again, and its hosts only under its own name", async () => {
    const settingOf = async (bucket: string) =>
      JSON.parse(await must(`s3 bucket website ${bucket} --json`)).website;
    const saved = await settingOf("site");
    await Bun.write(at("passphrase"), "a long passphrase");
    const repository = `${at("backups")} --passphrase-file ${at("passphrase")}`;
    await must(`backup create ${repository} --init`);
    await must(`backup restore ${repository} --only bucket:site --as drill`);
    expect(await settingOf("drill")).toEqual({ ...saved, Hosts: undefined });
    await must("s3 bucket delete site --force --yes");
    await must("s3 bucket website drill --host example.test");
    const restored = await cairn(`backup restore ${repository} --only bucket:site`);
    expect(restored).toMatchObject({
      status: 0,
      stderr: expect.stringContaining("without the host example.test"),
    });
    expect(await settingOf("site")).toEqual({ ...saved, Hosts: ["www.example.test"] });
  });

  test("it is browsed with one node down", async () => {
    await live.signal("a", "SIGKILL");
    await live.passes("/readyz", "b", "c");
    await eventually(
      () => curl(siteAt(2)),
      (text) => text.includes("Home"),
    );
    await browse(siteAt(2));
  });

  test("a renewed certificate is taken up, and doctor names one that ends soon", async () => {
    const { fingerprint } = await certify(at("certs"), ...HOSTS);
    await eventually(
      () => knock(ports[1]!, HOSTS[0]!),
      (seen) => seen.fingerprint === fingerprint,
    );
    expect((await cairn("doctor")).stdout).toContain(`its public certificate in ${at("certs")}`);
  });
});
