/**
 * Operations on buckets: list, create, delete and versioning. A cluster has one owner.
 */

import type { Task } from "../../../host/task.ts";
import { nextRowKey } from "../../metadata/rows.ts";
import { bucketRow, keyParts, prefixes, rowKeys, type SettingName } from "../../metadata/schema.ts";
import { REGION } from "../../policy/keys.ts";
import {
  ACLS_OFF,
  ACLS_ON,
  aclIn,
  bucketAclOf,
  checkOwnership,
  keptAcl,
  OWNERSHIP_HEADER,
  ownershipOf,
  policyTextOf,
} from "../../policy/settings.ts";
import { notImplemented, type S3Code, S3Error } from "../../protocol/errors.ts";
import { isBucketName, parseS3Count, type S3Response } from "../../protocol/request.ts";
import { DeniedByRule } from "../access/decision.ts";
import { keySeesBucket, mayForceDelete } from "../access/key-rights.ts";
import { Permissions } from "../access/permissions.ts";
import { yieldToLoop } from "../body/long-lists.ts";
import { element, isoTime, leaf, malformedXml, parseXml, xmlResponse } from "../body/xml.ts";
import { type S3Call, XML_BYTES_MAX } from "../call.ts";
import { bucketHeadersForCopy } from "../events/copies.ts";
import { flagIn, LOCK_ENABLED_HEADER } from "../lock/headers.ts";
import { bucketTagsIn, NO_CONTENT, OWNER, ok } from "../objects/attributes.ts";
import { isForced } from "../objects/forced-delete.ts";
import { deleteByForce } from "../objects/object-write.ts";

const BUCKETS_PAGE = 10_000;
const SLICE_BUCKETS = 500;
/** This many characters of a policy count as one more bucket in the cost of a listing. */
const POLICY_LENGTH_PER_BUCKET = 128;
const NAME_LENGTH_MAX = 63;
/** A header of CreateBucket. Beside `x-amz-acl: public-read`, it makes objects without an ACL public. */
export const PUBLIC_OBJECTS_HEADER = "x-cairn-public-objects";

/**
 * Lists the buckets that the caller has any grant on or may list, unless their policies say otherwise. A long list
 * is read in slices, so it is not a consistent snapshot.
 */
export function* listBuckets(call: S3Call): Task<S3Response> {
  const { query } = call;
  const countMax = Math.min(
    parseS3Count("max-buckets", query.get("max-buckets")) || BUCKETS_PAGE,
    BUCKETS_PAGE,
  );
  const [prefix = "", token = ""] = [query.get("prefix"), query.get("continuation-token")];
  if (prefix.length > NAME_LENGTH_MAX || token.length > NAME_LENGTH_MAX)
    throw new S3Error("InvalidArgument", "The prefix or token is longer than a bucket name.");
  const buckets: string[] = [];
  let last = "";
  let hasMore = false;
  let from: Uint8Array | null = token === "" ? prefixes.bucket : nextRowKey(rowKeys.bucket(token));
  if ((query.get("bucket-region") ?? regionOf(call)) !== regionOf(call)) from = null;
  while (from !== null) {
    const start: Uint8Array = from;
    from = call.read((rows) => {
      let leftCount = SLICE_BUCKETS;
      for (const { key, value } of rows.scan(rowKeys.bucket(prefix), start)) {
        if (leftCount <= 0) return key;
        const name = keyParts.name(key);
        const bucket = bucketRow.decode(value);
        const policy = policyTextOf(rows, bucket) ?? "";
        leftCount -= 1 + policy.length / POLICY_LENGTH_PER_BUCKET;
        // Parse only the few policies that can affect the listing.
        const isShown = /ListAllMyBuckets|\\u/i.test(policy)
          ? new Permissions(call, { name, bucket }).showsBucket()
          : keySeesBucket(call, name);
        if (!isShown) continue;
        hasMore = buckets.length === countMax;
        if (hasMore) break;
        const created = leaf("CreationDate", isoTime(bucket.createdMs));
        buckets.push(element("Bucket", leaf("Name", name), created));
        last = name;
      }
      return null;
    });
    if (from !== null) yield* yieldToLoop(call);
  }
  return xmlResponse(
    "ListAllMyBucketsResult",
    element("Owner", OWNER),
    element("Buckets", buckets.join("")),
    leaf("Prefix", query.get("prefix")),
    leaf("ContinuationToken", hasMore ? last : null),
  );
}

export function* createBucket(call: S3Call): Task<S3Response> {
  const { bucketName: bucket, headers, found } = call;
  if (!isBucketName(bucket)) throw new S3Error("InvalidBucketName");
  const asked = aclIn(headers) ?? "private";
  const isPublic = asked === "public-read" && headers.get(PUBLIC_OBJECTS_HEADER) === "true";
  const named = headers.get(OWNERSHIP_HEADER) || null;
  const usual = isPublic || call.services.acls.areOnInNewBuckets ? ACLS_ON : null;
  const ownership = named === null ? usual : checkOwnership(named);
  if (ownership === ACLS_OFF && asked !== "private")
    throw new S3Error("InvalidBucketAclWithObjectOwnership");
  const acl = ownership === null ? "private" : asked;
  const lock = flagIn(headers, LOCK_ENABLED_HEADER) ? { rule: null } : null;
  const body = yield* call.payload(XML_BYTES_MAX).bytes();
  const tags = body.length === 0 ? null : parseXml(body, "CreateBucketConfiguration").child("Tags");
  const tagging = tags === null ? [] : bucketTagsIn(tags);
  // As in us-east-1, creating a bucket again succeeds, unless the request has a body or other settings.
  const isRepeat =
    found !== null &&
    body.length === 0 &&
    (found.isPublic || !isPublic) &&
    (found.lock !== null || lock === null) &&
    call.read(
      (rows) =>
        keptAcl(rows, found, bucketAclOf(rows, found)) === keptAcl(rows, found, asked) &&
        (named === null || named === ownershipOf(rows, found)),
    );
  const settings = Object.entries({
    acl: acl === "private" || isPublic ? null : acl,
    ownership,
    tagging: tagging.length === 0 ? null : tagging,
  }).flatMap(([name, value]) => (value === null ? [] : { name, json: JSON.stringify(value) }));
  const response = { status: 200, headers: { location: `/${bucket}` } };
  if (isRepeat) return response;
  yield* call.commit({
    kind: "create-bucket",
    by: call.accessKey,
    bucket,
    isPublic,
    settings: settings.length === 0 ? null : settings,
    lock,
  });
  return response;
}

export function* deleteBucket(call: S3Call): Task<S3Response> {
  if (isForced(call)) {
    if (!mayForceDelete(call)) throw new DeniedByRule(call);
    yield* deleteByForce(call);
  }
  try {
    yield* call.commit({ kind: "delete-bucket", ...call.inBucket });
  } catch (error) {
    const isNotEmpty = error instanceof S3Error && error.code === "BucketNotEmpty";
    throw isNotEmpty && looksEmpty(call) ? new S3Error("BucketNotEmpty", ONLY_VERSIONS) : error;
  }
  return NO_CONTENT();
}

const ONLY_VERSIONS =
  "The bucket you tried to delete is not empty. It lists no object, but has old versions or delete markers. You must delete all versions in the bucket.";

/** Whether a bucket has versions, and none that a listing of its objects shows. */
const looksEmpty = (call: S3Call): boolean =>
  call.read(
    (rows) =>
      rows.first(rowKeys.current(call.bucket.id, "")) === null &&
      rows.first(rowKeys.olderFrom(call.bucket.id, "")) !== null,
  );

const regionOf = ({ services }: S3Call): string => services.minio?.region ?? REGION;

export const headBucket = (call: S3Call): S3Response => ({
  status: 200,
  headers: { "x-amz-bucket-region": regionOf(call), ...bucketHeadersForCopy(call) },
});

/** An empty constraint is how S3 names us-east-1. */
export const getLocation = (call: S3Call): S3Response =>
  xmlResponse("LocationConstraint", regionOf(call) === REGION ? "" : regionOf(call));

export const getRequestPayment = (): S3Response =>
  xmlResponse("RequestPaymentConfiguration", leaf("Payer", "BucketOwner"));

/** Makes the GET handler of a bucket setting that Cairn lacks. It returns an empty document. */
export const getEmptySetting = (root: string) => (): S3Response => xmlResponse(root);
export const getAbsentSetting = (code: S3Code) => (): never => {
  throw new S3Error(code);
};

export const getVersioning = ({ bucket }: S3Call): S3Response =>
  xmlResponse("VersioningConfiguration", leaf("Status", bucket.versioning || null));

export function* putVersioning(call: S3Call): Task<S3Response> {
  const root = yield* call.xml("VersioningConfiguration");
  if ((root.text("MfaDelete") || "Disabled") !== "Disabled") throw notImplemented("MFA delete");
  const versioning = root.required("Status");
  if (versioning !== "Enabled" && versioning !== "Suspended")
    throw malformedXml("Status must be Enabled or Suspended.");
  yield* call.commit({ kind: "set-bucket", ...call.inBucket, versioning, isPublic: null });
  return ok();
}

export const deleteSetting = (name: SettingName) =>
  function* (call: S3Call): Task<S3Response> {
    yield* call.commit({ kind: "configure", ...call.inBucket, name, json: null });
    return NO_CONTENT();
  };
