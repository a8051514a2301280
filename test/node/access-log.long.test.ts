/** Every port of a real node logs whom it turns away, and every way to change rights has its line. */
import { expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";
import { Client } from "../kv/etcd/client.ts";
import { TlsCluster } from "./tls/cluster.ts";

const [ADMIN, LOG, OLD, WRONG] = ["admin", "log", "old", "wrong"].map(
  (name) => `the-${name}-token-of-this-test`,
);

test("refusals on every port and changes of rights are in the node's log, and no secret is", async () => {
  await using live = await new Cluster().open(["--nodes", "1"]);
  await live.stopUp();
  const { admin, log, s3, etcd, peer, console: page } = live.node("a");
  const path = live.path("a", "config.toml");
  const added = `adminToken = "${ADMIN}"\nlogToken = "${LOG}"`;
  writeFileSync(path, readFileSync(path, "utf8").replace("[listen]", `[listen]\n${added}`), {
    mode: 0o600,
  });
  live.launch("a");
  const cairn = async (line: string): Promise<string> => {
    const ran = await live.run(...line.split(" "));
    expect(ran).toMatchObject({ status: 0 });
    return ran.stdout;
  };
  await eventually(
    () => live.run("kv", "put", "k", "v"),
    ({ status }) => status === 0,
    60_000,
  );
  const key = JSON.parse(await cairn("s3 key create --grant docs:r --json"));
  await cairn(`s3 key delete ${key.accessKey} --yes`);
  await cairn("s3 user create ada");
  await cairn("s3 key create --parent ada --expires 1h");
  expect(await cairn("s3 key list")).toMatch(/ EXPIRES.*\n(.*\n)*.* ada +\d{4}-[\d-]+T[\d:]+Z/);
  const { token } = JSON.parse(await cairn("token create shop --grant kv:shop/*:r --json"));

  await cairn("s3 user update ada --secret-key another-secret");
  await cairn("secret rotate --yes");
  const withOld = readFileSync(path, "utf8").replace(
    "[listen]",
    `[listen]\noldLogToken = "${OLD}"`,
  );
  for (const [text, line] of [
    [withOld, "tokens loaded settings=oldLogToken"],
    [readFileSync(path, "utf8"), "tokens removed settings=oldLogToken"],
  ]) {
    writeFileSync(path, text);
    await eventually(
      () => live.output("a"),
      (output) => output.includes(line),
    );
  }

  await fetch(`${admin}/via/a/admin/status`, { headers: { authorization: `Bearer ${token}` } });
  const headers = { authorization: `Bearer ${WRONG}` };
  await fetch(`${admin}/status?token=${WRONG}`, { headers });
  await fetch(`${log}/add`, { method: "POST", body: "entry", headers });
  await fetch(`${new URL(page).origin}/admin/s3/keys`, { headers });
  await fetch(`${s3}/`);
  await fetch(`${etcd}/v3/kv/range`, { method: "POST", body: '{"key":"aw=="}' });
  using client = new Client(etcd, { token });
  await expect(client.get("k")).rejects.toThrow("permission denied");
  const [host, port] = peer.split(":");
  connect(Number(port), host)
    .on("error", () => {})
    .end("x".repeat(1_000));

  const refused = "access refused client=127.0.0.1";
  const wanted = [
    `rights changed key=${key.accessKey} change=created grants=docs:r`,
    `rights changed key=${key.accessKey} change=deleted`,
    "rights changed token=shop change=created grants=",
    `${refused} port=admin operation="GET /status" reason="the token is wrong"`,
    `${refused} port=log operation="POST /log/add"`,
    `${refused} port=console operation="GET /admin/s3/keys"`,
    `${refused} port=s3 operation=ListBuckets code=AccessDenied`,
    `${refused} port=etcd operation="POST /v3/kv/range" reason="user name is empty"`,
    `${refused} port=etcd operation=range token=shop reason="permission denied"`,
    `${refused} port=admin operation="GET /via/a/admin/status" token=shop reason="a request with an application's token is not relayed`,
    "rights changed key=ada change=updated secret=new",
    "rights changed secret=cluster change=rotated",
    "access refused port=peer",
  ];
  await eventually(
    () => wanted.filter((line) => !live.output("a").includes(line)),
    (missing) => missing.length === 0,
  );
  for (const secret of [ADMIN, LOG, WRONG, token, key.secretKey])
    expect(live.output("a")).not.toContain(secret);
}, 120_000);

test("both steps of a rotation of the authority are in the node's log", async () => {
  await using live = await new TlsCluster().reserve(["a"]);
  live.secure("a", {}, "a");
  await live.passes("/readyz", "a");
  await live.logIn();
  await live.ok("tls", "rotate");
  await live.ok("tls", "rotate", "--finish", "--yes");
  await eventually(
    () => live.output("a").match(/(?<=rights changed authority=cluster change=).*/g),
    (changes) => changes?.join() === 'rotated,"old authority ended"',
  );
}, 120_000);
