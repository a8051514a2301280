/**
 * Makes the change of a setting conditional on what its client has read, so that an edit never undoes
 * another (docs/reference/s3-api.md).
 */
import { rowKeys, type SettingName } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import { findBucket, perform, type S3Call, type S3Operation } from "../call.ts";
import { IF_SETTING_HEADER, NO_SETTING } from "./setting-json.ts";

/** The header's value for a setting that was read as `document`, or was absent. */
export const settingDigestOf = (document: string | Uint8Array | null): string =>
  document === null ? NO_SETTING : Bun.SHA256.hash(document, "hex");

/** Whether the request has a condition that the setting's present document does not meet. */
export function isStale(call: S3Call, document: string | Uint8Array | null): boolean {
  const wanted = call.headers.get(IF_SETTING_HEADER);
  return wanted !== undefined && wanted !== settingDigestOf(document);
}

/** Adds the condition to `write`, an operation on the bucket's setting that `get` shows. */
export const ifSetting = (
  name: SettingName | "versioning",
  get: S3Operation,
  write: S3Operation,
): S3Operation =>
  function* (call) {
    if (!call.headers.has(IF_SETTING_HEADER)) return yield* perform(write, call);
    const { bucket, bucketName } = call;
    const key =
      name === "versioning" ? rowKeys.bucket(bucketName) : rowKeys.setting(bucket.id, name);
    // The guard and the document must be of one state, and the bucket's row was read earlier.
    [call.guard, call.found] = call.read(
      (rows) => [rows.guardOf(key), findBucket(rows, bucketName)] as const,
    );
    if (call.found?.id !== bucket.id) throw new S3Error("NoSuchBucket");
    // A bucket has an ACL even if none is stored.
    const isAbsent = call.guard.digest === "" && name !== "acl";
    if (isStale(call, isAbsent ? null : ((yield* perform(get, call)).body ?? "")))
      throw new S3Error(
        "PreconditionFailed",
        "Somebody has changed this setting meanwhile. Read it, and edit it again.",
      );
    return yield* perform(write, call);
  };
