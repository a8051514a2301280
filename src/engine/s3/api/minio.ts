/**
 * MinIO's health checks below `/minio/` on the S3 port, which probes and `mc ready` ask for. A bucket
 * may have that name too.
 */

import { S3Error } from "../protocol/errors.ts";
import type { RequestTarget } from "../protocol/request.ts";
import type { S3Call } from "./call.ts";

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
