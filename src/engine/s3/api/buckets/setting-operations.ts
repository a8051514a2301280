/**
 * The operations that show and store each setting of `protocol/bucket-settings.ts`.
 */
import type { SettingName } from "../../metadata/schema.ts";
import { getAcl, putBucketAcl } from "../access/acl-operations.ts";
import {
  getOwnership,
  getPolicy,
  getPublicAccessBlock,
  putOwnership,
  putPolicy,
  putPublicAccessBlock,
} from "../access/policy-operations.ts";
import type { S3Operation } from "../call.ts";
import { getBucketEncryption, putBucketEncryption } from "../data/encryption.ts";
import { getBucketTagging, putBucketTagging } from "../objects/attributes.ts";
import { getWebsite, putWebsite } from "../website/setting.ts";
import { getCors, putCors } from "./cors.ts";
import { getLifecycle, putLifecycle } from "./lifecycle.ts";

export const SETTING_OPERATIONS = {
  encryption: { get: getBucketEncryption, put: putBucketEncryption },
  cors: { get: getCors, put: putCors },
  lifecycle: { get: getLifecycle, put: putLifecycle },
  ownership: { get: getOwnership, put: putOwnership },
  acl: { get: getAcl, put: putBucketAcl },
  tagging: { get: getBucketTagging, put: putBucketTagging },
  publicAccessBlock: { get: getPublicAccessBlock, put: putPublicAccessBlock },
  policy: { get: getPolicy, put: putPolicy },
  website: { get: getWebsite, put: putWebsite },
} as const satisfies Record<SettingName, Record<"get" | "put", S3Operation>>;
