/**
 * What a simulated node reports on itself. The functions of `operations/report.ts` build it, as on a
 * real node. Only the facts of the machine are made up here. Nothing here changes the world.
 */
import type { nodeStatus } from "../../admin/answers.ts";
import type { NodeId } from "../../base/ids.ts";
import type { SentJson } from "../../base/shape.ts";
import { metricsText } from "../../http/metrics.ts";
import type { MergeConfig } from "../../log/merge/config.ts";
import {
  damagedMetric,
  metricsOf,
  type NodeView,
  statusOf,
  timingMetrics,
} from "../../operations/report.ts";
import { s3Metrics } from "../../s3/admin/routes.ts";
import { adminNodeOf } from "./admin-transport.ts";
import type { RunningNode } from "./running-node.ts";

const SIMULATED = "simulated";

function rolesOf(id: NodeId, config: MergeConfig): NodeView["members"][number]["roles"] {
  const holders = [
    ["primary", [config.primary]],
    ["secondary", config.secondaries],
    ["storage", config.storages],
    ["frontend", config.frontends],
  ] as const;
  return holders.flatMap(([role, ids]) => (ids.includes(id) ? [role] : []));
}

/** The members in the node's config. */
export function membersOf(node: RunningNode): NodeView["members"] {
  const config = node.services.log.config(node.self);
  return node.configured().map((id) => ({ ...adminNodeOf(id), roles: rolesOf(id, config) }));
}

function viewOf(node: RunningNode): NodeView {
  const { self, world, services } = node;
  const config = services.log.config(self);
  const isFull = world.node(self).faults.full !== false;
  const { freeBytes, totalBytes } = world.filesOf(self).space();
  return {
    id: self,
    cluster: services.paxos.log.toHex(),
    version: SIMULATED,
    uptimeMs: node.uptimeMs,
    timeMs: node.timeMs(),
    roles: rolesOf(self, config),
    members: membersOf(node),
    health: node.health(),
    log: node.isLogClosed() ? null : services.log.statusOf(self),
    replica: node.replica,
    isSpaceLow: isFull,
    space: { isFull, freeBytes: isFull ? 0 : freeBytes, totalBytes, freeInodes: 0, totalInodes: 0 },
  };
}

export const simulatedStatus = (node: RunningNode): SentJson<typeof nodeStatus> => ({
  ...statusOf(viewOf(node)),
  pid: node.process ?? 0,
  missingSettings: undefined,
  addresses: { log: SIMULATED, nbd: SIMULATED, etcd: null, console: undefined },
  security: {
    certificateExpires: null,
    publicCerts: undefined,
    listen: { s3: SIMULATED },
    oldTokens: [],
    sealKeyId: null,
    clientCaPorts: [],
    authority: null,
  },
  descriptors: { limit: 0, clients: 0, clientsMax: 0 },
  secret: { id: null, isAgreed: true, isWrong: false, unreadableKeys: 0 },
  backup: null,
  isTrial: undefined,
  disks: node.disks.status(),
  isFinalized: node.finalizer.status(),
  run: node.run,
  canTakeOver: node.services.log.canTakeOver(node.self),
  runsMerge: true,
  takesAttach: false,
  reserved: node.reservations.status(),
  stopWait: node.stopNotice.status() ?? undefined,
  knowsUnfinished: true,
  fingerprint: SIMULATED,
  scrubAgesMs: {},
  timings: node.timings(),
  installation: undefined,
});

export function simulatedMetrics(node: RunningNode): string {
  const view = viewOf(node);
  const { table, isServing } = node.s3;
  return metricsText([
    ...metricsOf(view),
    damagedMetric(view.health.damage ?? []),
    ...s3Metrics(table, { counts: new Map() }, isServing, view.health.ready),
    ...node.monitor.metrics(node.monotonicMs()),
    ...timingMetrics(node.timings()),
  ]);
}
