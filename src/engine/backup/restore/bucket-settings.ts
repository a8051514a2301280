/**
 * Gives a restored bucket the settings of the saved one. They are sent as any S3 client would send
 * them, and only after the objects, which they might otherwise refuse, expire or expose.
 */

import { EngineError } from "../../base/errors.ts";
import { requestCluster } from "../../client/ask-in-turn.ts";
import { HttpRefusal } from "../../client/retry.ts";
import type { S3ClientRequest } from "../../client/s3.ts";
import { UNFINISHED_TAG } from "../../health/unfinished.ts";
import { UNKNOWN_KEYS_HEADER } from "../../s3/api/access/policy-operations.ts";
import { element, leaf } from "../../s3/api/body/xml.ts";
import { PUBLIC_OBJECTS_HEADER } from "../../s3/api/buckets/bucket.ts";
import { jsonToXml } from "../../s3/api/buckets/setting-json.ts";
import { SETTING_OPERATIONS } from "../../s3/api/buckets/setting-operations.ts";
import { configurationXml } from "../../s3/api/lock/operations.ts";
import { type RetentionRule, rowKeys } from "../../s3/metadata/schema.ts";
import { usageOf } from "../../s3/metadata/usage.ts";
import { websiteOf } from "../../s3/metadata/website.ts";
import {
  ACLS_ON,
  asksForAcls,
  bucketAclOf,
  keptAcl,
  OWNERSHIP_HEADER,
  ownershipOf,
  policyTextOf,
} from "../../s3/policy/settings.ts";
import { BUCKET_SETTINGS, ORDERED_SETTINGS } from "../../s3/protocol/bucket-settings.ts";
import type { GatewayFailover } from "./any-gateway.ts";
import type { SavedBucket } from "./saved-bucket.ts";
import type { RestoreDestination } from "./volume.ts";

/** The settings that are copied as their documents. A restore may have to narrow the others. */
const COPIED_SETTINGS = ORDERED_SETTINGS.filter(
  (name) => name !== "acl" && name !== "policy" && name !== "website",
);
const PRIVATE = element(
  "PublicAccessBlockConfiguration",
  leaf("IgnorePublicAcls", true),
  leaf("RestrictPublicBuckets", true),
);

export type RestoredBucket = RestoreDestination & {
  readonly gateway: GatewayFailover;
  readonly name: string;
  /** Whether the new bucket gets the ACLs and the whole policy, or only the policy's Deny statements. */
  readonly keepsAccess: boolean;
};

const put = (
  { gateway, name }: RestoredBucket,
  setting: string,
  request: Pick<S3ClientRequest, "body" | "headers">,
) =>
  gateway.run((client) =>
    client.headersOf({ ...request, method: "PUT", path: name, query: { [setting]: "" } }),
  );

export const setVersioning = (copy: RestoredBucket, status: string) =>
  put(copy, "versioning", { body: element("VersioningConfiguration", leaf("Status", status)) });

const setLock = (copy: RestoredBucket, rule: RetentionRule | null) =>
  put(copy, "object-lock", { body: element("ObjectLockConfiguration", configurationXml(rule)) });

export async function enableObjectLock(copy: RestoredBucket): Promise<void> {
  await setVersioning(copy, "Enabled");
  await setLock(copy, null);
}

/**
 * Creates the bucket. Returns true if an earlier run of the restore `id` created it, and throws
 * S3_CONFLICT if anything else did.
 */
export async function createRestoredBucket(
  { bucket, read }: SavedBucket,
  copy: RestoredBucket,
  id: string,
): Promise<boolean> {
  const isPublic = bucket.isPublic && copy.keepsAccess;
  const hasAcls = copy.keepsAccess && asksForAcls(read((rows) => ownershipOf(rows, bucket)));
  const headers = {
    ...(isPublic && { "x-amz-acl": "public-read", [PUBLIC_OBJECTS_HEADER]: "true" }),
    ...(hasAcls && { [OWNERSHIP_HEADER]: ACLS_ON }),
  };
  const tag = element("Tag", leaf("Key", UNFINISHED_TAG), leaf("Value", id));
  // Without a body, a request for a bucket that exists succeeds.
  const body = element("CreateBucketConfiguration", element("Tags", tag));
  let isResumed = false;
  try {
    await copy.gateway.run((client) =>
      client.headersOf({ method: "PUT", path: copy.name, headers, body }),
    );
  } catch (error) {
    if (!(error instanceof EngineError) || error.code !== "S3_CONFLICT") throw error;
    isResumed = await isUnfinished(copy, id);
    if (!isResumed)
      throw new EngineError(
        error.code,
        `the bucket ${copy.name} exists: restore objects into it with --only object:BUCKET/, where --overwrite replaces those that differ, or name another with --as`,
      );
  }
  await put(copy, "publicAccessBlock", { body: PRIVATE });
  return isResumed;
}

/** Gives the bucket its saved class. That changes every version, so it comes once, before the first of them. */
export async function restoreBucketClass(
  { bucket }: SavedBucket,
  { cluster, name, timeoutMs, logLine }: RestoredBucket,
): Promise<void> {
  if (bucket.allowsReduced) {
    const body = { bucket: name, isAllowed: true };
    await requestCluster(cluster, "POST /s3/allow-reduced", timeoutMs, { body }).catch((error) => {
      if (!(error instanceof EngineError) || error.code !== "USAGE") throw error;
      logLine(`${name} does not allow the reduced class, as it did: ${error.message}`);
    });
  }
  if (!bucket.isReduced) return;
  const body = { bucket: name, storageClass: "REDUCED_REDUNDANCY" } as const;
  const query = { bucket: name };
  const { storageClass } = await requestCluster(cluster, "GET /s3/class", timeoutMs, { query });
  if (storageClass !== body.storageClass)
    await requestCluster(cluster, "POST /s3/class", timeoutMs, { body });
}

async function isUnfinished({ gateway, name }: RestoredBucket, id: string): Promise<boolean> {
  const request = { method: "GET", path: name, query: { tagging: "" } } as const;
  try {
    const tagging = await gateway.run((client) => client.xml(request, "Tagging"));
    const tags = tagging.all("TagSet").flatMap((set) => set.all("Tag"));
    return tags.some((tag) => tag.text("Key") === UNFINISHED_TAG && tag.text("Value") === id);
  } catch (error) {
    if (error instanceof EngineError && error.code !== "UNAVAILABLE") return false;
    throw error;
  }
}

export async function restoreBucketSettings(
  { bucket, read }: SavedBucket,
  copy: RestoredBucket,
): Promise<void> {
  const { gateway, cluster, name, timeoutMs, keepsAccess } = copy;
  /** Copies one setting to the new bucket, or deletes it there if the saved bucket lacks it. */
  const restore = async (setting: (typeof COPIED_SETTINGS)[number]): Promise<void> => {
    const [query, render] = [BUCKET_SETTINGS[setting].resource, SETTING_OPERATIONS[setting].get];
    const headers = {};
    if (read((rows) => rows.has(rowKeys.setting(bucket.id, setting)))) {
      const { body = "" } = render({ bucket, read, responseHeaders: headers });
      await put(copy, query, { body, headers });
    } else
      await gateway.run((client) =>
        client.headersOf({ method: "DELETE", path: name, query: { [query]: "" } }),
      );
  };
  if (bucket.versioning !== "") await setVersioning(copy, bucket.versioning);
  if (bucket.lock !== null) await setLock(copy, bucket.lock.rule);
  const acl = read((rows) => keptAcl(rows, bucket, bucketAclOf(rows, bucket)));
  if (keepsAccess) await put(copy, "acl", { headers: { "x-amz-acl": acl } });
  const quotaBytes = read((rows) => usageOf(rows, bucket.id))?.quotaBytes ?? null;
  for (let isSet = quotaBytes === null; !isSet;)
    ({ isSet } = await requestCluster(cluster, "POST /s3/quota", timeoutMs, {
      body: { bucket: name, quotaBytes },
    }));
  for (const setting of COPIED_SETTINGS)
    if (setting !== "publicAccessBlock") await restore(setting);
  const saved = read((rows) => policyTextOf(rows, bucket));
  const policy = saved === null || keepsAccess ? saved : denialsFor(name, saved);
  if (policy !== null) {
    const headers = { [UNKNOWN_KEYS_HEADER]: "true" };
    const unknown = (await put(copy, "policy", { body: policy, headers }))[UNKNOWN_KEYS_HEADER];
    if (unknown !== undefined)
      copy.logLine(`the policy of ${name} names access keys that this cluster lacks: ${unknown}`);
  }
  await restoreWebsite({ bucket, read }, copy);
  // The public access block is restored last, because it has kept the bucket private until now.
  await restore("publicAccessBlock");
}

/** Restores the website. Its hosts stay behind if the bucket has a new name, or if they cannot be had. */
async function restoreWebsite(
  { bucket, read }: Pick<SavedBucket, "bucket" | "read">,
  copy: RestoredBucket,
): Promise<void> {
  const saved = read((rows) => websiteOf(rows, bucket.id));
  if (saved === null) return;
  const { Hosts = [], ...pages } = saved;
  const send = (website: object, lacking: string): Promise<boolean> =>
    put(copy, "website", { body: jsonToXml("WebsiteConfiguration", website) }).then(
      () => true,
      (error: unknown) => {
        if (!(error instanceof HttpRefusal) || ![400, 409].includes(error.answer.status))
          throw error;
        copy.logLine(`${copy.name} is restored without ${lacking}: ${error.message}`);
        return false;
      },
    );
  if (!(await send(pages, "its website")) || !copy.keepsAccess) return;
  const hosts: string[] = [];
  for (const host of Hosts)
    if (await send({ ...pages, Hosts: [...hosts, host] }, `the host ${host}`)) hosts.push(host);
}

type Statement = { readonly Effect: string } & Partial<
  Record<"Resource" | "NotResource", string | string[]>
>;

/** The Deny statements of a policy, for a bucket of another name. Null if it has none. */
function denialsFor(name: string, text: string): string | null {
  const policy = JSON.parse(text) as { readonly Statement: Statement | readonly Statement[] };
  // Renames the bucket in an ARN. A `*` in the old name also matches object keys, so it is kept.
  const renamed = (resource: string): string =>
    resource.replace(
      /^(arn:aws:s3:::)([^/]*)/,
      (_, arn, old) => arn + name + (old.includes("*") ? "*" : ""),
    );
  const denials = [policy.Statement]
    .flat()
    .filter(({ Effect }) => Effect === "Deny")
    .map((each) => {
      const element = each.Resource === undefined ? "NotResource" : "Resource";
      return { ...each, [element]: [each[element] ?? []].flat().map(renamed) };
    });
  return denials.length === 0 ? null : JSON.stringify({ ...policy, Statement: denials });
}
