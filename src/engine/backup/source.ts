/**
 * The cluster that is being backed up. While this is open, its nodes hold garbage collection. Reads go
 * to the nodes in turn, and pass over one that fails.
 */

import { EngineError, type ErrorCode } from "../base/errors.ts";
import { told } from "../client/ask-in-turn.ts";
import type { ClientCluster, ClientNode } from "../client/cluster.ts";
import { wholeCluster } from "../client/discover.ts";
import type { Fields } from "../client/http-answer.ts";
import { postNode } from "../client/operate.ts";
import { HOLD_MS } from "../node/daemon/backup-routes.ts";
import { random } from "../node/os/random.ts";

const RENEW_MS = HOLD_MS / 6;
/** A node that runs answers within milliseconds. */
const ASK_MS = 3_000;
const AGAIN_MS = 200;
const PASSING: readonly ErrorCode[] = [
  "UNAVAILABLE",
  "TIMEOUT",
  "NOT_READY",
  "LOG_BUSY",
  "PAXOS_NO_QUORUM",
  "PAXOS_OUTCOME_UNKNOWN",
  "VOLUME_SUSPENDED",
];

type Told = { readonly node: ClientNode; readonly answer: Fields | EngineError };

type SourceOptions = {
  /** As given with `--cluster`. */
  readonly cluster: string | undefined;
  readonly timeoutMs: number;
  readonly note: (text: string) => void;
};

export class Source implements AsyncDisposable {
  readonly cluster: ClientCluster;
  readonly timeoutMs: number;
  /** Names this backup to the nodes. */
  readonly holdId = random(4).toHex();
  /** In hex. */
  clusterId = "";
  /** Those that took the last hold, and have not failed since. */
  private usable: readonly ClientNode[] = [];
  private turn = 0;
  private timer: Timer | undefined;

  private constructor(cluster: ClientCluster, timeoutMs: number) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  static async open({ cluster, timeoutMs, note }: SourceOptions): Promise<Source> {
    const source = new Source(await wholeCluster(cluster), timeoutMs);
    const failed = await source.hold();
    if (source.usable.length === 0) throw told(failed, source.cluster.name);
    for (const { message } of failed) note(`going on without a node: ${message}`);
    source.timer = setInterval(() => void source.hold(), RENEW_MS).unref();
    return source;
  }

  /** Does the work on one node. If that fails for a passing reason, tries others until the timeout. */
  async onAny<T>(work: (node: ClientNode) => Promise<T>): Promise<T> {
    const failed: EngineError[] = [];
    for (let untilMs = Number.POSITIVE_INFINITY; ; ) {
      const node = this.usable[this.turn++ % this.usable.length];
      try {
        if (node !== undefined) return await work(node);
      } catch (error) {
        if (!(error instanceof EngineError && PASSING.includes(error.code))) throw error;
        failed.push(error);
        this.usable = this.usable.filter((each) => each.id !== node?.id);
      }
      untilMs = Math.min(untilMs, performance.now() + this.timeoutMs);
      if (this.usable.length > 0 && failed.length < this.cluster.nodes.length) continue;
      if (performance.now() >= untilMs) throw told(failed.slice(-1), this.cluster.name);
      await Bun.sleep(AGAIN_MS);
      if (this.usable.length === 0) failed.push(...(await this.hold()));
    }
  }

  /** The answers of the usable nodes that give one. */
  async postToAll(path: string, body: object): Promise<Fields[]> {
    const all = await this.post(this.usable, path, body);
    return all.flatMap(({ answer }) => (answer instanceof EngineError ? [] : [answer]));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.timer);
    await this.postToAll("/backup/hold", { id: this.holdId, ms: 0 });
  }

  /** Returns why the other nodes are not usable. */
  private async hold(): Promise<EngineError[]> {
    const [usable, failed]: [ClientNode[], EngineError[]] = [[], []];
    const body = { id: this.holdId };
    for (const { node, answer } of await this.post(this.cluster.nodes, "/backup/hold", body)) {
      const refuse = (why: string): number =>
        failed.push(new EngineError("NOT_READY", `${node.id} ${why}`));
      if (!(answer instanceof EngineError)) {
        this.clusterId ||= String(answer["cluster"]);
        if (answer["cluster"] !== this.clusterId) refuse("belongs to another cluster");
        else
          usable.push({
            ...node,
            id: String(answer["node"]),
            clusterId: Uint8Array.fromHex(this.clusterId),
          });
      } else if (answer.code === "NOT_FOUND")
        refuse("runs an older release: upgrade it, or use `cairn node backup`");
      else if (answer.code !== "PAXOS_OUTCOME_UNKNOWN") failed.push(answer);
      else failed.push(new EngineError("UNAVAILABLE", answer.message));
    }
    this.usable = usable;
    return failed;
  }

  private post(nodes: readonly ClientNode[], path: string, body: object): Promise<Told[]> {
    const withinMs = Math.max(ASK_MS, Math.ceil(this.timeoutMs / 3));
    const ask = async (node: ClientNode): Promise<Told> => ({
      node,
      answer: await postNode(node, path, body, withinMs, { bytesMax: 2 * 1_024 * 1_024 }).catch(
        (error: unknown) => (error instanceof EngineError ? error : Promise.reject(error)),
      ),
    });
    return Promise.all(nodes.map(ask));
  }
}
