/**
 * The actions that a bucket policy can name, without their prefix `s3:`, and the right that an
 * access key's grant needs for each.
 */
import type { Right } from "./keys.ts";

/** The actions that also have a variant for a specific version, such as `GetObjectVersion`. */
const ON_VERSIONS = {
  GetObject: "r",
  GetObjectAttributes: "r",
  GetObjectAcl: "r",
  GetObjectTagging: "r",
  PutObjectAcl: "w",
  PutObjectTagging: "w",
  DeleteObjectTagging: "w",
  DeleteObject: "d",
} as const;

const ON_OBJECTS = {
  ...ON_VERSIONS,
  PutObject: "w",
  AbortMultipartUpload: "w",
  ListMultipartUploadParts: "w",
  GetObjectRetention: "r",
  GetObjectLegalHold: "r",
  PutObjectRetention: "k",
  PutObjectLegalHold: "k",
  BypassGovernanceRetention: "b",
} as const;

/** The right that each action on a bucket needs. With null, any grant on the bucket is enough. */
const ON_BUCKETS = {
  ListBucket: "l",
  ListBucketVersions: "l",
  ListBucketMultipartUploads: "l",
  GetBucketLocation: null,
  GetBucketRequestPayment: null,
  GetBucketVersioning: null,
  GetBucketObjectLockConfiguration: null,
  CreateBucket: "a",
  DeleteBucket: "a",
  PutBucketVersioning: "a",
  PutBucketAudit: "a",
  PutBucketObjectLockConfiguration: "a",
  GetBucketAcl: "a",
  PutBucketAcl: "a",
  GetBucketPolicy: "a",
  PutBucketPolicy: "a",
  DeleteBucketPolicy: "a",
  GetBucketPolicyStatus: "a",
  GetBucketPublicAccessBlock: "a",
  PutBucketPublicAccessBlock: "a",
  GetBucketOwnershipControls: "a",
  PutBucketOwnershipControls: "a",
  GetBucketCORS: "a",
  PutBucketCORS: "a",
  GetBucketTagging: "a",
  PutBucketTagging: "a",
  GetLifecycleConfiguration: "a",
  PutLifecycleConfiguration: "a",
  GetEncryptionConfiguration: "a",
  PutEncryptionConfiguration: "a",
  GetAccelerateConfiguration: "a",
  GetBucketLogging: "a",
  GetBucketNotification: "a",
  GetBucketWebsite: "a",
  PutBucketWebsite: "a",
  DeleteBucketWebsite: "a",
  GetReplicationConfiguration: "a",
} as const;

/** The actions that were added later. No wildcard of a bucket's policy matches them, so they affect no older one. */
const BY_NAME_ONLY = {
  HeadBucket: null,
  ListAllMyBuckets: null,
  GetObjectProof: "r",
  PutBucketNotification: "a",
  ListenBucketNotification: "l",
  ListenNotification: "l",
} as const;

/** The actions of MinIO's admin API and of STS that Cairn checks. They have no resource. */
export const ACCOUNT_ACTIONS = [
  "admin:AddUserToGroup",
  "admin:AttachUserOrGroupPolicy",
  "admin:CreatePolicy",
  "admin:CreateServiceAccount",
  "admin:CreateUser",
  "admin:DeletePolicy",
  "admin:DeleteUser",
  "admin:DisableGroup",
  "admin:DisableUser",
  "admin:EnableGroup",
  "admin:EnableUser",
  "admin:GetBucketQuota",
  "admin:GetGroup",
  "admin:GetPolicy",
  "admin:GetUser",
  "admin:ListGroups",
  "admin:ListServiceAccounts",
  "admin:ListUserPolicies",
  "admin:ListUsers",
  "admin:RemoveServiceAccount",
  "admin:RemoveUserFromGroup",
  "admin:ServerInfo",
  "admin:ServerTrace",
  "admin:SetBucketQuota",
  "admin:UpdatePolicyAssociation",
  "admin:UpdateServiceAccount",
  "sts:AssumeRole",
  "sts:AssumeRoleWithWebIdentity",
] as const;
export type AccountAction = (typeof ACCOUNT_ACTIONS)[number];

export type Action = keyof typeof ON_OBJECTS | keyof typeof ON_BUCKETS | keyof typeof BY_NAME_ONLY;
export const REQUIRED_RIGHT: Readonly<Record<Action, Right | null>> = {
  ...ON_OBJECTS,
  ...ON_BUCKETS,
  ...BY_NAME_ONLY,
};

export const isObjectAction = (action: string): boolean =>
  Object.hasOwn(ON_OBJECTS, action) || action === "GetObjectProof";
export const versionedAction = (action: string): string =>
  Object.hasOwn(ON_VERSIONS, action) ? action.replace("Object", "ObjectVersion") : action;

/** Returns the actions whose Deny refuses this one. Denying a plain action also denies its version variant. */
export function denyingActions(action: Action, namesVersion: boolean): readonly string[] {
  if (action === "ListBucketVersions") return [action, "ListBucket"];
  return namesVersion ? [action, versionedAction(action)] : [action];
}

/** Actions that are never checked. Only a policy that is already stored can name them. */
export const UNCHECKED_ACTIONS: readonly string[] = ["RestoreObject", "CreateBucket"];

export const OBJECT_ACTIONS: readonly string[] = [
  ...Object.keys(ON_OBJECTS),
  ...Object.keys(ON_VERSIONS).map(versionedAction),
  "RestoreObject",
];
export const BUCKET_ACTIONS: readonly string[] = Object.keys(ON_BUCKETS);
export const NO_WILDCARD_ACTIONS: readonly string[] = Object.keys(BY_NAME_ONLY);
