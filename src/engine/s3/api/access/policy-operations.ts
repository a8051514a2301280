/**
 * Get and put a bucket's policy, its public access block and its object ownership.
 */

import { tryFromUtf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import { POLICY_BYTES_MAX, rowKeys } from "../../metadata/schema.ts";
import {
  isPublicPolicy,
  parsePolicy,
  rejectNoOpActions,
  shutsOutAnonymous,
} from "../../policy/policy.ts";
import {
  ACCESS_BLOCKS,
  ACLS_OFF,
  accessBlocksOf,
  bucketAclOf,
  checkOwnership,
  effectiveAcl,
  hasAccessBlock,
  keptAcl,
  ownershipOf,
  policyOf,
  policyTextOf,
} from "../../policy/settings.ts";
import { S3Error } from "../../protocol/errors.ts";
import { type S3Response, uriEncode } from "../../protocol/request.ts";
import { element, leaf, malformedXml, xmlResponse } from "../body/xml.ts";
import type { S3Call, SettingCall } from "../call.ts";
import { flagIn } from "../lock/headers.ts";
import { NO_CONTENT, ok } from "../objects/attributes.ts";

/**
 * A header of PutBucketPolicy for a restored policy, which may name access keys that do not exist
 * and actions without effect. In the response, it lists the first few of those keys.
 */
export const UNKNOWN_KEYS_HEADER = "x-cairn-unknown-keys";
const UNKNOWN_KEYS_LISTED = 10;

export function getPolicy(call: S3Call): S3Response {
  const body = call.read((rows) => policyTextOf(rows, call.bucket));
  if (body === null) throw new S3Error("NoSuchBucketPolicy");
  return { status: 200, headers: { "content-type": "application/json" }, body };
}

export function* putPolicy(call: S3Call): Task<S3Response> {
  const body = yield* call.payload(POLICY_BYTES_MAX).bytes();
  const text = tryFromUtf8(body);
  if (text === null) throw new S3Error("MalformedPolicy", "The policy is not UTF-8.");
  const policy = parsePolicy(text, call.bucketName);
  const isRestored = flagIn(call.headers, UNKNOWN_KEYS_HEADER);
  if (!isRestored) rejectNoOpActions(policy);
  const known = ["*", call.services.keyring.root.accessKey];
  const unknown = [...new Set(policy.flatMap(({ principals }) => principals))].filter(
    (name) => !known.includes(name) && !call.read((rows) => rows.has(rowKeys.accessKey(name))),
  );
  // A Deny for a mistyped key would protect nothing.
  if (unknown.length > 0 && !isRestored)
    throw new S3Error(
      "MalformedPolicy",
      `Invalid principal: there is no access key ${unknown[0]}.`,
    );
  if (
    isPublicPolicy(policy) &&
    call.read((rows) => hasAccessBlock(rows, call.bucket, "BlockPublicPolicy"))
  )
    throw new S3Error("AccessDenied", "The bucket blocks public policies.");
  const json = JSON.stringify(text);
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "policy", json });
  if (unknown.length === 0) return NO_CONTENT();
  const listed = unknown.slice(0, UNKNOWN_KEYS_LISTED).map(uriEncode).join(", ");
  return { ...NO_CONTENT(), headers: { [UNKNOWN_KEYS_HEADER]: listed } };
}

export function getPolicyStatus(call: S3Call): S3Response {
  const { bucket, bucketName } = call;
  const isPublic = call.read((rows) => {
    const policy = policyOf(rows, bucketName, bucket);
    const isRestricted = hasAccessBlock(rows, bucket, "RestrictPublicBuckets");
    const acl = effectiveAcl(rows, bucket, bucketAclOf(rows, bucket));
    return (
      (isPublicPolicy(policy) && !shutsOutAnonymous(policy, isRestricted)) || acl !== "private"
    );
  });
  return xmlResponse("PolicyStatus", leaf("IsPublic", isPublic));
}

export function getPublicAccessBlock(call: SettingCall): S3Response {
  const blocks = call.read((rows) => accessBlocksOf(rows, call.bucket));
  if (blocks === null) throw new S3Error("NoSuchPublicAccessBlockConfiguration");
  const flags = ACCESS_BLOCKS.map((name) => leaf(name, blocks.includes(name)));
  return xmlResponse("PublicAccessBlockConfiguration", ...flags);
}

export function* putPublicAccessBlock(call: S3Call): Task<S3Response> {
  const root = yield* call.xml("PublicAccessBlockConfiguration");
  const json = JSON.stringify(ACCESS_BLOCKS.filter((name) => root.flag(name) === true));
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "publicAccessBlock", json });
  return ok();
}

export function getOwnership(call: SettingCall): S3Response {
  const ownership = call.read((rows) => ownershipOf(rows, call.bucket));
  if (ownership === null) throw new S3Error("OwnershipControlsNotFoundError");
  return xmlResponse("OwnershipControls", element("Rule", leaf("ObjectOwnership", ownership)));
}

export function* putOwnership(call: S3Call): Task<S3Response> {
  const rule = (yield* call.xml("OwnershipControls")).child("Rule");
  if (rule === null) throw malformedXml("OwnershipControls has no Rule.");
  const ownership = checkOwnership(rule.required("ObjectOwnership"));
  const acl = call.read((rows) => keptAcl(rows, call.bucket, bucketAclOf(rows, call.bucket)));
  if (ownership === ACLS_OFF && acl !== "private")
    throw new S3Error("InvalidBucketAclWithObjectOwnership");
  const json = JSON.stringify(ownership);
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "ownership", json });
  return ok();
}
