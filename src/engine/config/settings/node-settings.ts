/**
 * The part of the table of settings that each node keeps in its own files: its identity, its machine's
 * settings and the tokens.
 */
import { resolve } from "node:path";
import { ZONE_PATTERN, ZONE_SYNTAX } from "../../base/zones.ts";
import { CLIENT_PORTS } from "../../os/descriptors.ts";
import { resolveDirOption } from "../../os/make-folder.ts";
import { VOLUME_LIMITS } from "../../volume/host.ts";
import { LANES_MAX } from "../lanes-config.ts";
import { DEFAULT_LAYOUT, PROCESS_LAYOUTS } from "../process-layout.ts";
import {
  choiceSchema,
  durationSchema,
  flagSchema,
  integerSchema,
  listSchema,
  sizeSchema,
  textSchema,
} from "../toml-section.ts";
import type { SettingSpec } from "./entry.ts";
import {
  bytesSchema,
  certifiableSchema,
  clientUrlSchema,
  DAY_MS,
  endpointSchema,
  hexSchema,
  localUserSchema,
  MIB,
  nodeNameSchema,
  originSchema,
  pathSchema,
  publicKeySchema,
  rateSchema,
  tokenSchema,
  wordsIn,
} from "./schemas.ts";

export const TRANSIT_BYTES_MIN = 16 * MIB;

const port = <const Name extends string>(name: Name, help: string) =>
  ({
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: endpointSchema,
    option: { name: `${name}-port`, value: "[HOST:]PORT", description: `sets listen.${name}` },
    help,
  }) as const;

const token = (help: string) =>
  ({
    kind: ["token", "secret", "live", "inward", "protection"],
    schema: tokenSchema,
    help,
  }) as const;
const OLD_TOKEN = token("Its [former value](docs/security.md#change-a-token)");
const TOKEN_FILE = {
  kind: ["token", "public", "live", "inward", "protection"],
  schema: pathSchema(),
  help: "A file with both, in their place",
} as const;

export const NODE_SETTINGS = {
  "cluster.id": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: hexSchema(32),
    isRequired: true,
    help: "The cluster's ID",
  },
  "cluster.origin": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: originSchema,
    defaultText: "`cairn/` and 8 hex digits",
    option: {
      name: "log-origin",
      value: "NAME",
      description: "the log's name in a new cluster; for a Rekor log, the host of its URL",
      read: String,
    },
    help: "The log's name, which you may set before its first checkpoint",
  },
  "cluster.epoch": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: integerSchema(1, Number.MAX_SAFE_INTEGER),
    default: 1,
    help: "The term of the log's primary",
  },
  "cluster.logKey": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: publicKeySchema,
    isRequired: true,
    help: "The public key of the log",
  },
  "cluster.trial": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    help: "The cluster is a trial, which ignores every outward setting",
  },
  "node.name": {
    kind: ["identity", "public", "restart", "inward", "ordinary"],
    schema: nodeNameSchema,
    isRequired: true,
    help: "Which member this node is",
  },
  "node.zone": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: textSchema(ZONE_SYNTAX, ZONE_PATTERN),
    option: {
      name: "zone",
      value: "NAME",
      description: "the rack or site that the node is in",
      read: String,
    },
    help: "The node's [rack or site](docs/deployment.md#zones)",
  },
  "node.lanes": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: integerSchema(1, LANES_MAX),
    defaultText: "The number of cores, up to 8. Volumes and reads get one less",
    help: "How many threads objects, volumes and large reads may each use, up to 32",
  },
  "listen.peer": { ...port("peer", "The `HOST:PORT` for the other nodes"), isRequired: true },
  "listen.admin": { ...port("admin", "The `HOST:PORT` for commands"), isRequired: true },
  "listen.log": { ...port("log", "The `HOST:PORT` for the log's clients"), isRequired: true },
  "listen.nbd": port("nbd", "The port of NBD. A node without it still holds mirrors"),
  "listen.s3": port("s3", "The port of S3. A node without it still holds chunks"),
  "listen.etcd": port("etcd", "The port of etcd's API"),
  "listen.console": {
    ...port("console", "The port of [the console](docs/console.md). Needs `s3`"),
    isRemembered: true,
  },
  "listen.website": {
    ...port("website", "The port of [websites](docs/s3.md#websites). Needs `s3`"),
    isRemembered: true,
  },
  "listen.websitePlain": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    isRemembered: true,
    help: "The website port speaks plain HTTP, although the node has TLS",
  },
  "listen.publicCerts": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: listSchema(pathSchema("the path of a folder")),
    isRemembered: true,
    option: {
      name: "public-certs",
      value: "DIR,…",
      description: "folders with further certificates, for S3, the console and websites",
      read: (list: string) => wordsIn(list).map((dir) => resolve(dir)),
    },
    help: "Folders with [certificates that clients get by name](docs/reference/websites.md#public-certificates). Needs TLS",
  },
  "listen.etcdUrl": {
    kind: ["machine", "public", "restart", "address", "ordinary"],
    schema: clientUrlSchema,
    defaultText: "from `etcd`",
    help: "The URL that etcd clients are told",
  },
  "listen.nbdAllowPlain": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    isInherited: true,
    help: "Allows NBD without TLS on a node that has `[tls]`",
  },
  "listen.nbdAllowAnyone": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    isInherited: true,
    help: "Allows NBD off loopback without client certificates",
  },
  "listen.localUsers": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: listSchema(localUserSchema),
    isInherited: true,
    option: {
      name: "local-users",
      value: "USER,…",
      description:
        "users of this machine who need no credentials, besides root and the node's own; * is all",
      read: wordsIn,
    },
    help: "[Further users](docs/reference/access.md#other-users-of-the-machine) who need no credentials",
  },
  "listen.adminToken": token(
    "A [token](docs/security.md#tokens) of 16 to 256 characters with full access. It is required off loopback",
  ),
  "listen.oldAdminToken": OLD_TOKEN,
  "listen.adminTokenFile": {
    ...TOKEN_FILE,
    option: {
      name: "admin-token-file",
      value: "FILE",
      description: "an admin token that is not the secret",
    },
  },
  "listen.readToken": token("The token for monitoring"),
  "listen.oldReadToken": OLD_TOKEN,
  "listen.readTokenFile": {
    ...TOKEN_FILE,
    option: {
      name: "read-token-file",
      value: "FILE",
      description: "the token for status and metrics",
    },
  },
  "listen.logToken": token("The token for adding log entries"),
  "listen.oldLogToken": OLD_TOKEN,
  "listen.logTokenFile": {
    ...TOKEN_FILE,
    option: {
      name: "log-token-file",
      value: "FILE",
      description: "the token for adding log entries",
    },
  },
  "listen.joinToken": token("The token that admits an empty node"),
  "listen.oldJoinToken": OLD_TOKEN,
  "listen.joinTokenFile": TOKEN_FILE,
  "tls.auto": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: flagSchema,
    default: false,
    option: {
      name: "tls",
      value: "auto|off",
      description: "with auto, the cluster is its own authority and renews its certificates",
    },
    help: "The node [issues its own certificate](docs/reference/access.md#the-clusters-own-authority)",
  },
  "tls.names": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: listSchema(certifiableSchema),
    option: {
      name: "tls-names",
      value: "NAME,…",
      description: "further host names and addresses for that certificate",
      read: wordsIn,
    },
    help: "Further names for that certificate",
  },
  // Twice the longest lifetime is the longest validity that Apple's systems accept, which is 825 days.
  "tls.lifetimeMs": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: durationSchema(6_000, 400 * DAY_MS),
    defaultText: "90 days",
    help: "How long that certificate is valid",
  },
  "tls.cert": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: pathSchema("the path of a PEM file"),
    option: {
      name: "tls-cert",
      value: "FILE",
      description: "instead of --tls: a certificate from an authority of yours",
      read: resolve,
      dependents: ["clientCert", "clientKey"],
    },
    help: "The node's certificate, with any intermediate ones",
  },
  "tls.key": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: pathSchema("the path of a PEM file"),
    option: { name: "tls-key", value: "FILE", description: "its private key", read: resolve },
    help: "Its unencrypted key",
  },
  "tls.ca": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: pathSchema("the path of a PEM file"),
    defaultText: "the public authorities",
    option: {
      name: "tls-ca",
      value: "FILE",
      description: "the authorities of the other nodes' certificates",
      read: resolve,
    },
    help: "The authorities that signed the other nodes' certificates",
  },
  "tls.clientCa": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: pathSchema("the path of a PEM file"),
    option: {
      name: "tls-client-ca",
      value: "FILE",
      description: "the authorities whose client certificates are required",
      read: resolve,
      dependents: ["clientCaPorts", "clientCertAuth"],
    },
    help: "The authorities whose [client certificates](docs/security.md#client-certificates) are required",
  },
  "tls.clientCaPorts": {
    kind: ["machine", "public", "restart", "inward", "protection"],
    schema: listSchema(choiceSchema(...CLIENT_PORTS)),
    defaultText: "all five",
    help: "Where they are required: `admin`, `log`, `s3`, `nbd`, `etcd`",
  },
  "tls.clientCertAuth": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: false,
    help: "Gives every such certificate full access to the etcd port",
  },
  "tls.clientCert": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: pathSchema("the path of a PEM file"),
    defaultText: "`cert`",
    help: "What this node shows when it calls the others",
  },
  "tls.clientKey": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: pathSchema("the path of a PEM file"),
    defaultText: "`key`",
    help: "Its key",
  },
  "data.dirs": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: listSchema(textSchema("a path", /^[^\p{Cc}]{1,1000}$/u)),
    option: {
      name: "data-dirs",
      value: "DIR,…",
      description: "further directories for chunks and mirrors",
      read: (list: string) => list.split(",").map((dir) => resolveDirOption("--data-dirs", dir)),
      dependents: ["useOwnDir"],
    },
    help: "Up to 32 directories on [further disks](docs/deployment.md#several-disks)",
  },
  "data.useOwnDir": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: flagSchema,
    default: true,
    help: "With `false`, the node's directory keeps no chunks or mirrors",
  },
  "merge.processes": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: choiceSchema(...PROCESS_LAYOUTS),
    default: DEFAULT_LAYOUT,
    isInherited: true,
    help: '`"separate"` gives every step [its own process](docs/design/log.md#processes). That takes more memory and CPU time, but a step that hangs does not interrupt the others',
  },
  "sync.mode": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: choiceSchema("full", "delta"),
    default: "full",
    isInherited: true,
    help: 'With `"delta"`, a node that is far behind fetches only the rows that differ, instead of the whole store',
  },
  "volumes.resyncBytesPerSecond": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: rateSchema("no limit"),
    default: VOLUME_LIMITS.resyncBytesPerSecond,
    isInherited: true,
    help: "A limit for the resyncs of the volumes that this node owns. 0 means none",
  },
  "s3.transitBytes": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: bytesSchema(TRANSIT_BYTES_MIN),
    defaultText: "A third of the memory limit, at most 640 MiB",
    isInherited: true,
    help: "The [memory for uploads and downloads](docs/design/transfers.md), from 16 MiB",
  },
  "requests.bytesMax": {
    kind: ["machine", "public", "restart", "inward", "ordinary"],
    schema: sizeSchema(0, 16 * 1_024 * MIB),
    defaultText: "`128M`, or 1% of the disk if that is less",
    isInherited: true,
    help: "The disk space of this node's [record of requests](docs/reference/requests.md). 0 turns it off",
  },
} as const satisfies Record<string, SettingSpec>;
