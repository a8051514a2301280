/**
 * The settings with which a node is started, from options and variables (docs/deployment.md). They
 * are written into `config.toml` at each start, so that commands and child processes see them too.
 */
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { EngineError } from "../../base/errors.ts";
import { NODE_ID_PATTERN, type NodeId, nodeId } from "../../base/ids.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";
import { type Table, withValues } from "../config/checked-edit.ts";
import {
  CONFIG_FILE,
  loadNode,
  type Member,
  type NodeConfig,
  readConfig,
} from "../config/config.ts";
import { parseToml } from "../config/toml-section.ts";
import { HOST_PORTS } from "../directory/cluster-folder.ts";
import { type Endpoint, endpointText, LOOPBACK_HOST, parseEndpoint } from "../os/endpoint.ts";
import { lockFile } from "../os/lock.ts";
import { loopbackAddressesOf } from "../os/own-name.ts";
import { CONFIG_LIMIT, readText } from "../os/read-whole.ts";
import { rewriteFile } from "../os/replace-file.ts";

export type Peer = Pick<Member, "name" | "peer" | "admin" | "log">;

/** By section and key. An undefined value removes the key. */
export type Values = Readonly<Record<string, Table>>;

export type StartSettings = {
  readonly dir: string;
  readonly name: NodeId | null;
  /** Sorted by name. Null if the directory must have a node already. */
  readonly peers: readonly Peer[] | null;
  /** For a node that joins a running cluster. */
  readonly votes: boolean;
  /** The address that an empty node listens on. */
  readonly listenHost: string | null;
  readonly values: Values;
};

/** A node's ports follow its peer port in this order. */
const PORTS = ["peer", "admin", "log", "nbd", "s3", "etcd"] as const;
const PORT_MAX = 65_535;

const portOf = ({ port }: Endpoint, name: (typeof PORTS)[number]): number =>
  port + PORTS.indexOf(name);

/** Takes `NAME=HOST[:PORT],…`. Throws BAD_OPTION. */
export function parsePeers(text: string): Peer[] {
  const refuse = (why: string): never => {
    throw new EngineError("BAD_OPTION", `--peers ${JSON.stringify(text)}: ${why}`);
  };
  const peers = text.split(",").map((item): Peer => {
    const [, name = "", address = ""] = /^\s*([^=]*)=(.*?)\s*$/.exec(item) ?? [];
    const host = address.toLowerCase();
    const peer = parseEndpoint(host) ?? parseEndpoint(`${host}:${HOST_PORTS[0]}`);
    if (!NODE_ID_PATTERN.test(name) || peer === null || /^[0.:]+$/.test(peer.host))
      return refuse(`${JSON.stringify(item)} is not NAME=HOST or NAME=HOST:PORT`);
    if (peer.port === 0 || portOf(peer, "etcd") > PORT_MAX)
      refuse(`a node takes ${PORTS.length} ports, which do not fit from ${peer.port} on`);
    const at = (port: "admin" | "log"): Endpoint => ({ ...peer, port: portOf(peer, port) });
    return { name: nodeId(name), peer, admin: at("admin"), log: at("log") };
  });
  if (peers.length > MEMBERS_COUNT_MAX) refuse(`expected up to ${MEMBERS_COUNT_MAX} nodes`);
  for (const [at, { name, peer }] of peers.entries())
    for (const other of peers.slice(0, at)) {
      if (other.name === name) refuse(`two nodes are called ${name}`);
      if (other.peer.host === peer.host && Math.abs(other.peer.port - peer.port) < PORTS.length)
        refuse(
          `${other.name} and ${name} share a host, so their ports must be ${PORTS.length} apart`,
        );
    }
  return peers.sort((a, b) => (a.name < b.name ? -1 : 1));
}

export const peersText = (peers: readonly Peer[]): string =>
  peers.map(({ name, peer }) => `${name}=${endpointText(peer)}`).join();

/** Later values win. */
export function merged(...all: readonly Values[]): Values {
  const result: Record<string, Table> = {};
  for (const values of all)
    for (const [section, table] of Object.entries(values))
      result[section] = { ...result[section], ...table };
  return result;
}

/** The file of `--config`. Throws BAD_CONFIG. */
export async function readValues(path: string): Promise<Values> {
  const text = await readText(path, CONFIG_LIMIT).catch((cause: Error) => {
    throw new EngineError("BAD_CONFIG", `--config ${path} cannot be read: ${cause.message}`, {
      cause,
    });
  });
  const values = parseToml(path, text) as Values;
  for (const [section, table] of Object.entries(values)) {
    const isTable = typeof table === "object" && !Array.isArray(table);
    const keys = isTable ? Object.keys(table).map((key) => `${section}.${key}`) : [section];
    const own = keys.find((key) => !isTable || /^(cluster\.(?!origin$)|node\.name$)/.test(key));
    if (own !== undefined)
      throw new EngineError("BAD_CONFIG", `${path}: ${own} cannot be set in this file`);
  }
  return values;
}

/**
 * A name may not resolve before its container runs, and may resolve to a gateway afterwards. So a
 * node listens on all addresses, unless every node is on this machine's loopback.
 */
export async function listenAddresses(
  { peer }: Peer,
  peers: readonly Peer[],
  given: string | null,
): Promise<Record<(typeof PORTS)[number], Endpoint>> {
  const hosts = [peer.host, ...peers.map((each) => each.peer.host)];
  const loopback = (await loopbackAddressesOf(hosts))?.[0];
  const hasIpv6 = Object.values(networkInterfaces())
    .flat()
    .some((each) => each?.family === "IPv6" && !each.internal && each.scopeid === 0);
  const host = given ?? loopback ?? (hasIpv6 ? "::" : "0.0.0.0");
  // NBD has no authentication.
  const hostOf = (port: string): string => (port === "nbd" ? (loopback ?? LOOPBACK_HOST) : host);
  return Object.fromEntries(
    PORTS.map((port) => [port, { host: hostOf(port), port: portOf(peer, port) }]),
  ) as Record<(typeof PORTS)[number], Endpoint>;
}

/** An existing config with the settings. `text` is null if it has them already. Throws what a start with them would. */
export async function withSettings({
  dir,
  name,
  values,
}: StartSettings): Promise<{ node: NodeConfig; text: string | null }> {
  const { cluster: _, ...own } = values;
  const before = await readConfig(dir);
  const text = Object.keys(own).length === 0 ? before : withValues(before, own);
  const node = await loadNode(dir, text);
  if (name !== null && node.self.name !== name)
    throw new EngineError("BAD_CONFIG", `${dir} belongs to node ${node.self.name}, not to ${name}`);
  return { node, text: text === before ? null : text };
}

/** Throws like `withSettings`, or NODE_RUNNING, and then changes nothing. */
export async function applySettings(settings: StartSettings): Promise<NodeConfig> {
  const { node, text } = await withSettings(settings);
  if (text === null) return node;
  await using _lock = await lockFile(join(node.dir, "lock.node"), { busy: "NODE_RUNNING" });
  await rewriteFile(join(node.dir, CONFIG_FILE), text);
  return node;
}
