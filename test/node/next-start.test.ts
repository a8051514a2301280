/** What a node says of its next start, on the directories of a release and without a process. */
import { expect, test } from "bun:test";
import { existsSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { parseCommandLine } from "../../src/cmd/cli/parse.ts";
import { previewNextStart } from "../../src/cmd/node/next-start.ts";
import { nodeRun } from "../../src/cmd/node/run.ts";
import { startSettingsOf } from "../../src/cmd/node/start-options.ts";
import { checkNextStart } from "../../src/engine/node/daemon/next-start.ts";
import { ClientPorts } from "../../src/engine/node/http/client-ports.ts";
import { releasedNode } from "./released-settings.ts";
import { settle } from "./started-with.ts";

const NO_TLS = ["--tls-cert=", "--tls-key=", "--tls-ca=", "--tls-client-ca="];

async function started(dir: string, ...words: string[]) {
  const { node } = await settle(dir, {}, [...NO_TLS, ...words]);
  const { options } = parseCommandLine(["node", "run", "--dir", dir, ...words], [nodeRun]);
  const starting = await previewNextStart(options, await startSettingsOf(options));
  return () => checkNextStart(node, starting, new ClientPorts(node, undefined as never, () => {}));
}

test.each([
  ["more.toml", "[merge]\nfailvoer = 1", "failvoer"],
  ["more.toml", '[tls]\ncert = "no.crt"\nkey = "no.key"', "no.crt cannot be read"],
  ["node/config.toml", "[", "config.toml"],
  ["node/cluster.secret", "cut", "cluster.secret"],
  ["node/log.key", "cut", "log.key"],
  ["read-token", "short", "readTokenFile"],
  ["s3-secret", "", "CAIRN_S3_SECRET_KEY"],
])("a start would refuse %s with %j", async (file, text, reason) => {
  await using old = await releasedNode("0.5.0-files");
  writeFileSync(old.path("more.toml"), "");
  writeFileSync(old.path("s3-secret"), "a-secret-of-some-length");
  const key = ["--s3-access-key", "developer", "--s3-secret-key-file", old.path("s3-secret")];
  const ask = await started(old.dir, "--config", old.path("more.toml"), ...key);
  expect(await ask()).toEqual({
    from: "directory",
    refusal: null,
    changesSettings: false,
    onEmptyDir: null,
  });
  writeFileSync(old.path(file), text, { mode: 0o600 });
  expect((await ask()).refusal?.text).toContain(reason);
});

test("the check writes neither new settings nor a new secret", async () => {
  await using old = await releasedNode("0.5.0-single");
  writeFileSync(old.path("more.toml"), "");
  const ask = await started(old.dir, "--single", "--config", old.path("more.toml"));
  const before = readFileSync(old.path("node/config.toml"), "utf8");
  writeFileSync(
    old.path("more.toml"),
    '[listen]\nadminToken = ""\nadminTokenFile = ""\ns3 = "127.0.0.1:9"',
  );
  rmSync(old.path("node/secret"), { force: true });
  expect(await ask()).toMatchObject({ from: "single", refusal: null, changesSettings: true });
  expect(readFileSync(old.path("node/config.toml"), "utf8")).toBe(before);
  expect(existsSync(old.path("node/secret"))).toBe(false);
});

test("the next start is not known if --config is no regular file", async () => {
  await using old = await releasedNode("0.5.0-files");
  const ask = await started(old.dir, "--config", "/dev/null");
  expect((await ask()).refusal).toBeUndefined();
});

test.each([
  ["../policy", [], { logKey: "from-member", witnessPolicy: "kept" }],
  ["policy", [], { logKey: "from-member", witnessPolicy: "from-member" }],
  ["", ["--no-vote"], { logKey: "none", witnessPolicy: "none" }],
])("what an empty directory gets with the policy %j and %j", async (path, more, onEmptyDir) => {
  await using old = await releasedNode("0.5.0-files");
  writeFileSync(old.path("more.toml"), `[merge]\nwitnessPolicy = "${path}"`);
  const peers = ["--name", "a", "--peers", "a=127.0.0.1", "--secret-file", old.path("secret")];
  const ask = await started(old.dir, ...peers, "--config", old.path("more.toml"), ...more);
  expect(await ask()).toMatchObject({ from: "peers", refusal: null, onEmptyDir });
});

test("a start would refuse a journal that it cannot open", async () => {
  await using old = await releasedNode("0.5.0-files");
  const ask = await started(old.dir);
  // Root may open a file of any mode, but cannot follow a link to itself.
  rmSync(old.path("node/accepts.1"), { force: true });
  symlinkSync("accepts.1", old.path("node/accepts.1"));
  expect((await ask()).refusal?.text).toContain("accepts.1");
});

test.each(['[merge]\nwitnessPolicy = "policy"', '[data]\ndirs = ["/mnt/new"]'])(
  "the next start changes the settings after %j",
  async (text) => {
    await using old = await releasedNode("0.5.0-files");
    writeFileSync(old.path("more.toml"), "");
    const ask = await started(old.dir, "--config", old.path("more.toml"));
    writeFileSync(old.path("more.toml"), text);
    expect(await ask()).toMatchObject({ refusal: null, changesSettings: true });
  },
);
