/**
 * The storage class that a write gets. No object becomes reduced unless the operator has allowed that
 * class, and no copy is weaker than its source unless its request says so (docs/reference/s3-api.md).
 */

import type { Task } from "../../../host/task.ts";
import { ACCESS_FORMAT } from "../../metadata/format.ts";
import { rowKeys } from "../../metadata/schema.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { S3Call } from "../call.ts";

const CLASS_HEADER = "x-amz-storage-class";
type Headers = S3Call["headers"];

const isReducedAllowed = (call: S3Call): boolean =>
  call.bucket.isReduced ||
  call.bucket.allowsReduced ||
  call.read((rows) => rows.has(rowKeys.reducedAllowed()));

/** Whether a write with these headers is reduced. Throws InvalidStorageClass. */
export function isReducedWrite(call: S3Call, headers: Headers): boolean {
  const named = headers.get(CLASS_HEADER);
  if (named === undefined) return call.bucket.isReduced;
  if (named === "STANDARD") return false;
  if (named !== "REDUCED_REDUNDANCY") throw new S3Error("InvalidStorageClass");
  return isReducedAllowed(call);
}

/** Whether CopyObject makes a reduced object of this source. */
export const isReducedCopy = (call: S3Call, source: { readonly isReduced: boolean }): boolean =>
  isReducedWrite(call, call.headers) && (source.isReduced || call.headers.has(CLASS_HEADER));

/** Whether a new upload records that its request named the reduced class. Older formats cannot, so those count as unasked. */
export function* asksReducedUpload(call: S3Call): Task<boolean> {
  if (!call.headers.has(CLASS_HEADER) || !isReducedWrite(call, call.headers)) return false;
  return yield* call.services.table.upgrader.allows(ACCESS_FORMAT);
}
