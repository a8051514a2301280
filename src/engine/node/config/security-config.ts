/**
 * The settings that protect a node's client ports (docs/security.md): the tokens in `[listen]` and
 * the `[tls]` section. The certificate files are only named here, so a directory can be prepared
 * before it has them.
 */
import { resolve } from "node:path";
import type { AdminAccess } from "../../http/access.ts";
import type { ClientPort } from "../os/descriptors.ts";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { choiceForm, flagForm, listForm, type TomlSection, textForm } from "./toml-section.ts";

export type Tokens = {
  /** Allows everything. Required if the admin port is not on loopback. */
  readonly adminToken: string | null;
  /** Allows status and metrics. */
  readonly readToken: string | null;
  /** Allows adding log entries. Without it, anyone may. */
  readonly logToken: string | null;
  /** While a token is being changed, its former value allows the same. */
  readonly oldAdminToken: string | null;
  readonly oldReadToken: string | null;
  readonly oldLogToken: string | null;
};

export const CLIENT_PORTS = ["admin", "log", "s3", "nbd", "etcd"] as const;

/** Absolute paths of PEM files. */
export type TlsFiles = {
  readonly cert: string;
  readonly key: string;
  /** What this node trusts when it calls the others. */
  readonly ca: string | null;
  /** What it shows to them: `cert` and `key`, unless the config names others. */
  readonly clientCert: string;
  readonly clientKey: string;
  /** Signs the certificates that clients must have on `clientCaPorts`, which is empty without it. */
  readonly clientCa: string | null;
  readonly clientCaPorts: readonly ClientPort[];
  /** Every such certificate has full access to the etcd port, without a token. */
  readonly clientCertAuth: boolean;
};

const tokenForm = {
  ...textForm("16 to 256 visible characters", /^[\x21-\x7e]{16,256}$/),
  isSecret: true,
};
const pathForm = textForm("the path of a PEM file", /^\P{Cc}{1,4096}$/u);

const OLD_NAMES = {
  adminToken: "oldAdminToken",
  readToken: "oldReadToken",
  logToken: "oldLogToken",
} as const;
const TOKEN_NAMES = ["adminToken", "readToken", "logToken"] as const;

export function readTokens(listen: TomlSection): Tokens {
  const names = [...TOKEN_NAMES, ...Object.values(OLD_NAMES)];
  const tokens = Object.fromEntries(
    names.map((name) => [name, listen.maybe(name, tokenForm)]),
  ) as Tokens;
  for (const name of TOKEN_NAMES)
    if (tokens[name] === null && tokens[OLD_NAMES[name]] !== null)
      listen.refuse(OLD_NAMES[name], `needs listen.${name}`);
  if (tokens.readToken !== null && tokens.adminToken === null)
    listen.refuse("readToken", "needs listen.adminToken, without which everything is allowed");
  for (const read of ["readToken", "oldReadToken"] as const) {
    if (tokens[read] === null) continue;
    for (const admin of ["adminToken", "oldAdminToken"] as const)
      if (tokens[admin] === tokens[read])
        listen.refuse(read, `equals listen.${admin}, so it would not be read-only`);
    for (const log of ["logToken", "oldLogToken"] as const)
      if (tokens[log] === tokens[read])
        listen.refuse(log, `equals listen.${read}, which would then not be read-only`);
  }
  return tokens;
}

/** Who may use a port that listens at this address. */
export const accessOf = (tokens: Tokens, at: Endpoint | null): AdminAccess => ({
  token: tokens.adminToken,
  readToken: tokens.readToken,
  logToken: tokens.logToken,
  old: {
    token: tokens.oldAdminToken,
    readToken: tokens.oldReadToken,
    logToken: tokens.oldLogToken,
  },
  hosts: at === null ? [] : [at.host.includes(":") ? `[${at.host}]` : at.host],
});

/** The tokens that are being changed. */
export const tokenChanges = (tokens: Partial<Tokens>) =>
  TOKEN_NAMES.flatMap((name) => {
    const [token, old] = [tokens[name], tokens[OLD_NAMES[name]]];
    return token == null || old == null ? [] : { setting: OLD_NAMES[name], token, old };
  });

/** Null if the section is missing or empty. */
export function readTls(section: TomlSection, dir: string): TlsFiles | null {
  const pathOf = (name: string): string | null => {
    const path = section.maybe(name, pathForm);
    return path === null ? null : resolve(dir, path);
  };
  const [cert, key, ca] = [pathOf("cert"), pathOf("key"), pathOf("ca")];
  const [clientCert, clientKey] = [pathOf("clientCert"), pathOf("clientKey")];
  const clientCa = pathOf("clientCa");
  const ports = section.maybe("clientCaPorts", listForm(choiceForm(...CLIENT_PORTS)));
  const clientCertAuth = section.maybe("clientCertAuth", flagForm) ?? false;
  section.end();
  if (clientCertAuth && (clientCa === null || ports?.includes("etcd") === false))
    section.refuse("clientCertAuth", "needs tls.clientCa for the etcd port");
  if (ports !== null && clientCa === null) section.refuse("clientCaPorts", "needs tls.clientCa");
  if ((clientCert === null) !== (clientKey === null))
    section.refuse(
      clientCert === null ? "clientCert" : "clientKey",
      "is missing: set both or none",
    );
  if ((cert ?? key ?? ca ?? clientCert ?? clientCa) === null) return null;
  if (cert === null || key === null)
    return section.refuse(cert === null ? "cert" : "key", "is missing: TLS needs cert and key");
  const client = { clientCert: clientCert ?? cert, clientKey: clientKey ?? key };
  const clientCaPorts = clientCa === null ? [] : (ports ?? CLIENT_PORTS);
  return { cert, key, ca, ...client, clientCa, clientCaPorts, clientCertAuth };
}

/** The URL of an HTTP port of any member. A cluster uses TLS on all nodes or on none. */
export const urlOf = (node: { readonly tls: object | null }, at: Endpoint): string =>
  `${node.tls === null ? "http" : "https"}://${endpointText(at)}`;
