/** config.toml of a node's folder: what is refused, with file, line and key; what is taken, and from where. */

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { chmod, chown, mkdtemp, readFile, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../src/engine/base/errors.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { readCluster } from "../../src/engine/config/cluster-file.ts";
import { initialVoters, loadNode } from "../../src/engine/config/config.ts";
import { exposedFiles } from "../../src/engine/config/key-files.ts";
import { type MemberText, withMember, withoutMember } from "../../src/engine/config/member-text.ts";
import { readRunning, writeRunning } from "../../src/engine/config/running.ts";
import {
  choiceSchema,
  integerSchema,
  listSchema,
  TomlFile,
} from "../../src/engine/config/toml-section.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { writeMemberKeys } from "../../src/engine/node/directory/replace.ts";
import { INVITEE_ROLES } from "../../src/engine/operations/members/roles.ts";
import { parseEndpoint } from "../../src/engine/os/endpoint.ts";
import { lockFile } from "../../src/engine/os/lock.ts";
import { publicKeyText } from "../../src/engine/wire/identity.ts";

let data: string;
let original: string;
const path = (): string => join(data, "a", "config.toml");

beforeAll(async () => {
  data = await mkdtemp(join(tmpdir(), "cairn-config-"));
  await createCluster(data, { nodeCount: 3, knobs: {} });
  original = await readFile(path(), "utf8");
});
afterAll(() => rm(data, { recursive: true }));

/** Loads node a with its config changed; gives the error it ends with. */
async function refusal(change: (text: string) => string): Promise<EngineError> {
  await writeFile(path(), change(original));
  try {
    await loadNode(join(data, "a"));
  } catch (error) {
    if (error instanceof EngineError) return error;
    throw error;
  } finally {
    await writeFile(path(), original);
  }
  throw new Error("it was taken");
}
const lineOf = (text: string, needle: string): number =>
  text.split("\n").findIndex((line) => line.includes(needle)) + 1;
const add =
  (section: string, line: string) =>
  (text: string): string =>
    text.replace(`[${section}]\n`, `[${section}]\n${line}\n`);

describe("valid configurations", () => {
  test("a new cluster of three has the default roles and settings", async () => {
    const { merge, self, members, settings } = await loadNode(join(data, "a"));
    expect(self.roles).toEqual(["primary", "storage", "frontend"]);
    expect(members.map(({ name }) => String(name))).toEqual(["a", "b", "c"]);
    expect(merge).toMatchObject({
      backupquorum: 1,
      storagequorum: 2,
      promiseMs: 60_000,
      intervalMs: 50,
      cosign: "prefer",
      cosignWaitMs: 200,
      storageKeepMs: 3_600_000,
    });
    expect([merge.secondaries, merge.storages, merge.frontends].map(String)).toEqual([
      "b,c",
      "a,b,c",
      "a,b,c",
    ]);
    expect(merge.boot).toBeNull();
    expect(merge.logSeed).not.toBeNull();
    expect((await loadNode(join(data, "b"))).merge.logSeed).toBeNull();
    const name = settings.find(({ key }) => key === "node.name");
    expect(name).toEqual({
      key: "node.name",
      value: "a",
      origin: `config.toml:${lineOf(original, 'name = "a"')}`,
    });
    expect(settings.find(({ key }) => key === "merge.promiseMs")?.origin).toBe("default");
  });

  test("a duration or size may have its unit, but a number in quotes is refused", async () => {
    await writeFile(
      path(),
      `${add("merge", 'promiseMs = "1m30s"')(original)}\n[store]\nhistoryBytes = "64 MiB"\n`,
    );
    const node = await loadNode(join(data, "a"));
    expect([node.merge.promiseMs, node.historyBytes]).toEqual([90_000, 64 * 2 ** 20]);
    expect((await refusal(add("merge", 'promiseMs = "90000"'))).code).toBe("BAD_CONFIG");
  });

  test("a cluster of one needs no secondary and one storage node", async () => {
    const lone = await mkdtemp(join(tmpdir(), "cairn-config-"));
    await createCluster(lone, { nodeCount: 1, knobs: {} });
    expect((await loadNode(join(lone, "a"))).merge).toMatchObject({
      backupquorum: 0,
      storagequorum: 1,
      secondaries: [],
    });
    await rm(lone, { recursive: true });
  });

  test("keys and config are for their owner only", async () => {
    for (const file of ["identity", "log.key", "config.toml"])
      expect(((await stat(join(data, "a", file))).mode & 0o777).toString(8)).toBe("600");
  });
});

describe("invalid configurations", () => {
  test.each([
    [
      "an unknown key",
      add("merge", "backupqorum = 1"),
      "merge.backupqorum is unknown",
      "backupqorum",
    ],
    ["an unknown section", (text: string) => `${text}\n[ftp]\nport = 1\n`, "ftp is unknown", null],
    [
      "a word for a number",
      add("merge", 'promiseMs = "soon"'),
      'merge.promiseMs is "soon": expected a whole number',
      "promiseMs",
    ],
    ["a fraction", add("merge", "promiseMs = 1.5"), "merge.promiseMs is 1.5", "promiseMs"],
    [
      "a negative number",
      add("merge", "backupquorum = -1"),
      "merge.backupquorum is -1",
      "backupquorum",
    ],
    [
      "a number that a double cannot hold",
      add("merge", "storageKeepMs = 9007199254740993"),
      "not TOML",
      "storageKeepMs",
    ],
    [
      "another word",
      add("merge", 'cosign = "maybe"'),
      'merge.cosign is "maybe": expected one of prefer, require',
      "cosign",
    ],
    [
      "another way to copy",
      (text: string) => `${text}\n[sync]\nmode = "quick"\n`,
      'sync.mode is "quick": expected one of full, delta',
      'mode = "quick"',
    ],
    [
      "a resync rate that is not in bytes",
      (text: string) => `${text}\n[volumes]\nresyncBytesPerSecond = 50\n`,
      "volumes.resyncBytesPerSecond is 50: expected 0 for no limit, or a whole number from 1048576 on",
      "resyncBytesPerSecond",
    ],
    [
      "a quorum of more storage nodes than there are",
      add("merge", "storagequorum = 4"),
      "merge.storagequorum is 4, and there are 3",
      "storagequorum",
    ],
    [
      "a promise shorter than four rounds",
      add("merge", "promiseMs = 900"),
      "expected at least 4 × (intervalMs + cosignWaitMs) = 1000",
      "promiseMs",
    ],
    [
      "entries kept for less than their promise",
      add("merge", "storageKeepMs = 59999"),
      "merge.storageKeepMs is 59999, less than promiseMs, 60000",
      "storageKeepMs",
    ],
    [
      "a port too large",
      (text: string) => text.replace(/^admin = .*$/m, 'admin = "127.0.0.1:70000"'),
      "listen.admin is",
      "70000",
    ],
    [
      "an admin port for all without a token",
      (text: string) => text.replace(/^admin = .*$/m, 'admin = "0.0.0.0:7000"'),
      "set listen.adminToken",
      "0.0.0.0",
    ],
    [
      "a token that can be guessed",
      add("listen", 'adminToken = "short"'),
      "listen.adminToken is",
      "adminToken",
    ],
    [
      "a read-only token on a port that is open anyway",
      add("listen", 'readToken = "0123456789abcdef"'),
      "listen.readToken needs listen.adminToken",
      "readToken",
    ],
    [
      "a certificate without its key",
      (text: string) => `${text}[tls]\ncert = "tls.crt"\n`,
      "tls.key is missing",
      "[tls]",
    ],
    [
      "plain NBD beside client certificates",
      (text: string) =>
        `${add("listen", "nbdAllowPlain = true")(text)}[tls]\ncert = "c"\nkey = "k"\nclientCa = "ca"\n`,
      "would admit NBD clients without the certificate",
      "nbdAllowPlain",
    ],
    [
      "ports for client certificates without their authority",
      (text: string) => `${text}[tls]\ncert = "c"\nkey = "k"\nclientCaPorts = ["nbd"]\n`,
      "needs tls.clientCa",
      "clientCaPorts",
    ],
    [
      "a console without S3",
      add("listen", 'console = "127.0.0.1:7107"'),
      "needs listen.s3",
      "console",
    ],
    [
      "websites without S3",
      add("listen", 'website = "127.0.0.1:7108"'),
      "needs listen.s3",
      "website",
    ],
    [
      "public certificates on a node without TLS",
      add("listen", 'publicCerts = ["certs"]'),
      "--tls auto",
      "publicCerts",
    ],
    [
      "a public address with a path",
      (text: string) => `${text}[s3]\npublicUrl = "https://example.com/s3"\n`,
      "without a path",
      "publicUrl",
    ],
    [
      "a URL for etcd clients with a path",
      add("listen", 'etcdUrl = "http://etcd.example:2379/v3"'),
      "without a path",
      "etcdUrl",
    ],
    [
      "an old token without a new one",
      add("listen", 'oldAdminToken = "0123456789abcdef"'),
      "needs listen.adminToken",
      "oldAdminToken",
    ],
    [
      "a read token that is the old admin token",
      add(
        "listen",
        'adminToken = "0123456789abcdefg"\noldAdminToken = "0123456789abcdef"\nreadToken = "0123456789abcdef"',
      ),
      "would not be read-only",
      "readToken",
    ],
    [
      "a node that is no member",
      (text: string) => text.replace('name = "a"', 'name = "z"'),
      "node.name is z, which is not a member",
      'name = "z"',
    ],
    [
      "another node's name",
      (text: string) => text.replace('name = "a"', 'name = "b"'),
      "node.name is b, whose key is",
      'name = "b"',
    ],
    [
      "a reserved name",
      (text: string) => text.replace('name = "b"', 'name = "register"'),
      "node name",
      null,
    ],
    [
      "two primaries",
      (text: string) => text.replace('["secondary"', '["primary"'),
      "only one member may be the primary, not a and b",
      null,
    ],
    [
      "no primary",
      (text: string) => text.replace('["primary"', '["frontend"'),
      "no member has the role primary",
      null,
    ],
    [
      "a primary that is its own secondary",
      (text: string) => text.replace('["primary"', '["primary", "secondary"'),
      "member[0].roles has primary and secondary",
      "primary",
    ],
    [
      "an unknown role",
      (text: string) => text.replace('["primary"', '["boss", "primary"'),
      "member[0].roles is",
      "boss",
    ],
    [
      "a missing key",
      (text: string) => text.replace(/^logKey = .*\n/m, ""),
      "cluster.logKey is missing",
      "[cluster]",
    ],
    [
      "an origin with a plus sign",
      (text: string) => text.replace(/^origin = .*$/m, 'origin = "a+b"'),
      "cluster.origin is",
      "a+b",
    ],
  ] as const)("%s", async (_name, change, says, where) => {
    const error = await refusal(change);
    expect(["BAD_CONFIG", "BAD_NODE_NAME"]).toContain(error.code);
    expect(error.message).toContain(says);
    if (where !== null)
      expect(error.message).toStartWith(`${path()}:${lineOf(change(original), where)}: `);
  });

  test("a duplicate key and invalid TOML are reported with their line", async () => {
    expect((await refusal(add("merge", "promiseMs = 1\npromiseMs = 2"))).message).toContain(
      "not TOML",
    );
    const error = await refusal(add("merge", "promiseMs = = 2"));
    expect(error.message).toStartWith(
      `${path()}:${lineOf(add("merge", "promiseMs = = 2")(original), "= =")}: not TOML`,
    );
  });

  test("an error never prints the token, whether it is too short, not a string or unquoted", async () => {
    for (const token of ['"a secret"', "4242", "secret"]) {
      const { message } = await refusal(add("listen", `adminToken = ${token}`));
      expect(message).toStartWith(`${path()}:${lineOf(original, "[listen]") + 1}: `);
      expect(message).not.toMatch(/secret|4242/);
    }
  });

  test("more copies than there are secondaries is impossible, with a code of its own", async () => {
    expect((await refusal(add("merge", "backupquorum = 3"))).code).toBe("MERGE_QUORUM_IMPOSSIBLE");
  });

  test("a folder without a node, and keys that other users can read", async () => {
    expect(loadNode(join(data, "nowhere"))).rejects.toMatchObject({ code: "NOT_FOUND" });
    await chmod(join(data, "b", "identity"), 0o640);
    await expect(loadNode(join(data, "b"))).rejects.toMatchObject({ code: "IDENTITY_MODE" });
    await chmod(join(data, "b", "identity"), 0o600);
  });

  test("another log's key on the primary", async () => {
    const key = await readFile(join(data, "a", "log.key"), "utf8");
    await writeFile(
      join(data, "a", "log.key"),
      await readFile(join(data, "b", "identity"), "utf8"),
    );
    await expect(loadNode(join(data, "a"))).rejects.toMatchObject({ code: "BAD_CONFIG" });
    await writeFile(join(data, "a", "log.key"), key);
  });
});

describe("a member's new keys", () => {
  test("replace the old ones, and change nothing else in the file", async () => {
    const noted = (text: string): string =>
      text.replace(/^key = (.*)$/gm, "  key   = $1  # ask Anna");
    await writeFile(path(), noted(original));
    const { members } = await loadNode(join(data, "a"));
    const old = publicKeyText(members[1]?.key ?? new Uint8Array(32));
    const key = publicKeyText(new Uint8Array(32).fill(7));
    await writeMemberKeys(path(), nodeId("b"), { key: old });
    expect(await readFile(path(), "utf8")).toBe(noted(original));
    await writeMemberKeys(path(), nodeId("b"), { key });
    expect(await readFile(path(), "utf8")).toBe(noted(original).replace(old, key));
    await writeFile(path(), original);
  });

  test("keep the file's owner and permissions", async () => {
    await chmod(path(), 0o640);
    if (process.getuid?.() === 0) await chown(path(), 1, 2); // an operator writes where a service reads
    const before = await stat(path());
    await writeMemberKeys(path(), nodeId("b"), { key: publicKeyText(new Uint8Array(32).fill(7)) });
    const { ino, mode, uid, gid } = await stat(path());
    expect(ino).not.toBe(before.ino);
    expect({ mode, uid, gid }).toEqual({ mode: before.mode, uid: before.uid, gid: before.gid });
    await writeFile(path(), original);
  });
});

describe("a member's section", () => {
  const textOf = (byte: number): string => publicKeyText(new Uint8Array(32).fill(byte));
  const keys = { key: textOf(7), cosignerKey: textOf(8), receiptKey: textOf(9) };
  const d: MemberText = {
    name: "d",
    roles: INVITEE_ROLES,
    peer: "delta:1",
    log: "delta:2",
    admin: "delta:3",
    ...keys,
  };

  test("is added, changed and removed, and the text around it stays", async () => {
    const noted = original.replace(
      '\n[[member]]\nname = "c"',
      '\n# of Carol\n[[member]]\nname = "c"',
    );
    expect(withoutMember(withMember(noted, d), "d")).toBe(noted);
    expect(withMember(withMember(noted, d), { ...d, peer: "delta:4" })).toBe(
      withMember(noted, { ...d, peer: "delta:4" }),
    );
    const without = withoutMember(noted, "b");
    expect(without).toContain("# of Carol");
    expect(
      (await loadNode(join(data, "a"), without)).members.map(({ name }) => String(name)),
    ).toEqual(["a", "c"]);
    expect(withoutMember(noted, "z")).toBe(noted);
  });

  test("is found however it is formatted", () => {
    for (const line of ['"name" = "b"', "'name'='b'", "\tname = 'b' # the second \"a\""]) {
      const written = original
        .replace('roles = ["secondary", "storage", "frontend"]\n', "")
        .replace('[[member]]\nname = "b"', `[[ member ]] # b\r\nport = 1\n${line}`);
      expect(withoutMember(written, "b")).toBe(withoutMember(original, "b"));
    }
  });

  test("of an added node has no number, so it votes only as the cluster decides, and serves the log", async () => {
    const node = await loadNode(join(data, "a"), withMember(original, d));
    expect(initialVoters(node).map(({ id }) => String(id))).toEqual(["a", "b", "c"]);
    expect([node.merge.frontends, node.merge.storages, node.merge.secondaries].map(String)).toEqual(
      ["a,b,c,d", "a,b,c", "b,c"],
    );
  });
});

describe("cluster.json", () => {
  test("round-trips, and an interrupted creation is finished with the keys that it has", async () => {
    const made = await mkdtemp(join(tmpdir(), "cairn-config-"));
    const first = await createCluster(made, { nodeCount: 2, knobs: { backupquorum: 0 } });
    expect(await readCluster(made)).toEqual(first);
    const identity = await readFile(join(made, "b", "identity"), "utf8");
    await rm(join(made, "cluster.json"));
    await expect(createCluster(made, { nodeCount: 2, knobs: {} })).rejects.toMatchObject({
      code: "NODE_EXISTS",
    }); // it was whole once
    await writeFile(join(made, "making"), "");
    const second = await createCluster(made, { nodeCount: 2, knobs: {} });
    expect(await readFile(join(made, "b", "identity"), "utf8")).toBe(identity);
    expect((await loadNode(join(made, "b"))).clusterId).toEqual(second.id);
    await writeFile(join(made, "cluster.json"), '{"format":2}');
    await expect(readCluster(made)).rejects.toMatchObject({ code: "BAD_CONFIG" });
    await rm(made, { recursive: true });
  });
});

describe("running.json", () => {
  const running = { pid: process.pid, boot: "b", ports: { peer: 1, admin: 2, log: 3 } };

  test("is trusted only for the process that wrote it, not for another with the same pid", async () => {
    await writeRunning(data, running);
    expect(await readRunning(data)).toMatchObject(running);
    const file = join(data, "running.json");
    const text = await readFile(file, "utf8");
    await writeFile(file, text.replace(/"started":"[^"]*"/, '"started":"another-boot:1"'));
    expect(await readRunning(data)).toBeNull();
    await writeFile(file, text.slice(0, 20));
    expect(await readRunning(data)).toBeNull();
  });

  test("without /proc, it is believed while its process holds the node's lock", async () => {
    const write = (pid: number) =>
      writeFile(
        join(data, "running.json"),
        JSON.stringify({ format: 1, ...running, pid, started: null }),
      );
    const lock = await lockFile(join(data, "lock.node"), { busy: "NODE_RUNNING" });
    await write(process.pid + 1);
    expect(await readRunning(data)).toBeNull();
    await write(process.pid);
    expect(await readRunning(data)).toMatchObject(running);
    await lock.release();
    expect(await readRunning(data)).toBeNull();
  });
});

describe("forms", () => {
  test("endpoints", () => {
    expect(parseEndpoint("127.0.0.1:80")).toEqual({ host: "127.0.0.1", port: 80 });
    expect(parseEndpoint("[::1]:0")).toEqual({ host: "::1", port: 0 });
    for (const text of [
      "",
      "127.0.0.1",
      ":80",
      "a:080",
      "a:65536",
      "a b:1",
      "::1:80",
      "a:1/x",
      "http://a:1",
    ])
      expect(parseEndpoint(text)).toBeNull();
  });

  test("an error does not point to the same key in another section", () => {
    const file = new TomlFile("t.toml", "[one]\nx = 1\n[two]\ny = 2\nx = 300\n");
    file.root.table("one").take("x", integerSchema(0, 10));
    expect(() => file.root.table("two").take("x", integerSchema(0, 10))).toThrow(
      "t.toml:5: two.x is 300",
    );
    expect(() =>
      new TomlFile("t.toml", "x = [1]").root.take("x", listSchema(choiceSchema("a"))),
    ).toThrow("t.toml:1: x is [1]: expected a list of: one of a");
  });
});

test("a config that others can read is exposed if its only secret is an S3 key", async () => {
  const dir = join(data, "a");
  await writeFile(path(), original);
  await chmod(path(), 0o644);
  expect(exposedFiles(dir, await loadNode(dir))).toEqual([]);
  await writeFile(path(), `${original}\n[publish]\naccessKey = "id"\nsecretKey = "secret"\n`);
  expect(exposedFiles(dir, await loadNode(dir))).toEqual([{ path: path(), mode: "0644" }]);
});

test("a webhook needs a name of its own and a URL, and its token makes the config a secret", async () => {
  const dir = join(data, "a");
  const hook = (endpoint: string) => `\n[[webhook]]\nname = "main"\nendpoint = "${endpoint}"\n`;
  const loaded = async (more: string) => {
    await writeFile(path(), original + more);
    await chmod(path(), 0o644);
    return loadNode(dir);
  };
  await expect(loaded(hook("ftp://app"))).rejects.toThrow('webhook[0].endpoint is "…"');
  await expect(loaded(hook("http://app").repeat(2))).rejects.toThrow("like that of another");
  expect(exposedFiles(dir, await loaded(`${hook("http://app")}authToken = "x"`))).toHaveLength(1);
});
