/**
 * What a client may see of the feed. Its access is judged again for each page of changes, by its key
 * and the policies as they are then.
 */
import type { Task } from "../../../host/task.ts";
import { GAP_EVENT, type NumberedChange } from "../../metadata/feed/read.ts";
import { findVersion } from "../../metadata/objects.ts";
import type { Action } from "../../policy/actions.ts";
import { S3Error } from "../../protocol/errors.ts";
import { fetchAgreedTime, policyNeedsTime } from "../access/context.ts";
import { Permissions } from "../access/permissions.ts";
import { refuseExpiredKey } from "../auth/caller.ts";
import { findBucket, type S3Call } from "../call.ts";

/** Gives the caller the rights that it has now. Throws if the client or the key is gone. */
export function refreshCaller(call: S3Call): void {
  call.checkIsWanted();
  call.caller = { ...call.caller, key: call.currentKey() };
}

/** Looks up the caller's key and bucket again, and throws if the client, the key or the bucket is gone. */
export function* refreshCall(call: S3Call): Task {
  yield* refuseExpiredKey(call);
  if (call.bucketName === "" || policyNeedsTime(call, call.bucketName))
    yield* fetchAgreedTime(call);
  // Nothing is awaited from here to the next page, so that is no newer than these rights.
  refreshCaller(call);
  call.read((rows) => {
    const bucket = findBucket(rows, call.bucketName);
    if (bucket?.id !== call.found?.id) throw new S3Error("NoSuchBucket");
    call.found = bucket;
  });
}

/** The changes of keys that the caller may list and do `action` on, each without what a listing would not show it. */
export function visibleChanges<Change extends NumberedChange>(
  call: S3Call,
  action: Action,
  changes: readonly Change[],
): Change[] {
  const known = new Map<string, Permissions>();
  return changes.flatMap((change) => {
    const { event, bucket: name, key } = change;
    if (event === GAP_EVENT) return change;
    const bucket = call.read((rows) => findBucket(rows, name));
    if (bucket?.id !== change.bucketId) return [];
    const permissions = known.getOrInsertComputed(
      name,
      () => new Permissions(call, { name, bucket }),
    );
    const may = (action: Action): boolean => permissions.allows({ action, key });
    if (!may(action) || !may("ListBucket")) return [];
    // Permission to read may depend on the object's tags and ACL, so it is known only for the newest version.
    const isReadable =
      change.headers.length > 0 &&
      call.read((rows) => findVersion(rows, bucket, key, null))?.version.stamp === change.stamp &&
      may("GetObject");
    const versionId = change.versionId !== "" && may("ListBucketVersions") ? change.versionId : "";
    return { ...change, versionId, headers: isReadable ? change.headers : [] };
  });
}
