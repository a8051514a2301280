/**
 * Hashes data that was stored before its bucket was audited, or that a copy shares with its source.
 */

import { fromUtf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import type { LocatedVersion } from "../../chunks/transfer/reader.ts";
import { parseRecord } from "../../metadata/audit/record.ts";
import { RAW_CODEC, type S3Rows } from "../../metadata/rows.ts";
import {
  type Digest,
  digestsRow,
  type ObjectVersion,
  rowKeys,
  type S3Part,
  type Upload,
} from "../../metadata/schema.ts";
import { REWRITE_TOO_LARGE, S3Error } from "../../protocol/errors.ts";
import { BODY_BYTES_MAX, findBucket, type S3Call, type S3Services } from "../call.ts";
import { openDataKey } from "../data/encryption.ts";
import { hashStream } from "../data/jobs.ts";
import { type ObjectRead, prepareChunksRead, prepareRead } from "../data/object-data.ts";

const hashOf = (
  services: S3Services,
  { plan, open }: ObjectRead,
  sizes: readonly number[],
): Task<Digest[]> => (plan === null ? hashStream(open(), sizes) : services.lanes.hash(plan, sizes));

/** Reads and hashes a version's data, which must not be under a customer key. */
export function* hashVersion(services: S3Services, located: LocatedVersion): Task<Digest[]> {
  const { version, parts } = located;
  const key = version.encryption && openDataKey(services.keyring, version.encryption);
  return yield* hashOf(
    services,
    prepareRead(services, located, { from: 0, to: version.size }, key),
    Array.from(parts ?? [], ({ size }) => size),
  );
}

/** The digests in a version's audit record, or null unless it has a record with a hash. */
function recordedDigests(
  rows: S3Rows,
  name: string,
  version: ObjectVersion,
): readonly Digest[] | null {
  const bucket = findBucket(rows, name);
  if (bucket === null || version.auditSeq === null) return null;
  const text = rows.get(rowKeys.record(bucket.id, version.auditSeq), RAW_CODEC);
  const record = text && parseRecord(fromUtf8(text));
  if (record?.stamp !== version.stamp || record.sha256 === undefined) return null;
  if (record.parts === undefined) return [{ size: version.size, sha256: record.sha256 }];
  return rows.get(rowKeys.recordParts(bucket.id, record.seq), digestsRow)?.digests ?? null;
}

/** Returns the audit digests for a copy of `source`, in bucket `name`. Null if the target is not audited. */
export function* digestsOfCopy(
  call: S3Call,
  name: string,
  source: LocatedVersion,
): Task<readonly Digest[] | null> {
  const { version } = source;
  if (call.audit() === null) return null;
  if (version.encryption?.isCustomer === true) return [];
  const known = call.services.table.deps.read((rows) => recordedDigests(rows, name, version));
  if (known !== null) return known;
  if (version.size > BODY_BYTES_MAX) throw new S3Error("InvalidRequest", REWRITE_TOO_LARGE);
  return yield* hashVersion(call.services, source);
}

/** Returns the parts' digests. Each is in the part's row, unless the part was uploaded before the audit began. */
export function* digestsOfParts(
  services: S3Services,
  { encryption }: Upload,
  parts: readonly (S3Part & { readonly digests?: readonly Digest[] | null })[],
): Task<Digest[]> {
  if (encryption?.isCustomer === true) return [];
  const key = encryption && openDataKey(services.keyring, encryption);
  const all: Digest[] = [];
  for (const part of parts)
    all.push(
      ...(part.digests ??
        (yield* hashOf(
          services,
          prepareChunksRead(services, [part], { from: 0, to: part.size }, key),
          [],
        ))),
    );
  return all;
}
