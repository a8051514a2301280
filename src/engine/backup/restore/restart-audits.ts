/**
 * Restarts the audits of restored buckets, before any node runs (docs/design/backup.md). A bucket that
 * has lost records would otherwise use their numbers again, and have two histories under one ID.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Op } from "../../base/effects.ts";
import { invariant } from "../../base/invariant.ts";
import { bundleOffsets, entryAt } from "../../log/format/entry.ts";
import { LogReader } from "../../log/format/reader.ts";
import { readEdge } from "../../log/merge/records.ts";
import { random } from "../../os/random.ts";
import { storedView } from "../../paxos/services/view.ts";
import { newAuditKey } from "../../s3/api/audit/keys.ts";
import { claimedAuditId, claimedSeq, verifyAuditLeaf } from "../../s3/metadata/audit/record.ts";
import { AuditTrail } from "../../s3/metadata/audit/trail.ts";
import { S3Rows } from "../../s3/metadata/rows.ts";
import { type Audit, auditRow, keyParts, prefixes } from "../../s3/metadata/schema.ts";
import type { Keyring } from "../../s3/policy/keys.ts";
import type { LogCopy } from "../log.ts";
import type { ReportBytes } from "../progress.ts";
import type { Manifest } from "../repository/manifest.ts";
import { savedKeyring } from "./saved-bucket.ts";

const SCAN_BYTES = 1_024 * 1_024;

type BucketAudit = Audit & { readonly bucketId: number };
export type RestartedAudit = { readonly bucket: string; readonly auditId: string };

/** Restarts the audits that lost records, or all of them under a new log. Returns the rows to write on every node. */
export async function restartAudits(
  manifest: Manifest,
  { disk, merge }: LogCopy,
  advance: ReportBytes,
): Promise<{ readonly ops: Op[]; readonly restarted: RestartedAudit[] }> {
  using snap = disk.snapshot();
  const rows = new S3Rows(storedView(snap), manifest.store.version);
  const log = { reader: new LogReader(snap, merge.log), size: readEdge(snap, merge.log).size };
  const isNewLog = merge.origin !== manifest.log.origin;
  const audits = isNewLog
    ? liveAudits(rows)
    : await auditsBehindLog(liveAudits(rows), log, advance);
  const keyring = savedKeyring(rows, manifest);
  const restarted = audits.map((audit) => {
    invariant(keyring !== null, "a backup with buckets has the cluster secret");
    return restartInRows(rows, audit, keyring);
  });
  return { ops: rows.ops(), restarted };
}

/** Lists the audits of all buckets but deleted ones, which write no more records. */
const liveAudits = (rows: S3Rows): BucketAudit[] =>
  Array.from(rows.scan(prefixes.audit), ({ key, value }) => ({
    ...auditRow.decode(value),
    bucketId: keyParts.number(key),
  })).filter(({ phase }) => phase !== "deleted");

/** Finds the audits whose bucket lacks a record that the log has a leaf for. */
async function auditsBehindLog(
  audits: readonly BucketAudit[],
  log: { readonly reader: LogReader; readonly size: number },
  advance: ReportBytes,
): Promise<BucketAudit[]> {
  const intactCounts = new Map(audits.map(({ id, count }) => [id, count]));
  for (let from = 0; from < log.size && intactCounts.size > 0;) {
    const { bundle, to } = log.reader.entries(from, log.size, SCAN_BYTES);
    const offsets = bundleOffsets(bundle);
    for (let at = 0; at < to - from; at++) {
      const entry = entryAt(bundle, offsets, at);
      const id = claimedAuditId(entry);
      const count = intactCounts.get(id);
      if (count !== undefined && claimedSeq(entry) >= count && verifyAuditLeaf(entry) !== null)
        intactCounts.delete(id);
    }
    from = to;
    advance(bundle.length);
    await nextTurn(); // lets the event loop handle a stop signal
  }
  return audits.filter(({ id }) => !intactCounts.has(id));
}

/**
 * Restarts one bucket's audit under a new ID. `isKeyLost` keeps the old audit's final record out of the
 * log, which may already have a record with that number.
 */
function restartInRows(
  rows: S3Rows,
  { bucket, bucketId, id: replaces }: BucketAudit,
  keyring: Keyring,
): RestartedAudit {
  const key = newAuditKey({ keyring, random });
  const cause = { by: "cairn", bucketId };
  const trail = new AuditTrail(rows, cause, Date.now());
  trail.start({ kind: "audit-start", ...cause, bucket, ...key, replaces, isKeyLost: true }, 0);
  trail.settle();
  return { bucket, auditId: key.id };
}
