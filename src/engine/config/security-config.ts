/**
 * The settings that protect a node's client ports (docs/security.md): the tokens in `[listen]` and
 * the `[tls]` section. The certificate files are only named here, so a directory can be prepared
 * before it has them.
 */

import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { EngineError, type EngineErrorOptions } from "../base/errors.ts";
import { decodeText } from "../base/text.ts";
import type { AdminAccess } from "../http/access.ts";
import type { ClientPort } from "../os/descriptors.ts";
import { CLIENT_PORTS } from "../os/descriptors.ts";
import { type Endpoint, endpointText, isWildcard } from "../os/endpoint.ts";
import { pathErrorOf } from "../os/path-errors.ts";
import { autoTlsPaths } from "./auto-tls-files.ts";
import { openText } from "./seal/texts.ts";
import { DAY_MS, tokenSchema } from "./settings/schemas.ts";
import type { SettingValues } from "./settings/values.ts";

export type NodeTokens = {
  /** The token with full access. It is required if the admin port is not on loopback. */
  readonly adminToken: string | null;
  /** The token that allows reading status and metrics. */
  readonly readToken: string | null;
  /** The token that allows adding log entries. If it is not set, anyone may add them. */
  readonly logToken: string | null;
  /** The token that lets an empty node join the cluster. The admin token allows that too. */
  readonly joinToken: string | null;
  /** The previous admin token, which stays valid during a rotation. */
  readonly oldAdminToken: string | null;
  readonly oldReadToken: string | null;
  readonly oldLogToken: string | null;
  readonly oldJoinToken: string | null;
};

/** The settings of a node that issues its own certificate. */
export type AutoTls = {
  /** The names that the certificate has besides those of the node's addresses and its machine. */
  readonly names: readonly string[];
  readonly lifetimeMs: number;
};

/** Absolute paths of PEM files. */
export type TlsFiles = {
  /** Set if the node itself writes `cert`, `key` and `ca`. */
  readonly auto: AutoTls | null;
  readonly cert: string;
  readonly key: string;
  /** The CA certificates that this node trusts when it connects to other nodes. */
  readonly ca: string | null;
  /** The client certificate that this node presents to other nodes. It defaults to `cert` and `key`. */
  readonly clientCert: string;
  readonly clientKey: string;
  /** The CA for the client certificates that `clientCaPorts` require. Without a CA, that list is empty. */
  readonly clientCa: string | null;
  readonly clientCaPorts: readonly ClientPort[];
  /** Whether any verified client certificate has full access to the etcd port, without a token. */
  readonly clientCertAuth: boolean;
};

export const OLD_TOKEN_NAMES = {
  adminToken: "oldAdminToken",
  readToken: "oldReadToken",
  logToken: "oldLogToken",
  joinToken: "oldJoinToken",
} as const;
export const TOKEN_NAMES = ["adminToken", "readToken", "logToken", "joinToken"] as const;
export const ALL_TOKEN_NAMES = [...TOKEN_NAMES, ...Object.values(OLD_TOKEN_NAMES)];
const TOKEN_FILE_BYTES_MAX = 1_024;

/**
 * Reads the current token from a file, and the old one from an optional second line. Returns an error
 * message if the file is invalid, and gives `onFailure` the system's error if it cannot be read. Throws
 * SEAL_KEY.
 */
export function tokensInFile(
  path: string,
  onFailure?: (cause: unknown) => void,
): [token: string, old: string | null] | string {
  let text: string;
  try {
    const stat = statSync(path);
    // Sealing makes a file longer by a third.
    if (!stat.isFile() || stat.size > 2 * TOKEN_FILE_BYTES_MAX) return "is not a small file";
    text = decodeText(readFileSync(path));
  } catch (cause) {
    onFailure?.(cause);
    return `cannot be read: ${pathErrorOf(cause)?.problem ?? String(cause)}`;
  }
  text = openText(path, text);
  if (text.length > TOKEN_FILE_BYTES_MAX) return "is not a small file";
  const lines = text.trim().split(/\s*[\r\n]\s*/);
  // A generated token may begin with any character, so a file's only line is never a comment.
  const isComment = (line: string): boolean => lines.length > 1 && line.startsWith("#");
  const [token, ...older] = lines.filter((line) => !isComment(line)).map(tokenSchema.parse);
  return token == null || older.length > 1 || older.includes(null)
    ? `must have a line of ${tokenSchema.what}, as \`openssl rand -hex 32\` prints`
    : [token, older[0] ?? null];
}

export function readTokens(
  values: SettingValues,
  dir: string,
): NodeTokens & { tokenFiles: string[] } {
  const tokens = Object.fromEntries(
    ALL_TOKEN_NAMES.map((name) => [name, values.get(`listen.${name}`)]),
  ) as Record<keyof NodeTokens, string | null>;
  const refuse = (name: string, detail: string, advice?: EngineErrorOptions): never =>
    values.refuse(`listen.${name}`, detail, advice);
  const tokenFiles: string[] = [];
  for (const name of TOKEN_NAMES) {
    const file = values.get(`listen.${name}File`);
    if (file === null) continue;
    if ((tokens[name] ?? tokens[OLD_TOKEN_NAMES[name]]) !== null)
      refuse(
        `${name}File`,
        `takes the place of listen.${name} and listen.${OLD_TOKEN_NAMES[name]}`,
      );
    const path = resolve(dir, file);
    const advice = {
      cause: undefined as unknown,
      hint: "put that file back; a cluster's nodes all have the same one, so copy it from another",
    };
    const found = tokensInFile(path, (cause) => {
      advice.cause = cause;
    });
    if (typeof found === "string") return refuse(`${name}File`, `${path} ${found}`, advice);
    [tokens[name], tokens[OLD_TOKEN_NAMES[name]]] = found;
    tokenFiles.push(path);
  }
  for (const name of TOKEN_NAMES)
    if (tokens[name] === null && tokens[OLD_TOKEN_NAMES[name]] !== null)
      refuse(OLD_TOKEN_NAMES[name], `needs listen.${name}`);
  if (tokens.readToken !== null && tokens.adminToken === null)
    refuse("readToken", "needs listen.adminToken, without which everything is allowed");
  for (const read of ["readToken", "oldReadToken"] as const) {
    if (tokens[read] === null) continue;
    for (const admin of ["adminToken", "oldAdminToken"] as const)
      if (tokens[admin] === tokens[read])
        refuse(read, `equals listen.${admin}, so it would not be read-only`);
    for (const log of ["logToken", "oldLogToken"] as const)
      if (tokens[log] === tokens[read])
        refuse(log, `equals listen.${read}, which would then not be read-only`);
  }
  return { ...tokens, tokenFiles };
}

/** Returns the access rules for a port at this address. They reflect later reloads of the tokens. */
export const accessRulesOf = (tokens: NodeTokens, at: Endpoint | null): AdminAccess => ({
  get token() {
    return tokens.adminToken;
  },
  get readToken() {
    return tokens.readToken;
  },
  get logToken() {
    return tokens.logToken;
  },
  get old() {
    return {
      token: tokens.oldAdminToken,
      readToken: tokens.oldReadToken,
      logToken: tokens.oldLogToken,
    };
  },
  hosts: at === null ? [] : [at.host.includes(":") ? `[${at.host}]` : at.host],
});

/** Lists the tokens that are being rotated. */
export const tokenRotations = (tokens: Partial<NodeTokens>) =>
  TOKEN_NAMES.flatMap((name) => {
    const [token, old] = [tokens[name], tokens[OLD_TOKEN_NAMES[name]]];
    return token == null || old == null ? [] : { setting: OLD_TOKEN_NAMES[name], token, old };
  });

const NAMES_COUNT_MAX = 100;

function readAutoTls(values: SettingValues): AutoTls | null {
  const { auto: isOn, names, lifetimeMs } = values.section("tls");
  if (!isOn && (names ?? lifetimeMs) !== null)
    values.refuse(names === null ? "tls.lifetimeMs" : "tls.names", "needs tls.auto (--tls auto)");
  if (names !== null && names.length > NAMES_COUNT_MAX)
    values.refuse("tls.names", `has ${names.length} names, expected up to ${NAMES_COUNT_MAX}`);
  return isOn ? { names: names ?? [], lifetimeMs: lifetimeMs ?? 90 * DAY_MS } : null;
}

/** Reads the `[tls]` section. Returns null if it is missing or empty. */
export function readTls(values: SettingValues, dir: string): TlsFiles | null {
  const section = values.section("tls");
  const { clientCaPorts: ports, clientCertAuth } = section;
  const pathOf = (name: "cert" | "key" | "ca" | `client${"Cert" | "Key" | "Ca"}`): string | null =>
    section[name] && resolve(dir, section[name]);
  const auto = readAutoTls(values);
  const given = { cert: pathOf("cert"), key: pathOf("key"), ca: pathOf("ca") };
  for (const [name, path] of Object.entries(given))
    if (auto !== null && path !== null)
      values.refuse(`tls.${name}`, "and tls.auto exclude each other");
  const { cert, key, ca } = auto === null ? given : autoTlsPaths(dir);
  const [clientCert, clientKey] = [pathOf("clientCert"), pathOf("clientKey")];
  const clientCa = pathOf("clientCa");
  if (clientCertAuth && (clientCa === null || ports?.includes("etcd") === false))
    values.refuse("tls.clientCertAuth", "needs tls.clientCa for the etcd port");
  if (ports !== null && clientCa === null) values.refuse("tls.clientCaPorts", "needs tls.clientCa");
  if ((clientCert === null) !== (clientKey === null))
    values.refuse(
      clientCert === null ? "tls.clientCert" : "tls.clientKey",
      "is missing: set both or none",
    );
  if ((cert ?? key ?? ca ?? clientCert ?? clientCa) === null) return null;
  if (cert === null || key === null)
    return values.refuse(
      cert === null ? "tls.cert" : "tls.key",
      "is missing: TLS needs cert and key",
    );
  const client = { clientCert: clientCert ?? cert, clientKey: clientKey ?? key };
  const clientCaPorts = clientCa === null ? [] : (ports ?? CLIENT_PORTS);
  const trust = { clientCa, clientCaPorts, clientCertAuth };
  return { auto, cert, key, ca, ...client, ...trust };
}

const PUBLIC_CERTS_MAX = 32;

/** Reads `listen.publicCerts`, as absolute paths. */
export function readPublicCerts(
  values: SettingValues,
  tls: TlsFiles | null,
  dir: string,
): string[] {
  const folders = values.get("listen.publicCerts") ?? [];
  if (folders.length > 0 && tls === null)
    values.refuse("listen.publicCerts", "needs a certificate of the node's own too (--tls auto)");
  if (folders.length > PUBLIC_CERTS_MAX)
    values.refuse(
      "listen.publicCerts",
      `has ${folders.length} folders, expected up to ${PUBLIC_CERTS_MAX}`,
    );
  return folders.map((folder) => resolve(dir, folder));
}

/** The URL of an HTTP port of any member. A cluster uses TLS on all nodes or on none. */
export const urlOf = (node: { readonly tls: object | null }, at: Endpoint): string =>
  `${node.tls === null ? "http" : "https"}://${endpointText(at)}`;

type Serving = {
  readonly tls: object | null;
  readonly self: { readonly peer: Endpoint };
  readonly listen: { readonly peer: Endpoint };
};

/** Returns the advertised URL of one of this node's ports. With TLS, the certificate names the member's host. */
export function advertisedUrl(node: Serving, { host, port }: Endpoint): string {
  const isNamed = isWildcard(host) || (node.tls !== null && host === node.listen.peer.host);
  return urlOf(node, { host: isNamed ? node.self.peer.host : host, port });
}

/** Throws BAD_CONFIG unless the node's etcd port asks for client certificates, without which none has a name. */
export function mustAskForCertificates(tls: TlsFiles | null, nodeName: string): void {
  if (tls?.clientCaPorts.includes("etcd") === true) return;
  throw new EngineError(
    "BAD_CONFIG",
    `the etcd port of node ${nodeName} asks for no client certificate, so this token would open nothing`,
    {
      hint: 'first set tls.clientCa on every node, with "etcd" in tls.clientCaPorts (docs/security.md#client-certificates), or create a token with a secret',
    },
  );
}

/** The names of a chain and its key, as certbot, Kubernetes and MinIO write them. */
export const PUBLIC_CERT_FILES = [
  ["fullchain.pem", "privkey.pem"],
  ["tls.crt", "tls.key"],
  ["public.crt", "private.key"],
] as const;
