/**
 * The entry point of S3 itself. Authentication and authorisation come before the operation, and so
 * before any of the body is read. Access is denied unless something allows it.
 */
import { slotOf, type Task } from "../../../host/task.ts";
import { awaitFreshness } from "../../chunks/deps.ts";
import { S3Error } from "../../protocol/errors.ts";
import {
  headerValue,
  parseS3Count,
  type RequestTarget,
  type S3Request,
  type S3Response,
} from "../../protocol/request.ts";
import { refuseUnsupported } from "../../protocol/unsupported.ts";
import { dropBarredAcl } from "../access/barred-acl.ts";
import { fetchAgreedTime, policyNeedsTime, timeForExpiry } from "../access/context.ts";
import { DeniedByRule } from "../access/decision.ts";
import { hideMissingBucket, mayCreateBucket } from "../access/key-rights.ts";
import { Permissions } from "../access/permissions.ts";
import { AUTH_PARAMETERS, parseSignature, type SignatureClaim } from "../auth/auth.ts";
import { authenticate, canExpire, refuseExpiredKey } from "../auth/caller.ts";
import { leaf, xmlResponse } from "../body/xml.ts";
import { corsHeaders } from "../buckets/cors.ts";
import { findBucket, perform, S3Call } from "../call.ts";
import { startDownload } from "../data/object-data.ts";
import { refuseCopyOfTrial } from "../events/copies.ts";
import { keepAttributes } from "../objects/replacement.ts";
import { routeOf, type S3Route } from "../routes.ts";

import { completed, type EntryPoint, type Gate, type Visit } from "./entry-point.ts";

/** The CRC32 of an empty body. The JavaScript SDK presigns every PUT with it, so it is ignored in a URL. */
const EMPTY_CRC32 = "AAAAAA==";
const LISTINGS: readonly string[] = [
  "ListBucket",
  "ListBucketVersions",
  "ListBucketMultipartUploads",
];

export const S3_ENTRY: EntryPoint = {
  takes: () => true,
  answer: (visit, target, gate) =>
    answerByRoute(visit, target, gate, ({ request }) => routeOf(request.method, target)),
  refusal: errorResponse,
};

/** Admits a request that is signed as S3's are, and runs its route. */
export function* answerByRoute(
  visit: Visit,
  target: RequestTarget,
  gate: Gate,
  findRoute: (call: S3Call) => S3Route,
): Task<S3Response> {
  const call = new S3Call(yield* gate.open(), visit.request, target);
  call.id = visit.id;
  visit.call = call;
  const route = findRoute(call);
  visit.operation = route.name;
  const listings = LISTINGS.includes(route.access) ? call.services.listings : null;
  const mustWait = listings?.tryTake() === false;
  if (mustWait) yield* slotOf(listings);
  try {
    if (mustWait) call.checkIsWanted();
    yield* admit(call, route, target);
    // Nothing waits between the check and the operation's first read: both see one version.
    if (!isAllowed(call, route)) throw new DeniedByRule(call);
    refuseCopyOfTrial(call);
    refuseUnsupported(call.request, route.conditions);
    const response = yield* perform(route.run, call);
    if (response.download !== undefined)
      yield* startDownload(call, completed(response, visit), response.download);
    return response;
  } finally {
    listings?.release();
  }
}

function* admit(call: S3Call, route: S3Route, target: RequestTarget): Task {
  const { request, headers, services } = call;
  const { deps } = services.table;
  const isPresigned = target.query.has("X-Amz-Expires") || target.query.has("AWSAccessKeyId");
  const nowMs = isPresigned ? yield* timeForExpiry(call) : call.nowMs;
  // A preflight repeats the URL of the real request, whose signature is for another method.
  let claim: SignatureClaim | null;
  try {
    claim = route.access === "none" ? null : parseSignature(request, target, nowMs);
  } catch (error) {
    // A page can read the error, such as that its URL has expired, only with the CORS headers.
    if (headers.has("origin")) findBucketWithCors(call);
    throw error;
  }
  const minVersion = parseS3Count("x-cairn-min-version", headers.get("x-cairn-min-version")) ?? 0;
  const mode = headers.get("x-cairn-consistency") ?? services.reads;
  if (mode !== "local" && mode !== "linearizable")
    throw new S3Error("InvalidArgument", "x-cairn-consistency must be local or linearizable.");
  const isRead = request.method === "GET" || request.method === "HEAD";
  yield* awaitFreshness(deps, { isRead, mode, minVersion });
  findBucketWithCors(call);
  hoistHeaders(request, target);
  if (route.access === "none") return;
  authenticate(call, target, claim);
  const usesBucket = call.found !== null || (route.access === "CreateBucket" && claim !== null);
  if (usesBucket && services.acls.isDue(services.table))
    yield* services.acls.settle(services.table);
  if (canExpire(call)) yield* refuseExpiredKey(call);
  if (policyNeedsTime(call, call.bucketName)) yield* fetchAgreedTime(call);
  if (isForMissingBucket(call, route)) hideMissingBucket(call, call.bucketName, call.key);
  if (route.access === "new-object" || route.access === "CreateBucket")
    dropBarredAcl(call, request.headers, call.key);
  if (route.access === "new-object") keepAttributes(call, request.headers);
}

/** Whether a request needs a bucket that does not exist. A form is left out, since its body names its caller. */
const isForMissingBucket = (call: S3Call, { access, isAboutNoBucket }: S3Route): boolean =>
  call.found === null &&
  call.bucketName !== "" &&
  access !== "CreateBucket" &&
  access !== "form" &&
  isAboutNoBucket !== true;

function findBucketWithCors(call: S3Call): void {
  call.found = call.read((rows) => findBucket(rows, call.bucketName));
  if (call.bucketName !== "") Object.assign(call.responseHeaders, corsHeaders(call));
}

function isAllowed(call: S3Call, { access }: S3Route): boolean {
  const { key, caller, query } = call;
  if (access === "none" || access === "form") return true;
  if (access === "key") return caller.key !== null;
  if (access === "CreateBucket") return mayCreateBucket(call);
  const permissions = new Permissions(call);
  const named = { key: key || undefined, versionId: query.get("versionId") };
  switch (access) {
    case "any":
      return permissions.allowsHead();
    case "each-key":
      return permissions.mayDeleteSome();
    case "new-object":
      return permissions.allowsNewObject(key);
    case "ListBucket":
    case "ListBucketVersions":
    case "ListBucketMultipartUploads":
      return permissions.allows({ action: access, key: query.get("prefix") });
    case "GetObjectAttributes":
      return permissions.allowsAttributes(named);
    case "PutObjectTagging":
    case "PutObjectRetention":
    case "PutObjectLegalHold":
      return permissions.allows({ action: access, ...named, isBodyUnread: true });
    default:
      return permissions.allows({ action: access, ...named });
  }
}

/** Copies a presigned URL's `x-amz-*` and `if-*` query parameters into the request's headers. */
function hoistHeaders({ headers }: S3Request, { query }: RequestTarget): void {
  for (const [given, value] of query) {
    const name = given.toLowerCase();
    if (!/^(x-amz-|if-)/.test(name) || AUTH_PARAMETERS.includes(given)) continue;
    if (name === "x-amz-checksum-crc32" && value === EMPTY_CRC32) continue;
    if (!/^[\w.-]+$/.test(name)) throw new S3Error("InvalidArgument", "Invalid parameter name.");
    if (!headers.has(name)) headers.set(name, headerValue(name, value));
  }
}

/** Returns the fields of an error document that name the missing bucket, key, version or upload. */
function subjectOf({ code }: S3Error, call: S3Call): Record<string, string | undefined> {
  const { bucketName: BucketName, key, query, headers } = call;
  if (code === "NoSuchUpload") return { UploadId: query.get("uploadId") };
  // In a copy, the missing bucket or key may be the source's, so do not name the target.
  if (headers.has("x-amz-copy-source") && call.found !== null) return {};
  if (code === "NoSuchKey") return { Key: key || undefined };
  if (code === "NoSuchVersion") return { Key: key, VersionId: query.get("versionId") };
  return /^NoSuch|Bucket|NotFoundError$/.test(code) ? { BucketName } : {};
}

function errorResponse(error: S3Error, id: string, call: S3Call | null): S3Response {
  const { code, message, status, extras } = error;
  const fields = Object.entries({ ...(call && subjectOf(error, call)), ...extras.fields }).map(
    ([name, value]) => leaf(name, value),
  );
  const named = [leaf("Code", code), leaf("Message", message), ...fields, leaf("RequestId", id)];
  const response = xmlResponse("Error", ...named, leaf("HostId", id.replace(/-\d+$/, "")));
  return { ...response, status, headers: { ...response.headers, ...extras.headers } };
}
