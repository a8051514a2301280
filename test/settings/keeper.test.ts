/** The keepers of three nodes, with real directories, around one row in memory. */
import { afterEach, beforeEach, expect, test } from "bun:test";
import { appendFileSync, cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fromUtf8 } from "../../src/engine/base/bytes.ts";
import { nodeId } from "../../src/engine/base/ids.ts";
import { loadNode } from "../../src/engine/config/config.ts";
import { portableConfig, withoutSharedValues } from "../../src/engine/config/portable.ts";
import { typedValueOf } from "../../src/engine/config/settings/commanded.ts";
import { SETTINGS_COPY_FILE } from "../../src/engine/config/settings/copy.ts";
import { checkSettings } from "../../src/engine/health/settings.ts";
import { toPromise } from "../../src/engine/host/task.ts";
import { createCluster } from "../../src/engine/node/directory/cluster-folder.ts";
import { LiveConfig } from "../../src/engine/node/live-config.ts";
import { SettingsService } from "../../src/engine/node/settings/service.ts";
import { ledgerOf } from "../../src/engine/operations/settings/row.ts";
import { putMap } from "../../src/engine/paxos/cluster/cluster-map.ts";
import { FINALIZE_OPS } from "../../src/engine/paxos/cluster/finalized.ts";
import { decideSettings, settingsRowIn } from "../../src/engine/paxos/services/settings-row.ts";
import { Keyring } from "../../src/engine/s3/policy/keys.ts";
import { replicatedKeys } from "../../src/engine/store/keys.ts";
import { refused } from "../../src/engine/wire/messages.ts";

const NAMES = ["a", "b", "c"];
const FIXTURE = "fixtures/formats/shared-settings-v1";
const DONE = { kind: "cluster.is", version: 1, members: [] } as const;
const SECRET = new Uint8Array(32).fill(1);

let data: string;
let rows: Map<string, Uint8Array>;
let keyring: Keyring;
let hasMajority: boolean;
const view = {
  get(key: Uint8Array) {
    const value = rows.get(key.toHex());
    return value === undefined ? null : { value };
  },
} as never;

function apply(ops: readonly { key: Uint8Array; value?: Uint8Array }[]): void {
  for (const { key, value } of ops) rows.set(key.toHex(), value!);
}

function setMembers(names: readonly string[]): void {
  const members = names.map((id, at) => ({
    id: nodeId(id),
    number: at + 1,
    rank: at,
    birth: new Uint8Array(8),
  }));
  apply([putMap({ version: 1, lastNumber: 3, members })]);
}

beforeEach(async () => {
  data = mkdtempSync(join(tmpdir(), "cairn-settings-"));
  await createCluster(data, { nodeCount: 3, knobs: {} });
  [rows, keyring, hasMajority] = [new Map(), new Keyring(SECRET), true];
  setMembers(NAMES);
  apply(FINALIZE_OPS);
});
afterEach(() => rmSync(data, { recursive: true }));

/** Starts a node from its directory. Its periodic job is stopped, so that the test decides when it looks. */
async function start(name: string, lines = "") {
  appendFileSync(join(data, name, "config.toml"), lines);
  const config = new LiveConfig(await loadNode(join(data, name)));
  const service = new SettingsService({
    node: config.node,
    live: config.settings,
    renewCertificate: async () => {},
    events: { info() {}, warn() {} },
    secret: { require: () => keyring, keyring: () => keyring, status: () => ({ isAgreed: true }) },
    replica: { chosen: (read: (view: unknown) => unknown) => read(view) },
    // biome-ignore lint/correctness/useYield: this store answers at once
    *ask(body: { kind: string }) {
      if (!hasMajority) return refused("PAXOS_NO_QUORUM", "no majority");
      if (body.kind === "cluster.read") return DONE;
      const { ops, outcome } = decideSettings(body as never, view, DONE);
      apply(ops);
      return outcome;
    },
  } as never);
  await service.close();
  const set = (values: Record<string, string>) =>
    service.change(
      Object.fromEntries(
        Object.entries(values).map(([key, text]) => [key, typedValueOf(key, text)]),
      ),
    );
  await service.report();
  return {
    config,
    node: config.node,
    service,
    set,
    look: () => toPromise(service.keeper.follow()),
  };
}
type Started = Awaited<ReturnType<typeof start>>;
const startAll = async () => [await start("a"), await start("b"), await start("c")] as const;
const findingsOf = (...all: Started[]) =>
  checkSettings({
    nodes: all.map(({ node, service }) => ({
      id: node.self.name,
      facts: { settings: service.problems() },
    })),
  } as never).map(({ problem }) => problem);

test("a live setting applies on every node, and another waits for the restart, which doctor asks for", async () => {
  const [a, b] = await startAll();
  const { s3 } = b.node;
  await a.set({
    "s3.gcGraceMs": "2h",
    "listen.proxies": "10.0.0.5, 10.0.0.6",
    "merge.intervalMs": "70",
  });
  await b.look();
  expect([s3.gcGraceMs, b.node.proxies, b.node.merge.intervalMs]).toEqual([
    7_200_000,
    ["10.0.0.5", "10.0.0.6"],
    50,
  ]);
  expect(findingsOf(b)).toEqual(["it does not run the cluster's value of merge.intervalMs yet"]);
  const again = await start("b");
  expect([again.node.merge.intervalMs, findingsOf(again)]).toEqual([70, []]);
});

test("a node that was away takes the stored settings before it serves, without a round trip", async () => {
  const [a, b] = await startAll();
  await a.set({ "listen.proxies": "10.0.0.5" });
  hasMajority = false;
  b.service.keeper.adoptStored();
  expect(b.node.proxies).toEqual(["10.0.0.5"]);
});

test("a node whose store lags does not go back to older settings", async () => {
  const [a] = await startAll();
  await a.set({ "listen.proxies": "10.0.0.4" });
  const older = new Map(rows);
  await a.set({ "listen.proxies": "10.0.0.5" });
  [rows, hasMajority] = [older, false];
  a.service.keeper.adoptStored();
  await expect(a.look()).rejects.toMatchObject({ code: "PAXOS_NO_QUORUM" });
  expect(a.node.proxies).toEqual(["10.0.0.5"]);
});

test("without a majority a node starts from its copy, and an edit of its file counts at once", async () => {
  const [a] = await startAll();
  await a.set({ "s3.domain": "old.test", "s3.reads": "local" });
  hasMajority = false;
  const again = await start("a", '[s3]\ndomain = "new.test"\n');
  expect([again.node.s3.domain, again.node.s3.reads]).toEqual(["new.test", "local"]);
  await expect(again.set({ "s3.reads": "" })).rejects.toMatchObject({ code: "PAXOS_NO_QUORUM" });
  hasMajority = true;
  await again.look();
  expect((await start("b")).node.s3.domain).toBe("new.test");
});

test.each([
  [{ "s3.gcGraceMs": "soon" }, "expected a whole number"],
  [{ "s3.gcGraceMs": "1h", "merge.promiseMs": "900" }, "at least 4 ×"],
  [{ "merge.backupquorum": "3" }, "there are 2 secondaries"],
  [{ "requests.webhookToken": "token" }, "needs requests.webhook"],
  [{ "webhook.orders.authToken": "token" }, "needs webhook.orders.endpoint"],
  [{ "merge.witnessPolicy": "absent.policy" }, "absent.policy"],
  [{ "listen.proxies": "0.0.0.0/0" }, "not every address"],
  [{ "node.lanes": "2" }, "each node's own files"],
  [{ "listen.adminToken": "0123456789abcdef" }, "each node's own files"],
  [{ "s3.gcGrace": "1h" }, "is no setting"],
])("%j is refused, and nothing is stored", async (values, message) => {
  const [a] = await startAll();
  const before = settingsRowIn(view);
  await expect((async () => a.set(values))()).rejects.toThrow(message);
  expect(settingsRowIn(view)).toEqual(before);
});

test("files that contradict a command stop no node, and do not reach the others", async () => {
  const [a, b] = await startAll();
  await a.set({ "merge.promiseMs": "2s", "s3.domain": "s3.test" });
  const path = join(data, "c", "config.toml");
  writeFileSync(path, readFileSync(path, "utf8").replace("[merge]\n", "$&intervalMs = 1000\n"));
  const c = await start("c");
  expect([c.node.merge.intervalMs, c.node.merge.promiseMs, c.node.s3.domain]).toEqual([
    1_000,
    60_000,
    "s3.test",
  ]);
  expect(findingsOf(c).join()).toContain(
    "contradict the cluster's settings: merge.promiseMs is 2000",
  );
  await b.look();
  expect((await start("b")).node.merge).toMatchObject({ intervalMs: 50, promiseMs: 2_000 });
});

test("a damaged copy stops no node, and is written again", async () => {
  const [a] = await startAll();
  await a.set({ "s3.domain": "s3.test" });
  writeFileSync(join(data, "a", SETTINGS_COPY_FILE), '{"version":');
  expect((await loadNode(join(data, "a"))).s3.domain).toBeNull();
  await start("a");
  expect((await loadNode(join(data, "a"))).s3.domain).toBe("s3.test");
});

test("a secret is encrypted in the row, again after a rotation, and is never reported", async () => {
  const [a, b] = await startAll();
  await a.set({ "webhook.orders.endpoint": "https://app.test/hush" });
  const shown = JSON.stringify(await b.service.report());
  expect(b.node.webhooks).toEqual([
    { name: "orders", endpoint: "https://app.test/hush", authToken: null },
  ]);
  expect(shown + fromUtf8(settingsRowIn(view)!.json)).not.toContain("hush");
  const opensWith = (ring: Keyring) =>
    ledgerOf(settingsRowIn(view)!, {
      isSecret: (key: string) => key.startsWith("webhook"),
      keyring: () => ring,
    } as never) !== null;
  keyring = new Keyring(new Uint8Array(32).fill(2), [SECRET]);
  await b.look();
  expect([opensWith(new Keyring(SECRET)), opensWith(keyring)]).toEqual([false, true]);
  // This rotation gives the old secrets up.
  keyring = new Keyring(new Uint8Array(32).fill(3));
  await b.look();
  expect((await start("c")).node.webhooks).toEqual(b.node.webhooks);
});

test("until the upgrade is finalized nothing is stored, and then no node changes its behaviour", async () => {
  rows.set(replicatedKeys.serviceFormat("cluster").toHex(), Uint8Array.of(9));
  const all = [
    await start("a", '[s3]\ndomain = "a.test"\ngcGraceMs = "2h"\n'),
    await start("b", "[s3]\ngcGraceMs = 7200000\n"),
    await start("c", '[s3]\ngcGraceMs = "120m"\nreads = "linearizable"\n'),
  ];
  await expect(all[0]!.set({ "s3.reads": "local" })).rejects.toThrow("node finalize");
  expect([settingsRowIn(view), findingsOf(...all)]).toEqual([null, []]);
  apply(FINALIZE_OPS);
  for (const each of [...all, ...all]) await each.look();
  expect(all.map(({ node }) => node.s3.domain)).toEqual(["a.test", null, null]);
  expect(findingsOf(...all)).toEqual([
    "the nodes' files disagree on s3.domain, so each node keeps its own value",
  ]);
});

test("a cluster whose files name nothing writes no row, and its first edit counts for all", async () => {
  const [, b] = await startAll();
  expect(settingsRowIn(view)).toBeNull();
  await start("a", '[s3]\ndomain = "s3.test"\n');
  await b.look();
  expect([b.node.s3.domain, findingsOf(b)]).toEqual(["s3.test", []]);
});

test("a row that another node has just replaced is not overwritten", async () => {
  const [a] = await startAll();
  await a.set({ "s3.reads": "local" });
  const row = settingsRowIn(view)!;
  expect(decideSettings({ kind: "cluster.settings", ...row }, view, DONE)).toMatchObject({
    ops: [],
    outcome: { code: "NODE_CHANGED" },
  });
});

test("a quorum from a command follows the members, and a promotion overrules it", async () => {
  const [a, b] = await startAll();
  await a.set({ "merge.backupquorum": "2" });
  await b.look();
  const text = readFileSync(join(data, "b", "config.toml"), "utf8");
  const without = text.slice(0, text.lastIndexOf("[[member]]"));
  expect((await loadNode(join(data, "b"), without)).merge.backupquorum).toBe(1);
  // The files already name the promotion's quorum, so only a command can make it count.
  writeFileSync(
    join(data, "a", "config.toml"),
    readFileSync(join(data, "a", "config.toml"), "utf8").replace(
      "[merge]\n",
      "$&backupquorum = 1\n",
    ),
  );
  const primary = await start("a");
  await primary.set({ "merge.backupquorum": "2" });
  primary.config.stateBackupQuorum = (quorum) =>
    primary.set({ "merge.backupquorum": String(quorum) });
  await primary.config.takeTerm({ epoch: 2, primary: "a", backupquorum: 1 } as never);
  expect((await loadNode(join(data, "a"))).merge.backupquorum).toBe(1);
});

test("a backup gets the values in effect, and a joining node's file none that the ledger has", async () => {
  await start("a", '[s3]\ndomain = "s3.test"\n');
  await start("b", '[s3]\ndomain = "s3.test"\n');
  const c = await start("c", '[s3]\ndomain = "s3.test"\n');
  await c.set({ "s3.reads": "local", "webhook.orders.endpoint": "https://app.test/" });
  const text = await portableConfig(c.node);
  expect(Bun.TOML.parse(text)).toMatchObject({
    s3: { domain: "s3.test", reads: "local" },
    webhook: [{ name: "orders", endpoint: "https://app.test/" }],
  });
  const joining = withoutSharedValues(text, { ...c.node, ledger: c.config.settings.ledger });
  expect(joining).not.toMatch(/s3\.test|local|orders/);
});

test("the row and the copy of format 1 open", async () => {
  cpSync(join(FIXTURE, SETTINGS_COPY_FILE), join(data, "a", SETTINGS_COPY_FILE));
  const expected = {
    proxies: ["10.0.0.5"],
    webhooks: [{ name: "orders", endpoint: "https://app.test/hush" }],
  };
  expect(await loadNode(join(data, "a"))).toMatchObject(expected);
  rows.set(
    replicatedKeys.settings().toHex(),
    Uint8Array.fromHex(readFileSync(join(FIXTURE, "row.hex"), "utf8").trim()),
  );
  expect((await start("b")).node).toMatchObject(expected);
});
