/**
 * Polls `/overview` on the node that served the page, and keeps the last minutes for the charts.
 */
import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../health/overview.ts";

const POLL_MS = 1_000;
/** The timeout of the page's requests. An overview takes up to nine seconds if other nodes hang. */
export const FEED_TIMEOUT_MS = 11_000;
const HISTORY_MS = 5 * 60_000;

/** Why there is no report: the credentials were refused, the node could not make one, or nothing answered. */
type Failure = { readonly kind: "refused" | "unable" | "silent"; readonly message: string };

/** The failure for an HTTP status, which is 0 without a response. A proxy reports a silent node as 502 or 504. */
export function feedFailure(status: number, message: string): Failure {
  if (status === 401 || status === 403) return { kind: "refused", message };
  return { kind: [0, 502, 504].includes(status) ? "silent" : "unable", message };
}

/** What the charts need of one overview. */
export type ChartPoint = Pick<Overview, "nodes" | "log"> & { readonly timeMs: number };

/** Reads a route of the admin port, such as `overview`, with the credentials of whoever looks. */
export type RouteReader = <T>(route: string) => Promise<T | Failure>;

export type Feed = {
  /** The newest overview that arrived. It is outdated while there is a failure. */
  readonly overview: Overview | null;
  readonly history: readonly ChartPoint[];
  readonly failure: Failure | null;
};

export function useFeed(read: RouteReader): Feed {
  const [polled, setPolled] = useState<Feed>({ overview: null, history: [], failure: null });
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout>;
    let isOver = false;
    const poll = async (): Promise<void> => {
      const answer = await read<Overview>("overview");
      if (isOver) return;
      setPolled((before) =>
        "kind" in answer ? { ...before, failure: answer } : withOverview(before, answer),
      );
      timer = setTimeout(poll, POLL_MS);
    };
    void poll();
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [read]);
  return polled;
}

export async function fetchPageJson<T>(
  path: string,
  headers: Readonly<Record<string, string>>,
): Promise<T | Failure> {
  try {
    const answer = await fetch(path, {
      headers,
      signal: AbortSignal.timeout(FEED_TIMEOUT_MS),
    });
    if (answer.ok) return await answer.json();
    const body = await answer.json().catch(() => null);
    return feedFailure(answer.status, body?.error?.message ?? `HTTP status ${answer.status}`);
  } catch {
    return feedFailure(0, "");
  }
}

function withOverview({ history, failure }: Feed, overview: Overview): Feed {
  const timeMs = Date.parse(overview.time);
  const kept = history.filter((each) => each.timeMs < timeMs && each.timeMs > timeMs - HISTORY_MS);
  const last = kept.at(-1);
  // An empty point leaves a gap in the charts for the time without an answer.
  if (failure !== null && last !== undefined)
    kept.push({ timeMs: last.timeMs + 1, nodes: [], log: null });
  const { nodes, log } = overview;
  return { overview, history: [...kept, { timeMs, nodes, log }], failure: null };
}
