/**
 * MinIO's forced delete: every version of a key and of the keys below it, or of a whole bucket. All
 * versions are listed and authorised first, so a refusal deletes nothing.
 */

import type { Task } from "../../../host/task.ts";
import { type Deletion, deletionOf } from "../../metadata/commands.ts";
import { watcherNames } from "../../metadata/feed/copies.ts";
import { type ListQuery, listVersions } from "../../metadata/listing.ts";
import { versionIdOf } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { ALGORITHM } from "../../protocol/sigv4.ts";
import type { Permissions } from "../access/permissions.ts";
import { yieldToLoop } from "../body/long-lists.ts";
import type { S3Call } from "../call.ts";
import { flagIn } from "../lock/headers.ts";

export const FORCE_HEADER = "x-minio-force-delete";
export const FORCED_VERSIONS_MAX = 10_000;
/** The cost of the versions that are listed and authorised in one event-loop iteration. */
const SLICE_COST = 500;

/** Whether a delete is forced. The header must be signed, or the holder of a presigned URL could add it. */
export function isForced({ headers, query, caller: { signature } }: S3Call): boolean {
  if (!flagIn(headers, FORCE_HEADER)) return false;
  if (signature === null) return true;
  const signed =
    signature.place === "REST-HEADER"
      ? /SignedHeaders=([^,\s]*),\s*Signature=\w+$/.exec(headers.get("authorization") ?? "")?.[1]
      : query.get("X-Amz-SignedHeaders");
  if (signature.version === ALGORITHM && signed?.split(";").includes(FORCE_HEADER)) return true;
  throw new S3Error("AccessDenied", `The header ${FORCE_HEADER} must be signed.`);
}

/** Lists what a forced delete removes. Old versions come first, so that an interruption uncovers none. */
export function* forcedDeletions(call: S3Call, permissions: Permissions): Task<Deletion[]> {
  const { bucket, key: target } = call;
  if (target === "" && call.read((rows) => watcherNames(rows, bucket)).length > 0)
    throw new S3Error(
      "InvalidRequest",
      "The bucket is the source of a watched copy, whose target could lose its objects too. End that with cairn s3 unwatch first.",
    );
  const deletions: Deletion[] = [];
  const collect = function* (prefix: string, isOneKey: boolean): Task {
    const limits = { countMax: FORCED_VERSIONS_MAX, costMax: SLICE_COST };
    let from: Pick<ListQuery, "marker" | "stampMarker"> = { marker: "", stampMarker: null };
    for (;;) {
      const query = { bucket: bucket.id, prefix, delimiter: "", ...from, ...limits };
      const { entries, next } = call.read((rows) => listVersions(rows, query));
      for (const { key, head } of entries) {
        if (isOneKey && key !== prefix) return;
        const id = versionIdOf(head);
        const versionId = bucket.versioning === "" ? null : id;
        permissions.require({ action: "DeleteObject", key, versionId });
        checkMayAdd(call, deletions.length);
        deletions.push(deletionOf(key, id));
      }
      if (next === null) return;
      from = { marker: next.marker, stampMarker: next.entry?.head.stamp ?? null };
      yield* yieldToLoop(call);
    }
  };
  const isFolder = target === "" || target.endsWith("/");
  if (!isFolder) yield* collect(target, true);
  yield* collect(isFolder ? target : `${target}/`, false);
  return deletions.reverse();
}

function checkMayAdd({ bucket }: S3Call, count: number): void {
  if (bucket.lock !== null)
    throw new S3Error("InvalidRequest", "A bucket with Object Lock allows no forced delete.");
  if (count === FORCED_VERSIONS_MAX)
    throw new S3Error(
      "InvalidRequest",
      `A forced delete removes at most ${FORCED_VERSIONS_MAX} versions. List and delete them instead, as mc rm --recursive --versions does.`,
    );
}
