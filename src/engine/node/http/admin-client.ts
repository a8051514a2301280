/**
 * Sends a request to a node's admin port, for commands and for other nodes. An answer is limited in
 * size and checked against the table of routes. A write that may have arrived, and whose answer did
 * not, is PAXOS_OUTCOME_UNKNOWN and is never sent again from here.
 */

import type { ReceivedJson, Shape } from "../../admin/shape.ts";
import {
  type AdminRouteName,
  type AnswerTo,
  CALL_TIMEOUT_MS_MAX,
  type JsonRoute,
  ROUTES,
  type RouteSpec,
  TIMEOUT_HEADER,
  UNKNOWN_HEADER,
} from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import {
  type AdminAnswer,
  type AdminNode,
  type AdminRequestParts,
  type AdminRoute,
  describeAdminNode,
  isWrite,
  noReplyError,
  OldReleaseError,
  type OptionalRouteArgs,
  type RouteArgs,
  serverTimeoutWithin,
  validateReply,
} from "../../operations/admin-calls.ts";
import { fetchErrorText } from "../os/endpoint.ts";
import { IdleTimeout } from "../os/idle-timeout.ts";
import { credentialHeaders, fetchNode } from "./fetch-node.ts";
import { boundedBody, parseErrorBody, parseObject } from "./http-answer.ts";

/** The size limit of a response, enough for the status or the metrics of a few thousand volumes. */
const ANSWER_BYTES_MAX = 16 * 1_024 * 1_024;
const ERROR_BYTES_MAX = 64 * 1_024;
/** Error codes of a connection that was never made, so the request was not received. */
const CONNECT_ERRORS = ["ConnectionRefused", "ECONNREFUSED", "FailedToOpenSocket"];
/** With these statuses, a node's etcd, S3 and log ports and most other servers answer a request for the admin port. */
const OTHER_PORT_STATUSES = [400, 403, 404, 501];
/** Matches how releases up to 0.3.0 reject an unknown route or field. Later releases set a header instead. */
const OLD_REFUSAL =
  /^(?:unknown (?:path|field) |\S+: (?:there are (?:GET )?\/|the volume routes are ))/;

export type AdminReply = {
  readonly status: number;
  readonly headers: Headers;
  readonly body: Uint8Array;
};

/** Calls an admin route. Throws the node's error, UNAVAILABLE, TIMEOUT, or for a write PAXOS_OUTCOME_UNKNOWN. */
export async function callAdminPort<R extends JsonRoute>(
  node: AdminNode,
  route: R,
  timeoutMs: number,
  ...conditions: OptionalRouteArgs<R>
): Promise<AnswerTo<R>> {
  const reply = await fetchAdmin(node, route, timeoutMs, ...conditions);
  return parseReply(node, route, reply, ROUTES[route].answer) as AnswerTo<R>;
}

/** Sends a request and returns the whole response, whatever its status. */
export async function fetchAdmin<R extends AdminRouteName>(
  node: AdminNode,
  route: R,
  timeoutMs: number,
  ...[request]: OptionalRouteArgs<R>
): Promise<AdminReply> {
  const parts = (request ?? {}) as AdminRequestParts;
  const spec: RouteSpec = ROUTES[route];
  try {
    const response = await send(node, route, parts, timeoutMs, {
      signal: AbortSignal.timeout(timeoutMs),
      // On a reused connection, `fetch` silently resends an interrupted request.
      ...(isWrite(route) && { keepalive: false }),
    });
    const bytesMax = parts.bytesMax ?? spec.answerBytesMax ?? ANSWER_BYTES_MAX;
    const { status, headers } = response;
    return { status, headers, body: await boundedBody(response, "the node", bytesMax) };
  } catch (cause) {
    if (!(cause instanceof Error && cause.name === "TimeoutError"))
      throw connectionError(node, isWrite(route), cause);
    const detail = isWrite(route) ? fetchErrorText(cause) : `did not answer within ${timeoutMs} ms`;
    throw noReplyError(node, isWrite(route), { kind: "late", detail, cause });
  }
}

/** Options for an endless response stream: `signal` ends it, and `silenceMs` is its idle timeout. */
export type StreamOptions = { readonly signal: AbortSignal; readonly silenceMs: number };

/**
 * Streams a response as it arrives. The request must be safe to repeat. Throws the node's error,
 * UNAVAILABLE, or TIMEOUT if the node is silent for too long.
 */
export async function* streamAdmin<R extends AdminRouteName>(
  node: AdminNode,
  route: R,
  timeoutMs: number,
  request: RouteArgs<R>,
  following?: StreamOptions,
): AsyncGenerator<Uint8Array> {
  const late = new AbortController();
  const silence = new IdleTimeout(timeoutMs, () => late.abort());
  const signal = following ? AbortSignal.any([following.signal, late.signal]) : late.signal;
  try {
    const response = await send(
      node,
      route,
      request as AdminRequestParts,
      following ? null : timeoutMs,
      {
        signal,
        // Whatever broke the last stream may have killed the pooled connections too, so dial anew.
        ...(following && { keepalive: false }),
      },
    );
    const { ok, status, headers } = response;
    if (!ok) {
      const body = await boundedBody(response, describeAdminNode(node), ERROR_BYTES_MAX);
      throw replyError(node, false, { status, headers, body });
    }
    for await (const part of response.body ?? []) {
      silence.pause();
      yield part;
      silence.heard(following?.silenceMs);
    }
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    if (!late.signal.aborted) throw connectionError(node, false, cause);
    throw new EngineError(
      "TIMEOUT",
      `${describeAdminNode(node)} sent nothing for ${silence.waitedMs} ms`,
      {
        cause,
      },
    );
  } finally {
    silence.end();
  }
}

/** Sends an admin request. `leftMs` gives the node a deadline early enough for its response to arrive in time. */
function send(
  node: AdminNode,
  route: AdminRouteName,
  { name = "", snapshot = "", rest = "", query = {}, headers, body }: AdminRequestParts,
  leftMs: number | null,
  init: BunFetchRequestInit,
): Promise<Response> {
  const [verb = "", pattern = ""] = route.split(" ");
  const method = verb === "ANY" ? "POST" : verb;
  const path = pattern.replace(/:name|:snapshot|\*/g, (part) =>
    part === "*" ? rest : encodeURIComponent(part === ":name" ? name : snapshot),
  );
  const given = new URLSearchParams(
    Object.entries(query).filter(([, value]) => value !== undefined),
  );
  const serverTimeoutMs = leftMs && serverTimeoutWithin(leftMs);
  const isJson = method === "POST";
  return fetchNode(`${node.admin}${path}${given.size === 0 ? "" : `?${given}`}`, {
    ...init,
    method,
    headers: {
      ...headers,
      ...credentialHeaders(node),
      ...(serverTimeoutMs && {
        [TIMEOUT_HEADER]: String(Math.min(CALL_TIMEOUT_MS_MAX, serverTimeoutMs)),
      }),
      ...(isJson && { "content-type": "application/json" }),
    },
    body: isJson ? JSON.stringify(body ?? {}) : ((body ?? null) as Uint8Array<ArrayBuffer> | null),
    redirect: "error",
  });
}

/** Validates the JSON object in an admin reply, which may be a 503 health report. Throws the node's error. */
export function parseReply<S extends Shape>(
  node: AdminNode,
  route: AdminRouteName,
  reply: AdminReply,
  shape: S,
): ReceivedJson<S> {
  const fields = parseObject(reply.body);
  if (
    parseErrorBody(fields) !== null ||
    (isWrite(route) && (fields === null || reply.status >= 300))
  )
    throw replyError(node, isWrite(route), reply);
  if (fields === null || OTHER_PORT_STATUSES.includes(reply.status))
    throw connectionError(node, false, foreignReplyText(reply.status));
  return validateReply(describeAdminNode(node), route, shape, fields);
}

/** Parses an admin reply as the route's JSON, or as text if the route has no schema. Throws the node's error. */
export function parseAdminReply<R extends AdminRoute>(
  node: AdminNode,
  route: R,
  reply: AdminReply,
): AdminAnswer<R> {
  const { answer }: RouteSpec = ROUTES[route];
  if (answer !== undefined) return parseReply(node, route, reply, answer) as AdminAnswer<R>;
  if (reply.status !== 200) throw replyError(node, false, reply);
  return new TextDecoder().decode(reply.body) as AdminAnswer<R>;
}

const foreignReplyText = (status: number): string =>
  OTHER_PORT_STATUSES.includes(status)
    ? `HTTP ${status}, which is not how an admin port answers; commands need that port, and not those of etcd, S3 or the log`
    : `HTTP ${status} with no answer of a node`;

/** Converts a failed admin reply into an error. A proxy's 502 to 504 counts as a broken connection. */
export function replyError(node: AdminNode, mayHaveActed: boolean, reply: AdminReply): EngineError {
  const { status, headers, body } = reply;
  const reported = parseErrorBody(parseObject(body));
  if (reported === null)
    return status >= 502 && status <= 504
      ? connectionError(node, mayHaveActed, `HTTP ${status}`)
      : new EngineError("FAILED", `${describeAdminNode(node)}: ${foreignReplyText(status)}`);
  return headers.has(UNKNOWN_HEADER) || OLD_REFUSAL.test(reported.message)
    ? new OldReleaseError(reported.code, `${node.id} runs an older release; upgrade it`, {
        cause: reported,
      })
    : reported;
}

/** The error for a connection that was refused or has broken. */
export function connectionError(
  node: AdminNode,
  mayHaveActed: boolean,
  cause: unknown,
): EngineError {
  if (cause instanceof EngineError && cause.code === "TLS_UNTRUSTED") return cause;
  const error = cause instanceof Error ? cause : new Error(String(cause));
  const isUnheard =
    ("code" in error && CONNECT_ERRORS.includes(String(error.code))) ||
    ("syscall" in error && (error.syscall === "getaddrinfo" || error.syscall === "connect"));
  const kind = isUnheard ? "refused" : "broken";
  return noReplyError(node, mayHaveActed, { kind, detail: fetchErrorText(error), cause });
}

/** Returns a caught EngineError as a value, and rethrows any other error as a bug. */
export function catchEngineError(error: unknown): EngineError {
  if (error instanceof EngineError) return error;
  throw error;
}
