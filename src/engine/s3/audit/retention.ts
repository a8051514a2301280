/**
 * What the records say of a version's Object Lock, and whether a later record breaks it.
 */
import type { AuditRecord } from "../metadata/audit/record.ts";

/** The clocks of honest machines differ by no more than this. */
export const CLOCK_SKEW_MS = 300_000;

/** A version's Object Lock according to the records. Without a retention, `untilMs` is 0. */
export type RecordedLock = {
  readonly untilMs: number;
  readonly isCompliance: boolean;
  readonly isHeld: boolean;
};

export type LockRules = {
  /** The auditor's own clock, which the operator cannot set. */
  nowMs(): number;
  /** Whether a governance retention may end early. */
  readonly allowsBypass: boolean;
};

const NO_LOCK: RecordedLock = { untilMs: 0, isCompliance: false, isHeld: false };

/** Returns a version's Object Lock after an audit record, by parsing the `detail` that `locksText` wrote. */
export function lockAfter(
  { op, detail = "" }: AuditRecord,
  before: RecordedLock = NO_LOCK,
): RecordedLock | undefined {
  const [, mode, date = ""] = /^(COMPLIANCE|GOVERNANCE) until ([^,]+)/.exec(detail) ?? [];
  const retention = { untilMs: Date.parse(date) || 0, isCompliance: mode === "COMPLIANCE" };
  const isHeld = op === "retain" ? before.isHeld : detail.endsWith("legal hold on");
  const lock = { ...(op === "hold" ? before : retention), isHeld };
  return lock.untilMs === 0 && !isHeld ? undefined : lock;
}

export const isWeakened = (before: RecordedLock, after: RecordedLock = NO_LOCK): boolean =>
  after.untilMs < before.untilMs || (before.isCompliance && !after.isCompliance);

/** Explains why a retention was still in force at a record, or returns null. Future dates count as now. */
export function whyStillRetained(
  { untilMs, isCompliance }: RecordedLock,
  { timeMs }: AuditRecord,
  rules: LockRules,
): string | null {
  if (Math.min(timeMs, rules.nowMs()) + CLOCK_SKEW_MS >= untilMs) return null;
  const date = new Date(untilMs).toISOString();
  if (isCompliance) return `before its compliance retention ends at ${date}`;
  return rules.allowsBypass
    ? null
    : `before its governance retention ends at ${date}; --allow-bypass accepts that`;
}
