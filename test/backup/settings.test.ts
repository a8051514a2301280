import { expect, test } from "bun:test";
import type { Manifest } from "../../src/engine/backup/repository/manifest.ts";
import {
  differingSettings,
  settingsToRestore,
  withLaterProtection,
} from "../../src/engine/backup/settings.ts";
import { POLICY_FILE } from "../../src/engine/config/witness-config.ts";

const CONFIG = `
[cluster]
id = "00"
[node]
name = "a"
[listen]
admin = "alpha:7102"
adminToken = "new"
oldAdminToken = "old"
nbdAllowPlain = true
[tls]
cert = "cert.pem"
[merge]
backupquorum = 2
[store]
historyBytes = 7
[later]
switch = true
list = [1]
[[member]]
name = "a"
`;

const SUCCESSOR = { nodeCount: 3, hosts: [], isTrial: false };

test("every setting is restored or named, also one that the table lacks", () => {
  const { knobs, settings, notes } = settingsToRestore({ config: CONFIG }, SUCCESSOR);
  expect(knobs).toEqual({ backupquorum: 2 });
  expect(settings).toEqual({
    listen: { adminToken: "new" },
    store: { historyBytes: 7 },
    tls: { cert: "cert.pem" },
  });
  expect(notes[0]).toBe(
    "these settings are not restored: listen.oldAdminToken, listen.nbdAllowPlain, later.switch, later.list",
  );
});

const OUTWARD = `
[listen]
proxies = ["10.0.0.1"]
etcdUrl = "https://etcd.example"
[s3]
publicUrl = "https://s3.example"
[merge]
publish = ["dir:/srv/log"]
witnessPolicy = "/etc/policy"
[[webhook]]
name = "orders"
endpoint = "https://hooks.example"
`;

test("destinations wait for the take-over, and so does a trial's public address", () => {
  const saved = { config: OUTWARD, witnessPolicy: "" };
  const [listen, publicUrl] = [{ proxies: ["10.0.0.1"] }, "https://s3.example"];
  const webhook = { "webhook.orders.endpoint": "https://hooks.example" };
  const outward = {
    ...webhook,
    "merge.publish": ["dir:/srv/log"],
    "merge.witnessPolicy": POLICY_FILE,
  };
  const restored = (place: object) => {
    const { knobs, settings, outward } = settingsToRestore(saved, { ...SUCCESSOR, ...place });
    return { knobs, settings, outward };
  };
  expect(restored({})).toEqual({ knobs: {}, settings: { listen, s3: { publicUrl } }, outward });
  expect(restored({ isTrial: true })).toEqual({
    knobs: {},
    settings: { cluster: { trial: true }, listen },
    outward: { ...outward, "s3.publicUrl": publicUrl },
  });
  expect(restored({ isNewLog: true }).outward).toEqual(webhook);
});

test("a setting that another node had otherwise is named", () => {
  const other = CONFIG.replace('name = "a"', 'name = "b"').replace("= 7", "= 8");
  const differing = differingSettings(CONFIG, [CONFIG, other]);
  expect(differing).toEqual(["store.historyBytes"]);
  expect(settingsToRestore({ config: CONFIG, differing }, SUCCESSOR).notes.at(-1)).toEndWith(
    "values of their own for store.historyBytes",
  );
});

const MUTUAL = `[tls]\ncert = "/c"\nkey = "/k"\nclientCa = "/ca"\nclientCaPorts = ["admin", "nbd"]\n`;

test("[tls] is restored, with the clients' authority if the backup has it, and missing files are named", () => {
  const tls = { cert: "/c", key: "/k", clientCa: "/ca", clientCaPorts: ["admin", "nbd"] };
  const older = settingsToRestore({ config: MUTUAL }, SUCCESSOR);
  expect(older.settings).toEqual({ tls });
  expect(older.notes.join()).toContain("/c (tls.cert), /k (tls.key), /ca (tls.clientCa)");
  expect(settingsToRestore({ config: MUTUAL, clientCa: "pem" }, SUCCESSOR).settings).toEqual({
    tls: { ...tls, clientCa: "clients-ca.crt" },
  });
});

test("a trial issues its own certificates in place of the operator's", () => {
  expect(
    settingsToRestore({ config: MUTUAL, clientCa: "pem" }, { ...SUCCESSOR, hosts: null }).settings,
  ).toEqual({
    tls: { auto: true, clientCa: "clients-ca.crt", clientCaPorts: ["nbd"] },
  });
});

test.each([
  [["127.0.0.1"], ["alpha", "beta"], "auto"],
  [["alpha"], ["alpha", "beta"], "auto"],
  [["127.0.0.1", "127.0.0.1"], ["alpha", "beta"], "auto"],
  [["alpha", "beta"], ["alpha", "beta"], "none"],
  [["alpha", "beta"], ["alpha"], "none"],
  [["127.0.0.1"], ["127.0.0.1", "127.0.0.1"], "none"],
  [["127.0.0.1"], null, "none"],
  [["127.0.0.1"], ["alpha"], "to choose"],
])("members without TLS at %j, restored at %j, have the TLS %p", (saved, hosts, expected) => {
  const members = saved.map((host) => `[[member]]\npeer = "${host}:7101"\n`);
  const config = `[listen]\nadminToken = "a"\n${members.join("")}`;
  const { settings, mustChooseTls } = settingsToRestore(
    { config },
    { ...SUCCESSOR, nodeCount: hosts?.length ?? 3, hosts },
  );
  expect([settings["tls"], mustChooseTls]).toEqual([
    expected === "auto" ? { auto: true } : undefined,
    expected === "to choose",
  ]);
});

test("a later backup replaces the tokens and [tls], but leaves no port without them", () => {
  const restored = (own: string, config: string) => {
    const [before, after] = [
      { config: own, clientCa: "old" },
      { config, clientCa: "new" },
    ];
    const manifest = withLaterProtection(before as Manifest, after as Manifest);
    return { ...Bun.TOML.parse(manifest.config), clientCa: manifest.clientCa };
  };
  const own = `[listen]\nadminToken = "a"\nreadToken = "r"\nlogToken = "l"\n[tls]\nauto = true\n`;
  expect(restored(own, `[listen]\nadminToken = "b"\n${MUTUAL}`)).toEqual({
    listen: { adminToken: "b", logToken: "l" },
    ...Bun.TOML.parse(MUTUAL),
    clientCa: "new",
  });
  expect(restored(own, "")).toEqual({ ...Bun.TOML.parse(own), clientCa: "old" });
});

test("a webhook that a later backup has changed or lacks does not wait for the take-over", () => {
  const hook = (name: string) =>
    `[[webhook]]\nname = "${name}"\nendpoint = "https://${name}.test/"\n`;
  const own = `[requests]\nwebhook = "https://old.test/"\n[s3]\nreads = "local"\n${hook("old")}`;
  const manifest = withLaterProtection(
    { config: own } as Manifest,
    { config: hook("new") } as Manifest,
  );
  const { outward, settings } = settingsToRestore(manifest, {
    nodeCount: 3,
    hosts: [],
    isTrial: false,
  });
  expect([outward, settings["s3"]]).toEqual([
    { "webhook.new.endpoint": "https://new.test/" },
    { reads: "local" },
  ]);
});
