/**
 * Operations on buckets: list, create, delete, versioning and canned ACLs. A cluster has one owner.
 * The only access that is not given by a key's grants is the `public-read` ACL of a bucket.
 */
import { after } from "../../table/rows.ts";
import { bucketRow, keyParts, prefixes, rowKeys, type SettingName } from "../../table/schema.ts";
import { checkObjectAcl, isPublicAcl, NO_CONTENT, OWNER } from "./attributes.ts";
import { type Call, XML_BYTES_MAX } from "./call.ts";
import { notImplemented, S3Error } from "./errors.ts";
import { allows, REGION } from "./keys.ts";
import { openTarget } from "./object-read.ts";
import { countOf, isBucketName, type S3Response } from "./request.ts";
import { element, isoTime, leaf, malformed, parseXml, xmlResponse } from "./xml.ts";

const BUCKETS_PAGE = 10_000;
const NAME_LENGTH_MAX = 63;
export const ok = (): S3Response => ({ status: 200, headers: {} });

/** The buckets on which the caller has any grant. */
export function listBuckets(call: Call): S3Response {
  const { query, caller } = call;
  const countMax = Math.min(
    countOf("max-buckets", query.get("max-buckets")) || BUCKETS_PAGE,
    BUCKETS_PAGE,
  );
  const [prefix = "", token = ""] = [query.get("prefix"), query.get("continuation-token")];
  if (prefix.length > NAME_LENGTH_MAX || token.length > NAME_LENGTH_MAX)
    throw new S3Error("InvalidArgument", "The prefix or token is longer than a bucket name.");
  const found = call.read((rows) => {
    const from = token === "" ? prefixes.bucket : after(rowKeys.bucket(token));
    const visible: { name: string; createdMs: number }[] = [];
    for (const { key, value } of rows.scan(rowKeys.bucket(prefix), from)) {
      const name = keyParts.name(key);
      if (!allows(caller.key?.grants ?? [], null, name, null)) continue;
      if (visible.push({ name, createdMs: bucketRow.decode(value).createdMs }) > countMax) break;
    }
    return visible;
  });
  const buckets = found
    .slice(0, countMax)
    .map(({ name, createdMs }) =>
      element("Bucket", leaf("Name", name), leaf("CreationDate", isoTime(createdMs))),
    );
  return xmlResponse(
    "ListAllMyBucketsResult",
    element("Owner", OWNER),
    element("Buckets", buckets.join("")),
    leaf("Prefix", query.get("prefix")),
    leaf("ContinuationToken", found.length > countMax ? found[countMax - 1]?.name : null),
  );
}

export async function createBucket(call: Call): Promise<S3Response> {
  const { bucketName: bucket, headers } = call;
  if (!isBucketName(bucket)) throw new S3Error("InvalidBucketName");
  const isPublic = isPublicAcl(headers.get("x-amz-acl"));
  const body = await call.payload(XML_BYTES_MAX).bytes();
  if (body.length > 0) parseXml(body, "CreateBucketConfiguration").only("LocationConstraint");
  // As in us-east-1, creating a bucket again succeeds, unless the request names a region.
  const isRepeat = call.found?.isPublic === isPublic && body.length === 0;
  if (!isRepeat)
    await call.commit({
      kind: "create-bucket",
      by: call.accessKey,
      bucket,
      isPublic,
      settings: null,
    });
  return { status: 200, headers: { location: `/${bucket}` } };
}

export async function deleteBucket(call: Call): Promise<S3Response> {
  await call.commit({ kind: "delete-bucket", ...call.inBucket });
  return NO_CONTENT();
}

export const headBucket = (): S3Response => ({
  status: 200,
  headers: { "x-amz-bucket-region": REGION },
});

/** An empty constraint is how S3 names us-east-1. */
export const getLocation = (): S3Response => xmlResponse("LocationConstraint");

export const getRequestPayment = (): S3Response =>
  xmlResponse("RequestPaymentConfiguration", leaf("Payer", "BucketOwner"));

export function getPolicy(): never {
  throw new S3Error("NoSuchBucketPolicy");
}

export const getVersioning = ({ bucket }: Call): S3Response =>
  xmlResponse("VersioningConfiguration", leaf("Status", bucket.versioning || null));

export async function putVersioning(call: Call): Promise<S3Response> {
  const root = (await call.xml("VersioningConfiguration")).only("Status", "MfaDelete");
  if (root.text("MfaDelete") === "Enabled") throw notImplemented("MFA delete");
  const versioning = root.required("Status");
  if (versioning !== "Enabled" && versioning !== "Suspended")
    throw malformed("Status must be Enabled or Suspended.");
  await call.commit({ kind: "set-bucket", ...call.inBucket, versioning, isPublic: null });
  return ok();
}

export const deleteSetting =
  (name: SettingName) =>
  async (call: Call): Promise<S3Response> => {
    await call.commit({ kind: "configure", ...call.inBucket, name, json: null });
    return NO_CONTENT();
  };

const grantXml = (type: string, grantee: string, permission: string): string =>
  element(
    "Grant",
    `<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="${type}">${grantee}</Grantee>`,
    leaf("Permission", permission),
  );

/** Of a bucket or an object. */
export function getAcl(call: Call): S3Response {
  if (call.key !== "") openTarget(call);
  const everyone = leaf("URI", "http://acs.amazonaws.com/groups/global/AllUsers");
  return xmlResponse(
    "AccessControlPolicy",
    element("Owner", OWNER),
    element(
      "AccessControlList",
      call.bucket.isPublic ? grantXml("Group", everyone, "READ") : "",
      grantXml("CanonicalUser", OWNER, "FULL_CONTROL"),
    ),
  );
}

/** Only canned ACLs. That of an object can only be set to what it already is. */
export async function putAcl(call: Call): Promise<S3Response> {
  const acl = call.headers.get("x-amz-acl");
  if (acl === undefined) throw notImplemented("An ACL other than a canned one");
  if (call.key === "") {
    const isPublic = isPublicAcl(acl);
    await call.commit({ kind: "set-bucket", ...call.inBucket, versioning: null, isPublic });
    return ok();
  }
  checkObjectAcl(acl, call.bucket);
  openTarget(call);
  return ok();
}
