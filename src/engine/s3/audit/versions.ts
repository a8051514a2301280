/**
 * The versions that a bucket's records add up to, by key and version ID. Most keys have one version,
 * and get no map of their own.
 */
import type { AuditRecord } from "../metadata/audit/record.ts";
import { isWeakened, lockAfter, type RecordedLock } from "./retention.ts";

/** An existing object version, as the audit records describe it. */
export type RecordedVersion = Pick<AuditRecord, "seq" | "size" | "etag" | "sha256" | "parts"> & {
  readonly key: string;
  readonly version: string;
  readonly stamp: number;
  lock: RecordedLock | undefined;
  /** The version's Last-Modified, from its record or else from the first listing. */
  dateS: number | undefined;
};

/**
 * Builds a version from its record. A delete marker's record is dated later than the marker if the same
 * command ended a retention first.
 */
export function versionFromRecord(record: AuditRecord, previousMs: number): RecordedVersion {
  const { key = "", version = "", stamp = 0, seq, size, etag, sha256, parts, op, timeMs } = record;
  const isDated = op === "put" || (op === "mark" && timeMs !== previousMs);
  const dateS = isDated ? Math.floor(timeMs / 1_000) : undefined;
  return { key, version, stamp, seq, size, etag, sha256, parts, lock: lockAfter(record), dateS };
}

/** Says how a version has changed. Returns null for the same write with a lock that is no weaker. */
export function differenceOf(before: RecordedVersion, now: RecordedVersion): string | null {
  if (before.size !== now.size || before.etag !== now.etag || before.sha256 !== now.sha256)
    return "its bytes differ";
  if (before.stamp !== now.stamp) return "it is another write of the same bytes";
  if ((before.dateS ?? now.dateS) !== (now.dateS ?? before.dateS)) return "its date differs";
  const { lock } = before;
  const isWeaker = lock && (isWeakened(lock, now.lock) || (lock.isHeld && !now.lock?.isHeld));
  return isWeaker ? "its lock is weaker" : null;
}

export class RecordedVersions {
  private readonly keys = new Map<string, RecordedVersion | Map<string, RecordedVersion>>();

  hasKey(key: string): boolean {
    return this.keys.has(key);
  }

  get(key: string, version: string): RecordedVersion | undefined {
    const found = this.keys.get(key);
    if (found instanceof Map) return found.get(version);
    return found?.version === version ? found : undefined;
  }

  set(recorded: RecordedVersion): void {
    const { key, version } = recorded;
    const found = this.keys.get(key);
    if (found instanceof Map) found.set(version, recorded);
    else if (found === undefined || found.version === version) this.keys.set(key, recorded);
    else this.keys.set(key, new Map([[found.version, found]]).set(version, recorded));
  }

  delete({ key, version }: RecordedVersion): void {
    const found = this.keys.get(key);
    if (found instanceof Map && found.size > 1) found.delete(version);
    else this.keys.delete(key);
  }

  all(): RecordedVersion[] {
    const all: RecordedVersion[] = [];
    for (const found of this.keys.values())
      if (found instanceof Map) for (const each of found.values()) all.push(each);
      else all.push(found);
    return all;
  }

  /** Returns the noncurrent versions: for each key with several, all but the newest that `counts` accepts. */
  covered(counts: (recorded: RecordedVersion) => boolean): Set<RecordedVersion> {
    const covered = new Set<RecordedVersion>();
    for (const found of this.keys.values()) {
      if (!(found instanceof Map)) continue;
      let newest: RecordedVersion | null = null;
      for (const each of found.values())
        if ((newest === null || each.stamp > newest.stamp) && counts(each)) newest = each;
      for (const each of found.values()) if (each !== newest) covered.add(each);
    }
    return covered;
  }
}
