/**
 * `GET /waiting` on the admin port (docs/reference/http-api.md): the requests and the background work that
 * wait at this node, and what for. It is derived from the services' queues when it is asked for.
 */

import type { RouteResult } from "../../../admin/admin.ts";
import type { owedSchema, waitSchema } from "../../../admin/answers.ts";
import { isCutShort, type OwedWork, obstacleText } from "../../../base/backlog.ts";
import { lenientText } from "../../../base/bytes.ts";
import type { SentJson } from "../../../base/shape.ts";
import { LISTED_WAITS_MAX, type ListedWait, waitText } from "../../../base/waits.ts";
import { REAL_CLOCK } from "../../../calls/task-deps.ts";
import { waitAtMost } from "../../../host/host.ts";
import { type Future, toPromise, whenAll } from "../../../host/task.ts";
import { logBacklog } from "../../../log/api/backlog.ts";
import type { DaemonState } from "../state.ts";
import type { LongWaits } from "./doctor-route.ts";

type WaitRow = SentJson<typeof waitSchema>;

/** The timeout for the worker threads, so that one on a stalled disk does not hold up the answer. */
const WORKERS_MS = 1_000;
const KEY_BYTES_MAX = 256;
/** `doctor` names the requests that have waited this long, since any busy node has younger ones. */
const LONG_MS = 1_000;
const LONG_COUNT_MAX = 5;

type Gathered<T> = { readonly rows: T[]; readonly isPartial: boolean };

/** Joins the lists of the worker threads. The result is partial if one has not answered. */
async function fromWorkers<T>(asked: readonly Future<T[]>[]): Promise<Gathered<T>> {
  await toPromise(waitAtMost(REAL_CLOCK, WORKERS_MS, whenAll(asked)));
  const settled = await Promise.allSettled(asked.filter(({ isDone }) => isDone).map(toPromise));
  const answers = settled.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
  return { rows: answers.flat(), isPartial: answers.length < asked.length };
}

/** All the services' waits, the longest first. */
async function gatherWaits(parts: DaemonState): Promise<Gathered<ListedWait>> {
  const { member, services, s3 } = parts;
  const asked = parts.isClosing ? [] : [...s3.waits(), ...(services?.volumes.waits() ?? [])];
  const { rows, isPartial } = await fromWorkers(asked);
  const waits = [...(member?.replica.waits() ?? []), ...(member?.log.waits() ?? []), ...rows];
  return { rows: waits.sort((a, b) => (b.waitedMs ?? 0) - (a.waitedMs ?? 0)), isPartial };
}

async function gatherBacklog(parts: DaemonState): Promise<Gathered<OwedWork>> {
  const { member, services, s3 } = parts;
  if (parts.isClosing) return { rows: [], isPartial: true };
  const own = [
    ...(member?.replica.backlog() ?? []),
    ...logBacklog(member?.log.status() ?? null),
    ...s3.owedWork(),
  ];
  const { rows, isPartial } = await fromWorkers(services?.volumes.backlog() ?? []);
  return { rows: [...own, ...rows], isPartial: isPartial || isCutShort(own) };
}

const owedRowOf = (work: OwedWork): SentJson<typeof owedSchema> => ({
  job: work.job,
  subject: work.subject,
  leftMs: work.leftMs === undefined ? null : Math.round(work.leftMs),
  isBlocked: work.isBlocked === true,
  text: obstacleText(work),
});

const rowOf = ({ request, waitedMs, wait }: ListedWait): WaitRow => ({
  request,
  waitedMs: waitedMs && Math.round(waitedMs),
  reason: wait.reason,
  from: wait.from,
  leftMs: wait.leftMs && Math.max(0, Math.round(wait.leftMs)),
  text: waitText(wait),
});

export async function listWaiting(parts: DaemonState): Promise<RouteResult<"GET /waiting">> {
  const lists = await Promise.all([gatherWaits(parts), gatherBacklog(parts)]);
  const [waits, backlog] = lists;
  return {
    requests: waits.rows.slice(0, LISTED_WAITS_MAX).map((each) => ({
      ...rowOf(each),
      key: each.key === undefined ? null : lenientText(each.key.subarray(0, KEY_BYTES_MAX)),
    })),
    backlog: backlog.rows.slice(0, LISTED_WAITS_MAX).map(owedRowOf),
    isPartial: lists.some(({ rows, isPartial }) => isPartial || rows.length > LISTED_WAITS_MAX),
  };
}

const firstOfEach = <T>(rows: readonly T[], kindOf: (row: T) => string): T[] =>
  [...Map.groupBy(rows, kindOf).values()]
    .flatMap((alike) => alike.slice(0, 1))
    .slice(0, LONG_COUNT_MAX);

/**
 * For each reason the request that has waited longest, if that is long, and for each job one piece of
 * work that is blocked. A reader may see these rows.
 */
export async function longWaits(parts: DaemonState): Promise<LongWaits> {
  const [waits, backlog] = await Promise.all([gatherWaits(parts), gatherBacklog(parts)]);
  const long = waits.rows.filter(({ waitedMs }) => (waitedMs ?? 0) >= LONG_MS);
  const blocked = backlog.rows.filter(({ isBlocked }) => isBlocked === true);
  return {
    waiting: firstOfEach(long, ({ wait }) => wait.reason).map(rowOf),
    backlog: firstOfEach(blocked, ({ job }) => job).map(owedRowOf),
  };
}
