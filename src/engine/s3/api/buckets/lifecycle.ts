/**
 * Get and put a bucket's lifecycle configuration. Rules may expire versions and abort uploads;
 * transitions between storage classes are refused. `s3/chunks/garbage/expiry.ts` applies the rules.
 */
import type { Task } from "../../../host/task.ts";
import { DAY_MS, type LifecycleRule, settingOf } from "../../metadata/lifecycle.ts";
import { S3Error } from "../../protocol/errors.ts";
import { parseS3Count, type S3Response } from "../../protocol/request.ts";
import { element, isoTime, leaf, malformedXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import type { S3Call, SettingCall } from "../call.ts";
import { ok, tagIn, tagXml } from "../objects/attributes.ts";

const RULES_MAX = 1_000;
const ID_LENGTH_MAX = 255;
const DAYS_MAX = 1_000_000;
const PREDICATES = ["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"];
/** A lifecycle header for storage class transitions. It has no effect, but Terraform waits to read it back. */
const MINIMUM_HEADER = "x-amz-transition-default-minimum-object-size";
const MINIMUMS = ["all_storage_classes_128K", "varies_by_storage_class"] as const;

/** A lifecycle rule, with the details needed to return it exactly as written, which Terraform waits for. */
type StoredRule = LifecycleRule & {
  /** The value of `MINIMUM_HEADER`. The setting is a list of rules, so each rule carries it. */
  readonly minimum?: string;
  /** Whether the rule had a `Prefix` element, even an empty one. `hasAnd` does the same for `And`. */
  readonly hasPrefix?: boolean;
  readonly hasAnd?: boolean;
};

const numberIn = (parent: XmlElement | null | undefined, name: string): number | null =>
  parseS3Count(name, parent?.text(name));

function daysIn(parent: XmlElement | null | undefined, name: string): number | null {
  const days = numberIn(parent, name);
  if (days === 0 || (days ?? 0) > DAYS_MAX)
    throw new S3Error("InvalidArgument", `${name} must be 1 to ${DAYS_MAX}.`);
  return days;
}

function dateIn(expiration: XmlElement | null): number | null {
  const text = expiration?.text("Date") ?? null;
  if (text === null) return null;
  const ms = /^\d{4}-\d\d-\d\d/.test(text) ? Date.parse(text) : Number.NaN;
  if (ms % DAY_MS !== 0)
    throw new S3Error("InvalidArgument", "Date must be midnight UTC, in ISO 8601 format.");
  return ms;
}

function ruleIn(xml: XmlElement, at: number): StoredRule {
  const status = xml.required("Status");
  if (status !== "Enabled" && status !== "Disabled")
    throw malformedXml("Status must be Enabled or Disabled.");
  const outer = xml.child("Filter") ?? undefined;
  const filter = outer?.child("And") ?? outer;
  const isMixed = filter !== outer && PREDICATES.some((name) => outer?.all(name).length);
  if (isMixed || (outer !== undefined && xml.text("Prefix") !== null))
    throw malformedXml("All conditions of a rule must be inside one Filter or And element.");
  const expiration = xml.child("Expiration");
  const noncurrent = xml.child("NoncurrentVersionExpiration");
  const rule: StoredRule = {
    id: xml.text("ID") || `rule-${at + 1}`,
    isEnabled: status === "Enabled",
    prefix: (filter ?? xml).text("Prefix") ?? "",
    isLegacy: outer === undefined,
    hasPrefix: (filter ?? xml).text("Prefix") !== null,
    hasAnd: filter !== outer,
    tags: filter?.all("Tag").map(tagIn) ?? [],
    sizeAbove: numberIn(filter, "ObjectSizeGreaterThan"),
    sizeBelow: numberIn(filter, "ObjectSizeLessThan"),
    days: daysIn(expiration, "Days"),
    dateMs: dateIn(expiration),
    expiresMarkers: expiration?.flag("ExpiredObjectDeleteMarker") ?? null,
    noncurrentDays: daysIn(noncurrent, "NoncurrentDays"),
    noncurrentKept: numberIn(noncurrent, "NewerNoncurrentVersions"),
    abortDays: daysIn(xml.child("AbortIncompleteMultipartUpload"), "DaysAfterInitiation"),
  };
  if (rule.id.length > ID_LENGTH_MAX)
    throw new S3Error("InvalidArgument", `A rule's ID has at most ${ID_LENGTH_MAX} characters.`);
  // MinIO takes a zero for "not set", so it must not delete every old version at once.
  if (rule.noncurrentKept === 0 && rule.noncurrentDays === null)
    throw new S3Error(
      "InvalidArgument",
      "Without NoncurrentDays, NewerNoncurrentVersions must be at least 1.",
    );
  if (rule.days !== null && rule.dateMs !== null)
    throw malformedXml("Give Days or Date, not both.");
  const { days, dateMs, expiresMarkers, noncurrentDays, noncurrentKept, abortDays } = rule;
  if ((days ?? dateMs ?? expiresMarkers ?? noncurrentDays ?? noncurrentKept ?? abortDays) === null)
    throw new S3Error("InvalidRequest", "A rule needs at least one action.");
  if (abortDays !== null && (rule.tags.length > 0 || (rule.sizeAbove ?? rule.sizeBelow) !== null))
    throw new S3Error("InvalidRequest", "Uploads can be filtered by prefix only.");
  return rule;
}

export function* putLifecycle(call: S3Call): Task<S3Response> {
  const rules = (yield* call.xml("LifecycleConfiguration")).all("Rule").map(ruleIn);
  if (rules.length === 0 || rules.length > RULES_MAX)
    throw malformedXml(`A lifecycle configuration has 1 to ${RULES_MAX} rules.`);
  if (new Set(rules.map(({ id }) => id)).size < rules.length)
    throw new S3Error("InvalidArgument", "Rules must have distinct IDs.");
  const minimum = call.headers.get(MINIMUM_HEADER) || MINIMUMS[0];
  if (!MINIMUMS.some((each) => each === minimum))
    throw new S3Error("InvalidArgument", `${MINIMUM_HEADER} must be ${MINIMUMS.join(" or ")}.`);
  const json = JSON.stringify(rules.map((rule): StoredRule => ({ ...rule, minimum })));
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "lifecycle", json });
  call.responseHeaders[MINIMUM_HEADER] = minimum;
  return ok();
}

function filterXml(rule: StoredRule): string {
  const { isLegacy, prefix, tags, sizeAbove, sizeBelow, hasPrefix, hasAnd } = rule;
  if (isLegacy) return leaf("Prefix", prefix);
  const predicates = [
    leaf("Prefix", hasPrefix ? prefix : prefix || null),
    ...tags.map(tagXml),
    leaf("ObjectSizeGreaterThan", sizeAbove),
    leaf("ObjectSizeLessThan", sizeBelow),
  ].filter((xml) => xml !== "");
  return element(
    "Filter",
    ...(hasAnd || predicates.length > 1 ? [element("And", ...predicates)] : predicates),
  );
}

const unlessEmpty = (name: string, ...children: readonly string[]): string =>
  children.join("") === "" ? "" : element(name, ...children);

const ruleXml = (rule: StoredRule): string =>
  element(
    "Rule",
    leaf("ID", rule.id),
    filterXml(rule),
    leaf("Status", rule.isEnabled ? "Enabled" : "Disabled"),
    unlessEmpty(
      "Expiration",
      leaf("Days", rule.days),
      leaf("Date", rule.dateMs === null ? null : isoTime(rule.dateMs)),
      leaf("ExpiredObjectDeleteMarker", rule.expiresMarkers),
    ),
    unlessEmpty(
      "NoncurrentVersionExpiration",
      leaf("NoncurrentDays", rule.noncurrentDays),
      leaf("NewerNoncurrentVersions", rule.noncurrentKept),
    ),
    unlessEmpty("AbortIncompleteMultipartUpload", leaf("DaysAfterInitiation", rule.abortDays)),
  );

export function getLifecycle(call: SettingCall): S3Response {
  const rules = call.read((rows) => settingOf<StoredRule[]>(rows, call.bucket.id, "lifecycle"));
  if (rules === null) throw new S3Error("NoSuchLifecycleConfiguration");
  call.responseHeaders[MINIMUM_HEADER] = rules[0]?.minimum ?? MINIMUMS[0];
  return xmlResponse("LifecycleConfiguration", rules.map(ruleXml).join(""));
}
