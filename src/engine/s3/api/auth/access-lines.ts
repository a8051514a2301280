/**
 * Logs whom the gateway signs in, and whom it turns away. A line may say more than the answer does, since only
 * the operator reads it, but it has no secret.
 */
import type { AccessFields } from "../../../http/access.ts";
import { NotAdmitted } from "../../policy/web-identity.ts";
import type { S3Code, S3Error } from "../../protocol/errors.ts";
import type { S3Call } from "../call.ts";
import { ProviderFailure } from "../sign-in/provider.ts";

const REFUSALS: readonly S3Code[] = [
  "AccessDenied",
  "ExpiredToken",
  "InvalidAccessKeyId",
  "InvalidToken",
  "RequestTimeTooSkewed",
  "SignatureDoesNotMatch",
];

function reasonOf({ namedKey }: S3Call, error: S3Error): string {
  if (error instanceof ProviderFailure || error instanceof NotAdmitted) return error.reason;
  return (error.code === "InvalidAccessKeyId" && namedKey?.fault) || error.message;
}

const callerOf = (call: S3Call): AccessFields => ({
  client: call.request.address,
  port: call.request.port,
  key: call.accessKey || call.namedKey?.shown,
});

export function logRefusal(call: S3Call, operation: string, error: S3Error): void {
  if (!REFUSALS.includes(error.code)) return;
  call.services.logAccess("access refused", {
    ...callerOf(call),
    ...{ operation, bucket: call.bucketName || undefined, object: call.key || undefined },
    ...{ code: error.code, reason: reasonOf(call, error) },
  });
}

export function logSignInRefusal(call: S3Call, error: S3Error): void {
  const fields = { reason: reasonOf(call, error), code: error.code, ...callerOf(call) };
  call.services.logAccess("sign-in refused", { ...fields, ...call.applicant });
}

/** Logs that the caller has got a temporary key. `who` names a provider's subject. */
export function logSignIn(call: S3Call, expiresMs: number, who: AccessFields = {}): void {
  const expires = new Date(expiresMs).toISOString();
  call.services.logAccess("signed in", { ...callerOf(call), ...who, expires });
}
