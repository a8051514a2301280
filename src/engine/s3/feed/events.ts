/**
 * Changes as S3 events: which of them a rule selects, and their JSON, which is that of AWS with
 * MinIO's additions (docs/reference/events.md).
 */
import { lenientText } from "../../base/bytes.ts";
import { GAP_EVENT, type NumberedChange, START_EVENT } from "../metadata/feed/read.ts";
import type { EventRule } from "../metadata/feed/schema.ts";
import { stampId } from "../metadata/schema.ts";
import { uriEncode } from "../protocol/request.ts";

export type EventFilter = Omit<EventRule, "arn">;
/** A change under the event name by which the rule `ruleId` has selected it. */
export type S3Event = NumberedChange & { readonly ruleId: string };

/** Returns the change as an event of the first rule that selects it, or null. A gap passes every filter. */
export function selectEvent(rules: readonly EventFilter[], change: NumberedChange): S3Event | null {
  const { event, key, by } = change;
  if (event === GAP_EVENT) return { ...change, ruleId: "" };
  if (event === START_EVENT) return null;
  // MinIO reports an expiry as a removal, and AWS under a name of its own.
  const names = [event];
  if (by === "lifecycle") names.push(event.replace("ObjectRemoved", "LifecycleExpiration"));
  for (const { id, events, prefix, suffix } of rules) {
    if (!key.startsWith(prefix) || !key.endsWith(suffix)) continue;
    const name = names.find((each) =>
      events.some((wanted) => wanted === each || wanted === each.replace(/\w+$/, "*")),
    );
    if (name !== undefined) return { ...change, event: name, ruleId: id };
  }
  return null;
}

/** A text that is unique to the change, and sorts after those of all earlier changes of its bucket. */
export const sequencerOf = ({ stamp, seq }: NumberedChange): string =>
  (stampId(stamp) + stampId(seq)).toUpperCase();

/** The metadata under MinIO's spelling of its names. Each character of a stored value is one byte. */
function metadataOf({ headers }: S3Event): Record<string, string> {
  const entries = headers.map(({ name, value }) => [
    name === "content-type" ? name : name.replace(/(?<=^|-)[a-z]/g, (char) => char.toUpperCase()),
    /[\x80-\xff]/.test(value)
      ? lenientText(Uint8Array.from(value, (char) => char.charCodeAt(0)))
      : value,
  ]);
  return Object.fromEntries(entries);
}

/** One element of `Records`. `key` is the object's key as the receiver expects it. */
export function eventRecord(event: S3Event, key: string): object {
  const { bucket: name, by: principalId, size, etag: eTag } = event;
  const userMetadata = metadataOf(event);
  const content = /^s3:Object(Created|Acl):/.test(event.event)
    ? { size, eTag, contentType: userMetadata["content-type"], userMetadata }
    : null;
  const versionId = event.versionId || undefined;
  return {
    eventVersion: "2.0",
    eventSource: "minio:s3",
    awsRegion: "",
    eventTime: new Date(event.timeMs).toISOString(),
    eventName: event.event,
    userIdentity: { principalId },
    requestParameters: { principalId, region: "", sourceIPAddress: "" },
    responseElements: {},
    s3: {
      s3SchemaVersion: "1.0",
      configurationId: event.ruleId || "Config",
      bucket: { name, ownerIdentity: { principalId }, arn: `arn:aws:s3:::${name}` },
      object: { key, ...content, versionId, sequencer: sequencerOf(event) },
    },
    source: { host: "", port: "", userAgent: "" },
  };
}

/** The body of a webhook's request. As in AWS, the record's key is encoded like a form's field. */
export const webhookBody = (event: S3Event): string =>
  JSON.stringify({
    EventName: event.event,
    Key: `${event.bucket}/${event.key}`,
    Records: [eventRecord(event, uriEncode(event.key).replaceAll("%20", "+"))],
  });
