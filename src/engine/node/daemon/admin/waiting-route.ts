/**
 * `GET /waiting` on the admin port (docs/reference/http-api.md): the requests that wait at this node, and
 * what for. It is derived from the services' queues when it is asked for.
 */

import type { waitSchema } from "../../../admin/answers.ts";
import type { AnswerTo } from "../../../admin/table.ts";
import { lenientText } from "../../../base/bytes.ts";
import type { SentJson } from "../../../base/shape.ts";
import { LISTED_WAITS_MAX, type ListedWait, waitText } from "../../../base/waits.ts";
import { REAL_CLOCK } from "../../../calls/task-deps.ts";
import { waitAtMost } from "../../../host/host.ts";
import { toPromise, whenAll } from "../../../host/task.ts";
import type { DaemonState } from "../state.ts";

type WaitRow = SentJson<typeof waitSchema>;

/** The timeout for the worker threads, so that one on a stalled disk does not hold up the answer. */
const WORKERS_MS = 1_000;
const KEY_BYTES_MAX = 256;
/** `doctor` names the requests that have waited this long, since any busy node has younger ones. */
const LONG_MS = 1_000;
const LONG_COUNT_MAX = 5;

/** All the services' waits, the longest first. The list is partial if a worker thread has not answered. */
async function gather(parts: DaemonState): Promise<{ waits: ListedWait[]; isPartial: boolean }> {
  const { member, services, s3 } = parts;
  const asked = parts.isClosing ? [] : [...s3.waits(), ...(services?.volumes.waits() ?? [])];
  await toPromise(waitAtMost(REAL_CLOCK, WORKERS_MS, whenAll(asked)));
  const settled = await Promise.allSettled(asked.filter(({ isDone }) => isDone).map(toPromise));
  const answers = settled.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
  const waits = [
    ...(member?.replica.waits() ?? []),
    ...(member?.log.waits() ?? []),
    ...answers.flat(),
  ];
  return {
    waits: waits.sort((a, b) => (b.waitedMs ?? 0) - (a.waitedMs ?? 0)),
    isPartial: answers.length < asked.length,
  };
}

const rowOf = ({ request, waitedMs, wait }: ListedWait): WaitRow => ({
  request,
  waitedMs: waitedMs && Math.round(waitedMs),
  reason: wait.reason,
  from: wait.from,
  leftMs: wait.leftMs && Math.max(0, Math.round(wait.leftMs)),
  text: waitText(wait),
});

export async function listWaiting(parts: DaemonState): Promise<AnswerTo<"GET /waiting">> {
  const { waits, isPartial } = await gather(parts);
  return {
    requests: waits.slice(0, LISTED_WAITS_MAX).map((each) => ({
      ...rowOf(each),
      key: each.key === undefined ? null : lenientText(each.key.subarray(0, KEY_BYTES_MAX)),
    })),
    isPartial: isPartial || waits.length > LISTED_WAITS_MAX,
  };
}

/** For each reason, the request that has waited longest, if that is long. A reader may see these rows. */
export async function longWaits(parts: DaemonState): Promise<WaitRow[]> {
  const { waits } = await gather(parts);
  const long = waits.filter(({ waitedMs }) => (waitedMs ?? 0) >= LONG_MS);
  const byReason = Map.groupBy(long, ({ wait }) => wait.reason);
  return [...byReason.values()]
    .flatMap((alike) => alike.slice(0, 1))
    .slice(0, LONG_COUNT_MAX)
    .map(rowOf);
}
