/**
 * MinIO's listening API, behind `mc watch`: an endless response with a line of JSON for each event.
 * The listener is a subscriber of the feed for as long as it renews its row.
 */

import { sleep } from "../../../host/host.ts";
import { catching, type Task, toPromise } from "../../../host/task.ts";
import { type EventFilter, eventRecord, selectEvent } from "../../feed/events.ts";
import { LISTENER_LEASE_MS } from "../../feed/worker.ts";
import type { S3Command } from "../../metadata/commands.ts";
import { changesFrom, currentSubscriber } from "../../metadata/feed/read.ts";
import {
  ALL_BUCKETS,
  feedKeys,
  type Subscriber,
  subscriberRow,
} from "../../metadata/feed/schema.ts";
import { bucketRow, keyParts, prefixes } from "../../metadata/schema.ts";
import { asS3Error, S3Error } from "../../protocol/errors.ts";
import { parseS3Count, REPEAT_SEPARATOR, type S3Response } from "../../protocol/request.ts";
import { fetchAgreedTime } from "../access/context.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import { refreshCall, visibleChanges } from "./reader.ts";
import { checkFilter } from "./rules.ts";

const NODE_LISTENERS_MAX = 128;
const RENEW_MS = LISTENER_LEASE_MS / 4;
/** A listener's key is checked at least this often. */
const CHECK_MS = 1_000;
const PING_S_MAX = 10;
const BUCKETS_TRIED_MAX = 1_000;

const actionOf = ({ bucketName }: S3Call) =>
  bucketName === "" ? "ListenNotification" : "ListenBucketNotification";

/** Throws unless the caller may listen to the bucket, or without one, to some bucket. */
function requireListening(call: S3Call, prefix: string): void {
  const ask = { action: actionOf(call), key: prefix } as const;
  if (call.bucketName !== "") {
    new Permissions(call).require(ask);
    return;
  }
  const buckets = call.read((rows) =>
    rows.page(prefixes.bucket, prefixes.bucket, BUCKETS_TRIED_MAX),
  );
  const isAllowed = buckets.some(({ key, value }) =>
    new Permissions(call, { name: keyParts.name(key), bucket: bucketRow.decode(value) }).allows(
      ask,
    ),
  );
  if (buckets.length > 0 && !isAllowed) throw new S3Error("AccessDenied");
}

export function* listen(call: S3Call): Task<S3Response> {
  const { query, bucketName: bucket, id: name } = call;
  const { table } = call.services;
  const [events = "", prefix = "", suffix = ""] = ["events", "prefix", "suffix"].map((each) =>
    query.get(each),
  );
  if (bucket === "") yield* fetchAgreedTime(call);
  requireListening(call, prefix);
  const filter = checkFilter({ id: "", events: events.split(REPEAT_SEPARATOR), prefix, suffix });
  const pingMs =
    1_000 * Math.min(PING_S_MAX, parseS3Count("ping", query.get("ping")) || PING_S_MAX);
  if (table.feed.listenerCount >= NODE_LISTENERS_MAX) throw new S3Error("TooManySubscribers");
  const named = { type: "listener", name, feed: call.found?.id ?? ALL_BUCKETS } as const;
  table.feed.listenerCount++;
  try {
    yield* call.commit({
      kind: "subscribe",
      copy: null,
      ...named,
      by: call.accessKey,
      bucket,
      bucketId: named.feed,
    });
    const subscriber = call.read((rows) => rows.get(feedKeys.subscriber(named), subscriberRow));
    if (subscriber === null) throw new S3Error("ServiceUnavailable");
    // An error ends the stream. The client then connects again, and is told why.
    yield* catching(stream(call, subscriber, filter, pingMs), unlessExpected);
    commitAside(call, { kind: "unsubscribe", items: [subscriber] });
    return { status: 200, headers: {} };
  } finally {
    table.feed.listenerCount--;
  }
}

function unlessExpected(error: unknown): void {
  if (asS3Error(error) === null) throw error;
}

/** Commits without waiting. If that fails, the lease decides. */
const commitAside = ({ services: { table } }: S3Call, command: S3Command): void =>
  void toPromise(table.commit(command)).catch(unlessExpected);

function* stream(call: S3Call, subscriber: Subscriber, filter: EventFilter, pingMs: number): Task {
  const { deps, feed } = call.services.table;
  const headers = {
    ...call.responseHeaders,
    ...{ "content-type": "text/event-stream", "cache-control": "no-cache" },
    ...{ "x-accel-buffering": "no", "x-amz-request-id": call.id },
  };
  let { cursor } = subscriber;
  let [pingAtMs, renewAtMs] = [0, deps.monotonicMs() + RENEW_MS];
  const send = (records: readonly (readonly object[])[]): void => {
    const lines = records.map((Records) => `${JSON.stringify({ Records })}\n`);
    call.request.sendAhead({ status: 200, headers }, lines.join(""));
    call.isAnswerBegun = true;
    pingAtMs = deps.monotonicMs() + pingMs;
  };
  send([[]]);
  while (deps.read((rows) => currentSubscriber(rows, subscriber)) !== null) {
    yield* refreshCall(call);
    const page = deps.read((rows) => changesFrom(rows, subscriber.feed, cursor));
    const selected = page.flatMap((change) => selectEvent([filter], change) ?? []);
    const events = visibleChanges(call, actionOf(call), selected);
    if (events.length > 0) send(events.map((event) => [eventRecord(event, event.key)]));
    else if (deps.monotonicMs() >= pingAtMs) send([[]]);
    cursor = (page.at(-1)?.seq ?? cursor - 1) + 1;
    if (deps.monotonicMs() >= renewAtMs) {
      requireListening(call, filter.prefix);
      commitAside(call, { kind: "feed-ack", items: [{ ...subscriber, cursor }] });
      renewAtMs = deps.monotonicMs() + RENEW_MS;
    }
    yield* page.length > 0 ? sleep(deps, 0, "listen") : feed.nextVersion(CHECK_MS);
  }
}
