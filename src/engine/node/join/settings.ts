/**
 * The settings with which a node is started, from options and variables (docs/deployment.md). They
 * are written into `config.toml` at each start, so that commands and child processes see them too.
 */
import { existsSync } from "node:fs";
import { isIP } from "node:net";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { NODE_ID_PATTERN, type NodeId, nodeId } from "../../base/ids.ts";
import { type ConfigValues, type TomlTable, withValues } from "../../config/checked-edit.ts";
import {
  CONFIG_FILE,
  loadNode,
  type MemberConfig,
  type NodeConfig,
  readConfig,
  storedConfigText,
} from "../../config/config.ts";
import { withMemberValues } from "../../config/member-text.ts";
import { awaitedProtections } from "../../config/not-started.ts";
import { isSealed } from "../../config/seal/record.ts";
import type { SealSetting } from "../../config/seal/setting.ts";
import { markSingle, mustHaveChosenTls } from "../../config/single-marker.ts";
import { parseToml } from "../../config/toml-section.ts";
import type { VariableVerdict } from "../../operations/join/empty-variables.ts";
import { choosesTls, mustBeProtected, protectionsOf } from "../../operations/join/protection.ts";
import { CLIENT_PORTS } from "../../os/descriptors.ts";
import { type Endpoint, endpointText, parseEndpoint } from "../../os/endpoint.ts";
import { lockFile } from "../../os/lock.ts";
import { CONFIG_LIMIT, readText } from "../../os/read-whole.ts";
import { rewriteFile } from "../../os/replace-file.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import { FIXED_PORTS } from "../directory/cluster-folder.ts";
import { applySeal } from "../directory/seal.ts";
import type { EventLog } from "../events/event-log.ts";
import {
  anyAddress,
  type ChosenPorts,
  isAnyAddress,
  listenAddresses,
  listenOverrides,
  NODE_PORT_NAMES,
  portOf,
  portOverrides,
} from "./listen.ts";

export type Peer = Pick<MemberConfig, "name" | "peer" | "admin" | "log">;

export type StartSettings = {
  readonly dir: string;
  readonly name: NodeId | null;
  /** The nodes of `--peers`, sorted by name. If null, the directory must already hold a node. */
  readonly peers: readonly Peer[] | null;
  /** Whether this node becomes a voter when it joins a running cluster. */
  readonly votes: boolean;
  /** Whether the node runs as a single-node cluster (`--single`), which needs no `peers`. */
  readonly isSingle: boolean;
  /** The address to listen on. An empty string selects the default, and null keeps the stored address. */
  readonly listenHost: string | null;
  readonly ports?: ChosenPorts;
  readonly values: ConfigValues;
  /** The outcome for each empty environment variable. `values` already includes the resulting removals. */
  readonly emptyVariables?: readonly VariableVerdict[];
  readonly isListenVariableEmpty?: boolean;
  /** The key that seals the node's secrets. Null keeps them in the clear, and undefined as they are. */
  readonly seal?: SealSetting | null;
  /** The kinds of protection that this start gives up by name. */
  readonly waivers?: readonly string[];
  /** The files of the declared S3 secrets. */
  readonly presetFiles?: readonly string[];
};

const PORT_MAX = 65_535;

/** The name of a node that `--peers` lists only by its address: `alpha` for alpha.example.com, or `10-0-0-1`. */
function nameAfter({ host, port }: Endpoint): string {
  const name = isIP(host) === 0 ? host.replace(/\..*/, "") : host.replace(/[.:]+/g, "-");
  return `${name.replace(/^-/, "")}${port === FIXED_PORTS[0] ? "" : `-${port}`}`;
}

/** Parses `--peers`, written as `[NAME=]HOST[:PORT],…`. Throws BAD_OPTION. */
export function parsePeers(text: string): Peer[] {
  const refuse = (why: string): never => {
    throw new EngineError("BAD_OPTION", `--peers ${JSON.stringify(text)}: ${why}`);
  };
  const peers = text.split(",").map((item): Peer => {
    const [, given, address = ""] = /^\s*(?:([^=]*)=)?(.*?)\s*$/.exec(item) ?? [];
    const host = (isIP(address) === 6 ? `[${address}]` : address).toLowerCase();
    const peer = parseEndpoint(host) ?? parseEndpoint(`${host}:${FIXED_PORTS[0]}`);
    if (peer === null || isAnyAddress(peer.host))
      return refuse(`${JSON.stringify(item)} is not HOST, NAME=HOST or NAME=HOST:PORT`);
    const name = given ?? nameAfter(peer);
    if (!NODE_ID_PATTERN.test(name))
      refuse(
        `${JSON.stringify(item)} is not NAME=HOST with a name that matches ${NODE_ID_PATTERN}`,
      );
    if (peer.port === 0 || portOf(peer, "etcd") > PORT_MAX)
      refuse(`a node takes ${NODE_PORT_NAMES.length} ports, which do not fit from ${peer.port} on`);
    const at = (port: "admin" | "log"): Endpoint => ({ ...peer, port: portOf(peer, port) });
    return { name: nodeId(name), peer, admin: at("admin"), log: at("log") };
  });
  if (peers.length > MEMBERS_COUNT_MAX) refuse(`expected up to ${MEMBERS_COUNT_MAX} nodes`);
  for (const [at, { name, peer }] of peers.entries())
    for (const other of peers.slice(0, at)) {
      if (other.name === name)
        refuse(`two nodes are called ${name}; write NAME=HOST with different names`);
      if (
        other.peer.host === peer.host &&
        Math.abs(other.peer.port - peer.port) < NODE_PORT_NAMES.length
      )
        refuse(
          `${other.name} and ${name} share a host, so their ports must be ${NODE_PORT_NAMES.length} apart`,
        );
    }
  return peers.sort((a, b) => (a.name < b.name ? -1 : 1));
}

export const addressesOf = ({ peer, admin, log }: Peer) => ({
  peer: endpointText(peer),
  admin: endpointText(admin),
  log: endpointText(log),
});

export const peersText = (peers: readonly Peer[]): string =>
  peers.map(({ name, peer }) => `${name}=${endpointText(peer)}`).join();

/** The same list as an operator would type it, without the names and ports that follow by themselves. */
export const shortPeersText = (peers: readonly Pick<Peer, "name" | "peer">[]): string =>
  peers
    .map(({ name, peer }) => {
      const address = peer.port === FIXED_PORTS[0] ? peer.host : endpointText(peer);
      return name === address ? name : `${name}=${address}`;
    })
    .join();

/** Merges config values by section and key. Later values win. */
export function mergeConfigValues(...all: readonly ConfigValues[]): ConfigValues {
  const result: Record<string, TomlTable> = {};
  for (const values of all)
    for (const [section, table] of Object.entries(values))
      result[section] = { ...result[section], ...table };
  return result;
}

/**
 * Leaves `tls.names` out for a node with `--peers` that has no `tls.auto`. One chart or manifest starts
 * both new clusters, whose certificates need the names, and older ones without TLS.
 */
export function withUsableNames(
  settings: StartSettings,
  values: ConfigValues,
  stored: ConfigValues,
): ConfigValues {
  const { names, ...others } = values["tls"] ?? {};
  const hasAuto = { ...stored["tls"], ...others }["auto"] === true;
  const isKept = names === undefined || hasAuto || settings.isSingle || settings.peers === null;
  return isKept ? values : { ...values, tls: { ...others, names: undefined } };
}

/** Reads the TOML file given by `--config`, where an empty string removes a setting. Throws BAD_CONFIG. */
export async function readConfigValues(path: string): Promise<ConfigValues> {
  const text = await readText(path, CONFIG_LIMIT).catch((cause: Error) => {
    throw new EngineError("BAD_CONFIG", `--config ${path} cannot be read: ${cause.message}`, {
      cause,
    });
  });
  const values = parseToml(path, text) as ConfigValues;
  for (const [section, table] of Object.entries(values)) {
    const isTable = typeof table === "object" && !Array.isArray(table);
    const keys = isTable ? Object.keys(table).map((key) => `${section}.${key}`) : [section];
    const own = keys.find((key) => !isTable || /^(cluster\.(?!origin$)|node\.name$)/.test(key));
    if (own !== undefined)
      throw new EngineError("BAD_CONFIG", `${path}: ${own} cannot be set in this file`);
  }
  for (const table of Object.values(values))
    for (const key of Object.keys(table)) if (table[key] === "") table[key] = undefined;
  return values;
}

/** Returns the parsed `config.toml` of a directory, or no values if the file does not exist. */
export async function readStoredConfig(dir: string): Promise<ConfigValues> {
  const path = join(dir, CONFIG_FILE);
  return existsSync(path) ? (parseToml(path, await readConfig(dir)) as ConfigValues) : {};
}

/** The protections that a node has after this start, and those that it gives up. */
export function protectionOf(
  { seal, waivers = [] }: Pick<StartSettings, "seal" | "waivers">,
  { dir, tls }: Pick<NodeConfig, "dir" | "tls">,
) {
  const has = protectionsOf(seal === undefined ? isSealed(dir) : seal !== null, tls);
  return { has, waives: [...waivers] };
}

/** The protections in a stored config, which need not be valid without the start's settings. */
function storedProtections({ tls = {} }: ConfigValues): string[] {
  const ports = tls["clientCa"] === undefined ? [] : (tls["clientCaPorts"] ?? CLIENT_PORTS);
  const hasTls = tls["auto"] === true || tls["cert"] !== undefined;
  return protectionsOf(false, hasTls ? { clientCaPorts: [ports].flat() } : null);
}

/** Applies the settings to the stored config in memory. `text` is null if nothing changes. Throws as a start would. */
export async function previewSettings(
  settings: StartSettings,
): Promise<{ node: NodeConfig; text: string | null; removed: string[] }> {
  const { dir, name, values } = settings;
  const before = await readConfig(dir);
  const stored = parseToml(join(dir, CONFIG_FILE), before) as ConfigValues;
  const given = mergeConfigValues(await listenOverrides(settings, stored), values);
  const ports = portOverrides(settings.ports, { ...stored["listen"], ...given["listen"] });
  const { cluster: _, ...own } = withUsableNames(settings, mergeConfigValues(given, ports), stored);
  let text = Object.keys(own).length === 0 ? before : withValues(before, own);
  // A single node's member addresses follow its listening addresses.
  const self = settings.isSingle && "listen" in ports ? settings.peers?.[0] : undefined;
  if (self !== undefined && self.name === stored["node"]?.["name"])
    text = withMemberValues(text, self.name, addressesOf(self), dir);
  const node = await loadNode(dir, text);
  if (name !== null && node.self.name !== name)
    throw new EngineError("BAD_CONFIG", `${dir} belongs to node ${node.self.name}, not to ${name}`);
  if ((settings.peers?.length ?? 1) > 1 && !choosesTls(settings)) mustHaveChosenTls(node);
  const awaited = awaitedProtections(dir);
  if (awaited !== null)
    mustBeProtected(node.self.name, protectionOf(settings, node), [
      ...awaited,
      ...storedProtections(stored),
    ]);
  const removed = Object.entries(own).flatMap(([section, table]) =>
    Object.keys(stored[section] ?? {})
      .filter((key) => key in table && table[key] === undefined)
      .map((key) => `${section}.${key}`),
  );
  return { node, text: text === before ? null : text, removed };
}

/** Writes the settings into `config.toml`. Throws like `previewSettings`, or NODE_RUNNING, and then changes nothing. */
export async function applySettings(
  settings: StartSettings,
  events?: EventLog,
): Promise<NodeConfig> {
  const { node, text, removed } = await previewSettings(settings);
  const { values } = settings;
  await applySeal({ ...node, presetFiles: settings.presetFiles }, settings.seal, events);
  await using _lock =
    text === null ? null : await lockFile(join(node.dir, "lock.node"), { busy: "NODE_RUNNING" });
  if (text !== null)
    await rewriteFile(join(node.dir, CONFIG_FILE), storedConfigText(node.dir, text));
  await markSingle(node.dir, {
    isSingle: settings.isSingle,
    isTlsOff: choosesTls(settings) && node.tls === null,
  });
  if (removed.length > 0)
    events?.warn("settings removed from config.toml", { keys: removed.join() });
  const origin = values["cluster"]?.["origin"];
  if (origin !== undefined && origin !== node.merge.origin)
    events?.warn("the log keeps the origin that it was founded with", {
      origin: node.merge.origin,
    });
  if (values["tls"]?.["names"] !== undefined && node.tls?.auto == null)
    events?.warn("--tls-names has no effect, since this node lacks --tls auto", {});
  if (events !== undefined) await warnOfEmptyVariables(settings, node, events);
  return node;
}

async function warnOfEmptyVariables(
  settings: StartSettings,
  node: NodeConfig,
  events: EventLog,
): Promise<void> {
  const warnKept = (variable: string, setting: string, option: string): void =>
    events.warn(`${variable} is empty, but ${setting} stays as it is`, {
      fix: `set or unset the variable; to remove the setting, start once with --${option}=`,
    });
  for (const { variable, option, section, key } of settings.emptyVariables ?? [])
    if (!(key in (settings.values[section] ?? {}))) warnKept(variable, `${section}.${key}`, option);
  if (settings.isListenVariableEmpty !== true) return;
  const { host } = node.listen.peer;
  const usual = await listenAddresses(
    node.self,
    node.members,
    settings.isSingle ? anyAddress() : null,
  );
  if (host !== usual.peer.host && ![host, usual.peer.host].every(isAnyAddress))
    warnKept("CAIRN_LISTEN", `the listening address ${host}`, "listen");
}
