/**
 * Get and put the ACL of a bucket or an object. Only canned ACLs are stored. A list of grants is
 * accepted if it says the same as one of them.
 */

import type { Task } from "../../../host/task.ts";
import {
  type Acl,
  aclIn,
  bucketAclOf,
  checkNewAcl,
  effectiveAcl,
  keptAcl,
  objectAclOf,
  storedAcl,
} from "../../policy/settings.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import type { S3Response } from "../../protocol/request.ts";
import { OWNER_ID } from "../../protocol/unsupported.ts";
import { element, leaf, parseXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import { type S3Call, XML_BYTES_MAX } from "../call.ts";
import { OWNER, ok } from "../objects/attributes.ts";
import { checkVersionId, targetVersion } from "../objects/object-read.ts";
import { Permissions } from "./permissions.ts";

const NO_ACLS =
  "The bucket honours no ACL. Publish with `cairn s3 bucket public BUCKET`, or turn ACLs on with `cairn s3 bucket acls BUCKET on`.";
const GROUPS = "http://acs.amazonaws.com/groups/global/";

/** What each ACL grants besides the owner's full control, as `GROUP PERMISSION`, sorted. */
const GRANTS: Readonly<Record<Acl, readonly string[]>> = {
  private: [],
  "public-read": [`${GROUPS}AllUsers READ`],
  "public-read-write": [`${GROUPS}AllUsers READ`, `${GROUPS}AllUsers WRITE`],
  "authenticated-read": [`${GROUPS}AuthenticatedUsers READ`],
};

const grantXml = (type: string, grantee: string, permission?: string): string =>
  element(
    "Grant",
    `<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="${type}">${grantee}</Grantee>`,
    leaf("Permission", permission),
  );

/** Reports the ACL that is in effect, as S3 does. */
export function getAcl(call: S3Call): S3Response {
  const { bucket, key } = call;
  const acl =
    key === ""
      ? call.read((rows) => bucketAclOf(rows, bucket))
      : objectAclOf(bucket, targetVersion(call).version);
  const groups = GRANTS[call.read((rows) => effectiveAcl(rows, bucket, acl))].map((grant) => {
    const [uri, permission] = grant.split(" ");
    return grantXml("Group", leaf("URI", uri), permission);
  });
  return xmlResponse(
    "AccessControlPolicy",
    element("Owner", OWNER),
    element("AccessControlList", ...groups, grantXml("CanonicalUser", OWNER, "FULL_CONTROL")),
  );
}

function cannedOf(document: XmlElement): Acl {
  if ((document.child("Owner")?.text("ID") ?? OWNER_ID) !== OWNER_ID)
    throw new S3Error("AccessDenied", `The owner is ${OWNER_ID}.`);
  const grants = (document.child("AccessControlList")?.all("Grant") ?? []).flatMap((grant) => {
    const grantee = grant.child("Grantee");
    if (grantee?.text("ID") === OWNER_ID && grant.text("Permission") === "FULL_CONTROL") return [];
    return `${grantee?.text("URI")} ${grant.required("Permission")}`;
  });
  const given = [...new Set(grants)].sort().join();
  const found = Object.entries(GRANTS).find(([, each]) => each.join() === given);
  if (found === undefined) throw notImplemented("An ACL that differs from every canned one");
  return found[0] as Acl;
}

/** Reads the ACL from the header or the body, and checks that the caller may set this ACL. */
function* requestedAcl(call: S3Call): Task<Acl> {
  const { headers, query, key } = call;
  const named = aclIn(headers);
  const body = yield* call.payload(XML_BYTES_MAX).bytes();
  if ((named === null) === (body.length === 0))
    throw new S3Error("InvalidRequest", "Give the ACL either in x-amz-acl or in the body.");
  const acl = named ?? cannedOf(parseXml(body, "AccessControlPolicy"));
  // A policy's condition on x-amz-acl also holds for the same ACL in the body.
  const permissions = new Permissions(
    call,
    named ? {} : { headers: new Map([["x-amz-acl", acl]]) },
  );
  const target = { key, versionId: query.get("versionId") };
  permissions.require(
    key === "" ? { action: "PutBucketAcl" } : { action: "PutObjectAcl", ...target },
  );
  // Otherwise a key that may only write could read any object, by publishing it.
  if (key !== "" && acl !== "private") permissions.requireMayPublish(target);
  call.read((rows) => checkNewAcl(rows, call.bucket, acl));
  if (call.read((rows) => keptAcl(rows, call.bucket, acl)) !== acl)
    throw new S3Error("AccessControlListNotSupported", NO_ACLS);
  return acl;
}

export function* putBucketAcl(call: S3Call): Task<S3Response> {
  const acl = yield* requestedAcl(call);
  const { inBucket, bucket } = call;
  const keepsObjectsPublic = bucket.isPublic && acl.startsWith("public-");
  if (!keepsObjectsPublic)
    yield* call.commit({ kind: "set-bucket", ...inBucket, versioning: null, isPublic: false });
  const isImplied = acl === (keepsObjectsPublic ? "public-read" : "private");
  const json = isImplied ? null : JSON.stringify(acl);
  yield* call.commit({ kind: "configure", ...inBucket, name: "acl", json });
  return ok();
}

export function* putObjectAcl(call: S3Call): Task<S3Response> {
  const { inBucket, bucket, key, query } = call;
  const versionId = checkVersionId(query.get("versionId"));
  const acl = storedAcl(bucket, yield* requestedAcl(call));
  yield* call.commit({ kind: "set-acl", ...inBucket, key, versionId, acl, ifStamp: null });
  return ok();
}
