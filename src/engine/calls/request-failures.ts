/**
 * Turns the runtime's errors of a failed request into their causes: of the network, of a proxy, of a
 * certificate or of a clock. Each gets the hint for that cause.
 */
import { isIP } from "node:net";
import { ConnectError, type ConnectProblem, connectHint } from "../base/connect-problems.ts";
import { EngineError } from "../base/errors.ts";
import { shellQuote } from "../base/text.ts";
import { CLOCK_FIX, CLOCK_SKEW_MS_MAX } from "../health/clocks.ts";
import { roughDuration } from "../health/overview.ts";
import { endpointText, fetchErrorText, isOnLoopback } from "../os/endpoint.ts";
import { addressesOf } from "../os/own-name.ts";
import type { Trust } from "./client-trust.ts";

/** The codes of X.509 verification errors, such as CERT_HAS_EXPIRED. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$/;
const CERTIFICATE_HINT =
  "set CAIRN_CERT and CAIRN_KEY to a certificate that the node's tls.clientCa has signed";

/** The runtime reports a missing intermediate certificate as it does a wrong authority. */
export const MISSING_INTERMEDIATE =
  "If the authority is right, the server's certificate file lacks an intermediate certificate: append that";
const PLAIN_HINT =
  "the server has closed the connection: unless it has just stopped, its port may need https://";
const RECHECK_MS = 500;
const RECHECKED_COUNT_MAX = 4;
export const ADMIN_PORT_HINT =
  "give the node's admin port: 7102, or the one after its port in --peers";

const PROBLEMS: ReadonlyMap<unknown, readonly [ConnectProblem, string]> = new Map([
  ["ECONNREFUSED", ["refused", "the connection was refused"]],
  ["ENOTFOUND", ["unresolved", "its name is not known"]],
  ["EAI_AGAIN", ["unresolved", "its name could not be looked up"]],
  ["ENETUNREACH", ["no-route", "this machine has no route to it"]],
  ["EHOSTUNREACH", ["host-down", "its machine cannot be reached"]],
  ["ETIMEDOUT", ["silent", "it does not answer"]],
  [
    "EPROTO",
    [
      "not-tls",
      "the port does not speak TLS, or requires a client certificate: set CAIRN_CERT and CAIRN_KEY",
    ],
  ],
]);

const codeOf = (cause: unknown): unknown =>
  cause instanceof Error && "code" in cause ? cause.code : undefined;
export const isOutOfDate = (cause: unknown): boolean =>
  codeOf(cause) === "CERT_HAS_EXPIRED" || codeOf(cause) === "CERT_NOT_YET_VALID";

/** The variable with the proxy that the runtime uses for this URL, or null if it connects directly. */
export function proxyVariableFor(url: string): string | null {
  const { env } = process;
  const { protocol, hostname, host } = new URL(url);
  const isExempt = (env["no_proxy"] || env["NO_PROXY"] || "")
    .split(",")
    .map((each) => each.trim().replace(/^\./, "").toLowerCase())
    .some(
      (each) =>
        [hostname, host, "*"].includes(each) || (each !== "" && hostname.endsWith(`.${each}`)),
    );
  const names =
    protocol === "https:" ? ["https_proxy", "HTTPS_PROXY"] : ["http_proxy", "HTTP_PROXY"];
  return isExempt ? null : (names.find((name) => env[name]) ?? null);
}

/** The error of a request that its proxy did not pass on. It keeps the code of the runtime's. */
class ProxyFailure extends Error {
  readonly code: unknown;

  constructor(variable: string, cause: unknown) {
    const why = PROBLEMS.get(codeOf(cause))?.[1] ?? fetchErrorText(cause);
    super(`the request ended at the proxy in ${variable}: ${why}`, { cause });
    this.code = codeOf(cause);
  }
}

/** Blames a failure to connect on the proxy in this variable, since the runtime connects to nothing else then. */
export function failureAtProxy(variable: string, cause: unknown): unknown {
  const problem = PROBLEMS.get(codeOf(cause))?.[0];
  const isProxys =
    codeOf(cause) === "ERR_PROXY_TUNNEL" || (problem !== undefined && problem !== "not-tls");
  return isProxys ? new ProxyFailure(variable, cause) : cause;
}

/** The true codes of errors that the runtime has called refusals. They decide only the wording. */
const trueCodes = new WeakMap<object, unknown>();

/**
 * For a host name, the runtime reports every failure to connect as a refusal. This tries the name's
 * addresses, for which it tells the truth. The requests carry nothing of the caller's.
 */
export async function recheckRefusal(
  url: string,
  cause: unknown,
  signal?: AbortSignal | null,
): Promise<void> {
  const { hostname, port, protocol } = new URL(url);
  if (
    codeOf(cause) !== "ECONNREFUSED" ||
    isOnLoopback(url) ||
    isIP(hostname) !== 0 ||
    hostname.startsWith("[")
  )
    return;
  const until = AbortSignal.any([AbortSignal.timeout(RECHECK_MS), ...(signal ? [signal] : [])]);
  const codeAt = (host: string): Promise<unknown> =>
    fetch(
      `http://${endpointText({ host, port: Number(port || (protocol === "http:" ? 80 : 443)) })}`,
      {
        method: "HEAD",
        proxy: false,
        keepalive: false,
        redirect: "manual",
        signal: until,
      },
    ).then(
      () => "ECONNREFUSED",
      // A refusal comes at once, and a search for a machine that is off takes seconds.
      (error: unknown) => (until.aborted ? "EHOSTUNREACH" : codeOf(error)),
    );
  const codes = await Promise.all(
    (await addressesOf(hostname)).slice(0, RECHECKED_COUNT_MAX).map(codeAt),
  );
  const isUnreached = codes.every((code) => code === "EHOSTUNREACH" || code === "ENETUNREACH");
  if (isUnreached && codes.length > 0 && !signal?.aborted)
    trueCodes.set(cause as object, codes.sort()[0]);
}

const problemOf = (cause: unknown): readonly [ConnectProblem, string] | undefined =>
  PROBLEMS.get(trueCodes.get(cause as object) ?? codeOf(cause));

/** What went wrong with a request, in plain words. */
export const failureText = (cause: unknown): string =>
  (cause instanceof ProxyFailure ? null : problemOf(cause)?.[1]) ?? fetchErrorText(cause);

/** UNAVAILABLE for a failed request to `url`, with the hint for its cause. The message begins with `subject`. */
export function requestFailure(url: string, cause: unknown, subject = url): EngineError {
  const detail = `${subject}: ${failureText(cause)}`;
  const problem = cause instanceof ProxyFailure ? "proxy" : problemOf(cause)?.[0];
  const mayNeedTls = codeOf(cause) === "ECONNRESET" && url.startsWith("http:");
  return problem === undefined
    ? new EngineError("UNAVAILABLE", detail, { cause, hint: mayNeedTls ? PLAIN_HINT : null })
    : new ConnectError("UNAVAILABLE", detail, problem, { cause, hint: connectHint(problem, url) });
}

/**
 * TLS_UNTRUSTED if `cause` is a failed verification of the server at `url`. `serverTimeMs` is the time by
 * the server's clock, if it has told that. `authorityHint` is for a server that is not the cluster's.
 */
export function tlsTrustError(
  url: string,
  cause: unknown,
  trust: Trust,
  serverTimeMs: number | null = null,
  authorityHint?: string,
): EngineError | null {
  if (!(cause instanceof Error && UNTRUSTED.test(String(codeOf(cause))))) return null;
  const { origin, hostname } = new URL(url);
  const error = (detail: string, hint: string | undefined): EngineError =>
    new EngineError("TLS_UNTRUSTED", detail, { cause, hint });
  const subject = `the certificate of ${origin}`;
  if (String(codeOf(cause)).endsWith("CERTIFICATE_REQUIRED"))
    return error(`${origin} requires a client certificate`, CERTIFICATE_HINT);
  if (codeOf(cause) === "ERR_TLS_CERT_ALTNAME_INVALID")
    return error(
      `${subject} is not for ${hostname}`,
      `check that DNS or /etc/hosts leads ${hostname} to the machine that you mean. If it does, use a name that the certificate lists, or have it list this one; with --tls auto, give each node --tls-names ${shellQuote(hostname)}`,
    );
  if (isOutOfDate(cause)) {
    const { text, hint } = judgeClocks(serverTimeMs);
    const now = new Date().toISOString();
    return error(
      `${subject} is not valid at ${now}, by this machine's clock: ${text ?? cause.message}`,
      hint,
    );
  }
  if (authorityHint !== undefined)
    return error(`${subject} is not trusted: ${cause.message}`, authorityHint);
  const given = trust.givenCaPath();
  return error(
    `${subject} is not trusted by ${trust.describe()}: ${cause.message}`,
    given === null
      ? undefined
      : `${given} is not the authority of this server: give the right one, or none (unset CAIRN_CA) if the cluster proves its own by your token. ${MISSING_INTERMEDIATE}`,
  );
}

/** Tells a wrong clock from a certificate that has really expired. */
function judgeClocks(serverTimeMs: number | null): { text: string | null; hint: string } {
  if (serverTimeMs === null)
    return {
      text: null,
      hint: "compare `date -u` on both machines, and set the clock that is wrong; if both are right, renew the certificate",
    };
  const aheadMs = serverTimeMs - Date.now();
  if (Math.abs(aheadMs) <= CLOCK_SKEW_MS_MAX)
    return {
      text: null,
      hint: "both clocks agree, so the certificate must be renewed; with --tls auto a node does that within a minute, and otherwise it takes up new files by itself",
    };
  return { text: clockGapText(aheadMs), hint: WRONG_CLOCK_HINT };
}

export const clockGapText = (aheadMs: number): string =>
  `the server's clock is ${roughDuration(Math.abs(aheadMs))} ${aheadMs > 0 ? "ahead of" : "behind"} this machine's`;
export const WRONG_CLOCK_HINT = `on the machine where \`date -u\` is wrong, ${CLOCK_FIX}`;
