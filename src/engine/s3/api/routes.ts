/**
 * The one table of S3 operations: method, level and sub-resource, the access that each needs, and
 * the query parameters and conditions that it honours. A request that matches no row is refused.
 */

import type { SettingName } from "../metadata/schema.ts";
import type { Action } from "../policy/actions.ts";
import { BUCKET_SETTINGS, ORDERED_SETTINGS } from "../protocol/bucket-settings.ts";
import { notImplemented, S3Error } from "../protocol/errors.ts";
import type { RequestTarget } from "../protocol/request.ts";
import { isRefusedParameter } from "../protocol/unsupported.ts";
import { getAcl, putObjectAcl } from "./access/acl-operations.ts";
import { getPolicyStatus } from "./access/policy-operations.ts";
import { getAudit, getProof, putAudit } from "./audit/operations.ts";
import {
  createBucket,
  deleteBucket,
  deleteSetting,
  getAbsentSetting,
  getEmptySetting,
  getLocation,
  getRequestPayment,
  getVersioning,
  headBucket,
  listBuckets,
  putVersioning,
} from "./buckets/bucket.ts";
import { preflight } from "./buckets/cors.ts";
import { ifSetting } from "./buckets/if-setting.ts";
import { listBucket, listBucketUploads, listBucketVersions } from "./buckets/list.ts";
import { SETTING_OPERATIONS } from "./buckets/setting-operations.ts";
import type { S3Operation } from "./call.ts";
import { exchangeWatermark, listRemovals } from "./events/copies.ts";
import { listen } from "./events/listen.ts";
import { getNotification, putNotification } from "./events/rules.ts";
import {
  acknowledge,
  deleteSubscription,
  putSubscription,
  readSubscription,
  skipChange,
} from "./events/subscriptions.ts";
import {
  getLegalHold,
  getLockConfiguration,
  getRetention,
  putLegalHold,
  putLockConfiguration,
  putRetention,
} from "./lock/operations.ts";
import { putObject, uploadPart } from "./objects/copy.ts";
import { FORCE_HEADER } from "./objects/forced-delete.ts";
import { abortUpload, completeUpload, createUpload, listParts } from "./objects/multipart.ts";
import { getObject, getObjectAttributes, getObjectTagging } from "./objects/object-read.ts";
import {
  deleteObject,
  deleteObjects,
  deleteObjectTagging,
  putObjectTagging,
} from "./objects/object-write.ts";
import { postObject } from "./objects/post.ts";
import { getGrants, getUsage } from "./own-operations.ts";
import { surveyAccess } from "./survey/survey.ts";

/**
 * The action that the caller must be allowed, or one of these: `key`: any valid access key. `any`: any
 * grant on the bucket, or permission to list it. `new-object`: PutObject, and what the object's ACL and
 * tags need. `each-key`: the operation checks each key. `form`: the operation authenticates the form.
 * `none`: public.
 */
export type RouteAccess = Action | "key" | "any" | "new-object" | "each-key" | "form" | "none";

export type S3Route = {
  readonly name: string;
  readonly access: RouteAccess;
  readonly run: S3Operation;
  /** The query parameters among `SELECTORS`, such as `versionId`, that the route supports. */
  readonly parameters: readonly string[];
  /** The conditional headers, and those of MinIO's extensions, that the route honours. */
  readonly conditions: readonly string[];
  /** Whether the beginning of the path only looks like a bucket. */
  readonly isAboutNoBucket?: true;
};

const route = (
  name: string,
  access: RouteAccess,
  run: S3Route["run"],
  parameters = "",
  conditions = "",
): S3Route => ({
  name,
  access,
  run,
  parameters: parameters.split(" "),
  conditions: conditions.split(" "),
});

/** Makes the route of an operation that has the same name as its policy action. */
const named = (action: Action, run: S3Route["run"], parameters = "", conditions = ""): S3Route =>
  route(action, action, run, parameters, conditions);

const ON_ETAG = "if-match if-none-match";
const ON_VERSION = `${ON_ETAG} if-modified-since if-unmodified-since`;
const OF_READ = `${ON_VERSION} range if-range`;
const OF_COPY = `x-amz-copy-source ${ON_VERSION.replaceAll("if-", "x-amz-copy-source-if-")}`;
const OF_DELETE = `if-match x-amz-if-match-size x-amz-if-match-last-modified-time ${FORCE_HEADER}`;

/** The routes that get, put and delete one setting of a bucket. */
function settingRoutes(name: SettingName): [string, S3Route][] {
  const { resource, title, actions } = BUCKET_SETTINGS[name];
  const [getAction, putAction, deleteAction] = actions;
  const { get, put } = SETTING_OPERATIONS[name];
  const routes: [string, S3Route][] = [
    [`GET /bucket?${resource}`, route(`Get${title}`, getAction, get)],
    [`PUT /bucket?${resource}`, route(`Put${title}`, putAction, ifSetting(name, get, put))],
  ];
  if (deleteAction === undefined) return routes;
  const remove = ifSetting(name, get, deleteSetting(name));
  return [...routes, [`DELETE /bucket?${resource}`, route(`Delete${title}`, deleteAction, remove)]];
}

/** The routes, keyed by `METHOD /`, `METHOD /bucket` or `METHOD /bucket/key`, and `?subresource`. */
export const ROUTES: ReadonlyMap<string, S3Route> = new Map(
  Object.entries({
    "GET /": route("ListBuckets", "key", listBuckets),
    "GET /?cairn-grants": route("GetGrants", "key", getGrants),
    "POST /?cairn-access": route("SurveyAccess", "key", surveyAccess),
    "GET /bucket?cairn-usage": route("GetBucketUsage", "key", getUsage),
    "PUT /bucket": named("CreateBucket", createBucket),
    "DELETE /bucket": named("DeleteBucket", deleteBucket, "", FORCE_HEADER),
    "HEAD /bucket": route("HeadBucket", "any", headBucket),
    "GET /bucket": route("ListObjects", "ListBucket", listBucket),
    "GET /bucket?versions": route("ListObjectVersions", "ListBucketVersions", listBucketVersions),
    "GET /bucket?uploads": route(
      "ListMultipartUploads",
      "ListBucketMultipartUploads",
      listBucketUploads,
    ),
    "GET /bucket?location": named("GetBucketLocation", getLocation),
    "GET /bucket?requestPayment": named("GetBucketRequestPayment", getRequestPayment),
    "GET /bucket?versioning": named("GetBucketVersioning", getVersioning),
    "PUT /bucket?versioning": named(
      "PutBucketVersioning",
      ifSetting("versioning", getVersioning, putVersioning),
    ),
    "GET /bucket?cairn-audit": route("GetBucketAudit", "key", getAudit),
    "PUT /bucket?cairn-audit": named("PutBucketAudit", putAudit),
    "GET /bucket?policyStatus": named("GetBucketPolicyStatus", getPolicyStatus),
    ...Object.fromEntries(ORDERED_SETTINGS.flatMap(settingRoutes)),
    "GET /bucket?accelerate": named(
      "GetAccelerateConfiguration",
      getEmptySetting("AccelerateConfiguration"),
    ),
    "GET /bucket?logging": named("GetBucketLogging", getEmptySetting("BucketLoggingStatus")),
    "GET /bucket?notification": named("GetBucketNotification", getNotification),
    "PUT /bucket?notification": named("PutBucketNotification", putNotification),
    "GET /?events": route("ListenNotification", "key", listen),
    "GET /bucket?events": route("ListenBucketNotification", "key", listen),
    "PUT /bucket?cairn-subscription": route(
      "PutSubscription",
      "PutBucketNotification",
      putSubscription,
    ),
    "GET /bucket?cairn-subscription": route(
      "ReadSubscription",
      "PutBucketNotification",
      readSubscription,
    ),
    "POST /bucket?cairn-subscription": route(
      "AcknowledgeChanges",
      "PutBucketNotification",
      acknowledge,
    ),
    "POST /bucket?cairn-skip": route("SkipChange", "PutBucketNotification", skipChange),
    "GET /bucket?cairn-removals": route("ListRemovals", "any", listRemovals),
    "POST /bucket?cairn-watermark": route("ExchangeWatermark", "any", exchangeWatermark),
    "DELETE /bucket?cairn-subscription": route(
      "DeleteSubscription",
      "PutBucketNotification",
      deleteSubscription,
    ),
    "GET /bucket?object-lock": named("GetBucketObjectLockConfiguration", getLockConfiguration),
    "PUT /bucket?object-lock": named("PutBucketObjectLockConfiguration", putLockConfiguration),
    "GET /bucket?replication": named(
      "GetReplicationConfiguration",
      getAbsentSetting("ReplicationConfigurationNotFoundError"),
    ),
    "POST /bucket?delete": route("DeleteObjects", "each-key", deleteObjects),
    "POST /bucket": route("PostObject", "form", postObject, "", ON_ETAG),
    "OPTIONS /bucket": route("Preflight", "none", preflight),
    "OPTIONS /bucket/key": route("Preflight", "none", preflight),
    "GET /bucket/key": named("GetObject", getObject, "versionId partNumber", OF_READ),
    "HEAD /bucket/key": route(
      "HeadObject",
      "GetObject",
      getObject,
      "versionId partNumber",
      OF_READ,
    ),
    "PUT /bucket/key": route("PutObject", "new-object", putObject, "", `${ON_ETAG} ${OF_COPY}`),
    "DELETE /bucket/key": named("DeleteObject", deleteObject, "versionId", OF_DELETE),
    "GET /bucket/key?attributes": named("GetObjectAttributes", getObjectAttributes, "versionId"),
    "GET /bucket/key?cairn-proof": route("GetObjectProof", "GetObject", getProof, "versionId"),
    "GET /bucket/key?acl": named("GetObjectAcl", getAcl, "versionId"),
    "PUT /bucket/key?acl": named("PutObjectAcl", putObjectAcl, "versionId"),
    "GET /bucket/key?tagging": named("GetObjectTagging", getObjectTagging, "versionId"),
    "PUT /bucket/key?tagging": named("PutObjectTagging", putObjectTagging, "versionId"),
    "DELETE /bucket/key?tagging": named("DeleteObjectTagging", deleteObjectTagging, "versionId"),
    "GET /bucket/key?retention": named("GetObjectRetention", getRetention, "versionId"),
    "PUT /bucket/key?retention": named("PutObjectRetention", putRetention, "versionId"),
    "GET /bucket/key?legal-hold": named("GetObjectLegalHold", getLegalHold, "versionId"),
    "PUT /bucket/key?legal-hold": named("PutObjectLegalHold", putLegalHold, "versionId"),
    "POST /bucket/key?uploads": route(
      "CreateMultipartUpload",
      "new-object",
      createUpload,
      "",
      ON_ETAG,
    ),
    "PUT /bucket/key?uploadId": route(
      "UploadPart",
      "PutObject",
      uploadPart,
      "partNumber",
      `${OF_COPY} x-amz-copy-source-range`,
    ),
    "POST /bucket/key?uploadId": route(
      "CompleteMultipartUpload",
      "PutObject",
      completeUpload,
      "",
      ON_ETAG,
    ),
    "DELETE /bucket/key?uploadId": named("AbortMultipartUpload", abortUpload),
    "GET /bucket/key?uploadId": route("ListParts", "ListMultipartUploadParts", listParts),
  }),
);

export function routeOf(method: string, { bucket, key, query }: RequestTarget): S3Route {
  const base = `${method} ${bucket === "" ? "/" : key === "" ? "/bucket" : "/bucket/key"}`;
  const resource = [...query.keys()].find((name) => ROUTES.has(`${base}?${name}`));
  const found = ROUTES.get(resource === undefined ? base : `${base}?${resource}`);
  // A preflight repeats the parameters of the real request.
  if (found?.run === preflight) return found;
  for (const [name, value] of query) {
    if (name === resource || found?.parameters.includes(name)) continue;
    if (isRefusedParameter({ method, isObject: key !== "" }, name, value))
      throw notImplemented(`${base}?${name}`);
  }
  if (found === undefined) throw new S3Error("MethodNotAllowed");
  return found;
}
