/**
 * The audited buckets, and their records that are not in the log yet, for status and metrics.
 */
import { fromUtf8 } from "../../base/bytes.ts";
import type { View } from "../../paxos/services/view.ts";
import { prefixEnd } from "../../store/keys.ts";
import { parseRecord } from "../metadata/audit/record.ts";
import { auditOf } from "../metadata/audit/trail.ts";
import { RAW_CODEC, type S3Rows } from "../metadata/rows.ts";
import { keyParts, prefixes, rowKeys } from "../metadata/schema.ts";

const BUCKET_COUNT_MAX = 1_000;
const LISTED_COUNT_MAX = 100;

export type RelayBacklog = {
  readonly auditBacklog: number;
  /** When the oldest record that is not in the log yet was written. */
  readonly auditWaitsSinceMs: number | null;
};

export function backlogOf(rows: S3Rows): RelayBacklog {
  let auditBacklog = 0;
  const times: number[] = [];
  for (const { key } of rows.page(prefixes.auditWork, prefixes.auditWork, BUCKET_COUNT_MAX)) {
    const bucketId = keyParts.number(key);
    const { count = 0, logged = 0 } = auditOf(rows, bucketId) ?? {};
    auditBacklog += count - logged;
    const oldest = rows.get(rowKeys.record(bucketId, logged), RAW_CODEC);
    const record = oldest && parseRecord(fromUtf8(oldest));
    if (record) times.push(record.timeMs);
  }
  return { auditBacklog, auditWaitsSinceMs: times.length === 0 ? null : Math.min(...times) };
}

/** Whether any bucket has or had an audit, whose records belong in the log. */
export function hasAudits(view: View): boolean {
  const [first] = view.range(prefixes.audit, prefixEnd(prefixes.audit), { isKeysOnly: true });
  return first !== undefined;
}

export type BucketAuditInfo = {
  readonly name: string;
  readonly records: number;
  readonly unlogged: number;
};

export const auditedBuckets = (rows: S3Rows): BucketAuditInfo[] =>
  rows.page(prefixes.audit, prefixes.audit, LISTED_COUNT_MAX).flatMap(({ key }) => {
    const audit = auditOf(rows, keyParts.number(key));
    if (audit === null || audit.phase === "deleted") return [];
    const { bucket, first, count, logged } = audit;
    return { name: bucket, records: count - first, unlogged: count - logged };
  });
