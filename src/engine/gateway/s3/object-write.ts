/**
 * PutObject, CopyObject, DeleteObject, DeleteObjects and object tagging. Conditions on a write travel
 * with its command and are evaluated by the master. A copy reads the source and writes new chunks.
 */
import { NO_RESULT } from "../../table/change.ts";
import { type Deletion, deletionOf } from "../../table/commands.ts";
import { promised } from "../../table/data/task.ts";
import { type Attributes, type Pairs, versionIdOf } from "../../table/schema.ts";
import type { Done } from "../../table/service.ts";
import { DELETE_COUNT_MAX } from "../../wire/table-messages.ts";
import {
  attributesIn,
  expirationHeader,
  NO_CONTENT,
  tagsIn,
  unquoted,
  writeConditions,
} from "./attributes.ts";
import { BODY_BYTES_MAX, bucketIn, type Call, LONG_XML_BYTES_MAX } from "./call.ts";
import { type Algorithm, checksumHeaders, parseAlgorithm, typeOf } from "./checksums.ts";
import { asS3Error, refusalOf, S3Error } from "./errors.ts";
import {
  checksumXml,
  checkVersionId,
  type Opened,
  openObject,
  readConditions,
  spansIn,
} from "./object-read.ts";
import { digestInto, type Payload, type Source } from "./payload.ts";
import { checkKey, countOf, decode, parseQuery, type S3Response } from "./request.ts";
import { element, isoTime, leaf, malformed, type XmlElement, xmlResponse } from "./xml.ts";

/** Computed and stored when the client sends no checksum, as S3 does. */
export const DEFAULT_ALGORITHM: Algorithm = "CRC64NVME";

/** The body of a PutObject or UploadPart. */
export function dataPayload(call: Call): Payload {
  const payload = call.payload(BODY_BYTES_MAX);
  if (payload.length === null && !call.headers.has("transfer-encoding"))
    throw new S3Error("MissingContentLength");
  return payload;
}

export function storeObject(
  call: Call,
  key: string,
  source: Source,
  attributes: Attributes,
): ReturnType<Call["store"]> {
  const fixed = { ...call.inBucket, key, ...attributes, ...writeConditions(call) };
  return call.store(source, source.algorithm ?? DEFAULT_ALGORITHM, (chunk, { etag, checksum }) => ({
    kind: "put",
    ...fixed,
    etag,
    checksum,
    chunk,
  }));
}

export async function putObject(call: Call): Promise<S3Response> {
  if (call.headers.has("x-amz-copy-source")) return copyObject(call);
  const attributes = attributesIn(call.headers, call.bucket);
  const stored = await storeObject(call, call.key, dataPayload(call), attributes);
  const { etag, checksum, size, done } = stored;
  const expiration = expirationHeader(call, {
    size,
    tags: attributes.tags,
    modifiedMs: done.timeMs,
  });
  return {
    status: 200,
    headers: { etag: `"${etag}"`, ...checksumHeaders(checksum), ...expiration },
  };
}

/** Authorises and opens the object that `x-amz-copy-source` names. */
export function openCopySource(call: Call): Opened & { readonly isTarget: boolean } {
  const header = (call.headers.get("x-amz-copy-source") ?? "").replaceAll(" ", "%20");
  const [path = "", query = ""] = header.split("?");
  const [, name, key] = /^\/?([^/]+)\/(.+)$/s.exec(decode(path)) ?? [];
  if (name === undefined || key === undefined)
    throw new S3Error("InvalidArgument", "x-amz-copy-source must be BUCKET/KEY.");
  const versionId = checkVersionId(parseQuery(query).get("versionId"));
  const bucket = call.read((rows) => bucketIn(rows, name));
  if (bucket === null) throw new S3Error("NoSuchBucket");
  if (!call.may("r", name, bucket, key)) throw new S3Error("AccessDenied");
  const opened = openObject(call, bucket, checkKey(key), versionId);
  if (readConditions(call.headers, "x-amz-copy-source-", opened.version) !== "met")
    throw new S3Error("PreconditionFailed");
  if (bucket.versioning !== "")
    call.responseHeaders["x-amz-copy-source-version-id"] = versionIdOf(opened.version);
  return {
    ...opened,
    isTarget: name === call.bucketName && key === call.key && versionId === null,
  };
}

export function copiedData(
  call: Call,
  opened: Opened,
  range: { readonly from: number; readonly to: number },
  algorithm: Algorithm | null,
): Source {
  if (range.to - range.from > BODY_BYTES_MAX)
    throw new S3Error("InvalidRequest", "One request copies at most 5 GiB. Use a multipart copy.");
  const reader = call.services.table.openReader(spansIn(opened, range));
  const read = (): Promise<Uint8Array | null> => promised(reader.next());
  return { algorithm, pipe: (sink, used) => digestInto(read, sink, used, BODY_BYTES_MAX) };
}

function replaces({ headers }: Call, name: string): boolean {
  const directive = headers.get(name) ?? "COPY";
  if (directive !== "COPY" && directive !== "REPLACE")
    throw new S3Error("InvalidArgument", `${name} must be COPY or REPLACE.`);
  return directive === "REPLACE";
}

async function copyObject(call: Call): Promise<S3Response> {
  const given = attributesIn(call.headers, call.bucket);
  const source = openCopySource(call);
  const { version } = source;
  const hasNewHeaders = replaces(call, "x-amz-metadata-directive");
  if (source.isTarget && !hasNewHeaders && !call.headers.has("x-amz-storage-class"))
    throw new S3Error("InvalidRequest", "A copy of an object onto itself must change something.");
  const name = call.headers.get("x-amz-checksum-algorithm") ?? version.checksum?.algorithm;
  const algorithm = name === undefined ? null : parseAlgorithm(name);
  const data = copiedData(call, source, { from: 0, to: version.size }, algorithm);
  const { etag, checksum, done } = await storeObject(call, call.key, data, {
    ...given,
    headers: hasNewHeaders ? given.headers : version.headers,
    tags: replaces(call, "x-amz-tagging-directive") ? given.tags : version.tags,
  });
  return xmlResponse(
    "CopyObjectResult",
    leaf("LastModified", isoTime(done.timeMs)),
    leaf("ETag", `"${etag}"`),
    checksumXml(checksum),
    leaf("ChecksumType", typeOf(checksum)),
  );
}

type Given = string | null | undefined;

function conditional(base: Deletion, etag: Given, size: Given, modified: Given): Deletion {
  const modifiedMs = typeof modified === "string" ? Date.parse(modified) : null;
  if (modifiedMs !== null && !(modifiedMs >= 0))
    throw new S3Error("InvalidArgument", "The last-modified time of the condition is not valid.");
  return {
    ...base,
    ifMatch: typeof etag === "string" ? unquoted(etag) : null,
    ifSize: countOf("The size of the condition", size),
    ifModifiedS: modifiedMs === null ? null : Math.floor(modifiedMs / 1_000),
  };
}

export async function deleteObject(call: Call): Promise<S3Response> {
  const { headers, key, query } = call;
  const item = conditional(
    deletionOf(key, checkVersionId(query.get("versionId"))),
    headers.get("if-match"),
    headers.get("x-amz-if-match-size"),
    headers.get("x-amz-if-match-last-modified-time"),
  );
  const [result] = (await call.commit({ kind: "delete", ...call.inBucket, items: [item] })).items;
  if (result?.error !== "") throw refusalOf(result?.error ?? "");
  if (result.versionId !== "") call.responseHeaders["x-amz-version-id"] = result.versionId;
  if (result.isMarker) call.responseHeaders["x-amz-delete-marker"] = "true";
  return NO_CONTENT();
}

function deletionIn(call: Call, object: XmlElement): Deletion | S3Error {
  const key = object.required("Key");
  try {
    if (!call.may("d", call.bucketName, call.bucket, key)) throw new S3Error("AccessDenied");
    if (key === "") throw new S3Error("InvalidArgument", "The key is empty.");
    const base = deletionOf(checkKey(key), checkVersionId(object.text("VersionId") || null));
    return conditional(
      base,
      object.text("ETag"),
      object.text("Size"),
      object.text("LastModifiedTime"),
    );
  } catch (error) {
    if (error instanceof S3Error) return error;
    throw error;
  }
}

/** One result for each item. The master may stop early, and is then sent the rest. */
async function deleteAll(call: Call, items: readonly Deletion[]): Promise<Done["items"]> {
  const results: Done["items"][number][] = [];
  while (results.length < items.length) {
    const rest = items.slice(results.length);
    try {
      results.push(...(await call.commit({ kind: "delete", ...call.inBucket, items: rest })).items);
    } catch (thrown) {
      // Once some keys are deleted, the request as a whole can no longer be refused.
      const error = results.length === 0 ? undefined : asS3Error(thrown)?.code;
      if (error === undefined) throw thrown;
      results.push(...rest.map(() => ({ ...NO_RESULT, error })));
    }
  }
  return results;
}

/** Each key is authorised on its own. */
export async function deleteObjects(call: Call): Promise<S3Response> {
  const root = await call.xml("Delete", LONG_XML_BYTES_MAX);
  const objects = root.all("Object");
  if (objects.length === 0 || objects.length > DELETE_COUNT_MAX)
    throw malformed(`Delete must name 1 to ${DELETE_COUNT_MAX} objects.`);
  const isQuiet = root.text("Quiet") === "true";
  const asked = objects.map((object) => ({ object, item: deletionIn(call, object) }));
  const items = asked.flatMap(({ item }) => (item instanceof S3Error ? [] : [item]));
  const results = (await deleteAll(call, items)).values();
  const lines = asked.map(({ object, item }) => {
    const named = leaf("Key", object.text("Key")) + leaf("VersionId", object.text("VersionId"));
    const result = item instanceof S3Error ? undefined : results.next().value;
    if (result?.error !== "") {
      const { code, message } = item instanceof S3Error ? item : refusalOf(result?.error ?? "");
      return element("Error", named, leaf("Code", code), leaf("Message", message));
    }
    const marker = leaf("DeleteMarker", true) + leaf("DeleteMarkerVersionId", result.versionId);
    return isQuiet ? "" : element("Deleted", named, result.isMarker ? marker : "");
  });
  return xmlResponse("DeleteResult", lines.join(""));
}

async function setTags(call: Call, tags: Pairs): Promise<void> {
  const versionId = checkVersionId(call.query.get("versionId"));
  await call.commit({ kind: "tag", ...call.inBucket, key: call.key, versionId, tags });
}

export async function putObjectTagging(call: Call): Promise<S3Response> {
  await setTags(call, tagsIn(await call.xml("Tagging")));
  return { status: 200, headers: {} };
}

export async function deleteObjectTagging(call: Call): Promise<S3Response> {
  await setTags(call, []);
  return NO_CONTENT();
}
