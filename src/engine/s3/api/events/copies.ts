/**
 * The headers by which a gateway serves `s3 sync --watch`. Other clients never send or see them.
 */
import {
  BUCKET_HEADER,
  hasUnsentChange,
  identityOf,
  isUnsent,
  MARK_HEADER,
  markOf,
  PEER_HEADER,
  parseMark,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WRITTEN_HEADER,
} from "../../feed/copies.ts";
import { feedOf } from "../../feed/read.ts";
import type { ObjectVersion } from "../../metadata/schema.ts";
import type { S3Call } from "../call.ts";

export function bucketHeadersForCopy(call: S3Call): Record<string, string> | null {
  const [peer, key] = [call.headers.get(PEER_HEADER), call.query.get(UNSENT_PARAMETER)];
  if (peer === undefined) return null;
  if (key === undefined) return { [BUCKET_HEADER]: identityOf(call.bucket) };
  return {
    [UNSENT_HEADER]: String(call.read((rows) => hasUnsentChange(rows, call.bucket, peer, key))),
  };
}

export function objectHeadersForCopy(
  call: S3Call,
  version: ObjectVersion,
): Record<string, string> | null {
  const peer = call.headers.get(PEER_HEADER);
  if (peer === undefined) return null;
  const { deps } = call.services.table;
  return {
    [WRITTEN_HEADER]: String(markOf(version)?.writtenMs ?? version.modifiedMs),
    [UNSENT_HEADER]: String(
      deps.read((rows) => isUnsent(rows, call.bucket, peer, call.key, version)),
    ),
  };
}

/** A command's `via`. It is null in a bucket without a feed, whose leader may be too old to read it. */
export function viaOf(call: S3Call): readonly string[] | null {
  const mark = parseMark(call.headers.get(MARK_HEADER));
  const { deps } = call.services.table;
  return mark && deps.read((rows) => feedOf(rows, call.bucket.id)) && mark.via;
}
