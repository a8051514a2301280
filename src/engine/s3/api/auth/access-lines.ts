/**
 * Logs whom the gateway signs in, and whom it turns away. A line may say more than the answer does, since only
 * the operator reads it, but it has no secret. The same holds for the explanation of a refusal.
 */
import { unlessFailed } from "../../../base/errors.ts";
import type { AccessFields } from "../../../http/access.ts";
import { NotAdmitted } from "../../policy/web-identity.ts";
import type { S3Code, S3Error } from "../../protocol/errors.ts";
import { DeniedByRule, type RefusedAction } from "../access/decision.ts";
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

/** The words for why a request has failed, which may say more than its client is told. */
export function reasonOf({ namedKey }: S3Call, error: S3Error): string {
  if (error instanceof ProviderFailure || error instanceof NotAdmitted) return error.reason;
  return (error.code === "InvalidAccessKeyId" && namedKey?.fault) || error.message;
}

const callerOf = (call: S3Call): AccessFields => ({
  client: call.request.address,
  port: call.request.port,
  key: call.accessKey || call.namedKey?.shown,
});

/** Why a request was turned away. */
export type AccessRefusal = {
  /** The key that the request names, or null if it is not signed. */
  readonly key: string | null;
  /** The evaluator's decision. It is null if another check refused, such as of a signature or a lock. */
  readonly refused: RefusedAction | null;
  /** That other check's words. */
  readonly reason: string;
  readonly isByLeader: boolean;
  /** The store version that was judged, or null if this node's store cannot be read now. */
  readonly version: number | null;
};

/** Explains an error that denies access, or returns null. Nothing may have waited since it was thrown. */
export function explainRefusal(call: S3Call, error: S3Error): AccessRefusal | null {
  if (!REFUSALS.includes(error.code)) return null;
  return {
    key: call.accessKey || (call.namedKey?.shown ?? null),
    refused: error instanceof DeniedByRule ? error.refused : null,
    reason: reasonOf(call, error),
    isByLeader: error.leaderVersion !== null,
    version: error.leaderVersion ?? unlessFailed(() => call.peek((rows) => rows.version)),
  };
}

export function logRefusal(call: S3Call, operation: string, error: S3Error): void {
  if (!REFUSALS.includes(error.code)) return;
  call.services.logAccess("access refused", {
    ...callerOf(call),
    ...{ operation, bucket: call.bucketName || undefined, object: call.key || undefined },
    ...{ code: error.code, reason: reasonOf(call, error), request: call.id },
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
