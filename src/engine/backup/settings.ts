/**
 * The settings that a restored cluster takes over from the saved `config.toml`. The table of settings
 * decides which come back, and the restore names each one that it leaves out.
 */

import { fieldsOf, type JsonFields } from "../calls/http-answer.ts";
import { checkedEdit, withValues } from "../config/checked-edit.ts";
import { SERVICE_PORTS } from "../config/config.ts";
import { ALL_TOKEN_NAMES, OLD_TOKEN_NAMES } from "../config/security-config.ts";
import type { SettingEntry } from "../config/settings/entry.ts";
import { SETTINGS, settingOf } from "../config/settings/table.ts";
import { POLICY_FILE } from "../config/witness-config.ts";
import type { ExtraSettings } from "../config/write-config.ts";
import { CLIENT_PORTS } from "../os/descriptors.ts";
import { isLoopback, parseEndpoint } from "../os/endpoint.ts";
import { parsePublicKey } from "../wire/identity.ts";
import type { Manifest } from "./repository/manifest.ts";

/** The file in each restored node's directory that has the clients' authority. */
export const CLIENT_CA_FILE = "clients-ca.crt";
const OWN_CERTIFICATE = ["cert", "key", "ca", "clientCert", "clientKey"];
/** The ports that `cairn up` and the nodes themselves call. */
const PORTS_OF_UP = ["admin", "log"];

type Section = Record<string, ExtraSettings[string][string]>;

export type RestoredSettings = {
  /** The settings of `[merge]`. */
  readonly knobs: Readonly<Record<string, number | string>>;
  readonly settings: ExtraSettings;
  /** The outward settings that stay off until a take-over, by key. */
  readonly outward: Readonly<Record<string, unknown>>;
  /** Notes for the operator about the settings that were not restored. */
  readonly notes: readonly string[];
  /** Whether the one restored node lacks TLS only because a single node has none by default. */
  readonly mustChooseTls: boolean;
};

/** Whether a restore makes a new value for a setting: the nodes' identities and their addresses. */
const isMadeAnew = ({ owner, section, name, isRequired }: SettingEntry): boolean =>
  owner === "identity" ||
  (section === "listen" && (isRequired === true || SERVICE_PORTS.some((port) => port === name)));

/** A config's settings by their keys in the table, without those that a restore makes anew. */
function settingsIn(config: string): Map<string, unknown> {
  const { member: _, webhook = [], ...sections }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  const webhooks = [webhook].flat().map((each) => {
    const { name, ...table } = fieldsOf(each);
    return [`webhook.${name}`, table] as const;
  });
  const all = [...Object.entries(sections), ...webhooks].flatMap(([section, table]) =>
    Object.entries(fieldsOf(table)).map(([name, value]) => [`${section}.${name}`, value] as const),
  );
  const settings = new Map(
    all.filter(([key]) => {
      const entry = settingOf(key);
      return entry === null || !isMadeAnew(entry);
    }),
  );
  // `cairn up` gives each of its nodes a console port by itself.
  const peer = parseEndpoint(String(fieldsOf(sections["listen"])["peer"]));
  if (peer !== null && isLoopback(peer.host)) settings.delete("listen.console");
  return settings;
}

/** What a restore does with a saved setting. One that is `saved` waits for a take-over. */
function fateOf(entry: SettingEntry | null, isTrial: boolean): "restored" | "saved" | "left out" {
  if (entry === null) return "left out";
  const { owner, section, name } = entry;
  if (owner === "cluster")
    return entry.isDestination || (entry.isOutward && isTrial) ? "saved" : "restored";
  // A token that was being replaced ends here. Whom a machine's ports let in is that machine's own choice.
  const comesBack =
    owner === "token"
      ? !Object.values<string>(OLD_TOKEN_NAMES).includes(name)
      : section === "tls" || (entry.isInherited === true && section !== "listen");
  return comesBack ? "restored" : "left out";
}

function membersIn(config: string): JsonFields[] {
  const { member = [] }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  return [member].flat().map(fieldsOf);
}

/** The addresses at which the cluster of a config answers. */
export function addressesIn(config: string): Record<"admins" | "logs" | "publicUrls", string[]> {
  const publicUrl = URL.parse(String(settingsIn(config).get("s3.publicUrl")))?.origin;
  return {
    admins: membersIn(config).map(({ admin }) => String(admin)),
    logs: membersIn(config).map(({ log }) => String(log)),
    publicUrls: publicUrl === undefined ? [] : [publicUrl],
  };
}

/** The receipt key of each member that a config lists. */
export function receiptKeysIn(config: string): Record<string, Uint8Array> {
  return Object.fromEntries(
    membersIn(config).map(({ name, receiptKey }) => [
      String(name),
      parsePublicKey(String(receiptKey)),
    ]),
  );
}

/** Names the settings whose value in any of the `others` configs differs from that in the `saved` config. */
export function differingSettings(saved: string, others: readonly string[]): string[] {
  const own = settingsIn(saved);
  const names = others
    .flatMap((config) => [...settingsIn(config)])
    .filter(([name, value]) => !Bun.deepEquals(own.get(name), value))
    .map(([name]) => name);
  return [...new Set(names)].sort();
}

/** Whether a later backup decides a cluster's setting: one that lets somebody in, or that sends something out. */
const followsLater = ({ owner, isProtection, isDestination }: SettingEntry): boolean =>
  owner === "cluster" && (isProtection || isDestination);

/** Gives a backup the tokens, protections and destinations of a later one, since its own may have been replaced. */
export function withLaterProtection(own: Manifest, later: Manifest): Manifest {
  const [before, after] = [own, later].map(({ config }) => fieldsOf(Bun.TOML.parse(config)));
  const [listen, tls] = [fieldsOf(after?.["listen"]), fieldsOf(after?.["tls"])];
  // Without an admin token or a log token, anyone has their rights. So those are never taken away.
  const tokens = ALL_TOKEN_NAMES.filter(
    (name) => listen["adminToken"] !== undefined && (name !== "logToken" || name in listen),
  );
  const hasTls = tls["auto"] === true || "cert" in tls;
  const tlsKeys = hasTls ? Object.keys({ ...fieldsOf(before?.["tls"]), ...tls }) : [];
  const values: Record<string, Record<string, unknown>> = {
    listen: Object.fromEntries(tokens.map((name) => [name, listen[name]])),
    tls: Object.fromEntries(tlsKeys.map((name) => [name, tls[name]])),
  };
  for (const { section, name } of SETTINGS.filter(followsLater))
    if (section !== "webhook")
      values[section] = { ...values[section], [name]: fieldsOf(after?.[section])[name] };
  const edited = withValues(own.config, values);
  const config = checkedEdit(edited, edited, (root) => {
    if (after?.["webhook"] === undefined) delete root["webhook"];
    else root["webhook"] = after["webhook"];
  });
  const { clientCa } = hasTls ? later : own;
  const { witnessPolicy = own.witnessPolicy } = later;
  const isSame =
    Bun.deepEquals(Bun.TOML.parse(config), before) &&
    clientCa === own.clientCa &&
    witnessPolicy === own.witnessPolicy;
  return isSame
    ? own
    : { ...own, config, clientCa, ...(witnessPolicy !== undefined && { witnessPolicy }) };
}

/** Changes the saved `[tls]` for the restored nodes, and returns the notes on that. */
function adaptTls(tls: Section, hasClientCa: boolean, isLocal: boolean): string[] {
  const notes: string[] = [];
  if (tls["auto"] === true)
    notes.push(
      "the TLS authority is the one that the cluster had at this backup; if that has leaked since, run `cairn tls rotate`",
    );
  if (isLocal) {
    if ("cert" in tls) notes.push("this trial issues its own certificates, as with --tls auto");
    tls["auto"] ||= "cert" in tls;
    for (const key of OWN_CERTIFICATE) delete tls[key];
  }
  const ports = [tls["clientCaPorts"] ?? CLIENT_PORTS].flat().map(String);
  if (isLocal && "clientCa" in tls && ports.some((port) => PORTS_OF_UP.includes(port))) {
    tls["clientCaPorts"] = ports.filter((port) => !PORTS_OF_UP.includes(port));
    notes.push(
      "this trial's admin and log ports need no client certificate, since its nodes have none",
    );
  }
  const missing = [...OWN_CERTIFICATE, ...(hasClientCa ? [] : ["clientCa"])].filter(
    (key) => key in tls,
  );
  if (missing.length > 0)
    notes.push(
      `no node starts without these files, which the backup lacks: ${missing.map((key) => `${tls[key]} (tls.${key})`).join(", ")}${"cert" in tls ? "; or start the nodes with --tls auto" : ""}`,
    );
  if (hasClientCa) {
    tls["clientCa"] = CLIENT_CA_FILE;
    notes.push(`each node has the clients' authority as ${CLIENT_CA_FILE}`);
  }
  return notes;
}

/** Whether the members at these hosts talk to each other over a network. */
const spansMachines = (hosts: readonly string[]): boolean =>
  hosts.length > 1 && !hosts.every(isLoopback);

/** The host of each member that a config lists. */
const memberHostsIn = (config: string): string[] =>
  membersIn(config).map(({ peer }) => parseEndpoint(String(peer))?.host ?? "");

export type RestoredPlace = {
  readonly nodeCount: number;
  /** The hosts of the restored nodes, or null if they run on this machine, which the operator's certificates do not name. */
  readonly hosts: readonly string[] | null;
  readonly isTrial: boolean;
  /** Whether the log has a new origin or key, which its old targets and witnesses would refuse. */
  readonly isNewLog?: boolean;
};

export function settingsToRestore(
  {
    config,
    witnessPolicy,
    clientCa,
    differing = [],
  }: Pick<Manifest, "config" | "witnessPolicy" | "clientCa" | "differing">,
  { nodeCount, hosts, isTrial, isNewLog = false }: RestoredPlace,
): RestoredSettings {
  const saved = settingsIn(config);
  const sections: Record<string, Section> = isTrial ? { cluster: { trial: true } } : {};
  const outward: Record<string, unknown> = {};
  const leftOut: string[] = [];
  for (const [key, value] of saved) {
    const entry = settingOf(key);
    const fate = fateOf(entry, isTrial);
    const isForOldLog = isNewLog && ["merge", "publish"].includes(entry?.section ?? "");
    const lacksFile = key === "merge.witnessPolicy" && witnessPolicy === undefined;
    if (entry !== null && fate === "restored")
      sections[entry.section] = {
        ...sections[entry.section],
        [entry.name]: value as Section[string],
      };
    else if (fate === "saved" && !isForOldLog && !lacksFile) outward[key] = value;
    else leftOut.push(key);
  }
  if ("merge.witnessPolicy" in outward) outward["merge.witnessPolicy"] = POLICY_FILE;
  const { merge, ...settings } = sections;
  const knobs = { ...merge } as Record<string, number | string>;
  const notes: string[] = [];
  for (const [knob, most] of [
    ["backupquorum", nodeCount - 1],
    ["storagequorum", nodeCount],
  ] as const)
    if (Number(knobs[knob]) > most) {
      notes.push(`merge.${knob} was ${knobs[knob]}, and is ${most} in this smaller cluster`);
      knobs[knob] = most;
    }
  if (leftOut.length > 0) notes.push(`these settings are not restored: ${leftOut.join(", ")}`);
  const waiting = Object.keys(outward).join(", ");
  if (waiting !== "") notes.push(`these settings wait for \`cairn backup take-over\`: ${waiting}`);
  const { tls } = settings;
  if (tls !== undefined) notes.push(...adaptTls(tls, clientCa !== undefined, hosts === null));
  const savedHosts = memberHostsIn(config);
  const isPlain = tls?.["auto"] !== true && tls?.["cert"] === undefined;
  if (isPlain && !spansMachines(savedHosts) && spansMachines(hosts ?? [])) {
    settings["tls"] = { ...tls, auto: true };
    notes.push(
      "the saved cluster ran on one machine without TLS; on several it has TLS, so its clients must change to https://, unless you start each node with --tls off",
    );
  }
  const wasSingle = savedHosts.length === 1 && saved.has("listen.adminToken");
  if (differing.length > 0)
    notes.push(
      `the settings are those of one node; others had values of their own for ${differing.join(", ")}`,
    );
  return {
    knobs,
    notes,
    settings,
    outward,
    mustChooseTls: isPlain && wasSingle && nodeCount === 1,
  };
}
