/**
 * The settings of a bucket that have a row of their own. The routes, restores and imports all read this
 * table, and `api/buckets/setting-operations.ts` has the code that shows and stores each.
 */
import type { SettingName } from "../metadata/schema.ts";

type BucketSetting = {
  /** The sub-resource in a request's query. */
  readonly resource: string;
  /** The name of its operations, after `Get`, `Put` or `Delete`. */
  readonly title: string;
  /** The actions that reading, writing and deleting it take. Without the last, it cannot be deleted. */
  readonly actions: readonly [get: string, put: string, remove?: string];
  /** Whether it says who has rights in the bucket, or how web pages and their visitors may use theirs. */
  readonly opens: "rights" | "pages" | null;
};

/** As in S3, deleting such a setting takes the action of putting it. */
const actionsOn = <Noun extends string>(noun: Noun) =>
  [`Get${noun}`, `Put${noun}`, `Put${noun}`] as const;

/** In this order they are given to a new bucket. The public access block precedes the policy that it restrains. */
export const BUCKET_SETTINGS = {
  encryption: {
    resource: "encryption",
    title: "BucketEncryption",
    actions: actionsOn("EncryptionConfiguration"),
    opens: null,
  },
  cors: { resource: "cors", title: "BucketCors", actions: actionsOn("BucketCORS"), opens: "pages" },
  lifecycle: {
    resource: "lifecycle",
    title: "BucketLifecycle",
    actions: actionsOn("LifecycleConfiguration"),
    opens: null,
  },
  ownership: {
    resource: "ownershipControls",
    title: "BucketOwnershipControls",
    actions: actionsOn("BucketOwnershipControls"),
    opens: "rights",
  },
  acl: {
    resource: "acl",
    title: "BucketAcl",
    actions: ["GetBucketAcl", "PutBucketAcl"],
    opens: "rights",
  },
  tagging: {
    resource: "tagging",
    title: "BucketTagging",
    actions: actionsOn("BucketTagging"),
    opens: null,
  },
  publicAccessBlock: {
    resource: "publicAccessBlock",
    title: "PublicAccessBlock",
    actions: actionsOn("BucketPublicAccessBlock"),
    opens: "rights",
  },
  policy: {
    resource: "policy",
    title: "BucketPolicy",
    actions: ["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"],
    opens: "rights",
  },
  website: {
    resource: "website",
    title: "BucketWebsite",
    actions: ["GetBucketWebsite", "PutBucketWebsite", "DeleteBucketWebsite"],
    opens: "pages",
  },
} as const satisfies Record<SettingName, BucketSetting>;

export const ORDERED_SETTINGS = Object.keys(BUCKET_SETTINGS) as SettingName[];
