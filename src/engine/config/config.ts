/**
 * A node's settings: `config.toml` in its directory, the key seeds next to it, and the values
 * derived from both (docs/configuration.md). An unknown key, a malformed value or a contradiction
 * is BAD_CONFIG with the file, line and key. Relations between limits are checked here, once. A
 * loaded config is immutable.
 */

import { join } from "node:path";
import { equalBytes, toHex, utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import type { LogId, NodeId } from "../base/ids.ts";
import { sha256 } from "../base/sha256.ts";
import type { DataConfig } from "../host/disks.ts";
import type { EtcdLimits } from "../kv/settings.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import type { Ledger } from "../operations/settings/ledger.ts";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { CONFIG_LIMIT, readText } from "../os/read-whole.ts";
import type { PaxosMember as Voter } from "../paxos/cluster/cluster-map.ts";
import type { VolumeLimits } from "../volume/host.ts";
import { derivedSeed, keyPairOf, publicKeyText } from "../wire/identity.ts";
import { BIRTH_BYTES } from "../wire/paxos-messages.ts";
import { readDataConfig } from "./data-config.ts";
import { readSeedFile } from "./identity-file.ts";
import { defaultChunkLanes, defaultLanes } from "./lanes-config.ts";
import { type ListenConfig, readListen } from "./listen-config.ts";
import type { ProcessLayout } from "./process-layout.ts";
import type { PublishConfig } from "./publish-config.ts";
import type { RequestsConfig } from "./requests-config.ts";
import { readRunning } from "./running.ts";
import type { S3Config } from "./s3-config.ts";
import { sealKeyOfDir } from "./seal/keys.ts";
import { openConfig, sealConfig } from "./seal/texts.ts";
import { readTls, type TlsFiles } from "./security-config.ts";
import { MEMBERS_MAX } from "./settings/cluster-settings.ts";
import { readSettingsCopy } from "./settings/copy.ts";
import { effectiveValues, heeded, type OwnSettings, readSharedParts } from "./settings/overlay.ts";
import { endpointSchema, hexSchema, nodeNameSchema, publicKeySchema } from "./settings/schemas.ts";
import { readGivenValues, SettingValues } from "./settings/values.ts";
import {
  choiceSchema,
  integerSchema,
  listSchema,
  type Setting,
  TomlFile,
  type TomlSection,
} from "./toml-section.ts";
import type { WebhookConfig } from "./webhook-config.ts";

export const CONFIG_FILE = "config.toml";
export const IDENTITY_FILE = "identity";
export const LOG_KEY_FILE = "log.key";

/** The highest voter number. It fits the 32 bits on the wire, and no cluster replaces this many members. */
const MEMBER_NUMBER_MAX = 1_000_000;

/** Optional keys of `[listen]`: the ports for NBD, S3 and etcd clients. */
export const SERVICE_PORTS = ["nbd", "s3", "etcd"] as const;
export type ServicePort = (typeof SERVICE_PORTS)[number];

export const ROLES = ["primary", "secondary", "storage", "frontend"] as const;
export type Role = (typeof ROLES)[number];

export type MemberConfig = {
  readonly name: NodeId;
  readonly roles: readonly Role[];
  readonly peer: Endpoint;
  readonly log: Endpoint;
  readonly admin: Endpoint;
  /** The member's 32-byte Ed25519 public keys for links, cosignatures and receipts. */
  readonly key: Uint8Array;
  readonly cosignerKey: Uint8Array;
  readonly receiptKey: Uint8Array;
  /**
   * The member as a voter: its number, which is never reused, and the 8-byte ID of its first disk.
   * Null for a node added after the cluster was created: only the cluster map says whether it
   * votes.
   */
  readonly voter: { readonly number: number; readonly birth: Uint8Array } | null;
};

export type NodeConfig = ListenConfig & {
  readonly dir: string;
  /** The cluster's 32-byte ID. */
  readonly clusterId: Uint8Array;
  /** Whether the cluster is a restored trial. The config then lacks every outward setting. */
  readonly isTrial: boolean;
  readonly self: MemberConfig;
  /** All members, including this node, sorted by name. */
  readonly members: readonly MemberConfig[];
  readonly tls: TlsFiles | null;
  /** Ed25519 seed of this node's links. */
  readonly seed: Uint8Array;
  readonly merge: MergeConfig;
  /** Whether the merge loop gives every step a process of its own. */
  readonly mergeProcesses: ProcessLayout;
  /** The path of `[merge] witnessPolicy`. */
  readonly witnessPolicy: string | null;
  /** The `[log] rekor` setting. The effective kind of the log is in the store. */
  readonly wantsRekor: boolean;
  /** The `[node] zone` setting. The effective zone is in the cluster map. */
  readonly zone: string | null;
  /** How many threads may move the data of volumes and objects. */
  readonly lanes: number;
  /** The most worker threads for S3's chunks. */
  readonly chunkLanes: number;
  /** The addresses and ranges whose `X-Forwarded-For` is believed. */
  readonly proxies: readonly string[];
  readonly s3: S3Config;
  readonly volumes: Pick<
    VolumeLimits,
    "resyncBytesPerSecond" | "spreadBytesPerSecond" | "replaceMs" | "onOutage"
  >;
  /** The `[data]` section as it was when the node started. */
  readonly data: DataConfig;
  readonly publish: PublishConfig;
  readonly webhooks: readonly WebhookConfig[];
  readonly requests: RequestsConfig;
  /**
   * What this node requests when it must copy another node's store: everything, or only the
   * differences (docs/design/store-sync.md).
   */
  readonly syncMode: "full" | "delta";
  /** The size limit of the store's past revisions, which applies while this node is the leader. */
  readonly historyBytes: number;
  readonly etcdLimits: EtcdLimits;
  readonly scrubPeriodsMs: Readonly<Record<"store" | "log" | "volumes", number>>;

  /** What the node's own files say, and its copy of the cluster's settings, which is laid over them. */
  readonly own: OwnSettings;
  readonly ledger: Ledger | null;
  /** Every effective setting, with its origin. */
  readonly settings: readonly Setting[];
};

/** What `config.toml` says, without the node's keys. */
export type NodeSettings = Omit<NodeConfig, "seed" | "merge"> & {
  readonly merge: Omit<MergeConfig, "boot" | "logSeed" | "cosignerSeed" | "receiptSeed">;
};

/** Reads and validates a node's directory. `text`, if given, is used instead of its config file. */
export async function loadNode(dir: string, text?: string): Promise<NodeConfig> {
  const file = openedFile(join(dir, CONFIG_FILE), text ?? (await readStoredText(dir)));
  const settings = settingsIn(dir, file);
  const { self, merge } = settings;
  const seed = readSeedFile(join(dir, IDENTITY_FILE));
  checkKey(file, seed, self);
  const secrets = {
    boot: (await readRunning(dir))?.boot ?? null,
    logSeed: self.name === merge.primary ? readLogSeed(dir, merge.logPublicKey) : null,
    cosignerSeed: derivedSeed(seed, "cosigner"),
    receiptSeed: derivedSeed(seed, "receipt"),
  };
  return { ...settings, seed, merge: { ...merge, ...secrets } };
}

/** Parses and validates the text of a config. `name` identifies the text in error messages. */
export const parseNodeSettings = (
  dir: string,
  text: string,
  name = join(dir, CONFIG_FILE),
): NodeSettings => settingsIn(dir, openedFile(name, text));

const openedFile = (name: string, text: string): TomlFile =>
  new TomlFile(name, openConfig(name, text));

export const loadSettings = async (dir: string): Promise<NodeSettings> =>
  parseNodeSettings(dir, await readConfig(dir));

function settingsIn(dir: string, file: TomlFile): NodeSettings {
  const given = readGivenValues(file);
  const values = new SettingValues(file, heeded(given));
  const { id: clusterId, epoch, logKey: logPublicKey } = values.section("cluster");
  const origin = values.get("cluster.origin") ?? defaultOrigin(clusterId);
  const name = values.get("node.name");
  const tls = readTls(values, dir);
  const listening = readListen(values, tls, dir);
  const memberSections = file.root.tables("member");
  if (memberSections.length > MEMBERS_MAX)
    memberSections[MEMBERS_MAX]?.refuse(
      "name",
      `is member ${MEMBERS_MAX + 1}: at most ${MEMBERS_MAX}`,
    );
  const members = memberSections.map(readMember).sort((a, b) => (a.name < b.name ? -1 : 1));
  checkMembers(file, members);
  const self =
    members.find((member) => member.name === name) ??
    values.refuse("node.name", `is ${name}, which is not a member`);
  const withRole = (role: Role): readonly NodeId[] =>
    members.filter((member) => member.roles.includes(role)).map((member) => member.name);
  const [primary] = withRole("primary");
  if (primary === undefined) return file.refuse(0, "no member has the role primary");
  file.root.end();
  const counted = { secondary: withRole("secondary"), storage: withRole("storage") };
  const own = { dir, name, identity: publicKeyText(self.key), given, counted };
  // The file must hold by itself, since the node runs by it if its copy is lost.
  readSharedParts(own, values);
  const ledger = readSettingsCopy(dir);
  const effective = new SettingValues(null, heeded(effectiveValues(own, ledger)));
  effective.getOr("cluster.origin", origin, "default: from cluster.id");
  const lanes = effective.getOr("node.lanes", defaultLanes());
  const { knobs, ...shared } = readSharedParts(own, effective);

  const keysOf = (pick: (member: MemberConfig) => Uint8Array): Record<string, Uint8Array> =>
    Object.fromEntries(members.map((each) => [each.name, pick(each)]));
  const merge: NodeSettings["merge"] = {
    log: logIdOf(origin),
    origin,
    logName: "main",
    folder: "merge",
    self: name,
    epoch,
    primary,
    secondaries: withRole("secondary"),
    storages: withRole("storage"),
    frontends: withRole("frontend"),
    ...knobs,
    logPublicKey,
    cosignerKeys: keysOf((member) => member.cosignerKey),
    receiptKeys: keysOf((member) => member.receiptKey),
  };
  return {
    dir,
    clusterId,
    isTrial: values.get("cluster.trial") === true,
    self,
    members,
    ...listening,
    tls,
    merge,
    mergeProcesses: values.get("merge.processes"),
    zone: values.get("node.zone"),
    lanes,
    chunkLanes: given.has("node.lanes")
      ? lanes
      : defaultChunkLanes(
          shared.s3.transitBytes,
          members.some((other) => other.name !== self.name && other.peer.host === self.peer.host),
        ),
    data: readDataConfig(values, dir),
    syncMode: values.get("sync.mode"),
    ...shared,
    own,
    ledger,
    settings: effective.list(),
  };
}

/** Returns the cluster's initial Paxos voters, ranked by member number. */
export const initialVoters = ({ members }: Pick<NodeConfig, "members">): Voter[] =>
  members.flatMap(({ name, voter }) =>
    voter === null ? [] : [{ id: name, ...voter, rank: voter.number }],
  );

/** Origin of the log `main` where none is configured. */
export const defaultOrigin = (clusterId: Uint8Array): string =>
  `cairn/${toHex(clusterId.subarray(0, 4))}`;

/** Derives a log's ID: the first 8 bytes of SHA-256(origin). */
export const logIdOf = (origin: string): LogId => sha256(utf8(origin)).slice(0, 8);

function readMember(section: TomlSection): MemberConfig {
  const member = {
    name: section.take("name", nodeNameSchema),
    roles: section.take("roles", listSchema(choiceSchema(...ROLES))),
    peer: section.take("peer", endpointSchema),
    log: section.take("log", endpointSchema),
    admin: section.take("admin", endpointSchema),
    key: section.take("key", publicKeySchema),
    cosignerKey: section.take("cosignerKey", publicKeySchema),
    receiptKey: section.take("receiptKey", publicKeySchema),
    voter: readVoter(section),
  };
  if (member.roles.includes("primary") && member.roles.includes("secondary"))
    section.refuse(
      "roles",
      "has primary and secondary: a copy on the primary itself proves nothing",
    );
  section.end();
  return member;
}

function readVoter(section: TomlSection): MemberConfig["voter"] {
  const number = section.maybe("number", integerSchema(1, MEMBER_NUMBER_MAX));
  return number === null ? null : { number, birth: section.take("birth", hexSchema(BIRTH_BYTES)) };
}

/** Values that must be unique among members, as written in the file. */
const memberText = {
  name: (member: MemberConfig): string | null => member.name,
  peer: (member: MemberConfig): string | null => endpointText(member.peer),
  key: (member: MemberConfig): string | null => publicKeyText(member.key),
  number: ({ voter }: MemberConfig): string | null => voter && String(voter.number),
  birth: ({ voter }: MemberConfig): string | null => voter && toHex(voter.birth),
};

function checkMembers(file: TomlFile, members: readonly MemberConfig[]): void {
  for (const what of ["name", "peer", "key", "number", "birth"] as const) {
    const seen = new Map<string, NodeId>();
    for (const member of members) {
      const value = memberText[what](member);
      if (value === null) continue;
      const other = seen.get(value);
      if (other !== undefined)
        file.refuse(0, `members ${other} and ${member.name} have the same ${what}, ${value}`);
      seen.set(value, member.name);
    }
  }
  const primaries = members
    .filter((member) => member.roles.includes("primary"))
    .map((member) => member.name);
  if (primaries.length > 1)
    file.refuse(0, `only one member may be the primary, not ${primaries.join(" and ")}`);
}

function checkKey(file: TomlFile, seed: Uint8Array, self: MemberConfig): void {
  const own = keyPairOf(seed).publicKey;
  if (!equalBytes(own, self.key))
    file.refuse(
      file.keyLine(file.headerLine("node", 0), "name"),
      `node.name is ${self.name}, whose key is ${publicKeyText(self.key)}; the file ${IDENTITY_FILE} gives ${publicKeyText(own)}`,
    );
}

export function readLogSeed(dir: string, logPublicKey: Uint8Array): Uint8Array {
  const path = join(dir, LOG_KEY_FILE);
  const seed = readSeedFile(path);
  const own = keyPairOf(seed).publicKey;
  if (!equalBytes(own, logPublicKey))
    throw new EngineError(
      "BAD_CONFIG",
      `${path} gives the public key ${publicKeyText(own)}, cluster.logKey is ${publicKeyText(logPublicKey)}`,
    );
  return seed;
}

/** Reads the text of `config.toml`, with its sealed values opened. */
export const readConfig = async (dir: string): Promise<string> =>
  openConfig(join(dir, CONFIG_FILE), await readStoredText(dir));

/** The text to write as `config.toml`, whose secret values are sealed if the directory is. */
export const storedConfigText = (dir: string, text: string): string =>
  sealConfig(sealKeyOfDir(dir), join(dir, CONFIG_FILE), text);

export async function readStoredText(dir: string): Promise<string> {
  const path = join(dir, CONFIG_FILE);
  try {
    return await readText(path, CONFIG_LIMIT);
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    throw new EngineError(
      "NOT_FOUND",
      `${path}: not a node's directory: ${cause instanceof Error ? cause.message : String(cause)}`,
      { cause },
    );
  }
}
