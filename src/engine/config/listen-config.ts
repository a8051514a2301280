/**
 * The `[listen]` section of `config.toml` (docs/configuration.md): a node's ports, and who may use them.
 */
import { type Endpoint, endpointText, isLoopback, parseEndpoint } from "../os/endpoint.ts";
import { proxySchema } from "./requests-config.ts";
import { type NodeTokens, readPublicCerts, readTokens, type TlsFiles } from "./security-config.ts";
import {
  flagSchema,
  listSchema,
  type TomlSchema,
  type TomlSection,
  textSchema,
} from "./toml-section.ts";

export type ListenConfig = NodeTokens & {
  /** The paths of the files that have tokens. */
  readonly tokenFiles: readonly string[];
  readonly listen: {
    readonly peer: Endpoint;
    readonly admin: Endpoint;
    readonly log: Endpoint;
  } & Readonly<Record<"nbd" | "s3" | "etcd" | "console" | "website", Endpoint | null>>;
  /** Whether the website port speaks plain HTTP, although the node has TLS. */
  readonly websitePlain: boolean;
  /** The folders with the certificates that clients get by asking for one of their names. */
  readonly publicCerts: readonly string[];
  /** Whether NBD clients may connect without TLS. */
  readonly nbdAllowPlain: boolean;
  /** The further users of this machine who need no credentials, by name or ID. */
  readonly localUsers: readonly string[];
  /** The addresses and ranges whose `X-Forwarded-For` is believed. */
  readonly proxies: readonly string[];
  /** The URL advertised to etcd clients, if it differs from the listen address. */
  readonly etcdUrl: string | null;
};

export const endpointSchema: TomlSchema<Endpoint> = {
  what: "HOST:PORT",
  parse: (value) => (typeof value === "string" ? parseEndpoint(value) : null),
};

const clientUrlSchema: TomlSchema<string> = {
  what: "a URL such as https://HOST:PORT, without a path",
  parse: (value) =>
    typeof value === "string" &&
    /^https?:\/\/[\w.:[\]-]{1,200}:\d+$/.test(value) &&
    URL.canParse(value)
      ? value
      : null,
};

const userNameSchema = textSchema("a user's name or ID, or *", /^(\*|\w[\w.@$-]{0,255})$/);
const localUserSchema: TomlSchema<string> = {
  ...userNameSchema,
  parse: (value) => userNameSchema.parse(typeof value === "number" ? String(value) : value),
};

export function readListen(section: TomlSection, tls: TlsFiles | null, dir: string): ListenConfig {
  const listen = {
    peer: section.take("peer", endpointSchema),
    admin: section.take("admin", endpointSchema),
    log: section.take("log", endpointSchema),
    nbd: section.maybe("nbd", endpointSchema),
    s3: section.maybe("s3", endpointSchema),
    etcd: section.maybe("etcd", endpointSchema),
    console: section.maybe("console", endpointSchema),
    website: section.maybe("website", endpointSchema),
  };
  for (const port of ["console", "website"] as const)
    if (listen[port] !== null && listen.s3 === null) section.refuse(port, "needs listen.s3");
  const websitePlain = section.maybe("websitePlain", flagSchema) === true;
  const publicCerts = readPublicCerts(section, tls, dir);
  const nbdAllowPlain = section.maybe("nbdAllowPlain", flagSchema) === true;
  // Without TLS, nbdAllowPlain has no other meaning than to admit anyone.
  const admitsAnyone =
    section.maybe("nbdAllowAnyone", flagSchema) === true || (nbdAllowPlain && tls === null);
  const isNbdGuarded = tls?.clientCaPorts.includes("nbd") === true;
  if (listen.nbd !== null && !isLoopback(listen.nbd.host) && !isNbdGuarded && !admitsAnyone)
    section.refuse(
      "nbd",
      `is ${endpointText(listen.nbd)}, but NBD has no passwords, so anyone who reaches it could read and write every volume: listen on 127.0.0.1 and use \`cairn volume attach NAME\`, require client certificates with tls.clientCa, or set listen.nbdAllowAnyone = true`,
    );
  if (nbdAllowPlain && isNbdGuarded)
    section.refuse(
      "nbdAllowPlain",
      "would admit NBD clients without the certificate of tls.clientCa",
    );
  const etcdUrl = section.maybe("etcdUrl", clientUrlSchema);
  if (etcdUrl !== null && listen.etcd === null) section.refuse("etcdUrl", "needs listen.etcd");
  const localUsers = section.maybe("localUsers", listSchema(localUserSchema)) ?? [];
  const proxies = section.maybe("proxies", listSchema(proxySchema)) ?? [];
  const tokens = readTokens(section, dir);
  for (const port of ["admin", "etcd"] as const) {
    const at = listen[port];
    if (at !== null && !isLoopback(at.host) && tokens.adminToken === null)
      section.refuse(
        port,
        `is ${endpointText(at)}, which other machines can reach: set listen.adminToken, or listen on 127.0.0.1`,
      );
  }
  section.end();
  return {
    listen,
    nbdAllowPlain,
    localUsers,
    proxies,
    etcdUrl,
    websitePlain,
    publicCerts,
    ...tokens,
  };
}
