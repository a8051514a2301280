/**
 * The NBD addresses of a cluster's nodes, as its admin ports tell them. A node that is down keeps the
 * address that it had.
 */
import { lookup } from "node:dns/promises";
import { networkInterfaces } from "node:os";
import { EngineError } from "../../base/errors.ts";
import { isLoopback } from "../../node/os/endpoint.ts";
import { askStatuses, type NodeAnswer } from "../cluster.ts";
import { wholeCluster } from "../discover.ts";
import { usableUrl } from "../reach.ts";

const ASK_MS = 2_000;
const WILDCARDS: readonly string[] = ["0.0.0.0", "[::]"];
const bare = (hostname: string): string => hostname.replace(/^\[|\]$/g, "");

async function isThisMachine(hostname: string): Promise<boolean> {
  const own = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const found = await lookup(bare(hostname), { all: true }).catch(() => []);
  return found.some(
    ({ address }) => isLoopback(address) || own.some((each) => each.address === address),
  );
}

/** Null if the node offers no NBD to this machine. Another machine's loopback port may be anything here. */
async function reachable(nbd: string | null | undefined, admin: string): Promise<string | null> {
  const [url, { hostname }] = [URL.parse(nbd ?? ""), new URL(admin)];
  if (url === null) return null;
  if (WILDCARDS.includes(url.hostname)) url.hostname = hostname;
  else if (isLoopback(bare(url.hostname)) && !(await isThisMachine(hostname))) return null;
  return url.href;
}

export class NodeAddresses {
  /** The nodes that have never answered. */
  silent: readonly string[] = [];
  /** Why the first of them has not. */
  reason = "";
  private readonly cluster: string | undefined;
  private readonly byNode = new Map<string, string | null>();

  constructor(cluster: string | undefined) {
    this.cluster = cluster;
  }

  all(): string[] {
    return [...new Set(this.byNode.values())].flatMap((each) => each ?? []);
  }

  /** The nodes that offer no NBD to this machine. */
  closed(): string[] {
    return [...this.byNode].flatMap(([id, address]) => (address === null ? id : []));
  }

  /** Throws if the cluster is named wrongly or refuses this client, and not if its nodes are down. */
  async refresh(): Promise<void> {
    const cluster = await wholeCluster(this.cluster);
    const answers = await askStatuses(cluster, ASK_MS);
    const addressOf = async ({ node, value }: NodeAnswer): Promise<string | null> => {
      const { nbd } = value?.addresses ?? {};
      if (!nbd || cluster.isPartial !== true || value?.fingerprint === undefined)
        return reachable(nbd, node.admin);
      // A port that was found once is not given up because it is slow to answer.
      const found = await usableUrl(node, value.fingerprint, nbd);
      return found ?? this.byNode.get(node.id) ?? null;
    };
    const addresses = await Promise.all(answers.map(addressOf));
    // A node that is still starting has not opened its NBD port.
    for (const [at, { node, value }] of answers.entries())
      if (value?.addresses.nbd || value?.ready) this.byNode.set(node.id, addresses[at] ?? null);
    this.silent = answers.flatMap(({ node }) => (this.byNode.has(node.id) ? [] : node.id));
    this.reason = answers.find(({ error }) => error !== null)?.error?.message ?? "it is starting";
    const refusal = answers.find(({ error }) => error?.row.retryable === false)?.error;
    if (refusal && this.byNode.size === 0) throw refusal;
    if (this.silent.length === 0 && this.all().length === 0)
      throw new EngineError(
        "BAD_CONFIG",
        "no node offers NBD to this machine: set `nbd` under [listen], or name published ports with --nodes",
      );
  }
}
