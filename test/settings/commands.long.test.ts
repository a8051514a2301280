/** `cairn config set`, `get` and `reset` on three real nodes. The rules have their tests in keeper.test.ts. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";
import { must } from "../cluster/members.ts";

const NAMES = ["a", "b", "c"];
const cluster = new SettingsCluster();
const posts: string[] = [];
const receiver = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  async fetch(request) {
    posts.push(`${new URL(request.url).pathname} ${await request.text()}`);
    return new Response();
  },
});

beforeAll(async () => {
  await cluster.reserve(NAMES);
  for (const name of NAMES) cluster.begin(name, NAMES, { "s3-domain": "files.test" });
  await cluster.formed(NAMES);
  await must(cluster, "s3", "bucket", "create", "docs");
  await must(cluster, "s3", "bucket", "public", "docs", "--yes");
  writeFileSync(join(cluster.bench.folder, "page"), "hello");
  await must(cluster, "s3", "cp", join(cluster.bench.folder, "page"), "s3://docs/page");
}, 120_000);
afterAll(async () => {
  await cluster[Symbol.asyncDispose]();
  await receiver.stop(true);
});

/** The status of an anonymous read by a virtual host, at each node. */
const statusesBy = (domain: string, headers = {}): Promise<number[]> =>
  Promise.all(
    NAMES.map(async (name) => {
      const url = `http://127.0.0.1:${cluster.port(name, 4)}/page`;
      return (await fetch(url, { headers: { host: `docs.${domain}`, ...headers } })).status;
    }),
  );

test("a live setting holds on every node when the command returns, and a reset gives the files' value back", async () => {
  expect(await must(cluster, "config", "set", "s3.domain=set.test")).toContain(
    'the files of a name "files.test"',
  );
  expect(await statusesBy("set.test")).toEqual([200, 200, 200]);
  expect(await statusesBy("files.test")).not.toContain(200);
  expect(await must(cluster, "config", "reset", "s3.domain")).toContain(
    "from the files of a, b, c",
  );
  expect(await statusesBy("files.test")).toEqual([200, 200, 200]);
}, 60_000);

test("proxies, the record's reads and its webhook apply without a restart, and the secret is never printed", async () => {
  const [url, file] = [`${receiver.url}hush`, join(cluster.bench.folder, "url")];
  writeFileSync(file, `\ufeff${url}\r\n`);
  const typed = await cluster.run("config", "set", `requests.webhook=${url}`);
  expect([typed.status, typed.stderr.includes("@FILE")]).toEqual([2, true]);
  const set = await must(
    cluster,
    "config",
    "set",
    `requests.webhook=@${file}`,
    "requests.reads=true",
    "listen.proxies=127.0.0.1",
  );
  await statusesBy("files.test", { "x-forwarded-for": "203.0.113.9" });
  await eventually(
    () =>
      NAMES.filter((name) =>
        posts.some(
          (post) =>
            post.startsWith("/hush ") &&
            post.includes(`"node":"${name}"`) &&
            post.includes("203.0.113.9"),
        ),
      ),
    (names) => names.length === NAMES.length,
  );
  const shown = await cluster.bench.run("config", "show", "--dir", cluster.path("b"), "--origin");
  expect(shown.stdout).toMatch(/requests\.webhook +"…" +cairn config set/);
  const printed = [
    set,
    typed.stderr,
    shown.stdout,
    await must(cluster, "config", "get"),
    await must(cluster, "requests"),
    ...NAMES.map((name) => cluster.output(name)),
  ];
  expect(printed.join()).not.toContain("hush");
}, 60_000);

test("a replaced node runs the cluster's settings from its first start, and doctor names the nodes that need a restart", async () => {
  expect(await must(cluster, "config", "set", "merge.intervalMs=70")).toContain(
    "a runs 50 until it restarts",
  );
  await cluster.loseDisk("c");
  cluster.begin("c", NAMES, { "s3-domain": "other.test" });
  await cluster.formed(NAMES);
  expect(await statusesBy("files.test")).toEqual([200, 200, 200]);
  expect(cluster.output("c")).toContain("the cluster has other values than this node's files");
  expect(readFileSync(cluster.path("c", "config.toml"), "utf8")).not.toMatch(/hush|proxies/);
  const { findings } = JSON.parse((await cluster.run("doctor", "--json")).stdout);
  expect(findings.filter(({ check }: { check: string }) => check === "settings")).toMatchObject([
    { node: "a", fix: "restart it" },
    { node: "b", fix: "restart it" },
  ]);
}, 120_000);
