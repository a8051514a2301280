/**
 * A node's report on itself: `/status` as one object and `/metrics` as time-series values
 * (docs/http-api.md). It only formats what the node's parts report. Never contacts another node or
 * changes anything.
 */

import type { nodeStatus } from "../admin/answers.ts";
import type { Sent } from "../admin/shape.ts";
import { toHex } from "../base/bytes.ts";
import type { Health } from "../http/health.ts";
import type { Metric } from "../http/metrics.ts";
import { gauge, METRICS } from "../http/metrics.ts";
import type { LogStatus, MergeStatus } from "../log/api/status.ts";
import { isNonVoter, leavingOf, nonVotersOf, placesOf } from "../paxos/cluster-map.ts";
import type { ReplicaFacts } from "../paxos/paxos.ts";
import type { NodeConfig } from "./config/config.ts";
import { hasLogKey } from "./config/log-key.ts";
import { urlOf } from "./config/security-config.ts";
import type { DiskSpace } from "./daemon/disk-watch.ts";
import type { DamageRegistry } from "./damage.ts";
import type { Listener } from "./link/listener.ts";
import type { Replica } from "./replica/replica.ts";

/** A node's current state. Null parts are not open yet, or no longer. */
export type NodeView = {
  readonly node: NodeConfig;
  readonly version: string;
  readonly uptimeMs: number;
  /** Where it answers. */
  readonly addresses: {
    readonly etcd: string | null;
    readonly admin: string;
    readonly peer: string;
    readonly log: string;
    readonly nbd: string | null;
  };
  readonly health: Health;
  readonly log: LogStatus | null;
  readonly replica: Replica | null;
  readonly listener: Listener | null;
  /** How often each mark occurred. */
  readonly marks: ReadonlyMap<string, number>;
  readonly isSpaceLow: boolean;
  readonly space: DiskSpace | null;
  readonly damage: DamageRegistry;
};

/**
 * The replica's facts. A store that is being replaced is a mixture of two, so it reports no
 * versions until it is complete.
 */
function factsOf(replica: Replica): ReplicaFacts {
  const facts = replica.facts();
  return facts.phase === "syncing" ? { ...facts, first: 0, last: 0, applied: 0 } : facts;
}

/** The stages of the log's entries on this node. */
const SIZES = ["order", "stored", "verified", "published", "cosigned"] as const;
/** The stages of the replica's versions. */
const VERSIONS = ["first", "last", "applied"] as const;

export function statusOf({
  node,
  version,
  uptimeMs,
  addresses,
  health,
  log,
  replica,
  listener,
}: NodeView): Sent<
  Omit<
    typeof nodeStatus,
    | "security"
    | "descriptors"
    | "secret"
    | "backup"
    | "disks"
    | "isFinalized"
    | "run"
    | "reserved"
    | "knowsUnfinished"
  >
> {
  return {
    id: node.self.name,
    cluster: toHex(node.clusterId),
    version,
    pid: process.pid,
    dir: node.dir,
    uptimeMs,
    timeMs: Date.now(),
    roles: node.self.roles,
    ...health,
    damage: health.damage ?? [],
    addresses,
    members: node.members.map(({ name, roles, admin }) => ({
      id: name,
      roles,
      admin: urlOf(node, admin),
      ...(replica !== null && isNonVoter(replica.map(), name) ? { votes: false } : {}),
    })),
    log,
    paxos: replica === null ? null : paxosOf(replica),
    sync: replica === null ? null : { ...replica.sync(), explain: replica.explainSync() },
    canTakeOver: node.merge.failover === "auto" && hasLogKey(node),
    links: listener?.stats() ?? null,
  };
}

function paxosOf(replica: Replica): Sent<typeof nodeStatus.paxos> {
  return {
    ...factsOf(replica),
    members: replica.memberIds(),
    nonVoters: nonVotersOf(replica.map()).map(({ id }) => id),
    leaving: leavingOf(replica.map()),
    zones: Object.fromEntries(
      placesOf(replica.map()).flatMap(({ id, zone }) => (zone === "" ? [] : [[id, zone]])),
    ),
    silent: replica.silent(),
    isMember: replica.isMember(),
    voteless: replica.voteless(),
    trim: replica.trim(),
  };
}

export function metricsOf({
  uptimeMs,
  health,
  log,
  replica,
  marks,
  isSpaceLow,
  space,
  damage,
}: NodeView): readonly Metric[] {
  const sizes =
    log === null
      ? []
      : SIZES.map((state) => ({ labels: { state }, value: log[`${state}Size`] ?? 0 }));
  const positions = Object.entries(log?.merge?.positions ?? {});
  return [
    gauge("cairn_ready", "1 when the node is ready.", health.ready),
    gauge("cairn_uptime_seconds", "Seconds since the node started.", uptimeMs / 1_000),
    gauge(METRICS.memoryBytes, "Resident memory of the node's process.", process.memoryUsage.rss()),
    gauge(METRICS.diskLow, "1 while new entries are refused for lack of space.", isSpaceLow),
    ...(space === null ? [] : spaceMetrics(space)),
    ...damage.metrics(),
    {
      name: "cairn_log_size_entries",
      type: "gauge",
      help: "Entries of the log on this node, by stage.",
      samples: sizes,
    },
    {
      name: "cairn_merge_position_entries",
      type: "gauge",
      help: "Entries that a secondary has verified.",
      samples: positions.map(([secondary, value]) => ({ labels: { secondary }, value })),
    },
    ...(log?.merge === undefined ? [] : witnessMetrics(log.merge)),
    ...(replica === null ? [] : paxosMetrics(replica)),
    {
      name: "cairn_marks_total",
      type: "counter",
      help: "How often each named trace event (mark) occurred.",
      samples: [...marks].map(([mark, value]) => ({ labels: { mark }, value })),
    },
  ];
}

const witnessMetrics = ({ witnesses, withheld }: MergeStatus): readonly Metric[] => [
  gauge(
    "cairn_log_withheld",
    "On the primary: 1 while a signed checkpoint is not published, for lack of witnesses.",
    withheld !== null,
  ),
  {
    name: "cairn_log_witness_failing",
    type: "gauge",
    help: "1 if a witness did not cosign when it last answered or timed out.",
    samples: witnesses.map(({ name, error }) => ({
      labels: { witness: name },
      value: Number(error !== null),
    })),
  },
];

const spaceMetrics = (space: DiskSpace): readonly Metric[] => [
  gauge(METRICS.diskFull, "1 while the store has no room for puts.", space.isFull),
  gauge(METRICS.diskFreeBytes, "Free space for the node's directory.", space.freeBytes),
  gauge(METRICS.diskSizeBytes, "Size of that file system.", space.totalBytes),
  gauge(METRICS.diskFreeInodes, "Its free inodes.", space.freeInodes),
  gauge(METRICS.diskInodes, "All its inodes; 0 if it has no fixed number.", space.totalInodes),
];

function paxosMetrics(replica: Replica): readonly Metric[] {
  const facts = factsOf(replica);
  return [
    gauge("cairn_paxos_leading", "1 while this node leads and may decide.", facts.isSettledLeader),
    gauge(
      "cairn_paxos_voteless",
      "1 while this node's disk has no vote; see `cairn help node replace`.",
      replica.voteless() !== null,
    ),
    gauge(
      "cairn_paxos_epoch",
      "The newest election epoch that this node knows; an even number once settled.",
      facts.epoch,
    ),
    {
      name: "cairn_paxos_version",
      type: "gauge",
      help: "Versions of the replicated store: the oldest held, the newest chosen, the newest applied.",
      samples: VERSIONS.map((state) => ({ labels: { state }, value: facts[state] })),
    },
  ];
}
