/**
 * The state of a whole cluster, as `GET /overview` returns it (docs/operations.md). `cairn status`
 * and the page both show it. The page's bundle includes this file, so it imports no code.
 */
import type { CodingSummary } from "../s3/admin/coding-summary.ts";

export type HealthState = "healthy" | "degraded" | "unavailable";
/** A service is `unknown` if it has no known problem, but a report on it is missing. */
export type ServiceState = HealthState | "unknown";
export type ServiceName = "kv" | "log" | "volumes" | "s3";

/** The services whose requests are counted and timed. */
export const REQUEST_SERVICES = ["kv", "log", "s3"] as const;
export type RequestService = (typeof REQUEST_SERVICES)[number];

/** A TLS certificate with less validity left than this is reported as due for renewal. */
export const CERT_RENEW_MS = 14 * 86_400_000;

export const FINALIZE_REMINDER =
  "the upgrade is not finalized: run `cairn node finalize` once you will not go back to the earlier release";

export const drainedNodeText = (id: string): string =>
  `${id} is drained: other drains wait until it has restarted, or for \`cairn node drain ${id} --cancel\``;

/** A console's URL for whoever reached its node at `admin`. A single node knows only its loopback address. */
export const consoleSeenFrom = (
  admin: string,
  url: string | null | undefined,
): string | undefined => url?.replace("//127.0.0.1:", () => `//${new URL(admin).hostname}:`);

/** Whether a service would go on, with all that it has acknowledged, if a zone were lost now. */
export type ZoneSurvival = { readonly survives: boolean; readonly reason: string | null };
export const ZONE_SERVICES = ["paxos", "log", "s3", "volumes"] as const;

export type ZoneOverview = Readonly<Record<(typeof ZONE_SERVICES)[number], ZoneSurvival>> & {
  readonly name: string;
  readonly nodes: readonly string[];
  /** Whether all four services would survive the loss of the zone. */
  readonly survives: boolean;
};

export type Problem = {
  /** The check of `cairn doctor` that reports this problem. */
  readonly check:
    | "reachability"
    | "health"
    | "clocks"
    | "disk"
    | "quorums"
    | "log"
    | "volumes"
    | "s3"
    | "ports";
  /** The affected node, or null for the cluster as a whole. */
  readonly node: string | null;
  readonly text: string;
  /**
   * A short summary, which stays the same for as long as the problem lasts. It may name nodes, volumes,
   * states and error codes, but nothing private, since a capture records it.
   */
  readonly gist: string;
  readonly fix: string;
};

/** What a check of `cairn doctor` has found. */
export type DoctorFinding = {
  readonly check: string;
  /** The affected node, or null for the cluster as a whole. */
  readonly node: string | null;
  readonly problem: string;
  readonly fix: string;
};

export type SlowPart = {
  readonly kind: "disk" | "link" | "cpu";
  readonly node: string;
  /** The disk's folder or path, or the node at the link's other end. */
  readonly name: string | null;
  /** The measured latency: a disk's flush time, a link's round trip, or the delay of a node's timers. */
  readonly ms: number;
  readonly text: string;
  readonly fix: string;
};

export const slowLine = ({ text }: Pick<SlowPart, "text">): string => `slow: ${text}`;

export const slowAdvice = (part: SlowPart): string[] => [slowLine(part), `  fix: ${part.fix}`];

export type Quorum = {
  readonly name: string;
  readonly members: readonly string[];
  /** The members that are known to work. */
  readonly available: readonly string[];
  readonly needed: number;
  /** How many more nodes the quorum can certainly lose. Below 0, the service is stopped or its state unknown. */
  readonly margin: number;
};

/**
 * The time since the last complete scrub of the `store`, the `log`, the `volumes` and `s3`. It is null
 * before the first one, and a part that was never used is left out.
 */
export type ScrubAges = Readonly<Record<string, number | null>>;

export type Overview = {
  /** The cluster is `unavailable` only without a quorum. Any other problem makes it `degraded`. */
  readonly state: HealthState;
  /** When the overview was gathered, in ISO 8601. */
  readonly time: string;
  readonly cluster: string | null;
  readonly leader: string | null;
  readonly services: Readonly<
    Record<ServiceName, { readonly state: ServiceState; readonly summary: string }>
  >;
  readonly problems: readonly string[];
  /** Set if the one problem is a restored log that waits for `log resume`, as in a trial restore. */
  readonly isOnlyLogHeld: true | undefined;
  /** Slow disks, links and CPUs. They do not count as problems, and do not affect `state`. */
  readonly slow: readonly SlowPart[];
  readonly nodes: readonly NodeOverview[];
  /** The quorums of Paxos, the log and S3. */
  readonly quorums: readonly Quorum[];
  /** The log's state, or null if no node reported it. */
  readonly log: LogOverview | null;
  /** The volumes up to a limit, unhealthy ones first. Null if no node could list them. */
  readonly volumes: readonly VolumeOverview[] | null;
  readonly volumeCount: number;
  readonly s3: S3Overview | null;
  /** When the newest finished backup began, in ISO 8601. Null if no node that answered knows of one. */
  readonly lastBackup: string | null;
  /** Set if the cluster is a trial restore. This is only informational. */
  readonly isTrial: true | undefined;
  /** For each service, the age of the oldest scrub that any node reports. */
  readonly scrubAgesMs: ScrubAges;
  /** Every node runs this release, and the upgrade is not finalized. This is only informational. */
  readonly awaitsFinalize: boolean;
  /** The node that a drain has reserved, and that has not come back yet. This is only informational. */
  readonly reserved: string | null;
  /** The zones in order of name. The list is empty if no member has a zone. */
  readonly zones: readonly ZoneOverview[];
  /** The newest events of all nodes, oldest first. */
  readonly events: readonly EventOverview[];
};

export type NodeOverview = {
  readonly id: string;
  /**
   * A node is `unreachable` if its admin port did not answer, but other nodes hear from it. It is `up`
   * if they hear from it, but it was not queried because its address is unknown.
   */
  readonly state: "ready" | "syncing" | "waiting" | "up" | "unreachable" | "down";
  /** The node and the leader reach each other. Only then does it count towards a quorum. */
  readonly isReached: boolean;
  /** Why the node is not ready. */
  readonly detail: string | null;
  readonly roles: readonly string[];
  readonly zone: string | null;
  readonly admin: string | null;
  readonly console: string | undefined;
  readonly version: string | null;
  readonly uptimeMs: number | null;
  /** The newest version of the replicated store that the node has applied. */
  readonly applied: number | null;
  /** The number of log entries that the node has verified. */
  readonly logSize: number | null;
  readonly sync: { readonly percent: number; readonly etaMs: number | null } | null;
  /** The file system of the node's directory. One without a fixed number of inodes reports 0 of 0. */
  readonly disk: Readonly<
    Record<"freeBytes" | "totalBytes" | "freeInodes" | "totalInodes", number>
  > | null;
  /** The disks for chunks and mirrors. The list is empty if the node uses only the disk of its directory. */
  readonly disks: readonly DiskOverview[];
  /** When the TLS certificate expires, in ISO 8601. Null without TLS. */
  readonly certificateExpires: string | null;
  /** The ID of the node's seal key: null if it is not sealed, and undefined if it has not answered. */
  readonly sealKeyId: string | null | undefined;
  /** The requests since the node started. `seconds` is the sum of their durations. */
  readonly requests: Readonly<
    Record<RequestService, Readonly<Record<"count" | "failed" | "seconds", number>>>
  > | null;
  /** S3 counters since the node started. `storedBytes` and `garbageBytes` come from its last GC, or are null. */
  readonly s3: {
    readonly isServing: boolean;
    readonly requests: number;
    readonly failedRequests: number;
    readonly writtenBytes: number;
    readonly readBytes: number;
    readonly storedBytes: number | null;
    readonly garbageBytes: number | null;
  } | null;
};

/** The state of a data disk. Only one that is `ok`, `full` or `emptying` is in use. */
export type DiskState =
  "ok" | "full" | "emptying" | "empty" | "missing" | "foreign" | "failed" | "stalled";

export type DiskOverview = {
  readonly dir: string;
  readonly state: DiskState;
  readonly reason: string | null;
  /** Whether this is a separate data disk, and not a plain folder in the node's directory. */
  readonly isSeparate: boolean;
  /** The free space, or null while the disk is out of use. */
  readonly freeBytes: number | null;
  readonly totalBytes: number | null;
  /** The inodes are absent while the disk is out of use. */
  readonly freeInodes: number | undefined;
  readonly totalInodes: number | undefined;
  /** For one of `[data] dirs`: another directory of the node on the same file system. */
  readonly sharesWith: string | null;
  /** For a disk in the state `foreign`: another path under which the node already uses the same files. */
  readonly sameAs: string | undefined;
  /** Whether the disk should be emptied, but is out of use. */
  readonly isStranded: boolean | undefined;
};

export type LogOverview = {
  readonly origin: string;
  readonly primary: string;
  readonly backupquorum: number;
  readonly signing: "ok" | "needs-init" | "blocked" | "unknown";
  readonly publishedSize: number | null;
  /** The merge's state as the primary reports it, or null if it did not answer. */
  readonly merge: {
    readonly orderSize: number;
    /** The size that `backupquorum` secondaries have verified, and that may be signed. */
    readonly quorumSize: number;
    readonly signedSize: number | null;
    readonly positions: Readonly<Record<string, number>>;
  } | null;
};

export type VolumeOverview = {
  readonly name: string;
  /** `ok`, `degraded` or `suspended`. */
  readonly state: string;
  readonly reason: string | null;
  readonly sizeBytes: number;
  readonly allocatedBytes: number | null;
  readonly owner: string;
  readonly writeQuorum: number;
  /** How many mirrors the volume wants, or null if its operator has yet to say. Unset until a volume from before 0.9.0 has had an owner. */
  readonly wantedMirrors?: number | null | undefined;
  /** How many more mirrors it should have in this cluster. */
  readonly missingMirrors: number;
  /** The zones whose loss the volume would not survive now. */
  readonly needsZones: readonly string[];
  readonly mirrors: readonly {
    readonly node: string;
    /** `clean`, `stale` or `resyncing`. */
    readonly state: string;
    /** Why the mirror cannot be read. */
    readonly reason: string | null;
    /** The progress of the mirror's resync, or null if none is running. */
    readonly resync: { readonly changedBytes: number; readonly sentBytes: number } | null;
  }[];
};

export type ObservedVolume = Omit<VolumeOverview, "needsZones">;

/** The totals of the S3 service. Each count stops at 10,000. */
export type S3Overview = {
  readonly buckets: number;
  readonly uploads: number;
  readonly underReplicated: number;
  /** Copies that a node should have and could not restore, although the chunk is not known to be lost. */
  readonly missingCopies: number;
  /** Chunks without any intact copy, as found by the node that has found the most. */
  readonly lostChunks: number;
  /** What erasure coding does, or null if the node that counted did not tell. */
  readonly coding: CodingSummary | null;
  /** How many more disks may be lost before some object may be unreadable. It is negative if that is so now. */
  readonly lossesSurvived: number;
  /** The number of bucket audit records that are not in the log yet. `auditWaitMs` is the age of the oldest. */
  readonly auditBacklog: number;
  readonly auditWaitMs: number;
  /** The first 100 audited buckets. */
  readonly audited: readonly AuditedBucket[];
  /** The 100 webhooks and subscriptions that are furthest behind. */
  readonly subscribers: readonly SubscriberOverview[];
};

export type SubscriberOverview = {
  readonly bucket: string;
  /** `webhook` or `subscription`. */
  readonly type: string;
  readonly name: string;
  /** The changes that wait for it. `waitMs` is the age of the oldest. */
  readonly backlog: number;
  readonly waitMs: number;
  /** The changes that were dropped before it got them, until it is told of the gap. */
  readonly missed: number;
  /** Why its oldest waiting change failed, and the key of that change. */
  readonly failure: string | null;
  readonly key?: string | null | undefined;
};

export type AuditedBucket = {
  readonly name: string;
  readonly records: number;
  /** Records that are not in the log yet. */
  readonly unlogged: number;
};

export type EventOverview = {
  readonly time: string;
  readonly node: string;
  readonly level: string;
  /** The message with its fields, as in the event log. */
  readonly text: string;
};

/** Formats a duration in its two largest units, such as `3d 4h` or `12m 5s`. */
export function roughDuration(ms: number): string {
  const seconds = Math.floor(ms / 1_000);
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3_600)];
  if (hours >= 24) return `${Math.floor(hours / 24)}d ${hours % 24}h`;
  if (hours > 0) return `${hours}h ${minutes % 60}m`;
  return minutes > 0 ? `${minutes}m ${seconds % 60}s` : `${seconds}s`;
}

export const backupAge = (overview: {
  lastBackup?: string | null | undefined;
  time: string;
}): string =>
  overview.lastBackup
    ? `${roughDuration(Math.max(0, Date.parse(overview.time) - Date.parse(overview.lastBackup)))} ago`
    : "none";

/** A note for each zone whose loss would stop Paxos. These are not findings, since there may be only two sites. */
export const zoneVoteWarnings = ({ zones }: Pick<Overview, "zones">): string[] =>
  zones
    .filter(({ paxos }) => zones.length > 1 && !paxos.survives)
    .map(
      ({ name, paxos }) =>
        `without zone ${name}, ${paxos.reason}; no zone should have half of the votes`,
    );
