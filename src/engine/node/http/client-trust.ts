/**
 * Whom this process trusts when it calls Cairn's ports, and which client certificate it shows. The
 * authority is CAIRN_CA, a node's `tls.ca`, or the one that the cluster proves by a token.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { EngineError } from "../../base/errors.ts";
import type { NodeTokens, TlsFiles } from "../config/security-config.ts";
import { LOOPBACK_HOST } from "../os/endpoint.ts";
import { readText } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";
import { stateFolder } from "../os/state-folder.ts";
import type { AuthorityFinding } from "../tls/authority-proof.ts";
import { BAD_CA_MESSAGE, PEM_LIMIT, parseCaBundle, pemOf } from "./authorities.ts";

/** How long certificate files are cached. They are renewed in place, so they must be reread. */
const KEEP_MS = 1_000;

/** How a process that has a token finds the cluster's own authority, if the one that it knows does not fit. */
type AuthorityLookup = {
  /** The admin ports to ask. */
  readonly origins: readonly string[];
  readonly token: string;
  /** The file with the authority that was proven last, if it is kept. */
  readonly path: string | null;
};

export type ClusterAccess = Partial<NodeTokens> & {
  readonly lookup?: AuthorityLookup | undefined;
  /** Saves that the port at this `https:` origin has turned on TLS, with this authority. */
  readonly onSecured?: (origin: string, authority: string) => Promise<void>;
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

let cluster: ClusterAccess = { tls: null };
let loaded: { readonly paths: string; readonly tls: Promise<ClientTls> } | null = null;
let keepMs = KEEP_MS;
let keptUntilMs = 0;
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

export const clusterAccess = (): ClusterAccess => cluster;

/** CAIRN_CA, unless `cairn env` has set it for some cluster and this one has a way to its own authority. */
export function givenCaPath(): string | null {
  const path = process.env["CAIRN_CA"] || null;
  const hasOwnWay = cluster.lookup !== undefined || cluster.tls?.ca != null;
  return hasOwnWay && path?.startsWith(`${stateFolder()}/`) ? null : path;
}

export const caPath = (): string | null =>
  givenCaPath() ?? cluster.tls?.ca ?? cluster.lookup?.path ?? null;

/** Names what this process trusts, for messages. */
export const trustedName = (): string =>
  caPath() ?? (proven === null ? "the public authorities" : "the cluster's authority");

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

/** Asks the ports of `lookup`, until one has proved the authority. */
export async function askForAuthority(lookup: AuthorityLookup): Promise<AuthorityFinding[]> {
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
export async function ownIdentity(): Promise<Identity> {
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
