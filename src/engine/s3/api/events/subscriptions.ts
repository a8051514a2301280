/**
 * Cairn's own S3 operations for a named, durable subscription to a bucket's changes
 * (docs/design/changes.md): create it, read from its cursor, acknowledge, skip, and delete it.
 */

import { utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import { planSkip } from "../../feed/skip.ts";
import { isOfTrial, WATERMARK_HEADER } from "../../metadata/feed/copies.ts";
import { isStopped, type Leftover, storedFailure } from "../../metadata/feed/failure.ts";
import {
  changesFrom,
  feedOf,
  GAP_EVENT,
  type NumberedChange,
  START_EVENT,
} from "../../metadata/feed/read.ts";
import {
  FAILURE_LENGTH_MAX,
  feedKeys,
  type Subscriber,
  subscriberRow,
} from "../../metadata/feed/schema.ts";
import { watermarkAt } from "../../metadata/feed/watermarks.ts";
import { OBJECT_KEY_BYTES_MAX } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { parseS3Count, type S3Response } from "../../protocol/request.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import { NO_CONTENT, ok } from "../objects/attributes.ts";
import { jsonResponse } from "../own-operations.ts";
import { refreshCall, visibleChanges } from "./reader.ts";

const WAIT_S_MAX = 30;

/** The position just before the change `seq`. */
const positionOf = ({ id }: Subscriber, seq: number): string => `${id}-${seq}`;

function namedIn(call: S3Call): Pick<Subscriber, "type" | "feed" | "name"> {
  const name = call.query.get("cairn-subscription") ?? "";
  if (/^[\w.-]{1,64}$/.test(name)) return { type: "subscription", feed: call.bucket.id, name };
  throw new S3Error(
    "InvalidArgument",
    "A subscription's name has 1 to 64 letters, digits, _, . or -.",
  );
}

function subscriptionOf(call: S3Call): Subscriber {
  const found = call.read((rows) => rows.get(feedKeys.subscriber(namedIn(call)), subscriberRow));
  if (found === null) throw new S3Error("NoSuchSubscription");
  const reader = call.query.get("reader");
  if (reader !== undefined && reader !== found.copy?.reader)
    throw new S3Error("SubscriptionTakenOver");
  return found;
}

function copyIn({ query }: S3Call): Subscriber["copy"] {
  if (!query.has("reader")) return null;
  const [prefix = "", target = "", terms = "", reader = ""] = [
    "prefix",
    "target",
    "terms",
    "reader",
  ].map((name) => query.get(name));
  const isValid = [target, terms, reader].every((each) => /^[\w-]{1,64}$/.test(each));
  if (isValid && utf8(prefix).length <= OBJECT_KEY_BYTES_MAX)
    return { prefix, target, terms, reader };
  throw new S3Error("InvalidArgument", "A copy's prefix, target, terms or reader is invalid.");
}

/** The number of the change at a position. Null if the subscription, or this history of it, never gave that. */
function seqAt(call: S3Call, { id, feed }: Subscriber, position: string): number | null {
  const [, ofId, next] = /^(\d{1,16})-(\d{1,15})$/.exec(position) ?? [];
  const count = call.read((rows) => feedOf(rows, feed)?.count ?? 0);
  return Number(ofId) === id && Number(next) <= count ? Number(next) : null;
}

export function* putSubscription(call: S3Call): Task<S3Response> {
  yield* call.commit({ kind: "subscribe", ...call.inBucket, ...namedIn(call), copy: copyIn(call) });
  return ok();
}

export function* deleteSubscription(call: S3Call): Task<S3Response> {
  yield* call.commit({ kind: "unsubscribe", items: [subscriptionOf(call)] });
  return NO_CONTENT();
}

const shownChange = ({
  event,
  key,
  versionId,
  size,
  etag,
  timeMs,
  by,
  via,
  replaced,
  replacedMs,
  stamp,
}: NumberedChange): object => ({
  ...{ event, key, versionId, size, etag, timeMs, by },
  ...{ via: via ?? [], replaced, replacedMs, stamp },
});

/** Answers with the changes after the cursor or `from`, and waits up to `wait` seconds for the first. */
export function* readSubscription(call: S3Call): Task<S3Response> {
  const { deps, feed } = call.services.table;
  const waitS = Math.min(WAIT_S_MAX, parseS3Count("wait", call.query.get("wait")) ?? 0);
  for (const untilMs = deps.monotonicMs() + 1_000 * waitS; ; yield* refreshCall(call)) {
    const permissions = new Permissions(call);
    permissions.require({ action: "PutBucketNotification" });
    const subscriber = subscriptionOf(call);
    permissions.require({ action: "ListBucketVersions", key: "" });
    const from = call.query.get("from");
    const given = from === undefined ? 0 : seqAt(call, subscriber, from);
    const cursor = Math.max(subscriber.cursor, given ?? 0);
    const page = call.read((rows) => changesFrom(rows, call.bucket.id, cursor));
    const leftMs = untilMs - deps.monotonicMs();
    if (page.length === 0 && given !== null && leftMs > 0) {
      yield* feed.nextVersion(leftMs);
      continue;
    }
    const next = (page.at(-1)?.seq ?? cursor - 1) + 1;
    const changes = visibleChanges(call, "ListBucketVersions", page)
      .filter(({ event }) => event !== GAP_EVENT && event !== START_EVENT)
      .filter((change) => subscriber.copy === null || !isOfTrial(change))
      .map((change) => ({ ...shownChange(change), position: positionOf(subscriber, change.seq) }));
    const isGap = ({ event, key }: NumberedChange): boolean =>
      event === GAP_EVENT || (event === START_EVENT && key === subscriber.name);
    const hasGap = given === null || page.some(isGap);
    const remaining = call.read((rows) => feedOf(rows, call.bucket.id)?.count ?? next) - next;
    const position = positionOf(subscriber, next);
    const copy = subscriber.copy ?? undefined;
    const stored = positionOf(subscriber, subscriber.cursor);
    const hasStopped = isStopped(subscriber.failure) || undefined;
    return jsonResponse({ changes, hasGap, position, remaining, copy, stored, hasStopped });
  }
}

function leftoverIn(call: S3Call, subscriber: Subscriber): Leftover | null {
  const count = parseS3Count("left", call.query.get("left"));
  const cursor = seqAt(call, subscriber, call.query.get("skip-to") ?? "");
  return count && cursor !== null ? { count, cursor, key: call.query.get("key") ?? null } : null;
}

/** Moves the cursor to a `position` that a read has given, if any, and records the client's `failure`. */
export function* acknowledge(call: S3Call): Task<S3Response> {
  const subscriber = subscriptionOf(call);
  const position = call.query.get("position");
  const cursor = position === undefined ? subscriber.cursor : seqAt(call, subscriber, position);
  if (cursor === null)
    throw new S3Error(
      "InvalidArgument",
      "The position is not one of this subscription. Read again.",
    );
  const reason = (call.query.get("failure") ?? "")
    .replace(/[\p{Cc}\p{Bidi_Control}]/gu, "?")
    .slice(0, FAILURE_LENGTH_MAX)
    .toWellFormed();
  const failure = storedFailure(reason, reason === "" ? null : leftoverIn(call, subscriber));
  // The failure at a skipped position must not pass for one of the next change, which a skip would drop.
  const item = { ...subscriber, cursor, failure: cursor < subscriber.cursor ? "" : failure };
  yield* call.commit({ kind: "feed-ack", items: [item] });
  const watermark = call.read((rows) => watermarkAt(rows, item));
  if (watermark === null) return NO_CONTENT();
  return { ...NO_CONTENT(), headers: { [WATERMARK_HEADER]: String(watermark) } };
}

/** Moves the cursor of a failing webhook or subscription past its oldest change, and answers with that. */
export function* skipChange(call: S3Call): Task<S3Response> {
  const [name, key] = [call.query.get("cairn-skip") ?? "", call.query.get("key") ?? null];
  const plan = call.read((rows) => planSkip(rows, call.bucket.id, name, key));
  if (plan.kind === "unknown")
    throw new S3Error(
      "NoSuchSubscription",
      "The bucket has no webhook or subscription of this name.",
    );
  // Both answers name a key.
  new Permissions(call).require({ action: "ListBucketVersions", key: "" });
  if (plan.kind === "refused") throw new S3Error("NothingToSkip", plan.reason);
  const { skipped, count, next } = plan;
  yield* call.commit({ kind: "feed-ack", items: [next] });
  return jsonResponse({ type: next.type, event: skipped.event, key: skipped.key, count });
}
