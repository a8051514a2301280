/**
 * Cairn's own S3 operations for a named, durable subscription to a bucket's changes
 * (docs/design/changes.md): create it, read from its cursor, acknowledge, and delete it.
 */
import { toPromise } from "../../../host/task.ts";
import { changesFrom, feedOf, GAP_EVENT } from "../../feed/read.ts";
import { feedKeys, type Subscriber, subscriberRow } from "../../feed/schema.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import { S3Error } from "../errors.ts";
import { NO_CONTENT, ok } from "../objects/attributes.ts";
import { jsonResponse } from "../own-operations.ts";
import { parseS3Count, type S3Response } from "../request.ts";
import { refreshCall, visibleChanges } from "./reader.ts";

const WAIT_S_MAX = 30;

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
  return found;
}

export async function putSubscription(call: S3Call): Promise<S3Response> {
  await call.commit({ kind: "subscribe", ...call.inBucket, ...namedIn(call) });
  return ok();
}

export async function deleteSubscription(call: S3Call): Promise<S3Response> {
  await call.commit({ kind: "unsubscribe", items: [subscriptionOf(call)] });
  return NO_CONTENT();
}

/** Answers with the changes after the cursor, and waits up to `wait` seconds for the first. */
export async function readSubscription(call: S3Call): Promise<S3Response> {
  const { deps, feed } = call.services.table;
  const waitS = Math.min(WAIT_S_MAX, parseS3Count("wait", call.query.get("wait")) ?? 0);
  for (const untilMs = deps.monotonicMs() + 1_000 * waitS; ; await refreshCall(call)) {
    const permissions = new Permissions(call);
    permissions.require({ action: "PutBucketNotification" });
    const { id, cursor } = subscriptionOf(call);
    permissions.require({ action: "ListBucketVersions", key: "" });
    const page = call.read((rows) => changesFrom(rows, call.bucket.id, cursor));
    const leftMs = untilMs - deps.monotonicMs();
    if (page.length === 0 && leftMs > 0) {
      await toPromise(feed.nextVersion(leftMs));
      continue;
    }
    const next = (page.at(-1)?.seq ?? cursor - 1) + 1;
    const changes = visibleChanges(call, "ListBucketVersions", page)
      .filter(({ event }) => event !== GAP_EVENT)
      .map(({ event, key, versionId, size, etag, timeMs, by }) => ({
        event,
        key,
        versionId,
        size,
        etag,
        timeMs,
        by,
      }));
    const hasGap = page.some(({ event }) => event === GAP_EVENT);
    const remaining = call.read((rows) => feedOf(rows, call.bucket.id)?.count ?? next) - next;
    return jsonResponse({ changes, hasGap, position: `${id}-${next}`, remaining });
  }
}

/** Moves the cursor to a `position` that a read has given. */
export async function acknowledge(call: S3Call): Promise<S3Response> {
  const subscriber = subscriptionOf(call);
  const [, id, next] = /^(\d{1,16})-(\d{1,15})$/.exec(call.query.get("position") ?? "") ?? [];
  const count = call.read((rows) => feedOf(rows, subscriber.feed)?.count ?? 0);
  if (Number(id) !== subscriber.id || Number(next) > count)
    throw new S3Error(
      "InvalidArgument",
      "The position is not one of this subscription. Read again.",
    );
  await call.commit({ kind: "feed-ack", items: [{ ...subscriber, cursor: Number(next) }] });
  return NO_CONTENT();
}
