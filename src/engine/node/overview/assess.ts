/**
 * Turns the nodes' reports into an overview: the state of each node and service, and the problems
 * that an operator should look at (docs/monitoring.md). Pure.
 */
import { type Gathered, isRefusal, type NodeReport } from "./gather.ts";
import type {
  EventOverview,
  LogOverview,
  NodeOverview,
  Overview,
  State,
  VolumeOverview,
} from "./overview.ts";
import { metricSum, NOTHING, type Reported } from "./reported.ts";
import { signingOf } from "./signing.ts";

const VOLUMES_MAX = 100;
const EVENTS_MAX = 100;
/** More unhealthy volumes than this are counted, not named. */
const VOLUME_PROBLEMS_MAX = 5;

type Verdict = {
  readonly state: State;
  readonly summary: string;
  readonly problems: readonly string[];
};

/** What the verdicts on the services start from. */
type Seen = {
  /** The reports of the members that answered. */
  readonly answers: readonly NodeReport[];
  readonly nodes: readonly NodeOverview[];
  readonly leader: string | null;
};

export function assess({ reports, volumes, s3 }: Gathered, time: Date): Overview {
  const witness = witnessOf(reports);
  const cluster = witness.at("cluster").text;
  const members = witness.at("members").list;
  const answers = members.flatMap(
    (member) =>
      reports.find(
        ({ id, status }) =>
          id === member.at("id").text && status.isPresent && status.at("cluster").text === cluster,
      ) ?? [],
  );
  const leader = hasQuorum(witness) ? witness.at("paxos", "leader").text : null;
  const nodes = members.map((member) => {
    const id = member.at("id").text ?? "";
    const answer = answers.find((each) => each.id === id);
    const failed = reports.find((each) => each.id === id);
    const isHeard = leader !== null && hears(witness.at("paxos"), id);
    const node = answer === undefined ? absentNode(failed, isHeard) : answeringNode(answer);
    return { id, roles: member.at("roles").texts, ...node };
  });
  const seen = { answers, nodes, leader };
  const all = volumes.at("volumes").isPresent ? volumesOf(volumes.at("volumes")) : null;
  const log = assessLog(seen);
  const verdicts = {
    kv: assessKv(seen),
    log,
    volumes: assessVolumes(seen, all),
    s3: assessS3(seen, s3),
  };
  const problems = [
    ...nodes.flatMap(({ id, state, detail }) =>
      detail === null ? [] : `node ${id} is ${state}: ${detail}`,
    ),
    ...answers.flatMap(localProblems),
    ...Object.values(verdicts).flatMap((verdict) => verdict.problems),
  ];
  const brief = ({ state, summary }: Verdict): Omit<Verdict, "problems"> => ({ state, summary });
  return {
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
    problems,
    nodes,
    log: log.overview,
    volumes: all?.slice(0, VOLUMES_MAX) ?? null,
    volumeCount: all?.length ?? 0,
    s3: s3.at("buckets").isPresent
      ? {
          buckets: s3.at("buckets").number ?? 0,
          uploads: s3.at("uploads").number ?? 0,
          underReplicated: s3.at("underReplicated").number ?? 0,
        }
      : null,
    events: eventsOf(answers),
  };
}

/**
 * Only a member of Paxos can be silent. A config also lists nodes that are invited, or that await
 * replacement after a recovery. Release 0.1.0 does not report the members.
 */
const hears = (paxos: Reported, id: string): boolean =>
  !paxos.at("silent").texts.includes(id) &&
  (!paxos.at("members").isPresent || paxos.at("members").texts.includes(id));

/** A node may wait for the S3 secret and still have a quorum. */
const hasQuorum = (status: Reported): boolean =>
  status.at("paxos", "leader").isPresent &&
  status.at("missing").list.every((each) => each.at("step").text === "secret");

/** The status whose view of the cluster counts: the leader's, or else that of one of its followers. */
function witnessOf(reports: readonly NodeReport[]): Reported {
  const statuses = reports.map(({ status }) => status).filter(({ isPresent }) => isPresent);
  const leading = statuses.find((status) => status.at("paxos", "isSettledLeader").isTrue);
  return [leading ?? NOTHING, ...statuses].find(hasQuorum) ?? statuses[0] ?? NOTHING;
}

type NodeFacts = Omit<NodeOverview, "id" | "roles">;

function absentNode(report: NodeReport | undefined, isHeard: boolean): NodeFacts {
  const unknown = { version: null, uptimeMs: null, applied: null, logSize: null };
  const rest = { admin: report?.admin ?? null, ...unknown, sync: null, s3: null };
  if (report === undefined)
    return isHeard
      ? { state: "up", detail: null, ...rest }
      : { state: "down", detail: "the other nodes do not hear from it", ...rest };
  const detail = report.error?.message ?? `${report.admin} belongs to another cluster`;
  return { state: isHeard || isRefusal(report.error) ? "unreachable" : "down", detail, ...rest };
}

function answeringNode({ admin, status, metrics }: NodeReport): NodeFacts {
  const missing = status.at("missing").list;
  const sync = missing.find((each) => each.at("step").text === "sync");
  const isReady = status.at("ready").isTrue;
  const sum = (name: string, labels?: string): number => metricSum(metrics, name, labels) ?? 0;
  return {
    state: isReady ? "ready" : sync === undefined ? "waiting" : "syncing",
    detail: isReady ? null : missing.map((each) => each.at("detail").text).join("; "),
    admin,
    version: status.at("version").text,
    uptimeMs: status.at("uptimeMs").number,
    applied: status.at("paxos", "applied").number,
    logSize: status.at("log", "verifiedSize").number,
    sync:
      sync === undefined
        ? null
        : { percent: sync.at("percent").number ?? 0, etaMs: sync.at("etaMs").number },
    s3: {
      isServing: isReady && sum("cairn_s3_listening") === 1,
      requests: sum("cairn_s3_requests_total"),
      failedRequests: sum("cairn_s3_requests_total", 'status="5'),
      writtenBytes: sum("cairn_chunk_io_bytes_total", '"written"'),
      readBytes: sum("cairn_chunk_io_bytes_total", '"read"'),
      garbageBytes: metricSum(metrics, "cairn_chunk_bytes", '"waiting"'),
    },
  };
}

/** Problems of a node that do not show in its readiness. */
function localProblems({ id, status, metrics }: NodeReport): string[] {
  const problems = status.at("damage").list.map((damage) => {
    const next = damage.at("isRepairing").isTrue
      ? "it is being repaired"
      : `run \`${damage.at("repair").text}\``;
    return `the ${damage.at("part").text} of node ${id} is damaged: ${damage.at("detail").text}; ${next}`;
  });
  const voteless = status.at("paxos", "voteless").text;
  if (voteless !== null && status.at("ready").isTrue)
    problems.push(`node ${id} has no vote: ${voteless}; see \`cairn node replace\``);
  if (metricSum(metrics, "cairn_disk_low") === 1)
    problems.push(`node ${id} is low on disk space, and rejects new log entries`);
  return problems;
}

const isServing = ({ state }: NodeOverview): boolean =>
  state === "ready" || state === "up" || state === "unreachable";

const counted = (count: number, noun: string, plural = `${noun}s`): string =>
  `${count} ${count === 1 ? noun : plural}`;

const NO_QUORUM: Verdict = { state: "unavailable", summary: "no quorum", problems: [] };

function assessKv({ answers, nodes, leader }: Seen): Verdict {
  if (leader === null)
    return { ...NO_QUORUM, problems: ["no leader has a majority of the nodes behind it"] };
  const voteless = answers.filter(({ status }) => status.at("paxos", "voteless").isPresent);
  const voting = nodes.filter(
    (node) => isServing(node) && !voteless.some(({ id }) => id === node.id),
  );
  const version = Math.max(0, ...nodes.map(({ applied }) => applied ?? 0));
  return {
    state: voting.length < nodes.length ? "degraded" : "healthy",
    summary: `leader ${leader}, version ${version}, ${voting.length} of ${nodes.length} nodes voting`,
    problems: [],
  };
}

function assessLog({ answers, nodes, leader }: Seen): Verdict & { overview: LogOverview | null } {
  const logs = answers.map(({ status }) => status.at("log")).filter(({ isPresent }) => isPresent);
  // A deposed primary may not know it yet.
  const epochOf = (each: Reported): number => each.at("epoch").number ?? 0;
  const newest = logs.filter((each) => epochOf(each) === Math.max(...logs.map(epochOf)));
  const log = newest.find((each) => each.at("merge").isPresent) ?? newest[0];
  if (log === undefined)
    return { state: "unavailable", summary: "no node has opened it", problems: [], overview: null };
  const merge = log.at("merge");
  const sizes = logs.flatMap((each) => each.at("publishedSize").number ?? []);
  const publishedSize = sizes.length === 0 ? null : Math.max(...sizes);
  const signedSize = merge.at("signedSize").number;
  const primary = log.at("primary").text ?? "";
  const backupquorum = log.at("backupquorum").number ?? 0;
  const secondaries = nodes.filter(({ roles }) => roles.includes("secondary")).map(({ id }) => id);
  const down = nodes.filter(({ state }) => state === "down").map(({ id }) => id);
  const signing = signingOf({
    primary,
    backupquorum,
    secondaries,
    down,
    hasQuorum: leader !== null,
    needsInit: merge.isPresent && signedSize === null && publishedSize === null,
    latch: merge.at("latch", "code").text,
    isStalled: answers.some(({ metrics }) => metricSum(metrics, "cairn_log_stalled") === 1),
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
  if (signing.state !== "ok")
    return {
      state: "unavailable",
      summary: signing.state === "needs-init" ? "needs `cairn log init`" : `cannot sign; ${signed}`,
      problems: [`the log cannot sign: ${signing.reason}`],
      overview,
    };
  const upCount = secondaries.filter((id) => !down.includes(id)).length;
  const isDamaged = answers.some(
    ({ metrics }) => metricSum(metrics, "cairn_damaged", '"log"') === 1,
  );
  return {
    state: down.length > 0 || isDamaged ? "degraded" : "healthy",
    summary: `${signed}, primary ${primary}, ${upCount} of ${secondaries.length} secondaries up`,
    problems: [],
    overview,
  };
}

function volumesOf(volumes: Reported): VolumeOverview[] {
  const mirrorOf = (mirror: Reported): VolumeOverview["mirrors"][number] => ({
    node: mirror.at("node").text ?? "",
    state: mirror.at("state").text ?? "",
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
      mirrors: volume.at("mirrors").list.map(mirrorOf),
    }))
    .sort((a, b) => rank(a) - rank(b));
}

function assessVolumes({ leader }: Seen, volumes: readonly VolumeOverview[] | null): Verdict {
  if (leader === null) return NO_QUORUM;
  if (volumes === null)
    return { state: "degraded", summary: "unknown", problems: ["no node could list the volumes"] };
  const unhealthy = volumes.filter(({ state }) => state !== "ok");
  const problems = unhealthy.slice(0, VOLUME_PROBLEMS_MAX).map((volume) => {
    const mirrors = volume.mirrors
      .filter(({ state }) => state !== "clean")
      .map(({ node, state }) => `the mirror on ${node} is ${state}`);
    const why = volume.reason ?? (mirrors.join(", ") || "a mirror does not answer");
    return `volume ${volume.name} is ${volume.state}: ${why}`;
  });
  if (unhealthy.length > problems.length)
    problems.push(`${counted(unhealthy.length - problems.length, "more volume")} with problems`);
  const states = [...Map.groupBy(volumes, ({ state }) => state)];
  const isSuspended = volumes.length > 0 && volumes.every(({ state }) => state === "suspended");
  return {
    state: isSuspended ? "unavailable" : unhealthy.length > 0 ? "degraded" : "healthy",
    summary: [
      counted(volumes.length, "volume"),
      ...states.filter(([state]) => state !== "ok").map(([state, all]) => `${all.length} ${state}`),
    ].join(", "),
    problems,
  };
}

function assessS3({ nodes, leader }: Seen, s3: Reported): Verdict {
  if (leader === null) return NO_QUORUM;
  const owed = s3.at("underReplicated").number ?? 0;
  const gateways = nodes.filter((node) => node.s3?.isServing === true).length;
  const buckets = s3.at("buckets").number;
  return {
    state: owed > 0 || !nodes.every(isServing) ? "degraded" : "healthy",
    summary: [
      ...(buckets === null ? [] : [counted(buckets, "bucket")]),
      `${counted(gateways, "gateway")} serving`,
    ].join(", "),
    problems: owed === 0 ? [] : [`S3 has ${counted(owed, "chunk")} with too few copies`],
  };
}

function eventsOf(answers: readonly NodeReport[]): EventOverview[] {
  return answers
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
