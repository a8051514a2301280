/**
 * The health model (docs/monitoring.md): turns the nodes' reports into the state of each service
 * and the problems that an operator should look at. `cairn status`, `doctor`, `node drain`, the page
 * and the cluster's metrics all show its result. Pure.
 */
import { counted } from "../base/text.ts";
import { isSet, nodeProblems, type Seen, type SeenNode, seenIn } from "./members.ts";
import type {
  EventOverview,
  LogOverview,
  Overview,
  Problem,
  S3Overview,
  Service,
  State,
  VolumeOverview,
} from "./overview.ts";
import {
  type JudgedQuorum,
  LOG_PRIMARY,
  LOG_SECONDARIES,
  LOG_STORAGE,
  quorumFix,
  quorumsOf,
  quorumText,
} from "./quorums.ts";
import { metricSum, NOTHING, type Reported } from "./reported.ts";
import type { Gathered } from "./reports.ts";
import { signingOf } from "./signing.ts";

const VOLUMES_MAX = 100;
const EVENTS_MAX = 100;
/** More unhealthy volumes than this are counted, not named. */
const VOLUME_PROBLEMS_MAX = 5;

/** An overview, and the details that commands need beside it. */
export type Assessment = Pick<Seen, "brokenLinks"> & {
  readonly overview: Overview;
  readonly problems: readonly Problem[];
  /** With those of all volumes. */
  readonly quorums: readonly JudgedQuorum[];
};

type Verdict = {
  readonly state: State;
  readonly summary: string;
  readonly problems: readonly Problem[];
};

export const assess = (gathered: Gathered, time: Date): Overview =>
  examine(gathered, time).overview;

export function examine(gathered: Gathered, time: Date): Assessment {
  const seen = seenIn(gathered.reports);
  const { cluster, leader, nodes, brokenLinks } = seen;
  const listed = gathered.volumes.at("volumes");
  const volumes = listed.isPresent ? volumesOf(listed) : null;
  const s3 = s3Of(seen, gathered.s3, time);
  const logStatus = logStatusOf(seen);
  const quorums = quorumsOf(seen, logStatus, volumes ?? []);
  const of = (service: Service): JudgedQuorum[] =>
    quorums.filter((each) => each.service === service);
  const log = assessLog(seen, logStatus, of("log"));
  const verdicts = {
    kv: assessKv(seen, of("kv")),
    log,
    volumes: assessVolumes(seen, volumes, of("volumes")),
    s3: assessS3(seen, s3, of("s3")),
  };
  const problems = [
    ...nodeProblems(seen, time),
    ...Object.values(verdicts).flatMap((verdict) => verdict.problems),
  ];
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
    nodes: nodes.map(({ status: _status, metrics: _metrics, events: _events, ...node }) => node),
    quorums: quorums.filter(({ service }) => service !== "volumes").map(plainQuorum),
    log: log.overview,
    volumes: volumes?.slice(0, VOLUMES_MAX) ?? null,
    volumeCount: volumes?.length ?? 0,
    s3,
    lastBackup:
      nodes
        .flatMap(({ status }) => status.at("backup", "time").text ?? [])
        .sort()
        .at(-1) ?? null,
    events: eventsOf(nodes),
  };
  return { overview, problems, quorums, brokenLinks };
}

export function plainQuorum(quorum: JudgedQuorum): Overview["quorums"][number] {
  const { name, members, available, needed, margin } = quorum;
  return { name, members, available, needed, margin };
}

const NO_QUORUM: Verdict = { state: "unavailable", summary: "no quorum", problems: [] };

const isShort = ({ available, members }: JudgedQuorum): boolean =>
  available.length < members.length;

/** What its quorums say of a service. `hasFault`: something else degrades it. */
function stateOf(quorums: readonly JudgedQuorum[], hasFault: boolean): State {
  if (quorums.some(({ margin }) => margin < 0)) return "unavailable";
  return hasFault || quorums.some(isShort) ? "degraded" : "healthy";
}

const lostQuorums = (quorums: readonly JudgedQuorum[]): Problem[] =>
  quorums
    .filter(({ margin }) => margin < 0)
    .map((quorum) => ({
      check: "quorums",
      node: null,
      text: `${quorumText(quorum)}, so ${quorum.loss}`,
      fix: quorumFix(quorum),
    }));

/** Whether a member is missing that no quorum lists, such as one that awaits its replacement. */
const lacksNode = ({ nodes }: Seen): boolean => nodes.some(({ isReached }) => !isReached);

function assessKv(seen: Seen, quorums: readonly JudgedQuorum[]): Verdict {
  const { nodes, leader, voters } = seen;
  if (nodes.length === 0) return NO_QUORUM; // nothing is known
  if (leader === null) {
    const text = "no leader has a majority of the nodes behind it";
    const fix = "start the nodes that are down, and repair the links between them";
    return { ...NO_QUORUM, problems: [{ check: "health", node: null, text, fix }] };
  }
  const version = Math.max(0, ...nodes.map(({ applied }) => applied ?? 0));
  return {
    state: stateOf(quorums, lacksNode(seen)),
    summary: `leader ${leader}, version ${version}, ${quorums[0]?.available.length} of ${voters.length} nodes voting`,
    problems: lostQuorums(quorums),
  };
}

const logsOf = ({ nodes }: Seen): Reported[] =>
  nodes.map(({ status }) => status.at("log")).filter(({ isPresent }) => isPresent);

/** The primary's, if it answered. A deposed primary may not know it yet. */
function logStatusOf(seen: Seen): Reported {
  const logs = logsOf(seen);
  const epochOf = (each: Reported): number => each.at("epoch").number ?? 0;
  const newest = logs.filter((each) => epochOf(each) === Math.max(...logs.map(epochOf)));
  return newest.find((each) => each.at("merge").isPresent) ?? newest[0] ?? NOTHING;
}

function assessLog(
  seen: Seen,
  log: Reported,
  quorums: readonly JudgedQuorum[],
): Verdict & { overview: LogOverview | null } {
  const { nodes, leader } = seen;
  if (!log.isPresent)
    return { state: "unavailable", summary: "no node has opened it", problems: [], overview: null };
  const merge = log.at("merge");
  const sizes = logsOf(seen).flatMap((each) => each.at("publishedSize").number ?? []);
  const publishedSize = sizes.length === 0 ? null : Math.max(...sizes);
  const signedSize = merge.at("signedSize").number;
  const primary = log.at("primary").text ?? "";
  const backupquorum = log.at("backupquorum").number ?? 0;
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary")).map(({ id }) => id);
  const unusable = quorums
    .filter(({ name }) => name === LOG_PRIMARY || name === LOG_SECONDARIES)
    .flatMap(({ members, available }) => members.filter((id) => !available.includes(id)));
  const down = [...unusable, ...nodes.filter(({ isReached }) => !isReached).map(({ id }) => id)];
  const signing = signingOf({
    primary,
    backupquorum,
    secondaries,
    down,
    hasQuorum: leader !== null,
    needsInit: merge.isPresent && signedSize === null && publishedSize === null,
    latch: merge.at("latch", "code").text,
    isStalled: nodes.some((node) => node.isReached && isSet(node, "cairn_log_stalled")),
  });
  const positions = merge.at("positions").entries.map(([id, size]) => [id, size.number ?? 0]);
  const overview: LogOverview = {
    origin: log.at("origin").text ?? "",
    primary,
    backupquorum,
    signing: signing.state,
    publishedSize,
    merge: merge.isPresent
      ? {
          orderSize: log.at("orderSize").number ?? 0,
          quorumSize: merge.at("size").number ?? 0,
          signedSize,
          positions: Object.fromEntries(positions),
        }
      : null,
  };
  const signed = `${counted(signedSize ?? publishedSize ?? 0, "entry", "entries")} signed`;
  const problems = lostQuorums(quorums.filter(({ name }) => name === LOG_STORAGE));
  const fix = 'see "When a witness fails" in docs/witnesses.md';
  const failing = merge.at("witnesses").list.filter((each) => each.at("error").text !== null);
  for (const each of failing) {
    const text = `the witness ${each.at("name").text} does not cosign: ${each.at("error").text}`;
    problems.push({ check: "log", node: null, text, fix });
  }
  if (signing.state !== "ok") {
    const text = `the log cannot sign: ${signing.reason}`;
    const fix = 'see "The log is stuck" in docs/operations.md';
    return {
      state: "unavailable",
      summary: signing.state === "needs-init" ? "needs `cairn log init`" : `cannot sign; ${signed}`,
      problems: [...problems, { check: "log", node: null, text, fix }],
      overview,
    };
  }
  const withheld = merge.at("withheld").text;
  if (withheld !== null) {
    const text = `the log cannot publish: ${withheld}`;
    return {
      state: "unavailable",
      summary: `cannot publish; ${signed}, ${publishedSize ?? 0} published`,
      problems: [{ check: "log", node: null, text, fix }, ...problems],
      overview,
    };
  }
  const upCount = secondaries.filter((id) => !down.includes(id)).length;
  const isDamaged = nodes.some((node) => isSet(node, "cairn_damaged", '"log"'));
  return {
    state: stateOf(quorums, down.length > 0 || isDamaged || failing.length > 0),
    summary: `${signed}, primary ${primary}, ${upCount} of ${secondaries.length} secondaries up`,
    problems,
    overview,
  };
}

function volumesOf(volumes: Reported): VolumeOverview[] {
  const mirrorOf = (mirror: Reported): VolumeOverview["mirrors"][number] => ({
    node: mirror.at("node").text ?? "",
    state: mirror.at("state").text ?? "",
    reason: mirror.at("reason").text,
    resync:
      mirror.at("state").text === "resyncing"
        ? {
            changedBytes: mirror.at("resync", "changedBytes").number ?? 0,
            sentBytes: mirror.at("resync", "sentBytes").number ?? 0,
          }
        : null,
  });
  const rank = ({ state }: VolumeOverview): number => ["degraded", "ok"].indexOf(state);
  return volumes.list
    .map((volume) => ({
      name: volume.at("name").text ?? "",
      state: volume.at("state").text ?? "",
      reason: volume.at("reason").text,
      sizeBytes: volume.at("sizeBytes").number ?? 0,
      allocatedBytes: volume.at("allocatedBytes").number,
      owner: volume.at("owner").text ?? "",
      writeQuorum: volume.at("writeQuorum").number ?? 0,
      mirrors: volume.at("mirrors").list.map(mirrorOf),
    }))
    .sort((a, b) => rank(a) - rank(b));
}

function assessVolumes(
  { leader }: Seen,
  volumes: readonly VolumeOverview[] | null,
  quorums: readonly JudgedQuorum[],
): Verdict {
  if (leader === null) return NO_QUORUM;
  const problem = (text: string, name = ""): Problem => {
    const fix = `see \`cairn volume ${name === "" ? "list" : `status ${name}`}\` and Failures in docs/volumes.md`;
    return { check: "volumes", node: null, text, fix };
  };
  if (volumes === null) {
    const problems = [problem("no node could list the volumes")];
    return { state: "degraded", summary: "unknown", problems };
  }
  const unhealthy = volumes.filter(({ state }) => state !== "ok");
  const problems = unhealthy.slice(0, VOLUME_PROBLEMS_MAX).map((volume) => {
    const mirrors = volume.mirrors
      .filter(({ state }) => state !== "clean")
      .map(({ node, state }) => `the mirror on ${node} is ${state}`);
    const why = volume.reason ?? (mirrors.join(", ") || "a mirror does not answer");
    return problem(`volume ${volume.name} is ${volume.state}: ${why}`, volume.name);
  });
  const moreCount = unhealthy.length - problems.length;
  if (moreCount > 0) problems.push(problem(`${counted(moreCount, "more volume")} with problems`));
  const states = [...Map.groupBy(volumes, ({ state }) => state)];
  // A volume that is not in use may not know yet.
  const unnoticed = quorums.filter(
    ({ name }) => !unhealthy.some((each) => name === `volume ${each.name}`),
  );
  problems.push(...lostQuorums(unnoticed).slice(0, VOLUME_PROBLEMS_MAX));
  const isSuspended = quorums.length > 0 && quorums.every(({ margin }) => margin < 0);
  const isDegraded = unhealthy.length > 0 || quorums.some(isShort);
  return {
    state: isSuspended ? "unavailable" : isDegraded ? "degraded" : "healthy",
    summary: [
      counted(volumes.length, "volume"),
      ...states.filter(([state]) => state !== "ok").map(([state, all]) => `${all.length} ${state}`),
    ].join(", "),
    problems,
  };
}

function s3Of({ nodes }: Seen, s3: Reported, now: Date): S3Overview | null {
  if (!s3.at("buckets").isPresent) return null;
  const perNode = (name: string): number[] =>
    nodes.map(({ metrics }) => metricSum(metrics, name) ?? 0);
  return {
    buckets: s3.at("buckets").number ?? 0,
    uploads: s3.at("uploads").number ?? 0,
    underReplicated: s3.at("underReplicated").number ?? 0,
    missingCopies: perNode("cairn_chunk_copies_missing").reduce((sum, each) => sum + each, 0),
    // Several nodes find the same chunks lost.
    lostChunks: Math.max(0, ...perNode("cairn_chunks_lost")),
    auditBacklog: s3.at("auditBacklog").number ?? 0,
    auditWaitMs: Math.max(0, now.getTime() - (s3.at("auditWaitsSinceMs").number ?? now.getTime())),
  };
}

function secretProblems({ nodes }: Seen): Problem[] {
  const putBack = "copy the right cluster.secret into the node's directory";
  const problems: Problem[] = [];
  const add = (node: string | null, text: string, fix: string): void =>
    void problems.push({ check: "s3", node, text, fix });
  const secrets = nodes.map(({ id, status }) => ({ id, secret: status.at("secret") }));
  for (const { id, secret } of secrets) {
    const count = secret.at("unreadableKeys").number ?? 0;
    if (secret.at("isWrong").isTrue)
      add(
        id,
        `node ${id} has the wrong cluster.secret, and serves no S3`,
        `start a node that has the right one, or ${putBack}; if it is lost, run \`cairn secret rotate --accept-loss\``,
      );
    else if (count > 0)
      add(
        id,
        `the cluster.secret of node ${id} does not open ${counted(count, "access key")}`,
        `${putBack} and restart it, or revoke what \`cairn s3 key list\` calls unreadable`,
      );
  }
  // Until the store names the right one, the nodes can only be compared.
  const alone = secrets.filter(
    ({ secret }) => secret.at("id").text !== null && !secret.at("isAgreed").isTrue,
  );
  const groups = [...Map.groupBy(alone, ({ secret }) => secret.at("id").text).values()];
  const names = groups.map((group) => group.map(({ id }) => id).join(", "));
  if (groups.length > 1)
    add(
      null,
      `the nodes differ in cluster.secret: ${names.join(" against ")}`,
      `${putBack} and restart it`,
    );
  return problems;
}

const AUDIT_WAIT_MS_MAX = 60_000;

function assessS3(seen: Seen, s3: S3Overview | null, quorums: readonly JudgedQuorum[]): Verdict {
  if (seen.leader === null) return NO_QUORUM;
  const { lostChunks = 0, missingCopies = 0, underReplicated = 0 } = s3 ?? {};
  const { auditBacklog = 0, auditWaitMs = 0 } = s3 ?? {};
  const unlogged = `${counted(auditBacklog, "change")} to audited buckets not in the log yet`;
  const problems = [...lostQuorums(quorums), ...secretProblems(seen)];
  const add = (text: string, fix: string): void =>
    void problems.push({ check: "s3", node: null, text, fix });
  if (lostChunks > 0)
    add(
      `S3 has lost objects: no intact copy is left of at least ${counted(lostChunks, "chunk")}; \`cairn s3 scrub\` names them`,
      "upload the objects that `cairn s3 scrub` names again, or delete them",
    );
  const fix = "bring back the nodes that are down or full, then run `cairn s3 scrub`";
  if (underReplicated > 0)
    add(`S3 has ${counted(underReplicated, "chunk")} with too few copies`, fix);
  if (missingCopies > 0)
    add(`S3 could not restore ${counted(missingCopies, "copy", "copies")} of its chunks`, fix);
  if (auditWaitMs > AUDIT_WAIT_MS_MAX)
    add(
      `S3 has ${unlogged}, the oldest for ${counted(Math.floor(auditWaitMs / 60_000), "minute")}`,
      "make the log publish again: see `cairn merge status`",
    );
  const gateways = seen.nodes.filter((node) => node.s3?.isServing === true).length;
  return {
    state: stateOf(quorums, problems.length > 0 || lacksNode(seen)),
    summary: [
      ...(s3 === null ? [] : [counted(s3.buckets, "bucket")]),
      `${counted(gateways, "gateway")} serving`,
      ...(lostChunks > 0 ? ["objects lost"] : []),
      ...(auditBacklog > 0 ? [unlogged] : []),
    ].join(", "),
    problems,
  };
}

function eventsOf(nodes: readonly SeenNode[]): EventOverview[] {
  return nodes
    .flatMap(({ id, events }) =>
      events.at("events").list.map((event) => ({
        time: event.at("time").text ?? "",
        node: id,
        level: event.at("level").text ?? "",
        text: event.at("text").text ?? "",
      })),
    )
    .sort((a, b) => (a.time < b.time ? -1 : a.time > b.time ? 1 : 0))
    .slice(-EVENTS_MAX);
}
