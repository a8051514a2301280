/**
 * Authorisation: what one request may do in one bucket. A Deny of any policy always wins. Otherwise a
 * grant of the access key, an Allow of its own or the bucket's policy, or a canned ACL must allow the
 * action. A key that has an inline policy needs an Allow of that as well.
 * An ACL belongs to one version, so a caller must open the object without waiting after the check.
 */
import { findVersion } from "../../metadata/objects.ts";
import type { S3Rows } from "../../metadata/rows.ts";
import type { Bucket } from "../../metadata/schema.ts";
import {
  type Action,
  denyingActions,
  REQUIRED_RIGHT,
  versionedAction,
} from "../../policy/actions.ts";
import { grantFor, grantsAllow } from "../../policy/keys.ts";
import { shutsOutAnonymous } from "../../policy/policy.ts";
import {
  type Acl,
  aclIn,
  bucketAclOf,
  checkNewAcl,
  effectiveAcl,
  hasAccessBlock,
  keptAcl,
  objectAclOf,
  policyOf,
} from "../../policy/settings.ts";
import type { Policy, Statement } from "../../policy/statement.ts";
import type { S3Call } from "../call.ts";
import { BYPASS_HEADER, flagIn, lockActionsOf } from "../lock/headers.ts";
import { variesByObject } from "./context.ts";
import { type Decision, DeniedByRule, NOTHING_ALLOWS, OUTSIDE_INLINE } from "./decision.ts";
import { type AccessCheck, type Effect, PolicyJudge } from "./judge.ts";
import { formerNamesOf, isShortenedKept } from "./kept-names.ts";
import { keySeesBucket } from "./key-rights.ts";

/** The actions that no policy can deny the root key, so that a bad policy can always be replaced. */
const ROOT_KEEPS: readonly Action[] = ["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"];

const ROOT_MAY: Decision = { isAllowed: true, by: "root key" };

/** Whether a statement tells the objects of a bucket apart by their names. */
const namesKeys = ({ patterns }: Statement): boolean =>
  patterns.some((pattern) => !/^[^/]*(\/\*)?$/.test(pattern));

export class Permissions {
  private readonly call: S3Call;
  private readonly name: string;
  private readonly bucket: Bucket;
  private readonly headers: S3Call["headers"];
  /** The statements of the bucket's policy that apply to this caller, and each Deny of its own policies. */
  readonly policy: Policy;
  private readonly judge: PolicyJudge;

  /** `other` overrides the bucket, for a copy's source, or the headers, with those derived from a form or a body. */
  constructor(
    call: S3Call,
    other: { name?: string; bucket?: Bucket; headers?: S3Call["headers"] } = {},
  ) {
    this.call = call;
    this.name = other.name ?? call.bucketName;
    this.bucket = other.bucket ?? call.bucket;
    this.headers = other.headers ?? call.headers;
    const all = this.read((rows) => policyOf(rows, this.name, this.bucket));
    const isShutOut =
      call.accessKey === "" &&
      shutsOutAnonymous(
        all,
        this.read((rows) => hasAccessBlock(rows, this.bucket, "RestrictPublicBuckets")),
      );
    const identity = call.caller.key?.identity;
    // An Allow that names a service account would give it more than its parent has.
    const holder = identity?.holder ?? call.accessKey;
    const named = all.filter(
      ({ isAllow, principals }) =>
        (principals.includes(holder) ||
          principals.includes("*") ||
          (!isAllow && principals.includes(call.accessKey))) &&
        !(isAllow && isShutOut),
    );
    this.policy = identity === undefined ? named : [...named, ...identity.denies];
    this.judge = new PolicyJudge(call, this.name, this.bucket, this.headers);
  }

  require(ask: AccessCheck): void {
    if (!this.allows(ask)) throw new DeniedByRule(this.call);
  }

  /** Throws AccessDenied unless the bucket's policy allows the action. Grants and ACLs do not count. */
  requireAllow(ask: AccessCheck): void {
    if (this.effectOf(ask) !== "allow") throw new DeniedByRule(this.call);
  }

  /** Throws AccessDenied if the policy denies the action. For requests that could otherwise evade that Deny. */
  requireNoDeny(ask: AccessCheck): void {
    if (this.effectOf(ask) === "deny") throw new DeniedByRule(this.call);
  }

  /** Whether a Deny names the action, for whatever objects and conditions. */
  hasDenyOf(action: Action): boolean {
    return this.denialsOf(action).length > 0;
  }

  private denialsOf(action: Action): Policy {
    const denying = denyingActions(action, true);
    return this.policy.filter(
      ({ isAllow, actions }) => !isAllow && denying.some((each) => actions.has(each)),
    );
  }

  /**
   * Checks that the caller may make an object public. It could then read anonymously, which evades a
   * Deny that names the caller, though not a Deny for everyone.
   */
  requireMayPublish(request: Omit<AccessCheck, "action">): void {
    this.require({ action: "PutObjectAcl", ...request, right: "r" });
    const own = this.policy.filter(({ principals }) => !principals.includes("*"));
    if (this.effectOf({ action: "GetObject", ...request }, own) === "deny")
      throw new DeniedByRule(this.call);
  }

  /** Whether HeadBucket is allowed. Any grant on the bucket is enough, as is permission to list it. */
  allowsHead(): boolean {
    if (this.effectOf({ action: "HeadBucket" }) === "deny") return false;
    if (this.effectOf({ action: "ListBucket" }) === "deny") return false;
    return this.allows({ action: "HeadBucket" }) || this.allows({ action: "ListBucket" });
  }

  /** Whether GetObjectAttributes is allowed. A bucket's policy need allow only the read, but a key's own must allow both. */
  allowsAttributes(named: Omit<AccessCheck, "action">): boolean {
    const read = { action: "GetObject", ...named } as const;
    const ask = { action: "GetObjectAttributes", ...named } as const;
    if (this.effectOf(ask) === "deny" || !this.allows(read)) return false;
    const identity = this.call.caller.key?.identity;
    if (identity === undefined) return true;
    const isInside =
      identity.inline === null || this.judge.effectOf(ask, identity.inline) === "allow";
    return (isInside && this.effectOf(read) === "allow") || this.allows(ask);
  }

  /** Whether ListBuckets shows the bucket. Its policy can hide it, or show it to a key without rights. */
  showsBucket(): boolean {
    const ask = { action: "ListAllMyBuckets" } as const;
    const ofBucket = this.policy.filter(({ principals }) => principals.length > 0);
    if (this.effectOf(ask, ofBucket) === "deny") return false;
    return keySeesBucket(this.call, this.name) || this.allows(ask);
  }

  /** Whether the request may create an object or an upload, with the ACL, tags and locks of its headers. */
  allowsNewObject(key: string): boolean {
    if (!this.allows({ action: "PutObject", key })) return false;
    const acl = this.read((rows) => keptAcl(rows, this.bucket, aclIn(this.headers) ?? "private"));
    const further: Action[] = [];
    if (acl !== "private") further.push("PutObjectAcl");
    if (this.headers.get("x-amz-tagging")) further.push("PutObjectTagging");
    if (!further.every((action) => this.allows({ action, key }, "PutObject"))) return false;
    for (const action of lockActionsOf(this.headers))
      if (!this.allows({ action, key }))
        throw new DeniedByRule(this.call, `To lock a version takes the right k, or s3:${action}.`);
    this.read((rows) => checkNewAcl(rows, this.bucket, acl));
    return true;
  }

  /** Returns true if a governance bypass is requested and allowed, or else null, which is not encoded. */
  bypassesGovernance(key: string): true | null {
    const isAsked = this.bucket.lock !== null && flagIn(this.headers, BYPASS_HEADER);
    return (isAsked && this.allows({ action: "BypassGovernanceRetention", key })) || null;
  }

  /** Whether it is worth reading the body of a DeleteObjects. Each key is then checked on its own. */
  mayDeleteSome(): boolean {
    const ask = { action: "DeleteObject" } as const;
    return (
      this.call.caller.key?.identity !== undefined ||
      grantsAllow(this.call.caller.key?.grants ?? [], null, this.name, null) ||
      this.policy.some(
        ({ isAllow, actions, conditions }) =>
          isAllow &&
          (actions.has("DeleteObject") || actions.has(versionedAction("DeleteObject"))) &&
          conditions.every(
            (each) => variesByObject(each.key) || this.judge.holds(each, this.judge.contextOf(ask)),
          ),
      ) ||
      this.remembered(ask, this.decideByBucketAcl(ask)).isAllowed
    );
  }

  /** Whether the action is allowed. `aclAction` is the action that an ACL must allow, if that differs. */
  allows(ask: AccessCheck, aclAction: Action = ask.action): boolean {
    return this.remembered(ask, this.decide(ask, aclAction)).isAllowed;
  }

  /** Whether the action is allowed, and what decides that. */
  decide(ask: AccessCheck, aclAction: Action = ask.action): Decision {
    const decision = this.decideByName(ask, aclAction);
    const { action, key = "" } = ask;
    if (!decision.isAllowed || REQUIRED_RIGHT[action] !== "r") return decision;
    for (const judgedAs of formerNamesOf(key)) {
      const former = this.decideByName({ ...ask, judgedAs }, aclAction);
      if (!former.isAllowed) return former;
      // Any Deny may have been meant for a name that is no longer known.
      const denial = isShortenedKept(key) ? this.denialsOf(action).find(namesKeys) : undefined;
      if (denial !== undefined) return { isAllowed: false, by: denial };
    }
    return decision;
  }

  private decideByName(ask: AccessCheck, aclAction: Action): Decision {
    const { action, key, versionId = null, right = REQUIRED_RIGHT[action] } = ask;
    const { caller, services } = this.call;
    if (ROOT_KEEPS.includes(action) && caller.key === services.keyring.root) return ROOT_MAY;
    const statement = this.judge.statementFor(ask, this.policy);
    if (statement?.isAllow === false) return { isAllowed: false, by: statement };
    if (caller.key?.identity !== undefined) {
      const { allows, inline } = caller.key.identity;
      // As in MinIO, whoever may write an object may give it tags in the same request.
      const own = action === "PutObjectTagging" ? { ...ask, action: aclAction } : ask;
      if (inline !== null && this.effectOf(own, inline) !== "allow") return OUTSIDE_INLINE;
      const allowing = this.judge.statementFor(own, allows);
      if (allowing !== null && !this.listsByTwoActions(own))
        return { isAllowed: true, by: allowing };
    }
    const granted = right === "l" ? (key ?? "") : (ask.judgedAs ?? key ?? null);
    const grant = grantFor(caller.key?.grants ?? [], right, this.name, granted);
    if (grant !== undefined) return { isAllowed: true, by: grant };
    const byPolicy = statement && { isAllowed: true, by: statement };
    if (action === "ListAllMyBuckets") return byPolicy ?? NOTHING_ALLOWS;
    if (REQUIRED_RIGHT[action] !== "r")
      return byPolicy ?? this.decideByBucketAcl({ ...ask, action: aclAction });
    const found = ask.supposed?.isAnyObject
      ? { version: { acl: null, isMarker: false }, isCurrent: versionId === null }
      : this.read((rows) => findVersion(rows, this.bucket, key ?? "", versionId));
    // As in S3, only those who may list the bucket learn that a key does not exist.
    if (found === null || found.version.isMarker) {
      if (byPolicy !== null)
        return { ...this.decide({ action: "ListBucket", key }), isOfMissingObject: true };
      if (caller.key?.identity !== undefined || versionId !== null) return NOTHING_ALLOWS;
      return this.decide({ action: "ListBucket", key, right: "r" });
    }
    if (byPolicy !== null) return byPolicy;
    // A public ACL exposes only the current version of an object.
    if (action !== "GetObject" || !found.isCurrent) return NOTHING_ALLOWS;
    const acl = this.aclForCaller(objectAclOf(this.bucket, found.version));
    const isOwn = found.version.acl !== null;
    if (acl === "private" && !isOwn) return NOTHING_ALLOWS;
    return { isAllowed: acl !== "private", by: isOwn ? "object ACL" : "public bucket" };
  }

  /**
   * Whether a provider's session could list versions only by `s3:ListBucket` in one of its named and inline
   * policies, and by `s3:ListBucketVersions` in the other. MinIO refuses that. Other keys have always been let.
   */
  private listsByTwoActions(ask: AccessCheck): boolean {
    const { webPolicies, allows = [], inline } = this.call.caller.key?.identity ?? {};
    if (ask.action !== "ListBucketVersions" || !webPolicies || !inline) return false;
    const both = [allows, inline];
    const lists = (policy: Policy): boolean =>
      this.effectOf({ ...ask, action: "ListBucket" }, policy) === "allow";
    const namesVersions = (policy: Policy): boolean =>
      this.effectOf(
        ask,
        policy.filter((each) => !each.impliesVersionList),
      ) === "allow";
    return !both.every(lists) && !both.every(namesVersions);
  }

  private decideByBucketAcl({ action, versionId = null }: AccessCheck): Decision {
    const acl = this.aclForCaller(this.read((rows) => bucketAclOf(rows, this.bucket)));
    if (acl === "private") return NOTHING_ALLOWS;
    const isWrite = ["PutObject", "DeleteObject", "AbortMultipartUpload"].includes(action);
    const isAllowed =
      action === "ListBucket" ||
      REQUIRED_RIGHT[action] === null ||
      (isWrite && versionId === null && acl === "public-read-write");
    return isAllowed ? { isAllowed, by: "bucket ACL" } : NOTHING_ALLOWS;
  }

  /** What a stored ACL amounts to for this caller. */
  private aclForCaller(stored: Acl): Acl {
    const acl = this.read((rows) => effectiveAcl(rows, this.bucket, stored));
    return acl === "authenticated-read" && this.call.caller.key === null ? "private" : acl;
  }

  private effectOf(ask: AccessCheck, policy: Policy = this.policy): Effect {
    const by = this.judge.statementFor(ask, policy);
    const { isAllowed } = this.remembered(ask, { isAllowed: by?.isAllow === true, by });
    return by === null ? null : isAllowed ? "allow" : "deny";
  }

  /** Notes a refusal in the call, for the error that may follow. */
  private remembered({ action, key }: AccessCheck, decision: Decision): Decision {
    const resource = key ? `${this.name}/${key}` : this.name;
    if (!decision.isAllowed) this.call.lastRefused = { action, resource, decision };
    return decision;
  }

  private read<T>(work: (rows: S3Rows) => T): T {
    return this.call.peek(work);
  }
}
