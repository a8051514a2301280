/**
 * Asks the nodes' admin ports for everything that an overview needs. It uses only routes that a
 * read-only token may read. A node runs it for `/overview`, and `cairn status` runs it for the nodes
 * that it knows.
 */

import { releaseOf } from "../../admin/answers.ts";
import type { Shape } from "../../admin/shape.ts";
import { type AnswerTo, ROUTES } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import type { Gathered, NodeReport, S3Counts } from "../../health/reports.ts";
import type { AdminNode } from "../../operations/admin-calls.ts";
import { answerIn, asFailure, type Reply, refusalIn } from "../http/ask-node.ts";

/** A node that runs answers within milliseconds, and lists volumes within about a second. */
export const ASK_MS = 3_000;

type Report =
  `GET /${"status" | "events" | "peers" | "volumes" | "s3/status" | "doctor" | "unfinished"}`;

export type Source = AdminNode & {
  /** Throws an EngineError if no response arrives. */
  get(route: Report | "GET /metrics"): Promise<Reply>;
};
type Ready = {
  readonly source: Source;
  readonly release: number;
  readonly knowsUnfinished: boolean;
};

export async function gather(sources: readonly Source[]): Promise<Gathered> {
  const answers = await Promise.all(
    sources.map(async (source) => ({ source, report: await reportOf(source) })),
  );
  // Nodes that are given by address may be of several clusters. The one with the most counts.
  const answering = answers.filter(({ report }) => report.error === null);
  const groups = Map.groupBy(answering, ({ report }) => report.status?.cluster);
  const [own = []] = [...groups.values()].sort((a, b) => b.length - a.length);
  const reports = answers.map((each) => {
    if (each.report.error !== null || own.includes(each)) return each.report;
    const text = `${each.source.admin} belongs to another cluster`;
    return failed(each.source, new EngineError("UNAVAILABLE", text));
  });
  const isLeader = ({ report }: { report: NodeReport }): number =>
    Number(report.status?.paxos?.isSettledLeader === true);
  const ready = own
    .toSorted((a, b) => isLeader(b) - isLeader(a))
    .flatMap(({ source, report: { status } }) =>
      status?.ready
        ? { source, release: releaseOf(status), knowsUnfinished: status.knowsUnfinished === true }
        : [],
    );
  const able = ready.filter(({ release }) => release >= 2);
  if (able.length === 0 && ready.length > 0) return { reports, volumes: [], s3: "none" };
  const knowing = ready.filter(({ knowsUnfinished }) => knowsUnfinished);
  const [volumes, s3, unfinished] = await Promise.all([
    fromAny(able, async ({ source }) => (await read(source, "GET /volumes")).volumes),
    fromAny(able, s3CountsOf),
    knowing.length === 0
      ? undefined
      : fromAny(knowing, ({ source }) => read(source, "GET /unfinished")),
  ]);
  return { reports, volumes, s3, unfinished };
}

export const read = async <R extends Report>(source: Source, route: R): Promise<AnswerTo<R>> =>
  answerIn(source, route, await source.get(route), ROUTES[route].answer as Shape) as AnswerTo<R>;

const nothing = (error: unknown): null => asFailure(error) && null;

function failed({ id, admin }: Source, error: EngineError): NodeReport {
  return { id, admin, error, status: null, metrics: "", events: [], unreached: null, clock: null };
}

async function reportOf(source: Source): Promise<NodeReport> {
  try {
    const sentMs = Date.now();
    const [status, metrics, events, peers] = await Promise.all([
      read(source, "GET /status"),
      source.get("GET /metrics"),
      read(source, "GET /events").catch(nothing),
      read(source, "GET /peers").catch(nothing),
    ]);
    if (metrics.status !== 200) throw refusalIn(source, false, metrics);
    const errorMs = Math.abs(Date.now() - sentMs) / 2;
    const { timeMs } = status;
    return {
      id: status.id,
      admin: source.admin,
      error: null,
      status,
      metrics: new TextDecoder().decode(metrics.body),
      events: events?.events ?? [],
      unreached: peers?.unreached ?? null,
      clock: timeMs === undefined ? null : { aheadMs: timeMs - sentMs - errorMs, errorMs },
    };
  } catch (error) {
    return failed(source, asFailure(error));
  }
}

/** Asks the first node. If that gives nothing, asks all others at once, since more of them may hang. */
async function fromAny<T>(
  [first, ...others]: readonly Ready[],
  ask: (node: Ready) => Promise<T | null>,
): Promise<T | null> {
  const answer = first === undefined ? null : await ask(first).catch(nothing);
  if (answer !== null) return answer;
  const answers = await Promise.all(others.map((node) => ask(node).catch(nothing)));
  return answers.find((each) => each !== null) ?? null;
}

/** Null if a count is missing, as when the node has just stopped being ready. */
async function s3CountsOf({ source, release }: Ready): Promise<S3Counts | null> {
  const before = { auditBacklog: 0, auditWaitsSinceMs: null, isGcHeld: false };
  const told = { ...(release < 3 && before), ...(await read(source, "GET /s3/status")) };
  const { buckets, uploads, underReplicated, auditBacklog, auditWaitsSinceMs, isGcHeld } = told;
  const counts = { buckets, uploads, underReplicated, auditBacklog, auditWaitsSinceMs, isGcHeld };
  if (Object.values(counts).includes(undefined)) return null;
  return { ...counts, confined: told.confined ?? null, audited: told.audited ?? null } as S3Counts;
}
