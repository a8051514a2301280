/**
 * The settings that a restored cluster takes over from the saved `config.toml`. Every setting comes
 * back unless it belongs to the old machines, and the restore names each one that it leaves out.
 */

import { fieldsOf, type JsonFields } from "../calls/http-answer.ts";
import { withValues } from "../config/checked-edit.ts";
import { ALL_TOKEN_NAMES } from "../config/security-config.ts";
import { POLICY_FILE } from "../config/witness-config.ts";
import type { ExtraSettings } from "../config/write-config.ts";
import { CLIENT_PORTS } from "../os/descriptors.ts";
import { isLoopback, parseEndpoint } from "../os/endpoint.ts";
import { parsePublicKey } from "../wire/identity.ts";
import type { Manifest } from "./repository/manifest.ts";

/** The settings for the nodes' identities and addresses. A restored cluster has its own. */
const IDENTITY = /^(cluster\.|node\.name$|listen\.(peer|admin|log|nbd|s3|etcd)$)/;
/**
 * These settings would let a test restore reach the old cluster's files, clients, webhook or witnesses. The proxies
 * come back, since a policy could otherwise take a proxy's address for that of every client.
 */
const LEFT_OUT =
  /^(tls\.clientCaEndsConnections$|data\.|publish\.|node\.|listen\.(?!((admin|read|log|join)Token|proxies)$)|requests\.webhook|merge\.(publish|witnessPolicy)$)/;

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
  /** Notes for the operator about the settings that were not restored. */
  readonly notes: readonly string[];
  /** Whether the one restored node lacks TLS only because a single node has none by default. */
  readonly mustChooseTls: boolean;
};

/** A config's settings by `section.key`, without the identity and the members. */
function settingsIn(config: string): Map<string, unknown> {
  const { member: _, ...sections }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  const all = Object.entries(sections).flatMap(([section, table]) =>
    Object.entries(fieldsOf(table)).map(([key, value]) => [`${section}.${key}`, value] as const),
  );
  return new Map(all.filter(([name]) => !IDENTITY.test(name)));
}

/** Whether the node of this config listens only on loopback, as those of a trial do. */
export function isOnLoopback(config: string): boolean {
  const { listen }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  return Object.entries(fieldsOf(listen))
    .filter(([key]) => IDENTITY.test(`listen.${key}`))
    .every(([, address]) => isLoopback(parseEndpoint(String(address))?.host ?? ""));
}

/** The receipt key of each member that a config lists. */
export function receiptKeysIn(config: string): Record<string, Uint8Array> {
  const { member }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  const members = Array.isArray(member) ? member.map(fieldsOf) : [];
  return Object.fromEntries(
    members.map(({ name, receiptKey }) => [String(name), parsePublicKey(String(receiptKey))]),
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

/** Gives a backup the tokens, the proxies and the TLS settings of a later one, since its own may have been replaced. */
export function withLaterProtection(own: Manifest, later: Manifest): Manifest {
  const [before, after] = [own, later].map(({ config }) => fieldsOf(Bun.TOML.parse(config)));
  const [listen, tls] = [fieldsOf(after?.["listen"]), fieldsOf(after?.["tls"])];
  // Without an admin token or a log token, anyone has their rights. So those are never taken away.
  const tokens = ALL_TOKEN_NAMES.filter(
    (name) => listen["adminToken"] !== undefined && (name !== "logToken" || name in listen),
  );
  const hasTls = tls["auto"] === true || "cert" in tls;
  const tlsKeys = hasTls ? Object.keys({ ...fieldsOf(before?.["tls"]), ...tls }) : [];
  const config = withValues(own.config, {
    listen: Object.fromEntries([...tokens, "proxies"].map((name) => [name, listen[name]])),
    tls: Object.fromEntries(tlsKeys.map((name) => [name, tls[name]])),
  });
  const { clientCa } = hasTls ? later : own;
  const isSame = Bun.deepEquals(Bun.TOML.parse(config), before) && clientCa === own.clientCa;
  return isSame ? own : { ...own, config, clientCa };
}

/** Changes the saved `[tls]` for the restored nodes, and returns the notes on that. */
function adaptTls(tls: Section, hasClientCa: boolean, isTrial: boolean): string[] {
  const notes: string[] = [];
  if (tls["auto"] === true)
    notes.push(
      "the TLS authority is the one that the cluster had at this backup; if that has leaked since, run `cairn tls rotate`",
    );
  if (isTrial) {
    if ("cert" in tls) notes.push("this trial issues its own certificates, as with --tls auto");
    tls["auto"] ||= "cert" in tls;
    for (const key of OWN_CERTIFICATE) delete tls[key];
  }
  const ports = [tls["clientCaPorts"] ?? CLIENT_PORTS].flat().map(String);
  if (isTrial && "clientCa" in tls && ports.some((port) => PORTS_OF_UP.includes(port))) {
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
function memberHostsIn(config: string): string[] {
  const { member }: JsonFields = fieldsOf(Bun.TOML.parse(config));
  const members = Array.isArray(member) ? member.map(fieldsOf) : [];
  return members.map(({ peer }) => parseEndpoint(String(peer))?.host ?? "");
}

/**
 * `hosts` are those of the restored nodes. For a trial it is null: that runs on this machine, which
 * the operator's certificates do not name.
 */
export function settingsToRestore(
  {
    config,
    witnessPolicy,
    clientCa,
    differing = [],
  }: Pick<Manifest, "config" | "witnessPolicy" | "clientCa" | "differing">,
  nodeCount: number,
  hosts: readonly string[] | null = [],
): RestoredSettings {
  const isTrial = hosts === null;
  const saved = settingsIn(config);
  const sections: Record<string, Section> = {};
  const leftOut: string[] = [];
  for (const [name, value] of saved) {
    const [, section, key] = /^(\w+)\.(\w+)$/.exec(name) ?? [];
    const isPlain =
      typeof value === "number" ||
      typeof value === "string" ||
      typeof value === "boolean" ||
      ((section === "tls" || name === "listen.proxies") && Array.isArray(value));
    if (section === undefined || key === undefined || !isPlain || LEFT_OUT.test(name))
      leftOut.push(name);
    else sections[section] = { ...sections[section], [key]: value };
  }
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
  if (saved.has("merge.publish"))
    notes.push("merge.publish is not restored, so that a trial cannot write to the published log");
  if (witnessPolicy !== undefined || saved.has("merge.witnessPolicy"))
    notes.push(
      `merge.witnessPolicy is not restored, so that a trial cannot take the witnesses to another history: checkpoints lack their cosignatures until you set it${witnessPolicy === undefined ? "" : `; each node has the policy as ${POLICY_FILE}`}`,
    );
  if (saved.has("webhook.0"))
    notes.push(
      "[[webhook]] is not restored, so that a trial sends no events: they wait until you set it",
    );
  const { tls } = settings;
  if (tls !== undefined) notes.push(...adaptTls(tls, clientCa !== undefined, isTrial));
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
  return { knobs, notes, settings, mustChooseTls: isPlain && wasSingle && nodeCount === 1 };
}
