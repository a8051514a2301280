/**
 * The words in which the commands and the console show lines, and say what a search has not seen.
 */
import { pluralized } from "../base/text.ts";
import type { LineKind, RequestLine } from "./line.ts";
import type { RecordGap } from "./record.ts";
import type { RequestPage } from "./search.ts";
import type { TraceNews } from "./trace.ts";

const GAPS_NAMED_MAX = 3;
/** Records that begin within this time count as equally old. */
const SAME_START_MS = 30_000;
const KIND_NAMES: Readonly<Record<LineKind, string>> = {
  admin: "administrators' changes",
  delete: "deletions",
  write: "writes",
  refusal: "refusals",
  read: "reads",
};

type TimeText = (timeMs: number) => string;

/** Who has asked: the credential, and whose it is. */
export function callerText({ credential, owner, port }: RequestLine): string {
  if (credential === undefined) return owner ?? (port === undefined ? "-" : "anonymous");
  return owner === undefined || owner === credential ? credential : `${credential} (${owner})`;
}

export const targetText = ({ bucket, object }: RequestLine): string =>
  [bucket, object].filter((each) => each !== undefined).join("/");

/** The bytes that a request has brought, or that a read has fetched. */
export const dataBytesOf = ({ method, status, bytesIn = 0, bytesOut = 0 }: RequestLine): number =>
  method === "GET" && status < 400 ? bytesOut : bytesIn;

/** The error, the rule and the details of a line, if it has any. */
export const remarkText = ({ code, reason, rule, version, detail }: RequestLine): string =>
  [[code, rule ?? reason].filter(Boolean).join(": "), version && `version ${version}`, detail]
    .filter(Boolean)
    .join("; ");

function gapText({ cause, count, fromMs, toMs }: RecordGap, time: TimeText): string {
  const between = `between ${time(fromMs)} and ${time(toMs)}`;
  if (cause === "crash") return `was not stopped cleanly, and may lack its last lines ${between}`;
  const lines = count === null ? "some lines" : pluralized(count, "line");
  return cause === "disk"
    ? `lost ${lines} ${between}, because its disk was full, slow or failing`
    : `cannot read ${lines} ${between}`;
}

/** Says how far back every node that was searched has the lines of each kind. */
export function reachText(nodes: RequestPage["nodes"], time: TimeText): string {
  const kept = nodes.flatMap(({ id, coverage }) =>
    (coverage?.kept ?? []).map((each) => ({ id, ...each })),
  );
  if (kept.length === 0) return "No record was searched.";
  const reaches = Array.from(
    Map.groupBy(kept, ({ kind }) => kind),
    ([kind, all]) => {
      const { id, sinceMs } = all.reduce((a, b) => (b.sinceMs > a.sinceMs ? b : a));
      const oldestMs = Math.min(...all.map((each) => each.sinceMs));
      const others =
        sinceMs - oldestMs > SAME_START_MS
          ? ` on ${id}, and on others back to ${time(oldestMs)}`
          : "";
      return { kind, since: time(sinceMs) + others };
    },
  );
  const spans = Array.from(
    Map.groupBy(reaches, ({ since }) => since),
    ([since, all]) => `${all.map(({ kind }) => KIND_NAMES[kind]).join(", ")} since ${since}`,
  );
  const names = [...new Set(kept.map(({ id }) => id))].join(", ");
  const lacksReads = reaches.every(({ kind }) => kind !== "read");
  return `The record of ${names} has ${spans.join("; ")}.${lacksReads ? " It has no reads." : ""}`;
}

/** One sentence for each node that was not searched, and for the lines that the others lack. */
export function missingTexts(nodes: RequestPage["nodes"], time: TimeText): string[] {
  const gaps = nodes.flatMap(({ coverage }) => coverage?.gaps ?? []);
  const removals = new Map(
    gaps.flatMap(({ removed, toMs }) => (removed ? [[removed, toMs] as const] : [])),
  );
  return [
    ...ownTexts(nodes, time),
    ...Array.from(
      removals,
      ([id, timeMs]) =>
        `${id} was removed before ${time(timeMs)}, and has taken its lines with it.`,
    ),
  ];
}

const ownTexts = (nodes: RequestPage["nodes"], time: TimeText): string[] =>
  nodes.flatMap(({ id, coverage, problem }) => {
    if (coverage === null) return `${id} was not searched: ${problem}.`;
    const { kept, waitingCount } = coverage;
    const gaps = coverage.gaps.filter(({ removed }) => removed === undefined);
    if (kept.length === 0) return `${id} keeps no record, since its requests.bytesMax is 0.`;
    const earlier = gaps.length - GAPS_NAMED_MAX;
    return [
      ...(waitingCount > 0
        ? [`holds ${pluralized(waitingCount, "line")} for a full or slow disk`]
        : []),
      ...gaps.slice(-GAPS_NAMED_MAX).map((gap) => gapText(gap, time)),
      ...(earlier > 0 ? [`has ${pluralized(earlier, "earlier gap")}`] : []),
    ].map((words) => `${id} ${words}.`);
  });

/** Joins what two pages of one search say of the nodes, since each page finds other damage. */
export const joinedNodes = (
  earlier: RequestPage["nodes"],
  later: RequestPage["nodes"],
): RequestPage["nodes"] =>
  later.map((node) => {
    const before = earlier.find(({ id }) => id === node.id);
    if (before?.coverage === null) return before;
    if (before === undefined || node.coverage === null) return node;
    const all = [...before.coverage.gaps, ...node.coverage.gaps];
    const gaps = [
      ...new Map(all.map((gap) => [`${gap.cause} ${gap.removed} ${gap.fromMs}`, gap])).values(),
    ];
    return { ...node, coverage: { ...node.coverage, gaps } };
  });

/** Says what a trace misses of a node, or returns null if it misses nothing. */
export function traceNewsText({ node, problem, lostCount }: TraceNews): string | null {
  if (problem !== null) return `${node} is not followed: ${problem}`;
  if (lostCount === null) return `${node} is followed again, and its lines until now are missing`;
  return lostCount === 0
    ? null
    : `${pluralized(lostCount, "line")} of ${node} left out, since they came faster than they were read`;
}
