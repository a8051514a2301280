/**
 * The operations of Object Lock: a bucket's configuration, and a version's retention and legal hold.
 * The leader decides what a lock forbids (`s3/metadata/locks.ts`).
 */

import type { Task } from "../../../host/task.ts";
import type { Locks, Retention, RetentionRule } from "../../metadata/schema.ts";
import type { Action } from "../../policy/actions.ts";
import { leaderError, S3Error } from "../../protocol/errors.ts";
import type { S3Response } from "../../protocol/request.ts";
import { Permissions } from "../access/permissions.ts";
import { element, leaf, malformedXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { viaOf } from "../events/copies.ts";
import { ok } from "../objects/attributes.ts";
import { checkVersionId, targetVersion } from "../objects/object-read.ts";
import {
  flagIn,
  isLockMode,
  legalHoldText,
  lockHeaders,
  PAST_DATE_HEADER,
  parseRetainUntil,
  retainUntilText,
} from "./headers.ts";

const YEARS_MAX = 100;
const DAYS_MAX = 36_500;

const ruleXml = ({ mode, count, isYears }: RetentionRule): string =>
  element(
    "Rule",
    element("DefaultRetention", leaf("Mode", mode), leaf(isYears ? "Years" : "Days", count)),
  );

export const configurationXml = (rule: RetentionRule | null): string =>
  leaf("ObjectLockEnabled", "Enabled") + (rule === null ? "" : ruleXml(rule));

export const retentionXml = (retention: Retention): string =>
  leaf("Mode", retention.mode) + leaf("RetainUntilDate", retainUntilText(retention));

export function getLockConfiguration({ bucket: { lock } }: S3Call): S3Response {
  if (lock === null) throw new S3Error("ObjectLockConfigurationNotFoundError");
  return xmlResponse("ObjectLockConfiguration", configurationXml(lock.rule));
}

function modeIn(parent: XmlElement): Retention["mode"] {
  const mode = parent.required("Mode");
  if (!isLockMode(mode)) throw malformedXml("Mode must be GOVERNANCE or COMPLIANCE.");
  return mode;
}

function ruleIn(rule: XmlElement): RetentionRule {
  const retention = rule.child("DefaultRetention");
  if (retention === null) throw malformedXml("Rule has no DefaultRetention.");
  const [mode, days, years] = [modeIn(retention), retention.text("Days"), retention.text("Years")];
  const text = (days ?? years ?? "").trim();
  if ((days !== null && years !== null) || !/^-?\d+$/.test(text))
    throw malformedXml("DefaultRetention needs a whole number of either Days or Years.");
  const count = Number(text);
  const isYears = years !== null;
  if (count < 1 || count > (isYears ? YEARS_MAX : DAYS_MAX))
    throw new S3Error(
      "InvalidRetentionPeriod",
      `The default retention must be 1 to ${DAYS_MAX} days, or 1 to ${YEARS_MAX} years.`,
    );
  return { mode, count, isYears };
}

export function* putLockConfiguration(call: S3Call): Task<S3Response> {
  const root = yield* call.xml("ObjectLockConfiguration");
  if (root.required("ObjectLockEnabled") !== "Enabled")
    throw malformedXml("ObjectLockEnabled must be Enabled. Object Lock cannot be turned off.");
  const rule = root.child("Rule");
  yield* call.commit({ kind: "set-lock", ...call.inBucket, rule: rule && ruleIn(rule) });
  return ok();
}

function requireLock({ bucket }: S3Call): void {
  if (bucket.lock === null) throw leaderError("NoObjectLock");
}

function versionNamedBy(call: S3Call) {
  requireLock(call);
  return {
    ...call.inBucket,
    key: call.key,
    versionId: checkVersionId(call.query.get("versionId")),
    via: viaOf(call),
  };
}

/** Authorises a lock change. Policy conditions see the body's locks as if they were a write's headers. */
function requireFor(call: S3Call, action: Action, locks: Locks): void {
  const headers = new Map(Object.entries(lockHeaders(locks, () => true)));
  const versionId = call.query.get("versionId");
  new Permissions(call, { headers }).require({ action, key: call.key, versionId });
}

export function getRetention(call: S3Call): S3Response {
  requireLock(call);
  const { retention } = targetVersion(call).version;
  if (retention === null) throw new S3Error("NoSuchObjectLockConfiguration");
  return xmlResponse("Retention", retentionXml(retention));
}

/** Handles PutObjectRetention. An empty document removes the retention. */
export function* putRetention(call: S3Call): Task<S3Response> {
  const named = versionNamedBy(call);
  const bypasses = new Permissions(call).bypassesGovernance(call.key);
  const root = yield* call.xml("Retention");
  const afterMs = flagIn(call.headers, PAST_DATE_HEADER) ? 0 : call.nowMs;
  const retention =
    root.text("Mode") || root.text("RetainUntilDate")
      ? { mode: modeIn(root), untilMs: parseRetainUntil(root.required("RetainUntilDate"), afterMs) }
      : null;
  requireFor(call, "PutObjectRetention", { retention, isHeld: null });
  yield* call.commit({ kind: "retain", ...named, retention, bypasses, agreedMs: null });
  return ok();
}

export function getLegalHold(call: S3Call): S3Response {
  requireLock(call);
  const { isHeld } = targetVersion(call).version;
  if (isHeld === null) throw new S3Error("NoSuchObjectLockConfiguration");
  return xmlResponse("LegalHold", leaf("Status", legalHoldText(isHeld)));
}

export function* putLegalHold(call: S3Call): Task<S3Response> {
  const named = versionNamedBy(call);
  const status = (yield* call.xml("LegalHold")).required("Status");
  if (status !== "ON" && status !== "OFF") throw malformedXml("Status must be ON or OFF.");
  const isHeld = status === "ON";
  requireFor(call, "PutObjectLegalHold", { retention: null, isHeld });
  yield* call.commit({ kind: "hold", ...named, isHeld });
  return ok();
}
