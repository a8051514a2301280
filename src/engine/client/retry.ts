/**
 * Retries requests to an S3 store, a log or a witness after transient errors, as during an election,
 * under a rate limit or behind a cache. A request that still fails at the end proves nothing.
 */

import { lenientText } from "../base/bytes.ts";
import { EngineError, type ErrorCode } from "../base/errors.ts";
import type { LogSource } from "../log/format/verify.ts";
import { pause } from "../os/pause.ts";
import type { S3RefusalReason } from "../s3/protocol/errors.ts";

const FIRST_WAIT_MS = 100;
const USUAL_WAIT_MS_MAX = 2_000;
const ASKED_WAIT_MS_MAX = 120_000;
/** Every other status from 500 on may pass. */
const LASTING_STATUSES: readonly number[] = [501, 505];
const PASSING_STATUSES: readonly number[] = [408, 429];
/** These codes of S3 may come with another status, although the same request may succeed later. */
const PASSING_CODES: readonly unknown[] = [
  "RequestTimeout",
  "SlowDown",
  "Throttling",
  "ThrottlingException",
  "RequestLimitExceeded",
  "OperationAborted",
  "ConditionalRequestConflict",
  "BadDigest",
  "IncompleteBody",
];
/** The minimum attempts per request in a long job such as an audit, even if `Retry-After` exceeds the timeout. */
export const REQUEST_TRIES_MIN = 3;

export type Clock = {
  nowMs(): number;
  pause(forMs: number, signal?: AbortSignal): Promise<unknown>;
};
export const REAL_CLOCK: Clock = { nowMs: () => performance.now(), pause };

export type RetryPolicy = {
  readonly waitMs: number;
  readonly triesMin?: number;
  /** Receives progress messages, and may drop most of them. */
  readonly progress?: (text: () => string) => void;
  readonly clock?: Clock;
  /** Ends the retries. */
  readonly signal?: AbortSignal;
};

/** A policy with the further settings of a long transfer. */
type RetryOptions = Omit<RetryPolicy, "waitMs" | "progress"> & {
  /** A function is asked again after each failure. */
  readonly waitMs: number | (() => number);
  /** The longest pause between two tries, unless the server asks for more. */
  readonly pauseMsMax?: number;
  readonly progress?: (text: () => string, failure: EngineError) => void;
  /** Runs before each repeat, and throws if that is no longer safe. */
  readonly beforeRepeat?: (() => Promise<void>) | undefined;
};

/** The details of an HTTP error response. `s3Code` comes from an S3 error document, which a proxy's page lacks. */
type Refusal = {
  readonly status: number;
  readonly retryAfterMs?: number;
  readonly s3Code?: string | null;
  readonly reason?: S3RefusalReason | null;
  /** Whether the object is missing because a delete marker hides its versions. */
  readonly isDeleteMarker?: boolean;
};

/** The error for an HTTP response with a failure status. */
export class HttpRefusal extends EngineError {
  readonly answer: Refusal;

  constructor(
    {
      code,
      message,
      ownHint = null,
    }: Pick<EngineError, "code" | "message"> & { readonly ownHint?: string | null },
    answer: Refusal,
  ) {
    super(code, message, { hint: ownHint });
    this.answer = answer;
  }
}

/** Whether S3 itself says that the bucket, its audit or the object does not exist. */
export const isS3NotFound = (error: unknown): error is HttpRefusal =>
  error instanceof HttpRefusal && error.answer.status === 404 && Boolean(error.answer.s3Code);

export const isRefusedAs = (error: unknown, reason: S3RefusalReason): boolean =>
  error instanceof HttpRefusal && error.answer.reason === reason;

/** The error for a proxy that rejects a request with a web page and status 200. */
export const webPageError = (): HttpRefusal =>
  new HttpRefusal({ code: "UNAVAILABLE", message: "the answer is a web page" }, { status: 503 });

export function rejectHtmlBody<Body extends Uint8Array | null>(body: Body): Body {
  if (body !== null && /^\s*<(!doctype html|html)/i.test(lenientText(body.subarray(0, 64))))
    throw webPageError();
  return body;
}

export const isStoreFull = ({ answer }: HttpRefusal): boolean =>
  answer.status === 507 || /QuotaExceeded|StorageFull/.test(answer.s3Code ?? "");

export function isTransient(error: EngineError): boolean {
  // Retrying is useless: a log without a first checkpoint waits for its operator.
  if (error.code === "LOG_UNINITIALISED") return false;
  if (!(error instanceof HttpRefusal)) return error.row.retryable;
  const { status, s3Code } = error.answer;
  if (isStoreFull(error) || LASTING_STATUSES.includes(status)) return false;
  return status >= 500 || PASSING_STATUSES.includes(status) || PASSING_CODES.includes(s3Code);
}

/** The last error of a request whose retries ran out. The work around that request is not retried for it. */
export class RetriesSpent extends EngineError {}

/** Without a policy, it asks once. */
export async function withRetries<T>(
  retryPolicy: RetryOptions | undefined,
  ask: () => Promise<T>,
): Promise<T> {
  if (retryPolicy === undefined) return ask();
  const { waitMs, triesMin = 1, pauseMsMax = USUAL_WAIT_MS_MAX, progress, signal } = retryPolicy;
  const { clock = REAL_CLOCK } = retryPolicy;
  const startMs = clock.nowMs();
  for (let tries = 1; ; tries++) {
    try {
      return await ask();
    } catch (error) {
      if (!(error instanceof EngineError && isTransient(error))) throw error;
      if (error instanceof RetriesSpent) throw error;
      signal?.throwIfAborted();
      const untilMs = startMs + (typeof waitMs === "number" ? waitMs : waitMs());
      const leftMs = tries < triesMin ? ASKED_WAIT_MS_MAX : untilMs - clock.nowMs();
      // Report a bare HTTP status (FAILED) as UNAVAILABLE. An error code from the server is kept.
      const code = error.code === "FAILED" ? "UNAVAILABLE" : error.code;
      if (leftMs <= 0) throw new RetriesSpent(code, error.message, { cause: error });
      progress?.(() => `trying again: ${error.message}`, error);
      const usualMs = Math.min(pauseMsMax, FIRST_WAIT_MS * 2 ** (tries - 1));
      const askedMs = error instanceof HttpRefusal ? (error.answer.retryAfterMs ?? 0) : 0;
      // The jitter keeps requests that failed together from returning together.
      const jitteredMs = (usualMs * (1 + Math.random())) / 2;
      await clock.pause(Math.min(leftMs, Math.max(jitteredMs, askedMs)), signal);
      signal?.throwIfAborted();
      await retryPolicy.beforeRepeat?.();
    }
  }
}

/** Adds retries to a log source. A missing tile is retried too, since its server may lag behind the checkpoint's. */
export function retryingSource(
  log: LogSource,
  retryPolicy: RetryPolicy,
  ifMissing: ErrorCode,
): LogSource {
  const readOnce = async (path: string): Promise<Uint8Array | null> => {
    const bytes = rejectHtmlBody(await log.read(path));
    if (bytes !== null || !path.startsWith("tile/")) return bytes;
    const [fullPath = path] = path.split(".p/");
    if (fullPath !== path && (await log.read(fullPath)) !== null) return null;
    throw new EngineError("LOG_BEHIND", `${path}: missing; the checkpoint needs it`);
  };
  return {
    read: (path) =>
      withRetries(retryPolicy, () => readOnce(path)).catch((error: unknown) => {
        const isBehind = error instanceof EngineError && error.code === "LOG_BEHIND";
        throw isBehind ? new EngineError(ifMissing, error.message) : error;
      }),
  };
}
