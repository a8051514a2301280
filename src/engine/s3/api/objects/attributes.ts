/**
 * What a client says about an object besides its data: content headers, user metadata, tags,
 * storage class, ACL and write conditions. Also the tagging operations of objects and buckets.
 */
import type { Task } from "../../../host/task.ts";
import { MARK_HEADER, markIn } from "../../metadata/feed/copies.ts";
import { expiryOf, lifecycleOf, settingOf } from "../../metadata/lifecycle.ts";
import type { Attributes, NameValues, ObjectVersion } from "../../metadata/schema.ts";
import { notImplemented, S3Error } from "../../protocol/errors.ts";
import { type S3Response, uriEncode } from "../../protocol/request.ts";
import { OWNER_ID } from "../../protocol/unsupported.ts";
import { aclOfNewObject } from "../access/object-acl.ts";
import { element, leaf, malformedXml, type XmlElement, xmlResponse } from "../body/xml.ts";
import type { S3Call, SettingCall } from "../call.ts";
import { parseLocks } from "../lock/headers.ts";
import { isReducedWrite } from "./storage-class.ts";

export const CONTENT_HEADERS = [
  "cache-control",
  "content-disposition",
  "content-encoding",
  "content-language",
  "content-type",
  "expires",
];
/** Only the website port follows this header. */
export const REDIRECT_HEADER = "x-amz-website-redirect-location";
/** The mark by which `s3 import` knows its own copies. It is stored with an object, but never copied. */
export const IMPORT_HEADER = "x-cairn-import";
export const META_PREFIX = "x-amz-meta-";
export const METADATA_BYTES_MAX = 2_048;
const HEADERS_BYTES_MAX = 8_192;
const HEADER_COUNT_MAX = 128;
const OBJECT_TAGS_MAX = 10;
const BUCKET_TAGS_MAX = 50;
const ETAG_LENGTH_MAX = 48;

export const OWNER = leaf("ID", OWNER_ID) + leaf("DisplayName", OWNER_ID);
export const ok = (): S3Response => ({ status: 200, headers: {} });
export const NO_CONTENT = (): S3Response => ({ status: 204, headers: {} });
export const storageClassOf = ({ isReduced }: Pick<Attributes, "isReduced">): string =>
  isReduced ? "REDUCED_REDUNDANCY" : "STANDARD";

export const isStoredHeader = (name: string): boolean =>
  name.startsWith(META_PREFIX) || CONTENT_HEADERS.includes(name) || name === REDIRECT_HEADER;

function storedHeaders(given: ReadonlyMap<string, string>): NameValues {
  const headers: { name: string; value: string }[] = [];
  let [metadataBytes, allBytes] = [0, 0];
  for (const [name, raw] of given) {
    const isMark = name === IMPORT_HEADER || (name === MARK_HEADER && markIn(given) !== null);
    if (!isStoredHeader(name) && !isMark) continue;
    const isMetadata = name.startsWith(META_PREFIX);
    const value = name === "content-encoding" ? withoutChunked(raw) : raw;
    if (value === "" && !isMetadata) continue;
    if (isMetadata) metadataBytes += name.length - META_PREFIX.length + value.length;
    allBytes += name.length + value.length;
    if (name.length > 1_024) throw new S3Error("MetadataTooLarge");
    headers.push({ name, value });
  }
  const isLarge = metadataBytes > METADATA_BYTES_MAX || allBytes > HEADERS_BYTES_MAX;
  if (isLarge || headers.length > HEADER_COUNT_MAX) throw new S3Error("MetadataTooLarge");
  return headers;
}

const withoutChunked = (encoding: string): string =>
  encoding
    .split(",")
    .filter((each) => each.trim() !== "aws-chunked")
    .join(",")
    .trim();

/** Parses an object's attributes from the request's headers, or from a form's fields. */
export function attributesIn(call: S3Call, headers = call.headers, key = call.key): Attributes {
  const isReduced = isReducedWrite(call, headers);
  const tagging = headers.get("x-amz-tagging");
  const tags = Array.from(new URLSearchParams(tagging ?? ""), ([name, value]) => ({ name, value }));
  const acl = aclOfNewObject(call, headers, key);
  return {
    isReduced,
    headers: storedHeaders(headers),
    tags: checkedTags(tags, OBJECT_TAGS_MAX),
    acl,
    ...parseLocks(headers, call),
  };
}

/** Strips an ETag's quotes. Overlong input is truncated, to a length that still matches no ETag. */
export const unquoteEtag = (etag: string): string =>
  etag
    .trim()
    .replace(/^"(.*)"$/s, "$1")
    .replace(/[^\x20-\x7e]/g, "?")
    .slice(0, ETAG_LENGTH_MAX);

export function writeConditions({ headers }: S3Call): {
  ifMatch: string | null;
  ifNoneMatch: string | null;
} {
  const [ifMatch = null, ifNoneMatch = null] = ["if-match", "if-none-match"].map((name) => {
    const value = headers.get(name);
    if (value?.includes(",")) throw notImplemented(`A list of ETags in ${name} of a write`);
    return value === undefined ? null : unquoteEtag(value);
  });
  return { ifMatch, ifNoneMatch };
}

/** `x-amz-expiration`, if a lifecycle rule will expire this current version. */
export function expirationHeader(
  call: S3Call,
  version: Pick<ObjectVersion, "size" | "tags" | "modifiedMs">,
): Record<string, string> {
  const rules = call.services.table.deps.read((rows) => lifecycleOf(rows, call.bucket.id));
  const expiry = expiryOf(rules, call.key, version);
  if (expiry === null) return {};
  const date = new Date(expiry.atMs).toUTCString();
  return { "x-amz-expiration": `expiry-date="${date}", rule-id="${uriEncode(expiry.rule)}"` };
}

function checkedTags(tags: NameValues, countMax: number): NameValues {
  if (tags.length > countMax) throw new S3Error("InvalidTag", `At most ${countMax} tags.`);
  if (tags.some(({ name, value }) => name === "" || name.length > 128 || value.length > 256))
    throw new S3Error("InvalidTag", "A tag's key has 1 to 128 characters, its value at most 256.");
  if (tags.length > 1 && new Set(tags.map(({ name }) => name)).size < tags.length)
    throw new S3Error("InvalidTag", "Tags must have distinct keys.");
  return tags.toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

export const tagIn = (tag: XmlElement): NameValues[number] => ({
  name: tag.required("Key"),
  value: tag.required("Value"),
});

export function tagsIn(tagging: XmlElement, countMax = OBJECT_TAGS_MAX): NameValues {
  const set = tagging.child("TagSet");
  if (set === null) throw malformedXml("Tagging has no TagSet.");
  return checkedTags(set.all("Tag").map(tagIn), countMax);
}

/** Encodes tags as the header `x-amz-tagging` has them. */
export const taggingText = (tags: NameValues): string =>
  tags.map(({ name, value }) => `${uriEncode(name)}=${uriEncode(value)}`).join("&");

export const tagXml = ({ name, value }: NameValues[number]): string =>
  element("Tag", leaf("Key", name), leaf("Value", value));

export const taggingResponse = (tags: NameValues): S3Response =>
  xmlResponse("Tagging", element("TagSet", ...tags.map(tagXml)));

export const bucketTagsIn = (tags: XmlElement): NameValues =>
  checkedTags(tags.all("Tag").map(tagIn), BUCKET_TAGS_MAX);

export function getBucketTagging(call: SettingCall): S3Response {
  const tags = call.read((rows) => settingOf<NameValues>(rows, call.bucket.id, "tagging"));
  if (tags === null) throw new S3Error("NoSuchTagSet");
  return taggingResponse(tags);
}

export function* putBucketTagging(call: S3Call): Task<S3Response> {
  const json = JSON.stringify(tagsIn(yield* call.xml("Tagging"), BUCKET_TAGS_MAX));
  yield* call.commit({ kind: "configure", ...call.inBucket, name: "tagging", json });
  // S3's reference specifies 200, and MinIO's JavaScript client treats 204 as an error.
  return ok();
}
