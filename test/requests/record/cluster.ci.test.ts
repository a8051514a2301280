/** The record of requests on three real nodes, with nginx, mc, etcdctl, webhooks and Prometheus. */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findFreePorts } from "../../../src/engine/node/directory/cluster-folder.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { eventually } from "../../cluster/eventually.ts";
import { startNginx } from "../../docs/nginx.ts";
import { signRaw } from "../../s3/cluster.ts";

const TOOLS = ["nginx", "curl", "mc", "etcdctl", "prometheus"];
const DASHBOARD = join(import.meta.dir, "../../../scripts/chart/files/dashboard.json");
const [CLIENT, OTHER_CLIENT] = ["127.0.0.9", "127.0.0.8"];

const cluster = new Cluster();
const posts: { path: string; authorization: string; text: string }[] = [];
let receiver: Bun.Server<undefined>;
let nginx: Awaited<ReturnType<typeof startNginx>>;
let app: { accessKey: string; secretKey: string };

async function must(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.run(...words);
  expect([status, stderr], words.join(" ")).toEqual([0, expect.any(String)]);
  return stdout;
}

const jsonLines = (text: string) =>
  text.split("\n").flatMap((line) => (line ? JSON.parse(line) : []));
const linesOf = async (...words: string[]) => jsonLines(await must("requests", ...words, "--json"));

/** Sends a signed request from an address of this machine. */
async function sendFrom(from: string, url: string, keys, line: string, body = "", more = {}) {
  const [method, path] = line.split(" ");
  const md5 = { "content-md5": Bun.MD5.hash(body, "base64"), "content-type": "text/plain" };
  const signed = signRaw(url, keys, { method, path, body, headers: md5 });
  const headers = Object.entries({ ...signed.headers, ...more }).flatMap((pair) => [
    "-H",
    pair.join(": "),
  ]);
  const data = body === "" ? [] : ["--data-binary", body];
  const words = ["--noproxy", "*", "--interface", from, "-X", method, ...headers, ...data];
  const text = await Bun.$`curl -isS ${words} ${url + path}`.text();
  return { status: Number(text.split(" ")[1]), id: /x-amz-request-id: (\S+)/.exec(text)[1] };
}

/** Collects what a child prints on one stream. */
function collected(stream: ReadableStream<Uint8Array>): () => string {
  let text = "";
  void (async () => {
    for await (const bytes of stream) text += Buffer.from(bytes).toString();
  })();
  return () => text;
}

describe.skipIf(!TOOLS.every((name) => Bun.which(name)))(`(needs ${TOOLS.join(", ")})`, () => {
  beforeAll(async () => {
    receiver = Bun.serve({
      hostname: "127.0.0.1",
      port: 0,
      async fetch(request) {
        const [path, authorization] = [
          new URL(request.url).pathname,
          request.headers.get("authorization"),
        ];
        posts.push({ path, authorization, text: await request.text() });
        return new Response();
      },
    });
    await cluster.open();
    await must("s3", "bucket", "create", "docs");
    app = JSON.parse(
      await must("s3", "key", "create", "--grant", "docs:rwld", "--name", "cleaner", "--json"),
    );
    await cluster.stopUp();
    for (const id of cluster.ids) {
      const path = cluster.path(id, "config.toml");
      writeFileSync(
        path,
        readFileSync(path, "utf8").replace("[listen]\n", '$&proxies = ["127.0.0.1"]\n'),
      );
      appendFileSync(
        path,
        `\n[requests]\nwebhook = "${receiver.url}own"\nwebhookToken = "hook-token"\n`,
      );
    }
    const variables = ["ENABLE_x=on", `ENDPOINT_x=${receiver.url}minio`];
    const withAudit = ["env", ...variables.map((each) => `MINIO_AUDIT_WEBHOOK_${each}`)];
    for (const id of cluster.ids) cluster.launch(id, [...withAudit, ...cluster.bench.program]);
    await cluster.serves(...cluster.ids);
    nginx = await startNginx(cluster.bench.folder, cluster.node("b"));
  }, 120_000);

  afterAll(async () => {
    await nginx?.[Symbol.asyncDispose]();
    await cluster[Symbol.asyncDispose]();
    await receiver.stop(true);
  });

  test("mc admin trace and s3 trace show the requests of all three nodes, and so do both webhooks", async () => {
    const { accessKey, secretKey } = cluster.s3Key;
    const host = cluster.node("a").s3.replace("://", `://${accessKey}:${secretKey}@`);
    await using mc = Bun.spawn(["mc", "--no-color", "admin", "trace", "cairn"], {
      env: {
        PATH: process.env["PATH"],
        HOME: cluster.bench.folder,
        MC_HOST_cairn: host,
        MC_UPDATE: "off",
      },
    });
    const ofMc = collected(mc.stdout);
    const own = cluster.bench.spawn(
      "s3",
      "trace",
      "docs/traced/",
      "-n",
      "6",
      "--cluster",
      cluster.bench.data,
    );
    await eventually(collected(own.stderr), (text) => text === "tracing a, b, c\n");
    // mc does not say when its trace has begun.
    for (const id of cluster.ids)
      await eventually(
        () => sendFrom(CLIENT, cluster.node(id).s3, app, `GET /docs/${id}`).then(ofMc),
        (text) => text.includes(`[404 Not Found] s3.GetObject ${id}/docs/${id} `),
      );
    for (const id of cluster.ids)
      for (const [method, body] of [
        ["PUT", "hello"],
        ["GET", ""],
      ])
        await sendFrom(
          CLIENT,
          cluster.node(id).s3,
          app,
          `${method} /docs/traced/${id}%1B%5B2J`,
          body,
        );
    const rows = (await new Response(own.stdout).text()).trimEnd().split("\n");
    const caller = `${CLIENT}  ${app.accessKey} (cleaner)`;
    expect(rows.map((row) => row.split("  ").slice(2, 8).join("  ")).sort()).toEqual(
      ["GetObject", "PutObject"].flatMap((operation) =>
        cluster.ids.map((id) => `${caller}  ${operation}  docs/traced/${id}\\u001b[2J  200  5 B`),
      ),
    );
    await eventually(ofMc, (text) => text.includes("c/docs/traced/c\\u001b[2J"));
    const entriesAt = (path: string) =>
      posts
        .filter((post) => post.path === path && post.text.includes("traced/"))
        .flatMap(({ text }) => jsonLines(text));
    await eventually(
      () => entriesAt("/minio").length + entriesAt("/own").length,
      (count) => count >= 9,
    );
    expect(
      entriesAt("/minio")
        .map(({ api }) => api.name)
        .sort()
        .join(),
    ).toMatch(/^(GetObject,){3}(PutObject,?){3}$/);
    expect(
      entriesAt("/own")
        .map(({ node, kind }) => `${node} ${kind}`)
        .sort(),
    ).toEqual(["a write", "b write", "c write"]);
    expect(posts.find(({ path }) => path === "/own").authorization).toBe("Bearer hook-token");
  }, 60_000);

  test("after a restart of every node, the record says who deleted an object and why a request was refused", async () => {
    const [proxy, direct] = [`http://${nginx.s3}`, cluster.node("b").s3];
    const Condition = { NotIpAddress: { "aws:SourceIp": CLIENT } };
    const deny = {
      Sid: "OfficeOnly",
      Effect: "Deny",
      Principal: "*",
      Action: "s3:DeleteObject",
      Condition,
    };
    const policy = JSON.stringify({
      Statement: [{ ...deny, Resource: "arn:aws:s3:::docs/office/*" }],
    });
    expect((await sendFrom(CLIENT, proxy, cluster.s3Key, "PUT /docs?policy", policy)).status).toBe(
      204,
    );
    for (const key of ["office/one", "office/two", "old/log"])
      await sendFrom(CLIENT, proxy, app, `PUT /docs/${key}`, "x");
    const forged = { "x-forwarded-for": CLIENT };
    const refused = await sendFrom(OTHER_CLIENT, proxy, app, "DELETE /docs/office/one", "", forged);
    const unproxied = await sendFrom(
      OTHER_CLIENT,
      direct,
      app,
      "DELETE /docs/office/one",
      "",
      forged,
    );
    expect([refused.status, unproxied.status]).toEqual([403, 403]);
    const bulk =
      "<Delete><Object><Key>office/one</Key></Object><Object><Key>office/two</Key></Object></Delete>";
    const deleted = await sendFrom(CLIENT, proxy, app, "POST /docs?delete", bulk);
    const expiration = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";
    const rule = `<Rule><ID>old logs</ID><Status>Enabled</Status><Filter><Prefix>old/</Prefix></Filter>${expiration}</Rule>`;
    await sendFrom(
      CLIENT,
      proxy,
      cluster.s3Key,
      "PUT /docs?lifecycle",
      `<LifecycleConfiguration>${rule}</LifecycleConfiguration>`,
    );
    await must("s3", "gc", "--yes");
    await must("volume", "create", "db", "--size", "16M");
    await must("kv", "put", "app/1", "one");
    await Bun.$`etcdctl --endpoints ${cluster.node("c").etcd} del --prefix app/`.quiet();

    await cluster.stop(...cluster.ids);
    await cluster.startAll();

    const { stdout, stderr } = await cluster.run("requests", "docs/office/two", "--kind", "delete");
    expect(stdout.trimEnd().split("\n").slice(1)).toEqual([
      expect.stringContaining(
        `${deleted.id}  ${CLIENT}  ${app.accessKey} (cleaner)  DeleteObjects  docs/office/two  200`,
      ),
    ]);
    expect(stderr).toMatch(
      /^The record of a, b, c has administrators' changes, .* since .* It has no reads\.\n$/,
    );
    for (const { id } of [refused, unproxied])
      expect(await linesOf("--id", id)).toMatchObject([
        {
          client: OTHER_CLIENT,
          status: 403,
          rule: expect.stringMatching(/^the bucket's policy .*OfficeOnly.* denies/),
        },
      ]);
    expect(await linesOf("docs/old/", "--kind", "delete")).toMatchObject([
      { object: "old/log", owner: "lifecycle", rule: 'the lifecycle rule "old logs"' },
    ]);
    expect(await linesOf("--service", "volume", "--object", "db")).toMatchObject([
      { operation: "POST /volumes", object: "db" },
    ]);
    expect(await linesOf("--service", "kv")).toMatchObject([
      {
        node: "c",
        port: "etcd",
        operation: "DeleteRange",
        object: "app/",
        detail: "upTo=app0",
        client: "127.0.0.1",
      },
      { port: "admin", object: "app/1", credential: "admin" },
    ]);
  }, 120_000);

  test("Prometheus answers every query of the dashboard, with the figures of each bucket", async () => {
    const { folder } = cluster.bench;
    await must("s3", "bucket", "create", "limited");
    await must("s3", "bucket", "quota", "limited", "10");
    for (const [key, body] of [
      ["a", "12345"],
      ["b", "too much for it"],
    ])
      await sendFrom(CLIENT, cluster.node("a").s3, cluster.s3Key, `PUT /limited/${key}`, body);
    await fetch(`${cluster.node("a").s3}/absent/key`);
    await fetch(`${cluster.admin("a")}/backup/done`, { method: "POST", body: '{"ageMs":0}' });
    const static_configs = [{ targets: cluster.ids.map((id) => new URL(cluster.admin(id)).host) }];
    const scrape_configs = [
      { job_name: "cairn", static_configs },
      { job_name: "cairn-cluster", metrics_path: "/overview/metrics", static_configs },
    ];
    writeFileSync(
      join(folder, "prometheus.yml"),
      JSON.stringify({ global: { scrape_interval: "2s" }, scrape_configs }),
    );
    const address = `127.0.0.1:${await findFreePorts(1)}`;
    await using _prometheus = Bun.spawn(
      [
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=series",
        `--web.listen-address=${address}`,
      ],
      { cwd: folder, stderr: "ignore" },
    );
    const ask = async (expr: string) => {
      const query = expr.replaceAll("$job", "cairn").replace("$__rate_interval", "1m");
      const answer = await fetch(
        `http://${address}/api/v1/query?${new URLSearchParams({ query })}`,
      ).catch(() => null);
      return answer?.ok ? (await answer.json()).data.result : [];
    };
    const { panels } = await Bun.file(DASHBOARD).json();
    for (const { expr } of panels.flatMap(({ targets }) => targets))
      await eventually(
        () => ask(expr),
        ({ length }) => length > 0,
        60_000,
        () => `no series for ${expr}`,
      );
    const expectFigures = (expr: string, figures: object) =>
      eventually(
        async () =>
          Object.fromEntries(
            (await ask(expr)).map(({ metric, value }) => [metric.bucket, Number(value[1])]),
          ),
        (found) => Bun.deepEquals(found, figures),
      );
    await expectFigures("max by (bucket) (cairn_s3_bucket_bytes)", { docs: 15, limited: 5 });
    await expectFigures("max by (bucket) (cairn_s3_bucket_objects)", { docs: 3, limited: 1 });
    await expectFigures("max by (bucket) (cairn_s3_bucket_quota_bytes)", { limited: 10 });
    await expectFigures("sum by (bucket) (cairn_s3_bucket_errors_total) > 0", { limited: 1 });
    await expectFigures('sum by (bucket) (cairn_s3_bucket_requests_total{bucket!="docs"})', {
      limited: 2,
    });
  }, 120_000);

  test("a search names a node that is dead, and afterwards the lines that its crash may have cost", async () => {
    await cluster.kill("c");
    const without = await cluster.run("requests", "docs/office/two");
    expect([without.status, without.stdout]).toEqual([8, expect.stringContaining("DeleteObjects")]);
    expect(without.stderr).toMatch(/^The record of a, b has .*\nc was not searched: /);
    await cluster.start("c");
    const { stderr } = await eventually(
      () => cluster.run("requests", "--since", "1h"),
      ({ status }) => status === 0,
    );
    expect(stderr).toContain("c was not stopped cleanly, and may lack its last lines between");
  }, 120_000);
});
