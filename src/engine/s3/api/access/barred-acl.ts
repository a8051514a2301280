/**
 * A public ACL from a user who may not publish, under `cairn server`. MinIO ignores ACLs and has no
 * action for them, so such an application worked there, and its objects were private. They stay so.
 */

import { aclIn } from "../../policy/settings.ts";
import type { S3Call } from "../call.ts";
import { keyAllows } from "./key-rights.ts";
import { Permissions } from "./permissions.ts";

/** Makes the ACL in the headers private if it is barred. `key` is the new object's, or empty for a new bucket. */
export function dropBarredAcl(call: S3Call, headers: Map<string, string>, key: string): void {
  if (call.services.minio === undefined || call.caller.key?.identity === undefined) return;
  if ((aclIn(headers) ?? "private") === "private") return;
  const mayPublish =
    key === ""
      ? keyAllows(call, "PutBucketAcl", call.bucketName)
      : new Permissions(call, { headers }).allows({ action: "PutObjectAcl", key }, "PutObject");
  if (!mayPublish) headers.set("x-amz-acl", "private");
}
