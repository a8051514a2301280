/**
 * `cairn debug sync trace` and `cairn debug sync force`: follow one running node as it syncs, or make it sync.
 * `force` follows the sync to its end or its pause, and reports the outcome. Tracing changes nothing.
 */

import { TRACE_LINE_TYPES } from "../../engine/admin/trace.ts";
import { EngineError } from "../../engine/base/errors.ts";
import { callAdminPort, catchEngineError } from "../../engine/calls/admin-client.ts";
import type { JsonFields } from "../../engine/calls/http-answer.ts";
import { type ClientNode, namedNode } from "../../engine/client/cluster.ts";
import { discoverCluster } from "../../engine/client/discover.ts";
import { streamLines } from "../../engine/client/line-stream.ts";
import { command } from "../cli/spec.ts";
import { answerAtRest } from "./pause.ts";

const nodeArg = { name: "node", description: "the node's name" } as const;

export const syncTrace = command({
  name: "debug sync trace",
  summary: "Stream a running node's sync messages and events until interrupted",
  details:
    "--timeout is how long the node may take to respond at first. An idle node is followed indefinitely; the trace ends if the node sends nothing at all for 15 s.",
  args: [nodeArg],
  options: [
    {
      name: "what",
      type: TRACE_LINE_TYPES,
      value: "WHAT",
      many: true,
      description: "only these kinds of event; may be repeated",
    },
    {
      name: "kind",
      type: "string",
      value: "KIND",
      description: "only messages whose kind has this prefix, such as `hold.` or `paxos.lease`",
    },
    {
      name: "peer",
      type: "string",
      value: "NODE",
      description: "only messages from or to this node",
    },
    { name: "all", type: "flag", description: "include events that concern only Paxos" },
    { name: "limit", type: "count", value: "N", description: "exit after N lines" },
  ],
  errors: ["UNAVAILABLE", "TIMEOUT", "NOT_READY", "NOT_FOUND", "UNKNOWN_NODE", "LOG_BUSY"],
  examples: [
    "cairn debug sync trace c",
    "cairn debug sync trace a --what message --kind hold. --json",
  ],
  async run(ctx) {
    const { what, kind, peer, all, limit = Number.POSITIVE_INFINITY } = ctx.options;
    if (limit < 1) throw new EngineError("BAD_OPTION", "--limit 0: expected at least 1");
    const cluster = await discoverCluster(ctx.cluster);
    const node = namedNode(cluster, ctx.args.node);
    if (peer !== undefined) namedNode(cluster, peer);
    const query = { what: what.join(","), kind, peer, all: all ? 1 : undefined };
    let count = -1;
    for await (const line of streamLines(node, "GET /sync/trace", { query }, ctx)) {
      if (count < 0) {
        ctx.logLine(`tracing ${node.id}`);
        count = 0;
      }
      if (line["what"] === "alive") continue;
      await ctx.answer(line, traceText(line));
      if (++count >= limit) return;
    }
    if (!ctx.signal.aborted) throw new EngineError("UNAVAILABLE", goneText(node));
  },
});

const goneText = ({ id, admin }: ClientNode): string => `${id} at ${admin} is no longer reachable`;

function traceText({ timeMs, what, isSync: _, ...fields }: JsonFields): string {
  const time = typeof timeMs === "number" ? new Date(timeMs).toISOString().slice(11, 23) : "-";
  return `${time} ${whatText(String(what), fields)}`;
}

function whatText(what: string, fields: JsonFields): string {
  switch (what) {
    case "message": {
      const { way, peer, kind, ...rest } = fields;
      return `${way === "in" ? "<-" : way === "out" ? "->" : "--"} ${peer ?? "."}  ${kind} ${pairs(rest)}`.trimEnd();
    }
    case "state":
      return `${fields["part"]}: ${fields["from"]} -> ${fields["to"]}`;
    case "mark":
      return `${fields["text"] ?? "."}  [${fields["mark"]}]`;
    default:
      return `${what} ${pairs(fields)}`;
  }
}

const pairs = (fields: JsonFields): string =>
  Object.entries(fields)
    .map(
      ([name, value]) =>
        `${name}=${typeof value === "object" ? JSON.stringify(value) : String(value)}`,
    )
    .join(" ");

// ------------------------------------------------------------------ force

/** The trace events that end a forced sync, and whether each means success. */
const ENDS: Readonly<Record<string, boolean>> = {
  "sync.flag-off": true,
  "sync.force-refused": false,
  "sync.withdrawn": false,
};

export const syncForce = command({
  name: "debug sync force",
  summary: "Force a node to resynchronise its store, and wait for it",
  args: [nodeArg],
  options: [],
  errors: [
    "SYNC_REFUSED",
    "NEEDS_ANSWER",
    "UNAVAILABLE",
    "TIMEOUT",
    "NOT_READY",
    "NOT_FOUND",
    "UNKNOWN_NODE",
  ],
  examples: ["cairn debug sync force c", "cairn debug sync force c --yes --timeout 5m"],
  async run(ctx) {
    const cluster = await discoverCluster(ctx.cluster);
    const node = namedNode(cluster, ctx.args.node);
    const { first, last } = (await callAdminPort(node, "GET /status", ctx.timeoutMs)).paxos ?? {};
    const plan = `${node.id} will stop voting and serving, clear its store (versions ${first} to ${last}) and copy another node's. It keeps its identity and Paxos promises. Nothing is cleared until a majority without it has version ${last}.`;
    if (!(await ctx.confirm(plan))) return;
    const untilMs = performance.now() + ctx.timeoutMs;
    const refusal = new AbortController();
    const over = AbortSignal.any([ctx.signal, refusal.signal, AbortSignal.timeout(ctx.timeoutMs)]);
    let isAsked = false;
    const following = { timeoutMs: ctx.timeoutMs, signal: over };
    for await (const line of streamLines(
      node,
      "GET /sync/trace",
      { query: { what: "mark" } },
      following,
    )) {
      if (!isAsked) {
        // Force the sync only now that tracing has begun. Not awaited: the node first reads its whole
        // store.
        isAsked = true;
        callAdminPort(node, "POST /sync/force", Math.max(1, untilMs - performance.now())).catch(
          (cause: unknown) => refusal.abort(diedOr(cause)),
        );
      }
      const mark = String(line["mark"]);
      if (mark.startsWith("sync.") && line["text"] !== undefined) ctx.logLine(String(line["text"]));
      if (mark === "sync.paused") return answerAtRest(ctx, node);
      if (ENDS[mark] === false)
        throw new EngineError("SYNC_REFUSED", `${node.id}: ${line["text"]}`);
      if (ENDS[mark] === true) {
        const { paxos, sync } = await callAdminPort(node, "GET /status", ctx.timeoutMs);
        return ctx.answer(
          { id: node.id, first: paxos?.first, last: paxos?.last, floor: sync?.floor },
          `${node.id} has resynchronised its store`,
        );
      }
    }
    if (ctx.signal.aborted) return;
    if (performance.now() < untilMs)
      throw refusal.signal.aborted
        ? refusal.signal.reason
        : new EngineError("UNAVAILABLE", goneText(node));
    throw new EngineError(
      "TIMEOUT",
      `${node.id} has not finished after ${ctx.timeoutMs} ms, and keeps trying: ${await whatFor(node)}`,
    );
  },
});

/** Turns an unknown outcome into UNAVAILABLE: a node that died during the request is not forcing a sync. */
const diedOr = (cause: unknown): unknown =>
  cause instanceof EngineError && cause.code === "PAXOS_OUTCOME_UNKNOWN"
    ? new EngineError("UNAVAILABLE", cause.message, { cause })
    : cause;

/** Asks a node what its unfinished sync is waiting for. Returns the error's message if it does not answer. */
async function whatFor(node: ClientNode): Promise<string> {
  const status = await callAdminPort(node, "GET /status", STATUS_MS).catch(catchEngineError);
  if (status instanceof EngineError) return status.message;
  return status.sync?.explain.slice(1).join("; ") || "`cairn debug sync status` shows its progress";
}

const STATUS_MS = 500;
