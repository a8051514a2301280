/**
 * The retention and legal hold of a version, in the headers of a write and of a read.
 */
import { NO_RETENTION_MS } from "../../metadata/locks.ts";
import type { LockMode, Locks, Retention } from "../../metadata/schema.ts";
import type { Action } from "../../policy/actions.ts";
import { leaderError, S3Error } from "../../protocol/errors.ts";
import type { S3Call } from "../call.ts";

type Headers = ReadonlyMap<string, string>;

/** The header of CreateBucket that turns Object Lock on. */
export const LOCK_ENABLED_HEADER = "x-amz-bucket-object-lock-enabled";
export const BYPASS_HEADER = "x-amz-bypass-governance-retention";
const MODE_HEADER = "x-amz-object-lock-mode";
const UNTIL_HEADER = "x-amz-object-lock-retain-until-date";
const HOLD_HEADER = "x-amz-object-lock-legal-hold";
/** This header lets a retention have a past date: a restore must not judge by its own clock. */
export const PAST_DATE_HEADER = "x-cairn-any-date";
/** The headers of a write whose version gets no retention, not even the bucket's default. */
export const NO_RETENTION_HEADERS = {
  [PAST_DATE_HEADER]: "true",
  [MODE_HEADER]: "GOVERNANCE",
  [UNTIL_HEADER]: new Date(NO_RETENTION_MS).toISOString(),
};
const ISO_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;
const UNTIL_MS_MAX = Date.UTC(10_000, 0) - 1;

export const isLockMode = (text: string): text is LockMode =>
  text === "GOVERNANCE" || text === "COMPLIANCE";

/** Parses a retain-until date, which must be later than `afterMs`, the current time. */
export function parseRetainUntil(text: string, afterMs: number): number {
  const [, day] = ISO_TIME.exec(text) ?? [];
  const untilMs = Date.parse(text);
  // The date parser accepts 30 February as a day in March.
  if (day === undefined || !(untilMs <= UNTIL_MS_MAX) || !new Date(day).toJSON()?.startsWith(day))
    throw new S3Error(
      "InvalidArgument",
      "The retain until date must be in ISO 8601 with a time zone, such as 2030-01-31T00:00:00Z.",
    );
  if (untilMs <= afterMs)
    throw new S3Error("InvalidArgument", "The retain until date must be in the future.");
  return untilMs;
}

export const retainUntilText = ({ untilMs }: Retention): string => new Date(untilMs).toISOString();
export const legalHoldText = (isHeld: boolean): string => (isHeld ? "ON" : "OFF");

export function flagIn(headers: Headers, name: string): boolean {
  const value = headers.get(name)?.toLowerCase() || "false";
  if (value !== "true" && value !== "false")
    throw new S3Error("InvalidArgument", `${name} must be true or false.`);
  return value === "true";
}

function retentionIn(headers: Headers, afterMs: number): Retention | null {
  const [mode, until] = [headers.get(MODE_HEADER), headers.get(UNTIL_HEADER)];
  if (!mode && !until) return null;
  if (!mode || !until)
    throw new S3Error("InvalidArgument", `${MODE_HEADER} and ${UNTIL_HEADER} go together.`);
  if (!isLockMode(mode))
    throw new S3Error("InvalidArgument", `${MODE_HEADER} must be GOVERNANCE or COMPLIANCE.`);
  return { mode, untilMs: parseRetainUntil(until, afterMs) };
}

const holdIn = (headers: Headers): string => headers.get(HOLD_HEADER)?.toUpperCase() ?? "";

export function parseLocks(headers: Headers, call: S3Call): Locks {
  const { lock } = call.bucket;
  const retention = retentionIn(headers, flagIn(headers, PAST_DATE_HEADER) ? 0 : call.nowMs);
  const hold = holdIn(headers);
  if (!["", "ON", "OFF"].includes(hold))
    throw new S3Error("InvalidArgument", `${HOLD_HEADER} must be ON or OFF.`);
  if (lock === null && (retention !== null || hold === "ON")) throw leaderError("NoObjectLock");
  return { retention, isHeld: lock === null || hold === "" ? null : hold === "ON" };
}

/** Refuses a multipart completion whose lock headers differ from the locks that the upload was created with. */
export function checkSameLocks(headers: Headers, { retention, isHeld }: Locks): void {
  const given = retentionIn(headers, 0);
  const isSame = given?.mode === retention?.mode && given?.untilMs === retention?.untilMs;
  if ((given !== null && !isSame) || (holdIn(headers) === "ON" && isHeld !== true))
    throw new S3Error("InvalidRequest", "The locks of an upload are set when it is created.");
}

/** Returns the permissions, besides PutObject, that a write needs because of its Object Lock headers. */
export function lockActionsOf(headers: Headers): Action[] {
  const actions: Action[] = [];
  if (headers.get(MODE_HEADER)) actions.push("PutObjectRetention");
  if (holdIn(headers) === "ON") actions.push("PutObjectLegalHold");
  return actions;
}

/** Returns a version's lock headers. As in S3, each needs the permission to read that lock. */
export function lockHeaders(
  { retention, isHeld }: Locks,
  allows: (action: Action) => boolean,
): Record<string, string> {
  return {
    ...(retention !== null &&
      allows("GetObjectRetention") && {
        [MODE_HEADER]: retention.mode,
        [UNTIL_HEADER]: retainUntilText(retention),
      }),
    ...(isHeld !== null &&
      allows("GetObjectLegalHold") && { [HOLD_HEADER]: legalHoldText(isHeld) }),
  };
}
