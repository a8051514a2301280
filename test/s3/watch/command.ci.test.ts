/** `cairn s3 sync --watch` and `s3 unwatch` on a real node, which is also the other store. */

import { expect, test } from "bun:test";
import { OtherStore } from "../../../src/engine/client/other-store.ts";
import { eventually } from "../../cluster/eventually.ts";
import { PASSWORD, startMinio, USER } from "../../interop/minio.ts";
import { UpBench } from "../../node/up-bench.ts";
import { clientOf, MIB, ODD_KEY, objectsOf, putInParts, startS3 } from "../import/stores.ts";

test("a watched copy follows a prefix, goes on after a stop, and ends with its subscription", async () => {
  await using bench = await UpBench.open();
  const { nodes, s3: key } = (await bench.up("--nodes", "1", "--no-merge")).ready;
  const url = nodes[0].s3;
  const sdk = clientOf(url, key.accessKey, key.secretKey);
  const env = { AWS_ACCESS_KEY_ID: key.accessKey, AWS_SECRET_ACCESS_KEY: key.secretKey };
  const s3 = (...words: string[]) => startS3(bench, env, ...words);
  const line = ["sync", "s3://docs/in", `${url}/site`, "--watch", "--delete", "--exclude", "*.tmp"];
  for (const Bucket of ["docs", "site"]) await sdk.createBucket({ Bucket });
  const put = (Key: string, more = {}) =>
    sdk.putObject({ Bucket: "docs", Key, Body: Key, ...more });
  const isEqual = async () => {
    const wanted = (await objectsOf(sdk, "docs"))
      .filter(({ Key }) => /^in\/.*(?<!\.tmp)$/.test(Key))
      .map((each) => ({ ...each, Key: each.Key.slice(3) }));
    return Bun.deepEquals(wanted, await objectsOf(sdk, "site").catch(() => null));
  };

  for (const Key of ["in/old", "in/gone", "in/a.tmp", "outside"]) await put(Key);
  const first = s3(...line);
  await using _ = first.child;
  await eventually(isEqual, Boolean);
  await put(`in/${ODD_KEY}`, { ServerSideEncryption: "AES256", Tagging: "a=b" });
  await put("in//slash");
  await put("in/old", { Metadata: { only: "this is new" } });
  await putInParts(sdk, { Bucket: "docs", Key: "in/parts" }, [5 * MIB, 1]);
  await eventually(isEqual, Boolean);
  first.child.kill("SIGTERM");
  const [, name] = /s3 unwatch docs (\S+)`/.exec((await first).stderr);

  await sdk.deleteObject({ Bucket: "docs", Key: "in/gone" });
  await sdk.deleteObjectTagging({ Bucket: "docs", Key: `in/${ODD_KEY}` });
  expect((await s3("status")).stdout).toMatch(new RegExp(`${name} +subscription +docs +\\d`));
  const second = s3(...line);
  await using __ = second.child;
  await eventually(isEqual, Boolean);
  expect((await s3("unwatch", "docs", name)).status).toBe(0);
  const { status, stdout, stderr } = await second;
  expect(status).toBe(5);
  expect(stderr).toContain(`the subscription ${name} was deleted`);
  expect(stdout).toContain(`deleted ${url}/site/gone`);

  const { stdout: unit } = await s3("sync", "s3://docs", `${url}/site/100%`, "--unit");
  expect(unit).toMatch(/^ExecStart=.* s3 sync --watch --cluster \S+ "s3:\/\/docs" ".*100%%"$/m);
  expect(unit).toMatch(/^# Sets AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY\.\nEnvironmentFile=\//m);
  // The service finds its login there.
  expect(unit).toMatch(/^Environment="?XDG_STATE_HOME=\//m);
  const withToken = nodes[0].admin.replace("//", "//:sesame@");
  const named = await s3("sync", "s3://docs", `${url}/site`, "--unit", "--cluster", withToken);
  expect(named.stdout).toContain("CAIRN_TOKEN.\nEnvironmentFile=");
  expect(named.stdout + named.stderr).not.toContain("sesame");
  for (const target of [`${url}/docs`, `${url},${url}/docs`, bench.folder])
    expect((await s3("sync", "s3://docs", target, "--watch")).status).toBe(2);
}, 120_000);

test("commands that would lose data beside a watched copy are refused, and its first node may be down", async () => {
  await using bench = await UpBench.open();
  const { nodes, s3: key } = (await bench.up("--nodes", "1", "--no-merge")).ready;
  await using other = await UpBench.open();
  const west = (await other.up("--nodes", "1", "--no-merge")).ready;
  const sdk = clientOf(nodes[0].s3, key.accessKey, key.secretKey);
  const westSdk = clientOf(west.nodes[0].s3, west.s3.accessKey, west.s3.secretKey);
  const env = { AWS_ACCESS_KEY_ID: west.s3.accessKey, AWS_SECRET_ACCESS_KEY: west.s3.secretKey };
  const s3 = (...words: string[]) => startS3(bench, env, ...words);
  const keysOf = async (client) => (await objectsOf(client, "docs")).map(({ Key }) => Key);
  const put = (Key: string) => sdk.putObject({ Bucket: "docs", Key, Body: Key });
  for (const client of [sdk, westSdk]) await client.createBucket({ Bucket: "docs" });
  await put("sent");
  using down = Bun.listen({
    ...{ hostname: "127.0.0.1", port: 0 },
    socket: { open: (socket) => socket.terminate(), data() {} },
  });
  const url = `http://127.0.0.1:${down.port},${west.nodes[0].s3}/docs`;

  const copy = s3("sync", "s3://docs", url, "--watch", "--delete");
  await using _ = copy.child;
  await eventually(
    async () => (await s3("status")).stdout,
    (text) => /docs +0\b/.test(text),
  );
  expect(await keysOf(westSdk)).toEqual(["sent"]);
  copy.child.kill("SIGTERM");
  const [, line] = /`cairn s3 (unwatch docs \S+)`/.exec((await copy).stderr);

  await put("unsent");
  for (const words of [
    ["sync", url, "s3://docs", "--delete"],
    ["sync", `${west.nodes[0].s3}/docs`, "s3://docs"],
    ["bucket", "delete", "docs", "--force"],
  ])
    expect(await s3(...words)).toMatchObject({ status: 5, stderr: expect.stringContaining(line) });
  expect((await s3("sync", url, "s3://docs", "--no-overwrite")).status).toBe(0);
  expect(await keysOf(sdk)).toEqual(["sent", "unsent"]);
  expect((await s3(...line.split(" "))).status).toBe(0);
  expect((await s3("bucket", "delete", "docs", "--force")).status).toBe(0);
  expect(await keysOf(westSdk)).toEqual(["sent"]);
}, 120_000);

test.skipIf(!Bun.which("minio"))(
  "a key with a leading slash replaces no other object of a MinIO",
  async () => {
    await using bench = await UpBench.open();
    await using minio = await startMinio(bench.folder);
    const env = { AWS_ACCESS_KEY_ID: USER, AWS_SECRET_ACCESS_KEY: PASSWORD };
    Object.assign(process.env, env);
    const client = new OtherStore(minio.endpoint, "docs", 60_000);
    for (const path of ["docs", "docs/report"]) await client.headersOf({ method: "PUT", path });
    for (const method of ["PUT", "DELETE"])
      await expect(client.headersOf({ method, path: "docs//report" })).rejects.toThrow(
        "leading slash",
      );
  },
  120_000,
);

test("between public buckets, a private object stays private, also one that becomes so later", async () => {
  await using bench = await UpBench.open();
  const { nodes, s3: key } = (await bench.up("--nodes", "1", "--no-merge")).ready;
  const url = nodes[0].s3;
  const sdk = clientOf(url, key.accessKey, key.secretKey);
  const env = { AWS_ACCESS_KEY_ID: key.accessKey, AWS_SECRET_ACCESS_KEY: key.secretKey };
  for (const bucket of ["east", "west"])
    await startS3(bench, env, "bucket", "create", bucket, "--public-read");
  await sdk.putObject({ Bucket: "east", Key: "draft", Body: "x", ACL: "private" });
  await sdk.putObject({ Bucket: "east", Key: "page", Body: "x" });
  const statusOf = async (Key: string) => (await fetch(`${url}/west/${Key}`)).status;
  const copy = startS3(bench, env, "sync", "s3://east", `${url}/west`, "--watch");
  await using _ = copy.child;
  await eventually(
    () => objectsOf(sdk, "west"),
    (objects) => objects.length === 2,
  );
  expect([await statusOf("draft"), await statusOf("page")]).toEqual([403, 200]);
  await sdk.putObjectAcl({ Bucket: "east", Key: "page", ACL: "private" });
  await eventually(
    () => statusOf("page"),
    (status) => status === 403,
  );
  copy.child.kill("SIGTERM");
}, 120_000);
