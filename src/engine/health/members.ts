/**
 * The first part of the health model (docs/operations.md): the state of each node, whether the
 * others reach it, and its own problems. Pure.
 */

import type { NodeStatus } from "../admin/answers.ts";
import { shellQuote, sizeText } from "../base/text.ts";
import { isLowOnInodes } from "../host/disks.ts";
import { METRICS, type MetricName, metricSum } from "../http/metrics.ts";
import type { DrainReservation } from "../paxos/cluster/reservation.ts";
import { diskProblems } from "./disks.ts";
import { votelessAdvice } from "./installation.ts";
import {
  consoleSeenFrom,
  type NodeOverview,
  type ObservedVolume,
  type Problem,
  REQUEST_SERVICES,
} from "./overview.ts";
import {
  isAccessError,
  isAuthorityPending,
  isOldRelease,
  type NodeReport,
  PENDING_AUTHORITY,
} from "./reports.ts";
import { hasDataOnNodeDisk, INODES_FIX, nodeDiskAdvice, nodeStoredBytes } from "./space.ts";

/** A node, with what it reported. The report is empty if it did not answer. */
export type ObservedNode = NodeOverview &
  Pick<NodeReport, "status" | "metrics" | "events"> & {
    /** What is missing from the node's report, or null. A node with an incomplete report counts towards no quorum. */
    readonly gap: string | null;
  };

export type ObservedCluster = {
  readonly cluster: string | null;
  readonly leader: string | null;
  readonly nodes: readonly ObservedNode[];
  /** The members of Paxos. */
  readonly voters: readonly string[];
  /** The members without a vote. They store chunks too. */
  readonly nonVoters: readonly string[];
  /** The members that `node remove` has marked. They get no new chunks. */
  readonly leaving: readonly string[];
  /** The members that `node role` has marked. They take no log entries. */
  readonly closingStorages: readonly string[];
  /** The broken links between nodes that are otherwise reachable. */
  readonly brokenLinks: readonly { readonly from: string; readonly to: string }[];
};

/** The metrics that report faults. */
const FAULT_METRICS: readonly MetricName[] = [
  METRICS.diskLow,
  METRICS.damaged,
  METRICS.logStalled,
  METRICS.diskStalled,
  METRICS.diskFull,
  METRICS.diskSizeBytes,
  METRICS.diskInodes,
  METRICS.diskFreeInodes,
  METRICS.chunkStoreFull,
  METRICS.chunksLost,
  METRICS.chunkCopiesMissing,
];

export function observeCluster(reports: readonly NodeReport[]): ObservedCluster {
  const witness = authoritativeStatus(reports);
  const paxos = witness?.paxos ?? null;
  const leader = witness !== null && isLed(witness, reports) ? (paxos?.leader ?? null) : null;
  const reportOf = (id: string | undefined): NodeReport | undefined =>
    reports.find((each) => each.id === id && each.status !== null) ??
    reports.find((each) => each.id === id);
  const isBroken = (from: string | undefined, to: string): boolean =>
    reportOf(from)?.unreached?.includes(to) === true;
  const zones = new Map(Object.entries(paxos?.zones ?? {}));
  const nodes = (witness?.members ?? []).map(({ id, roles }): ObservedNode => {
    const report = reportOf(id);
    const { status = null, metrics = "", events = [] } = report ?? {};
    const isHeard = leader !== null && paxos !== null && hears(paxos, id);
    const facts =
      report && status ? answeringNode(report, status) : absentNode(report, isHeard, reports);
    const lacksQuorum = status?.missing.some(({ step }) => step === "quorum") === true;
    const isReached =
      leader === null
        ? facts.state !== "down" && !isBroken(witness?.id, id)
        : isHeard && !lacksQuorum && !isBroken(id, leader);
    const gap = report && status ? gapIn(report, status) : "it gives no report";
    const zone = zones.get(id) ?? null;
    return { id, roles, zone, isReached, ...facts, status, metrics, events, gap };
  });
  const reached = nodes.filter(({ isReached }) => isReached).map(({ id }) => id);
  return {
    cluster: witness?.cluster ?? null,
    leader,
    nodes,
    voters: paxos?.members ?? nodes.map(({ id }) => id),
    nonVoters: paxos?.nonVoters ?? [],
    leaving: paxos?.leaving ?? [],
    closingStorages: paxos?.closingStorages ?? [],
    brokenLinks: reached.flatMap((from) =>
      reached.filter((to) => isBroken(from, to)).map((to) => ({ from, to })),
    ),
  };
}

/** Which node `node drain` has reserved for a restart, according to the node with the newest store. */
export function drainReservationOf(nodes: readonly ObservedNode[]): DrainReservation | null {
  const telling = nodes.flatMap(({ status }) => status ?? []);
  const lastOf = ({ paxos, ready }: NodeStatus): number => (ready ? (paxos?.last ?? 0) : 0);
  return telling.sort((a, b) => lastOf(b) - lastOf(a))[0]?.reserved ?? null;
}

/** Whether the node that `node drain` reserved has restarted since, and is ready. */
export const isDrainedNodeBack = (
  nodes: readonly ObservedNode[],
  { id, run }: DrainReservation,
): boolean =>
  nodes.some((node) => node.id === id && node.status?.ready === true && node.status.run !== run);

/** What a node's report lacks. A damaged log is reported as damage instead. */
function gapIn({ metrics, unreached }: NodeReport, status: NodeStatus): string | null {
  const { id, paxos, log, damage } = status;
  const lacking = [
    ...(paxos === null ? ["its store"] : []),
    ...(log === null && !damage.some(({ part }) => part === "log") ? ["its log"] : []),
    ...(log?.primary === id && log.merge === undefined ? ["the merge"] : []),
    ...(unreached === null ? ["its links"] : []),
    ...FAULT_METRICS.filter((name) => metricSum(metrics, name) === null),
  ];
  return lacking.length === 0 ? null : `it does not report ${lacking.join(", ")}`;
}

/**
 * Whether a node hears from `id`. Only Paxos members are reported as silent. A config also lists nodes
 * that are invited, or that await replacement after a recovery.
 */
const hears = (
  { silent, members, nonVoters }: NonNullable<NodeStatus["paxos"]>,
  id: string,
): boolean => !silent.includes(id) && [...members, ...nonVoters].includes(id);

/** Whether a node knows a leader, and waits for nothing but the cluster secret, which a quorum does not need. */
const hasQuorum = ({ paxos, missing }: NodeStatus): boolean =>
  paxos?.leader != null && missing.every(({ step }) => step === "secret");

/** Whether a node has a working leader. Followers still name a dead one for a moment, before they elect another. */
function isLed(status: NodeStatus, reports: readonly NodeReport[]): boolean {
  const leader = status.paxos?.leader ?? "";
  const isSilent =
    !reports.some((each) => each.status?.id === leader) &&
    reports.some((each) => each.status === status && each.unreached?.includes(leader) === true);
  return hasQuorum(status) && !isSilent;
}

/** The status whose view of the cluster counts: the leader's, or else that of one of its followers. */
function authoritativeStatus(reports: readonly NodeReport[]): NodeStatus | null {
  const statuses = reports.flatMap(({ status }) => status ?? []);
  const leading = statuses.find(({ paxos }) => paxos?.isSettledLeader) ?? [];
  return (
    [leading, ...statuses].flat().find((status) => isLed(status, reports)) ?? statuses[0] ?? null
  );
}

type NodeFacts = Omit<NodeOverview, "id" | "roles" | "zone" | "isReached">;

function absentNode(
  report: NodeReport | undefined,
  isHeard: boolean,
  reports: readonly NodeReport[],
): NodeFacts {
  const unknown = { version: null, uptimeMs: null, applied: null, logSize: null, sync: null };
  const machine = { disk: null, disks: [], certificateExpires: null, requests: null };
  const rest = {
    admin: report?.admin ?? null,
    console: undefined,
    sealKeyId: undefined,
    ...unknown,
    ...machine,
    s3: null,
  };
  if (report === undefined)
    return isHeard
      ? { state: "up", detail: null, ...rest }
      : { state: "down", detail: "the other nodes do not hear from it", ...rest };
  const detail = isAuthorityPending(reports, report.error)
    ? `it runs, but ${PENDING_AUTHORITY}`
    : (report.error?.message ?? null);
  return {
    state:
      isHeard || isAccessError(report.error) || isOldRelease(report.error) ? "unreachable" : "down",
    detail,
    ...rest,
  };
}

function answeringNode({ admin, metrics }: NodeReport, status: NodeStatus): NodeFacts {
  const { ready, missing, version, uptimeMs } = status;
  const sync = missing.find(({ step }) => step === "sync");
  const sum = (name: Parameters<typeof metricSum>[1], label?: string): number =>
    metricSum(metrics, name, label) ?? 0;
  const totalBytes = metricSum(metrics, METRICS.diskSizeBytes);
  const requests = REQUEST_SERVICES.map((service) => [
    service,
    {
      count: sum(`${METRICS.requestSeconds}_count`, service),
      failed: sum(METRICS.requestErrors, service),
      seconds: sum(`${METRICS.requestSeconds}_sum`, service),
    },
  ]);
  return {
    state: ready ? "ready" : sync === undefined ? "waiting" : "syncing",
    detail: ready ? null : missing.map(({ detail }) => detail).join("; "),
    admin,
    console: consoleSeenFrom(admin, status.addresses.console),
    version,
    uptimeMs,
    applied: status.paxos?.applied ?? null,
    logSize: status.log?.verifiedSize ?? null,
    sync: sync === undefined ? null : { percent: sync.percent, etaMs: sync.etaMs },
    disk:
      totalBytes === null
        ? null
        : {
            freeBytes: sum(METRICS.diskFreeBytes),
            totalBytes,
            freeInodes: sum(METRICS.diskFreeInodes),
            totalInodes: sum(METRICS.diskInodes),
          },
    disks: status.disks.map((disk) => ({
      freeInodes: undefined,
      totalInodes: undefined,
      sameAs: undefined,
      isStranded: undefined,
      ...disk,
    })),
    certificateExpires: status.security.certificateExpires,
    sealKeyId: status.security.sealKeyId ?? null,
    requests: Object.fromEntries(requests),
    s3: {
      isServing: ready && sum(METRICS.s3Listening) === 1 && !status.secret.isWrong,
      requests: sum(METRICS.s3Requests),
      failedRequests: sum(METRICS.s3Requests, "5"), // "5" matches only 5xx statuses: no operation's name begins with a digit
      writtenBytes: sum(METRICS.chunkIoBytes, "written"),
      readBytes: sum(METRICS.chunkIoBytes, "read"),
      storedBytes: metricSum(metrics, METRICS.chunkBytes, "live"),
      garbageBytes: metricSum(metrics, METRICS.chunkBytes, "waiting"),
    },
  };
}

/** Whether a gauge in the node's metrics is 1. A missing gauge counts as unset, and `gapIn` reports it. */
export const isGaugeSet = ({ metrics }: ObservedNode, name: MetricName, label?: string): boolean =>
  metricSum(metrics, name, label) === 1;

/** Whether the node's file system is out of inodes. One without a fixed number reports 0 of 0, and never is. */
export const hasNoInodes = ({ disk }: ObservedNode): boolean =>
  disk !== null && disk.totalInodes > 0 && disk.freeInodes === 0;

const FIREWALL_FIX =
  "check the peer addresses and firewalls between them; if one was removed from the cluster, stop it";

export const cannotReachText = (from: string, to: string): string =>
  `node ${from} cannot reach node ${to}`;

/** The node that can take the log from a primary that is leaving, which a failover can bring about. */
function successorIn({ nodes, leaving }: ObservedCluster): string | undefined {
  const staying = nodes.filter(({ id, state }) => state === "ready" && !leaving.includes(id));
  // The roles may predate a promotion, after which the old primary is a secondary.
  return staying.find(({ roles }) => roles.includes("secondary") || roles.includes("primary"))?.id;
}

export function nodeProblems(
  seen: ObservedCluster,
  volumes: readonly ObservedVolume[],
  primary: string | undefined,
  time: Date,
): Problem[] {
  const { nodes, leader, leaving, closingStorages, brokenLinks } = seen;
  const states = nodes.flatMap(({ id: node, state, detail, isReached, status, gap }): Problem[] => {
    if (detail !== null) {
      const text = `node ${node} is ${state}: ${detail}`;
      const fix = status?.missing.some(({ step }) => step === "replace")
        ? votelessAdvice(node, status)
        : status !== null
          ? "deal with the other findings first, then follow it with `cairn status --watch`"
          : "start it, or check the way to its admin port";
      const steps = status?.missing.map(({ step }) => step).join(", ");
      const gist = `node ${node} is ${state}${steps ? ` (${steps})` : ""}`;
      return [{ check: status !== null ? "health" : "reachability", node, text, gist, fix }];
    }
    if (isReached && gap !== null) {
      const text = `the state of node ${node} is unknown: ${state === "up" ? "it was not asked" : gap}`;
      const fix =
        state === "up" ? "add its address to --cluster" : "if that lasts, read its event log";
      return [{ check: "health", node, text, gist: `the state of node ${node} is unknown`, fix }];
    }
    if (isReached || leader === null) return [];
    const text = `node ${node} is cut off: it and the leader, ${leader}, do not reach each other both ways`;
    return [
      { check: "reachability", node, text, gist: `node ${node} is cut off`, fix: FIREWALL_FIX },
    ];
  });
  const links = brokenLinks.map(({ from, to }): Problem => {
    const text = cannotReachText(from, to);
    return { check: "reachability", node: from, text, gist: text, fix: FIREWALL_FIX };
  });
  const removals = leaving.map((node): Problem => {
    const again = `if \`cairn node remove ${shellQuote(node)}\` was interrupted, run it again, or with --cancel`;
    const successor = node === primary ? successorIn(seen) : undefined;
    const fix =
      successor === undefined
        ? again
        : `it has become the log's primary, so first run \`cairn log promote ${shellQuote(successor)}\`; then, ${again}`;
    const text = `node ${node} is being removed, and takes no new objects or log entries; ${fix}`;
    return { check: "health", node, text, gist: `node ${node} is being removed`, fix };
  });
  const closings = closingStorages.map((node): Problem => {
    const name = shellQuote(node);
    const fix = `if \`cairn node role ${name} remove storage\` was interrupted, run it again, or \`cairn node role ${name} add storage\``;
    const gist = `node ${node} is giving up the storage role`;
    return { check: "health", node, text: `${gist}, and takes no log entries; ${fix}`, gist, fix };
  });
  return [
    ...states,
    ...links,
    ...removals,
    ...closings,
    ...nodes.flatMap((node) => localProblems(node, volumes, time)),
  ];
}

/** Problems of a node that do not show in its readiness. */
function localProblems(
  seen: ObservedNode,
  volumes: readonly ObservedVolume[],
  time: Date,
): Problem[] {
  const { id: node, status, disk, certificateExpires } = seen;
  const problems: Problem[] = [];
  const add = (check: Problem["check"], gist: string, text: string, fix: string): void =>
    void problems.push({ check, node, text, gist, fix });
  for (const { part, detail, repair, isRepairing } of status?.damage ?? []) {
    const next = isRepairing ? "it is being repaired" : `run \`${repair}\``;
    const text = `the ${part} of node ${node} is damaged: ${detail}; ${next}`;
    add("health", `the ${part} of node ${node} is damaged`, text, `${next}; check its disk`);
  }
  const voteless = status?.paxos?.voteless ?? null;
  if (voteless !== null && status?.ready) {
    const help = status.installation?.peers ? "" : "; see `cairn help node replace`";
    const text = `node ${node} has no vote: ${voteless}${help}`;
    add("health", `node ${node} has no vote`, text, votelessAdvice(node, status));
  }
  if (isGaugeSet(seen, METRICS.diskStalled))
    add(
      "disk",
      `the disk of node ${node} is stalled`,
      `the disk of node ${node} is stalled: writes to its store do not finish`,
      "check the disk and the kernel's log",
    );
  const isNamed = (folder: string): boolean =>
    seen.disks.some(({ dir, state }) => state === "stalled" && dir.endsWith(`/${folder}`));
  const holdings = nodeStoredBytes(node, seen.metrics, volumes);
  problems.push(...diskProblems(node, seen.disks, holdings));
  for (const folder of ["volumes", "chunks"])
    if (isGaugeSet(seen, METRICS.dataDiskStalled, folder) && !isNamed(folder))
      add(
        "disk",
        `the disk of node ${node} that has ${folder}/ is stalled`,
        `the disk of node ${node} that has ${folder}/ is stalled: calls on its files do not finish`,
        "check the disk and the kernel's log",
      );
  if (isGaugeSet(seen, METRICS.diskLow)) {
    const free = disk && ` (${sizeText(disk.freeBytes)} of ${sizeText(disk.totalBytes)} free)`;
    add(
      "disk",
      `node ${node} is low on disk space`,
      `node ${node} is low on disk space${free ?? ""}, and rejects new log entries`,
      nodeDiskAdvice(seen.disks, holdings),
    );
  }
  const { freeInodes = 0, totalInodes = 0 } = disk ?? {};
  if (isLowOnInodes({ freeInodes, totalInodes }))
    add(
      "disk",
      `node ${node} is low on inodes`,
      `node ${node} has ${freeInodes} of ${totalInodes} inodes free; without any it cannot create files`,
      hasDataOnNodeDisk(seen.disks)
        ? INODES_FIX
        : "delete files on that file system, or move the node to one with more inodes",
    );
  for (const { key, value, option } of status?.missingSettings ?? []) {
    const gist = `node ${node} lacks ${key}`;
    const fix = `start it with --${option}, or give that up with an empty --${option}=`;
    add("ports", gist, `${gist}, which was ${value} on its former disk; ${fix}`, fix);
  }
  if (Date.parse(certificateExpires ?? "") <= time.getTime()) {
    const text = `the certificate of node ${node} expired at ${certificateExpires}`;
    add(
      "ports",
      `the certificate of node ${node} has expired`,
      text,
      "renew it, and the node takes up the new files by itself",
    );
  }
  return problems;
}
