/**
 * Request and response types for HTTP handlers, independent of the server. The target is the raw
 * one from the request line and is never normalised. All errors share one JSON shape, built from
 * the table in base/errors.ts.
 */

import { joinBytes, utf8 } from "../base/bytes.ts";
import { EngineError, type ErrorCode, errorTable } from "../base/errors.ts";
import type { Stranger } from "./local-users.ts";

/** A port's share of the node's memory for unread answers. */
export type AnswerMemory = {
  /** Whether the memory is full. If so, `resume` is called once it has room again. */
  mustPause(resume: () => void): boolean;
  /** Reserves memory for the making of a long answer, if that is possible now. */
  tryReserve(bytes: number): boolean;
  /**
   * Waits for such a reservation. Resolves to false if `signal` has aborted instead. `arrival` numbers
   * the requests in the order in which they came, which an earlier queue may have changed.
   */
  reserve(bytes: number, signal: AbortSignal, arrival: number): Promise<boolean>;
  release(bytes: number): void;
};

export type HttpRequest = {
  readonly method: string;
  /** The path and query, as in the request line: `/log/tile/0/000?x=1`. */
  readonly target: string;
  /** Value of a header by lower-case name. */
  header(name: string): string | undefined;
  /**
   * Reads the whole body. Rejects with `tooLarge` if it exceeds `bytesMax`; if the length is
   * announced, it does so before reading.
   */
  body(bytesMax: number, tooLarge: ErrorCode): Promise<Uint8Array>;
  /** The client's own IP address, also behind a named proxy. A request of the node itself has none. */
  readonly address?: string | undefined;
  /** The client, if it is a user of this machine who must show credentials. */
  readonly stranger: Stranger | null;
  /** The common name of the client's verified certificate, if it has one. */
  certificateName?(): string | null;
  /** Disables the response timeout for as long as the client stays connected. Call it after reading the body. */
  keepWaiting?(): void;
  /** Repeats `admit` about once a second while the request lasts, and cuts the connection if it throws. */
  keepAdmitted?(admit: () => unknown): void;
  /** Aborted when the client disconnects or times out. */
  readonly signal: AbortSignal;
  /** Whether the client has closed its side, as it does at its own timeout. It may still read. */
  isHalfClosed?(): boolean;
  readonly memory?: AnswerMemory | undefined;
};

export type HttpAnswer = {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  /** The further parts of a long response body, sent after `body`. */
  readonly more?: readonly Uint8Array[];
  /**
   * Replaces `body`: yields pieces until it ends or `signal` is aborted. The next piece is
   * requested once the client has read the previous one. It must yield more often than the
   * slow-client timeout, and its last piece says why it ends.
   */
  readonly stream?: AsyncIterable<Uint8Array>;
  /** Whether `stream` ends by itself, so that a server that is closing lets it finish. */
  readonly isFinite?: boolean;
  /** Why the caller was turned away, for the node's log. */
  readonly refusal?: string;
};

export type HttpHandler = (request: HttpRequest) => Promise<HttpAnswer> | HttpAnswer;

/** Seconds after which a refused client may retry: one merge round plus a margin. */
const RETRY_AFTER_S = 1;

export const NO_STORE = { "cache-control": "no-store" } as const;

const JOINED_BYTES_MAX = 1_024 * 1_024;

export const bytesIn = (parts: readonly Uint8Array[]): number =>
  parts.reduce((sum, { length }) => sum + length, 0);

/** Builds a response body. A long one stays in parts, since copying it would cause a garbage collection pause. */
export function bodyOf(parts: readonly Uint8Array[]): Pick<HttpAnswer, "body" | "more"> {
  const [body] = parts;
  if (body === undefined || (parts.length > 1 && bytesIn(parts) <= JOINED_BYTES_MAX))
    return { body: joinBytes(parts) };
  return { body, more: parts.slice(1) };
}

export const bodyBytesOf = ({ body, more }: HttpAnswer): number =>
  body.length + (more === undefined ? 0 : bytesIn(more));

export const textAnswer = (
  status: number,
  type: string,
  text: string,
  headers: Readonly<Record<string, string>> = NO_STORE,
): HttpAnswer => ({
  status,
  headers: { "content-type": type, ...headers },
  body: utf8(text),
});

export const bytesAnswer = (body: Uint8Array): HttpAnswer => ({
  status: 200,
  headers: { "content-type": "application/octet-stream", ...NO_STORE },
  body,
});

/** A response whose body is the JSON of a `T`. The `json` field only carries the type, and is never set. */
export type JsonAnswer<T> = HttpAnswer & { readonly json?: T };

/** Builds a response whose body is `value` as one line of JSON. */
export const jsonAnswer = <T>(
  status: number,
  value: T,
  headers: Readonly<Record<string, string>> = NO_STORE,
): JsonAnswer<T> => textAnswer(status, "application/json", `${JSON.stringify(value)}\n`, headers);

/** `hint` is the advice that follows from the cause. A client prefers it to its own, unlike that of the code. */
export function errorAnswer(code: ErrorCode, message: string, hint?: string | null): HttpAnswer {
  const { http, retryable } = errorTable[code];
  const advice = hint == null ? { hint: errorTable[code].hint } : { hint, hintFitsCause: true };
  const retry = retryable ? { "retry-after": String(RETRY_AFTER_S) } : {};
  const answer = jsonAnswer(
    http,
    { error: { code, message, ...advice, retryable } },
    { ...NO_STORE, ...retry },
  );
  return code === "NOT_ALLOWED" ? { ...answer, refusal: message } : answer;
}

/**
 * The response for anything a handler throws. Errors that are not in the error table reveal no
 * details.
 */
export const failureAnswer = (error: unknown): HttpAnswer =>
  error instanceof EngineError
    ? errorAnswer(error.code, error.message, error.ownHint)
    : errorAnswer("FAILED", "internal error; see the node's log");

/** One empty query is shared by all requests, since no caller modifies it. */
const NO_QUERY = new URLSearchParams();

/** Path and query of a raw target, split at the first question mark and not decoded. */
export function splitTarget(target: string): { path: string; query: URLSearchParams } {
  const at = target.indexOf("?");
  return at < 0
    ? { path: target, query: NO_QUERY }
    : { path: target.slice(0, at), query: new URLSearchParams(target.slice(at + 1)) };
}

/** The response to a method that the path does not support. */
export function methodRefused(method: string, allowed: string): HttpAnswer {
  const answer = errorAnswer(
    "HTTP_METHOD",
    `${method} is not allowed on this path: use ${allowed}`,
  );
  return { ...answer, headers: { ...answer.headers, allow: allowed } };
}
