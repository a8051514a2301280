/**
 * What MinIO serves below `/minio/` on its S3 port: health checks, which probes and `mc ready` ask
 * for, and an admin API, which Cairn does not have. A bucket may have that name too. MinIO also
 * serves STS at `/`.
 */

import { element, leaf } from "./body/xml.ts";
import { findBucket, type S3Call } from "./call.ts";
import { S3Error } from "./errors.ts";
import type { RequestTarget, S3Response } from "./request.ts";

/** Returns the health check that a request names, or null. A request with credentials is for an object. */
export function healthCheckIn(
  { method, headers }: S3Call["request"],
  { path, query, bucket }: RequestTarget,
): "live" | "ready" | null {
  if (bucket !== "minio" || (method !== "GET" && method !== "HEAD")) return null;
  const [, name] = /^\/minio\/health\/(live|ready|cluster|cluster\/read)$/.exec(path) ?? [];
  const isSigned =
    headers.has("authorization") || query.has("X-Amz-Signature") || query.has("AWSAccessKeyId");
  if (name === undefined || isSigned) return null;
  if (query.get("maintenance") === "true")
    throw new S3Error(
      "NotImplemented",
      "`cairn node drain NODE` tells whether a node can be stopped.",
    );
  return name === "live" ? "live" : "ready";
}

export function refuseAdminApi(call: S3Call): void {
  const { bucketName, key } = call;
  if (bucketName !== "minio" || !/^(admin|kms)\/v\d/.test(key)) return;
  if (call.read((rows) => findBucket(rows, bucketName)) === null)
    throw new S3Error(
      "NotImplemented",
      "This is Cairn, which does not have MinIO's admin API. Use `cairn status` and `cairn s3 key list`.",
    );
}

export function isStsCall({ method, headers }: S3Call["request"], target: RequestTarget): boolean {
  if (target.bucket) return false;
  const isForm = headers.get("content-type")?.startsWith("application/x-www-form-urlencoded");
  return target.query.has("Action") || (method === "POST" && isForm === true);
}

/** Builds an error in the format of STS, whose clients cannot parse an S3 error. */
export function stsRefusal(id: string): S3Response {
  const text = "Cairn has no STS and no temporary keys. Make a key with `cairn s3 key create`.";
  const fields = [leaf("Type", "Sender"), leaf("Code", "NotImplemented"), leaf("Message", text)];
  const body = `<ErrorResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">${element("Error", ...fields)}${leaf("RequestId", id)}</ErrorResponse>`;
  return { status: 501, headers: { "content-type": "text/xml" }, body };
}
