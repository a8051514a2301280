/**
 * The responses that a simulated S3 client gets: a line for people, and the error code of a request
 * that failed.
 */
import type { EngineError, ErrorCode } from "../../base/errors.ts";
import type { CommitResult } from "../../s3/metadata/service.ts";
import type { ClientCall } from "../world/process.ts";
import type { VerbFailure } from "../world/trace.ts";

/** A response: plain text for a success, or else a failure. */
export type S3Reply = string | (VerbFailure & { readonly isLagging?: true });

/** A request. It has an outcome once it is answered, and never if its node dies first. */
export type SimS3Request = {
  readonly text: string;
  call: ClientCall<unknown> | null;
  outcome: S3Reply | null;
};

const REFUSALS: Readonly<Record<string, readonly [status: number, code: ErrorCode]>> = {
  ConditionalRequestConflict: [409, "S3_CONFLICT"],
  PreconditionFailed: [412, "S3_CONFLICT"],
  NoSuchUpload: [404, "NOT_FOUND"],
  AuditBegan: [503, "UNAVAILABLE"],
  BucketAlreadyOwnedByYou: [409, "S3_CONFLICT"],
  BucketNotEmpty: [409, "S3_CONFLICT"],
};

export const failedReply = (code: ErrorCode, message: string): VerbFailure => ({ code, message });
/** The fields of the reply to an audit that must wait for records to reach the log. */
export const AUDIT_LAGGING = { code: "NOT_READY", isLagging: true } as const;
export const NO_SUCH_KEY = failedReply("NOT_FOUND", "404 NoSuchKey");
export const CONNECTION_REFUSED = failedReply("UNAVAILABLE", "connection refused");

export function commitReply({ error }: Pick<CommitResult, "error">, text: string): S3Reply {
  const [status, code] = REFUSALS[error] ?? [400, "FAILED"];
  return error === "" ? text : failedReply(code, `${status} ${error}`);
}

export function errorToReply({ code, row, message }: EngineError): VerbFailure {
  const status = code === "CHUNK_FULL" ? 507 : row.exit === 6 ? 503 : 500;
  return failedReply(code, code === "S3_AUDIT" ? `fails: ${message}` : `${status} ${code}`);
}

/** A request's outcome as text, or null while it is pending. */
export function outcomeText({ call, outcome }: SimS3Request): string | null {
  if (outcome === null) return call?.state === "lost" ? "connection lost" : null;
  return typeof outcome === "string" ? outcome : outcome.message;
}

/** A request's error code, or null if it succeeded. */
export const failureCodeOf = ({ outcome }: SimS3Request): ErrorCode | null =>
  typeof outcome === "string" ? null : (outcome?.code ?? "UNAVAILABLE");
