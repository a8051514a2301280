/** Certificates and tokens of real nodes: client certificates, reloads, CA bundles, and a token's old value. */

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { RELAY_HEADER } from "../../src/engine/admin/table.ts";
import { Trust } from "../../src/engine/calls/client-trust.ts";
import { fetchNode } from "../../src/engine/calls/fetch-node.ts";
import { checkOpenPorts } from "../../src/engine/health/machines.ts";
import { certificateFaults, readCertificate } from "../../src/engine/node/http/certificate.ts";
import { emptyFolder, shell } from "../cli/run-cairn.ts";
import { Cluster } from "../cluster/cluster.ts";
import { eventually } from "../cluster/eventually.ts";

const CERTIFY = `
key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
certify() { # NAME AUTHORITY DAYS EXTENSIONS
  openssl req -new $key -subj /CN=$1 -keyout $1.key |
    openssl x509 -req -CA $2.crt -CAkey $2.key -days $3 -extfile <(printf "$4") -out $1.crt
}
for ca in root other; do openssl req -x509 $key -subj /CN=$ca -keyout $ca.key -out $ca.crt; done
certify ca root 30 basicConstraints=CA:true
here=subjectAltName=IP:127.0.0.1
certify node ca 30 $here; certify renewed ca 60 $here; certify expired ca -1 $here
certify elsewhere ca 30 subjectAltName=DNS:elsewhere.example; certify foreign other 30 $here
certify server ca 30 "$here\\nextendedKeyUsage=serverAuth"
certify stale ca -1 basicConstraints=CA:true; certify orphan stale 30 $here; cat stale.crt >> orphan.crt
certify client ca 30 "$here\\nextendedKeyUsage=clientAuth"; certify bare ca 30 basicConstraints=CA:false
certify user ca 30 extendedKeyUsage=clientAuth; certify lapsed ca -1 extendedKeyUsage=clientAuth
for who in nobody user foreign lapsed; do mkdir $who; cat ca.crt root.crt > $who/ca-cert.pem; done
for who in user foreign lapsed; do cp $who.crt $who/client-cert.pem; cp $who.key $who/client-key.pem; done
for id in a b; do cp node.crt $id/tls.crt; cp node.key $id/tls.key; done
`;

function edit(cluster: Cluster, id: string, change: (text: string) => string): void {
  const path = cluster.path(id, "config.toml");
  writeFileSync(path, change(readFileSync(path, "utf8")));
}

/** Requests after which a port keeps its connection open. */
const TRACE = "GET /sync/trace HTTP/1.1\r\nhost: localhost\r\n\r\n";
const HEALTH = "GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n";
const OPEN_DISK = Buffer.from("IHAVEOPT\0\0\0\x01\0\0\0\x04disk", "latin1");

const hasTools = ["openssl", "curl", "nbdinfo"].every((tool) => Bun.which(tool) !== null);

describe.skipIf(!hasTools)("with tls.clientCa (needs openssl, curl and nbdinfo)", () => {
  const cluster = new Cluster();
  const sh = (line: string) =>
    shell(line, { folder: cluster.bench.data, env: { CAIRN_CLUSTER: cluster.path("a") } });
  const at = (port: string): string =>
    new RegExp(`^${port} = "(.*)"`, "m").exec(
      readFileSync(cluster.path("a", "config.toml"), "utf8"),
    )?.[1] ?? "";
  const USER = "CAIRN_CERT=user.crt CAIRN_KEY=user.key";
  const byAddress = (env: string, words: string) =>
    sh(`CAIRN_CA=ca.crt ${env} cairn ${words} --cluster https://${at("admin")}`);

  beforeAll(async () => {
    await cluster.open(["--nodes", "2"]);
    await cluster.stopUp();
    expect((await sh(`set -e; ${CERTIFY}`)).status).toBe(0);
    const tls = `cert = "tls.crt"\nkey = "tls.key"\nca = "../ca.crt"\nclientCa = "../ca.crt"`;
    cluster.runsMerge = true;
    for (const id of cluster.ids) {
      edit(cluster, id, (text) => `${text}\n[tls]\n${tls}\n`);
      cluster.launch(id);
    }
    const ready = await sh("cairn kv put k v --timeout 60s && cairn volume create disk --size 1M");
    expect(ready).toMatchObject({ status: 0 });
  }, 90_000);
  afterAll(() => cluster[Symbol.asyncDispose]());

  test.each(["admin", "log", "s3", "nbd", "console"])(
    "the %s port serves only a client with a valid certificate of that authority",
    async (port) => {
      const served: string[] = [];
      for (const who of ["nobody", "user", "foreign", "lapsed"]) {
        const shown = who === "nobody" ? "" : `--cert ${who}.crt --key ${who}.key`;
        const { status } = await sh(
          port === "nbd"
            ? `nbdinfo --size "nbds://${at(port)}/disk?tls-certificates=$PWD/${who}"`
            : `curl -s --cacert ca.crt ${shown} https://${at(port)}/health`,
        );
        if (status === 0) served.push(who);
      }
      expect(served).toEqual(["user"]);
      const refusal = `access refused client=127.0.0.1 port=${at(port).split(":")[1]} `;
      // nbdinfo shows no certificate of an authority that was not asked for, and a repeat has no line.
      await eventually(
        () => cluster.output("a").split(refusal).length - 1,
        (count) => count === (port === "nbd" ? 2 : 3),
      );
    },
  );

  test("commands show the certificate of CAIRN_CERT or of a directory, and nodes show their own", async () => {
    expect((await byAddress(USER, "kv get k")).stdout).toBe("v");
    expect((await sh("cairn kv get k --cluster .")).stdout).toBe("v");
    expect(await byAddress(USER, "s3 bucket create docs")).toMatchObject({ status: 0 });
    expect((await byAddress("", "kv get k --timeout 1s")).stderr).toContain("set CAIRN_CERT");
    expect((await byAddress("CAIRN_CERT=user.crt", "kv get k")).stderr).toContain("cannot use");
    const overview = `curl -s --cacert ca.crt --cert user.crt --key user.key https://${at("admin")}/overview`;
    await eventually(
      async () => JSON.parse((await sh(overview)).stdout).nodes,
      (nodes: { state: string }[]) => nodes.map(({ state }) => state).join() === "ready,ready",
    );
  });

  test("log publish trusts CAIRN_CA for its S3 target", async () => {
    const published = await sh(`set -e
      cairn s3 bucket create site; echo entry | cairn log add - --wait signed --timeout 60s
      eval "$(cairn s3 key create --grant '*:rwlda')"; export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
      CAIRN_CA=ca.crt ${USER} AWS_ENDPOINT_URL=https://${at("s3")} cairn log publish s3://site/log --cluster https://${at("admin")}
      cairn s3 get site/log/checkpoint`);
    expect(published).toMatchObject({ status: 0, stdout: expect.stringContaining("cairn/") });
  }, 90_000);

  test.each([
    ["cat other.crt; openssl x509 -in ca.crt -trustout -addtrust serverAuth -setalias ours", true],
    ["openssl x509 -in ca.crt -trustout", true],
    ["cat other.key; echo comment; sed 's/ CERT/ X509 CERT/; s/$/\\r/' ca.crt", true],
    ["cat node.crt", true],
    ["cat other.crt; openssl x509 -in ca.crt -trustout -addreject serverAuth", false],
    ["cat other.crt; openssl x509 -in ca.crt -trustout -addtrust emailProtection", false],
    ["cat ca.crt; sed 3d other.crt", false],
  ])("the bundle of `%s` is read as by curl", async (make, isTrusted) => {
    await sh(`{ ${make}; } > bundle.pem`);
    const curl = await sh(
      `curl -s --cacert bundle.pem --cert user.crt --key user.key https://${at("admin")}/health`,
    );
    const ours = await byAddress(`${USER} CAIRN_CA=bundle.pem`, "kv get k");
    expect([curl.status === 0, ours.status]).toEqual([isTrusted, isTrusted ? 0 : 4]);
  });

  test("a port on 127.0.0.1 may show a certificate for the name in the node's own, and for no other", async () => {
    const file = (name: string): string => `${cluster.bench.data}/${name}`;
    const tls = { cert: Bun.file(file("elsewhere.crt")), key: Bun.file(file("elsewhere.key")) };
    using server = Bun.serve({ hostname: "127.0.0.1", port: 0, tls, fetch: () => new Response() });
    const outcomes = [];
    for (const own of ["node", "elsewhere"]) {
      const trust = new Trust({ tls: { ca: file("ca.crt"), cert: file(`${own}.crt`) } });
      outcomes.push(
        await fetchNode(server.url.href, {}, trust).then(
          ({ status }) => status,
          ({ code }) => code,
        ),
      );
    }
    expect(outcomes).toEqual(["TLS_UNTRUSTED", 200]);
  });

  test.each([
    ["expired", "it has expired", "node"],
    ["elsewhere", "it is not for 127.0.0.1", "node"],
    ["foreign", "tls.clientCa did not sign", "node"],
    ["server", "is not for clients", "node"],
    ["orphan", "an authority in its chain has expired", "node"],
    ["client", "lacks serverAuth", "node"],
    ["bare", "not in a subjectAltName", "node"],
    ["renewed", "certificate loaded", "renewed"],
  ])("SIGHUP with the certificate %s says that %s", async (name, said, served) => {
    const before = cluster.output("a").length;
    await sh(`cp ${name}.crt a/tls.crt; cp ${name}.key a/tls.key`);
    cluster.process("a").kill("SIGHUP");
    await eventually(
      () => cluster.output("a").slice(before),
      (text) => text.includes(said),
    );
    for (const port of ["admin", "s3", "console"]) {
      const curl = `curl -sv --cacert ca.crt https://${at(port)}/health`;
      const { stderr, status } = await sh(`${curl} --cert user.crt --key user.key`);
      expect([port, status, /subject: CN=(\w+)/.exec(stderr)?.[1]]).toEqual([port, 0, served]);
      expect((await sh(curl)).status).not.toBe(0);
    }
  });

  test("doctor finds a refused certificate that the next start would serve", async () => {
    await sh("cp elsewhere.crt a/tls.crt; cp elsewhere.key a/tls.key");
    const doctor = await byAddress(USER, "doctor");
    await sh("cp renewed.crt a/tls.crt; cp renewed.key a/tls.key");
    expect(doctor.stdout).toMatch(/could not start again.*it is not for 127.0.0.1/);
  });

  const file = (name: string): Buffer => readFileSync(`${cluster.bench.data}/${name}`);
  const open = async (port: string, who: string): Promise<Socket> => {
    const socket = connect(Number(at(port).split(":")[1]), "127.0.0.1");
    if (port === "nbd") {
      await once(socket, "data");
      socket.write(Buffer.from("00000003" + "49484156454f5054" + "00000005" + "00000000", "hex"));
      await once(socket, "data");
    }
    const identity = { cert: file(`${who}.crt`), key: file(`${who}.key`) };
    const secure = connectTls({
      socket,
      host: "127.0.0.1",
      ca: file("first.crt"),
      ...identity,
      allowPartialTrustChain: true,
    });
    secure.on("error", () => {});
    secure.write(port === "nbd" ? OPEN_DISK : port === "admin" ? TRACE : HEALTH);
    await Promise.race([once(secure, "data"), once(secure, "close")]).catch(() => {});
    return secure.resume();
  };
  const ports = ["admin", "s3", "nbd"];
  const openAll = (who: string) => Promise.all(ports.map((port) => open(port, who)));
  const areOpen = (sockets: Socket[]): boolean[] => sockets.map((each) => !each.destroyed);

  /** Trusts a second authority, connects a client of each to three ports, and removes it again. */
  async function removeAuthorityInUse(): Promise<{ foreign: Socket[]; staying: Socket[] }> {
    await sh("cp ca.crt first.crt; cat other.crt >> ca.crt");
    const foreign = await eventually(
      () => openAll("foreign"),
      (sockets) => areOpen(sockets).every(Boolean),
    );
    const staying = await openAll("user");
    await sh("cp first.crt ca.crt");
    return { foreign, staying };
  }

  test("the connections of a removed authority end on every port, and the others stay", async () => {
    const { foreign, staying } = await removeAuthorityInUse();
    await eventually(
      () => areOpen(foreign),
      (states) => !states.includes(true),
    );
    expect(areOpen(await openAll("foreign"))).toEqual([false, false, false]);
    expect(areOpen(staying)).toEqual([true, true, true]);
    for (const each of staying) each.destroy();
  }, 120_000);
});

test("a certificate that is not valid yet, or that tls.ca did not sign, has a fault", () => {
  const soon = new Date(Date.now() + 3_600_000);
  const leaf = { validFromDate: soon, validToDate: soon, subjectAltName: "DNS:a" };
  expect(certificateFaults({ leaf, issuers: [leaf], isTrusted: false } as never, [])).toEqual([
    "it is not valid yet",
    "an authority in its chain is not valid yet",
    "tls.ca did not sign it, or its file lacks an intermediate certificate",
  ]);
});

test.skipIf(!hasTools)("a chain has a fault only where a client's path has one", async () => {
  await using empty = await emptyFolder();
  const folder = empty.path;
  const made = await shell(
    `set -e; mkdir a b; ${CERTIFY}
    openssl req -new -key ca.key -subj /CN=ca |
      openssl x509 -req -CA root.crt -CAkey root.key -days -1 -extfile <(echo basicConstraints=CA:true) -out old.crt`,
    { folder },
  );
  expect(made.status, made.stderr).toBe(0);
  const faultsOf = async (chain: string[], ca: string | null, host = "127.0.0.1") => {
    const [cert, key] = [`${folder}/chain.pem`, `${folder}/${chain[0]}.key`];
    writeFileSync(cert, chain.map((name) => readFileSync(`${folder}/${name}.crt`)).join(""));
    const files = {
      cert,
      key,
      clientCert: cert,
      clientKey: key,
      clientCa: null,
      clientCaPorts: [],
    };
    return certificateFaults(await readCertificate({ ...files, ca: ca && `${folder}/${ca}.crt` }), [
      host,
    ]);
  };
  const expired = ["an authority in its chain has expired"];
  expect(await faultsOf(["node", "ca", "root"], "root")).toEqual([]);
  expect(await faultsOf(["node", "old"], "root")).toEqual(expired);
  expect(await faultsOf(["node", "old"], null)).toEqual(expired);
  expect(await faultsOf(["node", "old", "ca"], "root")).toEqual([]);
  expect(await faultsOf(["node", "old"], "ca")).toEqual([]);
  expect(await faultsOf(["foreign", "ca"], "root")).toEqual([
    "tls.ca did not sign it, or its file lacks an intermediate certificate",
  ]);
  expect(await faultsOf(["node"], "ca", "node")).toEqual([
    expect.stringContaining("subjectAltName"),
  ]);
});

test("doctor warns of an open NBD port only if it requires no certificate", () => {
  const facts = { hasTls: true, openPorts: [{ name: "nbd", address: "0.0.0.0:7104" }] };
  const found = (clientCaPorts: string[]) =>
    checkOpenPorts({
      nodes: [{ id: "a", facts, status: { security: { clientCaPorts } } }],
      health: { overview: {} },
    } as never);
  expect([found(["admin"]).length, found(["nbd"]).length]).toEqual([1, 0]);
});

test("a token is changed node by node, and commands work with either value meanwhile", async () => {
  const [OLD, NEW] = ["old-admin-token-0123", "new-admin-token-0123"];
  await using cluster = await new Cluster().open();
  await cluster.stopUp();
  const tokens = {
    a: `adminToken = "${NEW}"\nlogToken = "log-${NEW}"`,
    b: `adminToken = "${NEW}"\noldAdminToken = "${OLD}"\nlogToken = "log-${NEW}"\noldLogToken = "log-${OLD}"\nreadToken = "read-${NEW}"\noldReadToken = "read-${OLD}"`,
    c: `adminToken = "${OLD}"\nlogToken = "log-${OLD}"`,
  };
  for (const [id, lines] of Object.entries(tokens))
    edit(cluster, id, (text) => text.replace("[listen]\n", `[listen]\n${lines}\n`));
  cluster.runsMerge = true;
  await cluster.startAll();
  const run = (token: string, ids: string, words: string) =>
    shell(`echo x | cairn ${words} --cluster ${[...ids].map((id) => cluster.admin(id)).join()}`, {
      env: { CAIRN_TOKEN: token },
    });

  for (const words of ["kv put k v", "volume list", "s3 ls", "log add -"])
    expect(await run(OLD, "ab", words)).toMatchObject({ status: 0 });
  expect(await run(NEW, "cb", "kv get k")).toMatchObject({ stdout: "v" });
  expect(await run(`log-${OLD}`, "b", "log add -")).toMatchObject({ status: 0 });
  expect(await run(`read-${OLD}`, "b", "volume list")).toMatchObject({ status: 0 });
  expect(await run(`read-${OLD}`, "b", "kv get k")).toMatchObject({ status: 4 });
  expect(await run(OLD, "a", "kv get k")).toMatchObject({ status: 4 });
  // The node b asks a with the new value, and c with the old one.
  const headers = { authorization: `Bearer ${NEW}` };
  const overview = await fetch(`${cluster.admin("b")}/overview`, { headers });
  const { nodes } = (await overview.json()) as { nodes: { state: string }[] };
  expect(nodes.map(({ state }) => state)).toEqual(["ready", "ready", "ready"]);
  const doctor = await shell(`cairn doctor --cluster ${cluster.path("b")}`);
  expect(doctor.stdout).toMatch(/still accepts an old token, .*second line.*listen.oldAdminToken/);
  expect((await shell(`cairn config show --dir ${cluster.path("b")}`)).stdout).not.toContain(OLD);
}, 120_000);

test("every stream of a removed token ends, and those of its successor go on", async () => {
  const [OLD, NEW] = ["old-admin-token-0123", "new-admin-token-0123"];
  await using cluster = await new Cluster().open(["--nodes", "1"]);
  await cluster.stopUp();
  const old = `oldAdminToken = "${OLD}"\n`;
  edit(cluster, "a", (text) =>
    text.replace("[listen]\n", `[listen]\nadminToken = "${NEW}"\n${old}`),
  );
  await cluster.startAll();
  const [admin, etcd] = [cluster.admin("a"), cluster.node("a").etcd];
  const watch = JSON.stringify({ create_request: { key: btoa("k") } });
  const open = async (token: string): Promise<string[]> => {
    const authorization = `Bearer ${token}`;
    const requests: [string, RequestInit][] = [
      [`${admin}/kv/?watch=0`, { headers: { authorization } }],
      [`${admin}/sync/trace`, { headers: { authorization } }],
      [`${etcd}/v3/watch`, { headers: { authorization }, method: "POST", body: watch }],
      // Only the relay judges this token.
      [
        `${admin}/via/a/admin/sync/trace`,
        { headers: { authorization: `Bearer ${NEW}`, [RELAY_HEADER]: authorization } },
      ],
    ];
    const states = requests.map(() => "open");
    for (const [at, [url, init]] of requests.entries()) {
      const response = await fetch(url, init);
      expect([url, response.status]).toEqual([url, 200]);
      const end = (): void => {
        states[at] = "ended";
      };
      response.text().then(end, end);
    }
    return states;
  };
  const [ofOld, ofNew] = [await open(OLD), await open(NEW)];
  expect(ofOld).not.toContain("ended");
  edit(cluster, "a", (text) => text.replace(old, ""));
  await eventually(
    () => ofOld,
    (states) => !states.includes("open"),
  );
  expect(ofNew).not.toContain("ended");
}, 120_000);
