/**
 * `cairn kv watch`: streams committed changes, each once and in order (docs/store.md). If a node
 * fails, the watch resumes on the next from the last version that was fully delivered. If versions
 * are trimmed before they are read, it ends with an error; nothing is skipped silently.
 */
import { EngineError } from "../../engine/base/errors.ts";
import type { JsonFields } from "../../engine/calls/http-answer.ts";
import type { ClientCluster } from "../../engine/client/cluster.ts";
import { followCluster } from "../../engine/client/follow.ts";
import {
  argumentBytes,
  ESCAPING_HELP,
  encodeKey,
  escapeCell,
  requestKv,
} from "../../engine/client/kv.ts";
import { streamLines } from "../../engine/client/line-stream.ts";
import { IDEMPOTENT_RETRY_CODES } from "../../engine/operations/round-robin.ts";
import { command } from "../cli/spec.ts";

/** Pause before reconnecting. */
const RECONNECT_DELAY_MS = 200;
/**
 * Errors after which the next address is tried: another node may know a token that is being rotated,
 * and a foreign server may have taken over an address.
 */
const PER_ADDRESS_ERRORS: readonly string[] = [
  "NOT_ALLOWED",
  "TLS_UNTRUSTED",
  "FAILED",
  "FRAME_CORRUPT",
];

export const kvWatch = command({
  name: "kv watch",
  summary: "Stream changes to keys until interrupted",
  details: `${ESCAPING_HELP}\n--timeout is how long to keep trying while no node answers. The wait for a change has no limit.\nTo continue from a scan, pass the version from \`kv list --read-version\` to --from.`,
  args: [{ name: "prefix", optional: true, description: "only keys with this prefix" }],
  options: [
    {
      name: "from",
      type: "count",
      value: "V",
      description:
        "stream all changes after version V, which must exist (default: the current version)",
    },
    { name: "limit", type: "count", value: "N", description: "exit after N changes" },
  ],
  errors: ["SYNC_TRIMMED", "PAXOS_NO_QUORUM", "NOT_READY", "UNAVAILABLE", "TIMEOUT", "NOT_FOUND"],
  examples: ["cairn kv watch users/", "cairn kv watch --from 120 --limit 1 --json"],
  async run(ctx) {
    const prefix = argumentBytes("the prefix", ctx.args.prefix ?? "");
    const { limit = Number.POSITIVE_INFINITY } = ctx.options;
    if (limit < 1) throw new EngineError("BAD_OPTION", "--limit 0: expected at least 1");
    using cluster = await followCluster(ctx.cluster);
    const from = ctx.options.from ?? (await newestVersion(cluster, prefix, ctx.timeoutMs));
    let count = 0;
    const watch = {
      prefix,
      from,
      timeoutMs: ctx.timeoutMs,
      signal: ctx.signal,
      logLine: ctx.logLine,
    };
    for await (const change of streamKvChanges(cluster, watch)) {
      await ctx.answer(change, changeText(change));
      if (++count >= limit) return;
    }
  },
});

/** Lists within the prefix, since the token may allow no other keys. */
export async function newestVersion(
  cluster: ClientCluster,
  prefix: Uint8Array,
  timeoutMs: number,
): Promise<number> {
  const path = `?prefix=${encodeKey(prefix)}&limit=1`;
  const reply = await requestKv(cluster, { method: "GET", path }, timeoutMs);
  return reply.header("x-cairn-read-version") ?? 0;
}

type Watch = {
  readonly prefix: Uint8Array;
  readonly from: number;
  /** How long to keep trying while no node sends a line. */
  readonly timeoutMs: number;
  /**
   * After this much silence, a streaming node counts as hung. Defaults to that of `streamLines`.
   */
  readonly silenceMs?: number;
  readonly signal: AbortSignal;
  logLine(text: string): void;
};

/** Streams from one node until it fails, then from the next, without repeating changes. */
export async function* streamKvChanges(
  cluster: ClientCluster,
  { prefix, from, timeoutMs, silenceMs, signal, logLine }: Watch,
): AsyncGenerator<JsonFields> {
  const printed = new DeliveredChanges(from);
  const refusing = new Set<string>();
  let last = new EngineError("UNAVAILABLE", `${cluster.name}: the cluster has no nodes`);
  /** When the nodes started failing. The time taken to notice a silence is not counted. */
  let failingMs: number | null = performance.now();
  for (let at = 0; !signal.aborted; at++) {
    const { nodes } = cluster;
    const node = nodes[at % nodes.length];
    if (node === undefined) throw last;
    const rest = `?prefix=${encodeKey(prefix)}&watch=${printed.upTo}`;
    try {
      printed.begin();
      const following = { timeoutMs: Math.ceil(timeoutMs / nodes.length), silenceMs, signal };
      for await (const line of streamLines(node, "GET /kv/*", { rest }, following)) {
        failingMs = null;
        refusing.clear();
        if (printed.isNew(line)) yield line;
      }
      last = new EngineError("UNAVAILABLE", `${node.id} at ${node.admin}: the connection was lost`);
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      const mayGoOn =
        PER_ADDRESS_ERRORS.includes(error.code) && refusing.add(node.admin).size < nodes.length;
      if (!mayGoOn && !IDEMPOTENT_RETRY_CODES.includes(error.code)) throw error;
      last = error;
    }
    if (signal.aborted) return;
    failingMs ??= performance.now();
    if (performance.now() - failingMs > timeoutMs) throw last;
    logLine(`${last.message}; resuming after version ${printed.upTo} on another node`);
    await Bun.sleep(RECONNECT_DELAY_MS);
  }
}

/**
 * The watch's position: it has delivered all changes through version `upTo`, and the first `count`
 * changes of `version`. All nodes send changes in the same order.
 */
class DeliveredChanges {
  upTo: number;
  private version: number;
  private count = 0;
  /** The changes of the partly delivered version that this connection has received. */
  private seen = 0;

  constructor(from: number) {
    this.upTo = from;
    this.version = from;
  }

  begin(): void {
    this.seen = 0;
  }

  isNew({ upTo, version }: JsonFields): boolean {
    if (typeof upTo === "number") this.upTo = Math.max(this.upTo, upTo);
    if (typeof version !== "number" || version < this.version) return false;
    if (version > this.version) [this.version, this.count, this.seen] = [version, 0, 0];
    if (++this.seen <= this.count) return false;
    this.count = this.seen;
    return true;
  }
}

function changeText({ key, keyBase64, version, value, valueBase64, deleted }: JsonFields): string {
  const name = escapeCell(key, keyBase64);
  return deleted === true
    ? `delete\t${name}\t${version}`
    : `put\t${name}\t${version}\t${escapeCell(value, valueBase64)}`;
}
