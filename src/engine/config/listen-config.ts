/**
 * The `[listen]` section of `config.toml` (docs/configuration.md): a node's ports, and who may use them.
 */
import { type Endpoint, endpointText, isLoopback } from "../os/endpoint.ts";
import { type NodeTokens, readPublicCerts, readTokens, type TlsFiles } from "./security-config.ts";
import type { SettingValues } from "./settings/values.ts";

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
  /** The URL advertised to etcd clients, if it differs from the listen address. */
  readonly etcdUrl: string | null;
};

export function readListen(values: SettingValues, tls: TlsFiles | null, dir: string): ListenConfig {
  const given = values.section("listen");
  const { peer, admin, log, nbd, s3, etcd, console, website, nbdAllowPlain, etcdUrl } = given;
  const listen = { peer, admin, log, nbd, s3, etcd, console, website };
  for (const port of ["console", "website"] as const)
    if (listen[port] !== null && listen.s3 === null)
      values.refuse(`listen.${port}`, "needs listen.s3");
  // Without TLS, nbdAllowPlain has no other meaning than to admit anyone.
  const admitsAnyone = given.nbdAllowAnyone || (nbdAllowPlain && tls === null);
  const isNbdGuarded = tls?.clientCaPorts.includes("nbd") === true;
  if (listen.nbd !== null && !isLoopback(listen.nbd.host) && !isNbdGuarded && !admitsAnyone)
    values.refuse(
      "listen.nbd",
      `is ${endpointText(listen.nbd)}, but NBD has no passwords, so anyone who reaches it could read and write every volume: listen on 127.0.0.1 and use \`cairn volume attach NAME\`, require client certificates with tls.clientCa, or set listen.nbdAllowAnyone = true`,
    );
  if (nbdAllowPlain && isNbdGuarded)
    values.refuse(
      "listen.nbdAllowPlain",
      "would admit NBD clients without the certificate of tls.clientCa",
    );
  if (etcdUrl !== null && listen.etcd === null)
    values.refuse("listen.etcdUrl", "needs listen.etcd");
  const tokens = readTokens(values, dir);
  for (const port of ["admin", "etcd"] as const) {
    const at = listen[port];
    if (at !== null && !isLoopback(at.host) && tokens.adminToken === null)
      values.refuse(
        `listen.${port}`,
        `is ${endpointText(at)}, which other machines can reach: set listen.adminToken, or listen on 127.0.0.1`,
      );
  }
  return {
    listen,
    nbdAllowPlain,
    localUsers: given.localUsers ?? [],
    etcdUrl,
    websitePlain: given.websitePlain,
    publicCerts: readPublicCerts(values, tls, dir),
    ...tokens,
  };
}
