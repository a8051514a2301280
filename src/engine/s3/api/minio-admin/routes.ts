/**
 * MinIO's admin API below `/minio/admin/` on the S3 port (docs/reference/identities.md). It is a thin
 * translation into `s3/identity`. Every other route of that API is refused.
 */

import { utf8 } from "../../../base/bytes.ts";
import { EngineError } from "../../../base/errors.ts";
import { catching, type Task, taskOf } from "../../../host/task.ts";
import { IdentityError, type IdentityFault } from "../../identity/directory.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { RequestTarget, S3Request, S3Response } from "../../protocol/request.ts";
import { ALGORITHM } from "../../protocol/sigv4.ts";
import type { S3Call } from "../call.ts";
import type { S3Route } from "../routes.ts";
import { ACCOUNT_OPERATIONS } from "./accounts.ts";
import {
  AdminCall,
  AdminError,
  type AdminOperation,
  invalidArgument,
  isConsoleCall,
} from "./admin-call.ts";
import { CONSOLE_OPERATIONS } from "./console.ts";
import { sealEnvelope } from "./envelope.ts";
import { POLICY_OPERATIONS } from "./policies.ts";
import { TRACE_OPERATIONS } from "./requests.ts";
import { SERVER_OPERATIONS } from "./server.ts";
import { USER_OPERATIONS } from "./users.ts";

const OPERATIONS: ReadonlyMap<string, AdminOperation> = new Map(
  [
    USER_OPERATIONS,
    POLICY_OPERATIONS,
    ACCOUNT_OPERATIONS,
    SERVER_OPERATIONS,
    TRACE_OPERATIONS,
  ].flatMap((each) => Object.entries(each)),
);

const MINIO_CODES: Readonly<Record<IdentityFault, readonly [status: number, code: string]>> = {
  "no user": [404, "XMinioAdminNoSuchUser"],
  "no service account": [404, "XMinioInvalidIAMCredentials"],
  "no group": [404, "XMinioAdminNoSuchGroup"],
  "no policy": [404, "XMinioAdminNoSuchPolicy"],
  "name taken": [400, "XMinioIAMServiceAccountNotAllowed"],
  "group in use": [400, "XMinioAdminGroupNotEmpty"],
  "policy in use": [400, "XMinioIAMPolicyInUse"],
  declared: [400, "XMinioAdminInvalidArgument"],
  "bad policy": [400, "XMinioMalformedIAMPolicy"],
};

export function isAdminRequest(
  request: S3Request,
  { bucket, key }: RequestTarget,
  hasBucket: (name: string) => boolean,
): boolean {
  if (bucket !== "minio" || !/^(admin|kms)\/v\d/.test(key)) return false;
  // A bucket may have that name. Its objects must not swallow a command such as disabling a user.
  const isMadmin = request.headers.get("user-agent")?.includes("madmin") === true;
  return isMadmin || isConsoleCall({ request }) || !hasBucket(bucket);
}

export function adminRouteOf(call: S3Call): S3Route {
  const { key, request } = call;
  const isConsole = isConsoleCall(call);
  const name = `${request.method} ${key.replace(/^admin\/v[34]\//, "")}`;
  const operation = OPERATIONS.get(name) ?? (isConsole ? CONSOLE_OPERATIONS[name] : undefined);
  if (operation === undefined)
    throw new S3Error(
      "NotImplemented",
      "This is Cairn. Of MinIO's admin API it has users, groups, policies, access keys, quotas, info and trace. For the rest, see `cairn help`.",
    );
  const run = (): Task<S3Response> => catching(answer(call, operation), rethrowAsMinio);
  return {
    name: "Admin",
    access: "key",
    run,
    parameters: [],
    conditions: [],
    isAboutNoBucket: true,
  };
}

function* answer(call: S3Call, [form, run]: AdminOperation): Task<S3Response> {
  const { key, signature } = call.caller;
  // Version 2 does not sign these parameters, and a presigned URL does not sign the body.
  if (key === null || signature?.version !== ALGORITHM || signature.place !== "REST-HEADER")
    throw new S3Error("AccessDenied", "The admin API needs Signature Version 4 in a header.");
  const body = JSON.stringify(yield* run(new AdminCall(call))) ?? "";
  if (form === "no content") return { status: 204, headers: {} };
  const headers = { "content-type": "application/json", "cache-control": "no-store" };
  if (form === "json" || isConsoleCall(call)) return { status: 200, headers, body };
  const sealed = yield* taskOf(sealEnvelope(key.secretKey, utf8(body), call.services.random));
  return { status: 200, headers, body: sealed };
}

function rethrowAsMinio(error: unknown): never {
  if (error instanceof IdentityError)
    throw new AdminError(...MINIO_CODES[error.fault], error.message);
  if (!(error instanceof EngineError)) throw error;
  if (error.code === "NOT_ALLOWED") throw new S3Error("AccessDenied", error.message);
  throw error.code === "USAGE" ? invalidArgument(error.message) : error;
}

export function adminErrorResponse(error: S3Error, id: string): S3Response {
  const Code = error instanceof AdminError ? error.minioCode : error.code;
  const headers = { "content-type": "application/json", ...error.extras.headers };
  const body = JSON.stringify({ Code, Message: error.message, RequestId: id });
  return { status: error.status, headers, body };
}
