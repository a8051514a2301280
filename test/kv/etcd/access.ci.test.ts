/** Who may use the store: the admin token, applications' tokens and client certificates, over TLS. */
import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { loadNode } from "../../../src/engine/config/config.ts";
import { shell } from "../../cli/run-cairn.ts";
import { Cluster } from "../../cluster/cluster.ts";
import { b64, Client, type Json, prefix } from "./client.ts";

setDefaultTimeout(60_000);
const ADMIN = "the-admin-token-of-this-test";
const READ = "the-read-token-of-this-test";
const CERTIFY = `
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.crt
for name in node kube shop; do openssl req -x509 $key -CA ca.crt -CAkey ca.key -subj /CN=$name \
  -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 -keyout $name.key -out $name.crt; done
openssl req -x509 $key -subj /CN=kube -keyout forged.key -out forged.crt`;
const DENIED = { code: 7, message: "etcdserver: permission denied" };

describe.skipIf(Bun.which("openssl") === null)(
  "with an admin token and TLS (needs openssl)",
  () => {
    const live = new Cluster();
    const closers = new DisposableStack();
    const file = (name: string): string => readFileSync(join(live.bench.data, name), "utf8");
    const https = (url: string): string => url.replace("http:", "https:");
    const sh = (line: string) =>
      shell(line, { folder: live.bench.data, env: { CAIRN_CLUSTER: live.path("a") } });
    function client(token?: string, name = "node"): Client {
      const tls = { ca: file("ca.crt"), cert: file(`${name}.crt`), key: file(`${name}.key`) };
      return closers.use(new Client(https(live.node("a").etcd), { tls, ...(token && { token }) }));
    }
    const admin = (method: string, path: string, token: string) =>
      fetch(`${https(live.admin("a"))}${path}`, {
        method,
        headers: { authorization: `Bearer ${token}` },
        tls: { ca: file("ca.crt") },
      });
    let shop = "";

    beforeAll(async () => {
      await live.open(["--nodes", "1"]);
      await live.stopUp();
      expect((await sh(`set -e; ${CERTIFY}`)).status).toBe(0);
      const tls = `cert = "../node.crt"\nkey = "../node.key"\nca = "../ca.crt"\nclientCa = "../ca.crt"\nclientCaPorts = ["etcd"]`;
      const text = file("a/config.toml").replace(
        "[listen]\n",
        `$&adminToken = "${ADMIN}"\nreadToken = "${READ}"\n`,
      );
      writeFileSync(live.path("a", "config.toml"), `${text}\n[tls]\n${tls}\n`);
      live.launch("a");
      const made =
        await sh(`cairn token create shop --grant 'kv:shop/*:rw' --grant kv:motd:r --timeout 40s &&
      cairn token create kube --certificate --grant 'kv:*:rw' > /dev/null`);
      expect(made.status, made.stderr).toBe(0);
      shop = made.stdout.trim();
      expect((await sh("cairn token list")).stdout).toMatch(/^kube +certificate +kv:\*:rw$/m);
    }, 90_000);
    afterAll(async () => {
      closers.dispose();
      await live[Symbol.asyncDispose]();
    });

    test("a node without an admin token refuses an etcd port off loopback", async () => {
      const text = file("a/config.toml")
        .replace(/^\w+Token.*\n/gm, "")
        .replace(/^etcd = .*/m, 'etcd = "0.0.0.0:1"');
      await expect(loadNode(live.path("a"), text)).rejects.toThrow("set listen.adminToken");
    });

    test("only the admin token, a token's secret or a named certificate gets in", async () => {
      const forged = `${shop.slice(0, -64)}${"0".repeat(64)}`;
      const codes: unknown[] = [];
      for (const each of [
        ...[ADMIN, shop].map((token) => client(token)),
        client(undefined, "kube"),
        ...[READ, forged, `cairn_kube_${"0".repeat(64)}`].map((token) => client(token)),
        ...["node", "shop"].map((name) => client(undefined, name)),
      ])
        for (const how of ["call", "json"] as const)
          codes.push((await each[how]("put", { key: b64("shop/a") }))["code"] ?? 0);
      expect(codes).toEqual([0, 0, 0, 16, 16, 16, 7, 7].flatMap((code) => [code, code]));
      expect((await client(undefined, "forged").put("shop/a"))["code"]).toBe(14);
      expect(await client().call("authenticate", { name: "x", password: shop })).toMatchObject({
        token: shop,
      });
      expect(await client().call("authenticate", { password: READ })).toMatchObject({ code: 3 });
      const stream = client(READ)
        .stream("watch")
        .send({ create_request: prefix("shop/") });
      expect([(await stream.ended).code, stream.got]).toEqual([16, []]);
    });

    test("a token reaches only its keys, in every part of a request", async () => {
      const app = client(shop);
      const other = { key: b64("shop0") };
      const branch = (op: Json): Json => ({ failure: [{ request_txn: { success: [op] } }] });
      for (const [name, request] of [
        ["range", other],
        ["range", { key: b64("shop/"), range_end: "AA==" }],
        ["put", { key: b64("motd") }],
        ["delete", { key: b64("shop/"), range_end: b64("shop1") }],
        ["txn", { compare: [other] }],
        ["txn", branch({ request_put: other })],
        ["txn", branch({ request_range: other })],
        ["compact", { revision: 1 }],
      ] as const)
        expect([name, await app.call(name, request)]).toEqual([name, DENIED]);
      expect((await app.watch(other)).got).toMatchObject([
        { canceled: true, cancel_reason: DENIED.message },
      ]);
      expect(await app.get("motd")).toBeNull();
      expect(await app.call("delete", prefix("shop/"))).toMatchObject({ deleted: "1" });
    });

    test("on the admin port it reaches those keys, and nothing else", async () => {
      const statuses = async (...requests: string[]): Promise<number[]> =>
        Promise.all(
          requests.map(
            async (it) => (await admin(it.split(" ")[0]!, it.split(" ")[1]!, shop)).status,
          ),
        );
      const allowed = [
        "PUT /kv/shop/b",
        "PUT /kv/shop/c?ttl=60",
        "GET /kv/?prefix=shop/",
        "GET /health",
      ];
      expect(await statuses(...allowed)).toEqual(allowed.map(() => 200));
      const refused = [
        ...[
          "GET /kv/shop",
          "HEAD /kv/x",
          "PUT /kv/motd",
          "DELETE /kv/motd",
          "GET /kv/",
          "GET /kv/?prefix=motd",
        ],
        ...[
          "GET /kv/?prefix=sho&watch=0",
          "GET /status",
          "GET /tokens",
          "POST /tokens",
          "GET /s3/access",
        ],
      ];
      expect(await statuses(...refused)).toEqual(refused.map(() => 403));
      for (const path of ["/tokens", "/v3/kv/range"])
        expect((await admin("POST", path, READ)).status).toBe(403);
      const as = `CAIRN_CA=ca.crt CAIRN_TOKEN=${shop} CAIRN_CLUSTER=${https(live.admin("a"))} cairn`;
      const ran = await sh(
        `${as} lock shop/lock -- echo held; ${as} lock other -- echo held; echo $?`,
      );
      expect(ran.stdout, ran.stderr).toBe("held\n4\n");
    });

    test("kv watch needs no right outside its prefix", async () => {
      const as = `CAIRN_CA=ca.crt CAIRN_TOKEN=${shop} CAIRN_CLUSTER=${https(live.admin("a"))} cairn`;
      const ran = await sh(`${as} kv watch shop/ --limit 1 &
        while kill -0 $! 2> /dev/null; do cairn kv put shop/w v > /dev/null; done; wait $!`);
      expect(ran.stdout, ran.stderr).toStartWith("put\tshop/w\t");
    });

    test("revoking a token ends its watches", async () => {
      const stream = await client(shop).watch(prefix("shop/"));
      const version = (await admin("PUT", "/kv/shop/d", shop)).headers.get("x-cairn-version");
      const lines = (await admin("GET", `/kv/?prefix=shop/&watch=${version}`, shop)).text();
      expect((await sh("cairn token delete shop && cairn kv put shop/e secret")).status).toBe(0);
      expect(await stream.ended).toEqual(DENIED);
      expect(await lines).toContain("NOT_ALLOWED");
      expect(await lines).not.toContain("secret");
      expect(stream.events.map(({ kv }) => kv.key)).not.toContain(b64("shop/e"));
      expect((await client(shop).put("shop/a"))["code"]).toBe(16);
    });
  },
);
