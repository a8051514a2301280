/**
 * The settings that protect a node's client ports (docs/security.md): the tokens in `[listen]` and
 * the `[tls]` section. The certificate files are only named here, so a directory can be prepared
 * before it has them.
 */
import { resolve } from "node:path";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { type TomlSection, textForm } from "./toml-section.ts";

export type Tokens = {
  /** Allows everything. Required if the admin port is not on loopback. */
  readonly adminToken: string | null;
  /** Allows status and metrics. */
  readonly readToken: string | null;
  /** Allows adding log entries. Without it, anyone may. */
  readonly logToken: string | null;
};

/** Absolute paths of PEM files. `ca` is what this node trusts when it calls the others. */
export type TlsFiles = { readonly cert: string; readonly key: string; readonly ca: string | null };

const tokenForm = {
  ...textForm("16 to 256 visible characters", /^[\x21-\x7e]{16,256}$/),
  isSecret: true,
};
const pathForm = textForm("the path of a PEM file", /^\P{Cc}{1,4096}$/u);

export function readTokens(listen: TomlSection): Tokens {
  const adminToken = listen.maybe("adminToken", tokenForm);
  const readToken = listen.maybe("readToken", tokenForm);
  const logToken = listen.maybe("logToken", tokenForm);
  if (readToken !== null && adminToken === null)
    listen.refuse("readToken", "needs listen.adminToken, without which everything is allowed");
  if (readToken !== null && readToken === adminToken)
    listen.refuse("readToken", "equals listen.adminToken, so it would not be read-only");
  if (logToken !== null && logToken === readToken)
    listen.refuse("logToken", "equals listen.readToken, which would then not be read-only");
  return { adminToken, readToken, logToken };
}

/** Null if the section is missing or empty. */
export function readTls(section: TomlSection, dir: string): TlsFiles | null {
  const [cert = null, key = null, ca = null] = ["cert", "key", "ca"].map((name) => {
    const path = section.maybe(name, pathForm);
    return path === null ? null : resolve(dir, path);
  });
  section.end();
  if (cert === null && key === null && ca === null) return null;
  if (cert === null || key === null)
    return section.refuse(cert === null ? "cert" : "key", "is missing: TLS needs cert and key");
  return { cert, key, ca };
}

/** The URL of an HTTP port of any member. A cluster uses TLS on all nodes or on none. */
export const urlOf = (node: { readonly tls: TlsFiles | null }, at: Endpoint): string =>
  `${node.tls === null ? "http" : "https"}://${endpointText(at)}`;
