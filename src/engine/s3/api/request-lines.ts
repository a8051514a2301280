/**
 * Describes an answered request as lines of the record of requests (docs/reference/requests.md). They take
 * from the query only what an administrator names, and from the headers only the sizes, the user agent, a site's host and a copy's
 * source.
 */
import {
  type LineKind,
  lineDuration,
  type NewLine,
  type RequestSink,
} from "../../requests/line.ts";
import type { S3Error } from "../protocol/errors.ts";
import { copySourceOf, hostNameOf, type S3Response } from "../protocol/request.ts";
import { DeniedByRule, ruleOf } from "./access/decision.ts";
import { reasonOf } from "./auth/access-lines.ts";
import type { S3Call } from "./call.ts";
import type { Visit } from "./entries/entry-point.ts";

/** The operations that change nothing that a user has stored, although their method is not GET. */
const READS: readonly string[] = [
  "Preflight",
  "SurveyAccess",
  "AcknowledgeChanges",
  "ExchangeWatermark",
];
const DELETES: readonly string[] = ["DeleteObject", "DeleteObjects", "AbortMultipartUpload"];
/** The changes without an object in their path that are not an administrator's. */
const WRITES: readonly string[] = ["PostObject", "AssumeRole"];
/** These answers to a read are ordinary: a missing object, a failed condition, a range past the end. */
const MISSES: readonly number[] = [404, 412, 416];
const COPIES: Readonly<Record<string, string>> = {
  PutObject: "CopyObject",
  UploadPart: "UploadPartCopy",
};
const SUBJECTS = ["accessKey", "user", "userOrGroup", "group", "name"];
const AGENT_LENGTH_MAX = 128;
const MARKER = "the version is a delete marker";

export type Answered = {
  readonly response: S3Response;
  readonly error: S3Error | null;
  readonly startMs: number;
};

/** The kind that a request has if it succeeds. */
function kindOf({ request: { method }, operation, call }: Visit): LineKind {
  if (method === "GET" || method === "HEAD" || READS.includes(operation))
    return operation === "AssumeRole" ? "write" : "read";
  if (DELETES.includes(operation)) return "delete";
  return WRITES.includes(operation) || (call?.key && operation !== "Admin") ? "write" : "admin";
}

/** The kind of a line. A write whose outcome is unknown may have taken effect, so it counts as a change. */
function kindAfter(kind: LineKind, status: number, error: S3Error | null): LineKind {
  if (status < 400 || (kind === "read" && MISSES.includes(status))) return kind;
  return error?.extras.headers?.["x-cairn-outcome"] === "unknown" ? kind : "refusal";
}

function ruleIn(error: S3Error, call: S3Call | null): string | undefined {
  if (!(error instanceof DeniedByRule) || error.refused === null) return undefined;
  const { action, resource, decision } = error.refused;
  if (action === "GetBucketLocation" && call?.found === null)
    return "the bucket does not exist, and the caller may not learn that";
  const asked = `${action} on ${resource || "the account"}`;
  if (decision.isOfMissingObject)
    return `the object is missing, and the caller may not list ${resource}`;
  if (decision.by === "inline policy") return `its inline policy does not allow ${asked}`;
  return decision.by === null ? `nothing allows ${asked}` : `${ruleOf(decision)} denies ${asked}`;
}

const failureOf = (call: S3Call | null, error: S3Error): Partial<NewLine> => ({
  status: error.status,
  code: error.code,
  reason: call === null ? error.message : reasonOf(call, error),
  rule: ruleIn(error, call),
});

function ownerOf({ caller: { key }, applicant }: S3Call): string | undefined {
  if (key !== null) return key.identity?.holder ?? key.name ?? undefined;
  return applicant?.subject && `${applicant.issuer}/${applicant.subject}`;
}

/** The name that S3 has for a request. One that was turned away before it was routed has its method. */
function operationOf({ request, operation, call, signInCall }: Visit, isCopy: boolean): string {
  if (operation === "None") return request.method;
  if (operation === "Admin") return `Admin ${call?.key.replace(/^admin\/v\d\//, "")}`;
  if (signInCall?.applicant) return "AssumeRoleWithWebIdentity";
  return (isCopy && COPIES[operation]) || operation;
}

/** The user, group or policy that a request of MinIO's admin API names. */
const subjectOf = (call: S3Call | null): string | undefined =>
  SUBJECTS.map((name) => call?.query.get(name)).find(Boolean);

function sourceOf({ headers }: Visit["request"]): string | undefined {
  const header = headers.get("x-amz-copy-source");
  try {
    const source = header === undefined ? null : copySourceOf(header);
    return source === null ? undefined : `${source.bucket}/${source.key}`;
  } catch {
    return undefined; // the request was refused for it
  }
}

const countIn = (text: string | undefined): number | undefined =>
  text !== undefined && /^\d{1,15}$/.test(text) ? Number(text) : undefined;

/** Adds the request's line, and one for each object that it names in its body or deletes by force. Hot path. */
export function addRequestLines(sink: RequestSink, visit: Visit, answered: Answered): void {
  const { request, id, operation } = visit;
  const { response, error, startMs } = answered;
  const wanted = kindOf(visit);
  const kind = kindAfter(wanted, response.status, error);
  if (operation === "Health" || (kind === "read" && !sink.wantsReads)) return;
  const call = visit.call ?? visit.signInCall;
  const { method, headers } = request;
  // The path of MinIO's admin API only looks like an object's.
  const isAdmin = operation === "Admin";
  const source = sourceOf(request);
  const line: NewLine = {
    id,
    kind,
    service: "s3",
    port: request.port,
    client: request.address,
    credential: call?.caller.key?.accessKey ?? call?.namedKey?.shown,
    owner: call === null ? undefined : ownerOf(call),
    method,
    operation: operationOf(visit, source !== undefined),
    bucket: isAdmin
      ? call?.query.get("bucket")
      : call?.bucketName || visit.target?.bucket || undefined,
    object: isAdmin
      ? subjectOf(call)
      : call?.objectKey || call?.key || visit.target?.key || undefined,
    version: response.headers["x-amz-version-id"] ?? call?.responseHeaders["x-amz-version-id"],
    status: response.status,
    detail: request.port === "website" ? `host=${hostNameOf(request)}` : source && `from=${source}`,
    agent: headers.get("user-agent")?.slice(0, AGENT_LENGTH_MAX),
    bytesIn: countIn(headers.get("x-amz-decoded-content-length") ?? headers.get("content-length")),
    bytesOut:
      method === "HEAD"
        ? 0
        : (countIn(response.headers["content-length"]) ?? response.body?.length),
    durationMs: lineDuration(sink.monotonicMs() - startMs),
    ...(error && failureOf(call, error)),
  };
  const items = call?.deletions ?? [];
  const own = items.length === 1 && items[0]?.key === line.object ? items[0] : undefined;
  // A bulk delete gets 200 even if all of it was refused, so only its objects have lines.
  if (operation !== "DeleteObjects" || items.length === 0)
    sink.add(own?.isMarker ? { ...line, detail: MARKER } : line);
  if (own !== undefined) return;
  const { code, reason, rule, bytesIn, bytesOut, ...shared } = line;
  for (const item of items)
    sink.add({
      ...shared,
      kind: kindAfter("delete", item.error?.status ?? 200, item.error),
      object: item.key,
      version: item.versionId || undefined,
      status: 200,
      detail: item.isMarker ? MARKER : undefined,
      ...(item.error && failureOf(call, item.error)),
    });
}
