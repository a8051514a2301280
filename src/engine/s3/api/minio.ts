/**
 * What MinIO serves below `/minio/` on its S3 port: health checks, which probes and `mc ready` ask
 * for, and an admin API, which Cairn does not have. A bucket may have that name too.
 */
import { bucketIn, type Call } from "./call.ts";
import { S3Error } from "./errors.ts";
import type { Target } from "./request.ts";

/** Null unless the request is a health check. One with credentials is a request for an object. */
export function healthCheckIn(
  { method, headers }: Call["request"],
  { path, query, bucket }: Target,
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

export function refuseAdminApi(call: Call): void {
  const { bucketName, key } = call;
  if (bucketName !== "minio" || !/^(admin|kms)\/v\d/.test(key)) return;
  if (call.read((rows) => bucketIn(rows, bucketName)) === null)
    throw new S3Error(
      "NotImplemented",
      "This is Cairn, which does not have MinIO's admin API. Use `cairn status` and `cairn s3 key list`.",
    );
}
