/**
 * MinIO's health checks below `/minio/` on the S3 port, which probes and `mc ready` ask for. A bucket
 * may have that name too.
 */

import { immediateTask } from "../../../host/task.ts";
import { CAUSE_HEADER, S3Error } from "../../protocol/errors.ts";
import type { RequestTarget, S3Request } from "../../protocol/request.ts";
import type { EntryPoint } from "./entry-point.ts";
import { S3_ENTRY } from "./s3.ts";

/** Returns the health check that a request names, or null. A request with credentials is for an object. */
function healthCheckIn(
  { method, headers }: S3Request,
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

export const HEALTH_ENTRY: EntryPoint = {
  takes: (request, target) => healthCheckIn(request, target) !== null,
  answer: (visit, target, gate) =>
    immediateTask(() => {
      visit.operation = "Health";
      const isWell = gate.isWell(healthCheckIn(visit.request, target) ?? "ready");
      return isWell
        ? { status: 200, headers: {} }
        : { status: 503, headers: { [CAUSE_HEADER]: "NOT_READY" } };
    }),
  refusal: S3_ENTRY.refusal,
};
