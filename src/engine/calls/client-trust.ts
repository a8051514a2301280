/**
 * Whom a caller of Cairn's ports trusts, and which client certificate it shows. The authority is
 * CAIRN_CA, a node's `tls.ca`, or the one that the cluster proves by a token.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { RELAY_HEADER, RELAY_PATH } from "../admin/table.ts";
import { EngineError } from "../base/errors.ts";
import { readOpened } from "../config/seal/texts.ts";
import type { NodeTokens, TlsFiles } from "../config/security-config.ts";
import { LOOPBACK_HOST } from "../os/endpoint.ts";
import { readText } from "../os/read-whole.ts";
import { replaceFile } from "../os/replace-file.ts";
import { stateFolder } from "../os/state-folder.ts";
import { BAD_CA_MESSAGE, PEM_LIMIT, parseCaBundle, pemOf } from "./authorities.ts";
import type { AuthorityFinding } from "./authority-proof.ts";

/** How long certificate files are cached. They are renewed in place, so they must be reread. */
const KEEP_MS = 1_000;

/** How a caller that has a token finds the cluster's own authority, if the one that it knows does not fit. */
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
  /** The file of an authority that the user has named in an option. It goes before CAIRN_CA. */
  readonly givenCa?: string | undefined;
  /** The cluster's members, if the caller is on the machine of one. It can then reach them without a proxy. */
  readonly members?: readonly unknown[];
};

/** What to do if the cluster refuses the token, or its certificate is not trusted. Who chose them knows that. */
export type AccessHints = { readonly token?: string; readonly authority?: string };
type Variables = Readonly<Record<string, string | undefined>>;
type Identity = { cert?: string; key?: string };
type ClientTls = Identity & {
  ca?: string;
  allowPartialTrustChain?: true;
  rejectUnauthorized: true;
};

/** The trust in one cluster. Without `access`, only CAIRN_CA, CAIRN_CERT and CAIRN_KEY count. */
export class Trust {
  access: ClusterAccess;
  hints: AccessHints = {};
  /** Whether the caller is a node, which never uses a proxy to reach the other members. */
  isNode = false;
  /** The fingerprint that requests carry, so that other clusters reject them. */
  expectedCluster: string | null = null;
  private readonly variables: Variables;
  /** The tokens of the admin ports through which requests are relayed, by URL origin. */
  private readonly relays = new Map<string, string | null>();
  private loaded: { readonly paths: string; readonly tls: Promise<ClientTls> } | null = null;
  private keepMs = KEEP_MS;
  private keptUntilMs = 0;
  private ownName: Promise<string | null> | null = null;
  /** The authority that a node has proven, as PEM. It takes the place of the lookup's file. */
  private proven: string | null = null;
  private search: { readonly findings: Promise<AuthorityFinding[]>; untilMs: number } | null = null;

  constructor(access: ClusterAccess = { tls: null }, variables: Variables = process.env) {
    this.access = access;
    this.variables = variables;
  }

  /**
   * Takes up a cluster's present TLS files and tokens. With `isWatched`, the files stay cached until the
   * next call, since the caller validates changes.
   */
  use(access: ClusterAccess, { isWatched = false } = {}): void {
    if (!Bun.deepEquals(access.lookup, this.access.lookup))
      [this.proven, this.search] = [null, null];
    this.access = access;
    this.keepMs = isWatched ? Number.POSITIVE_INFINITY : KEEP_MS;
    this.keptUntilMs = 0;
    this.ownName = null;
  }

  /** A trust holds tokens, so it is left out of any output that has a node or a gateway in it. */
  toJSON(): undefined {
    return undefined;
  }

  useRelay(origin: string, token: string | null): void {
    this.relays.set(origin, token);
  }

  /** Returns the headers that authorise a request to this URL at a relay, or null if none are needed. */
  relayHeaders(url: string): Record<string, string> | null {
    for (const [origin, token] of this.relays)
      if (token !== null && url.startsWith(origin + RELAY_PATH))
        return { [RELAY_HEADER]: `Bearer ${token}` };
    return null;
  }

  /** The authority that the user has named. CAIRN_CA from `cairn env` yields to a cluster's own authority. */
  givenCaPath(): string | null {
    const { givenCa, lookup, tls } = this.access;
    if (givenCa !== undefined) return givenCa;
    const path = this.variables["CAIRN_CA"] || null;
    const hasOwnWay = lookup !== undefined || tls?.ca != null;
    return hasOwnWay && path?.startsWith(`${stateFolder()}/`) ? null : path;
  }

  caPath(): string | null {
    return this.givenCaPath() ?? this.access.tls?.ca ?? this.access.lookup?.path ?? null;
  }

  /** Names what is trusted, for messages. */
  describe(): string {
    return (
      this.caPath() ?? (this.proven === null ? "the public authorities" : "the cluster's authority")
    );
  }

  /**
   * Asks the cluster for its authority, and trusts that from now on if the token proves it. Returns what
   * the nodes have answered, which is nothing if the user has named an authority.
   */
  lookUpAuthority(): Promise<AuthorityFinding[]> {
    const {
      access: { lookup },
      search,
    } = this;
    if (lookup === undefined || this.givenCaPath() !== null) return Promise.resolve([]);
    if (search !== null && performance.now() < search.untilMs) return search.findings;
    const own = { findings: this.askForAuthority(lookup), untilMs: Number.POSITIVE_INFINITY };
    this.search = own;
    return own.findings.finally(() => {
      own.untilMs = performance.now() + KEEP_MS;
    });
  }

  /** Asks the ports of `lookup`, until one has proved the authority. */
  async askForAuthority(lookup: AuthorityLookup): Promise<AuthorityFinding[]> {
    const { fetchProvenAuthority } = await import("./authority-proof.ts");
    const how = { identity: await this.ownIdentity(), isMember: this.isMember };
    const done = new AbortController();
    const asked = lookup.origins.map((origin) =>
      fetchProvenAuthority(origin, lookup.token, how, done.signal),
    );
    const certificate = await Promise.any(
      asked.map(async (each) => (await each).certificate ?? Promise.reject()),
    ).catch(() => null);
    done.abort();
    if (certificate !== null && this.access.lookup?.token === lookup.token) {
      this.proven = certificate;
      // The file serves later commands, which can also ask again themselves.
      if (lookup.path !== null) await replaceFile(lookup.path, certificate, 0o600).catch(() => {});
    }
    return await Promise.all(asked);
  }

  /** Whether the caller is a member, or a command on a member's directory. */
  get isMember(): boolean {
    return this.access.members !== undefined;
  }

  /**
   * Returns the options of a TLS client. Every certificate in the CA file is a trust anchor. Without a CA
   * file, the public authorities are trusted.
   */
  clientTls(): Promise<ClientTls> {
    const { CAIRN_CERT: cert, CAIRN_KEY: key } = this.variables;
    const [ca, { proven, access }] = [this.caPath(), this];
    const paths = JSON.stringify([ca, proven, cert, key, access.tls?.clientCert]);
    const last = this.loaded?.paths === paths ? this.loaded.tls : null;
    if (last !== null && performance.now() < this.keptUntilMs) return last;
    const load = async (): Promise<ClientTls> => ({
      ...withAnchors(proven ?? (ca && (await readCa(ca)))),
      ...(await (cert ? readIdentity(cert, key || cert) : nodeIdentity(access, last))),
      rejectUnauthorized: true,
    });
    // A failed reload keeps the old options: during a renewal, a file may be missing or mismatched.
    this.loaded = { paths, tls: last === null ? load() : load().catch(() => last) };
    this.keptUntilMs = performance.now() + this.keepMs;
    return this.loaded.tls;
  }

  /** The client certificate for a request that does not verify its server, and so needs no authority. */
  async ownIdentity(): Promise<Identity> {
    const { cert, key } = await this.clientTls().catch((): Identity => ({}));
    return cert === undefined || key === undefined ? {} : { cert, key };
  }

  /**
   * Returns the TLS options for a URL. A single node connects to itself at 127.0.0.1, which no public CA
   * certifies, so there the host name from the node's own certificate is accepted.
   */
  async clientTlsFor(url: string): Promise<ClientTls & { servername?: string }> {
    const tls = await this.clientTls();
    const own = this.access.tls?.cert;
    if (own === undefined || new URL(url).hostname !== LOOPBACK_HOST) return tls;
    this.ownName ??= nameForLoopback(own).catch(() => null);
    const servername = await this.ownName;
    return servername === null ? tls : { ...tls, servername };
  }
}

/** Caches each node's trust, which keeps the certificate files that it has read. */
const nodeTrusts = new WeakMap<ClusterAccess, Trust>();
/** The trust with which a node calls the other members. */
export const trustOfNode = (node: ClusterAccess): Trust =>
  nodeTrusts.getOrInsertComputed(node, () => Object.assign(new Trust(node), { isNode: true }));

const withAnchors = (ca: string | null): Pick<ClientTls, "ca" | "allowPartialTrustChain"> =>
  ca === null ? {} : { ca, allowPartialTrustChain: true };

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
    const hint =
      "correct that file, or the setting that names it, such as CAIRN_CA; `cairn tls ca` prints a cluster's authority";
    throw new EngineError("TLS_UNTRUSTED", text, { cause, hint });
  }
}

async function readIdentity(certPath: string, keyPath: string): Promise<Identity> {
  try {
    const cert = await readText(certPath, PEM_LIMIT);
    const identity = { cert, key: await readOpened(keyPath, PEM_LIMIT) };
    createSecureContext(identity);
    return identity;
  } catch (cause) {
    const text = `cannot use the client certificate ${certPath} with the key ${keyPath}: ${cause}`;
    const hint =
      "set CAIRN_CERT and CAIRN_KEY to the PEM files of a certificate and of its own key";
    throw new EngineError("TLS_UNTRUSTED", text, { cause, hint });
  }
}

/** Loads the node's client certificate if readable. Without it, the ports that require none still work. */
async function nodeIdentity(
  { tls }: ClusterAccess,
  last: Promise<Identity> | null,
): Promise<Identity> {
  if (tls === null) return {};
  return readIdentity(tls.clientCert, tls.clientKey).catch(async () => {
    const { cert, key } = (await last?.catch(() => null)) ?? {};
    return cert === undefined || key === undefined ? {} : { cert, key };
  });
}
