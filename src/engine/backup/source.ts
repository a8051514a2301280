/**
 * The cluster that is being backed up. While it is open, its nodes suspend garbage collection. Reads go
 * to the nodes round-robin, and skip one that fails.
 */

import type { AnswerTo } from "../admin/table.ts";
import { fromHex } from "../base/bytes.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import { callAdminPort } from "../calls/admin-client.ts";
import type { Trust } from "../calls/client-trust.ts";
import type { ClientCluster, ClientNode } from "../client/cluster.ts";
import { type NodeAnswer, requestEach } from "../client/cluster.ts";
import { discoverCluster } from "../client/discover.ts";
import { GC_PAUSE_MS } from "../node/daemon/admin/backup-routes.ts";
import type { RouteArgs } from "../operations/admin-calls.ts";
import { IDEMPOTENT_RETRY_CODES, mostUsefulError } from "../operations/round-robin.ts";
import { random } from "../os/random.ts";

const RENEW_MS = GC_PAUSE_MS / 6;
/** The timeout of a short request. A running node answers within milliseconds. */
const ASK_MS = 3_000;
const AGAIN_MS = 200;
/** The errors that are retried. Every request of a backup or a restore is idempotent. */
export const TRANSIENT_CODES: readonly ErrorCode[] = [
  ...IDEMPOTENT_RETRY_CODES,
  "VOLUME_SUSPENDED",
];

type ToAll = `POST /backup/${"hold" | "secrets" | "done"}`;

type SourceOptions = {
  /** The value of `--cluster`. */
  readonly cluster: string | undefined;
  readonly timeoutMs: number;
  readonly logLine: (text: string) => void;
};

export class BackupSource implements AsyncDisposable {
  readonly cluster: ClientCluster;
  readonly timeoutMs: number;
  /** Identifies this backup's GC hold, a lease that suspends garbage collection on each node. */
  readonly holdId = random(4).toHex();
  /** The cluster's ID in hex. */
  clusterId = "";
  /** The nodes that last agreed to suspend garbage collection, and have not failed since. */
  private usable: readonly ClientNode[] = [];
  private turn = 0;
  private timer: Timer | undefined;

  private constructor(cluster: ClientCluster, timeoutMs: number) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  static async open(
    { cluster, timeoutMs, logLine }: SourceOptions,
    trust?: Trust,
  ): Promise<BackupSource> {
    const source = new BackupSource(await discoverCluster(cluster, trust), timeoutMs);
    const failed = await source.hold();
    if (source.usable.length === 0) throw mostUsefulError(failed, source.cluster.name);
    for (const { message } of failed) logLine(`going on without a node: ${message}`);
    source.timer = setInterval(() => void source.hold(), RENEW_MS).unref();
    return source;
  }

  /** Runs `work` on one node. After a transient failure it tries others until the timeout. */
  async onAny<T>(work: (node: ClientNode) => Promise<T>): Promise<T> {
    const failed: EngineError[] = [];
    for (let untilMs = Number.POSITIVE_INFINITY; ;) {
      const node = this.usable[this.turn++ % this.usable.length];
      try {
        if (node !== undefined) return await work(node);
      } catch (error) {
        if (!(error instanceof EngineError && TRANSIENT_CODES.includes(error.code))) throw error;
        failed.push(error);
        this.usable = this.usable.filter((each) => each.id !== node?.id);
      }
      untilMs = Math.min(untilMs, performance.now() + this.timeoutMs);
      if (this.usable.length > 0 && failed.length < this.cluster.nodes.length) continue;
      if (performance.now() >= untilMs) throw mostUsefulError(failed.slice(-1), this.cluster.name);
      await Bun.sleep(AGAIN_MS);
      if (this.usable.length === 0) failed.push(...(await this.hold()));
    }
  }

  /** Sends a request to all usable nodes, and returns the successful responses. */
  async requestAll<R extends ToAll>(route: R, request: RouteArgs<R>): Promise<AnswerTo<R>[]> {
    return (await this.ask(this.usable, route, request)).flatMap(({ value }) =>
      value ? [value] : [],
    );
  }

  /** How many log entries each node has accepted, and how many of them are signed. A silent node is left out. */
  async countEntries(): Promise<Map<string, { readonly stored: number; readonly signed: number }>> {
    const answers = await requestEach(this.usable, (node) =>
      callAdminPort(node, "GET /members/roles", ASK_MS),
    );
    return new Map(
      answers.flatMap(({ node, value }) => (value?.entries ? [[node.id, value.entries]] : [])),
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.timer);
    await this.requestAll("POST /backup/hold", { body: { id: this.holdId, ms: 0 } });
  }

  /** Takes or renews the lease that suspends GC on each node. Returns the errors of the nodes that are not usable. */
  private async hold(): Promise<EngineError[]> {
    const [usable, failed]: [ClientNode[], EngineError[]] = [[], []];
    const body = { id: this.holdId };
    for (const { node, value, error } of await this.ask(this.cluster.nodes, "POST /backup/hold", {
      body,
    })) {
      const refuse = (why: string): number =>
        failed.push(new EngineError("NOT_READY", `${node.id} ${why}`));
      if (error === null) {
        this.clusterId ||= value.cluster;
        if (value.cluster !== this.clusterId) refuse("belongs to another cluster");
        else
          usable.push({
            ...node,
            id: value.node,
            clusterId: fromHex(this.clusterId) ?? new Uint8Array(0),
          });
      } else if (error.code !== "PAXOS_OUTCOME_UNKNOWN") failed.push(error);
      else failed.push(new EngineError("UNAVAILABLE", error.message));
    }
    this.usable = usable;
    return failed;
  }

  private ask<R extends ToAll>(
    nodes: readonly ClientNode[],
    route: R,
    request: RouteArgs<R>,
  ): Promise<NodeAnswer<AnswerTo<R>>[]> {
    const withinMs = Math.max(ASK_MS, Math.ceil(this.timeoutMs / 3));
    return requestEach(nodes, (node) => callAdminPort(node, route, withinMs, request));
  }
}
