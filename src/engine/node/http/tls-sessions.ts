/**
 * Starts TLS on the connections of every client port, and can end those whose client certificate has
 * lost its authority (docs/reference/access.md). Each thread has its own connections.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext, type SecureContextOptions } from "node:tls";
import type { LogAccess } from "../../http/access.ts";
import { type Certificate, type CertificatesByName, isSigned } from "./certificate.ts";

type Session = Pick<Bun.Socket<unknown>, "getPeerCertificate" | "terminate">;
type PeerCertificate = { readonly raw?: Uint8Array; readonly issuerCertificate?: PeerCertificate };

const CHAIN_LENGTH_MAX = 8;
const CONTEXTS_MAX = 256;

/** The contexts of the public certificates, by their text and that of the clients' authorities. */
const contexts = new Map<string, unknown>();

/** The open connections on which the client must show a certificate. */
const sessions = new Set<Session>();
/** The clients' authorities as PEM text, once they have changed. A connection may predate the change. */
let currentCa: string | null = null;
let logAccess: LogAccess | null = null;

/** Sets where this thread logs the clients that fail to show a trusted certificate. */
export function logRefusedCertificates(log: LogAccess): void {
  logAccess = log;
}

/**
 * Starts TLS as the server on an accepted socket. Returns the two sockets that replace it: the
 * listener's handlers go on seeing the encrypted bytes on `raw`. Both start with null as data.
 */
export function startTls<Data, Binary extends Bun.BinaryType>(
  socket: Bun.Socket<Data | null>,
  { pem }: Pick<Certificate, "pem">,
  given: Bun.SocketHandler<Data | null, Binary>,
): [raw: Bun.Socket<Data | null>, secure: Bun.Socket<Data | null>] {
  const isMutual = "requestCert" in pem;
  const { byName, ...own } = pem;
  const tls: Bun.TLSOptions = own;
  if (isMutual && currentCa !== null) tls.ca = currentCa;
  const handlers: typeof given = {
    ...given,
    close(closed, error) {
      sessions.delete(closed);
      return given.close?.(closed, error);
    },
  };
  if (isMutual) {
    const from = { client: socket.remoteAddress, port: socket.localPort };
    handlers.handshake = (_, isDone, error) => {
      // A client that leaves, or moves to another thread, before its handshake was not refused.
      if ((isDone && !error) || (error as { code?: string } | null)?.code === "ECONNRESET") return;
      const reason = `it shows no trusted client certificate: ${error?.message ?? "the handshake failed"}`;
      logAccess?.("access refused", { ...from, reason });
    };
  }
  // The runtime's types lack this handler, which its own `node:tls` uses for `SNICallback`.
  if (byName !== undefined)
    Object.assign(handlers, {
      serverName: (_: unknown, name: string) => contextFor(name, byName, tls),
    });
  // The runtime's types lack `isServer`, which its own `node:tls` uses.
  const options = { tls, isServer: true, socket: handlers as Bun.SocketHandler<Data | null> };
  const sockets = socket.upgradeTLS(options);
  for (const each of sockets) each.data = null;
  if (isMutual) sessions.add(sockets[1]);
  return sockets;
}

/** The context with the public certificate for a name, or undefined for the node's own. An exact name goes before a wildcard. */
function contextFor(asked: string, byName: CertificatesByName, tls: Bun.TLSOptions): unknown {
  const name = asked.toLowerCase();
  const having = (each: string) => byName.others.find(({ names }) => names.includes(each));
  const found = having(name) ?? having(name.replace(/^[^.]+/, "*"));
  if (found === undefined || byName.ownNames.includes(name)) return undefined;
  if (contexts.size >= CONTEXTS_MAX) contexts.clear();
  // A context also decides whom the port trusts, so it gets the authorities of the clients.
  const options = { ...(tls as SecureContextOptions), cert: found.cert, key: found.key };
  return contexts.getOrInsertComputed(
    `${found.cert}${tls.ca ?? ""}`,
    () => createSecureContext(options).context,
  );
}

/** The authorities of clients' certificates after a reload, each as PEM text. */
export type ClientTrust = {
  readonly authorities: readonly string[];
  /** Whether to end the open connections that none of the authorities vouches for. */
  readonly endsUntrusted: boolean;
};

/** Checks new connections against these authorities, and the open ones too if `endsUntrusted` is set. */
export function trustClients({ authorities, endsUntrusted }: ClientTrust): void {
  currentCa = authorities.join("");
  if (!endsUntrusted) return;
  const trusted = authorities.map((text) => new X509Certificate(text));
  for (const session of [...sessions]) {
    const [leaf, ...rest] = chainOf(session);
    if (leaf === undefined || !isSigned([leaf, ...rest], trusted)) session.terminate();
  }
}

/** Returns the client's certificate and those above it, as far as each has signed the one before. */
function chainOf(session: Session): X509Certificate[] {
  const chain: X509Certificate[] = [];
  // The runtime's types lack the argument, which asks for the whole chain.
  const read = session.getPeerCertificate as (
    isAbbreviated: boolean,
  ) => PeerCertificate | undefined;
  let peer = read.call(session, false);
  while (peer?.raw !== undefined && chain.length < CHAIN_LENGTH_MAX) {
    const next = new X509Certificate(peer.raw);
    if (chain.at(-1)?.verify(next.publicKey) === false) break;
    chain.push(next);
    peer = peer.issuerCertificate;
  }
  return chain;
}
