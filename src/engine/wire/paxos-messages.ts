/**
 * The Paxos messages as field tables: wire tags 40–59, 79–90 and 140–159 (docs/design/paxos.md). BEGIN
 * is answered by ACCEPT, COLLECT by LAST, LEASE by LEASE_ACK, ELECT by ACK, PROBE by PROBE_REPLY and
 * RECENT_REQ by RECENT; any of them may get `paxos.refused` instead. The client messages follow. A
 * follower forwards a write as `paxos.call`, and requests the leader's version once for many reads.
 * `wire/messages.ts` includes these tables.
 */
import {
  addedField,
  bytes,
  fixed,
  flag,
  list,
  nullable,
  struct,
  text,
  u8,
  u32,
  u53,
} from "./codec.ts";

/** The size limit of an encoded batch, the same as in store/batch.ts. */
const BATCH_BYTES_MAX = 8 * 1_024 * 1_024;
/** The most accepted entries in a phase 1 reply (LAST). An acceptor holds no more above its newest chosen version. */
export const ACCEPTED_COUNT_MAX = 2_560;
/** The most versions in one RECENT message, which is also limited to 1 MiB unless it has only one. */
export const RECENT_COUNT_MAX = 1_024;
/** The member limit, since `cairn up` names its nodes a to z. Builds before S3 accept only 16. */
export const MEMBERS_COUNT_MAX = 26;
/** The size limit of an address: the longest possible host name, in brackets, and a port. */
const ENDPOINT_BYTES_MAX = 262;
export const KV_KEY_BYTES_MAX = 1_000;
/** The size limit of a value on `/kv/`. */
export const KV_VALUE_BYTES_MAX = 1_024 * 1_024;
/** The size limit of a value on the etcd API at its highest setting, once the cluster is finalized. */
export const ETCD_VALUE_BYTES_MAX = 3 * 1_024 * 1_024;
export const KV_ROWS_MAX = 1_024;
/** The shortest lease TTL. It outlasts an election, during which no lease can be renewed. */
export const TTL_SECONDS_MIN = 2;
export const TTL_SECONDS_MAX = 9_000_000_000;
/** Limit on an encoded command of `kv/commands.ts`, or its result. */
export const KV_COMMAND_BYTES_MAX = 8 * 1_024 * 1_024;
/** Limit on a forwarded command or its reply. */
const CALL_BYTES_MAX = 9 * 1_024 * 1_024;

/** Every Paxos message carries its cluster, the sender's epoch, and the ID of the sender's disk. */
/** The length of a disk ID. */
export const BIRTH_BYTES = 8;

export const SETTINGS_BYTES_MAX = 512 * 1_024;
/** The cluster's settings as JSON. `secretId` names the secret that encrypts the secret ones, or is empty. */
export const settingsRowFields = {
  version: u53,
  secretId: text(64),
  json: bytes(SETTINGS_BYTES_MAX),
};

const scope = { cluster: fixed(8), epoch: u53, birth: fixed(BIRTH_BYTES) };
const hash = fixed(32);
const name = text(32);
const ballot = struct({ round: u53, member: u32 });
const batch = bytes(BATCH_BYTES_MAX);
const entry = struct({ version: u53, ballot, batch });
const member = struct({ id: name, number: u32, rank: u32, birth: fixed(BIRTH_BYTES) });
/** An address as `HOST:PORT`, as in `config.toml`. */
const endpoint = text(ENDPOINT_BYTES_MAX);
export const memberAddress = struct({ peer: endpoint, log: endpoint, admin: endpoint });
/** A member's keys for links, cosignatures and receipts, and the disk that they belong to. */
export const memberKeys = {
  birth: fixed(BIRTH_BYTES),
  key: fixed(32),
  cosignerKey: fixed(32),
  receiptKey: fixed(32),
};
/** What the operator has set for a member (`MemberSettings` in paxos/cluster/cluster-map.ts). */
export const memberSettings = {
  id: name,
  votes: flag,
  roles: nullable(list(name, 8)),
  isLeaving: flag,
  refusesEntries: flag,
};
/** The name of a zone, or empty for none. */
export const zone = text(63);
/** The ID of one run of a node's process. It is empty for a node that is down. */
export const runIdField = text(32);
/** The ID of the cluster secret and the salt from which a TLS authority's key is derived. */
export const authorityFields = { secretId: text(32), salt: text(32) };
/** The encrypted settings of a restored cluster, which come from one `config.toml`. */
export const savedSettingsField = bytes(512 * 1_024);
const kvKey = bytes(KV_KEY_BYTES_MAX);
const kvValue = bytes(ETCD_VALUE_BYTES_MAX);
/** `ifMatch`: the version that the key must have, 0 for any there is. `ifNoneMatch`: there must be no such key. */
const conditions = { ifMatch: nullable(u53), ifNoneMatch: flag };
/**
 * `local`: read this node's own state, which may be stale. `minVersion`: wait until it has reached
 * that version.
 */
const freshness = { local: flag, minVersion: u53 };

export type LinkPurpose = "leases" | "calls" | "storage" | "general";

/** The kinds of message between the log's merge steps and a storage node. */
const STORAGE_KINDS = new Set(
  ["list", "listed", "get", "read", "entries", "settle", "settled"].map(
    (name) => `storage.${name}`,
  ),
);

/**
 * Picks the connection for a message, to avoid head-of-line blocking. Leases must not wait behind
 * values. Forwarded writes must not delay a follower's reads and fetches. A storage node stops
 * accepting entries if the notice that they are signed waits behind its copy of the log.
 */
export function linkPurposeOf(kind: string): LinkPurpose {
  if (kind === "paxos.lease" || kind === "paxos.lease-ack") return "leases";
  if (STORAGE_KINDS.has(kind)) return "storage";
  return kind === "paxos.call" || kind === "paxos.result" ? "calls" : "general";
}

export const REMEMBERED_BYTES_MAX = 8_192;
const protections = list(text(32), 32);
const remembered = list(struct({ key: text(64), value: text(REMEMBERED_BYTES_MAX) }), 16);
/** What a member has with the disk `birth`. `missing` are the settings that only a former disk had. */
export const traitsFields = {
  birth: fixed(8),
  protections,
  settings: remembered,
  missing: remembered,
};

export const paxosRequests = {
  "paxos.probe": [40, { ...scope }],
  "paxos.elect": [41, { ...scope, rank: u32, first: u53, last: u53 }],
  "paxos.victory": [42, { ...scope, quorum: list(u32, MEMBERS_COUNT_MAX) }],
  "paxos.collect": [43, { ...scope, ballot, first: u53, last: u53, hash }],
  "paxos.begin": [44, { ...scope, ballot, version: u53, batch, reached: u53 }],
  "paxos.commit": [45, { ...scope, ballot, reached: u53 }],
  /**
   * A lease of 0 ms is a resignation, and `commitP99Us` then holds the successor's member number.
   */
  "paxos.lease": [
    46,
    { ...scope, ballot, leaseMs: u32, reached: u53, hash, first: u53, commitP99Us: u32 },
  ],
  "paxos.recent-req": [47, { ...scope, from: u53 }],
  /**
   * A forwarded command, valid only for the leader of one ballot and executed at most once. `run`
   * and `number` identify duplicates.
   */
  "paxos.call": [
    48,
    { ...scope, ballot, run: u53, number: u53, from: name, body: bytes(CALL_BYTES_MAX) },
  ],
  "paxos.version-req": [49, { ...scope }],
  "kv.put": [50, { key: kvKey, value: kvValue, ...conditions }],
  "kv.delete": [51, { key: kvKey, ifMatch: nullable(u53) }],
  "kv.read": [52, { key: kvKey, ...freshness }],
  "kv.scan": [53, { prefix: kvKey, after: nullable(kvKey), limit: u32, ...freshness }],
  /** A transaction or lease command. `caller` names the client's token. With `needsRoom`, full disks refuse it. */
  "kv.command": [84, { caller: text(64), needsRoom: flag, body: bytes(KV_COMMAND_BYTES_MAX) }],
  /** Raises the `kv` service's format (to 2 if null), provided that `readers` lists every member as able to read it. */
  "kv.upgrade": [85, { readers: list(name, 2 * MEMBERS_COUNT_MAX), format: addedField(1, u8) }],
  /** Changes the membership. `what` is add, remove, replace (the disk), or join (sent by an added node itself). */
  "cluster.change": [54, { what: name, id: name, rank: u32, birth: fixed(BIRTH_BYTES) }],
  "cluster.read": [55, {}],
  /** Increments a node's boot number, which ends its reservation. */
  "cluster.boot": [56, { id: name }],
  /**
   * Gives a node that the configs know a new disk and keys. `was` is its disk in the map, or null
   * if it is not a member and is to be invited.
   */
  "cluster.renew": [59, { id: name, rank: u32, was: nullable(fixed(8)), ...memberKeys }],
  /** A node has left permanently, and nobody should link to it. */
  "cluster.forget": [80, { id: name }],
  /** Adds a new node: its address, keys and invitation are committed together. */
  "cluster.invite": [81, { id: name, rank: u32, address: memberAddress, ...memberKeys }],
  /** Sets a member's settings, unless the map has changed since `ifVersion`. Needs format 2. */
  "cluster.amend": [82, { ...memberSettings, ifVersion: nullable(u53) }],
  /** Gives a node that moves to another machine a new disk, keys and address. Needs format 2. */
  "cluster.move": [
    83,
    { id: name, rank: u32, was: nullable(fixed(8)), address: memberAddress, ...memberKeys },
  ],
  /** Finalizes an upgrade, if `readers` has every member and invited node. With none, it raises only the floor's format. */
  "cluster.finalize": [88, { readers: list(name, 2 * MEMBERS_COUNT_MAX) }],
  /** Sets members' zones and capacities; null keeps a value. Nothing reads `readers`, but it is part of the frame. */
  "cluster.place": [
    89,
    {
      readers: list(name, 2 * MEMBERS_COUNT_MAX),
      changes: list(
        struct({
          id: name,
          zone: nullable(zone),
          configured: nullable(zone),
          capacityBytes: nullable(u53),
        }),
        MEMBERS_COUNT_MAX,
      ),
    },
  ],
  /** Stores the next version of the cluster's settings. */
  "cluster.settings": [185, settingsRowFields],
  /** Reserves a member for a planned stop, unless a member is already reserved. */
  "cluster.reserve": [90, { id: name, run: runIdField }],
  /** Begins a rotation of the TLS authority, or finishes it if `next` is null. */
  "cluster.authority": [98, { next: nullable(struct(authorityFields)) }],
  /** Replaces what a restore has saved for the take-over. Null records the take-over. */
  "cluster.restored": [190, { saved: nullable(savedSettingsField) }],
  /** Records a member's protections and remembered settings. Needs format 10. */
  "cluster.traits": [171, { id: name, traits: struct(traitsFields) }],
  /** A prepared directory asks which protections the members have, before it asks to be admitted. */
  "cluster.protections": [172, {}],
  /** A member's pledge to refuse plain log entries, under the cluster map of this version. Null withdraws it. */
  "log.pledge": [99, { id: name, mapVersion: nullable(u53) }],
  /** Ends the hold of a restored log, if `shown` is its head. Null accepts a fork. */
  "log.resume": [100, { shown: nullable(struct({ size: u53, root: fixed(32) })) }],
  /**
   * Asks what the receiver remembers of the sender's disk. `isAnew`: the sender's process has just
   * started.
   */
  "paxos.return": [57, { ...scope, isAnew: flag }],
  /** An operator's request to trim now. */
  "paxos.trim": [58, {}],
  /** From the node itself, never from a peer: hand the leadership over, and rank last for `forMs`. */
  "paxos.step-aside": [79, { forMs: u32 }],
} as const;

export const paxosAnswers = {
  "paxos.probe-reply": [
    140,
    {
      ...scope,
      first: u53,
      last: u53,
      hash,
      floor: u53,
      synchronizing: flag,
      promised: ballot,
      quorum: list(u32, MEMBERS_COUNT_MAX),
      leader: name,
    },
  ],
  "paxos.ack": [141, { ...scope }],
  /** The reply to requests that need no result. */
  "paxos.noted": [142, {}],
  "paxos.last": [
    143,
    { ...scope, ballot, first: u53, last: u53, hash, accepted: list(entry, ACCEPTED_COUNT_MAX) },
  ],
  "paxos.accept": [144, { ...scope, ballot, version: u53 }],
  /**
   * The reason for a refusal, and state that the sender may not know: the promise, the stored
   * range, and the leader.
   */
  "paxos.refused": [
    145,
    { ...scope, why: name, promised: ballot, first: u53, last: u53, leader: name },
  ],
  /** Acknowledges a lease. A follower that is low on disk space reports that in `first` (paxos/space.ts). */
  "paxos.lease-ack": [146, { ...scope, ballot, first: u53, last: u53 }],
  "paxos.recent": [147, { ...scope, from: u53, last: u53, batches: list(batch, RECENT_COUNT_MAX) }],
  /** The outcome of a forwarded command, and the store version on which it was computed. */
  "paxos.result": [148, { ...scope, version: u53, body: bytes(CALL_BYTES_MAX) }],
  "paxos.version": [149, { ...scope, version: u53 }],
  "kv.written": [150, { version: u53 }],
  /** A failed condition: the version that the key had at `readVersion`, 0 where there was no such key. */
  "kv.conflict": [151, { version: u53, readVersion: u53 }],
  "kv.value": [152, { value: nullable(kvValue), version: u53, readVersion: u53 }],
  "kv.rows": [
    153,
    {
      rows: list(struct({ key: kvKey, value: kvValue, version: u53 }), KV_ROWS_MAX),
      readVersion: u53,
      more: flag,
    },
  ],
  "kv.done": [158, { body: bytes(KV_COMMAND_BYTES_MAX) }],
  "cluster.protected": [173, { protections }],
  "cluster.is": [154, { version: u53, members: list(member, MEMBERS_COUNT_MAX) }],
  "cluster.booted": [155, { boot: u53, version: u53 }],
  /**
   * The reply to `paxos.return`: what the requester had acknowledged, and its own proposals that were
   * accepted here.
   */
  "paxos.own": [
    156,
    { ...scope, known: ballot, version: u53, entries: list(entry, ACCEPTED_COUNT_MAX) },
  ],
  /**
   * Versions `[first, next)` were trimmed by `version`, or none if that is 0. `by` names what
   * limits `next`, and `waitMs` the minimum wait.
   */
  "paxos.trimmed": [157, { first: u53, next: u53, version: u53, by: name, waitMs: u32 }],
} as const;
