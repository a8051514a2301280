/**
 * Replays a bucket's records into the versions that it should have (docs/design/audit.md), without any
 * I/O. It carries them across a restart of the audit, and compares them with those of an earlier audit
 * whose history the bucket no longer has.
 */

import { type AuditRecord, VERSION_OPS } from "../metadata/audit/record.ts";
import { AuditChain, type ChainState, newChainState } from "./chain.ts";
import { type AuditFindings, type FindingKind, versionName } from "./findings.ts";
import { isWeakened, type LockRules, lockAfter, whyStillRetained } from "./retention.ts";
import {
  differenceOf,
  type RecordedVersion,
  RecordedVersions,
  versionFromRecord,
} from "./versions.ts";

/** The ways in which a record changes a key. After `superseded` and `hidden`, the older versions remain. */
export type ChangeKind = "added" | "replaced" | "superseded" | "deleted" | "hidden";
/** A record that changed a key's versions. */
export type KeyChange = Pick<AuditRecord, "seq" | "timeMs" | "by" | "detail"> & {
  readonly change: ChangeKind;
  readonly key: string;
  readonly versionId: string;
};

/** The state that one run of the auditor saves for the next, apart from the log's checkpoint. */
export type AuditorState = ChainState & {
  readonly isReady: boolean;
  /** The time of the last record. */
  readonly timeMs: number;
  /** The changes that no audit has reported yet. */
  readonly changes: readonly KeyChange[];
  readonly versions: readonly RecordedVersion[];
};

/** An earlier audit's state. `isContinued` means that the bucket still has the last record that it saw. */
type Earlier = AuditorState & { readonly isContinued: boolean };

export const newAuditorState = (bucket: string, id?: string, first?: number): AuditorState => ({
  ...newChainState(bucket, id, first),
  isReady: false,
  timeMs: 0,
  changes: [],
  versions: [],
});

export function reportRestart(findings: AuditFindings, oldId: string, newId: string): void {
  const message = `the bucket's audit has the ID ${newId}, not ${oldId}: it was begun again`;
  findings.add("restart", message, { evidence: newId });
}

export class Auditor extends AuditChain {
  /** Whether every object version has a record under the audit's current ID. */
  isReady: boolean;
  /** Whether the auditor knows every version, even while a restarted audit records them again. */
  knowsAll: boolean;
  readonly known = new RecordedVersions();
  private timeMs: number;
  private changes: KeyChange[];
  private readonly rules: LockRules;
  /** The versions that a restarted audit has yet to record again. */
  private unconfirmed = new Set<RecordedVersion>();
  /** The version IDs that have changed since `watch`, by key. */
  private changed: Map<string, Set<string>> | null = null;
  /** An earlier audit's state, while the records that it covered are replayed. Nothing is reported meanwhile. */
  private earlier: Earlier | null = null;

  constructor(memory: AuditorState, rules: LockRules, findings: AuditFindings) {
    super(memory, findings);
    ({ isReady: this.isReady, isReady: this.knowsAll, timeMs: this.timeMs } = memory);
    this.changes = [...memory.changes];
    this.rules = rules;
    for (const each of memory.versions) this.known.set(each);
  }

  /** Makes an auditor that reads from the bucket's first record, and compares where `earlier` ended. */
  static replaying(earlier: Earlier, rules: LockRules, findings: AuditFindings): Auditor {
    const auditor = new Auditor(newAuditorState(earlier.bucket), rules, findings);
    auditor.earlier = earlier;
    auditor.checkedFrom = Number.POSITIVE_INFINITY;
    return auditor;
  }

  memory(): AuditorState {
    const { bucket, id, first, count, head, isReady, timeMs, changes } = this;
    const awaited = Array.from(this.awaited, ([seq, { hash }]) => [seq, hash] as const);
    const chain = { bucket, id, first, count, head, awaited };
    return { ...chain, isReady, timeMs, changes, versions: this.known.all() };
  }

  /** Removes and returns the key changes made by the records numbered below `count`. */
  takeChanges(count: number): KeyChange[] {
    const { changes } = this;
    this.changes = changes.filter(({ seq }) => seq >= count);
    return changes.filter(({ seq }) => seq < count);
  }

  /** Returns the noncurrent versions, among those that have not changed since `watch`. */
  covered(): Set<RecordedVersion> {
    return this.known.covered((each) => !this.hasChanged(each));
  }

  override addRecord(text: string, claimedCount?: number): AuditRecord | null {
    const record = super.addRecord(text, claimedCount);
    if (record === null) return null;
    const { op, detail = "" } = record;
    if (VERSION_OPS.includes(op)) this.replay(record);
    else if (op === "retain" || op === "hold") this.relock(record);
    else if (op === "ready") this.becomeReady();
    else if (op === "end" && this.earlier === null) reportRestart(this.findings, this.id, detail);
    this.timeMs = record.timeMs;
    return record;
  }

  /** Ends a replay of the records, and reports how the resulting versions differ from the earlier audit's. */
  catchUp(): void {
    const { earlier, known } = this;
    if (earlier === null) return;
    this.earlier = null;
    this.checkedFrom = this.first;
    this.changes = earlier.isContinued ? [...earlier.changes] : [];
    const unseen = new Set(known.all());
    for (const before of earlier.versions) {
      const now = known.get(before.key, before.version);
      if (now !== undefined) {
        unseen.delete(now);
        this.confirm(before, now, "an earlier audit saw");
      } else if (this.knowsAll) {
        const why = "an earlier audit saw it, and the bucket's history has lost it";
        this.report("gone", `${versionName(before)} is gone: ${why}`, before);
      } else {
        known.set(before);
        this.unconfirmed.add(before);
      }
    }
    const why = "the bucket's history has it from before an earlier audit, which did not see it";
    for (const each of unseen) this.report("new", `${versionName(each)} is new: ${why}`, each);
    this.knowsAll = true;
  }

  /** Begins to track what the records change, since a listing or a read is no snapshot. */
  watch(): void {
    this.changed = new Map();
  }

  hasChanged({ key, version }: Pick<RecordedVersion, "key" | "version">): boolean {
    return this.changed?.get(key)?.has(version) === true;
  }

  hasKeyChanged(key: string): boolean {
    return this.changed?.has(key) === true;
  }

  /** Ends a replay at the first record that the earlier audit did not see. After a restore, its date shows that. */
  protected override meet({ seq, timeMs }: AuditRecord): void {
    if (this.earlier === null) return;
    const { count, isContinued, timeMs: earlierMs } = this.earlier;
    if (seq >= count || (!isContinued && earlierMs > 0 && timeMs > earlierMs)) this.catchUp();
  }

  protected override restart(record: AuditRecord): void {
    if (this.earlier === null && this.id !== "") reportRestart(this.findings, this.id, record.prev);
    super.restart(record);
    this.isReady = false;
    this.unconfirmed = new Set(this.known.all());
  }

  protected override report(
    kind: FindingKind,
    message: string,
    about?: Partial<RecordedVersion>,
  ): void {
    if (this.earlier === null) super.report(kind, message, about);
  }

  private becomeReady(): void {
    for (const each of this.unconfirmed) {
      const why = "the new audit did not find it, and no record deleted it";
      this.report("gone", `${versionName(each)} is gone: ${why}`, each);
      this.noteChanged(each);
      this.known.delete(each);
    }
    this.unconfirmed.clear();
    [this.isReady, this.knowsAll] = [true, true];
  }

  /** Checks that two records describe the same version. It keeps the date, which an adoption's record lacks. */
  private confirm(before: RecordedVersion, now: RecordedVersion, source: string): void {
    const how = differenceOf(before, now);
    if (how === null) now.dateS ??= before.dateS;
    else {
      const message = `${versionName(now)} is not what ${source}: ${how}`;
      const evidence = `${message} ${now.seq} ${now.sha256}`;
      if (this.earlier === null) this.findings.add("different", message, { ...now, evidence });
    }
  }

  private noteChanged({ key, version }: Pick<RecordedVersion, "key" | "version">): void {
    this.changed?.set(key, (this.changed.get(key) ?? new Set<string>()).add(version));
  }

  private replay(record: AuditRecord): void {
    const { seq, timeMs, by, op, detail } = record;
    const now = versionFromRecord(record, this.timeMs);
    const { key, version } = now;
    const old = this.known.get(key, version);
    const name = versionName(now);
    // Until all versions are adopted, a delete may name a version that has no record.
    if (op === "adopt" ? this.isReady : op === "delete" && old === undefined && this.knowsAll)
      this.report("records", `record ${seq} is not possible: it would ${op} ${name}`, now);
    if (op !== "adopt") this.checkRemoval(old, record);
    else if (old !== undefined) this.confirm(old, now, `record ${old.seq} stored`);
    else if (this.knowsAll)
      this.report("new", `${name} is new: record ${seq} found it, and none put it there`, now);
    const change = op === "adopt" ? null : changeBy(op, old, this.known.hasKey(key));
    if (change !== null)
      this.changes.push({ seq, timeMs, by, change, key, versionId: version, detail });
    this.noteChanged(now);
    if (old !== undefined) this.unconfirmed.delete(old);
    if (op !== "delete") this.known.set(now);
    else if (old !== undefined) this.known.delete(old);
  }

  private checkRemoval(old: RecordedVersion | undefined, record: AuditRecord): void {
    if (old?.lock === undefined) return;
    const why = old.lock.isHeld
      ? "under a legal hold"
      : whyStillRetained(old.lock, record, this.rules);
    if (why !== null)
      this.report("lock", `record ${record.seq} removed ${versionName(old)} ${why}`, old);
  }

  private relock(record: AuditRecord): void {
    const old = this.known.get(record.key ?? "", record.version ?? "");
    if (old === undefined) return;
    const lock = lockAfter(record, old.lock);
    const why =
      old.lock && isWeakened(old.lock, lock) && whyStillRetained(old.lock, record, this.rules);
    const what = `record ${record.seq} weakened the lock of ${versionName(old)}`;
    if (why) this.report("lock", `${what} ${why}`, old);
    old.lock = lock;
  }
}

/** Classifies the change that a record makes. `old` is the version that had the record's version ID. */
function changeBy(
  op: string,
  old: RecordedVersion | undefined,
  hasKey: boolean,
): ChangeKind | null {
  if (op === "delete") return "deleted";
  if (old?.etag !== undefined) return op === "mark" ? "deleted" : "replaced";
  if (!hasKey) return op === "put" ? "added" : null;
  return op === "mark" ? "hidden" : "superseded";
}
