/**
 * The storage class that a write gets. No object becomes reduced unless the operator has allowed that
 * class, and no copy is weaker than its source unless its request says so (docs/reference/s3-api.md).
 */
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

/** Whether a new upload records that its request named the reduced class. */
export const asksReducedUpload = (call: S3Call): boolean =>
  call.headers.has(CLASS_HEADER) && isReducedWrite(call, call.headers);
