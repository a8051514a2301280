/**
 * Asks the nodes' admin ports for everything that an overview needs. It uses only routes that a
 * read-only token may read, and needs only `/status` and `/metrics`. A node runs it for
 * `/overview`, and `cairn status` runs it for the nodes that it knows.
 */

import { PATIENCE_HEADER } from "../../admin/admin.ts";
import { EngineError, errorCodeOf } from "../../base/errors.ts";
import { NOTHING, Reported } from "../../health/reported.ts";
import type { Gathered, NodeReport } from "../../health/reports.ts";
import { type Credentials, fetchNode, headersOf } from "../http/fetch-node.ts";
import { fetchReason } from "../os/endpoint.ts";
import { readStream } from "../os/read-whole.ts";

/** A node that runs answers within milliseconds, and lists volumes within about a second. */
export const ASK_MS = 3_000;
/** Room for the metrics of a few thousand volumes. */
const ANSWER_LIMIT = { of: "a node's response", bytesMax: 8 * 1_024 * 1_024 };

export type Source = {
  /** The node's name, or its address if the name is not known. */
  readonly id: string;
  readonly admin: string;
  /** The body of a successful GET. Throws an EngineError. */
  get(path: string): Promise<string>;
};

export async function gather(sources: readonly Source[]): Promise<Gathered> {
  const answers = await Promise.all(
    sources.map(async (source) => ({ source, report: await reportOf(source) })),
  );
  // Nodes that are given by address may be of several clusters. The one with the most counts.
  const answering = answers.filter(({ report }) => report.error === null);
  const groups = Map.groupBy(answering, ({ report }) => report.status.at("cluster").text);
  const [own = []] = [...groups.values()].sort((a, b) => b.length - a.length);
  const reports = answers.map((each) => {
    if (each.report.error !== null || own.includes(each)) return each.report;
    const text = `${each.source.admin} belongs to another cluster`;
    return failed(each.source, new EngineError("UNAVAILABLE", text));
  });
  const isLeader = ({ report }: { report: NodeReport }): number =>
    Number(report.status.at("paxos", "isSettledLeader").isTrue);
  const ready = own
    .filter(({ report }) => report.status.at("ready").isTrue)
    .sort((a, b) => isLeader(b) - isLeader(a))
    .map(({ source }) => source);
  const [volumes, s3] = await Promise.all([
    fromFirst(ready, "/volumes", { volumes: [] }),
    fromFirst(ready, "/s3/status", {}),
  ]);
  return { reports, volumes, s3 };
}

function failed({ id, admin }: Source, error: EngineError): NodeReport {
  return { id, admin, error, status: NOTHING, metrics: "", events: NOTHING, peers: NOTHING };
}

async function reportOf(source: Source): Promise<NodeReport> {
  const { admin } = source;
  try {
    const [status, metrics, events, peers] = await Promise.all([
      source.get("/status").then(parse),
      source.get("/metrics"),
      fromFirst([source], "/events", {}),
      fromFirst([source], "/peers", null),
    ]);
    const name = status.at("id").text;
    if (name === null) throw new EngineError("UNAVAILABLE", `${admin} is not a node's admin port`);
    return { id: name, admin, error: null, status, metrics, events, peers };
  } catch (error) {
    if (!(error instanceof EngineError)) throw error;
    return failed(source, error);
  }
}

/**
 * The answer of the first source that has the route, or nothing if that source fails. Older releases
 * lack some routes, and `absent` stands in if all sources do.
 */
async function fromFirst(
  sources: readonly Source[],
  path: string,
  absent: object | null,
): Promise<Reported> {
  for (const source of sources) {
    try {
      return parse(await source.get(path));
    } catch (error) {
      if (!(error instanceof EngineError)) throw error;
      if (error.code !== "NOT_FOUND") return NOTHING;
    }
  }
  return sources.length === 0 ? NOTHING : new Reported(absent);
}

function parse(text: string): Reported {
  try {
    return new Reported(JSON.parse(text));
  } catch {
    return NOTHING;
  }
}

/** The body of a response with status 200. Throws the error that any other response carries. */
export function bodyOf(admin: string, status: number, body: Uint8Array): string {
  const text = new TextDecoder().decode(body);
  if (status === 200) return text;
  const error = parse(text).at("error");
  throw new EngineError(
    errorCodeOf(error.at("code").text ?? "UNAVAILABLE"),
    `${admin}: ${error.at("message").text ?? `HTTP ${status}`}`,
  );
}

/** A GET from a node's admin port. Throws UNAVAILABLE, TIMEOUT or the node's own error. */
export async function getFrom(
  { admin, ...credentials }: Credentials & { readonly admin: string },
  path: string,
  timeoutMs: number,
): Promise<string> {
  try {
    const answer = await fetchNode(`${admin}${path}`, {
      headers: { [PATIENCE_HEADER]: String(Math.ceil(timeoutMs)), ...headersOf(credentials) },
      signal: AbortSignal.timeout(timeoutMs),
      redirect: "error",
    });
    const body = await readStream(answer.body ?? new Blob().stream(), admin, ANSWER_LIMIT);
    return bodyOf(admin, answer.status, body);
  } catch (cause) {
    if (cause instanceof EngineError) throw cause;
    if (cause instanceof Error && cause.name === "TimeoutError")
      throw new EngineError("TIMEOUT", `${admin} did not answer within ${timeoutMs} ms`, { cause });
    throw new EngineError("UNAVAILABLE", `${admin}: ${fetchReason(cause)}`, { cause });
  }
}
