/**
 * A bucket's notification rules (docs/reference/events.md). A rule can only pick a webhook that the
 * operator has named in the settings.
 */

import { utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import type { EventFilter } from "../../feed/events.ts";
import { subscribersIn } from "../../metadata/feed/read.ts";
import {
  type EventRule,
  RULE_EVENTS_MAX,
  RULE_ID_BYTES_MAX,
  RULES_MAX,
  WEBHOOKS_MAX,
} from "../../metadata/feed/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { checkKey, type S3Response } from "../../protocol/request.ts";
import { element, leaf, malformedXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import type { S3Call, SettingCall } from "../call.ts";
import { ok } from "../objects/attributes.ts";

const RULES_BYTES_MAX = 64 * 1_024;
const ARN = /^arn:minio:sqs:[\w-]{0,64}:([\w.-]{1,64}):webhook$/;
/** The events that Cairn sends, and those of reads and of features that it lacks, which clients ask for by default. */
const EVENT_NAME = new RegExp(
  `^s3:(${[
    "ObjectCreated:(\\*|Put|Post|Copy|CompleteMultipartUpload|(Put|Delete)Tagging|PutRetention|PutLegalHold)",
    "(ObjectRemoved|LifecycleExpiration):(\\*|Delete|DeleteMarkerCreated|DeleteAllVersions|NoOP)",
    "ObjectAcl:Put",
    "(Object(Accessed|Restore|Transition)|Replication|Scanner|Bucket(Created|Removed)):(\\*|\\w{1,40})",
  ].join("|")})$`,
);

const invalid = (message: string): S3Error => new S3Error("InvalidArgument", message);

export function checkFilter<Filter extends EventFilter>(filter: Filter): Filter {
  const { id, events, prefix, suffix } = filter;
  if (events.length === 0 || events.length > RULE_EVENTS_MAX)
    throw invalid(`A rule names 1 to ${RULE_EVENTS_MAX} events.`);
  const unknown = events.find((name) => !EVENT_NAME.test(name));
  if (unknown !== undefined)
    throw invalid(`The event ${JSON.stringify(unknown)} is not supported.`);
  if (utf8(id).length > RULE_ID_BYTES_MAX)
    throw invalid(`An Id has at most ${RULE_ID_BYTES_MAX} bytes.`);
  for (const text of [prefix, suffix]) checkKey(text);
  return filter;
}

function ruleIn(queue: XmlElement): EventRule {
  const affixes = new Map<string, string>();
  for (const each of queue.child("Filter")?.child("S3Key")?.all("FilterRule") ?? []) {
    const name = each.required("Name").trim().toLowerCase();
    if ((name !== "prefix" && name !== "suffix") || affixes.has(name))
      throw invalid("A filter has at most one prefix and one suffix.");
    affixes.set(name, each.required("Value"));
  }
  return checkFilter({
    id: queue.text("Id") ?? "",
    arn: queue.required("Queue").trim(),
    events: queue.all("Event").map(({ content }) => content.trim()),
    prefix: affixes.get("prefix") ?? "",
    suffix: affixes.get("suffix") ?? "",
  });
}

const webhooksOf = (call: SettingCall) =>
  call.read((rows) => subscribersIn(rows, call.bucket.id, ["webhook"]));

export function* putNotification(call: S3Call): Task<S3Response> {
  const document = yield* call.xml("NotificationConfiguration", RULES_BYTES_MAX);
  const rules = document.all("QueueConfiguration").map(ruleIn);
  if (rules.length > RULES_MAX) throw malformedXml(`A bucket has at most ${RULES_MAX} rules.`);
  const before = webhooksOf(call);
  // A webhook that has left the settings may stay, so that the other rules can still be edited.
  const known = [...call.services.table.deps.webhooks.keys(), ...before.map(({ name }) => name)];
  const byName = Map.groupBy(rules, ({ arn }) => {
    const [, name = ""] = ARN.exec(arn) ?? [];
    if (known.includes(name)) return name;
    throw invalid(
      `${JSON.stringify(arn)} is not arn:minio:sqs::NAME:webhook with a webhook of this node's settings.`,
    );
  });
  if (byName.size > WEBHOOKS_MAX) throw invalid(`A bucket has at most ${WEBHOOKS_MAX} webhooks.`);
  const webhooks = Array.from(byName, ([name, rules]) => ({ name, rules }));
  // Clearing what is empty must not raise the format of the rows.
  if (webhooks.length + before.length > 0)
    yield* call.commit({ kind: "set-webhooks", ...call.inBucket, webhooks });
  return ok();
}

function ruleXml({ id, arn, events, prefix, suffix }: EventRule): string {
  const affixes = Object.entries({ prefix, suffix }).flatMap(([name, value]) =>
    value === "" ? [] : element("FilterRule", leaf("Name", name), leaf("Value", value)),
  );
  return element(
    "QueueConfiguration",
    leaf("Id", id),
    affixes.length === 0 ? "" : element("Filter", element("S3Key", ...affixes)),
    ...events.map((name) => leaf("Event", name)),
    leaf("Queue", arn),
  );
}

export const getNotification = (call: SettingCall): S3Response =>
  xmlResponse(
    "NotificationConfiguration",
    ...webhooksOf(call).flatMap(({ rules }) => rules.map(ruleXml)),
  );
