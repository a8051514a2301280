/**
 * The headers by which a gateway serves `s3 sync --watch`. Other clients never send or see them.
 */
import {
  BUCKET_HEADER,
  identityOf,
  isUnsent,
  MARK_HEADER,
  markOf,
  PEER_HEADER,
  parseMark,
  UNSENT_HEADER,
  WRITTEN_HEADER,
} from "../../feed/copies.ts";
import { feedOf } from "../../feed/read.ts";
import type { ObjectVersion } from "../../metadata/schema.ts";
import type { S3Call } from "../call.ts";

export const bucketHeadersForCopy = (call: S3Call): Record<string, string> =>
  call.headers.has(PEER_HEADER) ? { [BUCKET_HEADER]: identityOf(call.bucket) } : {};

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
