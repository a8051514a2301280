/** Sealing a node's directory, changing its key and unsealing it, without a process. */
import { afterEach, expect, test } from "bun:test";
import { generateKeyPairSync } from "node:crypto";
import {
  chmodSync,
  closeSync,
  cpSync,
  existsSync,
  linkSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join } from "node:path";
import * as fc from "fast-check";
import { ROOT } from "../../scripts/docs/pages.ts";
import { startSettingsOf } from "../../src/cmd/node/start-options.ts";
import { readSeeds, writeSeeds } from "../../src/engine/config/auto-tls-files.ts";
import { withValues } from "../../src/engine/config/checked-edit.ts";
import { readSecret, replaceSecret } from "../../src/engine/config/cluster-secret.ts";
import { loadNode } from "../../src/engine/config/config.ts";
import { createSeedFile, readSeedFile } from "../../src/engine/config/identity-file.ts";
import { portableConfig } from "../../src/engine/config/portable.ts";
import { loadForCommand } from "../../src/engine/config/seal/for-command.ts";
import { HELD_KEYS_VARIABLE, holdSealKeys } from "../../src/engine/config/seal/keys.ts";
import { disksOfMount } from "../../src/engine/config/seal/places.ts";
import { readSealRecord } from "../../src/engine/config/seal/record.ts";
import { openConfig, openText, sealConfig, sealText } from "../../src/engine/config/seal/texts.ts";
import { sealKeyOfLine, sealWord } from "../../src/engine/config/seal/words.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { sealGapsOf } from "../../src/engine/node/directory/seal.ts";
import { applySettings } from "../../src/engine/node/join/settings.ts";
import { mountIn } from "../../src/engine/os/mounts.ts";
import { filesBelow, secretsFoundIn } from "./secret-search.ts";
import { UpBench } from "./up-bench.ts";

const [KEY, NEW_KEY] = [
  "the-first-seal-key-0123456789abcdef",
  "the-second-seal-key-0123456789abcdef",
];
const COMMENT = "# The seal key of this node, which must not be deleted";
const [KEY_ID, NEW_KEY_ID] = [sealKeyOfLine(KEY).id, sealKeyOfLine(NEW_KEY).id];
const FIXTURE = join(ROOT, "fixtures/formats/sealed-v1");

/** Each start is another process, which holds no key at first. */
const forgetKeys = (): void => void delete process.env[HELD_KEYS_VARIABLE];
afterEach(forgetKeys);

function start(dir: string, options: Record<string, unknown> = {}) {
  forgetKeys();
  return startSettingsOf({ dir, variables: {}, ...options }).then((settings) =>
    applySettings(settings),
  );
}

const textsIn = (dir: string): Record<string, string> =>
  Object.fromEntries(
    filesBelow(dir)
      .filter((path) => !/\/(store|log|small)\/|accepts|lock\.node/.test(path.slice(dir.length)))
      .map((path) => [path, readFileSync(path, "latin1")]),
  );

/** A node with a secret in every place where one can be. */
async function prepared() {
  const bench = await UpBench.open();
  await createCluster(bench.data, { nodeCount: 1, knobs: {}, hosts: ["alpha"] });
  const [dir, keyFile] = [join(bench.data, "a"), join(bench.folder, "seal-key")];
  const put = (name: string, text: string): void =>
    writeFileSync(join(dir, name), text, { mode: 0o600 });
  const pem = generateKeyPairSync("ed25519")
    .privateKey.export({ type: "pkcs8", format: "pem" })
    .toString();
  const secrets = {
    identity: readSeedFile(join(dir, "identity")),
    logKey: readSeedFile(join(dir, "log.key")),
    clusterSecret: readSecret(dir)!,
    replaced: createSeedFile(join(dir, "log.key.replaced-0a1b2c3d")),
    aside: createSeedFile(join(dir, "cluster.secret.0123456789abcdef")),
    draft: createSeedFile(join(dir, "identity.4711")),
    temporary: createSeedFile(join(dir, ".cluster.secret.0f.tmp")),
    authority: "ab".repeat(48),
    tlsKey: pem.split("\n")[1]!,
    adminToken: (await loadNode(dir)).adminToken!,
    readToken: "the-read-token-0123456789",
    logToken: "a-log-token-0123456789",
    singleToken: "the-token-of-a-single-node",
    publishKey: "the-key-for-publishing",
    hookAddress: "https://hooks.test/a-secret-path",
    hookToken: "Bearer the-token-of-a-webhook",
    recordAddress: "https://logs.test/another-secret-path",
    recordToken: "the-token-for-the-record",
  };
  await writeSeeds(dir, [secrets.authority]);
  mkdirSync(join(dir, "tls"));
  put("tls/both.pem", `the certificate\n${pem}`);
  mkdirSync(join(dir, "site"));
  put("site/privkey.pem", pem);
  put("tls/read", `${secrets.readToken}\n`);
  put("secret", `${secrets.singleToken}\n`);
  const config = withValues(readFileSync(join(dir, "config.toml"), "utf8"), {
    listen: { readTokenFile: "tls/read", logToken: secrets.logToken, publicCerts: ["site"] },
    requests: { webhook: secrets.recordAddress, webhookToken: secrets.recordToken },
    tls: { cert: "tls/both.pem", key: "tls/both.pem" },
    publish: { accessKey: "publisher", secretKey: secrets.publishKey },
  });
  const hook = `[[webhook]] # "ours"\nname = "app"\nendpoint = "${secrets.hookAddress}"\nauthToken = "${secrets.hookToken}"\n`;
  for (const name of ["config.toml", "config.toml~", "../old-config.toml"])
    put(name, config + hook);
  const keys = (...lines: string[]) => {
    writeFileSync(keyFile, `${lines.join("\n")}\n`);
    return { "seal-key-file": keyFile };
  };
  return {
    dir,
    top: bench.data,
    keyFile,
    secrets,
    put,
    keys,
    [Symbol.asyncDispose]: () => bench[Symbol.asyncDispose](),
  };
}

test("no file has a secret once it is sealed, and unsealing gives every file back", async () => {
  await using node = await prepared();
  const { dir, top, secrets } = node;
  const found = new Set(secretsFoundIn(top, secrets).map((each) => each.split(" ")[0]));
  expect([...found].sort()).toEqual(Object.keys(secrets).sort());
  const { [join(dir, ".cluster.secret.0f.tmp")]: _, ...before } = textsIn(top);
  const [loaded, portable] = [await loadNode(dir), await portableConfig({ dir })];
  await start(dir, node.keys(KEY));
  expect(secretsFoundIn(top, { ...secrets, KEY })).toEqual([]);
  expect(readFileSync(join(dir, "tls/both.pem"), "utf8")).toStartWith("the certificate\n");

  forgetKeys();
  expect(await loadNode(dir)).toEqual(loaded);
  expect(await portableConfig({ dir })).toBe(portable);
  const sealed = textsIn(top);
  await start(dir, { variables: { CAIRN_SEAL_KEY_FILE: "", CAIRN_SEAL_KEY: "" } });
  expect(textsIn(top)).toEqual(sealed);

  await start(dir, node.keys(NEW_KEY, KEY));
  expect(Object.values(textsIn(top)).join()).not.toContain(KEY_ID);
  node.keys(NEW_KEY);
  await start(dir, { "seal-key-file": "" });
  expect(textsIn(top)).toEqual(before);
});

test("what a sealed node writes later is sealed too, and a pasted secret is at the next start", async () => {
  await using node = await prepared();
  const { dir, top } = node;
  await start(dir, node.keys(KEY));
  const later = {
    secret: new Uint8Array(32).fill(7),
    seed: "cd".repeat(48),
    token: "a-later-token-0123456789",
  };
  await replaceSecret(dir, later.secret, []);
  await writeSeeds(dir, [later.seed]);
  expect(secretsFoundIn(top, { ...node.secrets, ...later })).toEqual([]);
  const loaded = await start(dir, { variables: { CAIRN_SECRET: later.token } });
  expect(secretsFoundIn(top, { ...node.secrets, ...later })).toEqual([]);
  expect([readSecret(dir), await readSeeds(dir), loaded.adminToken]).toEqual([
    later.secret,
    [later.seed],
    later.token,
  ]);
  expect(sealGapsOf(loaded)).toEqual({
    files: [],
    skipped: [],
    holding: [],
    keyOnSameDisk: node.keyFile,
  });

  const pasted = "a-pasted-token-0123456789";
  node.put("tls/read", `${pasted}\n${readFileSync(join(dir, "tls/read"), "utf8")}`);
  expect(sealGapsOf(loaded)?.files).toEqual([join(dir, "tls/read")]);
  expect(await start(dir)).toMatchObject({
    readToken: pasted,
    oldReadToken: node.secrets.readToken,
  });
  expect(secretsFoundIn(top, { pasted })).toEqual([]);
});

test("a missing or wrong key stops the start by its name, and changes nothing", async () => {
  await using node = await prepared();
  const { dir, top, keyFile } = node;
  await start(dir, node.keys(KEY));
  const sealed = textsIn(top);
  const refused = (options: Record<string, unknown>, words: string, code = "SEAL_KEY") =>
    expect(start(dir, options)).rejects.toMatchObject({
      code,
      message: expect.stringContaining(words),
    });
  await refused(
    { variables: { CAIRN_SEAL_KEY: NEW_KEY } },
    `sealed with the key ${KEY_ID}, but the variable CAIRN_SEAL_KEY has the key ${NEW_KEY_ID}`,
  );
  await refused({ "seal-key-command": "exit 3" }, "ended with status 3", "UNAVAILABLE");
  await refused({ "seal-key-command": "yes 2>&-" }, "is not a seal key");
  await refused(
    { "seal-key-command": "true", ...node.keys(KEY) },
    "exclude each other",
    "BAD_OPTION",
  );
  await refused(node.keys(NEW_KEY), `the file ${keyFile} has the key ${NEW_KEY_ID}`);
  for (const lines of [
    [""],
    ["short"],
    [NEW_KEY, NEW_KEY, KEY],
    ["é".repeat(40)],
    [COMMENT],
    ['{"errors":["permission denied"],"code":403}'],
  ])
    await refused(node.keys(...lines), `${keyFile} is not a seal key`);
  await refused({ "seal-key-file": "5e".repeat(32) }, "/… (which looks like a key");
  rmSync(keyFile);
  // A supervisor starts the node again after this error, so the key's disk may be mounted late.
  await refused({}, `${keyFile} is missing`, "UNAVAILABLE");
  await refused({ "seal-key-file": "" }, `${keyFile} is missing`);
  expect(textsIn(top)).toEqual(sealed);

  for (const bytes of [
    `\ufeff${KEY}\r\n\r\n`,
    ` ${KEY}`,
    `${COMMENT}\n${KEY}\n`,
    Buffer.from(`\ufeff${KEY}\r\n`, "utf16le"),
  ]) {
    writeFileSync(keyFile, bytes);
    await start(dir);
  }
  expect(textsIn(top)).toEqual(sealed);
});

test("a key that would not last, or would be stolen with the disk, seals nothing", async () => {
  await using node = await prepared();
  const { dir, top, keyFile } = node;
  node.put("key", KEY);
  symlinkSync(join(dir, "key"), `${keyFile}-link`);
  const before = textsIn(top);
  for (const [options, words] of [
    [{ "seal-key-file": `${keyFile}-link` }, "would be stolen with it"],
    [{ "seal-key-command": "cat /proc/sys/kernel/random/uuid" }, "another key each time"],
    [{ ...node.keys(KEY), "secret-file": keyFile }, "holds a token"],
  ] as const)
    await expect(start(dir, options)).rejects.toThrow(words);
  expect(textsIn(top)).toEqual(before);
});

test("a command is not stored, and a client needs no key if the admin token is elsewhere", async () => {
  await using node = await prepared();
  const { dir, top, keyFile, secrets } = node;
  writeFileSync(keyFile, secrets.adminToken);
  await start(dir, { "seal-key-command": `echo ${KEY}`, "secret-file": keyFile });
  expect(secretsFoundIn(top, { KEY })).toEqual([]);
  await expect(start(dir)).rejects.toThrow(
    `sealed with the key ${KEY_ID}, but no seal key is given`,
  );
  expect(await loadForCommand(dir)).toMatchObject({
    adminToken: secrets.adminToken,
    logToken: secrets.adminToken,
  });
});

test("a change of key that fails still asks for the previous key, and any mix of files is finished", async () => {
  await using node = await prepared();
  const { dir, top } = node;
  rmSync(join(dir, ".cluster.secret.0f.tmp"));
  const plain = textsIn(top);
  await start(dir, node.keys(KEY));
  const first = textsIn(top);
  mkdirSync(join(dir, "tls/.read.tmp"));
  await expect(start(dir, node.keys(NEW_KEY, KEY))).rejects.toThrow("EISDIR");
  expect(readSealRecord(dir)?.keyId).toBe(KEY_ID);
  rmSync(join(dir, "tls/.read.tmp"), { recursive: true });
  await start(dir);
  const second = textsIn(top);
  const paths = Object.keys(plain);
  const choices = fc.array(fc.constantFrom(plain, first, second), {
    minLength: paths.length,
    maxLength: paths.length,
  });
  const isFinished = fc.asyncProperty(choices, fc.boolean(), async (chosen, isUnsealed) => {
    for (const [at, path] of paths.entries()) writeFileSync(path, chosen[at]![path]!, "latin1");
    writeFileSync(join(dir, "seal.json"), first[join(dir, "seal.json")]!);
    await start(dir, isUnsealed ? { "seal-key-file": "" } : {});
    expect(textsIn(top)).toEqual(isUnsealed ? plain : second);
  });
  await fc.assert(isFinished, { numRuns: 8 });
});

test("the present key stays while a file needs it that the node cannot seal anew", async () => {
  await using node = await prepared();
  const { dir, keyFile, secrets } = node;
  const outside = `${keyFile}-token`;
  writeFileSync(outside, sealText(sealKeyOfLine(KEY), secrets.adminToken));
  await start(dir, { ...node.keys(KEY), "secret-file": outside });
  const sealed = textsIn(dir);
  const loaded = await start(dir, node.keys(NEW_KEY, KEY));
  const asked = { key: sealKeyOfLine(NEW_KEY), source: null };
  expect(sealGapsOf(loaded, asked)?.holding).toEqual([outside]);
  await start(dir, { "seal-key-file": "" });
  expect(textsIn(dir)).toEqual(sealed);

  writeFileSync(outside, sealText(asked.key, secrets.adminToken));
  await start(dir);
  node.keys(NEW_KEY);
  expect((await start(dir)).adminToken).toBe(secrets.adminToken);
  expect(readSealRecord(dir)?.keyId).toBe(NEW_KEY_ID);
});

test("a secret that the node does not seal is reported", async () => {
  await using node = await prepared();
  const { dir, keyFile, secrets } = node;
  const [token, linked] = [`${keyFile}-token`, join(dir, "tls-auto/authority.key")];
  writeFileSync(token, secrets.adminToken);
  renameSync(linked, `${keyFile}-authority`);
  symlinkSync(`${keyFile}-authority`, linked);
  const loaded = await start(dir, { ...node.keys(KEY), "secret-file": token });
  expect(sealGapsOf(loaded)).toMatchObject({ files: [], skipped: [linked, token] });
});

test("subvolumes, partitions and logical volumes share their disk, and an encrypted one does not", async () => {
  await using bench = await UpBench.open();
  const put = (path: string, text = ""): void => {
    mkdirSync(dirname(join(bench.folder, path)), { recursive: true });
    writeFileSync(join(bench.folder, path), text);
  };
  const link = (path: string, to: string): void => {
    mkdirSync(dirname(join(bench.folder, path)), { recursive: true });
    symlinkSync(join(bench.folder, to), join(bench.folder, path));
  };
  for (const part of ["sda/sda1", "sda/sda2", "sdb/sdb1"]) put(`${part}/partition`);
  put("dm-1/dm/uuid", "CRYPT-LUKS2-1");
  for (const name of ["dm-0", "dm-1"]) link(`${name}/slaves/sda2`, "sda/sda2");
  link("class/block/sda2", "sda/sda2");
  const devices = { "8:1": "sda/sda1", "8:17": "sdb/sdb1", "253:0": "dm-0", "253:1": "dm-1" };
  for (const [number, to] of Object.entries(devices)) link(`dev/block/${number}`, to);
  const diskOf = (device: string, rest = "ext4 /dev/root"): string =>
    disksOfMount(mountIn(`22 1 ${device} / / rw shared:1 - ${rest} rw`), bench.folder)
      .map((path) => basename(path))
      .join();
  expect(Object.keys(devices).map((each) => diskOf(each))).toEqual(["sda", "sdb", "sda", "dm-1"]);
  expect(diskOf("0:31", "btrfs /absent/sda2")).toBe("sda");
  expect(diskOf("0:40", "zfs tank/etc")).toBe(diskOf("0:41", "zfs tank/var"));
  expect(diskOf("0:50", "tmpfs none")).not.toBe(diskOf("0:51", "tmpfs none"));
});

test("the former blocks of a secret are overwritten, unless they still are a file's", async () => {
  await using node = await prepared();
  const { dir, keyFile } = node;
  const former = openSync(join(dir, "identity"), "r");
  linkSync(join(dir, "log.key"), `${keyFile}-copy`);
  await start(dir, node.keys(KEY));
  expect(new Set(readFileSync(former))).toEqual(new Set([0]));
  closeSync(former);
  expect(readSeedFile(`${keyFile}-copy`)).toEqual(node.secrets.logKey);
});

test("a damaged secret stops the start, and is never read as another one", async () => {
  await using node = await prepared();
  const { dir } = node;
  await start(dir, node.keys(KEY));
  node.put("cluster.secret", readFileSync(join(dir, "cluster.secret"), "utf8").slice(0, -9));
  await expect(start(dir, node.keys(NEW_KEY, KEY))).rejects.toThrow(
    "cluster.secret has a sealed secret that is damaged",
  );
  const word = sealWord(sealKeyOfLine(KEY), "a secret of some length");
  const from = "cairn-sealed:".length;
  const isRefused = fc.property(
    fc.integer({ min: from, max: word.length - 2 }),
    fc.constantFrom("", "A", "-", ":", "2"),
    (at, put) => {
      fc.pre(word[at] !== put);
      expect(() => openText("/absent/file", word.slice(0, at) + put + word.slice(at + 1))).toThrow(
        /damaged|is sealed with the key/,
      );
    },
  );
  await fc.assert(isRefused);
});

test("a config keeps its meaning and its comments in any syntax", () => {
  const key = sealKeyOfLine(KEY);
  holdSealKeys([key]);
  const text = `listen = { 'adminToken' = 'a\\"#-token' } # "cairn-sealed:old"\r\npublish.secretKey = """\nthe-key"""\n`;
  const sealed = sealConfig(key, "config.toml", text);
  expect(sealed).not.toMatch(/-token|the-key/);
  expect(openConfig("config.toml", sealed)).toContain('# "cairn-sealed:old"\r\n');
  expect(Bun.TOML.parse(openConfig("config.toml", sealed))).toEqual(Bun.TOML.parse(text));
});

test("the sealed files of format 1 open, and are what this release would write", async () => {
  await using bench = await UpBench.open();
  const dir = join(bench.folder, "a");
  cpSync(join(FIXTURE, "a"), dir, { recursive: true });
  for (const path of filesBelow(dir)) chmodSync(path, 0o600);
  const expected = JSON.parse(readFileSync(join(FIXTURE, "secrets.json"), "utf8"));
  const before = textsIn(dir);
  const node = await start(dir, { variables: { CAIRN_SEAL_KEY: expected.sealKey } });
  expect(textsIn(dir)).toEqual(before);
  expect({
    sealKey: expected.sealKey,
    identity: node.seed.toHex(),
    logKey: node.merge.logSeed?.toHex(),
    clusterSecret: readSecret(dir)?.toHex(),
    authority: (await readSeeds(dir))?.[0],
    adminToken: node.adminToken,
    logToken: node.logToken,
  }).toEqual(expected);
  const pem = join(dir, "tls-auto/node.pem");
  expect(openText(pem, before[pem]!)).toContain("-----BEGIN PRIVATE KEY-----");
  expect(existsSync(join(dir, "lock.node"))).toBe(false);
});
