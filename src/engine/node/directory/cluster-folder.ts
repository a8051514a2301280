/**
 * Creates the directories of a new cluster, one for each node, with their identities, ports and the
 * log's key. Creation can be interrupted and rerun: `cluster.json` is written last and marks it complete.
 */

import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { createServer, type Server } from "node:net";
import { join } from "node:path";
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { CLUSTER_FILE, type Cluster, clusterText } from "../../config/cluster-file.ts";
import { shareSecret } from "../../config/cluster-secret.ts";
import {
  CONFIG_FILE,
  defaultOrigin,
  IDENTITY_FILE,
  LOG_KEY_FILE,
  type MemberConfig,
  type Role,
  type ServicePort,
} from "../../config/config.ts";
import { createSeedFile, readSeedFile } from "../../config/identity-file.ts";
import { type ConfigDraft, type ExtraSettings, writeConfig } from "../../config/write-config.ts";
import { vkeyOf } from "../../log/format/note.ts";
import { type Endpoint, isLoopback, LOOPBACK_HOST } from "../../os/endpoint.ts";
import { loopbackAddressesOf } from "../../os/own-name.ts";
import { replaceFile } from "../../os/replace-file.ts";
import { startCommand } from "../../os/start-command.ts";
import { keyPairOf, publicKeysOf } from "../../wire/identity.ts";
import { MEMBERS_COUNT_MAX } from "../../wire/paxos-messages.ts";

/** The file beside the nodes' folders in which a restore saves the backed-up cluster's config. */
export const OLD_CONFIG_FILE = "old-config.toml";
/** The staging folder in which a restore builds the cluster before moving it into place. */
export const RESTORE_FOLDER = "unfinished-restore";
/** A marker file that exists while a cluster is being created. */
const MARK_FILE = "making";
/** The largest new cluster. Every founder votes, so all must fit in the cluster map. Names start at "a". */
export const CLUSTER_NODES_MAX = MEMBERS_COUNT_MAX;
/**
 * The default port range is above the ports that browsers block, and below the ephemeral range, where
 * an outgoing connection could take the port of a node that is down.
 */
const USUAL_PORTS: PortRange = { first: 10_100, last: 32_000 };
const PORT_TRIES = 100;

export type NodeEndpoints = Pick<MemberConfig, "name" | "peer" | "admin" | "log"> &
  Pick<ConfigDraft, "listen">;

export type NewClusterSpec = {
  readonly nodeCount: number;
  readonly knobs: Readonly<Record<string, number | string>>;
  /**
   * One machine per node, to which its directory will be copied. By default all run on this
   * machine.
   */
  readonly hosts?: readonly string[];
  /** An alternative to `hosts`: nodes with explicit names and ports. */
  readonly placed?: readonly NodeEndpoints[] | undefined;
  /** The log's origin. The key of an existing log must be in the first node's directory. */
  readonly origin?: string;
  readonly settings?: ExtraSettings;
};
/** The ports of a node that has a machine to itself. */
export const FIXED_PORTS = [7_101, 7_102, 7_103];
/** The service ports of a node on its own machine. NBD has no authentication, so it stays on loopback. */
export const hostServicePorts = (host: string): Record<ServicePort, Endpoint> => ({
  nbd: { host: isLoopback(host) ? host : LOOPBACK_HOST, port: 7_104 },
  s3: { host, port: 7_105 },
  etcd: { host, port: 7_106 },
});
const TOKEN_BYTES = 16;

/**
 * Creates all files of a cluster without starting it. Throws NODE_EXISTS if there are nodes, unless
 * an interrupted creation left them.
 */
export async function createCluster(dir: string, draft: NewClusterSpec): Promise<Cluster> {
  const isLocal = (draft.placed ?? draft.hosts) === undefined;
  const placed = draft.placed ?? (await placeNodes(draft));
  const names = placed.map(({ name }) => name);
  const id = crypto.getRandomValues(new Uint8Array(32));
  const origin = draft.origin ?? defaultOrigin(id);
  const adminToken = isLocal ? null : toHex(crypto.getRandomValues(new Uint8Array(TOKEN_BYTES)));
  const mark = join(dir, MARK_FILE);
  const found = existsSync(mark)
    ? undefined
    : names.map((name) => join(dir, name)).find((each) => existsSync(join(each, CONFIG_FILE)));
  if (found !== undefined)
    throw new EngineError(
      "NODE_EXISTS",
      `${found} is already a node's directory, but ${join(dir, CLUSTER_FILE)} is missing; \`${startCommand(found)}\` runs it`,
    );
  await mkdir(dir, { recursive: true, mode: 0o755 });
  await replaceFile(mark, "", 0o600);
  // Commands that only want this file's ports must not load LMDB.
  const { createStore } = await import("./init.ts");
  const members: MemberConfig[] = [];
  for (const [at, { name, peer, admin, log }] of placed.entries()) {
    await mkdir(join(dir, name), { recursive: true, mode: 0o700 });
    const birth = await createStore(join(dir, name));
    const seed = readOrCreateSeed(join(dir, name, IDENTITY_FILE));
    members.push({
      ...memberOf(name, seed, at === 0 ? "primary" : "secondary"),
      peer,
      admin,
      log,
      voter: { number: at + 1, birth },
    });
  }
  shareSecret(names.map((name) => join(dir, name)));
  const logKey = keyPairOf(readOrCreateSeed(join(dir, names[0] ?? "a", LOG_KEY_FILE))).publicKey;
  for (const { name, listen } of placed)
    await writeConfig(join(dir, name), {
      clusterId: id,
      origin,
      logKey,
      self: name,
      listen,
      adminToken,
      members,
      knobs: draft.knobs,
      settings: draft.settings,
    });
  const nodes = members.map(({ name, peer, admin, log }) => ({
    id: name,
    dir: join(dir, name),
    peer,
    admin,
    log,
  }));
  const cluster = { dir, id, origin, vkey: vkeyOf(origin, 1, logKey), nodes };
  // A multi-machine cluster gets no cluster file, or `cairn up` would run all its nodes here.
  if (isLocal) await replaceFile(join(dir, CLUSTER_FILE), clusterText(cluster), 0o644);
  await rm(mark);
  return cluster;
}

async function placeNodes({ nodeCount, hosts }: NewClusterSpec): Promise<NodeEndpoints[]> {
  const ports = hosts === undefined ? await findFreePorts(nodeCount * 3) : null;
  // Host names may resolve to different loopback addresses. Each node then binds NBD to its own
  // address.
  const loopbacks = hosts === undefined ? null : await loopbackAddressesOf(hosts);
  return Array.from({ length: nodeCount }, (_, at) => {
    const host = hosts?.[at] ?? LOOPBACK_HOST;
    const [peer = 0, admin = 0, log = 0] = ports?.slice(at * 3) ?? FIXED_PORTS;
    const on = (port: number): Endpoint => ({ host, port });
    const addresses = { peer: on(peer), admin: on(admin), log: on(log) };
    const { nbd } = hostServicePorts(loopbacks?.[at] ?? host);
    const listen = { ...addresses, ...(hosts && { ...hostServicePorts(host), nbd }) };
    return { name: nodeId(String.fromCharCode(97 + at)), ...addresses, listen };
  });
}

function memberOf(
  name: NodeId,
  seed: Uint8Array,
  role: Role,
): Pick<MemberConfig, "name" | "roles" | "key" | "cosignerKey" | "receiptKey"> {
  return { name, roles: [role, "storage", "frontend"], ...publicKeysOf(seed) };
}

/** Reads the seed file, creating it if it does not exist. */
export function readOrCreateSeed(path: string): Uint8Array {
  try {
    return createSeedFile(path);
  } catch (error) {
    if (error instanceof EngineError && error.code === "NODE_EXISTS") return readSeedFile(path);
    throw error;
  }
}

/** A range of TCP ports, inclusive at both ends. */
type PortRange = { readonly first: number; readonly last: number };

function portRange(): PortRange {
  const text = process.env["CAIRN_PORTS"];
  if (text === undefined || text === "") return USUAL_PORTS;
  const [first = 0, last = 0] = /^(\d+)-(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (first >= 1 && first <= last && last <= 65_535) return { first, last };
  throw new EngineError(
    "USAGE",
    `CAIRN_PORTS is ${JSON.stringify(text)}, expected FIRST-LAST from 1 to 65535, as in 20000-20099`,
  );
}

/**
 * Consecutive ports that were all free a moment ago. Another cluster may take them while this one
 * is down. Allocating in blocks makes that ten times rarer, and separate CAIRN_PORTS ranges prevent
 * it. `taken` lists the ports of nodes that may be down. Throws USAGE or UNAVAILABLE.
 */
export async function findFreePorts(
  count: number,
  taken: readonly number[] = [],
): Promise<number[]> {
  const range = portRange();
  const blocks = Math.floor((range.last - range.first + 1) / count);
  const drawn = Math.floor(Math.random() * blocks);
  for (let tries = 0; tries < Math.min(blocks, PORT_TRIES); tries++) {
    const first = range.first + count * ((drawn + tries) % blocks);
    const ports = Array.from({ length: count }, (_, at) => first + at);
    if (ports.some((port) => taken.includes(port))) continue;
    const servers = await Promise.all(ports.map(listenOn));
    for (const server of servers)
      if (server !== null) await new Promise((resolve) => server.close(resolve));
    if (!servers.includes(null)) return ports;
  }
  throw new EngineError(
    "UNAVAILABLE",
    `no ${count} consecutive free ports on ${LOOPBACK_HOST} from ${range.first} to ${range.last}; set CAIRN_PORTS to another range`,
  );
}

/** Binds a port, or returns null if it is in use. */
function listenOn(port: number): Promise<Server | null> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(null));
    server.listen(port, LOOPBACK_HOST, () => resolve(server));
  });
}
