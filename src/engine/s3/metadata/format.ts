/**
 * The format of the S3 rows. A node stops at a version that records a format which it cannot read
 * (paxos/services/formats.ts), so a command of its own raises the format (chunks/upgrade.ts).
 */
import { RELEASE_FORMAT } from "../../paxos/cluster/finalized.ts";
import { replicatedKeys } from "../../store/keys.ts";
import type { RecordCodec } from "../../wire/record.ts";
import type { S3Rows } from "./rows.ts";
import { parseStampId, prefixes, rowKeys, stampId, upgradedRow, versionOf } from "./schema.ts";

/** The newest format that this build reads. docs/design/s3.md lists what each one adds. */
export const S3_FORMAT = 9;
/** The first metadata format in which a bucket's object ownership alone says whether it honours ACLs. */
export const OWNERSHIP_FORMAT = 9;
/** The first metadata format that counts the chunks of each spread, and whose `tidy` can name the forms to keep. */
export const SPREADS_FORMAT = 9;
/** The format of the previous release, which every member reads. */
export const FLOOR_S3_FORMAT = 9;
/** The first metadata format that has a garbage queue. */
export const GC_QUEUE_FORMAT = 5;
/** The first metadata format that the `upgrade` command wrote. */
export const FIRST_RAISED_FORMAT = 3;
/** The first format of the `cluster` service under which every member knows `encrypt-upload`. */
const LATE_ENCRYPTION_FORMAT = 10;
/** The same for `set-watermark`, which 0.10.0 lacks. */
const WATERMARK_FORMAT = 10;

export const FORMAT_KEY = replicatedKeys.serviceFormat("table");
/** The codec of a format number. It must stay one byte, so that every release notices a newer format. */
const formatRow: RecordCodec<number> = {
  encode: (format) => Uint8Array.of(format),
  decode: (raw) => raw[0] ?? 0,
};

/** The value of the row `aclsSettled` while buckets from before `OWNERSHIP_FORMAT` have yet to get their ownership. */
const ACLS_UNSETTLED: Uint8Array = Uint8Array.of(1);

/** Whether any S3 row has ever been written. */
export const isS3Used = (rows: S3Rows): boolean => rows.has(replicatedKeys.serviceLast("table"));

/** The format of the S3 rows, which never falls. */
export const s3FormatOf = (rows: S3Rows): number => rows.get(FORMAT_KEY, formatRow) ?? 0;

export const clusterFormatIn = (rows: S3Rows): number =>
  rows.get(replicatedKeys.serviceFormat("cluster"), formatRow) ?? 0;

/** Whether an upload can get its data key after it has begun. Each part then says how it was written. */
export const encryptsUploadsLate = (rows: S3Rows): boolean =>
  clusterFormatIn(rows) >= LATE_ENCRYPTION_FORMAT;

export const keepsWatermarks = (rows: S3Rows): boolean => clusterFormatIn(rows) >= WATERMARK_FORMAT;

const wasRaised = (rows: S3Rows): boolean => s3FormatOf(rows) >= FIRST_RAISED_FORMAT;

/** Returns an S3 metadata format that every member reads, since the floor or the cluster's format stops the others. */
export const assuredS3Format = (rows: S3Rows): number =>
  clusterFormatIn(rows) >= RELEASE_FORMAT ? S3_FORMAT : FLOOR_S3_FORMAT;

/** Returns the Paxos version that last changed the S3 metadata. */
export const lastS3Version = (rows: S3Rows): number =>
  rows.writtenAt(replicatedKeys.serviceLast("table")) ?? 0;

/** Returns the Paxos version at which the S3 metadata first reached format 3 or higher. */
const upgradedAt = (rows: S3Rows): number =>
  rows.get(rowKeys.upgraded(), upgradedRow)?.version ?? rows.writtenAt(FORMAT_KEY) ?? 0;

export function raiseFormat(rows: S3Rows, format: number): void {
  if (s3FormatOf(rows) >= format) return;
  // The new format would imply that the older buckets are settled (api/access/acl-defaults.ts).
  const beginsOwnership = s3FormatOf(rows) < OWNERSHIP_FORMAT && format >= OWNERSHIP_FORMAT;
  if (beginsOwnership && !rows.has(rowKeys.aclsSettled()) && rows.first(prefixes.bucket) !== null)
    rows.put(rowKeys.aclsSettled(), ACLS_UNSETTLED);
  if (wasRaised(rows))
    rows.put(rowKeys.upgraded(), upgradedRow.encode({ version: upgradedAt(rows) }));
  rows.put(FORMAT_KEY, formatRow.encode(format));
}

/**
 * An upload's ID as clients see it. It begins with a letter, because MinIO's JavaScript client reads
 * one of only digits as a number. Uploads from before the upgrade keep the ID that older nodes know.
 */
export function uploadIdOf(rows: S3Rows, stamp: number): string {
  const isNew = wasRaised(rows) && versionOf(stamp) >= upgradedAt(rows);
  return (isNew ? "u" : "") + stampId(stamp);
}

export const parseUploadId = (id: string): number | null => parseStampId(id.replace(/^u/, ""));
