/**
 * Gives a real cluster every setting of the table, replaces a node and makes both kinds of restore. What each
 * directory then has must be what the setting's entry promises.
 */
import { expect } from "bun:test";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { loadSettings, type NodeSettings } from "../../src/engine/config/config.ts";
import type { SettingEntry } from "../../src/engine/config/settings/entry.ts";
import { SETTINGS, settingOf } from "../../src/engine/config/settings/table.ts";
import { findFreePorts } from "../../src/engine/node/directory/cluster-folder.ts";
import { authorityBundleOf, issueNodeCertificate } from "../../src/engine/node/tls/x509.ts";
import { authoritySeedOf, validityAt } from "../../src/engine/operations/authority.ts";
import { eventually } from "../cluster/eventually.ts";
import { SettingsCluster } from "../cluster/from-settings.ts";

const NAMES = ["a", "b", "c"];
/** Some settings exclude each other, so one cluster has the first kind and another the second. */
export type Variant = "issued" | "own";
type Values = Record<string, unknown>;

/** Every node's line gives these, in `--peers` and `--secret-file`. */
export const FROM_THE_LINE = [
  ...["peer", "admin", "log", "nbd", "s3", "etcd"].map((port) => `listen.${port}`),
  ...["listen.adminToken", "listen.oldAdminToken", "listen.adminTokenFile"],
];

/** A value for each setting that is not its default. `ports` are free ones on loopback. */
export function samplesOf(variant: Variant, folder: string, ports: readonly number[]): Values {
  const [pem, ca] = [join(folder, "certs/fullchain.pem"), join(folder, "ca.pem")];
  const url = `http://127.0.0.1:${ports[2]}`;
  const tokens = ["Read", "Log", "Join"].flatMap((name) =>
    variant === "own"
      ? [[`listen.${name.toLowerCase()}TokenFile`, join(folder, name)]]
      : [
          [`listen.${name.toLowerCase()}Token`, `hush-new-${name}-0123456789`],
          [`listen.old${name}Token`, `hush-old-${name}-0123456789`],
        ],
  );
  const certificate =
    variant === "own"
      ? {
          "tls.cert": pem,
          "tls.key": pem,
          "tls.ca": ca,
          "tls.clientCert": pem,
          "tls.clientKey": pem,
        }
      : { "tls.auto": true, "tls.names": ["more.test"], "tls.lifetimeMs": 86_400_000 };
  const numbers = SETTINGS.flatMap(({ key, default: value }) =>
    typeof value === "number" && value > 0 && !key.startsWith("cluster.") ? [[key, 2 * value]] : [],
  );
  return {
    ...Object.fromEntries([...numbers, ...tokens]),
    ...certificate,
    ...{ "tls.clientCa": ca, "tls.clientCaPorts": ["etcd"], "tls.clientCertAuth": true },
    ...{ "node.zone": "rack-1", "node.lanes": 1, "sync.mode": "delta" },
    ...{ "data.dirs": [join(folder, "disk")], "data.useOwnDir": false },
    "listen.console": `127.0.0.1:${ports[0]}`,
    "listen.website": `127.0.0.1:${ports[1]}`,
    "listen.publicCerts": [join(folder, "certs")],
    "listen.etcdUrl": url,
    ...{ "listen.websitePlain": true, "listen.nbdAllowPlain": true, "listen.nbdAllowAnyone": true },
    ...{ "listen.localUsers": ["12345"], "listen.proxies": ["10.0.0.5"] },
    ...{ "merge.backupquorum": 2, "merge.storagequorum": 3, "merge.cosign": "require" },
    ...{ "merge.failover": "auto", "merge.processes": "separate", "log.rekor": true },
    "merge.witnessPolicy": join(folder, "witness.policy"),
    "merge.publish": [`dir:${join(folder, "published")}`],
    ...{ "publish.endpoint": url, "publish.region": "north" },
    ...{ "publish.accessKey": "id", "publish.secretKey": "hush-publish" },
    ...{ "volumes.resyncBytesPerSecond": 2 ** 21, "volumes.onOutage": "error" },
    ...{ "s3.gateway": "slaves-only", "s3.reads": "local", "s3.signatureV2": false },
    ...{ "s3.domain": "s3.test", "s3.websiteDomain": "sites.test", "s3.publicUrl": url },
    ...{ "s3.transitBytes": 2 ** 26, "requests.bytesMax": 2 ** 21, "requests.reads": true },
    ...{ "requests.webhook": `${url}/hush`, "requests.webhookToken": "hush-record" },
    ...{ "webhook.main.endpoint": `${url}/hush`, "webhook.main.authToken": "hush-events" },
  };
}

const entryOf = (key: string): SettingEntry => settingOf(key)!;
const those = (values: Values, isChosen: (entry: SettingEntry) => boolean): Values =>
  Object.fromEntries(Object.entries(values).filter(([key]) => isChosen(entryOf(key))));

/** Which of the samples a directory has. A token's file counts by the token, which may be inlined. */
function keptIn(node: NodeSettings, samples: Values): string[] {
  return Object.keys(samples).filter((key) => {
    const [, token] = /^listen\.(\w+Token)File$/.exec(key) ?? [];
    if (token !== undefined)
      return node[token as "readToken"] === readFileSync(String(samples[key]), "utf8");
    const { value } =
      node.settings.find((each) => each.key === key && !each.origin.startsWith("default")) ?? {};
    // A restore brings the clients' authority along, under a name of its own.
    const isSameFile =
      key === "tls.clientCa" &&
      node.tls?.clientCa != null &&
      readFileSync(node.tls.clientCa, "utf8") === readFileSync(String(samples[key]), "utf8");
    return isSameFile || Bun.deepEquals(value, samples[key]);
  });
}

function writeFiles(folder: string): void {
  const seeds = [authoritySeedOf(new Uint8Array(32))] as const;
  const pem = issueNodeCertificate(
    seeds,
    { name: "any", names: ["127.0.0.1"] },
    validityAt(Date.now(), 100 * 86_400_000),
  );
  for (const name of ["certs", "disk"]) mkdirSync(join(folder, name));
  const files = {
    "certs/fullchain.pem": pem,
    "certs/privkey.pem": pem,
    "ca.pem": authorityBundleOf(seeds),
    "witness.policy": "quorum none\n",
    passphrase: "a passphrase for this test",
    ...Object.fromEntries(["Read", "Log", "Join"].map((name) => [name, `hush-${name}-0123456789`])),
  };
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(folder, name), text, { mode: 0o600 });
}

export async function checkTable(variant: Variant): Promise<void> {
  await using cluster = await new SettingsCluster().reserve(NAMES);
  cluster.protection = {};
  const { folder } = cluster.bench;
  writeFiles(folder);
  const samples = samplesOf(variant, folder, await findFreePorts(3));
  let printed = "";
  const must = async (...words: string[]): Promise<string> => {
    const { status, stdout, stderr } = await cluster.bench.run(...words, "--timeout", "60s");
    expect(status, stdout + stderr).toBe(0);
    printed += stdout + stderr;
    return stdout;
  };
  const at = ["--cluster", cluster.path("a")];
  const begin = (name: string, values: Values): void => {
    const lines = Object.entries(values).map(
      ([key, value]) => `${key} = ${JSON.stringify(value)}\n`,
    );
    writeFileSync(join(folder, `${name}.toml`), lines.join(""), { mode: 0o600 });
    cluster.begin(name, NAMES, { config: join(folder, `${name}.toml`) });
  };
  const started = async (...names: string[]): Promise<void> => {
    for (const name of names) await cluster.says(name, "node started");
    await eventually(
      () => cluster.bench.run("config", "get", "merge.failover", ...at),
      ({ stdout, stderr }) =>
        stderr === "" && /from `config set`|from the files of a, b, c/.test(stdout),
      60_000,
    );
  };

  // Only `c` has the settings that two nodes on one machine cannot share.
  const own = those(samples, ({ owner }) => owner !== "cluster");
  const common = those(
    own,
    ({ owner, section, isInherited }) =>
      owner === "token" || section === "tls" || isInherited === true,
  );
  for (const name of NAMES) begin(name, name === "c" ? own : common);
  await started(...NAMES);
  const pairs = Object.entries(those(samples, ({ owner }) => owner === "cluster")).map(
    ([key, value]) => {
      if (!entryOf(key).isSecret) return `${key}=${JSON.stringify(value)}`;
      writeFileSync(join(folder, key), String(value));
      return `${key}=@${join(folder, key)}`;
    },
  );
  await must("config", "set", ...pairs, ...at);
  expect(keptIn(await loadSettings(cluster.path("c")), samples)).toEqual(Object.keys(samples));
  const reported = (await must("config", "get", "--json", ...at))
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  const waiting = reported.filter(({ others }) =>
    others.some(({ how }: { how: string }) => how === "runs"),
  );
  // A founder has this value already.
  const needsRestart = ({ key, owner, isLive }: SettingEntry) =>
    owner === "cluster" && !isLive && key !== "merge.failover";
  expect(waiting.map(({ key }) => key).sort()).toEqual(
    Object.keys(those(samples, needsRestart)).sort(),
  );
  await must("config", "show", "--dir", cluster.path("c"));
  const repository = [join(folder, "backups"), "--passphrase-file", join(folder, "passphrase")];
  await must("backup", "create", ...repository, "--init", ...at);

  await cluster.loseDisk("c");
  begin(
    "c",
    those(
      own,
      ({ section, name }) =>
        section === "tls" && !name.startsWith("clientC") && name !== "clientKey",
    ),
  );
  await cluster.says("c", "lacks a protection of its cluster");
  await cluster.loseDisk("c");
  const line = those(own, ({ section }) => section === "tls");
  begin("c", line);
  await started("c");
  const comesBack = ({ key, owner, isInherited, isRemembered }: SettingEntry): boolean =>
    owner !== "machine" || isInherited === true || isRemembered === true || key in line;
  expect(keptIn(await loadSettings(cluster.path("c")), samples)).toEqual(
    Object.keys(those(samples, comesBack)),
  );

  const restore = async (name: string, kind: RegExp, ...words: string[]): Promise<string[]> => {
    const before = printed.length;
    await must("backup", "restore", ...repository, "--dir", join(folder, name), "--yes", ...words);
    expect(printed.slice(before)).toMatch(kind);
    return keptIn(await loadSettings(join(folder, name, "a")), samples);
  };
  const peers = ["--peers", cluster.peers(NAMES)];
  const trial = await restore("trial", /is a trial/, ...peers);
  await cluster.kill(...NAMES);
  const successor = await restore("successor", /succe/, ...peers, "--accept-fork");
  for (const key of Object.keys(samples)) {
    const { owner, section, name, isOutward, isDestination, isProtection } = entryOf(key);
    const found = { key, trial: trial.includes(key), successor: successor.includes(key) };
    if (owner === "cluster")
      expect(found).toEqual({ key, trial: !isOutward, successor: !isDestination });
    else if (isOutward || section === "data" || name.startsWith("old"))
      expect(found).toEqual({ key, trial: false, successor: false });
    else if (isProtection) expect(found).toEqual({ key, trial: true, successor: true });
  }

  const secrets = Object.values(those(samples, ({ isSecret }) => isSecret));
  expect(secrets.every((each) => String(each).includes("hush"))).toBe(true);
  const stored = readFileSync(cluster.path("a", "store/data.mdb"), "latin1");
  expect(
    [printed, stored, ...NAMES.map((name) => cluster.output(name))].map((text) =>
      text.includes("hush"),
    ),
  ).not.toContain(true);
}
