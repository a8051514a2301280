/**
 * The entry points of each port. A request belongs to the first that takes it.
 */
import { catching } from "../../../host/task.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { GatewayPort } from "../../protocol/request.ts";
import { logSignInRefusal } from "../auth/access-lines.ts";
import { answerSts, isStsCall, stsErrorResponse } from "../auth/sts.ts";
import { stsCorsHeaders } from "../buckets/cors.ts";
import { S3Call } from "../call.ts";
import { adminErrorResponse, adminRouteOf, isAdminRequest } from "../minio-admin/routes.ts";
import type { EntryPoint } from "./entry-point.ts";
import { HEALTH_ENTRY } from "./health.ts";
import { answerByRoute, S3_ENTRY } from "./s3.ts";
import { WEBSITE_ENTRY } from "./website.ts";

const STS_ENTRY: EntryPoint = {
  takes: isStsCall,
  *answer(visit, target, gate) {
    const { request, id } = visit;
    visit.headers = stsCorsHeaders(request, gate.minio);
    if (request.method === "OPTIONS") {
      visit.operation = "Preflight";
      if (visit.headers === null) throw new S3Error("AccessForbidden");
      return { status: 200, headers: {} };
    }
    visit.operation = "AssumeRole";
    const call = Object.assign(new S3Call(yield* gate.open(), request, target), { id });
    visit.signInCall = call;
    return yield* catching(answerSts(call, target, gate.signIn), (error) => {
      if (error instanceof S3Error) logSignInRefusal(call, error);
      throw error;
    });
  },
  refusal: stsErrorResponse,
};

const MINIO_ADMIN_ENTRY: EntryPoint = {
  takes: (request, target, gate) => isAdminRequest(request, target, gate.hasBucket),
  answer: (visit, target, gate) => answerByRoute(visit, target, gate, adminRouteOf),
  refusal: adminErrorResponse,
};

export const ENTRY_POINTS: Readonly<Record<GatewayPort, readonly EntryPoint[]>> = {
  s3: [HEALTH_ENTRY, STS_ENTRY, MINIO_ADMIN_ENTRY, S3_ENTRY],
  console: [HEALTH_ENTRY, STS_ENTRY, MINIO_ADMIN_ENTRY, S3_ENTRY],
  website: [WEBSITE_ENTRY],
};
