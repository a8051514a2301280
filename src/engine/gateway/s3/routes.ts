/**
 * The one table of S3 operations: method, level and sub-resource, the access that each needs, and
 * the query parameters that it understands. A request that matches no row is refused.
 */
import { getBucketTagging, putBucketTagging } from "./attributes.ts";
import { AUTH_PARAMETERS } from "./auth.ts";
import {
  createBucket,
  deleteBucket,
  deleteSetting,
  getAcl,
  getLocation,
  getPolicy,
  getRequestPayment,
  getVersioning,
  headBucket,
  listBuckets,
  putAcl,
  putVersioning,
} from "./bucket.ts";
import type { Call } from "./call.ts";
import { putObject, uploadPart } from "./copy.ts";
import { getCors, preflight, putCors } from "./cors.ts";
import { getBucketEncryption, putBucketEncryption } from "./encryption.ts";
import { notImplemented, S3Error } from "./errors.ts";
import type { Right } from "./keys.ts";
import { getLifecycle, putLifecycle } from "./lifecycle.ts";
import { listBucket, listBucketUploads, listBucketVersions } from "./list.ts";
import { abortUpload, completeUpload, createUpload, listParts } from "./multipart.ts";
import { getObject, getObjectAttributes, getObjectTagging } from "./object-read.ts";
import {
  deleteObject,
  deleteObjects,
  deleteObjectTagging,
  putObjectTagging,
} from "./object-write.ts";
import { postObject } from "./post.ts";
import type { S3Response, Target } from "./request.ts";
import { OBJECT_SUBRESOURCES } from "./unsupported.ts";

/**
 * A right on the key (for a listing: on its prefix), or one of these:
 * `key`: any valid access key. `any`: any access to the bucket. `each-key`: any grant on the bucket,
 * and the operation checks each key. `form`: the operation authenticates the form. `none`: public.
 */
export type Access = Right | "key" | "any" | "each-key" | "form" | "none";

export type Route = {
  readonly name: string;
  readonly access: Access;
  readonly run: (call: Call) => S3Response | Promise<S3Response>;
  readonly parameters: readonly string[];
};

const route = (name: string, access: Access, run: Route["run"], parameters = ""): Route => ({
  name,
  access,
  run,
  parameters: parameters.split(" "),
});

const LISTING = "prefix delimiter encoding-type";

/** By `METHOD /`, `METHOD /bucket` or `METHOD /bucket/key`, and `?subresource`. */
export const ROUTES: ReadonlyMap<string, Route> = new Map(
  Object.entries({
    "GET /": route("ListBuckets", "key", listBuckets, "prefix max-buckets continuation-token"),
    "PUT /bucket": route("CreateBucket", "a", createBucket),
    "DELETE /bucket": route("DeleteBucket", "a", deleteBucket),
    "HEAD /bucket": route("HeadBucket", "any", headBucket),
    "GET /bucket": route(
      "ListObjects",
      "l",
      listBucket,
      `${LISTING} max-keys marker list-type continuation-token start-after fetch-owner`,
    ),
    "GET /bucket?versions": route(
      "ListObjectVersions",
      "l",
      listBucketVersions,
      `${LISTING} max-keys key-marker version-id-marker`,
    ),
    "GET /bucket?uploads": route(
      "ListMultipartUploads",
      "l",
      listBucketUploads,
      `${LISTING} max-uploads key-marker upload-id-marker`,
    ),
    "GET /bucket?location": route("GetBucketLocation", "any", getLocation),
    "GET /bucket?requestPayment": route("GetBucketRequestPayment", "any", getRequestPayment),
    "GET /bucket?policy": route("GetBucketPolicy", "a", getPolicy),
    "GET /bucket?versioning": route("GetBucketVersioning", "any", getVersioning),
    "PUT /bucket?versioning": route("PutBucketVersioning", "a", putVersioning),
    "GET /bucket?acl": route("GetBucketAcl", "a", getAcl),
    "PUT /bucket?acl": route("PutBucketAcl", "a", putAcl),
    "GET /bucket?cors": route("GetBucketCors", "a", getCors),
    "PUT /bucket?cors": route("PutBucketCors", "a", putCors),
    "DELETE /bucket?cors": route("DeleteBucketCors", "a", deleteSetting("cors")),
    "GET /bucket?lifecycle": route("GetBucketLifecycle", "a", getLifecycle),
    "PUT /bucket?lifecycle": route("PutBucketLifecycle", "a", putLifecycle),
    "DELETE /bucket?lifecycle": route("DeleteBucketLifecycle", "a", deleteSetting("lifecycle")),
    "GET /bucket?encryption": route("GetBucketEncryption", "a", getBucketEncryption),
    "PUT /bucket?encryption": route("PutBucketEncryption", "a", putBucketEncryption),
    "DELETE /bucket?encryption": route("DeleteBucketEncryption", "a", deleteSetting("encryption")),
    "GET /bucket?tagging": route("GetBucketTagging", "a", getBucketTagging),
    "PUT /bucket?tagging": route("PutBucketTagging", "a", putBucketTagging),
    "DELETE /bucket?tagging": route("DeleteBucketTagging", "a", deleteSetting("tagging")),
    "POST /bucket?delete": route("DeleteObjects", "each-key", deleteObjects),
    "POST /bucket": route("PostObject", "form", postObject),
    "OPTIONS /bucket": route("Preflight", "none", preflight),
    "OPTIONS /bucket/key": route("Preflight", "none", preflight),
    "GET /bucket/key": route("GetObject", "r", getObject),
    "HEAD /bucket/key": route("HeadObject", "r", getObject),
    "PUT /bucket/key": route("PutObject", "w", putObject),
    "DELETE /bucket/key": route("DeleteObject", "d", deleteObject, "versionId"),
    "GET /bucket/key?attributes": route(
      "GetObjectAttributes",
      "r",
      getObjectAttributes,
      "versionId",
    ),
    "GET /bucket/key?acl": route("GetObjectAcl", "r", getAcl, "versionId"),
    "PUT /bucket/key?acl": route("PutObjectAcl", "w", putAcl, "versionId"),
    "GET /bucket/key?tagging": route("GetObjectTagging", "r", getObjectTagging, "versionId"),
    "PUT /bucket/key?tagging": route("PutObjectTagging", "w", putObjectTagging, "versionId"),
    "DELETE /bucket/key?tagging": route(
      "DeleteObjectTagging",
      "w",
      deleteObjectTagging,
      "versionId",
    ),
    "POST /bucket/key?uploads": route("CreateMultipartUpload", "w", createUpload),
    "PUT /bucket/key?uploadId": route("UploadPart", "w", uploadPart, "partNumber"),
    "POST /bucket/key?uploadId": route("CompleteMultipartUpload", "w", completeUpload),
    "DELETE /bucket/key?uploadId": route("AbortMultipartUpload", "w", abortUpload),
    "GET /bucket/key?uploadId": route("ListParts", "w", listParts, "max-parts part-number-marker"),
  }),
);

/** The signature, headers that a presigned URL carries, and the SDKs' name of the operation. */
const isCommon = (name: string): boolean =>
  name === "x-id" || AUTH_PARAMETERS.includes(name) || /^x-amz-/i.test(name);

export function routeOf(method: string, { bucket, key, query }: Target): Route {
  const base = `${method} ${bucket === "" ? "/" : key === "" ? "/bucket" : "/bucket/key"}`;
  const names = [...query.keys()].filter((name) => !isCommon(name));
  const resource = names.find((name) => ROUTES.has(`${base}?${name}`));
  const found = ROUTES.get(resource === undefined ? base : `${base}?${resource}`);
  // Browsers and caches add parameters of their own to downloads and preflights.
  const isDownload = found?.run === getObject;
  const unknown = names.find((name) =>
    isDownload
      ? OBJECT_SUBRESOURCES.includes(name)
      : name !== resource && found?.parameters.includes(name) !== true,
  );
  if (unknown !== undefined && found?.run !== preflight) throw notImplemented(`${base}?${unknown}`);
  if (found === undefined) throw new S3Error("MethodNotAllowed");
  return found;
}
