/**
 * Reads a feed: its subscribers, the changes after a cursor, and how far each subscriber is behind.
 */
import type { S3Rows } from "../rows.ts";
import { prefixes } from "../schema.ts";
import { isFailing, isStopped, parseFailure } from "./failure.ts";
import {
  type Change,
  changeRow,
  type Feed,
  feedKeys,
  feedRow,
  REPLACED_HEADER,
  SUBSCRIBER_KINDS,
  type Subscriber,
  type SubscriberKind,
  type SubscriberRef,
  subscriberRow,
} from "./schema.ts";

/** The event that stands for changes which a subscriber will never get. It must compare everything again. */
export const GAP_EVENT = "cairn:Gap";
/** The gap with which a copy's subscription begins. Its key is that one's name, and no other subscriber gets it. */
export const START_EVENT = "cairn:Start";
const PAGE_COUNT = 256;
const PAGE_BYTES = 128 * 1_024;
const LISTED_COUNT_MAX = 100;

export type NumberedChange = Change & {
  readonly seq: number;
  /** The ETag of the object that the change replaced or deleted. It is empty for none, and absent if unknown. */
  readonly replaced?: string | undefined;
  /** When that object was first written, if a copy had brought it. */
  readonly replacedMs?: number | undefined;
};

function numbered(change: Change, seq: number): NumberedChange {
  const [etag, time] = change.headers.filter(({ name }) => name === REPLACED_HEADER);
  return {
    ...change,
    seq,
    headers: change.headers.filter(({ name }) => name !== REPLACED_HEADER),
    replaced: etag?.value,
    replacedMs: time && Number(time.value),
  };
}

export const feedOf = (rows: S3Rows, feed: number): Feed | null =>
  rows.get(feedKeys.head(feed), feedRow);

/** The subscribers of these kinds, of one feed or of all. */
export const subscribersIn = (
  rows: S3Rows,
  feed: number | null,
  types: readonly SubscriberKind[] = SUBSCRIBER_KINDS,
): Subscriber[] =>
  types.flatMap((type) =>
    Array.from(
      rows.scan(feed === null ? prefixes[type] : feedKeys.subscribersOf(type, feed)),
      (row) => subscriberRow.decode(row.value),
    ),
  );

/** The subscriber's row, or null if it is gone or another has taken its name. */
export function currentSubscriber(rows: S3Rows, ref: SubscriberRef): Subscriber | null {
  const found = rows.get(feedKeys.subscriber(ref), subscriberRow);
  return found?.id === ref.id ? found : null;
}

export const gapIn = (bucket: string, bucketId: number, stamp: number, timeMs: number): Change => ({
  event: GAP_EVENT,
  bucket,
  bucketId,
  stamp,
  timeMs,
  by: "cairn",
  key: "",
  versionId: "",
  size: 0,
  etag: "",
  headers: [],
  via: null,
});

/** Reads a page of the changes from `cursor` on. One gap takes the place of those that are no longer kept. */
export function changesFrom(rows: S3Rows, feed: number, cursor: number): NumberedChange[] {
  const head = feedOf(rows, feed);
  if (head === null || cursor >= head.count) return [];
  const from = Math.max(cursor, head.first);
  const changes = rows
    .page(feedKeys.changesOf(feed), feedKeys.change(feed, from), PAGE_COUNT, PAGE_BYTES)
    .map(({ value }, at) => numbered(changeRow.decode(value), from + at));
  if (cursor >= head.first) return changes;
  const { stamp = 0, timeMs = 0 } = changes[0] ?? {};
  return [{ ...gapIn(head.bucket, feed, stamp, timeMs), seq: head.first - 1 }];
}

/** Reads one change, or the gap that stands for it. Null if it has not been made. */
export function changeAt(rows: S3Rows, feed: number, seq: number): NumberedChange | null {
  const change = rows.get(feedKeys.change(feed, seq), changeRow);
  return change === null ? (changesFrom(rows, feed, seq)[0] ?? null) : { ...change, seq };
}

export type SubscriberLag = {
  readonly bucket: string;
  readonly type: string;
  readonly name: string;
  /** The changes that wait for the subscriber, and when the oldest of them was made. */
  readonly backlog: number;
  readonly waitsSinceMs: number | null;
  /** The changes that were dropped before it got them, and of which it has not been told yet. */
  readonly missed: number;
  readonly failure: string | null;
  /** The key on which a failing subscriber is stuck, if that is known. */
  readonly key: string | null;
};

/** The lag of the 100 webhooks and subscriptions that are furthest behind. */
export function subscriberLags(rows: S3Rows): SubscriberLag[] {
  const lags = subscribersIn(rows, null, ["webhook", "subscription"]).map(
    ({ type, feed, name, cursor, failure }): SubscriberLag => {
      const { bucket = "", first = 0, count = 0 } = feedOf(rows, feed) ?? {};
      const from = Math.max(cursor, first);
      const oldest = rows.get(feedKeys.change(feed, from), changeRow);
      const waitsSinceMs = oldest?.timeMs ?? null;
      const isStuck = isFailing(failure) && from === cursor && oldest?.event !== START_EVENT;
      const { reason, leftover } = parseFailure(failure);
      const key = leftover === null ? (isStuck && oldest?.key) || null : leftover.key;
      const counts = { backlog: count - from, missed: from - cursor };
      return { bucket, type, name, ...counts, waitsSinceMs, failure: reason || null, key };
    },
  );
  const sinceMs = (lag: SubscriberLag): number =>
    lag.missed > 0 || isStopped(lag.failure) ? 0 : (lag.waitsSinceMs ?? Number.MAX_SAFE_INTEGER);
  return lags.sort((a, b) => sinceMs(a) - sinceMs(b)).slice(0, LISTED_COUNT_MAX);
}
