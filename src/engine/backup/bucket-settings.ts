/**
 * Gives a restored bucket the settings of the saved one. They are sent as any S3 client would send
 * them, and only after the objects, which they might otherwise refuse, expire or expose.
 */
import { EngineError } from "../base/errors.ts";
import { askCluster } from "../client/ask-in-turn.ts";
import type { S3Ask } from "../client/s3.ts";
import { getOwnership, getPublicAccessBlock } from "../s3/api/access/policy-operations.ts";
import { bucketAclOf, policyTextOf } from "../s3/api/access/settings.ts";
import { getBucketTagging } from "../s3/api/attributes.ts";
import { PUBLIC_OBJECTS_HEADER } from "../s3/api/bucket.ts";
import { getCors } from "../s3/api/cors.ts";
import { getBucketEncryption } from "../s3/api/data/encryption.ts";
import { getLifecycle } from "../s3/api/lifecycle.ts";
import { configurationXml } from "../s3/api/lock/operations.ts";
import { element, leaf } from "../s3/api/xml.ts";
import { type RetentionRule, rowKeys } from "../s3/metadata/schema.ts";
import { usageOf } from "../s3/metadata/usage.ts";
import type { AnyGateway } from "./any-gateway.ts";
import type { Destination } from "./restore-volume.ts";
import type { SavedBucket } from "./saved-bucket.ts";

/** Each with its name in a request, and what renders it. The block of public access comes last. */
const SETTINGS = [
  ["cors", "cors", getCors],
  ["lifecycle", "lifecycle", getLifecycle],
  ["tagging", "tagging", getBucketTagging],
  ["encryption", "encryption", getBucketEncryption],
  ["ownership", "ownershipControls", getOwnership],
] as const;
const BLOCK = ["publicAccessBlock", "publicAccessBlock", getPublicAccessBlock] as const;
const PRIVATE = element(
  "PublicAccessBlockConfiguration",
  leaf("IgnorePublicAcls", true),
  leaf("RestrictPublicBuckets", true),
);

export type BucketCopy = Destination & {
  readonly gateway: AnyGateway;
  readonly name: string;
  /** Whether it gets the ACLs and all of the policy, and not only what that denies. */
  readonly keepsAccess: boolean;
};

const put = (
  { gateway, name }: BucketCopy,
  setting: string,
  ask: Pick<S3Ask, "body" | "headers">,
) =>
  gateway.run((client) =>
    client.headersOf({ ...ask, method: "PUT", path: name, query: { [setting]: "" } }),
  );

const setVersioning = (copy: BucketCopy, status: string) =>
  put(copy, "versioning", { body: element("VersioningConfiguration", leaf("Status", status)) });

const setLock = (copy: BucketCopy, rule: RetentionRule | null) =>
  put(copy, "object-lock", { body: element("ObjectLockConfiguration", configurationXml(rule)) });

/** Throws S3_CONFLICT if the bucket exists. */
export async function createLike({ bucket }: SavedBucket, copy: BucketCopy): Promise<void> {
  const isPublic = bucket.isPublic && copy.keepsAccess;
  const headers = isPublic ? { "x-amz-acl": "public-read", [PUBLIC_OBJECTS_HEADER]: "true" } : {};
  // Without a body, a request for a bucket that exists succeeds.
  const body = element("CreateBucketConfiguration");
  await copy.gateway
    .run((client) => client.headersOf({ method: "PUT", path: copy.name, headers, body }))
    .catch((error: unknown) => {
      if (!(error instanceof EngineError) || error.code !== "S3_CONFLICT") throw error;
      throw new EngineError(
        error.code,
        `the bucket ${copy.name} exists: delete it, or name another with --as`,
      );
    });
  await put(copy, BLOCK[1], { body: PRIVATE });
  if (bucket.versioning !== "") await setVersioning(copy, "Enabled");
  if (bucket.lock !== null) await setLock(copy, null);
}

export async function finishLike({ bucket, read }: SavedBucket, copy: BucketCopy): Promise<void> {
  const { gateway, cluster, name, timeoutMs, keepsAccess } = copy;
  const restore = async ([setting, query, render]:
    | (typeof SETTINGS)[number]
    | typeof BLOCK): Promise<boolean> => {
    if (!read((rows) => rows.has(rowKeys.setting(bucket.id, setting)))) return false;
    const headers = {};
    const { body = "" } = render({ bucket, read, responseHeaders: headers });
    await put(copy, query, { body, headers });
    return true;
  };
  if (bucket.versioning === "Suspended") await setVersioning(copy, bucket.versioning);
  if (bucket.lock !== null) await setLock(copy, bucket.lock.rule);
  if (keepsAccess)
    await put(copy, "acl", { headers: { "x-amz-acl": read((rows) => bucketAclOf(rows, bucket)) } });
  for (const setting of SETTINGS) await restore(setting);
  const quotaBytes = read((rows) => usageOf(rows, bucket.id))?.quotaBytes ?? null;
  for (let isSet = quotaBytes === null; !isSet; )
    ({ isSet } = await askCluster(cluster, "POST /s3/quota", timeoutMs, {
      body: { bucket: name, quotaBytes },
    }));
  const saved = read((rows) => policyTextOf(rows, bucket));
  const policy = saved === null || keepsAccess ? saved : denialsFor(name, saved);
  if (policy !== null) await put(copy, "policy", { body: policy });
  if (!(await restore(BLOCK)))
    await gateway.run((client) =>
      client.headersOf({ method: "DELETE", path: name, query: { [BLOCK[1]]: "" } }),
    );
}

type Statement = { readonly Effect: string; readonly Resource: string | readonly string[] };

/** The Deny statements of a policy, for a bucket of another name. Null if it has none. */
function denialsFor(name: string, text: string): string | null {
  const policy = JSON.parse(text) as { readonly Statement: Statement | readonly Statement[] };
  // A star in the bucket's name also matches keys, so it stays.
  const renamed = (resource: string): string =>
    resource.replace(
      /^(arn:aws:s3:::)([^/]*)/,
      (_, arn, old) => arn + name + (old.includes("*") ? "*" : ""),
    );
  const denials = [policy.Statement]
    .flat()
    .filter(({ Effect }) => Effect === "Deny")
    .map((each) => ({ ...each, Resource: [each.Resource].flat().map(renamed) }));
  return denials.length === 0 ? null : JSON.stringify({ ...policy, Statement: denials });
}
