/**
 * Polls `/overview` on the node that served the page, and keeps the last minutes for the charts.
 * The token comes from the form or from `#token=` in the address, and stays in this tab.
 */
import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../health/overview.ts";

const POLL_MS = 1_000;
/** The timeout of the page's requests. An overview takes up to nine seconds if other nodes hang. */
const TIMEOUT_MS = 11_000;
const HISTORY_MS = 5 * 60_000;
const TOKEN_KEY = "cairn-token";

type Failure = { readonly kind: "refused" | "silent"; readonly message: string };

/** What the charts need of one overview. */
export type ChartPoint = Pick<Overview, "nodes" | "log"> & { readonly timeMs: number };

type Polled = {
  /** The newest overview that arrived. It is outdated while there is a failure. */
  readonly overview: Overview | null;
  readonly history: readonly ChartPoint[];
  readonly failure: Failure | null;
};

export type Feed = Polled & { readonly token: string | null; setToken(token: string): void };

export function useFeed(): Feed {
  const [token, setToken] = useState(() => tokenInAddress() ?? sessionStorage.getItem(TOKEN_KEY));
  const [polled, setPolled] = useState<Polled>({ overview: null, history: [], failure: null });
  useEffect(() => {
    const take = (): void => setToken((before) => tokenInAddress() ?? before);
    addEventListener("hashchange", take);
    return () => removeEventListener("hashchange", take);
  }, []);
  useEffect(() => {
    if (token !== null) sessionStorage.setItem(TOKEN_KEY, token);
    let timer = 0;
    let isOver = false;
    const poll = async (): Promise<void> => {
      const answer = await fetchPageJson<Overview>("../overview", token);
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
  }, [token]);
  return { ...polled, token, setToken };
}

/** Takes the token out of the address, so that it is neither shown nor bookmarked. */
function tokenInAddress(): string | null {
  // A plus sign in a token is not a space.
  const token = new URLSearchParams(location.hash.slice(1).replaceAll("+", "%2B")).get("token");
  if (token !== null) history.replaceState(null, "", location.pathname);
  return token;
}

export async function fetchPageJson<T>(path: string, token: string | null): Promise<T | Failure> {
  if (token !== null && !/^[!-~]+$/.test(token))
    return { kind: "refused", message: "a token consists of printable ASCII characters" };
  try {
    const answer = await fetch(path, {
      headers: token === null ? {} : { authorization: `Bearer ${token}` },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const body = await answer.json();
    if (answer.ok) return body;
    const isRefused = answer.status === 401 || answer.status === 403;
    return { kind: isRefused ? "refused" : "silent", message: String(body.error?.message) };
  } catch (error) {
    return { kind: "silent", message: String(error) };
  }
}

function withOverview({ history, failure }: Polled, overview: Overview): Polled {
  const timeMs = Date.parse(overview.time);
  const kept = history.filter((each) => each.timeMs < timeMs && each.timeMs > timeMs - HISTORY_MS);
  const last = kept.at(-1);
  // An empty point leaves a gap in the charts for the time without an answer.
  if (failure !== null && last !== undefined)
    kept.push({ timeMs: last.timeMs + 1, nodes: [], log: null });
  const { nodes, log } = overview;
  return { overview, history: [...kept, { timeMs, nodes, log }], failure: null };
}
