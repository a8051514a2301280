/**
 * The metrics of revisions, leases and watches for the admin port, and of the node under etcd's names
 * for the etcd port.
 */
import { unlessFailed } from "../../base/errors.ts";
import { gauge, type Metric, metric } from "../../http/metrics.ts";
import type { RevisionStore } from "../../kv/etcd/store.ts";
import type { Replica } from "../replica/replica.ts";

const counter = (name: string, help: string, value: number): Metric =>
  metric("counter", name, help, [{ value }]);

export const leaderMetric = (count: number): Metric =>
  counter(
    "cairn_paxos_leader_changes_total",
    "Elected leaders that this node has seen. Failed elections do not count.",
    count,
  );

export function kvMetrics(store: RevisionStore): Metric[] {
  // The state is null while the store has no revisions, or cannot be read. Other metrics say why.
  const state = unlessFailed(() => store.state());
  const watches = gauge(
    "cairn_kv_watches",
    "Watches of etcd clients on this node.",
    store.watches.count,
  );
  if (state === null) return [watches];
  return [
    gauge("cairn_kv_revision", "The newest revision.", state.revision),
    gauge("cairn_kv_leases", "Leases in the cluster.", state.leaseCount),
    watches,
  ];
}

export function metricsAsEtcd(
  store: RevisionStore,
  replica: Replica,
  leaderChanges: number,
): Metric[] {
  const { isSettledLeader, last, applied } = replica.facts();
  // The state is null while the store has no revisions, or cannot be read. Other metrics say why.
  const state = unlessFailed(() => store.state());
  const { user, system } = process.cpuUsage();
  return [
    gauge("etcd_server_has_leader", "1 while this node knows a leader.", replica.hasQuorum()),
    gauge("etcd_server_is_leader", "1 on the leader.", isSettledLeader),
    counter(
      "etcd_server_leader_changes_seen_total",
      "Leaders that this node has seen.",
      leaderChanges,
    ),
    gauge("etcd_server_proposals_committed_total", "The last chosen version.", last),
    gauge("etcd_server_proposals_applied_total", "The last version in the store.", applied),
    gauge("etcd_debugging_mvcc_watcher_total", "Watches on this node.", store.watches.count),
    ...(state === null
      ? []
      : [
          gauge("etcd_debugging_mvcc_current_revision", "The newest revision.", state.revision),
          gauge("etcd_debugging_mvcc_compact_revision", "The last compaction.", state.compacted),
        ]),
    gauge("process_resident_memory_bytes", "Resident memory.", process.memoryUsage.rss()),
    counter("process_cpu_seconds_total", "CPU time of all threads.", (user + system) / 1e6),
  ];
}
