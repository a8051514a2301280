/**
 * GetObject, HeadObject and the other reads of one object. Headers and chunk list come from one
 * version of the metadata. The first block is read and verified before the status line is sent.
 */

import type { Task } from "../../../host/task.ts";
import { type LocatedVersion, locateData } from "../../chunks/transfer/reader.ts";
import { findVersion } from "../../metadata/objects.ts";
import {
  type Bucket,
  type ObjectVersion,
  PART_COUNT_MAX,
  parseStampId,
  type S3Part,
  versionIdOf,
  versionOf,
} from "../../metadata/schema.ts";
import type { Action } from "../../policy/actions.ts";
import { checksumHeaderOf, checksumHeaders, checksumType } from "../../protocol/checksums.ts";
import { S3Error } from "../../protocol/errors.ts";
import { headerValue, parseS3Count, type S3Response } from "../../protocol/request.ts";
import { aclHeaderOf } from "../access/object-acl.ts";
import { Permissions } from "../access/permissions.ts";
import { element, leaf, xmlResponse } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { dataKeyOf, setEncryptionHeaders } from "../data/encryption.ts";
import { type ObjectRange, prepareRead, responseBodyOf } from "../data/object-data.ts";
import { objectHeadersForCopy } from "../events/copies.ts";
import { lockHeaders } from "../lock/headers.ts";
import {
  CONTENT_HEADERS,
  expirationHeader,
  storageClassOf,
  taggingResponse,
  taggingText,
  unquoteEtag,
} from "./attributes.ts";
import { oldExpirationHeader } from "./old-expiry.ts";

export const HEADER_OVERRIDES = CONTENT_HEADERS.map((name) => `response-${name}`);
const PARTS_PAGE = 1_000;

type Found = { readonly version: ObjectVersion; readonly isCurrent: boolean };
export type OpenedObject = Found & LocatedVersion;

export function checkVersionId(versionId: string | null | undefined): string | null {
  if (versionId === undefined || versionId === null) return null;
  if (versionId !== "null" && parseStampId(versionId) === null)
    throw new S3Error("InvalidArgument", "Invalid version id specified");
  return versionId;
}

export function partNumberOf(text: string | undefined): number | null {
  const number = parseS3Count("partNumber", text);
  if (number !== null && (number < 1 || number > PART_COUNT_MAX))
    throw new S3Error("InvalidArgument", `partNumber must be 1 to ${PART_COUNT_MAX}.`);
  return number;
}

/** Looks up an object version. Throws if it does not exist or is a delete marker. */
function findObject(call: S3Call, bucket: Bucket, key: string, id: string | null): Found {
  return call.read((rows) => {
    const found = findVersion(rows, bucket, key, id);
    if (found === null)
      throw new S3Error(id === null ? "NoSuchKey" : "NoSuchVersion", undefined, {
        headers: { "x-amz-delete-marker": "false" },
      });
    const { version } = found;
    if (!version.isMarker) return found;
    const headers = { "x-amz-delete-marker": "true", "x-amz-version-id": versionIdOf(version) };
    throw new S3Error(id === null ? "NoSuchKey" : "MethodNotAllowed", undefined, { headers });
  });
}

/** Adds a version's data locations. Call it without yielding after the lookup, so that both read one state. */
const withData = (call: S3Call, found: Found): OpenedObject => ({
  ...found,
  ...call.read((rows) => locateData(rows, found.version, call.services.table.manifests)),
});

export const openObject = (
  call: S3Call,
  bucket: Bucket,
  key: string,
  id: string | null,
): OpenedObject => withData(call, findObject(call, bucket, key, id));

export function targetVersion(call: S3Call): Found {
  const { bucket, key, query, responseHeaders } = call;
  const opened = findObject(call, bucket, key, checkVersionId(query.get("versionId")));
  responseHeaders["x-cairn-version"] = String(versionOf(opened.version.stamp));
  if (bucket.versioning !== "") responseHeaders["x-amz-version-id"] = versionIdOf(opened.version);
  return opened;
}

/** Evaluates read preconditions (RFC 9110 section 13.2.2). `prefix` is empty, or selects a copy source's headers. */
export function evalPreconditions(
  headers: S3Call["headers"],
  prefix: string,
  { etag, modifiedMs }: ObjectVersion,
): "met" | "failed" | "not-modified" {
  const matches = (list: string, isWeak: boolean): boolean =>
    list
      .split(",")
      .map((each) => unquoteEtag(isWeak ? each.trim().replace(/^W\//, "") : each))
      .some((each) => each === "*" || each === etag);
  const modified = modifiedMs - (modifiedMs % 1_000);
  const dateIn = (name: string): number => Date.parse(headers.get(prefix + name) ?? "");
  const ifMatch = headers.get(`${prefix}if-match`);
  if (ifMatch === undefined ? modified > dateIn("if-unmodified-since") : !matches(ifMatch, false))
    return "failed";
  const ifNone = headers.get(`${prefix}if-none-match`);
  if (ifNone === undefined ? modified <= dateIn("if-modified-since") : matches(ifNone, true))
    return "not-modified";
  return "met";
}

/** Parses a Range header. Null means the whole object: no header, several ranges, or invalid syntax. */
function rangeIn(header: string | undefined, size: number): ObjectRange | null {
  const [, first = "", last = ""] = /^bytes=(\d*)-(\d*)$/.exec(header ?? "") ?? [];
  if (first === "" && last === "") return null;
  if (first !== "" && last !== "" && Number(last) < Number(first)) return null;
  const from = first === "" ? Math.max(0, size - Number(last)) : Number(first);
  if (from >= size)
    throw new S3Error("InvalidRange", undefined, {
      headers: { "content-range": `bytes */${size}` },
      fields: { RangeRequested: header ?? "", ActualObjectSize: String(size) },
    });
  return { from, to: first === "" || last === "" ? size : Math.min(size, Number(last) + 1) };
}

function partRange({ version, parts }: LocatedVersion, number: number): ObjectRange {
  if (number > (parts?.length ?? 1))
    throw new S3Error("InvalidPart", "The object has no such part.");
  return { from: parts?.startOf(number - 1) ?? 0, to: parts?.startOf(number) ?? version.size };
}

function objectHeaders(call: S3Call, { version, isCurrent }: Found): Record<string, string> {
  const headers: Record<string, string> = {
    etag: `"${version.etag}"`,
    "last-modified": new Date(version.modifiedMs).toUTCString(),
    "accept-ranges": "bytes",
    "content-type": "binary/octet-stream",
  };
  for (const { name, value } of version.headers) headers[name] = value;
  const allows = (action: Action): boolean =>
    new Permissions(call).allows({ action, key: call.key, versionId: call.query.get("versionId") });
  if (version.tags.length > 0 && allows("GetObjectTagging")) {
    headers["x-amz-tagging-count"] = String(version.tags.length);
    // This is MinIO's extension, with which `mc mirror --preserve` reads the tags.
    if (call.headers.get("x-amz-tagging-directive") === "ACCESS")
      headers["x-amz-tagging"] = taggingText(version.tags);
  }
  Object.assign(headers, objectHeadersForCopy(call, version));
  if (version.isReduced) headers["x-amz-storage-class"] = storageClassOf(version);
  if (isCurrent) Object.assign(headers, expirationHeader(call, version));
  else if (call.request.port === "console")
    Object.assign(headers, oldExpirationHeader(call, version));
  Object.assign(headers, aclHeaderOf(call.bucket, version));
  if (call.bucket.lock !== null) Object.assign(headers, lockHeaders(version, allows));
  for (const [name, value] of call.query) {
    if (!HEADER_OVERRIDES.includes(name)) continue;
    if (call.caller.key === null)
      throw new S3Error("InvalidRequest", `${name} is only allowed in a signed request.`);
    headers[name.slice("response-".length)] = headerValue(name, value);
  }
  return headers;
}

/** Handles GetObject and HeadObject. */
export function* getObject(call: S3Call): Task<S3Response> {
  const found = targetVersion(call);
  const needsData = call.request.method !== "HEAD" || call.query.has("partNumber");
  const opened = needsData ? withData(call, found) : { ...found, parts: null, inline: null };
  const { version, parts } = opened;
  const dataKey = dataKeyOf(call, version.encryption, "read");
  setEncryptionHeaders(call, dataKey?.sealer);
  const headers = objectHeaders(call, opened);
  const outcome = evalPreconditions(call.headers, "", version);
  if (outcome === "failed") throw new S3Error("PreconditionFailed");
  if (outcome === "not-modified") return { status: 304, headers };
  const number = partNumberOf(call.query.get("partNumber"));
  if (number !== null && call.headers.has("range"))
    throw new S3Error("InvalidRequest", "Range and partNumber cannot be used together.");
  const ifRange = call.headers.get("if-range");
  const isSame = [undefined, headers["etag"], headers["last-modified"]].includes(ifRange);
  const request =
    number === null
      ? rangeIn(isSame ? call.headers.get("range") : undefined, version.size)
      : partRange(opened, number);
  const range = request ?? { from: 0, to: version.size };
  const length = range.to - range.from;
  const isPartial = request !== null && length > 0;
  headers["content-length"] = String(length);
  if (isPartial) headers["content-range"] = `bytes ${range.from}-${range.to - 1}/${version.size}`;
  if (number !== null && parts !== null) headers["x-amz-mp-parts-count"] = String(parts.length);
  if (call.headers.get("x-amz-checksum-mode")?.toUpperCase() === "ENABLED") {
    const ofPart = number === null ? null : (parts?.at(number - 1)?.checksum ?? null);
    if (ofPart !== null || length === version.size)
      Object.assign(headers, checksumHeaders(version.checksum));
    if (ofPart !== null) headers[checksumHeaderOf(ofPart.algorithm)] = ofPart.value;
  }
  const status = isPartial ? 206 : 200;
  if (call.request.method === "HEAD" || length === 0) return { status, headers };
  const reading = prepareRead(call.services, opened, range, dataKey?.key ?? null);
  return { status, headers, ...(yield* responseBodyOf(call, reading)) };
}

export const getObjectTagging = (call: S3Call): S3Response =>
  taggingResponse(targetVersion(call).version.tags);

export const checksumXml = (checksum: S3Part["checksum"]): string =>
  checksum === null ? "" : leaf(`Checksum${checksum.algorithm}`, checksum.value);

export function getObjectAttributes(call: S3Call): S3Response {
  const found = targetVersion(call);
  const { version } = found;
  dataKeyOf(call, version.encryption, "read");
  const { checksum } = version;
  const wanted = (call.headers.get("x-amz-object-attributes") ?? "").split(/ *, */);
  const attributes: Readonly<Record<string, () => string>> = {
    ETag: () => leaf("ETag", version.etag),
    Checksum: () =>
      checksum === null
        ? ""
        : element("Checksum", checksumXml(checksum), leaf("ChecksumType", checksumType(checksum))),
    ObjectParts: () => partsXml(call, withData(call, found)),
    StorageClass: () => leaf("StorageClass", storageClassOf(version)),
    ObjectSize: () => leaf("ObjectSize", version.size),
  };
  if (!wanted.every((name) => Object.hasOwn(attributes, name)))
    throw new S3Error("InvalidArgument", "x-amz-object-attributes names an unknown attribute.");
  call.responseHeaders["last-modified"] = new Date(version.modifiedMs).toUTCString();
  const requests = Object.entries(attributes).filter(([name]) => wanted.includes(name));
  return xmlResponse("GetObjectAttributesResponse", ...requests.map(([, xml]) => xml()));
}

function partsXml({ headers }: S3Call, { parts }: LocatedVersion): string {
  if (parts === null) return "";
  const [countMax, marker] = ["x-amz-max-parts", "x-amz-part-number-marker"].map((name) =>
    parseS3Count(name, headers.get(name)),
  );
  const from = parts.indexAfter(marker ?? 0);
  const page = [...parts.slice(from, from + Math.min(countMax ?? PARTS_PAGE, PARTS_PAGE))];
  return element(
    "ObjectParts",
    leaf("PartsCount", parts.length),
    leaf("PartNumberMarker", marker ?? 0),
    leaf("NextPartNumberMarker", page.at(-1)?.number),
    leaf("MaxParts", countMax ?? PARTS_PAGE),
    leaf("IsTruncated", from + page.length < parts.length),
    ...page.map(({ number, size, checksum }) =>
      element("Part", leaf("PartNumber", number), leaf("Size", size), checksumXml(checksum)),
    ),
  );
}
