/**
 * The health model (docs/operations.md): turns the nodes' reports into the state of each service
 * and the problems that an operator should look at. `cairn status`, `doctor`, `node drain`, the page
 * and the cluster's metrics all show its result. A report that is missing is a problem, and leaves
 * the services that depend on it `unknown`. Pure.
 */

import type { NodeStatus } from "../admin/answers.ts";
import { pluralized } from "../base/text.ts";
import { METRICS, type MetricName, metricSum } from "../http/metrics.ts";
import { clockProblems } from "./clocks.ts";
import { codingWords, fewCopiesAdvice, survivalText } from "./coding.ts";
import {
  drainReservationOf,
  isDrainedNodeBack,
  isGaugeSet,
  nodeProblems,
  type ObservedCluster,
  type ObservedNode,
  observeCluster,
} from "./members.ts";
import type {
  EventOverview,
  LogOverview,
  ObservedVolume,
  Overview,
  Problem,
  S3Overview,
  ScrubAges,
  ServiceName,
  ServiceState,
} from "./overview.ts";
import {
  assessQuorums,
  faultyMembers,
  isQuorumLost,
  type JudgedQuorum,
  LOG_PRIMARY,
  LOG_SECONDARIES,
  LOG_STORAGE,
  lossesSurvivedBy,
  quorumFix,
  quorumGist,
  quorumText,
} from "./quorums.ts";
import { refillText } from "./refill.ts";
import type { ClusterReports, S3Counts } from "./reports.ts";
import { assessSigning } from "./signing.ts";
import { slowParts } from "./slow-parts.ts";
import { subscriberProblems } from "./subscribers.ts";
import { unfinishedProblems } from "./unfinished.ts";
import {
  overdueSnapshotProblems,
  VOLUME_PROBLEMS_MAX,
  volumeProblem,
  volumeProblems,
  volumesOf,
} from "./volumes.ts";
import { assessZones } from "./zones.ts";

const VOLUMES_MAX = 100;
const EVENTS_MAX = 100;

/** An overview, and the details that commands need beside it. */
export type Assessment = Pick<ObservedCluster, "brokenLinks" | "nodes"> & {
  /** Whether no node reported the S3 totals, such as buckets and under-replicated chunks. */
  readonly isS3Unknown: boolean;
  /** Where the files of the chunks are, or null with `isS3Unknown`. */
  readonly spreads: S3Counts["spreads"] | null;
  readonly overview: Overview;
  readonly problems: readonly Problem[];
  /** All quorums, including those of the volumes. */
  readonly quorums: readonly JudgedQuorum[];
};

type Verdict = {
  readonly state: ServiceState;
  readonly summary: string;
  readonly problems: readonly Problem[];
};

export const assessHealth = (gathered: ClusterReports, time: Date): Overview =>
  assessInDetail(gathered, time).overview;

export function assessInDetail(gathered: ClusterReports, time: Date): Assessment {
  const seen = observeCluster(gathered.reports);
  const { cluster, leader, nodes, brokenLinks } = seen;
  const volumes = gathered.volumes && volumesOf(gathered.volumes);
  const isS3Unknown = gathered.s3 === null;
  const s3 = gathered.s3 === null ? null : s3Of(seen, gathered.s3, time);
  const logStatus = logStatusOf(seen);
  const quorums = assessQuorums(seen, logStatus, volumes ?? [], gathered.s3);
  const of = (service: ServiceName): JudgedQuorum[] =>
    quorums.filter((each) => each.service === service);
  const log = assessLog(seen, logStatus, of("log"));
  const unfinished = gathered.unfinished && unfinishedProblems(gathered.unfinished);
  const verdicts = {
    kv: degradedBy(assessKv(seen, of("kv")), unfinished?.kv),
    log,
    volumes: degradedBy(assessVolumes(seen, volumes, of("volumes")), [
      ...(unfinished?.volumes ?? []),
      ...overdueSnapshotProblems(gathered.volumes ?? []),
    ]),
    s3: degradedBy(assessS3(seen, s3, isS3Unknown, of("s3")), unfinished?.s3),
  };
  const problems = [
    ...nodeProblems(seen, volumes ?? [], logStatus?.primary, time),
    ...clockProblems(gathered.reports),
    ...waitingStops(nodes),
    ...Object.values(verdicts).flatMap((verdict) => verdict.problems),
  ];
  if (leader !== null && unfinished === null) problems.push(UNFINISHED_UNKNOWN);
  if (leader !== null && problems.length === 0) problems.push(...unexplained(verdicts));
  const zones = assessZones({ seen, quorums, log: logStatus, s3: gathered.s3, volumes });
  const reserved = drainReservationOf(nodes);
  const brief = ({ state, summary }: Verdict): Omit<Verdict, "problems"> => ({ state, summary });
  const overview: Overview = {
    state: leader === null ? "unavailable" : problems.length > 0 ? "degraded" : "healthy",
    time: time.toISOString(),
    cluster,
    leader,
    services: {
      kv: brief(verdicts.kv),
      log: brief(log),
      volumes: brief(verdicts.volumes),
      s3: brief(verdicts.s3),
    },
    problems: problems.map(({ text }) => text),
    isOnlyLogHeld: (log.isHeld && problems.length === 1) || undefined,
    slow: slowParts(nodes),
    nodes: nodes.map(
      ({ status: _status, metrics: _metrics, events: _events, gap: _gap, ...node }) => node,
    ),
    quorums: quorums.filter(({ service }) => service !== "volumes").map(quorumOverview),
    log: log.overview,
    volumes:
      volumes?.slice(0, VOLUMES_MAX).map((volume) => ({
        ...volume,
        needsZones: zones
          .filter(({ lostVolumes }) => lostVolumes.has(volume.name))
          .map(({ name }) => name),
      })) ?? null,
    volumeCount: volumes?.length ?? 0,
    s3,
    lastBackup:
      nodes
        .flatMap(({ status }) => status?.backup?.time ?? [])
        .sort()
        .at(-1) ?? null,
    isTrial: nodes.some(({ status }) => status?.isTrial) || undefined,
    scrubAgesMs: oldestScrubs(nodes),
    awaitsFinalize: nodes.length > 0 && nodes.every(({ status }) => status?.isFinalized === false),
    reserved: reserved === null || isDrainedNodeBack(nodes, reserved) ? null : reserved.id,
    zones: zones.map(({ lostVolumes: _, ...zone }) => zone),
    events: eventsOf(nodes),
  };
  const spreads = gathered.s3?.spreads ?? null;
  return { overview, problems, quorums, brokenLinks, nodes, isS3Unknown, spreads };
}

function oldestScrubs(nodes: readonly ObservedNode[]): ScrubAges {
  const oldest = new Map<string, number | null>();
  for (const { status } of nodes)
    for (const [part, ageMs] of Object.entries(status?.scrubAgesMs ?? {})) {
      const otherMs = oldest.get(part);
      oldest.set(part, ageMs === null || otherMs === null ? null : Math.max(ageMs, otherMs ?? 0));
    }
  return Object.fromEntries(oldest);
}

const waitingStops = (nodes: readonly ObservedNode[]): Problem[] =>
  nodes.flatMap(({ id, status }) =>
    status?.stopWait === undefined
      ? []
      : {
          check: "health",
          node: id,
          text: `a stop waits: ${status.stopWait}`,
          gist: `a stop of node ${id} waits`,
          fix: `repair what it waits for; in Kubernetes, delete a broken pod to give it a change first, or the Node of a dead machine. To stop ${id} anyway, run \`cairn node drain ${id} --let-go\``,
        },
  );

const UNFINISHED_UNKNOWN: Problem = {
  check: "health",
  node: null,
  text: "no node could say whether a restore or an import is unfinished",
  gist: "unfinished restores and imports are unknown",
  fix: "if that lasts, read the nodes' event logs",
};

function degradedBy(verdict: Verdict, problems: readonly Problem[] = []): Verdict {
  if (problems.length === 0) return verdict;
  const state = verdict.state === "unavailable" ? verdict.state : "degraded";
  return { ...verdict, state, problems: [...verdict.problems, ...problems] };
}

/** A generic problem for each unhealthy service, for when contradictory reports leave no specific cause. */
const unexplained = (verdicts: Readonly<Record<ServiceName, Verdict>>): Problem[] =>
  Object.entries(verdicts)
    .filter(([, { state }]) => state !== "healthy")
    .map(([service, { state, summary }]) => ({
      check: "health",
      node: null,
      text: `the service ${service} is ${state}: ${summary}`,
      gist: `the service ${service} is ${state}`,
      fix: "if that lasts, compare the nodes with `cairn node list`, and read their event logs",
    }));

export function quorumOverview(quorum: JudgedQuorum): Overview["quorums"][number] {
  const { name, members, available, needed, margin } = quorum;
  return { name, members, available, needed, margin };
}

export const NO_LEADER_TEXT = "no leader has a majority of the nodes behind it";
const NO_QUORUM: Verdict = { state: "unavailable", summary: "no quorum", problems: [] };

const isShort = (quorum: JudgedQuorum): boolean => faultyMembers(quorum).length > 0;
const isUnsure = ({ unknown }: JudgedQuorum): boolean => unknown.length > 0;

/** A service's state according to its quorums. `hasFault` means that something else degrades it. */
function stateOf(
  quorums: readonly JudgedQuorum[],
  hasFault: boolean,
  hasGap = false,
): ServiceState {
  if (quorums.some(isQuorumLost)) return "unavailable";
  if (hasFault || quorums.some(isShort)) return "degraded";
  return hasGap || quorums.some(isUnsure) ? "unknown" : "healthy";
}

const lostQuorums = (quorums: readonly JudgedQuorum[]): Problem[] =>
  quorums.filter(isQuorumLost).map((quorum) => ({
    check: "quorums",
    node: null,
    text: `${quorumText(quorum)}, so ${quorum.loss}`,
    gist: quorumGist(quorum),
    fix: quorumFix(quorum),
  }));

/** Whether any member is unreachable, including one in no quorum, such as a node that awaits its replacement. */
const lacksNode = ({ nodes }: ObservedCluster): boolean =>
  nodes.some(({ isReached }) => !isReached);
/** Whether any node's report is incomplete. That node may be the one that knows of a stalled log or lost chunks. */
const lacksReport = ({ nodes }: ObservedCluster): boolean => nodes.some(({ gap }) => gap !== null);

function assessKv(seen: ObservedCluster, quorums: readonly JudgedQuorum[]): Verdict {
  const { nodes, leader, voters } = seen;
  if (nodes.length === 0) return NO_QUORUM; // nothing is known
  if (leader === null) {
    const fix =
      "if no election ends that within seconds, start the nodes that are down, and repair the links between them";
    return {
      ...NO_QUORUM,
      problems: [{ check: "health", node: null, text: NO_LEADER_TEXT, gist: NO_LEADER_TEXT, fix }],
    };
  }
  const version = Math.max(0, ...nodes.map(({ applied }) => applied ?? 0));
  return {
    state: stateOf(quorums, lacksNode(seen)),
    summary: `leader ${leader}, version ${version}, ${quorums[0]?.available.length} of ${voters.length} nodes voting`,
    problems: lostQuorums(quorums),
  };
}

type LogReport = NonNullable<NodeStatus["log"]>;

const logsOf = ({ nodes }: ObservedCluster): LogReport[] =>
  nodes.flatMap(({ status }) => status?.log ?? []);

/** The log's status, from the primary if it answered. A deposed primary may not know yet that it is deposed. */
function logStatusOf(seen: ObservedCluster): LogReport | null {
  const logs = logsOf(seen);
  const newest = logs.filter(({ epoch }) => logs.every((other) => other.epoch <= epoch));
  return newest.find(({ merge }) => merge !== undefined) ?? newest[0] ?? null;
}

function assessLog(
  seen: ObservedCluster,
  log: LogReport | null,
  quorums: readonly JudgedQuorum[],
): Verdict & { overview: LogOverview | null; isHeld?: boolean } {
  const { nodes, leader } = seen;
  if (log === null)
    return { state: "unavailable", summary: "no node has opened it", problems: [], overview: null };
  const { origin, primary, backupquorum, orderSize, merge } = log;
  const sizes = logsOf(seen).flatMap((each) => each.publishedSize ?? []);
  const publishedSize = sizes.length === 0 ? null : Math.max(...sizes);
  const signedSize = merge?.signedSize ?? null;
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary")).map(({ id }) => id);
  const unusable = quorums
    .filter(({ name }) => name === LOG_PRIMARY || name === LOG_SECONDARIES)
    .flatMap(faultyMembers);
  const down = [...unusable, ...nodes.filter(({ isReached }) => !isReached).map(({ id }) => id)];
  const signing = assessSigning({
    primary,
    backupquorum,
    secondaries,
    down,
    hasQuorum: leader !== null,
    needsInit: merge !== undefined && signedSize === null && publishedSize === null,
    latch: merge?.latch?.code ?? null,
    isHeld: (log.isHeld ?? false) && orderSize > 0,
    isStalled: nodes.some((node) => node.isReached && isGaugeSet(node, METRICS.logStalled)),
  });
  const overview: LogOverview = {
    origin,
    primary,
    backupquorum,
    // Without the primary's report, signing is unknown: only it sees a halted merge or a missing first
    // checkpoint.
    signing: signing.state === "ok" && merge === undefined ? "unknown" : signing.state,
    publishedSize,
    merge: merge
      ? { orderSize, quorumSize: merge.size, signedSize, positions: merge.positions }
      : null,
  };
  const signed = `${pluralized(signedSize ?? publishedSize ?? 0, "entry", "entries")} signed`;
  const problems = lostQuorums(quorums.filter(({ name }) => name === LOG_STORAGE));
  const fix = 'see "When a witness fails" in docs/reference/log-clients.md';
  const failing = merge?.witnesses.filter(({ error }) => error !== null) ?? [];
  for (const each of failing) {
    const text = `the witness ${each.name} does not cosign: ${each.error}`;
    problems.push({ check: "log", node: null, text, gist: "a witness does not cosign", fix });
  }
  const unpublished = merge?.publish.filter(({ error }) => error !== null) ?? [];
  for (const { target, error } of unpublished)
    problems.push({
      check: "log",
      node: null,
      text: `the log is not copied to ${target}: ${error?.code}: ${error?.message}`,
      gist: "the log is not copied to a target",
      fix: "repair the target, or remove it from `[merge] publish`; `cairn log status` shows how far it has got",
    });
  if (signing.state !== "ok") {
    const text = `the log cannot sign: ${signing.reason}`;
    const promotion = down.includes(primary)
      ? `bring ${primary} back, or let a secondary take over with \`cairn log promote NODE\`; `
      : "";
    const fix = `${promotion}see "When the log is stuck" in docs/log.md`;
    return {
      state: "unavailable",
      summary: signing.state === "needs-init" ? "needs `cairn log init`" : `cannot sign; ${signed}`,
      problems: [...problems, { check: "log", node: null, text, gist: text, fix }],
      overview,
      isHeld: signing.state === "blocked" && signing.isHeld,
    };
  }
  const withheld = merge?.withheld ?? null;
  if (withheld !== null) {
    const text = `the log cannot publish: ${withheld}`;
    return {
      state: "unavailable",
      summary: `cannot publish; ${signed}, ${publishedSize ?? 0} published`,
      problems: [
        { check: "log", node: null, text, gist: "the log cannot publish", fix },
        ...problems,
      ],
      overview,
    };
  }
  const upCount = secondaries.filter((id) => !down.includes(id)).length;
  const isDamaged = nodes.some((node) => isGaugeSet(node, METRICS.damaged, "log"));
  return {
    state: stateOf(
      quorums,
      down.length > 0 || isDamaged || failing.length + unpublished.length > 0,
      lacksReport(seen),
    ),
    summary: `${signed}, primary ${primary}, ${upCount} of ${secondaries.length} secondaries up`,
    problems,
    overview,
  };
}

function assessVolumes(
  { leader }: ObservedCluster,
  volumes: readonly ObservedVolume[] | null,
  quorums: readonly JudgedQuorum[],
): Verdict {
  if (leader === null) return NO_QUORUM;
  if (volumes === null) {
    const problems = [volumeProblem("no node could list the volumes")];
    return { state: "unknown", summary: "unknown", problems };
  }
  const unhealthy = volumes.filter(({ state }) => state !== "ok");
  const problems = volumeProblems(
    volumes,
    quorums.flatMap(({ removed }) => removed),
  );
  const states = [...Map.groupBy(volumes, ({ state }) => state)];
  // An idle volume may not have noticed that it lost its quorum.
  const unnoticed = quorums.filter(
    ({ name }) => !unhealthy.some((each) => name === `volume ${each.name}`),
  );
  problems.push(...lostQuorums(unnoticed).slice(0, VOLUME_PROBLEMS_MAX));
  const isSuspended = quorums.length > 0 && quorums.every(isQuorumLost);
  const isDegraded = unhealthy.length > 0 || quorums.some(isShort);
  return {
    state: isSuspended ? "unavailable" : isDegraded ? "degraded" : stateOf(quorums, false),
    summary: [
      pluralized(volumes.length, "volume"),
      ...states.filter(([state]) => state !== "ok").map(([state, all]) => `${all.length} ${state}`),
    ].join(", "),
    problems,
  };
}

function s3Of(seen: ObservedCluster, s3: S3Counts, now: Date): S3Overview {
  const { nodes } = seen;
  const { buckets, uploads, underReplicated, auditBacklog, auditWaitsSinceMs } = s3;
  const perNode = (name: MetricName): number[] =>
    nodes.flatMap(({ metrics }) => metricSum(metrics, name) ?? []);
  // The maximum is used, not the sum, since several nodes find the same lost chunks.
  const lostChunks = Math.max(0, ...perNode(METRICS.chunksLost));
  return {
    buckets,
    uploads,
    underReplicated: Math.max(underReplicated, lostChunks),
    missingCopies: perNode(METRICS.chunkCopiesMissing).reduce((sum, each) => sum + each, 0),
    lostChunks,
    coding: s3.coding,
    lossesSurvived: lossesSurvivedBy(seen, { ...s3, lostChunks }),
    auditBacklog,
    auditWaitMs: Math.max(0, now.getTime() - (auditWaitsSinceMs ?? now.getTime())),
    audited: s3.audited,
    subscribers: s3.subscribers.map(({ waitsSinceMs, ...lag }) => ({
      ...lag,
      waitMs: Math.max(0, now.getTime() - (waitsSinceMs ?? now.getTime())),
    })),
  };
}

function secretProblems({ nodes }: ObservedCluster): Problem[] {
  const putBack = "copy the right cluster.secret into the node's directory";
  const problems: Problem[] = [];
  const add = (node: string | null, gist: string, text: string, fix: string): void =>
    void problems.push({ check: "s3", node, text, gist, fix });
  const secrets = nodes.flatMap(({ id, status }) =>
    status?.secret ? { id, secret: status.secret } : [],
  );
  for (const { id, secret } of secrets) {
    const count = secret.unreadableKeys;
    if (secret.isWrong)
      add(
        id,
        `node ${id} has the wrong cluster.secret`,
        `node ${id} has the wrong cluster.secret, and serves no S3`,
        `start a node that has the right one, or ${putBack}; if it is lost, run \`cairn secret rotate --accept-loss\``,
      );
    else if (count > 0)
      add(
        id,
        `the cluster.secret of node ${id} does not open every access key`,
        `the cluster.secret of node ${id} does not open ${pluralized(count, "access key")}`,
        `${putBack} and restart it, or revoke what \`cairn s3 key list\` calls unreadable`,
      );
  }
  // Until the store names the cluster's secret, the nodes' secrets can only be compared with each
  // other.
  const alone = secrets.filter(({ secret }) => secret.id !== null && !secret.isAgreed);
  const groups = [...Map.groupBy(alone, ({ secret }) => secret.id).values()];
  const names = groups.map((group) => group.map(({ id }) => id).join(", "));
  if (groups.length > 1)
    add(
      null,
      "the nodes differ in cluster.secret",
      `the nodes differ in cluster.secret: ${names.join(" against ")}`,
      `${putBack} and restart it`,
    );
  return problems;
}

export const fewCopiesText = (chunkCount: number): string =>
  `S3 has ${pluralized(chunkCount, "chunk")} with too few copies`;

const ABSENT_NODES_FIRST =
  "first bring back the nodes that are down, each with all its old disks that are left";
const LOST_OBJECTS_FIX =
  "restore the objects that `cairn s3 scrub` names with `cairn backup restore REPOSITORY --only object:BUCKET/KEY`, upload them again, or delete them";

const AUDIT_WAIT_MS_MAX = 60_000;

function assessS3(
  seen: ObservedCluster,
  s3: S3Overview | null,
  isUnknown: boolean,
  quorums: readonly JudgedQuorum[],
): Verdict {
  if (seen.leader === null) return NO_QUORUM;
  const { lostChunks = 0, missingCopies = 0, underReplicated = 0 } = s3 ?? {};
  const { auditBacklog = 0, auditWaitMs = 0, subscribers = [] } = s3 ?? {};
  const unsent = subscribers.reduce((sum, { backlog }) => sum + backlog, 0);
  const unlogged = `${pluralized(auditBacklog, "change")} to audited buckets not in the log yet`;
  const problems = [
    ...lostQuorums(quorums),
    ...secretProblems(seen),
    ...subscriberProblems(subscribers),
  ];
  const add = (gist: string, text: string, fix: string): void =>
    void problems.push({ check: "s3", node: null, text, gist, fix });
  if (lostChunks > 0)
    add(
      "S3 has lost objects",
      `S3 has lost objects: no intact copy is left of at least ${pluralized(lostChunks, "chunk")}; \`cairn s3 scrub\` names them`,
      lacksNode(seen) ? `${ABSENT_NODES_FIRST}; then ${LOST_OBJECTS_FIX}` : LOST_OBJECTS_FIX,
    );
  const fix = fewCopiesAdvice(seen.nodes);
  if (underReplicated > lostChunks)
    add("S3 has chunks with too few copies", fewCopiesText(underReplicated), fix);
  if (missingCopies > 0)
    add(
      "S3 could not restore copies of its chunks",
      `S3 could not restore ${pluralized(missingCopies, "copy", "copies")} of its chunks`,
      fix,
    );
  for (const { id, metrics } of seen.nodes.filter((node) =>
    isGaugeSet(node, METRICS.chunksRefilling),
  ))
    problems.push({
      check: "s3",
      node: id,
      text: `node ${id} is checking and refilling its disks, so chunks may have too few copies${refillText(metrics)}`,
      gist: `node ${id} is refilling its disks`,
      fix: "wait for that to end before you stop another node or replace another disk",
    });
  if (auditWaitMs > AUDIT_WAIT_MS_MAX)
    add(
      "changes to audited buckets wait for the log",
      `S3 has ${unlogged}, the oldest for ${pluralized(Math.floor(auditWaitMs / 60_000), "minute")}`,
      "make the log publish again: see `cairn log status`",
    );
  const state = stateOf(
    quorums,
    problems.length > 0 || lacksNode(seen),
    isUnknown || lacksReport(seen),
  );
  if (isUnknown)
    add(
      "the counts of S3 are unknown",
      "no node could count the buckets and chunks of S3",
      "see `cairn s3 status`",
    );
  const gateways = seen.nodes.filter((node) => node.s3?.isServing === true).length;
  return {
    state,
    summary: [
      ...(s3 === null ? [] : [pluralized(s3.buckets, "bucket")]),
      `${pluralized(gateways, "gateway")} serving`,
      ...codingWords(s3?.coding ?? null),
      ...(s3?.coding?.codes.length && lostChunks === 0 ? [survivalText(s3.lossesSurvived)] : []),
      ...(lostChunks > 0 ? ["objects lost"] : []),
      ...(auditBacklog > 0 ? [unlogged] : []),
      ...(unsent > 0 ? [`${pluralized(unsent, "change")} waiting for subscribers`] : []),
    ].join(", "),
    problems,
  };
}

function eventsOf(nodes: readonly ObservedNode[]): EventOverview[] {
  return nodes
    .flatMap(({ id, events }) =>
      events.map(({ time, level, text }) => ({ time, node: id, level, text })),
    )
    .sort((a, b) => (a.time < b.time ? -1 : a.time > b.time ? 1 : 0))
    .slice(-EVENTS_MAX);
}
