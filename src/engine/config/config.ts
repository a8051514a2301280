/**
 * A node's settings: `config.toml` in its directory, the key seeds next to it, and the values
 * derived from both (docs/configuration.md). An unknown key, a malformed value or a contradiction
 * is BAD_CONFIG with the file, line and key. Relations between limits are checked here, once. A
 * loaded config is immutable.
 */

import { join, resolve } from "node:path";
import { equalBytes, fromHex, toHex, utf8 } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { type LogId, NODE_ID_PATTERN, type NodeId, nodeId } from "../base/ids.ts";
import { sha256 } from "../base/sha256.ts";
import { ZONE_PATTERN, ZONE_SYNTAX } from "../base/zones.ts";
import type { DataConfig } from "../host/disks.ts";
import { SCRUB_PERIOD_MS } from "../host/scrub-schedule.ts";
import { ETCD_LIMITS, ETCD_LIMITS_MAX, type EtcdLimits } from "../kv/settings.ts";
import type { MergeConfig } from "../log/merge/config.ts";
import { type Endpoint, endpointText } from "../os/endpoint.ts";
import { CONFIG_LIMIT, readText } from "../os/read-whole.ts";
import type { PaxosMember as Voter } from "../paxos/cluster/cluster-map.ts";
import { derivedSeed, keyPairOf, parsePublicKey, publicKeyText } from "../wire/identity.ts";
import { BIRTH_BYTES } from "../wire/paxos-messages.ts";
import { readDataConfig } from "./data-config.ts";
import { readSeedFile } from "./identity-file.ts";
import { defaultChunkLanes, defaultLanes, LANES_MAX } from "./lanes-config.ts";
import { endpointSchema, type ListenConfig, readListen } from "./listen-config.ts";
import { DEFAULT_LAYOUT, PROCESS_LAYOUTS, type ProcessLayout } from "./process-layout.ts";
import { type PublishConfig, readPublishConfig } from "./publish-config.ts";
import { type RequestsConfig, readRequestsConfig } from "./requests-config.ts";
import { readRunning } from "./running.ts";
import { readS3Config, type S3Config } from "./s3-config.ts";
import { sealKeyOfDir } from "./seal/keys.ts";
import { openConfig, sealConfig } from "./seal/texts.ts";
import { readTls, type TlsFiles } from "./security-config.ts";
import {
  choiceSchema,
  durationSchema,
  flagSchema,
  integerSchema,
  listSchema,
  type Setting,
  sizeSchema,
  TomlFile,
  type TomlSchema,
  type TomlSection,
  textSchema,
} from "./toml-section.ts";
import { readVolumeConfig, type VolumeConfig } from "./volume-config.ts";
import { readWebhooks, type WebhookConfig } from "./webhook-config.ts";

export const CONFIG_FILE = "config.toml";
export const IDENTITY_FILE = "identity";
export const LOG_KEY_FILE = "log.key";

/** The member limit, far above what one primary should serve. Each member costs a link and two processes. */
const MEMBERS_MAX = 64;
const HISTORY_BYTES = 256 * 1_024 * 1_024;
const HOUR_MS = 3_600_000;
/** The scrub period for the store and the log, which are small compared with volumes and objects. */
const ROWS_SCRUB_PERIOD_MS = 600_000;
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
  readonly s3: S3Config;
  readonly volumes: VolumeConfig;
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

  /** Every effective setting, in file order, with its origin. */
  readonly settings: readonly Setting[];
};

const nameSchema: TomlSchema<NodeId> = {
  what: `a node name, ${NODE_ID_PATTERN}`,
  parse: (value) =>
    typeof value === "string" && NODE_ID_PATTERN.test(value) ? nodeId(value) : null,
};
const hexSchema = (bytes: number): TomlSchema<Uint8Array> => ({
  what: `${bytes} bytes in lower-case hex`,
  parse: (value) =>
    typeof value === "string" && value.length === 2 * bytes ? fromHex(value) : null,
});
const keySchema: TomlSchema<Uint8Array> = {
  what: "a public key, ed25519: and base64",
  parse: (value) => {
    try {
      return typeof value === "string" ? parsePublicKey(value) : null;
    } catch {
      return null; // the caller reports the bad value, with file and line
    }
  },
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
  const cluster = file.root.table("cluster");
  const clusterId = cluster.take("id", hexSchema(32));
  const origin = cluster.takeOr(
    "origin",
    originSchema,
    defaultOrigin(clusterId),
    "default: from cluster.id",
  );
  const epoch = cluster.takeOr("epoch", integerSchema(1, Number.MAX_SAFE_INTEGER), 1);
  const logPublicKey = cluster.take("logKey", keySchema);
  const node = file.root.table("node");
  const name = node.take("name", nameSchema);
  const hasLanes = node.has("lanes");
  const lanes = node.takeOr("lanes", integerSchema(1, LANES_MAX), defaultLanes());
  const zone = node.maybe("zone", textSchema(ZONE_SYNTAX, ZONE_PATTERN));
  const tls = readTls(file.root.table("tls"), dir);
  const listening = readListen(file.root.table("listen"), tls, dir);
  const mergeSection = file.root.table("merge");
  const syncSection = file.root.table("sync");
  const s3Section = file.root.table("s3");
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
    node.refuse("name", `is ${name}, which is not a member`);
  const withRole = (role: Role): readonly NodeId[] =>
    members.filter((member) => member.roles.includes(role)).map((member) => member.name);
  const [primary] = withRole("primary");
  if (primary === undefined) return file.refuse(0, "no member has the role primary");
  const knobs = readKnobs(mergeSection, withRole("secondary"), withRole("storage"));
  const mergeProcesses = mergeSection.takeOr(
    "processes",
    choiceSchema(...PROCESS_LAYOUTS),
    DEFAULT_LAYOUT,
  );
  const witnessFile = mergeSection.maybe("witnessPolicy", textSchema("a path", /^[^\0]+$/));
  const logSection = file.root.table("log");
  const wantsRekor = logSection.maybe("rekor", flagSchema) === true;
  logSection.end();
  const syncMode = syncSection.takeOr("mode", choiceSchema("full", "delta"), "full");
  const storeSection = file.root.table("store");
  const historyBytes = storeSection.takeOr(
    "historyBytes",
    sizeSchema(0, Number.MAX_SAFE_INTEGER),
    HISTORY_BYTES,
  );
  const limitOf = (name: keyof EtcdLimits, least: number, schema = integerSchema): number =>
    storeSection.takeOr(name, schema(least, ETCD_LIMITS_MAX[name]), ETCD_LIMITS[name]);
  const etcdLimits = {
    requestBytesMax: limitOf("requestBytesMax", 1_024, sizeSchema),
    txnOpsMax: limitOf("txnOpsMax", 1),
    progressMs: limitOf("progressMs", 100, durationSchema),
  };
  const volumesSection = file.root.table("volumes");
  const periodSchema = durationSchema(1_000, 365 * 24 * HOUR_MS);
  const scrubPeriodsMs = {
    store: storeSection.takeOr("scrubPeriodMs", periodSchema, ROWS_SCRUB_PERIOD_MS),
    log: mergeSection.takeOr("scrubPeriodMs", periodSchema, ROWS_SCRUB_PERIOD_MS),
    volumes: volumesSection.takeOr("scrubPeriodMs", periodSchema, SCRUB_PERIOD_MS),
  };
  storeSection.end();
  const s3 = readS3Config(s3Section);
  const volumes = readVolumeConfig(volumesSection);
  const data = readDataConfig(file.root.table("data"), dir);
  const publish = readPublishConfig(dir, mergeSection, file.root.table("publish"));
  const webhooks = readWebhooks(file.root.tables("webhook"));
  const requests = readRequestsConfig(file.root.table("requests"));
  for (const section of [file.root, cluster, node, mergeSection, syncSection]) section.end();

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
    self,
    members,
    ...listening,
    tls,
    merge,
    mergeProcesses,
    witnessPolicy: witnessFile === null ? null : resolve(dir, witnessFile),
    wantsRekor,
    zone,
    lanes,
    chunkLanes: hasLanes
      ? lanes
      : defaultChunkLanes(
          s3.transitBytes,
          members.some((other) => other.name !== self.name && other.peer.host === self.peer.host),
        ),
    s3,
    volumes,
    data,
    publish,
    webhooks,
    requests,
    syncMode,
    historyBytes,
    etcdLimits,
    scrubPeriodsMs,
    settings: file.settings,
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

/** C2SP: an origin has no plus sign and no white space, since vkeys and notes use both. */
export const originSchema = textSchema(
  "an origin of up to 200 visible characters without +",
  /^[\x21-\x2a\x2c-\x7e]{1,200}$/,
);

function readMember(section: TomlSection): MemberConfig {
  const member = {
    name: section.take("name", nameSchema),
    roles: section.take("roles", listSchema(choiceSchema(...ROLES))),
    peer: section.take("peer", endpointSchema),
    log: section.take("log", endpointSchema),
    admin: section.take("admin", endpointSchema),
    key: section.take("key", keySchema),
    cosignerKey: section.take("cosignerKey", keySchema),
    receiptKey: section.take("receiptKey", keySchema),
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

type Knobs = Pick<
  MergeConfig,
  | "backupquorum"
  | "storagequorum"
  | "promiseMs"
  | "intervalMs"
  | "cosign"
  | "cosignWaitMs"
  | "storageKeepMs"
  | "failover"
>;

function readKnobs(
  section: TomlSection,
  secondaries: readonly NodeId[],
  storages: readonly NodeId[],
): Knobs {
  const duration = durationSchema(1, 365 * 24 * HOUR_MS);
  const merge: Knobs = {
    backupquorum: section.takeOr(
      "backupquorum",
      integerSchema(0, MEMBERS_MAX),
      Math.min(1, secondaries.length),
    ),
    storagequorum: section.takeOr(
      "storagequorum",
      integerSchema(1, MEMBERS_MAX),
      Math.min(2, storages.length),
    ),
    promiseMs: section.takeOr("promiseMs", duration, 60_000),
    intervalMs: section.takeOr("intervalMs", duration, 50),
    cosign: section.takeOr("cosign", choiceSchema("prefer", "require"), "prefer"),
    cosignWaitMs: section.takeOr("cosignWaitMs", duration, 200),
    storageKeepMs: section.takeOr("storageKeepMs", duration, HOUR_MS),
    failover: section.takeOr("failover", choiceSchema("off", "auto"), "off"),
  };
  if (merge.backupquorum > secondaries.length)
    throw new EngineError(
      "MERGE_QUORUM_IMPOSSIBLE",
      `backupquorum is ${merge.backupquorum}, and there are ${secondaries.length} secondaries (${secondaries.join(", ")})`,
    );
  if (storages.length === 0)
    section.refuse("storagequorum", "has nothing to count: no member has the role storage");
  if (merge.storagequorum > storages.length)
    section.refuse(
      "storagequorum",
      `is ${merge.storagequorum}, and there are ${storages.length} storage nodes (${storages.join(", ")})`,
    );
  // New log entries are rejected once the oldest pending one has waited half of `promiseMs`, so a merge
  // round must take much less than that.
  const roundMs = merge.intervalMs + merge.cosignWaitMs;
  if (roundMs * 4 > merge.promiseMs)
    section.refuse(
      "promiseMs",
      `is ${merge.promiseMs}: expected at least 4 × (intervalMs + cosignWaitMs) = ${roundMs * 4}`,
    );
  if (merge.storageKeepMs < merge.promiseMs)
    section.refuse(
      "storageKeepMs",
      `is ${merge.storageKeepMs}, less than promiseMs, ${merge.promiseMs}`,
    );
  return merge;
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
