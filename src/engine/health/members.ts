/**
 * The first part of the health model (docs/monitoring.md): the state of each node, whether the
 * others reach it, and its own problems. Pure.
 */
import { shellWord, sizeText } from "../base/text.ts";
import { type NodeOverview, type Problem, REQUEST_SERVICES } from "./overview.ts";
import { metricSum, NOTHING, type Reported } from "./reported.ts";
import { isRefusal, type NodeReport } from "./reports.ts";

/** A node, with what it reported. The report is empty if it did not answer. */
export type SeenNode = NodeOverview & Pick<NodeReport, "status" | "metrics" | "events">;

export type Seen = {
  readonly cluster: string | null;
  readonly leader: string | null;
  readonly nodes: readonly SeenNode[];
  /** The members of Paxos. */
  readonly voters: readonly string[];
  /** The members that `node remove` has marked. They get no new chunks. */
  readonly leaving: readonly string[];
  /** Between nodes that are reached otherwise. */
  readonly brokenLinks: readonly { readonly from: string; readonly to: string }[];
};

/** Fewer free inodes than this, or than this share, are a problem. */
const INODES_MIN = 100;
const INODES_SHARE_MIN = 0.01;

export function seenIn(reports: readonly NodeReport[]): Seen {
  const witness = witnessOf(reports);
  const cluster = witness.at("cluster").text;
  const paxos = witness.at("paxos");
  const leader = hasQuorum(witness) ? paxos.at("leader").text : null;
  const answerOf = (id: string | null): NodeReport | undefined =>
    reports.find((each) => each.id === id && each.status.isPresent);
  // A release without `/peers` may not know the ping either.
  const isBroken = (from: string | null, to: string): boolean =>
    answerOf(to)?.peers.isPresent !== false &&
    answerOf(from)?.peers.at("unreached").texts.includes(to) === true;
  const nodes = witness.at("members").list.map((member): SeenNode => {
    const id = member.at("id").text ?? "";
    const answer = answerOf(id);
    const isHeard = leader !== null && hears(paxos, id);
    const facts =
      answer === undefined
        ? absentNode(
            reports.find((each) => each.id === id),
            isHeard,
          )
        : answeringNode(answer);
    const { status, metrics, events } = answer ?? { status: NOTHING, metrics: "", events: NOTHING };
    const isReached =
      leader === null
        ? facts.state !== "down" && !isBroken(witness.at("id").text, id)
        : isHeard && !lacksQuorum(status) && !isBroken(id, leader);
    return { id, roles: member.at("roles").texts, isReached, ...facts, status, metrics, events };
  });
  const reached = nodes.filter(({ isReached }) => isReached).map(({ id }) => id);
  return {
    cluster,
    leader,
    nodes,
    voters: paxos.at("members").isPresent ? paxos.at("members").texts : nodes.map(({ id }) => id),
    leaving: paxos.at("leaving").texts,
    brokenLinks: reached.flatMap((from) =>
      reached.filter((to) => isBroken(from, to)).map((to) => ({ from, to })),
    ),
  };
}

/**
 * Only a member of Paxos can be silent. A config also lists nodes that are invited, or that await
 * replacement after a recovery. Release 0.1.0 does not report the members.
 */
const hears = (paxos: Reported, id: string): boolean =>
  !paxos.at("silent").texts.includes(id) &&
  (!paxos.at("members").isPresent ||
    [...paxos.at("members").texts, ...paxos.at("nonVoters").texts].includes(id));

const lacksQuorum = (status: Reported): boolean =>
  status.at("missing").list.some((each) => each.at("step").text === "quorum");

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

type NodeFacts = Omit<NodeOverview, "id" | "roles" | "isReached">;

function absentNode(report: NodeReport | undefined, isHeard: boolean): NodeFacts {
  const unknown = { version: null, uptimeMs: null, applied: null, logSize: null, sync: null };
  const machine = { disk: null, certificateExpires: null, requests: null };
  const rest = { admin: report?.admin ?? null, ...unknown, ...machine, s3: null };
  if (report === undefined)
    return isHeard
      ? { state: "up", detail: null, ...rest }
      : { state: "down", detail: "the other nodes do not hear from it", ...rest };
  const detail = report.error?.message ?? null;
  return { state: isHeard || isRefusal(report.error) ? "unreachable" : "down", detail, ...rest };
}

function answeringNode({ admin, status, metrics }: NodeReport): NodeFacts {
  const missing = status.at("missing").list;
  const sync = missing.find((each) => each.at("step").text === "sync");
  const isReady = status.at("ready").isTrue;
  const sum = (name: string, labels?: string): number => metricSum(metrics, name, labels) ?? 0;
  const totalBytes = metricSum(metrics, "cairn_disk_size_bytes");
  const requests = REQUEST_SERVICES.map((service) => [
    service,
    {
      count: sum("cairn_request_duration_seconds_count", `"${service}"`),
      failed: sum("cairn_request_errors_total", `"${service}"`),
      seconds: sum("cairn_request_duration_seconds_sum", `"${service}"`),
    },
  ]);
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
    disk:
      totalBytes === null
        ? null
        : {
            freeBytes: sum("cairn_disk_free_bytes"),
            totalBytes,
            freeInodes: sum("cairn_disk_free_inodes"),
            totalInodes: sum("cairn_disk_inodes"),
          },
    certificateExpires: status.at("security", "certificateExpires").text,
    requests: Object.fromEntries(requests),
    s3: {
      isServing:
        isReady && sum("cairn_s3_listening") === 1 && !status.at("secret", "isWrong").isTrue,
      requests: sum("cairn_s3_requests_total"),
      failedRequests: sum("cairn_s3_requests_total", 'status="5'),
      writtenBytes: sum("cairn_chunk_io_bytes_total", '"written"'),
      readBytes: sum("cairn_chunk_io_bytes_total", '"read"'),
      garbageBytes: metricSum(metrics, "cairn_chunk_bytes", '"waiting"'),
    },
  };
}

/** Whether a gauge of the node is 1. */
export const isSet = ({ metrics }: SeenNode, name: string, labels?: string): boolean =>
  metricSum(metrics, name, labels) === 1;

/** A file system that has no fixed number of inodes reports 0 of 0. */
export const hasNoInodes = ({ disk }: SeenNode): boolean =>
  disk !== null && disk.totalInodes > 0 && disk.freeInodes === 0;

const FIREWALL_FIX = "run `cairn doctor`, and check the peer addresses and firewalls between them";

export function nodeProblems({ nodes, leader, leaving, brokenLinks }: Seen, time: Date): Problem[] {
  const states = nodes.flatMap(({ id: node, state, detail, isReached, status }): Problem[] => {
    if (detail !== null) {
      const text = `node ${node} is ${state}: ${detail}`;
      const fix = status.isPresent
        ? "deal with the other findings first, then follow it with `cairn status --watch`"
        : "start it, or check the way to its admin port";
      return [{ check: status.isPresent ? "health" : "reachability", node, text, fix }];
    }
    if (isReached || leader === null) return [];
    const text = `node ${node} is cut off: it and the leader, ${leader}, do not reach each other both ways`;
    return [{ check: "reachability", node, text, fix: FIREWALL_FIX }];
  });
  const links = brokenLinks.map(({ from, to }): Problem => {
    const text = `node ${from} cannot reach node ${to}`;
    return { check: "reachability", node: from, text, fix: FIREWALL_FIX };
  });
  const removals = leaving.map((node): Problem => {
    const fix = `if \`cairn node remove ${shellWord(node)}\` was interrupted, run it again, or with --cancel`;
    const text = `node ${node} is being removed, and takes no new objects or log entries; ${fix}`;
    return { check: "health", node, text, fix };
  });
  return [...states, ...links, ...removals, ...nodes.flatMap((node) => localProblems(node, time))];
}

/** Problems of a node that do not show in its readiness. */
function localProblems(seen: SeenNode, time: Date): Problem[] {
  const { id: node, status, disk, certificateExpires } = seen;
  const problems: Problem[] = [];
  const add = (check: Problem["check"], text: string, fix: string): void =>
    void problems.push({ check, node, text, fix });
  for (const damage of status.at("damage").list) {
    const next = damage.at("isRepairing").isTrue
      ? "it is being repaired"
      : `run \`${damage.at("repair").text}\``;
    const text = `the ${damage.at("part").text} of node ${node} is damaged: ${damage.at("detail").text}; ${next}`;
    add("health", text, `${next}; check its disk`);
  }
  const voteless = status.at("paxos", "voteless").text;
  if (voteless !== null && status.at("ready").isTrue) {
    const text = `node ${node} has no vote: ${voteless}; see \`cairn node replace\``;
    add("health", text, "see Recovery in docs/operations.md");
  }
  if (isSet(seen, "cairn_disk_stalled"))
    add(
      "disk",
      `the disk of node ${node} is stalled: writes to its store do not finish`,
      "check the disk and the kernel's log, or wait for `cairn store compact` if that is running",
    );
  if (isSet(seen, "cairn_disk_low")) {
    const free = disk && ` (${sizeText(disk.freeBytes)} of ${sizeText(disk.totalBytes)} free)`;
    add(
      "disk",
      `node ${node} is low on disk space${free ?? ""}, and rejects new log entries`,
      `free at least 5% and 1 GiB: enlarge the disk, or delete data and run \`cairn store compact ${shellWord(node)}\``,
    );
  }
  const { freeInodes = 0, totalInodes = 0 } = disk ?? {};
  if (totalInodes > 0 && freeInodes < Math.max(INODES_MIN, totalInodes * INODES_SHARE_MIN))
    add(
      "disk",
      `node ${node} has ${freeInodes} of ${totalInodes} inodes free; without any it cannot create files`,
      "delete files on that file system, or move the node to one with more inodes",
    );
  if (Date.parse(certificateExpires ?? "") <= time.getTime()) {
    const text = `the certificate of node ${node} expired at ${certificateExpires}`;
    add("ports", text, "renew it, and send the node SIGHUP");
  }
  return problems;
}
