/**
 * The schemas of the admin port's larger responses (docs/http-api.md), as far as commands and the
 * health model read them.
 */

import {
  byName,
  flag,
  list,
  number,
  oneOf,
  openEnum,
  optional,
  orNull,
  type ReceivedJson,
  type SentJson,
  text,
  texts,
  uint,
} from "../base/shape.ts";
import type { Damage, PendingStep } from "../http/health.ts";
import type { ReplicaFacts } from "../paxos/paxos.ts";
import type { PauseStep } from "../sync/phases.ts";
import type { MirrorStatus, VolumeStatus } from "../volume/status.ts";

const roles = list(openEnum<"primary" | "secondary" | "storage" | "frontend">());

const merge = {
  currentSize: orNull(uint),
  signedSize: orNull(uint),
  readCount: uint,
  positions: byName(uint),
  latch: orNull({ code: text, detail: text }),
  k: uint,
  size: uint,
  standings: list({ secondary: text, size: uint, timeMs: orNull(number), why: orNull(text) }),
  gate: orNull({ open: flag, floor: uint }),
  notes: texts,
  publish: list({ target: text, size: orNull(uint), error: orNull({ code: text, message: text }) }),
  witnesses: list({ name: text, size: orNull(uint), error: orNull(text), timeMs: number }),
  withheld: orNull(text),
};

const log = {
  origin: text,
  vkey: text,
  epoch: uint,
  primary: text,
  backupquorum: uint,
  storagequorum: uint,
  orderSize: uint,
  storedSize: uint,
  verifiedSize: uint,
  publishedSize: orNull(uint),
  unsettledCount: optional(uint),
  needsWitnesses: flag,
  isHeld: optional(flag),
  merge: optional(merge),
};

export const trimSchema = { first: uint, next: uint, by: text, waitMs: number };

const paxos = {
  phase: openEnum<ReplicaFacts["phase"]>(),
  leader: orNull(text),
  round: number,
  first: uint,
  last: uint,
  applied: uint,
  isSettledLeader: flag,
  isFull: flag,
  silent: texts,
  isMember: flag,
  voteless: orNull(text),
  trim: orNull(trimSchema),
  members: texts,
  nonVoters: texts,
  leaving: texts,
  closingStorages: texts,
  /** The zone of each member that has one. */
  zones: optional(byName(text)),
};

const sync = {
  phase: text,
  synchronizing: flag,
  floor: number,
  provider: orNull(text),
  pause: optional(orNull({ step: openEnum<PauseStep>(), isReached: flag, leftMs: number })),
  copy: orNull({
    mode: text,
    version: number,
    chunks: number,
    progress: orNull({
      percent: number,
      bytes: number,
      bytesDone: number,
      bytesPerS: number,
      limitedBy: orNull(text),
      etaMs: orNull(number),
    }),
  }),
  provides: list({
    to: text,
    phase: text,
    version: number,
    chunksSent: number,
    chunksAcknowledged: number,
    bytesSent: number,
    limitedBy: orNull(text),
    snapshotAgeMs: orNull(number),
    fileGrowthBytes: orNull(number),
  }),
  holds: list({ for: text, phase: text, lowest: number, leftMs: number }),
  explain: texts,
};

export const dataDisk = {
  dir: text,
  state: openEnum<
    "ok" | "full" | "emptying" | "empty" | "missing" | "foreign" | "failed" | "stalled"
  >(),
  reason: orNull(text),
  isSeparate: flag,
  freeBytes: orNull(number),
  totalBytes: orNull(number),
  freeInodes: optional(number),
  totalInodes: optional(number),
  sharesWith: orNull(text),
  sameAs: optional(text),
  isStranded: optional(flag),
};

export const reservationSchema = { id: text, run: text };

/** Recent latencies. A disk's key is `store`, `chunks`, `volumes` or its path. Those without samples are absent. */
const timings = {
  flushMs: byName(number),
  /** How long each disk has had a flush in flight without completing any. */
  openFlushMs: byName(number),
  roundTripMs: byName(number),
  timerDelayMs: orNull(number),
};
export type Timings = ReceivedJson<typeof timings>;

export const nodeStatus = {
  id: text,
  cluster: text,
  version: text,
  pid: uint,
  uptimeMs: number,
  /** The node's wall clock. */
  timeMs: number,
  roles,
  ready: flag,
  missing: list({
    step: openEnum<PendingStep["step"]>(),
    percent: number,
    etaMs: orNull(number),
    detail: text,
  }),
  addresses: {
    log: text,
    nbd: orNull(text),
    etcd: orNull(text),
    console: optional(orNull(text)),
  },
  members: list({ id: text, roles, admin: text }),
  // The log's status. Like `paxos` and `sync`, it is null while its service is not open.
  log: orNull(log),
  paxos: orNull(paxos),
  sync: orNull(sync),
  damage: list({ part: openEnum<Damage["part"]>(), detail: text, repair: text, isRepairing: flag }),
  security: {
    certificateExpires: orNull(text),
    /** The folders of `listen.publicCerts`, with the expiry of the certificate in use, and why the files are not. */
    publicCerts: optional(list({ folder: text, expires: orNull(text), fault: orNull(text) })),
    listen: { s3: orNull(text) },
    oldTokens: texts,
    sealKeyId: optional(orNull(text)),
    clientCaPorts: texts,
    /** The state of the cluster's own TLS authority on this node, or null without `tls.auto`. */
    authority: optional(orNull(oneOf("provisional", "rotating", "settled"))),
  },
  /** The settings that the member's former disk had and this one lacks, with their JSON values and their options. */
  missingSettings: optional(list({ key: text, value: text, option: text })),
  descriptors: { limit: number, clients: number, clientsMax: number },
  secret: {
    id: orNull(text),
    isAgreed: flag,
    isWrong: flag,
    unreadableKeys: uint,
  },
  backup: orNull({ time: text }),
  isTrial: optional(flag),
  disks: list(dataDisk),
  /** Whether the upgrade is finalized, or null if unknown. */
  isFinalized: orNull(flag),
  /** An ID of the node's process, new at each start. */
  run: text,
  reserved: orNull(reservationSchema),
  /** Why a stop of the node waits for its drain, if one does. */
  stopWait: optional(text),
  /** Whether the node would take over the signing of the log by itself. */
  canTakeOver: flag,
  /** Always true. The commands of 0.10.0 refuse a status without it. */
  knowsUnfinished: optional(flag),
  /** The time since the last scrub of each kind of data. */
  scrubAgesMs: byName(orNull(number)),
  /** A public ID by which a client recognises this node's ports. */
  fingerprint: text,
  /** Whether the node runs the merge loop when it is the primary. */
  runsMerge: flag,
  /** Whether the admin port serves NBD to holders of a token. */
  takesAttach: flag,
  /** The node's recent disk and network latencies. They are absent while it starts. */
  timings: optional(timings),
  /** How the node was installed, and the members as `--peers` takes them if it starts from settings. */
  installation: optional({ way: text, peers: orNull(text) }),
};
export type NodeStatus = ReceivedJson<typeof nodeStatus>;

/** The part of `/status` with the nodes' addresses. A caller with the log token gets only this, without `members`. */
export const nodeLocationSchema = {
  id: text,
  ready: optional(flag),
  addresses: { log: text, console: optional(orNull(text)) },
  members: optional(list({ id: text, admin: text })),
  fingerprint: text,
};

export const codingSummary = {
  isStandardCoded: flag,
  standard: text,
  reduced: text,
  codes: list({ dataCount: uint, parityCount: uint, chunks: uint, bytes: number }),
  savedBytes: number,
  unconverted: { chunks: uint, bytes: number },
  isReviewing: flag,
  pause: orNull(text),
};

/** Why a client may choose the reduced class. The last two are false if no bucket was named. */
export const reducedAllowance = {
  isAllowedInCluster: flag,
  isAllowedInBucket: flag,
  isBucketReduced: flag,
};

const survival = { survives: flag, reason: orNull(text) };

export const overviewSchema = {
  state: oneOf("healthy", "degraded", "unavailable"),
  time: text,
  cluster: orNull(text),
  leader: orNull(text),
  services: byName({ state: text, summary: text }),
  problems: texts,
  isOnlyLogHeld: optional(flag),
  nodes: list({
    id: text,
    state: text,
    roles: texts,
    admin: orNull(text),
    console: optional(text),
    uptimeMs: orNull(number),
    applied: orNull(uint),
    logSize: orNull(uint),
    sync: orNull({ percent: number }),
    disk: optional(orNull({ freeBytes: number, totalBytes: number })),
    disks: optional(list(dataDisk)),
    sealKeyId: optional(orNull(text)),
  }),
  s3: optional(
    orNull({ coding: optional(orNull(codingSummary)), lossesSurvived: optional(number) }),
  ),
  lastBackup: orNull(text),
  isTrial: optional(flag),
  scrubAgesMs: byName(orNull(number)),
  awaitsFinalize: flag,
  slow: optional(list({ kind: text, node: text, name: orNull(text), text })),
  reserved: orNull(text),
  zones: optional(
    list({
      name: text,
      nodes: texts,
      survives: flag,
      paxos: survival,
      log: survival,
      s3: survival,
      volumes: survival,
    }),
  ),
};
export type OverviewAnswer = ReceivedJson<typeof overviewSchema>;

/** Why a node could not start. Only `text` may contain paths and values. */
const refusal = { code: text, text };
export type StartRefusal = ReceivedJson<typeof refusal>;

type Origin = "kept" | "from-member" | "none";
const startReport = {
  from: openEnum<"peers" | "single" | "directory">(),
  /** Why a restart would fail. It is null if the node could start again, and absent if that is unknown. */
  refusal: optional(orNull(refusal)),
  /** Whether a restart would change the node's ports, witnesses, disks, zone or quorums. */
  changesSettings: flag,
  onEmptyDir: orNull({ logKey: openEnum<Origin>(), witnessPolicy: openEnum<Origin>() }),
};
export type StartReport = SentJson<typeof startReport>;

/** A request that waits. `text` says in words what `reason`, `from` and `leftMs` hold. */
export const waitSchema = {
  request: text,
  waitedMs: orNull(number),
  reason: text,
  from: texts,
  leftMs: orNull(number),
  text,
};

/** Background work that a node owes. `text` says what keeps it from being done. */
export const owedSchema = {
  job: text,
  subject: text,
  leftMs: orNull(number),
  isBlocked: flag,
  text,
};

export const machineSchema = {
  /** The volumes whose Kubernetes has its keys in this cluster, and no longer knows them. */
  lostClaims: optional(texts),
  /** For each job, one piece of background work that is blocked. */
  backlog: optional(list(owedSchema)),
  /** The requests that have waited long, without their keys. */
  waiting: optional(list(waitSchema)),
  // The node's wall clock when the request arrived and when it answered, as in NTP.
  receivedMs: number,
  answeredMs: number,
  peers: list({
    id: text,
    address: text,
    error: orNull(text),
    /** What kind of error that is: `unresolved`, `blocked`, or `stranger` if another program or node answers. */
    cause: optional(orNull(text)),
    dropsLargePackets: flag,
  }),
  exposedFiles: list({ path: text, mode: text }),
  /** The settings that the node does not run yet, those that the nodes disagree on, and why its files are refused. */
  settings: optional({ stale: texts, differing: texts, conflict: orNull(text) }),
  /** The webhooks that do not take the lines about requests. */
  failingWebhooks: optional(list({ name: text, reason: text })),
  sealGaps: optional(
    orNull({
      files: texts,
      skipped: optional(texts),
      holding: optional(texts),
      keyOnSameDisk: orNull(text),
    }),
  ),
  /** The client ports that are not on loopback. */
  openPorts: list({ name: text, address: text }),
  hasTls: flag,
  hasLogToken: flag,
  allowsPlainNbd: flag,
  /** The most memory that the node may use, and whether its `cgroup` or its `machine` sets that. */
  memoryLimit: { bytes: number, source: text },
  /** The node's budget for S3's data in transit. */
  transitBytes: number,
  /** The security settings that were removed because their variable was empty and their file missing. */
  /** Access keys and public buckets left over from earlier settings, and the IDs that the current settings name. */
  access: optional({ leftovers: list({ id: text, problem: text, fix: text }), named: texts }),
  /** The issuers whose identity provider this node cannot use. */
  providers: optional(list({ issuer: text, problem: text })),
  /** The log's kind as this node sees it, and the nodes that a switch to a Rekor log waits for. */
  logKind: optional({ state: text, waitsFor: texts }),
  start: optional(startReport),
  takeover: optional({
    isAutomatic: flag,
    hasKey: flag,
    hasPolicy: flag,
    needsPolicy: flag,
    /** Whether the node reaches enough witnesses for its policy. It is absent without a policy. */
    reachesWitnesses: optional(flag),
    /** Hashes of the witness policy's quorum of keys and of its URLs, to compare the policies of two nodes. */
    policyHashes: optional({ quorum: text, urls: text }),
    refusal: orNull(refusal),
  }),
};

export const mapMember = { id: text, number: uint, rank: uint, birth: text };
export const clusterMap = { version: uint, members: list(mapMember) };

export const clusterRolesSchema = {
  /** The version of the cluster map. */
  version: uint,
  members: list({ id: text, roles, votes: flag, isLeaving: flag, refusesEntries: flag }),
  backupquorum: uint,
  storagequorum: uint,
  /** Why the members' roles cannot be changed now, or null. */
  obstacle: orNull(text),
  /**
   * The log entries that this node has accepted, and how many of them are signed. Null if unreadable.
   * `spares` has the lowest and highest number of the large adds that it keeps for others, and
   * `isClosed` says that it takes no more entries.
   */
  entries: orNull({
    stored: uint,
    signed: uint,
    spares: orNull({ first: uint, last: uint }),
    isClosed: flag,
  }),
};
export type ClusterRoles = ReceivedJson<typeof clusterRolesSchema>;
export type SentRoles = SentJson<typeof clusterRolesSchema>;
export type MemberRoles = ClusterRoles["members"][number];

export const scrubResult = {
  size: uint,
  damageCount: uint,
  damage: texts,
  isRepaired: flag,
  isRebuilt: flag,
  why: orNull(text),
  repair: orNull(text),
};

export const volumeSchema = {
  name: text,
  sizeBytes: uint,
  allocatedBytes: orNull(number),
  epoch: uint,
  owner: text,
  writeQuorum: uint,
  state: openEnum<VolumeStatus["state"]>(),
  answer: text,
  reason: orNull(text),
  window: { bytes: number, bytesMax: number, count: number, notDurableBytes: number },
  mirrors: list({
    id: text,
    node: text,
    state: openEnum<MirrorStatus["state"]>(),
    dirtyBytes: number,
    prefix: text,
    pending: number,
    reason: orNull(text),
    isAttached: flag,
    reads: number,
    resync: orNull({ changedBytes: number, sentBytes: number, ms: number }),
  }),
  clients: list({ id: text, bytes: number, unreadBytes: number, slowed: flag }),
  counters: { transactions: number, resent: number, repaired: number, resyncBytes: number },
  exclusive: orNull({ holder: text, detached: texts, heir: optional(text) }),
  wantedMirrors: optional(orNull(uint)),
  missingMirrors: optional(uint),
  snapshotCount: uint,
  snapshotSchedule: optional(orNull(text)),
  scheduledSnapshotCount: optional(uint),
  overdueSnapshot: optional(orNull({ lateMs: number, reason: text })),
  isUnfinished: optional(flag),
  origin: orNull(text),
  needsAssignment: optional(flag),
  assignment: optional(orNull({ attachment: text, machine: text })),
  isNew: optional(flag),
  claim: optional(orNull(text)),
  claimOrigin: optional(orNull(text)),
  /** The newest mark of the volume's Kubernetes, in a linearizable read. It is empty before the first. */
  siteMark: optional(text),
};
export type VolumeAnswer = ReceivedJson<typeof volumeSchema>;

export const transactionSchema = {
  id: text,
  kind: text,
  offset: number,
  bytes: number,
  ageMs: number,
  client: text,
  copies: byName(text),
  tries: byName(number),
  answered: flag,
};

export const comparisonSchema = {
  next: uint,
  end: uint,
  differing: list({ first: uint, count: uint }),
  repaired: uint,
  lost: uint,
  mirrors: texts,
  skipped: texts,
};

export const snapshotSchema = {
  volume: text,
  name: text,
  takenAt: text,
  sizeBytes: uint,
  heldBytes: orNull(number),
  clones: texts,
  mark: text,
  isScheduled: optional(flag),
};

export const s3Status = {
  id: text,
  url: orNull(text),
  gate: text,
  isMaster: flag,
  transfers: uint,
  down: texts,
  /** Those of `down` that have missed a ping, and have not merely refused a write. */
  away: texts,
  /** Whether this node looks for the files that its disks lack. */
  isRefilling: flag,
  /** The chunks of which this node has found too few intact files. */
  lostChunks: uint,
  /** The files of this node that readers have reported, and that it has yet to check. */
  suspects: uint,
  /** How many copies a chunk without shards should have. */
  copyCount: uint,
  // This field and the counts below are present only if the node is ready.
  version: optional(uint),
  buckets: optional(uint),
  uploads: optional(uint),
  underReplicated: optional(uint),
  isGcHeld: optional(flag),
  /** For each zone, the number of chunks that exist only there. Null until they are counted. */
  confined: optional(orNull(byName(uint))),
  coding: optional(codingSummary),
  /** How many chunks have their files on each set of nodes. */
  spreads: optional({
    counted: list({ forms: list({ dataCount: uint, nodes: texts }), count: uint }),
    isComplete: flag,
  }),
  auditBacklog: optional(uint),
  auditWaitsSinceMs: optional(orNull(number)),
  audited: optional(list({ name: text, records: uint, unlogged: uint })),
  /** The webhooks and subscriptions that are furthest behind. */
  subscribers: optional(
    list({
      bucket: text,
      type: text,
      name: text,
      backlog: uint,
      waitsSinceMs: orNull(number),
      missed: uint,
      failure: orNull(text),
      key: orNull(text),
    }),
  ),
};

const identity = {
  isDisabled: flag,
  policies: texts,
  groups: texts,
  parent: orNull(text),
  inlinePolicy: orNull(text),
  expiresMs: orNull(uint),
};
export const accessKey = {
  identity: optional(identity),
  limits: optional({ isDisabled: flag, expiresMs: orNull(uint) }),
  secretMark: optional(text),
  accessKey: text,
  name: optional(text),
  grants: texts,
  isRoot: flag,
  isRevoked: flag,
  wasRoot: optional(flag),
  isUnreadable: optional(flag),
};

/** One of the cluster's settings, as a node knows it. Values are JSON, and a secret is `"…"`. */
export const settingReportSchema = {
  key: text,
  value: text,
  /** With `node`, each node has its own value. A `trial` ignores the setting. */
  source: oneOf("default", "command", "files", "node", "trial"),
  /** The members whose files name the value. */
  members: texts,
  /** What the node runs, and what its files name, if that is another value. */
  runs: orNull(text),
  names: orNull(text),
};
export type SettingReport = ReceivedJson<typeof settingReportSchema>;
