/**
 * The feed as the leader changes it. A change is appended in the commit that makes it. It stays until
 * every subscriber's cursor has passed it, or until the backlog exceeds its limit.
 */
import { invariant } from "../../../base/invariant.ts";
import type { MetadataTxn } from "../change.ts";
import type { CommandOf } from "../commands.ts";
import { LeaderRefusal } from "../refusal.ts";
import type { S3Rows } from "../rows.ts";
import {
  type Bucket,
  keyParts,
  type ObjectVersion,
  prefixes,
  stampOf,
  versionIdOf,
} from "../schema.ts";
import { IN_TRIAL, markOf } from "./copies.ts";
import { currentSubscriber, feedOf, gapIn, START_EVENT, subscribersIn } from "./read.ts";
import {
  ALL_BUCKETS,
  type Change,
  changeRow,
  type Feed,
  feedKeys,
  feedRow,
  REPLACED_HEADER,
  SUBSCRIBERS_MAX,
  type Subscriber,
  subscriberRow,
  WEBHOOKS_MAX,
} from "./schema.ts";

/** The most subscribers of each kind that one feed has. */
const PER_FEED_MAX = { webhook: WEBHOOKS_MAX, subscription: 16, listener: 256 } as const;
/** The most changes that one command removes. */
const TRIMMED_COUNT_MAX = 1_024;
const KEPT_HEADER = /^(content-type$|x-amz-meta-)/;

function putFeed(rows: S3Rows, feed: number, head: Feed): void {
  invariant(head.first <= head.count, "feed: only changes that were made are removed");
  if (head.hasSubscribers || head.first < head.count)
    rows.put(feedKeys.head(feed), feedRow.encode(head));
  else rows.delete(feedKeys.head(feed));
}

const putSubscriber = (rows: S3Rows, subscriber: Subscriber): void =>
  rows.put(feedKeys.subscriber(subscriber), subscriberRow.encode(subscriber));

function append(rows: S3Rows, feed: number, head: Feed, change: Change): void {
  rows.put(feedKeys.change(feed, head.count), changeRow.encode(change));
  putFeed(rows, feed, { ...head, count: head.count + 1 });
}

function hasSubscription(rows: S3Rows, feed: number): boolean {
  const prefix = feedKeys.subscribersOf("subscription", feed);
  return rows.page(prefix, prefix, 1).length > 0;
}

/** Appends a change of an object to the feeds that have a subscriber. `replaced` is what it took away. */
export function recordChange(
  { rows, trail, stamp, timeMs, bucketName, via }: MetadataTxn,
  bucket: Bucket,
  event: string,
  key: string,
  version: ObjectVersion,
  replaced: ObjectVersion | null,
): void {
  for (const feed of [bucket.id, ALL_BUCKETS]) {
    const head = feedOf(rows, feed);
    if (head?.hasSubscribers !== true) continue;
    const { size, etag, encryption } = version;
    // Without the customer's key, not even a HEAD shows the metadata.
    const isBare = event.startsWith("s3:ObjectRemoved:") || encryption?.isCustomer === true;
    const headers = isBare ? [] : version.headers.filter(({ name }) => KEPT_HEADER.test(name));
    if (hasSubscription(rows, feed)) {
      headers.push({ name: REPLACED_HEADER, value: replaced?.etag ?? "" });
      const mark = replaced && markOf(replaced);
      if (mark) headers.push({ name: REPLACED_HEADER, value: String(mark.writtenMs) });
    }
    const places = via ?? (version.stamp === stamp ? (markOf(version)?.via ?? null) : null);
    append(rows, feed, head, {
      event,
      bucket: bucketName,
      bucketId: bucket.id,
      key,
      size,
      etag,
      stamp,
      timeMs,
      versionId: bucket.versioning === "" ? "" : versionIdOf(version),
      headers,
      by: trail.by,
      via: rows.isTrial() ? [IN_TRIAL] : places,
    });
  }
}

/**
 * Adds a subscriber, which gets the changes after this command. One that exists keeps its cursor.
 * A copy begins with a gap instead, and does so again if its terms are new.
 */
export function subscribe(
  { rows, stamp, timeMs, bucketName: bucket }: MetadataTxn,
  wanted: Pick<Subscriber, "type" | "feed" | "name" | "rules" | "copy">,
): void {
  const { type, feed, name, copy } = wanted;
  const head = { bucket, first: 0, count: 0, ...feedOf(rows, feed), hasSubscribers: true };
  const found = rows.get(feedKeys.subscriber(wanted), subscriberRow);
  const reaches = (prefix: Uint8Array, count: number): boolean =>
    rows.page(prefix, prefix, count).length === count;
  if (
    found === null &&
    (reaches(feedKeys.subscribersOf(type, feed), PER_FEED_MAX[type]) ||
      reaches(prefixes[type], SUBSCRIBERS_MAX))
  )
    throw new LeaderRefusal("TooManySubscribers");
  const kept = found?.copy?.terms === copy?.terms ? found : null;
  putSubscriber(rows, { id: stamp, cursor: head.count, failure: "", ...kept, ...wanted });
  if (copy === null || kept !== null) putFeed(rows, feed, head);
  else
    append(rows, feed, head, {
      ...gapIn(bucket, feed, stamp, timeMs),
      event: START_EVENT,
      key: name,
    });
}

function unsubscribe(rows: S3Rows, subscriber: Subscriber): void {
  const { feed } = subscriber;
  rows.delete(feedKeys.subscriber(subscriber));
  const head = feedOf(rows, feed);
  if (head !== null && subscribersIn(rows, feed).length === 0)
    putFeed(rows, feed, { ...head, hasSubscribers: false });
}

/** Replaces a bucket's notification rules. A webhook that they no longer name loses its backlog. */
export function setWebhooks(change: MetadataTxn, command: CommandOf<"set-webhooks">): void {
  const { bucketId: feed, webhooks } = command;
  for (const old of subscribersIn(change.rows, feed, ["webhook"]))
    if (!webhooks.some(({ name }) => name === old.name)) unsubscribe(change.rows, old);
  for (const { name, rules } of webhooks)
    subscribe(change, { type: "webhook", feed, name, rules, copy: null });
}

export function dropSubscribers(rows: S3Rows, { items }: CommandOf<"unsubscribe">): void {
  for (const ref of items) {
    const found = currentSubscriber(rows, ref);
    if (found !== null) unsubscribe(rows, found);
  }
}

/** Moves cursors forward. The row is written in any case, which renews a listener. */
export function advanceCursors(rows: S3Rows, { items }: CommandOf<"feed-ack">): void {
  for (const { cursor, failure, ...ref } of items) {
    const found = currentSubscriber(rows, ref);
    if (found !== null && cursor <= (feedOf(rows, ref.feed)?.count ?? 0))
      putSubscriber(rows, { ...found, cursor: Math.max(found.cursor, cursor), failure });
  }
}

/** The number of the oldest change that a feed must keep. */
export function keptFrom(
  head: Feed,
  subscribers: readonly Subscriber[],
  keptCount: number,
): number {
  const needed = Math.min(head.count, ...subscribers.map(({ cursor }) => cursor));
  return Math.max(head.first, needed, head.count - keptCount);
}

export function trimFeeds(rows: S3Rows, { feeds, keptCount }: CommandOf<"feed-trim">): void {
  let room = TRIMMED_COUNT_MAX;
  for (const feed of feeds) {
    const head = room === 0 ? null : feedOf(rows, feed);
    if (head === null) continue;
    const first = Math.min(head.first + room, keptFrom(head, subscribersIn(rows, feed), keptCount));
    for (let seq = head.first; seq < first; seq++) rows.delete(feedKeys.change(feed, seq));
    room -= first - head.first;
    putFeed(rows, feed, { ...head, first });
  }
}

/**
 * Appends a gap to every feed of a restored or recovered cluster, since subscribers may have seen changes
 * that are lost. They get new IDs, so that no acknowledgement of the lost history counts.
 */
export function markRestore(rows: S3Rows, timeMs: number): void {
  const stamp = stampOf(rows.version + 1, 0) ?? 0;
  for (const { key, value } of Array.from(rows.scan(prefixes.feed))) {
    const [feed, head] = [keyParts.number(key), feedRow.decode(value)];
    append(rows, feed, head, gapIn(head.bucket, feed, stamp, timeMs));
  }
  for (const each of subscribersIn(rows, null)) putSubscriber(rows, { ...each, id: each.id + 1 });
}
