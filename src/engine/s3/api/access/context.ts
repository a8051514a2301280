/**
 * Resolves the condition keys of a bucket policy to their values for one request.
 */

import type { Task } from "../../../host/task.ts";
import { presentMsIfKnown } from "../../chunks/clock.ts";
import type { NameValues } from "../../metadata/schema.ts";
import type { Condition, ConditionKey } from "../../policy/conditions.ts";
import { policyOf } from "../../policy/settings.ts";
import { S3Error } from "../../protocol/errors.ts";
import { copySourceOf, uriEncode } from "../../protocol/request.ts";
import { findBucket, type S3Call } from "../call.ts";
import { unquoteEtag } from "../objects/attributes.ts";

const DAY_MS = 86_400_000;
const TAGGING_HEADER = "x-amz-tagging";

export type PolicyContext = {
  readonly call: S3Call;
  /** The request's headers, or equivalent headers derived from its body or its copy source. */
  readonly headers: S3Call["headers"];
  readonly action: string;
  /** The prefix of a listing. */
  readonly prefix: string | undefined;
  readonly delimiter: string | undefined;
  readonly versionId: string | undefined;
  /** The ETag condition of one item of a DeleteObjects. */
  readonly etag: string | undefined;
  /** The tags of the version that the request is about. */
  existingTags(): NameValues;
};

/** Whether a condition key's value can differ between the objects of one request. */
export const variesByObject = (key: ConditionKey): boolean =>
  key === "s3:existingobjecttag/" || key === "s3:versionid" || key === "s3:if-match";

/** Whether a condition key describes what a write stores. The copy source does not: each part names its own. */
export const isWriteCondition = (key: ConditionKey): boolean =>
  /^s3:(x-amz-(?!copy-source)|object-lock-|requestobjecttag)/.test(key);

export const isAboutGroups = ({ key, tag }: Condition): boolean =>
  key === "aws:groups" || (key === "jwt:" && tag === "groups");

/** Returns a copy of the headers with these tags as `x-amz-tagging`. */
export const withTags = (headers: S3Call["headers"], tags: NameValues): Map<string, string> =>
  new Map(headers).set(
    TAGGING_HEADER,
    tags.map(({ name, value }) => `${uriEncode(name)}=${uriEncode(value)}`).join("&"),
  );

export function policyNeedsTime(call: S3Call, name: string): boolean {
  if (call.caller.key?.identity?.needsTime === true) return true;
  return call.services.table.deps.read((rows) => {
    const bucket = name === call.bucketName ? call.found : findBucket(rows, name);
    const policy = bucket === null ? [] : policyOf(rows, name, bucket);
    return policy.some(({ conditions }) => conditions.some(({ needsTime }) => needsTime));
  });
}

/** Fetches the cluster's agreed time. If that fails, only requests that are subject to a time condition fail. */
export function* fetchAgreedTime(call: S3Call): Task {
  const { clock } = call.services.table;
  call.agreedMs = clock.polledMs() ?? (yield* presentMsIfKnown(clock));
}

/** Returns the time to check a presigned URL's or form's expiry against: the cluster's, or else this node's. */
export function* timeForExpiry(call: S3Call): Task<number> {
  yield* fetchAgreedTime(call);
  return call.agreedMs ?? call.nowMs;
}

/** Returns the time on which a majority of nodes agree. One wrong clock must not open or close a bucket. */
function timeOf({ agreedMs }: S3Call): number {
  if (agreedMs !== null) return agreedMs;
  throw new S3Error(
    "ServiceUnavailable",
    "A policy needs a time on which a majority of the nodes agree.",
    { headers: { "retry-after": "1" } },
  );
}

/** Returns the request's values for a condition's key, or an empty list if it lacks the key. */
export function conditionValues(condition: Condition, context: PolicyContext): readonly string[] {
  const values = lookUp(condition, context);
  return Array.isArray(values) ? values : values === undefined ? [] : [String(values)];
}

type Found = string | number | boolean | undefined | string[];

function lookUp({ key, tag }: Condition, context: PolicyContext): Found {
  const { call, action } = context;
  const { request, query, caller } = call;
  const isListing = action.startsWith("ListBucket");
  const ofWrite = (name: string): string | undefined =>
    action.startsWith("PutObject") ? call.headers.get(name) : undefined;
  switch (key) {
    case "aws:sourceip":
      return request.address;
    case "aws:securetransport":
      return request.isSecure;
    case "s3:tlsversion":
      return request.tlsVersion ?? undefined;
    case "s3:versionid":
      return context.versionId;
    case "s3:if-match": {
      const isDelete = action === "DeleteObject";
      const etag = isDelete ? (context.etag ?? call.headers.get("if-match")) : ofWrite("if-match");
      return etag && unquoteEtag(etag);
    }
    case "s3:if-none-match":
      // Only `*` counts: with an ETag in `If-None-Match`, a write can still replace an object.
      return unquoteEtag(ofWrite("if-none-match") ?? "") === "*" ? "*" : undefined;
    case "s3:objectcreationoperation": {
      const isStep = query.has(request.method === "PUT" ? "uploadId" : "uploads");
      return action === "PutObject" ? !isStep : undefined;
    }
    case "s3:x-amz-copy-source": {
      const header = ofWrite("x-amz-copy-source");
      const source = header === undefined ? undefined : copySourceOf(header);
      return source && `${source.bucket}/${source.key}`;
    }
    case "aws:username":
    case "aws:userid":
      return caller.key?.identity?.user.name;
    case "aws:groups":
    case "jwt:":
      // As in MinIO, `aws:groups` is the same as `jwt:groups`.
      return [...(caller.key?.identity?.user.claims[tag || "groups"] ?? [])];
    case "aws:referer":
      return call.headers.get("referer");
    case "aws:useragent":
      return call.headers.get("user-agent");
    case "aws:currenttime":
      return timeOf(call);
    case "s3:prefix":
      return context.prefix;
    case "s3:delimiter":
      return isListing ? (context.delimiter ?? query.get("delimiter")) : undefined;
    case "s3:max-keys":
      // Upload and audit listings ignore `max-keys`.
      return isListing && action !== "ListBucketMultipartUploads" && !query.has("cairn-audit")
        ? query.get("max-keys") || undefined
        : undefined;
    case "s3:authtype":
      return caller.signature?.place;
    case "s3:signatureversion":
      return caller.signature?.version;
    case "s3:signatureage": {
      const { signature } = caller;
      if (signature === null || signature.place === "REST-HEADER") return undefined;
      // Signature Version 2 has no signing time, so it must fail any limit on the signature's age.
      return Number.isNaN(signature.signedMs)
        ? Number.POSITIVE_INFINITY
        : Math.max(0, timeOf(call) - signature.signedMs);
    }
    case "s3:existingobjecttag/":
      return context.existingTags().find(({ name }) => name === tag)?.value;
    default:
      // A read ignores the headers of a write, so they must not satisfy a condition on a read.
      return action.startsWith("PutObject") || action === "PutBucketAcl"
        ? written(key, tag, context)
        : undefined;
  }
}

function written(key: ConditionKey, tag: string, { call, headers }: PolicyContext): Found {
  const header = (name: string): string | undefined => headers.get(name) || undefined;
  const until = header("x-amz-object-lock-retain-until-date");
  switch (key) {
    case "s3:requestobjecttag/":
      return new URLSearchParams(header(TAGGING_HEADER)).getAll(tag);
    case "s3:requestobjecttagkeys":
      return [...new URLSearchParams(header(TAGGING_HEADER)).keys()];
    case "s3:object-lock-mode":
      return header("x-amz-object-lock-mode");
    case "s3:object-lock-legal-hold":
      return header("x-amz-object-lock-legal-hold")?.toUpperCase();
    case "s3:object-lock-retain-until-date":
      return until && Date.parse(until);
    case "s3:object-lock-remaining-retention-days":
      return until && Math.ceil((Date.parse(until) - timeOf(call)) / DAY_MS);
    default:
      return header(key.slice("s3:".length));
  }
}
