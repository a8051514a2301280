/**
 * The records of an audited bucket, as the leader writes them: in the commit of the change itself,
 * numbered without gaps, and each with the hash of the one before.
 */

import { utf8 } from "../../../base/bytes.ts";
import { invariant } from "../../../base/invariant.ts";
import type { CommandOf } from "../commands.ts";
import { locksText } from "../locks.ts";
import { LeaderRefusal } from "../refusal.ts";
import { NO_VALUE, RAW_CODEC, type S3Rows } from "../rows.ts";
import {
  type Audit,
  auditRow,
  type Digest,
  digestsRow,
  keyRow,
  type ObjectVersion,
  rowKeys,
  versionIdOf,
} from "../schema.ts";
import { type AuditRecord, auditHash, objectDigest, recordText, withParent } from "./record.ts";

/** With this many records waiting for the log, the bucket refuses changes. */
export const BACKLOG_COUNT_MAX = 1_000_000;
/** The limit on the audit rows of deleted buckets that one command removes. */
const FORGOTTEN_COUNT_MAX = 4_096;
const SALT_LENGTH = 32;

type RecordFields = Omit<AuditRecord, "bucket" | "seq" | "prev" | "timeMs" | "by" | "salt">;
/** The bucket and the author of a command. `bucketId` is 0 if it concerns no bucket. */
export type ChangeOrigin = { readonly bucketId: number; readonly by: string };

export const auditOf = (rows: S3Rows, bucket: number): Audit | null =>
  rows.get(rowKeys.audit(bucket), auditRow);

function putAudit(rows: S3Rows, bucketId: number, audit: Audit): void {
  const { first, logged, count } = audit;
  invariant(first < count, "audit: a chain begins with the record of its start");
  invariant(first <= logged && logged <= count, "audit: the relay's cursor lies within the chain");
  rows.put(rowKeys.audit(bucketId), auditRow.encode(audit));
}

/** Whether the version has a record under the audit's current ID. */
export const hasAuditRecord = ({ first }: Audit, { auditSeq }: ObjectVersion): boolean =>
  auditSeq !== null && auditSeq >= first;

/** Writes the audit records of one command. It does nothing in a bucket that is not audited. */
export class AuditTrail {
  /** The author of the next audit record: an access key, or a reserved name such as `lifecycle`. */
  by: string;
  private readonly rows: S3Rows;
  private readonly cause: ChangeOrigin;
  private timeMs: number;
  private state: Audit | null;
  private isChanged = false;

  constructor(rows: S3Rows, cause: ChangeOrigin, timeMs: number) {
    this.rows = rows;
    this.cause = cause;
    this.timeMs = timeMs;
    this.by = cause.by || "anonymous";
    this.state = cause.bucketId === 0 ? null : auditOf(rows, cause.bucketId);
  }

  get audit(): Audit | null {
    return this.state;
  }

  /** Dates the records no earlier than the agreed time, so that a slow clock shows no retention as ended early. */
  notBefore(agreedMs: number | null): void {
    this.timeMs = Math.max(this.timeMs, agreedMs ?? 0);
  }

  /** Begins the audit, or begins it again under a new ID in place of `replaces`. */
  start(command: CommandOf<"audit-start">, stamp: number): void {
    const { bucket, id, sealedSeed, saltKey, replaces, isKeyLost } = command;
    const { state } = this;
    if ((state?.id ?? null) !== replaces) throw new LeaderRefusal("OperationAborted");
    if (state !== null) this.end(state, id, isKeyLost === true ? null : stamp);
    const first = this.state?.count ?? 0;
    const numbers = { first, count: first, logged: first };
    this.state = { bucket, id, sealedSeed, saltKey, ...numbers, head: id, phase: "adopting" };
    this.record({ op: "start" });
  }

  /**
   * Writes the old chain's last record, whose leaf needs the old key. So the record is also stored as the
   * only one of a deleted bucket with the ID `spareId`, which the relay publishes and then removes.
   */
  private end(old: Audit, nextId: string, spareId: number | null): void {
    const { rows } = this;
    const { count: seq } = old;
    this.state = { ...old, logged: seq };
    this.record({ op: "end", detail: nextId });
    const text = rows.get(rowKeys.record(this.cause.bucketId, seq), RAW_CODEC);
    invariant(text !== null, "audit: the record that was just written is there");
    if (spareId === null) return;
    rows.put(rowKeys.record(spareId, seq), text);
    rows.put(rowKeys.auditWork(spareId), NO_VALUE);
    putAudit(rows, spareId, { ...this.state, first: seq, phase: "deleted" });
  }

  /** Changes the audit's phase: to `ready` once every version has a record, or to `deleted` with the bucket. */
  enter(phase: "ready" | "deleted"): void {
    if (this.state === null) return;
    const from = this.state.phase;
    invariant(from !== phase && from !== "deleted", `audit: ${phase} may follow ${from}`);
    this.state = { ...this.state, phase };
    this.record({ op: phase });
  }

  /** Appends a record and returns its number, or null if the bucket is not audited. */
  record(noted: RecordFields): number | null {
    const { state, rows, timeMs, by } = this;
    if (state === null) return null;
    invariant(
      state.phase !== "deleted" || noted.op === "deleted",
      "audit: the record of a bucket's deletion is its last",
    );
    const { bucketId } = this.cause;
    const { bucket, count: seq, head: prev, logged } = state;
    if (seq - logged >= BACKLOG_COUNT_MAX) throw new LeaderRefusal("AuditBacklog");
    const salt = auditHash(`${state.saltKey} ${seq}`).slice(0, SALT_LENGTH);
    const parent = rows.get(rowKeys.accessKey(by), keyRow)?.identity?.parent;
    const detail = parent && noted.op !== "end" ? withParent(noted.detail, parent) : noted.detail;
    const text = utf8(recordText({ bucket, seq, prev, timeMs, by, ...noted, detail, salt }));
    rows.put(rowKeys.record(bucketId, seq), text);
    if (seq === logged) rows.put(rowKeys.auditWork(bucketId), NO_VALUE);
    this.state = { ...state, count: seq + 1, head: auditHash(text) };
    this.isChanged = true;
    return seq;
  }

  /** Records a change to a version that does not affect its data. */
  recordChange(op: string, key: string, version: ObjectVersion, detail?: string): void {
    this.record({ op, key, version: versionIdOf(version), stamp: version.stamp, detail });
  }

  /** Records a new or adopted version. `digests` has one digest per part, or one for the whole object. */
  recordVersion(
    op: "put" | "adopt",
    key: string,
    version: Omit<ObjectVersion, "auditSeq">,
    digests: readonly Digest[] | null,
  ): number | null {
    if (this.state === null) return null;
    const { stamp, size, etag, isMarker, manifest, encryption } = version;
    const named = { key, version: versionIdOf(version), stamp };
    if (isMarker) return this.record({ op: op === "put" ? "mark" : op, ...named });
    // The gateway read the body before the audit began. The client sends it again.
    if (digests === null) throw new LeaderRefusal("AuditBegan");
    // Record no hashes of data under a customer key, since they would reveal something about it.
    const pieces = encryption?.isCustomer === true ? [] : digests;
    const parts = manifest === null || pieces.length === 0 ? undefined : pieces.length;
    const sha256 = objectDigest(pieces, manifest !== null);
    if (parts !== undefined)
      this.rows.put(
        rowKeys.recordParts(this.cause.bucketId, this.state.count),
        digestsRow.encode({ digests: pieces }),
      );
    return this.record({ op, ...named, size, etag, sha256, parts, detail: locksText(version) });
  }

  settle(): void {
    if (this.isChanged && this.state !== null) putAudit(this.rows, this.cause.bucketId, this.state);
  }
}

/** Records how many audit records are in the log. A deleted bucket's records are removed once all of them are. */
export function advanceLogCursors(rows: S3Rows, { items }: CommandOf<"audit-logged">): void {
  let room = FORGOTTEN_COUNT_MAX;
  for (const { bucketId, count } of items) {
    const before = auditOf(rows, bucketId);
    if (before === null) continue;
    const audit = { ...before, logged: Math.min(before.count, Math.max(before.logged, count)) };
    putAudit(rows, bucketId, audit);
    if (audit.logged < audit.count || audit.phase === "adopting") continue;
    if (audit.phase === "deleted") {
      const prefix = rowKeys.recordsOf(bucketId);
      const page = room === 0 ? [] : rows.page(prefix, prefix, room);
      for (const { key } of page) rows.delete(key);
      room -= page.length;
      if (room === 0) continue;
      rows.delete(rowKeys.audit(bucketId));
    }
    rows.delete(rowKeys.auditWork(bucketId));
  }
}
