/**
 * Authorisation: what one request may do in one bucket. A Deny of the bucket's policy always wins.
 * Otherwise a grant of the access key, an Allow of the policy or a canned ACL must allow the action.
 * An ACL belongs to one version, so a caller must open the object without waiting after the check.
 */
import { findVersion } from "../../metadata/objects.ts";
import type { Rows } from "../../metadata/rows.ts";
import type { Bucket } from "../../metadata/schema.ts";
import type { Call } from "../call.ts";
import { S3Error } from "../errors.ts";
import { allows, type Right } from "../keys.ts";
import { BYPASS_HEADER, flagIn, lockActionsOf } from "../lock/headers.ts";
import { type Action, isOnObject, onVersion, RIGHT_OF } from "./actions.ts";
import { type ConditionKey, isPublicPolicy, type Policy } from "./policy.ts";
import {
  type Acl,
  aclIn,
  areAclsIgnored,
  bucketAclOf,
  checkNewAcl,
  isBlocked,
  objectAclOf,
  policyOf,
} from "./settings.ts";

/** No policy can take these from the root key, so a bad policy can always be replaced. */
const ROOT_KEEPS: readonly Action[] = ["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"];

type Ask = {
  readonly action: Action;
  /** The object's key, or the prefix of a listing. */
  readonly key?: string | undefined;
  readonly versionId?: string | null | undefined;
  /** The right that a grant needs, if it is not the action's usual one. */
  readonly right?: Right | null;
};

export class Permissions {
  private readonly call: Call;
  private readonly name: string;
  private readonly bucket: Bucket;
  private readonly headers: Call["headers"];
  private readonly policy: Policy;
  /** The statements whose principal and conditions match, by action. */
  private readonly matching = new Map<string, Policy>();

  /** `other` names the source bucket of a copy, or the fields of a form as its headers. */
  constructor(
    call: Call,
    other: { name?: string; bucket?: Bucket; headers?: Call["headers"] } = {},
  ) {
    this.call = call;
    this.name = other.name ?? call.bucketName;
    this.bucket = other.bucket ?? call.bucket;
    this.headers = other.headers ?? call.headers;
    this.policy = this.read((rows) => policyOf(rows, this.name, this.bucket));
  }

  require(ask: Ask): void {
    if (!this.allows(ask)) throw new S3Error("AccessDenied");
  }

  /** For a request that creates an object or begins an upload, with the ACL, tags and locks of its headers. */
  allowsNewObject(key: string, hasTags = Boolean(this.headers.get("x-amz-tagging"))): boolean {
    if (!this.allows({ action: "PutObject", key })) return false;
    const acl = aclIn(this.headers) ?? "private";
    const further: Action[] = [];
    if (acl !== "private") further.push("PutObjectAcl");
    if (hasTags) further.push("PutObjectTagging");
    if (!further.every((action) => this.allows({ action, key }, "PutObject"))) return false;
    for (const action of lockActionsOf(this.headers))
      if (!this.allows({ action, key }))
        throw new S3Error("AccessDenied", `To lock a version takes the right k, or s3:${action}.`);
    this.read((rows) => checkNewAcl(rows, this.bucket, acl));
    return true;
  }

  /** True if the request asks for that and may. Otherwise null, which an older master can read. */
  bypassesGovernance(key: string): true | null {
    const isAsked = this.bucket.lock !== null && flagIn(this.headers, BYPASS_HEADER);
    return (isAsked && this.allows({ action: "BypassGovernanceRetention", key })) || null;
  }

  /** Whether it is worth reading the body of a DeleteObjects. Each key is then checked on its own. */
  mayDeleteSome(): boolean {
    return (
      allows(this.call.caller.key?.grants ?? [], null, this.name, null) ||
      ["DeleteObject", onVersion("DeleteObject")].some((action) =>
        this.statementsOn(action, undefined).some(({ isAllow }) => isAllow),
      ) ||
      this.isAllowedByAcl({ action: "DeleteObject" })
    );
  }

  /** `aclAction`: the action that an ACL must allow, if it is another one. */
  allows(ask: Ask, aclAction: Action = ask.action): boolean {
    const { action, key, versionId = null, right = RIGHT_OF[action] } = ask;
    const { caller, services } = this.call;
    if (caller.key === services.keyring.root && ROOT_KEEPS.includes(action)) return true;
    const effect = this.effectOf(ask);
    if (effect === "deny") return false;
    const granted = right === "l" ? (key ?? "") : (key ?? null);
    if (allows(caller.key?.grants ?? [], right, this.name, granted)) return true;
    if (RIGHT_OF[action] !== "r")
      return effect === "allow" || this.isAllowedByAcl({ ...ask, action: aclAction });
    const found = this.read((rows) => findVersion(rows, this.bucket, key ?? "", versionId));
    // As in S3, only those who may list the bucket learn that a key does not exist.
    if (found === null || found.version.isMarker) {
      if (effect === "allow") return this.allows({ action: "ListBucket", key });
      return versionId === null && this.allows({ action: "ListBucket", key, right: "r" });
    }
    if (effect === "allow") return true;
    // A version that was replaced or deleted is no longer published.
    const isPublished = action === "GetObject" && found.isCurrent;
    return isPublished && this.mayReadUnder(objectAclOf(this.bucket, found.version));
  }

  /** By the ACL of the bucket. */
  private isAllowedByAcl({ action, versionId = null }: Ask): boolean {
    const acl = this.read((rows) => bucketAclOf(rows, this.bucket));
    if (!this.mayReadUnder(acl)) return false;
    if (action === "ListBucket" || RIGHT_OF[action] === null) return true;
    const isWrite = ["PutObject", "DeleteObject", "AbortMultipartUpload"].includes(action);
    return isWrite && versionId === null && acl === "public-read-write";
  }

  private mayReadUnder(acl: Acl): boolean {
    if (acl === "private" || this.read((rows) => areAclsIgnored(rows, this.bucket))) return false;
    return acl !== "authenticated-read" || this.call.caller.key !== null;
  }

  private effectOf({ action, key, versionId = null }: Ask): "allow" | "deny" | null {
    if (this.policy.length === 0) return null;
    const [resource, prefix] = isOnObject(action)
      ? [`${this.name}/${key}`, undefined]
      : [this.name, key];
    const found = this.statementsOn(versionId === null ? action : onVersion(action), prefix).filter(
      ({ resources }) => resources.some((matches) => matches(resource)),
    );
    if (found.length === 0) return null;
    return found.every(({ isAllow }) => isAllow) ? "allow" : "deny";
  }

  private statementsOn(action: string, prefix: string | undefined): Policy {
    const { accessKey, query } = this.call;
    const id = prefix === undefined ? action : `${action} ${prefix}`;
    const known = this.matching.get(id);
    if (known !== undefined) return known;
    const isShutOut =
      accessKey === "" &&
      isPublicPolicy(this.policy) &&
      this.read((rows) => isBlocked(rows, this.bucket, "RestrictPublicBuckets"));
    // The parts of an upload do not repeat its headers, which were checked when it began.
    const isPart = action === "PutObject" && query.has("uploadId");
    const statements = this.policy.filter(
      ({ isAllow, principals, actions, conditions }) =>
        actions.has(action) &&
        (principals.includes(accessKey) || principals.includes("*")) &&
        !(isAllow && isShutOut) &&
        conditions.every(({ key, holds }) =>
          isPart && key.startsWith("s3:x-amz-")
            ? isAllow
            : holds(this.valueOf(key, action, prefix)),
        ),
    );
    this.matching.set(id, statements);
    return statements;
  }

  private valueOf(key: ConditionKey, action: string, prefix?: string): string | undefined {
    const { request, query } = this.call;
    switch (key) {
      case "aws:sourceip":
        return request.address;
      case "aws:securetransport":
        return String(request.isSecure);
      case "s3:prefix":
        return prefix;
      case "s3:delimiter":
        return action.startsWith("ListBucket") ? query.get("delimiter") : undefined;
      default:
        // A read ignores these headers, so there they must not satisfy a condition.
        return action.startsWith("PutObject") || action === "PutBucketAcl"
          ? this.headers.get(key.slice("s3:".length)) || undefined
          : undefined;
    }
  }

  private read<T>(work: (rows: Rows) => T): T {
    return this.call.services.table.ports.read(work);
  }
}
