/**
 * Finds the cluster for a client command: `--cluster DIR|FILE|URL,…`, then CAIRN_CLUSTER, then the
 * newest running `up`, the login, and this machine's node. Also asks all of its nodes at once.
 */

import { existsSync } from "node:fs";
import { stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { type NodeStatus, nodeLocationSchema } from "../admin/answers.ts";
import { EngineError } from "../base/errors.ts";
import type { ReceivedJson } from "../base/shape.ts";
import { exactly, list, optional, orNull, parseShaped, text } from "../base/shape.ts";
import { callAdminPort, catchEngineError, fetchAdmin, parseReply } from "../calls/admin-client.ts";
import { type AccessHints, type ClusterAccess, Trust } from "../calls/client-trust.ts";
import { credentialHeaders } from "../calls/fetch-node.ts";
import { fieldsOf, type JsonFields } from "../calls/http-answer.ts";
import { MISSING_INTERMEDIATE } from "../calls/request-failures.ts";
import { autoTlsPaths } from "../config/auto-tls-files.ts";
import type { NodeConfig } from "../config/config.ts";
import { openText } from "../config/seal/texts.ts";
import { tokenRotations, tokensInFile, urlOf } from "../config/security-config.ts";
import type { AdminNode } from "../operations/admin-calls.ts";
import { withNodeNames } from "../operations/statuses.ts";
import { CLUSTER_FILE_LIMIT, CONFIG_LIMIT, readText } from "../os/read-whole.ts";
import { chosenToken, clusterFromAddresses, environmentToken, isAddressList } from "./addresses.ts";
import { noteImpliedCluster, noteRivalClusters } from "./implied-cluster.ts";
import { localNodeDir } from "./local-node.ts";
import { followAuthority } from "./login/authority.ts";
import {
  accessOfLogin,
  currentLoginName,
  hasLogin,
  isLoginDue,
  loginCommandOf,
  readLogin,
} from "./login/logins.ts";
import { followMembers } from "./login/members.ts";
import { reachableBaseUrl } from "./reach.ts";

/** A node as a client sees it. Unknown fields are null. */
export type ClientNode = AdminNode & {
  /** The URL of the node's log, such as `http://host:port/log`. */
  readonly log: string | null;
  readonly dir: string | null;
  readonly trust: Trust;
};
export type ClientCluster = {
  /** How the cluster was specified, for messages. */
  readonly name: string;
  readonly vkey: string | null;
  readonly nodes: readonly ClientNode[];
  /** The token for adding entries to the log. */
  readonly logToken?: string | null;
  /** The nodes were given by address, so there may be others (`discover.ts`). */
  readonly isPartial?: boolean;
  /** The name of the login that the addresses come from. */
  readonly login?: string;
  readonly trust: Trust;
};

/** A cluster as its files or addresses give it. `isUnread` is set if some node's config was unreadable. */
type FoundCluster = Omit<ClientCluster, "nodes" | "trust"> & {
  readonly nodes: readonly Omit<ClientNode, "trust">[];
  readonly access?: ClusterAccess | undefined;
  readonly hints?: AccessHints;
  readonly isUnread?: boolean;
};

/** The timeout for asking nodes where they and the others are. A running node answers within milliseconds. */
export const LOCATE_MS = 2_000;
const BOTH_AUTHORITIES =
  "While only some nodes have changed, that file must hold both authorities.";
const OVERRIDDEN_TOKEN_HINT =
  "the token came from CAIRN_TOKEN, which goes before a saved one: correct it, or run `unset CAIRN_TOKEN`";

export type NodeAnswer<T = NodeStatus> = { readonly node: ClientNode } & (
  | { readonly value: T; readonly error: null }
  | { readonly value: null; readonly error: EngineError }
);

/**
 * Finds the cluster for `--cluster`, and makes `trust` that cluster's. Throws NOT_FOUND if none is given
 * and none is running.
 */
export async function resolveCluster(
  given: string | undefined,
  trust = new Trust(),
): Promise<ClientCluster> {
  if (given === "")
    throw new EngineError(
      "BAD_OPTION",
      "--cluster is empty, expected DIR|FILE|URL,… (is a shell variable unset?)",
    );
  const cluster = trusted(
    await (given === undefined ? impliedCluster() : namedCluster(given, trust)),
    trust,
  );
  if (cluster.login === undefined) return cluster;
  if (await followAuthority(cluster, LOCATE_MS)) trust.use(trust.access);
  if (!(await isLoginDue(cluster.login))) return cluster;
  await followMembers(cluster.login, await fetchLocations(cluster, LOCATE_MS));
  return trusted(await fromLogin(cluster.login), trust);
}

async function namedCluster(given: string, trust: Trust): Promise<FoundCluster> {
  if (isAddressList(given) && !existsSync(given)) return clusterFromAddresses(given, trust);
  const isNodeFolder = ["config.toml", "cluster.json"].some((each) =>
    existsSync(join(given, each)),
  );
  return hasLogin(given) && !isNodeFolder ? fromLogin(given) : clusterFromPath(resolve(given));
}

async function impliedCluster(): Promise<FoundCluster> {
  const { rivalOfNewest, runningClusters } = await import("../config/running-clusters.ts");
  const all = await runningClusters();
  const [running] = all;
  const login = await currentLoginName();
  if (running !== undefined) {
    const other = login ?? (await localNodeDir().catch(() => rivalOfNewest(all)));
    if (other !== null) noteRivalClusters({ running: running.dir, other });
    if (running.isStarting === true)
      throw new EngineError("NOT_READY", `the \`cairn up\` in ${running.dir} is still starting`, {
        hint: "try again once it has said that the cluster is ready",
      });
    return clusterFromPath(running.dir);
  }
  if (login !== null) return fromLogin(login);
  const dir = await localNodeDir();
  noteImpliedCluster(`the cluster of this machine's node in ${dir}`);
  const [cluster, token] = [await clusterFromPath(dir), chosenToken()];
  if (token === null) return cluster;
  const nodes = cluster.nodes.map((node) => ({ ...node, token }));
  return {
    ...cluster,
    logToken: token,
    nodes,
    hints: { ...cluster.hints, token: OVERRIDDEN_TOKEN_HINT },
  };
}

export const clusterOfUrls = (
  name: string,
  urls: readonly string[],
  token: string | null,
): FoundCluster => ({
  name,
  vkey: null,
  nodes: urls.map((admin) => ({ id: new URL(admin).host, admin, log: null, dir: null, token })),
  logToken: token,
  isPartial: true,
});

async function fromLogin(name: string): Promise<FoundCluster> {
  const login = await readLogin(name);
  noteImpliedCluster(`the cluster ${name} at ${login.addresses.join(", ")}`);
  const token = chosenToken();
  const cluster = clusterOfUrls(name, login.addresses, token ?? login.token);
  const again = loginCommandOf(login);
  const hints = {
    token:
      token === null
        ? `if the cluster was installed anew or has a new token, log in again: \`${again}\``
        : OVERRIDDEN_TOKEN_HINT,
    authority: login.isPinned
      ? `if the cluster has a new authority, run \`${again} --ca FILE\` with it; an administrator gets that file from \`cairn tls ca\`. ${BOTH_AUTHORITIES} ${MISSING_INTERMEDIATE}`
      : `if the cluster has a new authority, log in again: \`${again}\`, with --ca FILE if that is your own. ${BOTH_AUTHORITIES} ${MISSING_INTERMEDIATE}`,
  };
  return { ...cluster, login: name, access: accessOfLogin(login), hints };
}

/** Makes `trust` the cluster's, and gives it to each node. */
export function trusted(
  { access, hints = {}, isUnread, ...cluster }: FoundCluster,
  trust: Trust,
): ClientCluster {
  if (access !== undefined) trust.use(access);
  trust.hints = hints;
  return { ...cluster, trust, nodes: cluster.nodes.map((node) => ({ ...node, trust })) };
}

/**
 * The directory of the cluster's primary. It must be on this machine, since merge steps work on its
 * files. The config with the newest epoch counts: a node that was down has missed any promotion.
 */
export async function primaryDir(given: string | undefined): Promise<string> {
  const { loadNode } = await import("../config/config.ts");
  const cluster = await resolveCluster(given);
  const loads = await Promise.allSettled(
    cluster.nodes.flatMap(({ dir }) => (dir === null ? [] : [loadNode(dir)])),
  );
  const [newest] = loads
    .flatMap((load) => (load.status === "fulfilled" ? [load.value.merge] : []))
    .sort((a, b) => b.epoch - a.epoch);
  if (newest === undefined && loads[0]?.status === "rejected") throw loads[0].reason;
  const primary = cluster.nodes.find(({ id }) => id === newest?.primary);
  if (primary?.dir != null) return primary.dir;
  throw new EngineError(
    "NOT_FOUND",
    `${cluster.name}: cannot find the primary's directory; pass it with --dir`,
  );
}

/** Finds a node by its name. Throws UNKNOWN_NODE. */
export function namedNode({ nodes }: ClientCluster, name: string): ClientNode {
  const found =
    nodes.find(({ id }) => id === name) ?? nodes.find(({ admin }) => admin.endsWith(`//${name}`));
  if (found === undefined)
    throw new EngineError(
      "UNKNOWN_NODE",
      `unknown node ${name}; the nodes are ${nodes.map(({ id }) => id).join(", ")}`,
    );
  return found;
}

/** A node is reported as late after this time. A running node answers within milliseconds. */
const LATE_MS = 2_000;

/**
 * Asks every node and returns the answers in node order; a silent node yields an error. `logLine` reports
 * the nodes that are late.
 */
export async function requestEach<T>(
  nodes: readonly ClientNode[],
  ask: (node: ClientNode) => Promise<T>,
  logLine?: (text: string) => void,
): Promise<NodeAnswer<T>[]> {
  const silent = new Set(nodes.map(({ id }) => id));
  const late =
    logLine && setTimeout(() => logLine(`no answer yet from ${[...silent].join(", ")}`), LATE_MS);
  const answerOf = (node: ClientNode): Promise<NodeAnswer<T>> =>
    ask(node)
      .then(
        (value) => ({ node, value, error: null }),
        (error: unknown) => ({ node, value: null, error: catchEngineError(error) }),
      )
      .finally(() => silent.delete(node.id));
  return await Promise.all(nodes.map(answerOf)).finally(() => clearTimeout(late));
}

export async function fetchStatuses(
  { nodes }: ClientCluster,
  timeoutMs: number,
  logLine?: (text: string) => void,
): Promise<NodeAnswer[]> {
  const answers = await requestEach(
    nodes,
    (node) => callAdminPort(node, "GET /status", timeoutMs),
    logLine,
  );
  return withNodeNames(answers);
}

/** Requests the nodes' names and addresses, which any token may do. */
export const fetchLocations = (
  { nodes }: ClientCluster,
  timeoutMs: number,
): Promise<NodeAnswer<ReceivedJson<typeof nodeLocationSchema>>[]> =>
  requestEach(nodes, async (node) =>
    parseReply(
      node,
      "GET /status",
      await fetchAdmin(node, "GET /status", timeoutMs),
      nodeLocationSchema,
    ),
  );

/** Throws if every answer is an error: a node's own error, or UNAVAILABLE if none responded. */
export function throwIfAllFailed(answers: readonly NodeAnswer<unknown>[]): void {
  const errors = answers.flatMap(({ error }) => error ?? []);
  if (errors.length < answers.length) return;
  throw (
    errors.find(({ code }) => code !== "UNAVAILABLE" && code !== "TIMEOUT") ??
    noNodeAnswered(errors)
  );
}

/** UNAVAILABLE with every node's error, and the hint of the first. */
export const noNodeAnswered = (errors: readonly EngineError[]): EngineError =>
  new EngineError(
    "UNAVAILABLE",
    `no node answered: ${errors.map(({ message }) => message).join("; ")}`,
    { hint: errors[0]?.ownHint },
  );

export type LogAddresses = {
  readonly addresses: readonly string[];
  /** One error for each node whose log address is unknown. */
  readonly unknown: readonly EngineError[];
};

/**
 * The log addresses of the cluster's nodes. Nodes given by URL are asked for theirs. Throws if
 * there are none.
 */
export async function logAddresses(
  cluster: ClientCluster,
  timeoutMs: number,
): Promise<LogAddresses> {
  const known = cluster.nodes.flatMap(({ log }) => log ?? []);
  if (known.length === cluster.nodes.length) return { addresses: known, unknown: [] };
  const answers = await fetchLocations(cluster, timeoutMs);
  const found = answers.map(async ({ node, value }) => {
    if (node.log !== null || value === null) return node.log ?? [];
    return `${await reachableBaseUrl(node, value, "log", value.addresses.log.replace(/\/log$/, ""))}/log`;
  });
  const addresses = (await Promise.all(found)).flat();
  const unknown = answers.flatMap(({ node, error }) => (node.log === null ? (error ?? []) : []));
  if (addresses.length === 0 && unknown[0] !== undefined) throw unknown[0];
  return { addresses, unknown };
}

/**
 * Splits a timeout between nodes that are asked in turn, so that all are tried even if some hang.
 */
export const timeoutPerNode = (timeoutMs: number, requests: readonly unknown[]): number =>
  Math.ceil(timeoutMs / Math.max(1, requests.length));

/** The headers for adding entries at `address`. A token given for TLS is never sent without it. */
export function logSubmitHeaders(
  { logToken = null, nodes }: ClientCluster,
  address: string,
): Record<string, string> {
  const isDowngrade =
    address.startsWith("http:") && nodes.every(({ admin }) => admin.startsWith("https:"));
  return credentialHeaders({ token: isDowngrade ? null : logToken });
}

export async function clusterFromPath(path: string): Promise<FoundCluster> {
  const found = await stat(path).catch(() => null);
  if (found === null)
    throw new EngineError("NOT_FOUND", `--cluster ${path}: no such file or directory`);
  if (!found.isDirectory()) return fromFile(path);
  return (await fromDataFolder(path)) ?? (await fromNodeFolder(path));
}

async function fromDataFolder(dir: string): Promise<FoundCluster | null> {
  const { readCluster } = await import("../config/cluster-file.ts");
  const cluster = await readCluster(dir);
  if (cluster === null) return null;
  const secured = await Promise.all(
    cluster.nodes.map(async (node) => ({ ...node, ...(await securityIn(node.dir)) })),
  );
  const changing = secured.find((node) => tokenRotations(node).length > 0);
  const trusting = secured.find(({ tls }) => tls?.ca) ?? secured.find(({ tls }) => tls);
  const access = { ...changing, tls: trusting?.tls ?? null };
  const nodes = secured.map((node) => ({
    id: node.id,
    admin: urlOf(node, node.admin),
    log: `${urlOf(node, node.log)}/log`,
    dir: node.dir,
    clusterId: cluster.id,
    token: node.adminToken ?? environmentToken(),
  }));
  const logToken = secured.find((node) => node.logToken !== null)?.logToken ?? environmentToken();
  const isUnread = secured.some((node) => node.isUnread);
  return { name: dir, vkey: cluster.vkey, nodes, logToken, access, isUnread };
}

/**
 * The token and the TLS settings in a node's config, if this user can read it. Config errors are
 * left for the node to report.
 */
async function securityIn(
  dir: string,
): Promise<ClusterAccess & Pick<NodeConfig, "adminToken" | "logToken"> & { isUnread: boolean }> {
  const { CONFIG_FILE } = await import("../config/config.ts");
  const config = await readText(join(dir, CONFIG_FILE), CONFIG_LIMIT)
    .then((text) => fieldsOf(Bun.TOML.parse(text)))
    .catch((): JsonFields => ({}));
  const setting = (section: string, key: string): string | null => {
    const value = fieldsOf(config[section])[key];
    return typeof value === "string" ? openText(join(dir, CONFIG_FILE), value) : null;
  };
  const path = (key: string): string | null => {
    const value = setting("tls", key);
    return value && resolve(dir, value);
  };
  const inFile = (token: string): readonly (string | null)[] | null => {
    const file = setting("listen", `${token}File`);
    const found = file === null ? "" : tokensInFile(resolve(dir, file));
    return typeof found === "string" ? null : found;
  };
  const { cert, key, ca } =
    fieldsOf(config["tls"])["auto"] === true
      ? autoTlsPaths(dir)
      : { cert: path("cert"), key: path("key"), ca: path("ca") };
  const [clientCert, clientKey] = [path("clientCert") ?? cert, path("clientKey") ?? key];
  return {
    isUnread: config["listen"] === undefined,
    adminToken: inFile("adminToken")?.[0] ?? setting("listen", "adminToken"),
    logToken: inFile("logToken")?.[0] ?? setting("listen", "logToken"),
    oldAdminToken: inFile("adminToken")?.[1] ?? setting("listen", "oldAdminToken"),
    oldLogToken: inFile("logToken")?.[1] ?? setting("listen", "oldLogToken"),
    tls: clientCert === null || clientKey === null ? null : { clientCert, clientKey, ca },
  };
}

/** Reads a cluster from one node's config, which lists all members and has the token that they share. */
async function fromNodeFolder(dir: string): Promise<FoundCluster> {
  const { loadForCommand } = await import("../config/seal/for-command.ts");
  const { logVkey } = await import("../log/api/reads.ts");
  const { mustNotAwaitCluster } = await import("../config/first-wait.ts");
  await mustNotAwaitCluster(dir);
  const node = await loadForCommand(dir);
  const nodes = node.members.map(({ name, admin, log }) => ({
    id: name,
    admin: urlOf(node, admin),
    log: `${urlOf(node, log)}/log`,
    dir: name === node.self.name ? dir : null,
    clusterId: node.clusterId,
    token: node.adminToken ?? environmentToken(),
  }));
  return {
    access: node,
    hints: {
      token: `that node has another token than the one in ${dir}: give all nodes the same secret, or check that it belongs to this cluster`,
      authority: `that node has another authority than the one in ${dir}: check that it belongs to this cluster, and that the nodes reach each other's peer ports. ${MISSING_INTERMEDIATE}`,
    },
    name: dir,
    vkey: logVkey(node.merge),
    nodes,
    logToken: node.logToken ?? environmentToken(),
  };
}

/** Reads a cluster from `cluster.json`, or from a file that holds the ready line of `up`. */
async function fromFile(path: string): Promise<FoundCluster> {
  const text = await readText(path, CLUSTER_FILE_LIMIT);
  const ready = parseReady(text);
  if (ready !== null) return { name: path, ...ready, logToken: environmentToken() };
  const { CLUSTER_FILE } = await import("../config/cluster-file.ts");
  const cluster =
    path === join(dirname(path), CLUSTER_FILE) ? await fromDataFolder(dirname(path)) : null;
  if (cluster === null)
    throw new EngineError(
      "BAD_OPTION",
      `--cluster ${path}: neither a data directory's ${CLUSTER_FILE} nor the ready line of \`up\``,
    );
  return cluster;
}

const anyText = optional(orNull(text));
const readyShape = {
  event: exactly("ready"),
  nodes: list({ id: anyText, admin: text, log: anyText, dir: anyText }),
  log: optional({ vkey: anyText }),
};

function parseReady(json: string): Pick<FoundCluster, "vkey" | "nodes"> | null {
  const ready = parseShaped(readyShape, json);
  if (ready === null) return null;
  const token = environmentToken();
  const nodes = ready.nodes.map(({ id, admin, log = null, dir = null }) => ({
    id: id ?? admin,
    admin,
    log,
    dir,
    token,
  }));
  return { vkey: ready.log?.vkey ?? null, nodes };
}
