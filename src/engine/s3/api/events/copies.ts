/**
 * The headers by which a gateway serves `s3 sync --watch`. Other clients never send or see them.
 */
import {
  BUCKET_HEADER,
  COPIES_BACK_HEADER,
  copiesToward,
  ELSEWHERE_HEADER,
  HISTORY_HEADER,
  hasUnsentChange,
  identityOf,
  isSentElsewhere,
  isUnsent,
  markIn,
  markOf,
  PEER_HEADER,
  TRIAL_HEADER,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WATCHER_COUNT_HEADER,
  WATCHERS_HEADER,
  WRITTEN_HEADER,
  watcherNames,
} from "../../metadata/feed/copies.ts";
import { feedOf } from "../../metadata/feed/read.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import type { Bucket, ObjectVersion } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";

const identityHeaders = (rows: S3Rows, bucket: Bucket): Record<string, string> => ({
  [BUCKET_HEADER]: identityOf(bucket),
  [HISTORY_HEADER]: String(rows.history()),
});

function watcherHeaders(call: S3Call): Record<string, string> {
  const names = call.read((rows) => watcherNames(rows, call.bucket));
  if (names.length === 0) return {};
  // A name has the target's address in it.
  const showsNames = new Permissions(call).allows({ action: "PutBucketNotification" });
  return {
    [WATCHER_COUNT_HEADER]: String(names.length),
    ...(showsNames && { [WATCHERS_HEADER]: names.join(" ") }),
  };
}

/** Refuses a copy that was running when a trial got its address. A new one stops at the bucket's headers. */
export function refuseCopyOfTrial(call: S3Call): void {
  if (call.headers.get(PEER_HEADER) && call.read((rows) => rows.isTrial()))
    throw new S3Error("AccessDenied", "A trial restore takes part in no watched copy.");
}

export function bucketHeadersForCopy(call: S3Call): Record<string, string> | null {
  const [peer, key] = [call.headers.get(PEER_HEADER), call.query.get(UNSENT_PARAMETER)];
  if (peer === undefined) return null;
  const { bucket } = call;
  const watchers = watcherHeaders(call);
  return call.read((rows) => ({
    ...watchers,
    ...(rows.isTrial() && { [TRIAL_HEADER]: "true" }),
    ...identityHeaders(rows, bucket),
    [ELSEWHERE_HEADER]: String(isSentElsewhere(rows, bucket, peer, key ?? "")),
    ...(key !== undefined && { [UNSENT_HEADER]: String(hasUnsentChange(rows, bucket, peer, key)) }),
  }));
}

export function objectHeadersForCopy(
  call: S3Call,
  version: ObjectVersion,
): Record<string, string> | null {
  const identity = call.headers.get(PEER_HEADER);
  if (identity === undefined) return null;
  const peer = { identity, history: call.headers.get(HISTORY_HEADER) ?? null };
  const { deps } = call.services.table;
  return deps.read((rows) => ({
    ...identityHeaders(rows, call.bucket),
    [WRITTEN_HEADER]: String(markOf(version)?.writtenMs ?? version.modifiedMs),
    [UNSENT_HEADER]: String(isUnsent(rows, call.bucket, peer, call.key, version)),
    [COPIES_BACK_HEADER]: String(copiesToward(rows, call.bucket, identity, call.key).length > 0),
  }));
}

/** A command's `via`. It is null in a bucket without a feed, whose leader may be too old to read it. */
export function viaOf(call: S3Call): readonly string[] | null {
  const mark = markIn(call.headers);
  const { deps } = call.services.table;
  return mark && deps.read((rows) => feedOf(rows, call.bucket.id)) && mark.via;
}
