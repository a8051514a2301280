/**
 * The responses that a simulated S3 client gets: a line for people, and the error code of a request
 * that failed.
 */

import { type EngineError, type ErrorCode, errorCodeOf } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { escapeLine } from "../../base/text.ts";
import { type RefusedAction, ruleOf } from "../../s3/api/access/decision.ts";
import type { AccessRefusal } from "../../s3/api/auth/access-lines.ts";
import { reasonText } from "../../s3/api/survey/answer.ts";
import type { CommitResult } from "../../s3/metadata/service.ts";
import { CAUSE_HEADER, leaderError } from "../../s3/protocol/errors.ts";
import type { ResponseHead } from "../../s3/protocol/plans.ts";
import type { ClientCall } from "../world/process.ts";
import type { VerbFailure } from "../world/trace.ts";

/** A response: plain text for a success, or else a failure. */
export type S3Reply = string | S3Failure;
/** `note` says why access was denied, which a real client is not told. */
type S3Failure = VerbFailure & { readonly isLagging?: true; readonly note?: string };

/** A request. It has an outcome once it is answered, and never if its node dies first. */
export type SimS3Request = {
  readonly text: string;
  call: ClientCall<unknown> | null;
  outcome: S3Reply | null;
};

const CODE_OF_STATUS: Readonly<Record<number, ErrorCode>> = {
  403: "NOT_ALLOWED",
  404: "NOT_FOUND",
  409: "S3_CONFLICT",
  412: "S3_CONFLICT",
  503: "UNAVAILABLE",
};

/** The errors of S3 that say more than their cause. */
const TELLING_ERRORS: readonly (string | null)[] = ["AuditBacklog", "AuditBegan", "SlowDown"];

export const failedReply = (code: ErrorCode, message: string): VerbFailure => ({ code, message });
/** The fields of the reply to an audit that must wait for records to reach the log. */
export const AUDIT_LAGGING = { code: "NOT_READY", isLagging: true } as const;
export const CONNECTION_REFUSED = failedReply("UNAVAILABLE", "connection refused");

export function commitReply({ error }: Pick<CommitResult, "error">, text: string): S3Reply {
  if (error === "") return text;
  const { status } = leaderError(error);
  return failedReply(CODE_OF_STATUS[status] ?? "FAILED", `${status} ${error}`);
}

/** The reply for a gateway's error. It shows Cairn's own code if the node could not carry out the request. */
export function refusalReply(
  gateway: { readonly self: NodeId; isGateOpen(): boolean },
  { status, headers, error }: ResponseHead & { readonly error: string | null },
): VerbFailure {
  const cause = headers[CAUSE_HEADER];
  // Only a real cluster's data can be sealed with a secret that the gateway lacks.
  if (cause === "BAD_CONFIG")
    return failedReply(cause, `${status}: the object is encrypted, and a world has no key`);
  const code = CODE_OF_STATUS[status] ?? "FAILED";
  if (cause === "NOT_READY" && !gateway.isGateOpen())
    return failedReply(
      code,
      `503: ${gateway.self} has no leader or is catching up, so it does not serve S3`,
    );
  if (cause === undefined || TELLING_ERRORS.includes(error))
    return failedReply(code, `${status} ${error}`);
  return failedReply(errorCodeOf(cause), `${status} ${cause}`);
}

/** Says who denied access to a request at `gateway`, as of which version, and by which rule. */
export function denialNote(gateway: NodeId, denial: AccessRefusal): string {
  const { key, refused, reason, isByLeader, version } = denial;
  const caller = key === null ? "a stranger" : `the key ${key}`;
  const what = refused === null ? caller : `${refused.action} to ${caller}`;
  const when = version === null ? "" : ` as of store version ${version}`;
  const who = isByLeader ? `${gateway} asked the leader, which` : gateway;
  return escapeLine(
    `${who} refused ${what}${when}: ${refused === null ? reason : ruleText(refused)}`,
  );
}

function ruleText({ resource, decision }: RefusedAction): string {
  const isMissing = decision.isOfMissingObject === true;
  const where = isMissing ? "that listing" : resource || "it";
  const text = reasonText({ verdict: "refused", where, rule: ruleOf(decision) });
  return isMissing
    ? `${resource} does not exist, which only those who may list it are told, and ${text}`
    : text;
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

/** Why a request was denied access, or null if it was not. */
export const noteOf = ({ outcome }: SimS3Request): string | null =>
  typeof outcome === "string" ? null : (outcome?.note ?? null);

/** A request's error code, or null if it succeeded. */
export const failureCodeOf = ({ outcome }: SimS3Request): ErrorCode | null =>
  typeof outcome === "string" ? null : (outcome?.code ?? "UNAVAILABLE");
