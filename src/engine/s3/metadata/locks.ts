/**
 * Object Lock: what a retention or a legal hold forbids. The leader's own clock decides nothing here. A
 * command that needs the time brings one that the voters agree on (`chunks/clock.ts`).
 */
import { DAY_MS } from "./lifecycle.ts";
import { LeaderRefusal } from "./refusal.ts";
import type { Bucket, Locks, Retention, RetentionRule } from "./schema.ts";

export const NO_LOCKS: Locks = { retention: null, isHeld: null };

/** The grounds on which a command may override a retention. Without a time, no retention counts as expired. */
export type RetentionOverride = {
  readonly agreedMs: number | null;
  readonly bypasses: boolean | null;
};

/** The leader's error codes for a locked version. A client sees them as AccessDenied. */
export type LockCode = "LegalHold" | "GovernanceRetention" | "ComplianceRetention";

function retainedBy(
  retention: Retention | null,
  { agreedMs, bypasses }: RetentionOverride,
): LockCode | null {
  if (retention === null || retention.untilMs <= (agreedMs ?? 0)) return null;
  if (retention.mode !== "GOVERNANCE") return "ComplianceRetention";
  return bypasses === true ? null : "GovernanceRetention";
}

/** The lock that protects a version, or null if it may be deleted. */
export const blockingLock = (
  { retention, isHeld }: Locks,
  release: RetentionOverride,
): LockCode | null => (isHeld === true ? "LegalHold" : retainedBy(retention, release));

/** Checks a change of retention. An active retention can only be extended. */
export function checkNewRetention(
  old: Retention | null,
  wanted: Retention | null,
  release: RetentionOverride,
): void {
  if (old !== null && wanted?.mode === old.mode && wanted.untilMs >= old.untilMs) return;
  const code = retainedBy(old, release);
  if (code !== null) throw new LeaderRefusal(code);
}

/** Refuses a retention or legal hold in a bucket without Object Lock, which may not keep every version. */
export function checkLockable({ lock }: Bucket, { retention, isHeld }: Locks): void {
  if (lock === null && (retention ?? isHeld) !== null) throw new LeaderRefusal("NoObjectLock");
}

function endOf({ count, isYears }: RetentionRule, fromMs: number): number {
  if (!isYears) return fromMs + count * DAY_MS;
  const from = new Date(fromMs);
  return from.setUTCFullYear(from.getUTCFullYear() + count);
}

/** A write whose retention ends at this time asks for none, in place of the bucket's default. */
export const NO_RETENTION_MS = 1;

/** The locks of a new version: those that its writer gave, or else the bucket's default. */
export function newLocks(bucket: Bucket, given: Locks, agreedMs: number | null): Locks {
  const { retention, isHeld } = given;
  const rule = bucket.lock?.rule ?? null;
  checkLockable(bucket, given);
  if (retention?.untilMs === NO_RETENTION_MS) return { retention: null, isHeld };
  if (retention !== null || rule === null) return { retention, isHeld };
  // The gateway sent no time, since it did not know of the default retention yet. The client retries.
  if (agreedMs === null) throw new LeaderRefusal("SlowDown");
  return { retention: { mode: rule.mode, untilMs: endOf(rule, agreedMs) }, isHeld };
}

/** A version's locks as text, for the records of an audited bucket. Auditors parse it. */
export function locksText({ retention, isHeld }: Locks): string | undefined {
  const parts = [
    retention && `${retention.mode} until ${new Date(retention.untilMs).toISOString()}`,
    isHeld === null ? null : `legal hold ${isHeld ? "on" : "off"}`,
  ];
  return parts.filter((part) => part !== null).join(", ") || undefined;
}

export const ruleText = (rule: RetentionRule | null): string =>
  rule === null
    ? "no default retention"
    : `${rule.mode} for ${rule.count} ${rule.isYears ? "year" : "day"}${rule.count === 1 ? "" : "s"}`;
