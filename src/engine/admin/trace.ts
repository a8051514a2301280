/**
 * Streams a live node's trace over HTTP until the client disconnects: one JSON line for each
 * message, phase change, commit, timer and mark of its replica that passes the filter. Read-only.
 */
import { EngineError } from "../base/errors.ts";
import { type HttpAnswer, type HttpRequest, NO_STORE, splitTarget } from "../http/types.ts";
import { errorLine, jsonLine } from "../kv/api/line.ts";

export const TRACE_LINE_TYPES = ["message", "state", "commit", "timer", "mark"] as const;

export type TraceFilter = {
  /** The types of line to include, or all types if empty. */
  readonly what: readonly string[];
  /** Include only messages whose kind has this prefix. */
  readonly kind: string | null;
  readonly peer: string | null;
  /** Include events that concern only Paxos. */
  readonly isAll: boolean;
};

/** Streams trace events. The first line confirms that tracing has started. */
export type Tracer = { follow(filter: TraceFilter, signal: AbortSignal): AsyncGenerator<object> };

export async function serveTrace(request: HttpRequest, tracer: Tracer): Promise<HttpAnswer> {
  const { query } = splitTarget(request.target);
  const what = (query.get("what") ?? "").split(",").filter(Boolean);
  const unknown = what.find((each) => !TRACE_LINE_TYPES.some((known) => known === each));
  if (unknown !== undefined)
    throw new EngineError(
      "USAGE",
      `unknown what=${unknown}; choose from ${TRACE_LINE_TYPES.join(", ")}`,
    );
  const filter = {
    what,
    kind: query.get("kind"),
    peer: query.get("peer"),
    isAll: query.get("all") === "1",
  };
  const headers = { ...NO_STORE, "content-type": "application/jsonl" };
  return {
    status: 200,
    headers,
    body: new Uint8Array(0),
    stream: lines(tracer.follow(filter, request.signal)),
  };
}

async function* lines(events: AsyncIterable<object>): AsyncGenerator<Uint8Array> {
  try {
    for await (const line of events) yield jsonLine(line);
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    yield errorLine(error);
  }
}
