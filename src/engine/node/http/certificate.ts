/**
 * The TLS certificate of a node's client ports (docs/security.md). Each new connection takes the
 * current one, so a reload closes no port.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { isIP } from "node:net";
import { createSecureContext } from "node:tls";
import { EngineError } from "../../base/errors.ts";
import { BAD_CA_MESSAGE, PEM_LIMIT, parseCaBundle, pemOf } from "../../calls/authorities.ts";
import { readOpened } from "../../config/seal/texts.ts";
import type { TlsFiles } from "../../config/security-config.ts";
import { certificatesOf } from "../../log/format/pem.ts";

const SERVER_USAGE = "1.3.6.1.5.5.7.3.1";
const CLIENT_USAGE = "1.3.6.1.5.5.7.3.2";

type Chain = readonly [X509Certificate, ...X509Certificate[]];
/** PEM texts: the chain, starting with the holder's own certificate, and the private key. */
export type Pem = {
  readonly cert: string;
  readonly key: string;
  readonly byName?: CertificatesByName;
};

/** The certificates that a client gets in place of the node's own, by asking for one of their names. */
export type CertificatesByName = {
  /** The names by which the cluster knows this node. Their clients may trust only its authority. */
  readonly ownNames: readonly string[];
  readonly others: readonly (Pem & { readonly names: readonly string[] })[];
};

export type Certificate = {
  /** The certificate chain and key, as options for a TLS server. */
  readonly pem: Pem;
  readonly expires: Date;
  readonly leaf: X509Certificate;
  /** The certificates above the leaf that a client checks too. */
  readonly issuers: readonly X509Certificate[];
  /** Whether the certificate is trusted. It is false if `tls.ca` did not sign it. */
  readonly isTrusted: boolean;
  /** The variant of this certificate for the ports that require client certificates. */
  readonly mutual?: Certificate;
  /** The authorities that sign clients' certificates, each as PEM text. */
  readonly clientAuthorities?: readonly string[];
};

/** Loads the TLS certificate and key. Throws BAD_CONFIG, whose message never quotes a file's contents. */
export async function readCertificate(files: TlsFiles): Promise<Certificate> {
  const fileOf = (name: "cert" | "key" | "clientCert" | "clientKey"): PemFile => [
    `tls.${name}`,
    files[name],
  ];
  const { pem, chain } = await readPair(fileOf("cert"), fileOf("key"));
  const client = await readPair(fileOf("clientCert"), fileOf("clientKey"));
  const [ca, clientCa] = [await readCa(files, "ca"), await readCa(files, "clientCa")];
  const [leaf] = chain;
  const path = pathOf(chain, ca ?? []);
  const isTrusted = ca === null || path.some((each) => isAmong(each, ca));
  // Without tls.ca, clients may know a way around any certificate above the leaf's own issuer.
  const issuers = path.slice(1, ca === null ? 2 : undefined);
  const certificate = { pem, expires: leaf.validToDate, leaf, issuers, isTrusted };
  if (clientCa === null) return certificate;
  const isForClients = allows(client.chain[0], CLIENT_USAGE);
  if (files.clientCaPorts.includes("admin") && !(isForClients && isSigned(client.chain, clientCa)))
    throw new EngineError(
      "BAD_CONFIG",
      `the other nodes would refuse ${files.clientCert}, which ${isForClients ? "tls.clientCa did not sign" : "is not for clients"}: set tls.clientCert and tls.clientKey`,
    );
  const options = {
    ...pem,
    ca: pemOf(clientCa),
    allowPartialTrustChain: true,
    requestCert: true,
    rejectUnauthorized: true,
  };
  const clientAuthorities = clientCa.map(String);
  return { ...certificate, clientAuthorities, mutual: { ...certificate, pem: options } };
}

/** Why clients that connect to these hosts would reject the certificate. */
export function certificateFaults(
  { leaf, issuers, isTrusted }: Certificate,
  hosts: readonly string[],
): string[] {
  const names = (host: string, subject: "default" | "never" = "default"): boolean =>
    (isIP(host) === 0 ? leaf.checkHost(host, { subject }) : leaf.checkIP(host)) !== undefined;
  const needsCommonName =
    !leaf.subjectAltName || hosts.some((host) => names(host) && !names(host, "never"));
  const isForServers = [leaf, ...issuers].every((each) => allows(each, SERVER_USAGE));
  return [
    ...(hasExpired(leaf) ? ["it has expired"] : []),
    ...(isEarly(leaf) ? ["it is not valid yet"] : []),
    ...(issuers.some(hasExpired) ? ["an authority in its chain has expired"] : []),
    ...(issuers.some(isEarly) ? ["an authority in its chain is not valid yet"] : []),
    ...(isForServers ? [] : ["an extendedKeyUsage in its chain lacks serverAuth"]),
    ...[...new Set(hosts)].filter((host) => !names(host)).map((host) => `it is not for ${host}`),
    ...(needsCommonName ? ["its host is not in a subjectAltName, which Go clients require"] : []),
    ...(isTrusted ? [] : ["tls.ca did not sign it, or its file lacks an intermediate certificate"]),
  ];
}

const hasExpired = ({ validToDate }: X509Certificate): boolean => validToDate <= new Date();
const isEarly = ({ validFromDate }: X509Certificate): boolean => validFromDate > new Date();
const allows = ({ keyUsage }: X509Certificate, usage: string): boolean =>
  keyUsage?.includes(usage) !== false;
const isAmong = ({ raw }: X509Certificate, list: readonly X509Certificate[]): boolean =>
  list.some((each) => each.raw.equals(raw));
const isIssuedBy = (subject: X509Certificate, by: X509Certificate): boolean =>
  subject.checkIssued(by) && subject.verify(by.publicKey);

/** The path from the leaf towards an authority. Like a client, it prefers authorities and valid issuers. */
function pathOf(chain: Chain, authorities: readonly X509Certificate[]): X509Certificate[] {
  const path = [chain[0]];
  for (let [last] = chain; !isAmong(last, authorities); path.push(last)) {
    const found = [...authorities, ...chain].filter(
      (by) => !isAmong(by, path) && isIssuedBy(last, by),
    );
    const next = found.find((by) => !hasExpired(by) && !isEarly(by)) ?? found[0];
    if (next === undefined) break;
    last = next;
  }
  return path;
}

/** Whether an authority vouches for any certificate of the chain. It ignores dates, since it can refuse a start. */
export const isSigned = (chain: Chain, authorities: readonly X509Certificate[]): boolean =>
  chain.some(
    (each) => isAmong(each, authorities) || authorities.some((by) => isIssuedBy(each, by)),
  );

/** A file, with the words by which a message names it. */
type PemFile = readonly [setting: string, path: string];

/** Reads a chain and its key. Throws BAD_CONFIG. */
export async function readPair(
  [certName, certPath]: PemFile,
  [keyName, keyPath]: PemFile,
): Promise<{ pem: Pem; chain: Chain }> {
  const [cert, chain] = await readPem(certName, certPath, (text): Chain => {
    const [, ...rest] = certificatesOf(text);
    return [new X509Certificate(text), ...rest.map((der) => new X509Certificate(der))];
  });
  const [key, secret] = await readPem(keyName, keyPath, (text) => createPrivateKey(text));
  if (!chain[0].checkPrivateKey(secret))
    throw new EngineError(
      "BAD_CONFIG",
      `${keyName} ${keyPath} is not the key of the first certificate in ${certName} ${certPath}`,
    );
  try {
    createSecureContext({ cert, key });
  } catch (cause) {
    const text = `${certName} ${certPath} cannot be used: ${cause}`;
    throw new EngineError("BAD_CONFIG", text, { cause });
  }
  return { pem: { cert, key }, chain };
}

/** The file of `tls.clientCa`, or null if there is none or it is unusable at the moment. */
export async function clientCaText(files: TlsFiles | null): Promise<string | null> {
  if (files?.clientCa == null) return null;
  return await readPem("tls.clientCa", files.clientCa, (text) =>
    parseCaBundle(text, "client"),
  ).then(
    ([text]) => text,
    () => null,
  );
}

async function readCa(files: TlsFiles, name: "ca" | "clientCa"): Promise<X509Certificate[] | null> {
  const [path, side] = [files[name], name === "ca" ? "server" : "client"] as const;
  return path === null
    ? null
    : (await readPem(`tls.${name}`, path, (text) => parseCaBundle(text, side)))[1];
}

async function readPem<T>(
  setting: string,
  path: string,
  parse: (text: string) => T,
): Promise<[text: string, parsed: T]> {
  const refusal = (why: string, cause: unknown): EngineError =>
    new EngineError("BAD_CONFIG", `${setting} ${path} ${why}`, { cause });
  const text = await readOpened(path, PEM_LIMIT).catch((cause: Error) => {
    throw refusal(`cannot be read: ${cause.message}`, cause);
  });
  try {
    return [text, parse(text)];
  } catch (cause) {
    if (/key$/i.test(setting)) throw refusal("is not an unencrypted PEM private key", cause);
    throw refusal(/ca$/i.test(setting) ? BAD_CA_MESSAGE : "is not a PEM certificate", cause);
  }
}

/** The ALPN protocol list (RFC 7301). HTTP/1.1 is preferred; gRPC clients offer only HTTP/2. */
const PROTOCOLS = "\x08http/1.1\x02h2";

export function withHttp2(certificate: Certificate): Certificate {
  const pem = { ...certificate.pem, ALPNProtocols: PROTOCOLS };
  return { ...certificate, pem };
}

/** The common name of the client's certificate, if the port requires one and it was verified. It may be empty. */
export function certificateNameOf(
  socket: Pick<Bun.Socket<unknown>, "authorized" | "getPeerCertificate">,
  own: Certificate | null,
): string | null {
  if (own === null || !("requestCert" in own.pem) || !socket.authorized) return null;
  const name: unknown = socket.getPeerCertificate()?.subject?.CN;
  return typeof name === "string" ? name : "";
}
