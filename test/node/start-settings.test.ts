/** The settings of `node run`, tokens in files, and keys on a volume with an `fsGroup`, without a process. */

import { expect, test } from "bun:test";
import { chmodSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readS3Presets, startSettingsOf } from "../../src/cmd/node/start-options.ts";
import { nextChance, prng } from "../../src/engine/base/prng.ts";
import { withValues } from "../../src/engine/config/checked-edit.ts";
import { loadNode } from "../../src/engine/config/config.ts";
import { exposedFiles } from "../../src/engine/config/key-files.ts";
import { portableConfig } from "../../src/engine/config/portable.ts";
import { accessRulesOf, advertisedUrl } from "../../src/engine/config/security-config.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import {
  applySettings,
  parsePeers,
  peersText,
  readConfigValues,
} from "../../src/engine/node/join/settings.ts";
import { LiveConfig } from "../../src/engine/node/live-config.ts";
import { startedWith } from "./started-with.ts";
import { UpBench } from "./up-bench.ts";

const [FIRST, SECOND] = ["first-token-0123456789", "second-token-0123456789"];

async function prepared() {
  const bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 1, knobs: {}, hosts: ["alpha"] });
  const [dir, file] = [join(bench.data, "a"), join(bench.folder, "token")];
  const listen = { adminToken: undefined, adminTokenFile: file };
  const settings = {
    dir,
    name: "a",
    peers: null,
    votes: true,
    listenHost: null,
    values: { listen },
  };
  return { dir, file, settings, [Symbol.asyncDispose]: () => bench[Symbol.asyncDispose]() };
}

test("a list of peers is the same in any order and spelling", () => {
  expect(peersText(parsePeers("b=Beta, a=[::1]:8101,c=10.0.0.3"))).toBe(
    "a=[::1]:8101,b=beta:7101,c=10.0.0.3:7101",
  );
  for (const [text, why] of [
    ["alpha,,beta", "is not HOST"],
    ["a=http://alpha", "is not HOST"],
    ["a=0.0.0.0", "is not HOST"],
    ["=alpha", "with a name that matches"],
    [`${"x".repeat(33)}.example.com`, "with a name that matches"],
    ["db.one.example,db.two.example", "two nodes are called db"],
    ["a=alpha,a=beta", "two nodes are called a"],
    ["a=alpha,b=alpha:7103", "ports must be 6 apart"],
    ["a=alpha:65533", "do not fit"],
  ])
    expect(() => parsePeers(text)).toThrow(why);
});

test("a peer without a name is called after its address", () => {
  expect(peersText(parsePeers("Beta.example.com,alpha,alpha:8101,10.0.0.3,fd00::1,c=gamma"))).toBe(
    "10-0-0-3=10.0.0.3:7101,alpha=alpha:7101,alpha-8101=alpha:8101,beta=beta.example.com:7101,c=gamma:7101,fd00-1=[fd00::1]:7101",
  );
});

test("a token in a variable may end with the line end of the file that it came from", async () => {
  process.env["CAIRN_SECRET"] = `${FIRST}\r\n`;
  const { values } = await startSettingsOf({ dir: "." }).finally(() => {
    delete process.env["CAIRN_SECRET"];
  });
  expect(values["listen"]).toMatchObject({ adminToken: FIRST });
});

test("settings change their lines of a config, and leave the rest", () => {
  const text = '# mine\n[listen]\nlog = "x:1"  # here\nold = 1\n\n[[member]]\nname = "a"\n';
  expect(
    withValues(text, { listen: { log: "y:2", old: undefined, s3: "y:3" }, tls: { ca: "c" } }),
  ).toBe(
    '# mine\n[listen]\nlog = "y:2"  # here\ns3 = "y:3"\n\n[tls]\nca = "c"\n\n[[member]]\nname = "a"\n',
  );
});

test("settings that a start would refuse change nothing", async () => {
  await using node = await prepared();
  const before = await Bun.file(join(node.dir, "config.toml")).text();
  await expect(applySettings(node.settings)).rejects.toThrow("cannot be read");
  writeFileSync(node.file, "short\n");
  await expect(applySettings(node.settings)).rejects.toThrow("openssl rand");
  writeFileSync(node.file, FIRST);
  await expect(applySettings({ ...node.settings, name: "b" })).rejects.toThrow(
    "belongs to node a, not to b",
  );
  expect(await Bun.file(join(node.dir, "config.toml")).text()).toBe(before);
  writeFileSync(node.file, '[cluster]\nid = "00"\n');
  await expect(readConfigValues(node.file)).rejects.toThrow("cluster.id cannot be set");
});

test("a token's file is read again, and a broken one leaves the token", async () => {
  await using node = await prepared();
  writeFileSync(node.file, `${FIRST}\n`);
  const config = new LiveConfig(await applySettings(node.settings));
  const access = accessRulesOf(config.node, null);
  writeFileSync(node.file, `${SECOND}\r\n${FIRST}\r\n`);
  expect(await config.reloadTokens()).toEqual(["adminToken", "oldAdminToken"]);
  expect(Bun.TOML.parse(await portableConfig(config.node)).listen).toMatchObject({
    adminToken: SECOND,
    oldAdminToken: FIRST,
  });
  writeFileSync(node.file, "");
  await expect(config.reloadTokens()).rejects.toThrow("listen.adminTokenFile");
  expect([access.token, access.old.token]).toEqual([SECOND, FIRST]);
});

test("the group may read a key only on a volume that is set up for it", async () => {
  await using node = await prepared();
  chmodSync(join(node.dir, "identity"), 0o660);
  await expect(loadNode(node.dir)).rejects.toThrow("has mode 0660");
  await Bun.$`chmod 2770 ${node.dir}`;
  expect(exposedFiles(node.dir, await loadNode(node.dir))).toEqual([]);
  chmodSync(join(node.dir, "identity"), 0o664);
  await expect(loadNode(node.dir)).rejects.toThrow("has mode 0664");
});

test("with TLS, a node that listens on one address tells clients the name in its certificate", () => {
  const node = { self: { peer: { host: "alpha" } }, listen: { peer: { host: "10.0.0.1" } } };
  const urlFor = (tls: object | null, host: string) =>
    advertisedUrl({ ...node, tls }, { host, port: 7105 });
  expect(urlFor({}, "10.0.0.1")).toBe("https://alpha:7105");
  expect(urlFor({}, "10.9.9.9")).toBe("https://10.9.9.9:7105");
  expect(urlFor(null, "10.0.0.1")).toBe("http://10.0.0.1:7105");
  expect(urlFor(null, "0.0.0.0")).toBe("http://alpha:7105");
});

test("any settings stay while they are left out, and are undone by empty options", async () => {
  await using node = await prepared();
  writeFileSync(node.file, "token-in-a-file-0123456789");
  const groups = [
    { CAIRN_TLS_CERT: "/c", CAIRN_TLS_KEY: "/k", CAIRN_TLS_CA: "/a", CAIRN_TLS_CLIENT_CA: "/cc" },
    { CAIRN_ZONE: "east" },
    { CAIRN_DATA_DIRS: "/mnt/one,/mnt/two" },
    { CAIRN_ADMIN_TOKEN: SECOND },
    { CAIRN_READ_TOKEN_FILE: node.file },
    { CAIRN_LOG_TOKEN: "log-token-0123456789" },
    { CAIRN_LISTEN: "10.0.0.9" },
  ];
  const secret = { CAIRN_SECRET: FIRST };
  const filled = (config) => Object.entries(config).filter(([, it]) => Object.keys(it).length > 0);
  const plain = filled(await startedWith(node.dir, secret, ["--listen="]));
  const rng = prng(1);
  for (let round = 0; round < 20; round++) {
    const given = Object.assign(
      {},
      groups[round % 7],
      ...groups.filter(() => nextChance(rng, 0.4)),
    );
    const changed = await startedWith(node.dir, { ...secret, ...given });
    expect(filled(changed)).not.toEqual(plain);
    expect(await startedWith(node.dir, {})).toEqual(changed);
    const emptied = Object.fromEntries(Object.keys(given).map((name) => [name, ""]));
    // The zone and the disks go with their empty variables alone.
    const options = Object.keys(given)
      .filter((name) => !/ZONE|DIRS/.test(name))
      .map((name) => name.replace(/^CAIRN_/, "--").replace(/TOKEN$/, "TOKEN_FILE"))
      .map((name) => `${name.toLowerCase().replaceAll("_", "-")}=`);
    expect(filled(await startedWith(node.dir, { ...secret, ...emptied }, options))).toEqual(plain);
  }
});

test("the file of further settings wins over an empty variable, and removes a key by an empty string", async () => {
  await using node = await prepared();
  writeFileSync(node.file, '[node]\nzone = "east"\n[listen]\netcd = ""\ns3 = "10.0.0.7:9000"\n');
  const config = await startedWith(node.dir, { CAIRN_CONFIG: node.file, CAIRN_ZONE: "" });
  expect([config.node.zone, config.listen.etcd]).toEqual(["east", undefined]);
  expect((await startedWith(node.dir, { CAIRN_LISTEN: "::" })).listen).toMatchObject({
    peer: "[::]:7101",
    admin: "[::]:7102",
    nbd: "127.0.0.1:7104",
    s3: "10.0.0.7:9000",
  });
});

test("a key or a mode that cannot work is refused before the directory is touched", async () => {
  await using node = await prepared();
  writeFileSync(node.file, "short\n");
  const key = { "s3-access-key": "app", "s3-secret-key-file": node.file };
  await expect(readS3Presets(key)).rejects.toThrow("8 to 128 bytes");
  await expect(readS3Presets({ "s3-access-key": "app" })).rejects.toThrow("needs both");
  await expect(startSettingsOf({ dir: ".", listen: "0.0.0.0:9000" })).rejects.toThrow(
    "without a port",
  );
  await expect(startSettingsOf({ dir: ".", single: true, peers: "a=alpha" })).rejects.toThrow(
    "--single and --peers exclude each other",
  );
});

test("a line of --peers-file is one peer, and a file without any is named", async () => {
  await using node = await prepared();
  const secret = join(node.dir, "secret");
  writeFileSync(secret, FIRST);
  const read = (text: string) => {
    writeFileSync(node.file, text);
    return startSettingsOf({
      dir: node.dir,
      name: "a",
      "peers-file": node.file,
      "secret-file": secret,
    });
  };
  const { peers } = await read(" a=alpha , b=beta, # ours\r\n\tc=gamma\r");
  expect(peers?.map(({ name, peer }) => `${name} ${peer.host}`)).toEqual([
    "a alpha",
    "b beta",
    "c gamma",
  ]);
  await expect(read("a alpha\nb beta\n")).rejects.toThrow('"a alpha" is not HOST');
  await expect(read("# none yet\n")).rejects.toThrow(`${node.file} lists no peer`);
});

test("spaces and blank lines at the end of a key's file are not part of the key", async () => {
  await using node = await prepared();
  const files = { "s3-access-key-file": node.file, "s3-secret-key-file": node.file };
  for (const end of ["", " \n", "\n\n", "\r\n  \r\n"]) {
    writeFileSync(node.file, `longenough${end}`);
    const { key } = await readS3Presets(files);
    expect(key).toEqual({ accessKey: "longenough", secretKey: "longenough" });
  }
});
