/**
 * `fetch` for requests to Cairn's ports, from commands and from nodes. It verifies certificates
 * as `client-trust.ts` says, and keeps tokens away from HTTP proxies.
 */

import { CLUSTER_HEADER, MEMBER_HEADER } from "../admin/table.ts";
import { toHex } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { tokenRotations } from "../config/security-config.ts";
import { isOnLoopback } from "../os/endpoint.ts";
import type { Trust } from "./client-trust.ts";
import { EXPECT_CLUSTER_HEADER, TLS_REQUIRED_HEADER } from "./fingerprint.ts";
import {
  ADMIN_PORT_HINT,
  failureAtProxy,
  isOutOfDate,
  proxyVariableFor,
  recheckRefusal,
  tlsTrustError,
} from "./request-failures.ts";

/** The timeout for asking a server whose certificate is out of date for its time. */
const CLOCK_MS = 1_000;

/** With `isUnverified` the server's certificate is not checked, so the request may carry no secret in clear. */
type NodeRequest = BunFetchRequestInit & { readonly isUnverified?: boolean };

/** How a request identifies itself to an admin port. A node of another cluster refuses it. */
export type AdminCredentials = {
  readonly token: string | null;
  readonly clusterId?: Uint8Array;
  readonly member?: string;
};

export const credentialHeaders = ({
  token,
  clusterId,
  member,
}: AdminCredentials): Record<string, string> => ({
  ...(token !== null && { authorization: `Bearer ${token}` }),
  ...(clusterId && { [CLUSTER_HEADER]: toHex(clusterId) }),
  ...(member && { [MEMBER_HEADER]: member }),
});

/**
 * Sends an HTTP request to a node. Throws TLS_UNTRUSTED, in which case nothing was sent, or what
 * `fetch` throws. While a token is being changed, a node that refuses the new value is asked again with
 * the old one.
 */
export async function fetchNode(url: string, init: NodeRequest, trust: Trust): Promise<Response> {
  const answer = await fetchOnce(url, init, trust).catch((error) =>
    afterDistrust(url, init, trust, error),
  );
  if (answer.headers.has(TLS_REQUIRED_HEADER)) return (await overTls(url, init, trust)) ?? answer;
  if (answer.status !== 403) return answer;
  const headers = new Headers(init.headers);
  const sent = headers.get("authorization");
  const change = tokenRotations(trust.access).find(({ token }) => sent === `Bearer ${token}`);
  if (change === undefined) return answer;
  await answer.body?.cancel();
  headers.set("authorization", `Bearer ${change.old}`);
  return fetchOnce(url, { ...init, headers }, trust);
}

/**
 * Repeats a request for a member that has turned on `tls.auto`. A node without TLS and a command on its
 * directory need that until all have done so, and a login needs it once. Returns null for any other caller.
 */
async function overTls(url: string, init: NodeRequest, trust: Trust): Promise<Response | null> {
  const { tls, adminToken, lookup, onSecured } = trust.access;
  const token = onSecured === undefined ? adminToken : lookup?.token;
  if (tls !== null || !token || !new Headers(init.headers).has("authorization")) return null;
  const secured = url.replace(/^http:/, "https:");
  const { origin } = new URL(secured);
  const [{ certificate: ca } = {}] = await trust.askForAuthority({
    origins: [origin],
    token,
    path: null,
  });
  if (ca === undefined) return null;
  await onSecured?.(origin, ca);
  return fetchOnce(secured, { ...init, tls: { ca } }, trust);
}

/** Repeats a request that was not sent for lack of trust, if the cluster proves its authority. */
async function afterDistrust(
  url: string,
  init: NodeRequest,
  trust: Trust,
  error: unknown,
): Promise<Response> {
  if (!(error instanceof EngineError && error.code === "TLS_UNTRUSTED")) throw error;
  const findings = await trust.lookUpAuthority();
  const { origin } = new URL(url);
  const lack = findings[trust.access.lookup?.origins.indexOf(origin) ?? -1]?.lack;
  if (lack === "early")
    throw new EngineError(
      "UNAVAILABLE",
      "it runs, but has not met enough other nodes to be a cluster",
      {
        cause: error,
        hint: "`cairn doctor` on that machine says what it waits for; every node must run, and reach the peer port and the admin port of the others (7101 and 7102 by default)",
      },
    );
  if (findings.some(({ certificate }) => certificate !== undefined))
    return fetchOnce(url, init, trust);
  if (lack === "other-port")
    throw new EngineError(error.code, `${origin} is not an admin port, and ${error.message}`, {
      cause: error,
      hint: ADMIN_PORT_HINT,
    });
  if (lack !== "unproven") throw error;
  throw new EngineError(
    "TLS_UNTRUSTED",
    `${origin} cannot prove its certificate by this token, which was not sent: the token is wrong or an application's, or the address leads to another cluster`,
    { cause: error, hint: trust.hints.token },
  );
}

async function fetchOnce(url: string, given: NodeRequest, trust: Trust): Promise<Response> {
  const relayed = trust.relayHeaders(url);
  const fingerprint = trust.expectedCluster;
  const added =
    fingerprint === null ? relayed : { ...relayed, [EXPECT_CLUSTER_HEADER]: fingerprint };
  const headers = { ...Object.fromEntries(new Headers(given.headers)), ...added };
  const isSecure = url.startsWith("https:");
  // A proxy can read plain HTTP. It cannot read TLS, for which it only opens a tunnel.
  const showsToken = !isSecure && (relayed !== null || "authorization" in headers);
  const isNear = trust.isNode || (trust.isMember && !isSecure) || isOnLoopback(url);
  const isDirect = given.proxy === false || showsToken || isNear;
  const init = {
    ...given,
    ...(added !== null && { headers }),
    ...(isDirect && { proxy: false as const }),
  };
  const unverified = async () => ({ ...(await trust.ownIdentity()), rejectUnauthorized: false });
  if (isSecure)
    init.tls = given.isUnverified
      ? await unverified()
      : { ...(await trust.clientTlsFor(url)), ...given.tls };
  try {
    return await fetch(url, init);
  } catch (cause) {
    // The runtime reports a rejected TLS client with the same error as a broken connection.
    if (isSecure && (cause as { code?: string }).code === "ECONNRESET" && process.env["CAIRN_CERT"])
      (cause as Error).message =
        "the connection was closed; is CAIRN_CERT valid, and signed by tls.clientCa?";
    const timeMs = isOutOfDate(cause)
      ? await serverTimeOf(url, await unverified(), isDirect)
      : null;
    const proxy = isDirect ? null : proxyVariableFor(url);
    // Nothing was sent, and a member's machine needs no proxy to reach the others.
    if (proxy !== null && trust.isMember && failureAtProxy(proxy, cause) !== cause)
      return fetchOnce(url, { ...given, proxy: false }, trust);
    if (proxy === null) await recheckRefusal(url, cause, init.signal);
    throw (
      tlsTrustError(url, cause, trust, timeMs) ??
      (proxy === null ? cause : failureAtProxy(proxy, cause))
    );
  }
}

/** Asks a server for its time, only to word an error. The request carries nothing of the caller's. */
async function serverTimeOf(
  url: string,
  tls: Bun.TLSOptions,
  isDirect: boolean,
): Promise<number | null> {
  const answer = await fetch(new URL("/livez", url), {
    method: "HEAD",
    tls,
    keepalive: false,
    redirect: "manual",
    ...(isDirect && { proxy: false }),
    signal: AbortSignal.timeout(CLOCK_MS),
  }).catch(() => null);
  return Date.parse(answer?.headers.get("date") ?? "") || null;
}
