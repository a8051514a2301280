/**
 * The rows of the feed of changes (docs/design/changes.md). A feed has the ID of its bucket. It consists
 * of a head, its numbered changes, and a row for each subscriber.
 */
import { concatBytes, u64be, utf8 } from "../../../base/bytes.ts";
import {
  addedField,
  type Field,
  flag,
  type Infer,
  list,
  struct,
  text,
  u53,
} from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { author, bucketName, OBJECT_KEY_BYTES_MAX, objectKey, pairs, prefixes } from "../schema.ts";

/** The ID of the feed that has the changes of every bucket. Only listeners subscribe to it. */
export const ALL_BUCKETS = 0;
/** The most subscribers of each kind in a cluster. */
export const SUBSCRIBERS_MAX = 1_000;
/** The most subscribers that one command removes, and the most feeds that it trims. */
export const SWEPT_COUNT_MAX = 64;
/** The most webhooks that the settings name. */
export const WEBHOOKS_MAX = 16;
export const RULES_MAX = 100;
export const RULE_EVENTS_MAX = 64;
export const RULE_ID_BYTES_MAX = 255;
export const FAILURE_LENGTH_MAX = 100;
export const FAILURE_BYTES_MAX = 4 * FAILURE_LENGTH_MAX;
export const PLACE_COUNT_MAX = 8;

/** The places that a change has come through, if a copy made it. See `copies.ts`. */
export const relayed = { via: addedField(10, list(text(12), PLACE_COUNT_MAX)) };

/** A feed holds the changes `[first, count)`. It takes new ones only while it `hasSubscribers`. */
export const feedRow = record("feed", {
  bucket: bucketName,
  first: u53,
  count: u53,
  hasSubscribers: flag,
});
export type Feed = ReturnType<typeof feedRow.decode>;

/**
 * The entry of a change's `headers` with the ETag of the object that it replaced or deleted. If a copy had brought
 * that object, a second entry has the time in its mark. Only subscriptions get them.
 */
export const REPLACED_HEADER = "x-cairn-replaced";

export const changeRow = record("change", {
  /** The name of S3's event, such as `s3:ObjectCreated:Put`. */
  event: text(64),
  bucket: bucketName,
  bucketId: u53,
  key: objectKey,
  /** The version's ID, or empty if the bucket has never had versioning. */
  versionId: text(16),
  size: u53,
  etag: text(64),
  /** The content type and the user's metadata. */
  headers: pairs,
  /** The stamp of the command that made the change. */
  stamp: u53,
  timeMs: u53,
  by: author,
  ...relayed,
});
export type Change = ReturnType<typeof changeRow.decode>;

const filterText = text(OBJECT_KEY_BYTES_MAX);
const rule = struct({
  id: text(RULE_ID_BYTES_MAX),
  arn: text(256),
  events: list(text(64), RULE_EVENTS_MAX),
  prefix: filterText,
  suffix: filterText,
});
export type EventRule = ReturnType<typeof rule.read>;
export const eventRules = list(rule, RULES_MAX);

export const SUBSCRIBER_KINDS = ["webhook", "subscription", "listener"] as const;
export type SubscriberKind = (typeof SUBSCRIBER_KINDS)[number];
export const subscriberKind = text(16) as Field<string> as Field<SubscriberKind>;
export const subscriberName = text(128);

/** The fields that identify a subscriber. `id` distinguishes it from an earlier one of the same name. */
export const subscriberRef = { type: subscriberKind, feed: u53, name: subscriberName, id: u53 };
export type SubscriberRef = Infer<typeof subscriberRef>;
/** A subscriber has every change before `cursor`. `failure` says why it did not take the next one. */
export const progressFields = { cursor: u53, failure: text(FAILURE_BYTES_MAX) };
/**
 * What a subscription of `s3 sync --watch` is for. It copies the keys below `prefix` to the bucket with the
 * identity `target`. `terms` stands for its other options, and `reader` for the process that runs it.
 */
export const copyPurpose = {
  copy: addedField(
    1,
    struct({ prefix: filterText, target: text(64), terms: text(64), reader: text(64) }),
  ),
};
export const subscriberRow = record("subscriber", {
  ...subscriberRef,
  ...progressFields,
  rules: eventRules,
  ...copyPurpose,
});
export type Subscriber = ReturnType<typeof subscriberRow.decode>;

export const feedKeys = {
  head: (feed: number) => concatBytes(prefixes.feed, u64be(feed)),
  changesOf: (feed: number) => concatBytes(prefixes.change, u64be(feed)),
  change: (feed: number, seq: number) => concatBytes(feedKeys.changesOf(feed), u64be(seq)),
  subscribersOf: (type: SubscriberKind, feed: number) => concatBytes(prefixes[type], u64be(feed)),
  subscriber: ({ type, feed, name }: Omit<SubscriberRef, "id">) =>
    concatBytes(feedKeys.subscribersOf(type, feed), utf8(name)),
} as const;
