/**
 * What an access key may do by its own rights, where no bucket has a say: create and see buckets,
 * administer, and get temporary keys.
 */
import { keyRow, rowKeys } from "../../metadata/schema.ts";
import { type AccountAction, type Action, REQUIRED_RIGHT } from "../../policy/actions.ts";
import { grantsAllow, PRESET_KEY_NAME } from "../../policy/keys.ts";
import { aclIn, asksForAcls, OWNERSHIP_HEADER } from "../../policy/settings.ts";
import type { Policy } from "../../policy/statement.ts";
import type { S3Call } from "../call.ts";
import { flagIn, LOCK_ENABLED_HEADER } from "../lock/headers.ts";
import {
  type Decision,
  DeniedByRule,
  NOTHING_ALLOWS,
  OUTSIDE_INLINE,
  type RefusedAction,
} from "./decision.ts";
import { type Effect, PolicyJudge } from "./judge.ts";

/** As in MinIO, a key sees a bucket if it may list the bucket's top level. */
const TOP_LEVEL = { key: "", delimiter: "/" };

/** What the key's policies say. `isGranted` is whether its holder has the right without any policy. */
function effectFor(
  call: S3Call,
  action: RefusedAction["action"],
  bucket: string,
  isGranted: boolean,
): Effect {
  const identity = call.caller.key?.identity;
  const refuse = (decision: Decision, effect: Effect = null): Effect => {
    call.lastRefused = { action, resource: bucket, decision };
    return effect;
  };
  if (identity === undefined) return isGranted ? "allow" : refuse(NOTHING_ALLOWS);
  const judge = new PolicyJudge(call, bucket, null);
  // The evaluator treats any action that it does not know as one on a bucket.
  const ask = { action: action as Action, ...(action === "ListBucket" && TOP_LEVEL) };
  const denial = judge.statementFor(ask, identity.denies);
  if (denial?.isAllow === false) return refuse({ isAllowed: false, by: denial }, "deny");
  if (identity.inline !== null && judge.effectOf(ask, identity.inline) !== "allow")
    return refuse(OUTSIDE_INLINE);
  return isGranted ? "allow" : (judge.effectOf(ask, identity.allows) ?? refuse(NOTHING_ALLOWS));
}

export function keyAllows(call: S3Call, action: Action, bucket: string): boolean {
  const right = action === "ListBucket" ? null : REQUIRED_RIGHT[action];
  const isGranted = grantsAllow(call.caller.key?.grants ?? [], right, bucket, null);
  return effectFor(call, action, bucket, isGranted) === "allow";
}

/** Whether the request may create its bucket, with the ACL, the ownership and the Object Lock of its headers. */
export function mayCreateBucket(call: S3Call): boolean {
  const may = (action: Action): boolean => keyAllows(call, action, call.bucketName);
  if (!may("CreateBucket")) return false;
  if ((aclIn(call.headers) ?? "private") !== "private" && !may("PutBucketAcl")) return false;
  const ownership = call.headers.get(OWNERSHIP_HEADER) || null;
  if (asksForAcls(ownership) && !may("PutBucketOwnershipControls")) return false;
  const isLocked = flagIn(call.headers, LOCK_ENABLED_HEADER);
  return !isLocked || (may("PutBucketObjectLockConfiguration") && may("PutBucketVersioning"));
}

/** Whether a policy's `s3:ForceDeleteBucket` is met. A key without policies needs only its grants. */
export function mayForceDelete(call: S3Call): boolean {
  const { key } = call.caller;
  const isGranted =
    key?.identity === undefined || grantsAllow(key.grants, "a", call.bucketName, null);
  return effectFor(call, "ForceDeleteBucket", call.bucketName, isGranted) === "allow";
}

/** Whether ListBuckets shows a bucket, unless the bucket's policy says otherwise. */
export const keySeesBucket = (call: S3Call, bucket: string): boolean =>
  keyAllows(call, "ListAllMyBuckets", "") ||
  keyAllows(call, "ListBucket", bucket) ||
  keyAllows(call, "GetBucketLocation", bucket);

/**
 * Call it for a bucket that does not exist. As in MinIO, a caller who has no right to that name gets the
 * AccessDenied that an existing bucket would give, and so cannot find out which buckets there are.
 */
export function hideMissingBucket(call: S3Call, bucket: string, key: string): void {
  const { grants = [], identity } = call.caller.key ?? {};
  // A statement about administering names no resource, and so gives no right to any name.
  const reaches = (policy: Policy): boolean =>
    policy
      .filter(({ isAllow, paths }) => isAllow && paths?.length !== 0)
      .some(({ covers }) => covers(bucket) || covers(`${bucket}/${key}`));
  const hasRight = grantsAllow(grants, null, bucket, null) || reaches(identity?.allows ?? []);
  const isInside = identity?.inline == null || reaches(identity.inline);
  if (!(hasRight && isInside) && !keySeesBucket(call, bucket)) throw new DeniedByRule(call);
}

/** Whether the key has the rights of the root key, of an earlier root key, or of the root user of `cairn server`. */
function isOfRoot({ services, caller, accessKey }: S3Call): boolean {
  const holder = caller.key?.identity?.holder ?? accessKey;
  if (holder === services.keyring.root.accessKey) return true;
  const row = services.table.deps.read((rows) => rows.get(rowKeys.accessKey(holder), keyRow));
  if (services.keyring.wasRoot(holder, row)) return true;
  return services.minio !== undefined && row?.name === PRESET_KEY_NAME && row.identity === null;
}

export const accountEffect = (call: S3Call, action: AccountAction): Effect =>
  effectFor(call, action, "", isOfRoot(call));
