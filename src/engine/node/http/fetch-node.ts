/**
 * `fetch` for requests to Cairn's ports, from commands and from nodes. It verifies certificates
 * against CAIRN_CA or the cluster's `tls.ca`, shows a client certificate to a port that asks for one,
 * and keeps tokens away from HTTP proxies.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { CLUSTER_HEADER, MEMBER_HEADER, RELAY_HEADER, RELAY_PATH } from "../../admin/table.ts";
import { toHex } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { type NodeTokens, type TlsFiles, tokenRotations } from "../config/security-config.ts";
import { isLoopback, LOOPBACK_HOST } from "../os/endpoint.ts";
import { readText } from "../os/read-whole.ts";
import { BAD_CA_MESSAGE, PEM_LIMIT, parseCaBundle, pemOf } from "./authorities.ts";
import { EXPECT_CLUSTER_HEADER } from "./fingerprint.ts";

/** The codes of X.509 verification errors, such as CERT_HAS_EXPIRED. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$/;
const NEEDS_CERTIFICATE = "a client certificate: set CAIRN_CERT and CAIRN_KEY";
/** How long certificate files are cached. They are renewed in place, so they must be reread. */
const KEEP_MS = 1_000;

export type ClusterAccess = Partial<NodeTokens> & {
  readonly tls:
    | (Pick<TlsFiles, "ca" | "clientCert" | "clientKey"> & { readonly cert?: string })
    | null;
};
type Identity = { cert?: string; key?: string };
type ClientTls = Identity & {
  ca?: string;
  allowPartialTrustChain?: true;
  rejectUnauthorized: true;
};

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

let cluster: ClusterAccess = { tls: null };
let loaded: { readonly paths: string; readonly tls: Promise<ClientTls> } | null = null;
let keepMs = KEEP_MS;
let keptUntilMs = 0;
let expected = (): string | null => null;
let ownName: Promise<string | null> | null = null;

/**
 * Makes this process's requests use a node's TLS files and tokens, unless the environment overrides
 * them. With `isWatched`, the files stay cached until this function is called again, since the caller
 * validates changes.
 */
export function useClusterAccess(access: ClusterAccess, { isWatched = false } = {}): void {
  cluster = access;
  keepMs = isWatched ? Number.POSITIVE_INFINITY : KEEP_MS;
  keptUntilMs = 0;
  ownName = null;
}

/** Adds the expected cluster's fingerprint to all later requests, so that other clusters reject them. */
export function expectCluster(fingerprint: () => string | null): void {
  expected = fingerprint;
}

export const caPath = (): string | null => process.env["CAIRN_CA"] || (cluster.tls?.ca ?? null);

/**
 * Returns this process's TLS client options. Every certificate in the CA file is a trust anchor.
 * Without a CA file, the public authorities are trusted.
 */
export function clientTls(): Promise<ClientTls> {
  const [ca, cert, key] = [caPath(), process.env["CAIRN_CERT"], process.env["CAIRN_KEY"]];
  const paths = JSON.stringify([ca, cert, key, cluster.tls?.clientCert]);
  const last = loaded?.paths === paths ? loaded.tls : null;
  if (last !== null && performance.now() < keptUntilMs) return last;
  const load = async (): Promise<ClientTls> => ({
    ...(ca === null ? {} : { ca: await readCa(ca), allowPartialTrustChain: true }),
    ...(await (cert ? readIdentity(cert, key || cert) : nodeIdentity(last))),
    rejectUnauthorized: true,
  });
  // A failed reload keeps the old options: during a renewal, a file may be missing or mismatched.
  loaded = { paths, tls: last === null ? load() : load().catch(() => last) };
  keptUntilMs = performance.now() + keepMs;
  return loaded.tls;
}

/**
 * Returns the TLS options for a URL. A single node connects to itself at 127.0.0.1, which no public CA
 * certifies, so there the host name from the node's own certificate is accepted.
 */
export async function clientTlsFor(url: string): Promise<ClientTls & { servername?: string }> {
  const tls = await clientTls();
  if (cluster.tls?.cert === undefined || new URL(url).hostname !== LOOPBACK_HOST) return tls;
  ownName ??= nameForLoopback(cluster.tls.cert).catch(() => null);
  const servername = await ownName;
  return servername === null ? tls : { ...tls, servername };
}

/** Returns the name to verify on loopback, or null if the certificate covers the address itself. */
async function nameForLoopback(path: string): Promise<string | null> {
  const leaf = new X509Certificate(await readText(path, PEM_LIMIT));
  const name = /(?:^|, )DNS:([\w*.-]+)/.exec(leaf.subjectAltName ?? "")?.[1];
  return leaf.checkIP(LOOPBACK_HOST) === undefined ? (name?.replace("*", "node") ?? null) : null;
}

async function readCa(path: string): Promise<string> {
  try {
    return pemOf(parseCaBundle(await readText(path, PEM_LIMIT), "server"));
  } catch (cause) {
    const why =
      cause instanceof Error && "syscall" in cause ? cause.message : `it ${BAD_CA_MESSAGE}`;
    const text = `cannot use ${path} as the certificate authority: ${why}`;
    throw new EngineError("TLS_UNTRUSTED", text, { cause });
  }
}

async function readIdentity(certPath: string, keyPath: string): Promise<Identity> {
  try {
    const cert = await readText(certPath, PEM_LIMIT);
    const identity = { cert, key: await readText(keyPath, PEM_LIMIT) };
    createSecureContext(identity);
    return identity;
  } catch (cause) {
    const text = `cannot use the client certificate ${certPath} with the key ${keyPath}: ${cause}`;
    throw new EngineError("TLS_UNTRUSTED", text, { cause });
  }
}

/** Loads the node's client certificate if readable. Without it, the ports that require none still work. */
async function nodeIdentity(last: Promise<Identity> | null): Promise<Identity> {
  const { tls } = cluster;
  if (tls === null) return {};
  return readIdentity(tls.clientCert, tls.clientKey).catch(async () => {
    const { cert, key } = (await last?.catch(() => null)) ?? {};
    return cert === undefined || key === undefined ? {} : { cert, key };
  });
}

/**
 * Sends an HTTP request to a node. Throws TLS_UNTRUSTED, in which case nothing was sent, or what
 * `fetch` throws. While a token is being changed, a node that refuses the new value is asked again with
 * the old one.
 */
export async function fetchNode(url: string, init: BunFetchRequestInit = {}): Promise<Response> {
  const answer = await fetchOnce(url, init);
  if (answer.status !== 403) return answer;
  const headers = new Headers(init.headers);
  const sent = headers.get("authorization");
  const change = tokenRotations(cluster).find(({ token }) => sent === `Bearer ${token}`);
  if (change === undefined) return answer;
  await answer.body?.cancel();
  headers.set("authorization", `Bearer ${change.old}`);
  return fetchOnce(url, { ...init, headers });
}

async function fetchOnce(url: string, given: BunFetchRequestInit): Promise<Response> {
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
  const tls = await clientTlsFor(url);
  try {
    return await fetch(url, { ...init, tls });
  } catch (cause) {
    // The runtime reports a rejected TLS client with the same errors as a broken connection.
    if (cause instanceof Error && "code" in cause) {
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
      ? `is not for ${hostname}`
      : `is not trusted by ${caPath() ?? "the public authorities"}: ${cause.message}`;
  return new EngineError("TLS_UNTRUSTED", `the certificate of ${origin} ${why}`, { cause });
}
