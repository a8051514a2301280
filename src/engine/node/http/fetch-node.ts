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
import { replaceFile } from "../os/replace-file.ts";
import { stateFolder } from "../os/state-folder.ts";
import type { AuthorityFinding } from "../tls/authority-proof.ts";
import { BAD_CA_MESSAGE, PEM_LIMIT, parseCaBundle, pemOf } from "./authorities.ts";
import { EXPECT_CLUSTER_HEADER, TLS_REQUIRED_HEADER } from "./fingerprint.ts";

/** The codes of X.509 verification errors, such as CERT_HAS_EXPIRED. */
const UNTRUSTED = /CERT|^UNABLE_TO_|^INVALID_(?:CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$/;
const NEEDS_CERTIFICATE = "a client certificate: set CAIRN_CERT and CAIRN_KEY";
/** How long certificate files are cached. They are renewed in place, so they must be reread. */
const KEEP_MS = 1_000;

/** How a process that has a token finds the cluster's own authority, if the one that it knows does not fit. */
export type AuthorityLookup = {
  /** The admin ports to ask. */
  readonly origins: readonly string[];
  readonly token: string;
  /** The file with the authority that was proven last, if it is kept. */
  readonly path: string | null;
};

export type ClusterAccess = Partial<NodeTokens> & {
  readonly lookup?: AuthorityLookup | undefined;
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

let cluster: ClusterAccess = { tls: null };
let loaded: { readonly paths: string; readonly tls: Promise<ClientTls> } | null = null;
let keepMs = KEEP_MS;
let keptUntilMs = 0;
let expected = (): string | null => null;
let ownName: Promise<string | null> | null = null;
/** The authority that a node has proven to this process, as PEM. It takes the place of the lookup's file. */
let proven: string | null = null;
let search: { readonly findings: Promise<AuthorityFinding[]>; untilMs: number } | null = null;

/**
 * Makes this process's requests use a node's TLS files and tokens, unless the environment overrides
 * them. With `isWatched`, the files stay cached until this function is called again, since the caller
 * validates changes.
 */
export function useClusterAccess(access: ClusterAccess, { isWatched = false } = {}): void {
  if (!Bun.deepEquals(access.lookup, cluster.lookup)) [proven, search] = [null, null];
  cluster = access;
  keepMs = isWatched ? Number.POSITIVE_INFINITY : KEEP_MS;
  keptUntilMs = 0;
  ownName = null;
}

/** Adds the expected cluster's fingerprint to all later requests, so that other clusters reject them. */
export function expectCluster(fingerprint: () => string | null): void {
  expected = fingerprint;
}

/** CAIRN_CA, unless `cairn env` has set it for some cluster and this one has a way to its own authority. */
export function givenCaPath(): string | null {
  const path = process.env["CAIRN_CA"] || null;
  const hasOwnWay = cluster.lookup !== undefined || cluster.tls?.ca != null;
  return hasOwnWay && path?.startsWith(`${stateFolder()}/`) ? null : path;
}

export const caPath = (): string | null =>
  givenCaPath() ?? cluster.tls?.ca ?? cluster.lookup?.path ?? null;

/**
 * Asks the cluster for its authority, and trusts that from now on if the token proves it. Returns what
 * the nodes have answered, which is nothing if CAIRN_CA pins the authority.
 */
export function lookUpAuthority(): Promise<AuthorityFinding[]> {
  const { lookup } = cluster;
  if (lookup === undefined || givenCaPath() !== null) return Promise.resolve([]);
  if (search !== null && performance.now() < search.untilMs) return search.findings;
  const own = { findings: askForAuthority(lookup), untilMs: Number.POSITIVE_INFINITY };
  search = own;
  return own.findings.finally(() => {
    own.untilMs = performance.now() + KEEP_MS;
  });
}

async function askForAuthority(lookup: AuthorityLookup): Promise<AuthorityFinding[]> {
  const { fetchProvenAuthority } = await import("../tls/authority-proof.ts");
  const identity = await ownIdentity();
  const done = new AbortController();
  const asked = lookup.origins.map((origin) =>
    fetchProvenAuthority(origin, lookup.token, identity, done.signal),
  );
  const certificate = await Promise.any(
    asked.map(async (each) => (await each).certificate ?? Promise.reject()),
  ).catch(() => null);
  done.abort();
  if (certificate !== null && cluster.lookup?.token === lookup.token) {
    proven = certificate;
    // The file serves later commands, which can also ask again themselves.
    if (lookup.path !== null) await replaceFile(lookup.path, certificate, 0o600).catch(() => {});
  }
  return await Promise.all(asked);
}

/**
 * Returns this process's TLS client options. Every certificate in the CA file is a trust anchor.
 * Without a CA file, the public authorities are trusted.
 */
export function clientTls(): Promise<ClientTls> {
  const [ca, cert, key] = [caPath(), process.env["CAIRN_CERT"], process.env["CAIRN_KEY"]];
  const paths = JSON.stringify([ca, proven, cert, key, cluster.tls?.clientCert]);
  const last = loaded?.paths === paths ? loaded.tls : null;
  if (last !== null && performance.now() < keptUntilMs) return last;
  const load = async (): Promise<ClientTls> => ({
    ...withAnchors(proven ?? (ca && (await readCa(ca)))),
    ...(await (cert ? readIdentity(cert, key || cert) : nodeIdentity(last))),
    rejectUnauthorized: true,
  });
  // A failed reload keeps the old options: during a renewal, a file may be missing or mismatched.
  loaded = { paths, tls: last === null ? load() : load().catch(() => last) };
  keptUntilMs = performance.now() + keepMs;
  return loaded.tls;
}

/** The client certificate for a request that does not verify its server, and so needs no authority. */
async function ownIdentity(): Promise<Identity> {
  const { cert, key } = await clientTls().catch((): Identity => ({}));
  return cert === undefined || key === undefined ? {} : { cert, key };
}

const withAnchors = (ca: string | null): Pick<ClientTls, "ca" | "allowPartialTrustChain"> =>
  ca === null ? {} : { ca, allowPartialTrustChain: true };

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
export async function fetchNode(url: string, init: NodeRequest = {}): Promise<Response> {
  const answer = await fetchOnce(url, init).catch((error) => afterDistrust(url, init, error));
  if (answer.headers.has(TLS_REQUIRED_HEADER)) return (await overTls(url, init)) ?? answer;
  if (answer.status !== 403) return answer;
  const headers = new Headers(init.headers);
  const sent = headers.get("authorization");
  const change = tokenRotations(cluster).find(({ token }) => sent === `Bearer ${token}`);
  if (change === undefined) return answer;
  await answer.body?.cancel();
  headers.set("authorization", `Bearer ${change.old}`);
  return fetchOnce(url, { ...init, headers });
}

/**
 * Repeats a request of a node without TLS, or of a command on its directory, for a member that has
 * turned on `tls.auto` already. A drain needs that member's report. Returns null for any other request.
 */
async function overTls(url: string, init: NodeRequest): Promise<Response | null> {
  const { tls, adminToken } = cluster;
  if (tls !== null || !adminToken || !new Headers(init.headers).has("authorization")) return null;
  const secured = url.replace(/^http:/, "https:");
  const lookup = { origins: [new URL(secured).origin], token: adminToken, path: null };
  const [{ certificate: ca } = {}] = await askForAuthority(lookup);
  return ca === undefined ? null : fetchOnce(secured, { ...init, tls: { ca } });
}

/** Repeats a request that was not sent for lack of trust, if the cluster proves its authority. */
async function afterDistrust(url: string, init: NodeRequest, error: unknown): Promise<Response> {
  if (!(error instanceof EngineError && error.code === "TLS_UNTRUSTED")) throw error;
  const findings = await lookUpAuthority();
  const { origin } = new URL(url);
  const lack = findings[cluster.lookup?.origins.indexOf(origin) ?? -1]?.lack;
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
      : `is not trusted by ${caPath() ?? (proven ? "the cluster's authority" : "the public authorities")}: ${cause.message}`;
  return new EngineError("TLS_UNTRUSTED", `the certificate of ${origin} ${why}`, { cause });
}
