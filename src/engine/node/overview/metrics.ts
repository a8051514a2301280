/**
 * The health model as Prometheus metrics, for `GET /overview/metrics` (docs/operations.md).
 */

import type { Overview, ServiceState } from "../../health/overview.ts";
import { gauge, type Metric } from "../../http/metrics.ts";

const LEVELS: Readonly<Record<ServiceState, number>> = {
  healthy: 0,
  degraded: 1,
  unknown: 1,
  unavailable: 2,
};
const LEGEND = "0 healthy, 1 degraded, 2 unavailable.";

export const overviewMetrics = ({
  state,
  services,
  problems,
  slow,
  nodes,
  quorums,
  s3,
  zones,
}: Overview): Metric[] => [
  gauge("cairn_cluster_state", `The cluster: ${LEGEND}`, LEVELS[state]),
  gauge("cairn_cluster_problems", "Problems that `cairn status` lists.", problems.length),
  ...(s3 === null
    ? []
    : [
        gauge(
          "cairn_cluster_chunks_under_replicated",
          "Chunks with too few copies.",
          s3.underReplicated,
        ),
        gauge(
          "cairn_cluster_chunks_losses_survived",
          "Further lost disks that the weakest object survives.",
          s3.lossesSurvived,
        ),
        gauge(
          "cairn_cluster_coding_saved_bytes",
          "Disk space that erasure coding saves against copies.",
          s3.coding?.savedBytes ?? 0,
        ),
        gauge(
          "cairn_cluster_unconverted_bytes",
          "The size of the chunks that await a conversion between copies and shards.",
          s3.coding?.unconverted.bytes ?? 0,
        ),
      ]),
  {
    name: "cairn_cluster_service_state",
    type: "gauge",
    help: `Each service: ${LEGEND}`,
    samples: Object.entries(services).map(([service, each]) => ({
      labels: { service },
      value: LEVELS[each.state],
    })),
  },
  {
    name: "cairn_cluster_service_unknown",
    type: "gauge",
    help: "1 while the state of a service is unknown for lack of a report. It then counts as degraded.",
    samples: Object.entries(services).map(([service, each]) => ({
      labels: { service },
      value: Number(each.state === "unknown"),
    })),
  },
  {
    name: "cairn_cluster_node_reached",
    type: "gauge",
    help: "1 while the other nodes reach this one.",
    samples: nodes.map(({ id, isReached }) => ({ labels: { node: id }, value: Number(isReached) })),
  },
  {
    name: "cairn_cluster_slow_part_seconds",
    type: "gauge",
    help: "The flush time, round trip or timer delay of each part that `cairn status` calls slow.",
    samples: slow.map(({ kind, node, name, ms }) => ({
      labels: { kind, node, name: name ?? "" },
      value: Math.round(ms) / 1_000,
    })),
  },
  {
    name: "cairn_cluster_quorum_margin",
    type: "gauge",
    help: "How many more nodes a quorum is known to be able to lose. Below 0 it is lost, or unknown.",
    samples: quorums.map(({ name, margin }) => ({ labels: { quorum: name }, value: margin })),
  },
  {
    name: "cairn_cluster_zone_survivable",
    type: "gauge",
    help: "1 while all four services are known to survive the loss of this zone.",
    samples: zones.map(({ name, survives }) => ({
      labels: { zone: name },
      value: Number(survives),
    })),
  },
];
