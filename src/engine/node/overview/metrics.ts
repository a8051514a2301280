/**
 * The health model as Prometheus metrics, for `GET /overview/metrics` (docs/monitoring.md).
 */

import type { Overview, State } from "../../health/overview.ts";
import type { Metric } from "../../http/metrics.ts";
import { gauge } from "../report.ts";

const LEVELS: Readonly<Record<State, number>> = { healthy: 0, degraded: 1, unavailable: 2 };
const LEGEND = "0 healthy, 1 degraded, 2 unavailable.";

export const overviewMetrics = ({
  state,
  services,
  problems,
  nodes,
  quorums,
  s3,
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
    name: "cairn_cluster_node_reached",
    type: "gauge",
    help: "1 while the other nodes reach this one.",
    samples: nodes.map(({ id, isReached }) => ({ labels: { node: id }, value: Number(isReached) })),
  },
  {
    name: "cairn_cluster_quorum_margin",
    type: "gauge",
    help: "How many more nodes a quorum can lose. Below 0 it is lost.",
    samples: quorums.map(({ name, margin }) => ({ labels: { quorum: name }, value: margin })),
  },
];
