/**
 * The ACL that a new version gets. In a public bucket an object without an ACL is public, so a write that
 * names none must not publish what was private: neither the name that it replaces, nor the bytes that it copies.
 */
import { findVersion } from "../../metadata/objects.ts";
import type { Bucket, ObjectVersion } from "../../metadata/schema.ts";
import { type Acl, aclIn, isWithheld, keptAcl, storedAcl } from "../../policy/settings.ts";
import type { S3Call } from "../call.ts";

/** In a public bucket, a read has this header. It is `private` or `public-read`. */
export const ACL_HEADER = "x-cairn-acl";

export const aclHeaderOf = (bucket: Bucket, version: ObjectVersion): Record<string, string> =>
  bucket.isPublic ? { [ACL_HEADER]: isWithheld(bucket, version) ? "private" : "public-read" } : {};

/** The ACL to store for a write. `copiesWithheld` is whether its bytes are those of a private object in a public bucket. */
export function aclOfNewObject(
  call: S3Call,
  headers: S3Call["headers"],
  key: string,
  copiesWithheld = false,
): Acl | null {
  const { bucket } = call;
  const named = aclIn(headers);
  if (named !== null)
    return storedAcl(
      bucket,
      call.peek((rows) => keptAcl(rows, bucket, named)),
    );
  if (!bucket.isPublic) return null;
  const current = call.peek((rows) => findVersion(rows, bucket, key, null))?.version;
  return copiesWithheld || (current !== undefined && isWithheld(bucket, current))
    ? "private"
    : null;
}
