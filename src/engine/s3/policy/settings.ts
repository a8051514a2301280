/**
 * The stored settings that decide who may use a bucket: its policy, its canned ACL, its public
 * access block and its object ownership.
 */
import { settingOf } from "../metadata/lifecycle.ts";
import type { S3Rows } from "../metadata/rows.ts";
import type { Bucket, ObjectVersion } from "../metadata/schema.ts";
import { notImplemented, S3Error } from "../protocol/errors.ts";
import { type BucketPolicy, parsePolicy } from "./policy.ts";

const POLICIES_CACHED_MAX = 256;

const ACLS = ["private", "public-read", "public-read-write", "authenticated-read"] as const;
export type Acl = (typeof ACLS)[number];
/** The canned ACLs that mean `private`, because there is only one account. */
const OWNER_ACLS = ["bucket-owner-full-control", "bucket-owner-read"];

/** The canned ACL that a request names, or null. */
export function aclIn(headers: ReadonlyMap<string, string>): Acl | null {
  const name = headers.get("x-amz-acl") ?? "";
  if (name === "") return null;
  const acl = OWNER_ACLS.includes(name) ? "private" : ACLS.find((each) => each === name);
  if (acl !== undefined) return acl;
  if (name === "aws-exec-read" || name === "log-delivery-write")
    throw notImplemented(`The ACL ${name}`);
  throw new S3Error("InvalidArgument", `x-amz-acl must be one of ${ACLS.join(", ")}.`);
}

/** `Bucket.isPublic` means `public-read` for the bucket, and for every object without an ACL. */
const defaultAclOf = ({ isPublic }: Bucket): Acl => (isPublic ? "public-read" : "private");

export const bucketAclOf = (rows: S3Rows, bucket: Bucket): Acl =>
  settingOf<Acl>(rows, bucket.id, "acl") ?? defaultAclOf(bucket);

export const objectAclOf = (bucket: Bucket, { acl }: Pick<ObjectVersion, "acl">): Acl =>
  (acl as Acl | null) ?? defaultAclOf(bucket);

/** Returns the ACL to store for an object: null for the bucket's default, which needs no format upgrade. */
export const storedAcl = (bucket: Bucket, acl: Acl | null): Acl | null =>
  acl === defaultAclOf(bucket) ? null : acl;

/** Whether a version is kept from the public in a bucket that publishes its objects. */
export const isWithheld = (bucket: Bucket, version: Pick<ObjectVersion, "acl">): boolean =>
  bucket.isPublic && !objectAclOf(bucket, version).startsWith("public-");

export const ACCESS_BLOCKS = [
  "BlockPublicAcls",
  "IgnorePublicAcls",
  "BlockPublicPolicy",
  "RestrictPublicBuckets",
] as const;
export type AccessBlock = (typeof ACCESS_BLOCKS)[number];

/** The parts of the public access block that are on. Null if the bucket has none. */
export const accessBlocksOf = (rows: S3Rows, { id }: Bucket): readonly AccessBlock[] | null =>
  settingOf<AccessBlock[]>(rows, id, "publicAccessBlock");

export const hasAccessBlock = (rows: S3Rows, bucket: Bucket, block: AccessBlock): boolean =>
  accessBlocksOf(rows, bucket)?.includes(block) === true;

/** The object ownership under which a public ACL is refused. */
export const ACLS_OFF = "BucketOwnerEnforced";
/** The object ownership that a bucket gets when it asks for ACLs in another way. */
export const ACLS_ON = "ObjectWriter";

export const OWNERSHIP_HEADER = "x-amz-object-ownership";

export function checkOwnership(text: string): string {
  if (![ACLS_OFF, "BucketOwnerPreferred", ACLS_ON].includes(text))
    throw new S3Error("InvalidArgument", "The object ownership is not valid.");
  return text;
}

export const ownershipOf = (rows: S3Rows, { id }: Bucket): string | null =>
  settingOf<string>(rows, id, "ownership");

/** Whether an object ownership puts ACLs in force. A bucket that has none honours no ACL. */
export const asksForAcls = (ownership: string | null): boolean =>
  ownership !== null && ownership !== ACLS_OFF;

/** What a bucket keeps of an ACL. A public bucket that has not asked for ACLs only tells public from private. */
export function keptAcl(rows: S3Rows, bucket: Bucket, acl: Acl): Acl {
  if (acl === "private" || ownershipOf(rows, bucket) !== null) return acl;
  return bucket.isPublic && acl.startsWith("public-") ? "public-read" : "private";
}

/** What a stored ACL allows under the bucket's present settings. */
export function effectiveAcl(rows: S3Rows, bucket: Bucket, acl: Acl): Acl {
  if (acl === "private") return acl;
  const isIgnored =
    ownershipOf(rows, bucket) === ACLS_OFF || hasAccessBlock(rows, bucket, "IgnorePublicAcls");
  return isIgnored ? "private" : keptAcl(rows, bucket, acl);
}

/** Throws if the bucket's settings forbid giving it, or one of its objects, this ACL. */
export function checkNewAcl(rows: S3Rows, bucket: Bucket, acl: Acl): void {
  if (acl === "private") return;
  if (ownershipOf(rows, bucket) === ACLS_OFF) throw new S3Error("AccessControlListNotSupported");
  if (hasAccessBlock(rows, bucket, "BlockPublicAcls"))
    throw new S3Error("AccessDenied", "The bucket blocks public ACLs.");
}

/** A bucket's policy as the client wrote it. */
export const policyTextOf = (rows: S3Rows, { id }: Bucket): string | null =>
  settingOf<string>(rows, id, "policy");

/** The parsed policies by bucket name. An entry is used only while the stored text is the same. */
const parsed = new Map<string, { readonly text: string; readonly policy: BucketPolicy }>();

/** A bucket's parsed policy, which is empty if it has none. */
export function policyOf(rows: S3Rows, name: string, bucket: Bucket): BucketPolicy {
  const text = policyTextOf(rows, bucket);
  if (text === null) return [];
  const known = parsed.get(name);
  if (known?.text === text) return known.policy;
  if (parsed.size >= POLICIES_CACHED_MAX) parsed.clear();
  const policy = parsePolicy(text, name);
  parsed.set(name, { text, policy });
  return policy;
}
