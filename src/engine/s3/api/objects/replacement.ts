/**
 * What an object keeps when the console replaces or restores it. The node adds that to the request's
 * headers before authorisation, so a policy judges it as if the caller had sent it.
 */
import { MARK_METADATA } from "../../metadata/feed/copies.ts";
import { findVersion } from "../../metadata/objects.ts";
import type { ObjectVersion } from "../../metadata/schema.ts";
import { type Acl, effectiveAcl, objectAclOf } from "../../policy/settings.ts";
import { copySourceOf, KEEP_CUSTOMER_KEY, KEEP_HEADER } from "../../protocol/request.ts";
import type { S3Call } from "../call.ts";
import { isStoredHeader, REDIRECT_HEADER, storageClassOf, taggingText } from "./attributes.ts";
import { checkVersionId } from "./object-read.ts";

/** The headers that describe the old bytes. With them, rclone, s3cmd or mc would misjudge the new ones. */
const OF_OLD_BYTES = [
  "content-encoding",
  MARK_METADATA,
  ...["mtime", "md5chksum", "s3cmd-attrs", "mc-attrs"].map((name) => `x-amz-meta-${name}`),
];

export function keepAttributes(call: S3Call, headers: Map<string, string>): void {
  if (call.request.port !== "console" || !headers.has(KEEP_HEADER)) return;
  const versionOf = (id: string | null): ObjectVersion | undefined =>
    call.read((rows) => findVersion(rows, call.bucket, call.key, id))?.version;
  const keep = (name: string, value: string): unknown =>
    headers.has(name) || headers.set(name, value);
  const source = headers.get("x-amz-copy-source");
  const current = versionOf(null);
  const origin =
    source === undefined
      ? current
      : versionOf(checkVersionId(copySourceOf(source).query.get("versionId")));
  if (current?.encryption || origin?.encryption) keep("x-amz-server-side-encryption", "AES256");
  // This is refused only after authorisation, so that a stranger learns nothing about the object.
  if (current?.encryption?.isCustomer) headers.set(KEEP_HEADER, KEEP_CUSTOMER_KEY);
  if (origin === undefined) return;
  // An ACL of its own publishes the new version only if it published the replaced and the restored one.
  const aclOf = (version: ObjectVersion): Acl =>
    call.peek((rows) => effectiveAcl(rows, call.bucket, objectAclOf(call.bucket, version)));
  const acl = aclOf(origin);
  const isSame = current === undefined || current.isMarker || aclOf(current) === acl;
  if (acl !== "private" && origin.acl !== null && isSame) keep("x-amz-acl", acl);
  keep("x-amz-storage-class", storageClassOf(origin));
  for (const { name, value } of origin.headers) if (name === REDIRECT_HEADER) keep(name, value);
  // A copy takes the rest from its source by itself.
  if (source !== undefined) return;
  keep("x-amz-tagging", taggingText(origin.tags));
  for (const { name, value } of origin.headers)
    if (isStoredHeader(name) && !OF_OLD_BYTES.includes(name)) keep(name, value);
}
