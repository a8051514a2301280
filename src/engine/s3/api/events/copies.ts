/**
 * The headers by which a gateway serves `s3 sync --watch`. Other clients never send or see them.
 */
import type { Task } from "../../../host/task.ts";
import {
  BEHIND_HEADER,
  BUCKET_HEADER,
  COPIES_BACK_HEADER,
  type CopyPeer,
  copiesToward,
  ELSEWHERE_HEADER,
  HISTORY_HEADER,
  hasUnsentChange,
  identityOf,
  isBehind,
  isOfTrial,
  isSentElsewhere,
  isUnsent,
  markIn,
  markOf,
  PEER_HEADER,
  type RemovalPage,
  STAMP_HEADER,
  TRIAL_HEADER,
  UNSENT_HEADER,
  UNSENT_PARAMETER,
  WATCHER_COUNT_HEADER,
  WATCHERS_HEADER,
  WATERMARK_HEADER,
  WRITTEN_HEADER,
  watcherNames,
} from "../../metadata/feed/copies.ts";
import { changesFrom, feedOf, subscribersIn } from "../../metadata/feed/read.ts";
import { watermarkOf } from "../../metadata/feed/watermarks.ts";
import { keepsWatermarks } from "../../metadata/format.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import { type Bucket, type ObjectVersion, versionOf } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { parseS3Count, type S3Response } from "../../protocol/request.ts";
import { Permissions } from "../access/permissions.ts";
import type { S3Call } from "../call.ts";
import { NO_CONTENT } from "../objects/attributes.ts";
import { jsonResponse } from "../own-operations.ts";
import { visibleChanges } from "./reader.ts";

const identityHeaders = (rows: S3Rows, bucket: Bucket): Record<string, string> => ({
  [BUCKET_HEADER]: identityOf(bucket),
  [HISTORY_HEADER]: String(rows.history()),
});

const peerOf = ({ headers }: S3Call, identity: string): CopyPeer => ({
  identity,
  history: headers.get(HISTORY_HEADER) ?? null,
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
    ...(key !== undefined && {
      [UNSENT_HEADER]: String(hasUnsentChange(rows, bucket, peer, key)),
      [BEHIND_HEADER]: String(isBehind(rows, bucket, peerOf(call, peer), key)),
    }),
  }));
}

export function objectHeadersForCopy(
  call: S3Call,
  version: ObjectVersion,
): Record<string, string> | null {
  const identity = call.headers.get(PEER_HEADER);
  if (identity === undefined) return null;
  const peer = peerOf(call, identity);
  const { deps } = call.services.table;
  return deps.read((rows) => ({
    ...identityHeaders(rows, call.bucket),
    [WRITTEN_HEADER]: String(markOf(version)?.writtenMs ?? version.modifiedMs),
    [STAMP_HEADER]: String(version.stamp),
    [UNSENT_HEADER]: String(isUnsent(rows, call.bucket, peer, call.key, version)),
    [COPIES_BACK_HEADER]: String(copiesToward(rows, call.bucket, identity, call.key).length > 0),
  }));
}

/** Answers with a copy's watermark, and stores the one in `stamp`. A bucket that no copy watches needs none. */
export function* exchangeWatermark(call: S3Call): Task<S3Response> {
  const { bucket, query } = call;
  const [prefix, stamp] = [query.get("prefix") ?? "", query.get("stamp")];
  new Permissions(call).require({ action: "PutObject", key: prefix });
  if (stamp !== undefined && !(/^\d+$/.test(stamp) && Number.isSafeInteger(Number(stamp))))
    throw new S3Error("InvalidArgument", "A watermark's stamp is a number below 2^53.");
  // Whoever may write only below one prefix cannot name the watermark of another.
  const copyId = Bun.SHA256.hash(JSON.stringify([prefix, query.get("copy")]), "hex");
  const isKept = call.read(
    (rows) => keepsWatermarks(rows) && watcherNames(rows, bucket).length > 0,
  );
  if (stamp !== undefined && isKept)
    yield* call.commit({ kind: "set-watermark", ...call.inBucket, copyId, stamp: Number(stamp) });
  const stored = call.read((rows) => watermarkOf(rows, bucket, copyId));
  return { ...NO_CONTENT(), headers: { [WATERMARK_HEADER]: String(stored) } };
}

/** Answers with a page of what the bucket has removed since its last restore, and has yet to send to the copy's source. */
export function listRemovals(call: S3Call): S3Response {
  const { bucket, query, headers } = call;
  const [prefix, peer] = [query.get("prefix") ?? "", headers.get(PEER_HEADER) ?? ""];
  new Permissions(call).require({ action: "PutObject", key: prefix });
  const { page, next, count, history } = call.read((rows) => {
    const count = feedOf(rows, bucket.id)?.count ?? 0;
    const cursors = subscribersIn(rows, bucket.id, ["subscription"]).flatMap(({ copy, cursor }) =>
      copy?.target === peer ? cursor : [],
    );
    const from = Math.max(
      parseS3Count("from", query.get("from")) ?? 0,
      Math.min(count, ...cursors),
    );
    const page = changesFrom(rows, bucket.id, from);
    return { page, next: (page.at(-1)?.seq ?? from - 1) + 1, count, history: rows.history() };
  });
  const made = page.filter(
    (each) => each.key.startsWith(prefix) && versionOf(each.stamp) >= history && !isOfTrial(each),
  );
  const removals = visibleChanges(call, "ListBucket", made).flatMap(({ key, replaced, via }) =>
    replaced ? { key, etag: replaced, via: via ?? [] } : [],
  );
  return jsonResponse({ removals, next, hasMore: next < count } satisfies RemovalPage);
}

/** A command's `via`. It is null in a bucket without a feed, whose leader may be too old to read it. */
export function viaOf(call: S3Call): readonly string[] | null {
  const mark = markIn(call.headers);
  const { deps } = call.services.table;
  return mark && deps.read((rows) => feedOf(rows, call.bucket.id)) && mark.via;
}
