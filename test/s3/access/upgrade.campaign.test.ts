/** Strangers and users get the same answers after an upgrade from 0.9.0, and after a restore of its backup. */
import { expect, setDefaultTimeout, test } from "bun:test";
import { buildRelease } from "../../../scripts/built-release.ts";
import { RELEASES } from "../../../scripts/last-release.ts";
import { eventually } from "../../cluster/eventually.ts";
import { SECRET, SettingsCluster } from "../../cluster/from-settings.ts";
import { sendRaw, signRaw } from "../cluster.ts";
import { keysOf } from "../identity/bench.ts";

setDefaultTimeout(240_000);
const [ROOT, USER] = [keysOf("tester"), keysOf("other")];
const ACLS = ["private", "public-read", "authenticated-read", "public-read-write"];
const BUCKETS = {
  plain: {},
  open: { "x-amz-acl": "public-read-write" },
  writer: { "x-amz-acl": "public-read", "x-amz-object-ownership": "ObjectWriter" },
  site: { "x-amz-acl": "public-read", "x-cairn-public-objects": "true" },
};
const IDENTITIES = `CAIRN_S3_IDENTITIES=users: { other: { secret: ${USER.secretKey} } }`;

const buildEarlier = (): Promise<string> => buildRelease(new Map(RELEASES).get("0.9.0")!);
const urlOf = (live: SettingsCluster, name: string): string =>
  `http://127.0.0.1:${live.port(name, 4)}`;
const send = async (
  url: string,
  keys,
  method: string,
  path: string,
  headers = {},
): Promise<number> => {
  const request = { method, path, headers, body: "" };
  return (
    await sendRaw(keys ? signRaw(url, keys, request) : { ...request, host: new URL(url).host })
  ).status;
};
const serves = (url: string) =>
  eventually(
    () => send(url, ROOT, "GET", "/").catch(() => 0),
    (status) => status === 200,
    120_000,
  );

async function fill(url: string): Promise<void> {
  for (const [bucket, headers] of Object.entries(BUCKETS)) {
    expect(await send(url, ROOT, "PUT", `/${bucket}`, headers)).toBe(200);
    for (const acl of ["", ...ACLS])
      expect(
        await send(url, ROOT, "PUT", `/${bucket}/${acl || "none"}`, { "x-amz-acl": acl }),
      ).toBe(200);
  }
}

async function answersOf(url: string): Promise<Record<string, number>> {
  await serves(url);
  const answers = {};
  for (const keys of [null, USER])
    for (const bucket of Object.keys(BUCKETS))
      for (const line of [
        "GET ",
        "PUT /new",
        "DELETE /new",
        ...["none", ...ACLS].map((key) => `GET /${key}`),
      ]) {
        const [method, path] = line.split(" ");
        answers[`${keys?.accessKey} ${bucket} ${line}`] = await send(
          url,
          keys,
          method,
          `/${bucket}${path}`,
        );
      }
  return answers;
}

async function succeeds(program: readonly string[], ...words: string[]): Promise<string> {
  const env = { ...process.env, CAIRN_BACKUP_PASSPHRASE: "a passphrase for this test" };
  const { exitCode, stderr } = await Bun.$`${program} ${words}`.env(env).quiet().nothrow();
  expect(exitCode === 0 ? "" : String(stderr)).toBe("");
  return String(stderr);
}

test("a cluster keeps its ACLs in force at every node after its upgrade, and in its old backup", async () => {
  const [names, old] = [["a", "b", "c"], [await buildEarlier()]];
  await using live = await new SettingsCluster().reserve(names);
  const start = (name: string, program: readonly string[]) =>
    live.spawn(name, [
      ...[
        "env",
        IDENTITIES,
        `CAIRN_S3_ACCESS_KEY=${ROOT.accessKey}`,
        `CAIRN_S3_SECRET_KEY=${ROOT.secretKey}`,
      ],
      ...[
        ...program,
        "node",
        "run",
        "--stdin",
        "--tls=off",
        `--dir=${live.path(name)}`,
        `--name=${name}`,
      ],
      ...[`--peers=${live.peers(names)}`, `--secret-file=${live.secretFile}`],
    ]);
  for (const name of names) start(name, old);
  await live.formed(names);
  await serves(urlOf(live, "a"));
  await fill(urlOf(live, "a"));
  const before = await answersOf(urlOf(live, "a"));
  expect(before["undefined plain GET /public-read"]).toBe(200);
  const cluster = ["--cluster", live.admin("a").replace("//", `//:${SECRET}@`)];
  await succeeds(old, "backup", "create", "--init", live.path("backups"), ...cluster);
  for (const name of names) await live.signal(name, "SIGTERM");
  for (const name of names) start(name, live.bench.program);
  await live.passes("/readyz", ...names);
  for (const name of names) expect(await answersOf(urlOf(live, name))).toEqual(before);
  const url = urlOf(live, "a");
  await send(url, ROOT, "PUT", "/later");
  await send(url, ROOT, "PUT", "/later/k", { "x-amz-acl": "public-read" });
  await succeeds(live.bench.program, "node", "finalize", "--yes", ...cluster);
  for (const bucket of ["plain", "site"]) {
    await succeeds(
      live.bench.program,
      "s3",
      "bucket",
      "delete",
      bucket,
      "--force",
      "--yes",
      ...cluster,
    );
    await succeeds(
      live.bench.program,
      "backup",
      "restore",
      live.path("backups"),
      "--only",
      `bucket:${bucket}`,
      ...cluster,
    );
  }
  expect(await answersOf(url)).toEqual(before);
  expect(await send(url, null, "GET", "/later/k")).toBe(403);
});

test("a server keeps its ACLs off through its upgrade, as another kind of node, and in its old backup", async () => {
  await using live = await new SettingsCluster().reserve(["a", "b"]);
  // A server does not end with its stdin.
  await using _ = {
    [Symbol.asyncDispose]: async () =>
      void (live.isRunning("a") && (await live.signal("a", "SIGTERM"))),
  };
  const [url, old] = [urlOf(live, "a"), [await buildEarlier()]];
  const variables = [
    ...["PEER", "ADMIN", "LOG", "NBD", "S3", "ETCD"].map(
      (name, at) => `CAIRN_${name}_PORT=${live.port("a", at)}`,
    ),
    ...[`MINIO_ROOT_USER=${ROOT.accessKey}`, `MINIO_ROOT_PASSWORD=${ROOT.secretKey}`, IDENTITIES],
    ...[`CAIRN_S3_ACCESS_KEY=${ROOT.accessKey}`, `CAIRN_S3_SECRET_KEY=${ROOT.secretKey}`],
    ...["CAIRN_LISTEN=127.0.0.1", "MINIO_BROWSER=off", "CAIRN_CONSOLE=0"],
  ];
  live.spawn("a", ["env", ...variables, ...old, "server", live.path("a")]);
  await serves(url);
  await fill(url);
  const before = await answersOf(url);
  expect([before["undefined writer GET /public-read"], before["undefined site GET /none"]]).toEqual(
    [403, 200],
  );
  await succeeds(
    old,
    "backup",
    "create",
    "--init",
    live.path("backups"),
    "--cluster",
    live.path("a"),
  );
  await live.signal("a", "SIGTERM");
  await Bun.$`cp -a ${live.path("a")} ${live.path("copy")}`;
  const said = await succeeds(
    live.bench.program,
    "backup",
    "restore",
    live.path("backups"),
    "--dir",
    live.path("restored"),
    "--nodes",
    "1",
  );
  expect(said).toMatch(/ACLs are off in these buckets.*open, plain, site, writer/);
  for (const words of [
    ["server", live.path("a")],
    ["node", "run", "--single", "--dir", live.path("a")],
    ["node", "run", "--single", "--dir", live.path("copy")],
    ["node", "run", "--dir", live.path("restored/a"), "--s3-port", String(live.port("a", 4))],
  ]) {
    live.spawn("a", ["env", ...variables, ...live.bench.program, ...words]);
    expect([words, await answersOf(url)]).toEqual([words, before]);
    await live.signal("a", "SIGTERM");
  }
});
