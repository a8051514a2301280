/** Three real nodes are sealed and change their key one at a time, and a thief gets a copy of one's directory. */
import { afterAll, beforeAll, expect, test } from "bun:test";
import { createPrivateKey } from "node:crypto";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { readSeeds } from "../../src/engine/config/auto-tls-files.ts";
import { readSecret } from "../../src/engine/config/cluster-secret.ts";
import { loadNode } from "../../src/engine/config/config.ts";
import { readSeedFile } from "../../src/engine/config/identity-file.ts";
import { openText } from "../../src/engine/config/seal/texts.ts";
import { sealKeyOfLine } from "../../src/engine/config/seal/words.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { rootCredentials } from "../../src/engine/s3/policy/keys.ts";
import { eventually } from "../cluster/eventually.ts";
import { SECRET, SettingsCluster } from "../cluster/from-settings.ts";
import { secretsFoundIn } from "./secret-search.ts";

const NAMES = ["a", "b", "c"];
const [KEY, NEW_KEY] = [
  "the-first-seal-key-0123456789abcdef",
  "the-second-seal-key-0123456789abcdef",
];
const CONTENT = "what only the holders of a key may read\n".repeat(3_000);
const cluster = new SettingsCluster();
const secrets: Record<string, string | Uint8Array> = {
  SECRET,
  KEY,
  NEW_KEY,
  content: CONTENT.slice(0, 60),
};
let [websitePort, consolePort] = [0, 0];
const inFolder = (name: string): string => join(cluster.bench.folder, name);
const writeKeys = (...keys: string[]): void =>
  writeFileSync(inFolder("seal-key"), keys.join("\n"), { mode: 0o600 });
const run = (...words: string[]) => cluster.bench.run(...words, "--cluster", cluster.path("a"));

async function must(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await run(...words);
  expect(status, stderr).toBe(0);
  return stdout;
}

/** `c` gets its key from a command. */
function begin(name: string, more: Record<string, string> = {}): void {
  const file = inFolder("seal-key");
  const key = name === "c" ? { "seal-key-command": `cat ${file}` } : { "seal-key-file": file };
  cluster.begin(name, NAMES, { ...key, ...more });
}

const healthy = (line: string) =>
  eventually(
    () => run("status"),
    ({ status, stdout }) => status === 0 && stdout.includes(`secrets: ${line}\n`),
    90_000,
    ({ stdout, stderr }) => stdout + stderr + NAMES.map((name) => cluster.output(name)).join("\n"),
  );

async function restart(name: string, line: string): Promise<void> {
  await cluster.signal(name, "SIGTERM");
  begin(name);
  await healthy(line);
}

async function noteSecretsOf(name: string, when: string): Promise<void> {
  const dir = cluster.path(name);
  const { seed, logToken, merge } = await loadNode(dir);
  const pem = join(dir, "tls-auto/node.pem");
  const key = /-----BEGIN PRIVATE.*PRIVATE KEY-----/s.exec(
    openText(pem, readFileSync(pem, "utf8")),
  )![0];
  const found = {
    seed,
    cosignerSeed: merge.cosignerSeed,
    receiptSeed: merge.receiptSeed,
    logToken,
    logKey: readSeedFile(join(dir, "log.key")),
    clusterSecret: readSecret(dir),
    rootKey: rootCredentials(readSecret(dir)!).secretKey,
    authority: (await readSeeds(dir))![0],
    tlsKey: Uint8Array.fromBase64(createPrivateKey(key).export({ format: "jwk" }).d!, {
      alphabet: "base64url",
    }),
  };
  for (const [what, secret] of Object.entries(found))
    secrets[`${what} of ${name} ${when}`] = secret!;
}

async function readsBack(...where: string[]): Promise<void> {
  const to = inFolder("fetched");
  rmSync(to, { force: true });
  const { stderr } = await cluster.bench.run("s3", "cp", "s3://docs/private", to, ...where);
  expect(readFileSync(to, "utf8") === CONTENT, stderr).toBe(true);
}

beforeAll(async () => {
  await cluster.reserve(NAMES);
  cluster.protection = {};
  [websitePort = 0, consolePort = 0] = await findFreePorts(2, [
    cluster.port("a"),
    cluster.port("c", 5),
  ]);
  const ports = { "website-port": String(websitePort), "console-port": String(consolePort) };
  for (const name of NAMES) cluster.begin(name, NAMES, name === "c" ? ports : {});
  await healthy("not sealed on a, b, c");
  writeFileSync(inFolder("private"), CONTENT);
  await must("s3", "bucket", "create", "docs");
  await must("s3", "cp", inFolder("private"), "s3://docs/private", "--sse", "AES256");
  secrets["accessKey"] = JSON.parse(
    await must("s3", "key", "create", "--grant", "docs:r", "--json"),
  ).secretKey;
  secrets["token"] = JSON.parse(
    await must("token", "create", "app", "--grant", "kv:app/*:r", "--json"),
  ).token;
  for (const name of NAMES) await noteSecretsOf(name, "at first");
}, 180_000);
afterAll(() => cluster[Symbol.asyncDispose]());

const sealedOn = (key: string, names: string): string =>
  `sealed with key ${sealKeyOfLine(key).id} on ${names}`;

test("a running cluster is sealed one node at a time, and status and doctor name the others", async () => {
  const before = secretsFoundIn(cluster.path("a"), secrets);
  expect(before).toContain("clusterSecret of a at first in cluster.secret");
  expect(before).toContain("tlsKey of a at first in tls-auto/node.pem");
  writeKeys(KEY);
  await restart("a", `${sealedOn(KEY, "a")}; not sealed on b, c`);
  const { stdout } = await run("doctor");
  expect(stdout).toContain("is not sealed as other nodes are");
  expect(stdout).toContain("is on the same disk as its directory");
  await restart("b", `${sealedOn(KEY, "a, b")}; not sealed on c`);
  // An empty node gets no secret without a key.
  await cluster.loseDisk("c");
  cluster.begin("c", NAMES);
  await cluster.says("c", "c lacks a protection of its cluster, since its secrets are not sealed");
  expect(secretsFoundIn(cluster.path("c"), secrets)).toEqual([]);
  // With one, it seals them from the first write on. It gets back the port that is free.
  await cluster.loseDisk("c");
  const taken = Bun.listen({ hostname: "127.0.0.1", port: consolePort, socket: { data() {} } });
  begin("c");
  await eventually(
    () => run("status"),
    ({ status, stdout }) => status !== 0 && stdout.includes("node c lacks listen.console"),
    90_000,
  ).finally(() => taken.stop(true));
  expect(cluster.output("c")).toMatch(/secrets sealed.*files=0/);
  const site = await fetch(`https://127.0.0.1:${websitePort}/`, {
    tls: { rejectUnauthorized: false },
  });
  expect(site.status).toBe(404);
  await cluster.signal("c", "SIGTERM");
  begin("c", { "console-port": "" });
  await healthy(sealedOn(KEY, "a, b, c"));
  await readsBack("--cluster", cluster.path("a"));
}, 300_000);

test("after rotations, a promotion and a new seal key, no directory has a secret in any file", async () => {
  await must("secret", "rotate", "--yes");
  await must("tls", "rotate", "--yes");
  writeFileSync(inFolder("entry"), "signed by a child process of c");
  await must("log", "promote", "c", "--yes");
  await must("log", "add", inFolder("entry"), "--wait", "signed");
  writeKeys(NEW_KEY, KEY);
  await restart("a", `${sealedOn(NEW_KEY, "a")}; ${sealedOn(KEY, "b, c")}`);
  await restart("b", `${sealedOn(NEW_KEY, "a, b")}; ${sealedOn(KEY, "c")}`);
  await restart("c", sealedOn(NEW_KEY, "a, b, c"));
  writeKeys(NEW_KEY);
  for (const name of ["a", "b"]) await noteSecretsOf(name, "later");
  process.env["CAIRN_SEAL_KEY"] = NEW_KEY;
  await noteSecretsOf("c", "later").finally(() => delete process.env["CAIRN_SEAL_KEY"]);
  const shown = await must("secret", "show", cluster.path("a", "log.key"));
  writeFileSync(inFolder("log.key"), shown, { mode: 0o600 });
  expect(shown).not.toContain("sealed");
  expect(readSeedFile(inFolder("log.key"))).toEqual(secrets["logKey of a at first"] as Uint8Array);
  await must("node", "backup", cluster.path("a"), "--to", inFolder("copy"));
  await readsBack("--cluster", cluster.path("c"));
  await cluster.signal("b", "SIGKILL");
  for (const dir of [cluster.path("a"), cluster.path("b"), cluster.path("c"), inFolder("copy")])
    expect(secretsFoundIn(dir, secrets)).toEqual([]);
}, 300_000);

test("without the key, a copy of a directory neither joins nor decrypts, and a backup restores", async () => {
  writeFileSync(inFolder("passphrase"), "the passphrase of the backup");
  const passphrase = ["--password-file", inFolder("passphrase")];
  await must("backup", "create", "--init", "--to", `dir:${inFolder("backups")}`, ...passphrase);
  // A drill needs no seal key.
  const drill = await cluster.bench.run("backup", "drill", inFolder("backups"), ...passphrase);
  expect(drill.status, drill.stderr).toBe(0);
  const stolen = inFolder("stolen");
  cpSync(cluster.path("b"), stolen, { recursive: true });
  rmSync(inFolder("seal-key"));
  const startCopy = (...words: string[]) =>
    cluster.bench.run("node", "run", "--dir", stolen, ...words);
  const refusal = { status: 2, stderr: expect.stringContaining("error[SEAL_KEY]") };
  expect(await startCopy()).toMatchObject({
    status: 6,
    stderr: expect.stringContaining(`${inFolder("seal-key")} is missing`),
  });
  expect(await startCopy("--seal-key-command", `echo ${KEY}`)).toMatchObject(refusal);
  expect(await cluster.bench.run("node", "recover", stolen, "--yes")).toMatchObject(refusal);
  rmSync(join(stolen, "seal.json"));
  expect(await startCopy()).toMatchObject(refusal);
  // The sealed word is no token, and the admin token was on another disk.
  const word = /cairn-sealed:[\w:-]+/.exec(readFileSync(join(stolen, "config.toml"), "utf8"))![0];
  const ca = readFileSync(join(stolen, "tls-auto/ca-cert.pem"), "utf8");
  const asked = { headers: { authorization: `Bearer ${word}` }, tls: { ca } };
  expect((await fetch(`https://127.0.0.1:${cluster.port("a", 1)}/s3/access`, asked)).status).toBe(
    403,
  );
  expect(secretsFoundIn(stolen, secrets)).toEqual([]);

  for (const name of ["a", "c"]) await cluster.signal(name, "SIGKILL");
  const restored = inFolder("restored");
  const restore = await cluster.bench.run(
    "backup",
    "restore",
    "--from",
    `dir:${inFolder("backups")}`,
    "--dir",
    restored,
    "--nodes",
    "1",
    ...passphrase,
  );
  expect(restore.status, restore.stderr).toBe(0);
  // A trial has a secret of its own, which opens the earlier ones.
  secrets["clusterSecret of the trial"] = readSecret(join(restored, "a")) as Uint8Array;
  // A restored node must be sealed at its first start.
  expect(restore.stderr).toContain("the cluster was sealed");
  expect(await cluster.bench.run("up", "--data", restored, "--run", "true")).toMatchObject({
    status: 2,
    stderr: expect.stringContaining("its secrets are not sealed"),
  });
  writeKeys(KEY);
  const fetching = `${cluster.bench.program[0]} s3 cp s3://docs/private ${inFolder("again")}`;
  const up = Bun.spawn([...cluster.bench.program, "up", "--data", restored, "--run", fetching], {
    env: { ...cluster.bench.env, CAIRN_SEAL_KEY_FILE: inFolder("seal-key") },
    stdout: "ignore",
    stderr: "pipe",
  });
  expect(await up.exited, await up.stderr.text()).toBe(0);
  expect(readFileSync(inFolder("again"), "utf8") === CONTENT).toBe(true);
  expect(secretsFoundIn(restored, secrets)).toEqual([]);
}, 300_000);
