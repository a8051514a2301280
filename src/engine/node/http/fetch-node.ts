/**
 * `fetch` for requests to Cairn's ports, from commands and from nodes. It verifies certificates
 * as `client-trust.ts` says, and keeps tokens away from HTTP proxies.
 */

import { CLUSTER_HEADER, MEMBER_HEADER, RELAY_HEADER, RELAY_PATH } from "../../admin/table.ts";
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { tokenRotations } from "../config/security-config.ts";
import { isLoopback } from "../os/endpoint.ts";
import {
  askForAuthority,
  clientTlsFor,
  clusterAccess,
  lookUpAuthority,
  ownIdentity,
  trustedName,
} from "./client-trust.ts";
import { EXPECT_CLUSTER_HEADER, TLS_REQUIRED_HEADER } from "./fingerprint.ts";

/** The codes of X.509 verification errors, such as CERT_HAS_EXPIRED. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$/;
const NEEDS_CERTIFICATE = "a client certificate: set CAIRN_CERT and CAIRN_KEY";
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

/** The tokens of the admin ports through which this process relays requests, by URL origin. */
const relays = new Map<string, string | null>();

export const useRelay = (origin: string, token: string | null): void =>
  void relays.set(origin, token);

/** Returns the headers that authorise a request to this URL at a relay, or null if none are needed. */
export function relayHeaders(url: string): Record<string, string> | null {
  for (const [origin, token] of relays)
    if (token !== null && url.startsWith(origin + RELAY_PATH))
      return { [RELAY_HEADER]: `Bearer ${token}` };
  return null;
}

let expected = (): string | null => null;

/** Adds the expected cluster's fingerprint to all later requests, so that other clusters reject them. */
export function expectCluster(fingerprint: () => string | null): void {
  expected = fingerprint;
}

/**
 * Sends an HTTP request to a node. Throws TLS_UNTRUSTED, in which case nothing was sent, or what
 * `fetch` throws. While a token is being changed, a node that refuses the new value is asked again with
 * the old one.
 */
export async function fetchNode(url: string, init: NodeRequest = {}): Promise<Response> {
  const answer = await fetchOnce(url, init).catch((error) => afterDistrust(url, init, error));
  if (answer.headers.has(TLS_REQUIRED_HEADER)) return (await overTls(url, init)) ?? answer;
  if (answer.status !== 403) return answer;
  const headers = new Headers(init.headers);
  const sent = headers.get("authorization");
  const change = tokenRotations(clusterAccess()).find(({ token }) => sent === `Bearer ${token}`);
  if (change === undefined) return answer;
  await answer.body?.cancel();
  headers.set("authorization", `Bearer ${change.old}`);
  return fetchOnce(url, { ...init, headers });
}

/**
 * Repeats a request for a member that has turned on `tls.auto`. A node without TLS and a command on its
 * directory need that until all have done so, and a login needs it once. Returns null for any other caller.
 */
async function overTls(url: string, init: NodeRequest): Promise<Response | null> {
  const { tls, adminToken, lookup, onSecured } = clusterAccess();
  const token = onSecured === undefined ? adminToken : lookup?.token;
  if (tls !== null || !token || !new Headers(init.headers).has("authorization")) return null;
  const secured = url.replace(/^http:/, "https:");
  const { origin } = new URL(secured);
  const [{ certificate: ca } = {}] = await askForAuthority({
    origins: [origin],
    token,
    path: null,
  });
  if (ca === undefined) return null;
  await onSecured?.(origin, ca);
  return fetchOnce(secured, { ...init, tls: { ca } });
}

/** Repeats a request that was not sent for lack of trust, if the cluster proves its authority. */
async function afterDistrust(url: string, init: NodeRequest, error: unknown): Promise<Response> {
  if (!(error instanceof EngineError && error.code === "TLS_UNTRUSTED")) throw error;
  const findings = await lookUpAuthority();
  const { origin } = new URL(url);
  const lack = findings[clusterAccess().lookup?.origins.indexOf(origin) ?? -1]?.lack;
  if (lack === "early")
    throw new EngineError("UNAVAILABLE", "it has not joined a cluster yet", { cause: error });
  if (findings.some(({ certificate }) => certificate !== undefined)) return fetchOnce(url, init);
  if (lack !== "unproven") throw error;
  throw new EngineError(
    "TLS_UNTRUSTED",
    `${origin} cannot prove its certificate by this token, which was not sent: the token is wrong or an application's, or the address leads to another cluster`,
    { cause: error },
  );
}

async function fetchOnce(url: string, given: NodeRequest): Promise<Response> {
  const relayed = relayHeaders(url);
  const fingerprint = expected();
  const added =
    fingerprint === null ? relayed : { ...relayed, [EXPECT_CLUSTER_HEADER]: fingerprint };
  const headers = { ...Object.fromEntries(new Headers(given.headers)), ...added };
  const init = added === null ? given : { ...given, headers };
  if (!url.startsWith("https:")) {
    // A proxy can read plain HTTP. It cannot read TLS, for which it only opens a tunnel.
    const isDirect =
      relayed !== null ||
      new Headers(init.headers).has("authorization") ||
      isLoopback(URL.parse(url)?.hostname.replace(/^\[|\]$/g, "") ?? "");
    return fetch(url, isDirect ? { ...init, proxy: false } : init);
  }
  const tls = given.isUnverified
    ? { ...(await ownIdentity()), rejectUnauthorized: false }
    : { ...(await clientTlsFor(url)), ...given.tls };
  try {
    return await fetch(url, { ...init, tls });
  } catch (cause) {
    // The runtime reports a rejected TLS client with the same errors as a broken connection.
    if (cause instanceof Error && "code" in cause) {
      if (
        cause.code === "ECONNREFUSED" &&
        (process.env["HTTPS_PROXY"] || process.env["https_proxy"])
      )
        cause.message = "the node or the proxy in HTTPS_PROXY has refused the connection";
      if (cause.code === "EPROTO")
        cause.message = `the port does not speak TLS, or requires ${NEEDS_CERTIFICATE}`;
      if (cause.code === "ECONNRESET" && process.env["CAIRN_CERT"])
        cause.message =
          "the connection was closed; is CAIRN_CERT valid, and signed by tls.clientCa?";
    }
    throw tlsTrustError(url, cause) ?? cause;
  }
}

/** TLS_UNTRUSTED if `cause` is a failed verification of the server at `url`. */
export function tlsTrustError(url: string, cause: unknown): EngineError | null {
  if (!(cause instanceof Error && "code" in cause && UNTRUSTED.test(String(cause.code))))
    return null;
  const { origin, hostname } = new URL(url);
  if (String(cause.code).endsWith("CERTIFICATE_REQUIRED"))
    return new EngineError("TLS_UNTRUSTED", `${origin} requires ${NEEDS_CERTIFICATE}`, { cause });
  const why =
    cause.code === "ERR_TLS_CERT_ALTNAME_INVALID"
      ? `is not for ${hostname}; a node with --tls auto takes further names in --tls-names`
      : ["CERT_HAS_EXPIRED", "CERT_NOT_YET_VALID"].includes(String(cause.code))
        ? `is not valid at ${new Date().toISOString()}, by this machine's clock: ${cause.message}`
        : `is not trusted by ${trustedName()}: ${cause.message}`;
  return new EngineError("TLS_UNTRUSTED", `the certificate of ${origin} ${why}`, { cause });
}
