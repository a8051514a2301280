/**
 * Sends a request to a node's admin port, for commands and for other nodes. An answer is limited in
 * size and checked against the table of routes. A write that may have arrived, and whose answer did
 * not, is PAXOS_OUTCOME_UNKNOWN and is never sent again from here.
 */

import {
  type AdminRouteName,
  type AnswerTo,
  CALL_TIMEOUT_MS_MAX,
  type JsonRoute,
  ROUTES,
  type RouteSpec,
  TIMEOUT_HEADER,
  UNKNOWN_HEADER,
} from "../admin/table.ts";
import { ConnectError, connectHint } from "../base/connect-problems.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import type { ReceivedJson, Shape } from "../base/shape.ts";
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
} from "../operations/admin-calls.ts";
import { fetchErrorText } from "../os/endpoint.ts";
import { IdleTimeout } from "../os/idle-timeout.ts";
import { Trust } from "./client-trust.ts";
import { credentialHeaders, fetchNode } from "./fetch-node.ts";
import { boundedBody, parseErrorBody, parseObject } from "./http-answer.ts";
import { ADMIN_PORT_HINT, requestFailure } from "./request-failures.ts";

/** The size limit of a response, enough for the status or the metrics of a few thousand volumes. */
const ANSWER_BYTES_MAX = 16 * 1_024 * 1_024;
const ERROR_BYTES_MAX = 64 * 1_024;
/** Error codes of a connection that was never made, so the request was not received. */
const CONNECT_ERRORS = ["ConnectionRefused", "ECONNREFUSED", "FailedToOpenSocket"];
/** With these statuses, a node's etcd, S3 and log ports and most other servers answer a request for the admin port. */
const OTHER_PORT_STATUSES = [400, 403, 404, 501];
/** The routes that a running node answers at once, and to any of its tokens. */
const PROBE_ROUTES: readonly AdminRouteName[] = ["GET /health", "GET /status"];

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

/** Throws OLD_RELEASE if a node's status says so. Any other failure is left to the caller's next request. */
export async function mustBeAboveFloor(node: AdminNode, timeoutMs: number): Promise<void> {
  const status = await callAdminPort(node, "GET /status", timeoutMs).catch(catchEngineError);
  if (status instanceof EngineError && status.code === "OLD_RELEASE") throw status;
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
    if (!(cause instanceof Error && cause.name === "TimeoutError")) {
      const error = connectionError(node, isWrite(route), cause);
      // The peer port closes a connection that does not begin with its handshake.
      const isClosed =
        (cause as { code?: string }).code === "ECONNRESET" && PROBE_ROUTES.includes(route);
      throw isClosed
        ? new EngineError(error.code, error.message, {
            cause,
            hint: `unless the node has just stopped, ${ADMIN_PORT_HINT}`,
          })
        : error;
    }
    const detail = isWrite(route) ? fetchErrorText(cause) : `did not answer within ${timeoutMs} ms`;
    const late = noReplyError(node, isWrite(route), { kind: "late", detail, cause });
    if (!PROBE_ROUTES.includes(route)) throw late;
    const hint = connectHint("silent", node.admin);
    throw new ConnectError(late.code, late.message, "silent", { cause, hint });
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
  return fetchNode(
    `${node.admin}${path}${given.size === 0 ? "" : `?${given}`}`,
    {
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
      body: isJson
        ? JSON.stringify(body ?? {})
        : ((body ?? null) as Uint8Array<ArrayBuffer> | null),
      redirect: "error",
    },
    trustIn(node),
  );
}

const trustIn = ({ trust }: AdminNode): Trust => (trust instanceof Trust ? trust : new Trust());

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
    throw withTokenHint(node, route, replyError(node, isWrite(route), reply));
  if (fields === null || OTHER_PORT_STATUSES.includes(reply.status))
    throw foreignReplyError("UNAVAILABLE", node, reply);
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

/** Adds the advice of whoever chose the token to a refusal that can only be about the token itself. */
function withTokenHint(node: AdminNode, route: AdminRouteName, error: EngineError): EngineError {
  if (error.code !== "NOT_ALLOWED" || (node.token !== null && !PROBE_ROUTES.includes(route)))
    return error;
  return new EngineError(error.code, error.message, {
    cause: error,
    hint: trustIn(node).hints.token,
  });
}

/** The error for an answer that does not come from an admin port. */
function foreignReplyError(code: ErrorCode, node: AdminNode, { status }: AdminReply): EngineError {
  const subject = describeAdminNode(node);
  return OTHER_PORT_STATUSES.includes(status)
    ? new EngineError(
        code,
        `${subject}: HTTP ${status}, which is not how an admin port answers; commands need that port, and not those of etcd, S3 or the log`,
        { hint: ADMIN_PORT_HINT },
      )
    : new EngineError(code, `${subject}: HTTP ${status} with no answer of a node`, {
        hint: "another program answers there, such as a proxy: check the address, and what that program passes requests to",
      });
}

/** Converts a failed admin reply into an error. A proxy's 502 to 504 counts as a broken connection. */
export function replyError(node: AdminNode, mayHaveActed: boolean, reply: AdminReply): EngineError {
  const { status, headers, body } = reply;
  const reported = parseErrorBody(parseObject(body));
  if (reported === null)
    return status >= 502 && status <= 504
      ? connectionError(node, mayHaveActed, `HTTP ${status}`)
      : foreignReplyError("FAILED", node, reply);
  return headers.has(UNKNOWN_HEADER)
    ? new OldReleaseError(reported.code, `${node.id} runs an older release; upgrade it`, {
        cause: reported,
        hint: "upgrade one node at a time, and then run `cairn node finalize`",
      })
    : reported;
}

/** The error for a connection that was refused or has broken. */
export function connectionError(
  node: AdminNode,
  mayHaveActed: boolean,
  cause: unknown,
): EngineError {
  if (cause instanceof EngineError && cause.code === "TLS_UNTRUSTED")
    return new EngineError(cause.code, cause.message, {
      cause,
      hint: cause.ownHint ?? trustIn(node).hints.authority,
    });
  const error = cause instanceof Error ? cause : new Error(String(cause));
  const isUnheard =
    ("code" in error && CONNECT_ERRORS.includes(String(error.code))) ||
    ("syscall" in error && (error.syscall === "getaddrinfo" || error.syscall === "connect"));
  if (isUnheard || !mayHaveActed) return requestFailure(node.admin, error, describeAdminNode(node));
  return noReplyError(node, true, { kind: "broken", detail: fetchErrorText(error), cause });
}

/** Returns a caught EngineError as a value, and rethrows any other error as a bug. */
export function catchEngineError(error: unknown): EngineError {
  if (error instanceof EngineError) return error;
  throw error;
}
