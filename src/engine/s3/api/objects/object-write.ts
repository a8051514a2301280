/**
 * PutObject, DeleteObject, DeleteObjects and object tagging. Conditions on a write travel
 * with its command and are evaluated by the leader.
 */

import { utf8 } from "../../../base/bytes.ts";
import type { Task } from "../../../host/task.ts";
import { DELETE_COUNT_MAX } from "../../../wire/s3-messages.ts";
import { NO_RESULT } from "../../metadata/change.ts";
import { type Deletion, deletionOf } from "../../metadata/commands.ts";
import { findVersion } from "../../metadata/objects.ts";
import type { Attributes, NameValues } from "../../metadata/schema.ts";
import type { CommitResult } from "../../metadata/service.ts";
import { checksumHeaders } from "../../protocol/checksums.ts";
import { asS3Error, leaderError, S3Error } from "../../protocol/errors.ts";
import type { XmlListItem } from "../../protocol/plans.ts";
import { checkKey, parseS3Count, type S3Response } from "../../protocol/request.ts";
import { withTags } from "../access/context.ts";
import { Permissions } from "../access/permissions.ts";
import { mapInSlices, readLongList, requiredField, yieldToLoop } from "../body/long-lists.ts";
import type { BodySource, Payload } from "../body/payload.ts";
import { documentResponse, element, leaf, xmlBytes } from "../body/xml.ts";
import { BODY_BYTES_MAX, type S3Call } from "../call.ts";
import { newDataKey, wrapDataKey, wrappingKeyFor } from "../data/encryption.ts";
import { checkQuota, type StoredObject, storeData } from "../data/object-data.ts";
import { viaOf } from "../events/copies.ts";
import {
  attributesIn,
  expirationHeader,
  NO_CONTENT,
  tagsIn,
  unquoteEtag,
  writeConditions,
} from "./attributes.ts";
import { forcedDeletions, isForced } from "./forced-delete.ts";
import { checkVersionId } from "./object-read.ts";

/** The limit on the total length of the object keys in one delete command, which blocks the leader as it runs. */
const COMMAND_KEYS_LENGTH_MAX = 8 * 1_024;
/** A DeleteObjects response above this size goes to the worker thread in a later event-loop iteration. */
const LONG_RESULT_LENGTH = 1_024 * 1_024;

/** The body of a PutObject or UploadPart. */
export function dataPayload(call: S3Call): Payload {
  const payload = call.payload(BODY_BYTES_MAX);
  if (payload.length === null && !call.headers.has("transfer-encoding"))
    throw new S3Error("MissingContentLength");
  return payload;
}

/** Throws QuotaExceeded if an object of this size cannot be stored under the key. */
export function checkQuotaFor(call: S3Call, key: string, size: number): void {
  const { bucket } = call;
  checkQuota(call, size, (rows) =>
    bucket.versioning === "Enabled"
      ? 0
      : (findVersion(rows, bucket, key, "null")?.version.size ?? 0),
  );
}

/** Stores an object. `headers` are the request's, or the fields of a form. */
export function storeObject(
  call: S3Call,
  key: string,
  source: BodySource,
  attributes: Attributes,
  headers: S3Call["headers"] = call.headers,
): Task<StoredObject> {
  const { random } = call.services;
  const dataKey = newDataKey(wrappingKeyFor(call, headers), random);
  const fixed = {
    ...call.inBucket,
    key,
    ...attributes,
    ...writeConditions(call),
    encryption: wrapDataKey(dataKey, random),
    source: null,
    agreedMs: null,
  };
  return storeData(call, source, {
    algorithm: source.algorithm,
    dataKey,
    isPart: false,
    isReduced: attributes.isReduced,
    command: (data, summary) => ({ kind: "put", ...fixed, ...summary, ...data }),
  });
}

export function* receiveObject(call: S3Call): Task<S3Response> {
  const attributes = attributesIn(call);
  const payload = dataPayload(call);
  checkQuotaFor(call, call.key, payload.length ?? 0);
  const stored = yield* storeObject(call, call.key, payload, attributes);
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

type Given = string | null | undefined;

function conditional(base: Deletion, etag: Given, size: Given, modified: Given): Deletion {
  const modifiedMs = typeof modified === "string" ? Date.parse(modified) : null;
  if (modifiedMs !== null && !(modifiedMs >= 0))
    throw new S3Error("InvalidArgument", "The last-modified time of the condition is not valid.");
  return {
    ...base,
    ifMatch: typeof etag === "string" ? unquoteEtag(etag) : null,
    ifSize: parseS3Count("The size of the condition", size),
    ifModifiedS: modifiedMs === null ? null : Math.floor(modifiedMs / 1_000),
  };
}

export function* deleteObject(call: S3Call): Task<S3Response> {
  const { headers, key, query } = call;
  const item = conditional(
    deletionOf(key, checkVersionId(query.get("versionId"))),
    headers.get("if-match"),
    headers.get("x-amz-if-match-size"),
    headers.get("x-amz-if-match-last-modified-time"),
  );
  if (isForced(call)) {
    if ((item.versionId ?? item.ifMatch ?? item.ifSize ?? item.ifModifiedS) !== null)
      throw new S3Error("InvalidArgument", "A forced delete takes no version and no condition.");
    yield* deleteByForce(call);
    return NO_CONTENT();
  }
  const [result] = yield* deleteAll(call, new Permissions(call), [item]);
  if (result?.error !== "") throw call.leaderRefusal(result?.error ?? "");
  if (result.versionId !== "") call.responseHeaders["x-amz-version-id"] = result.versionId;
  if (result.isMarker) call.responseHeaders["x-amz-delete-marker"] = "true";
  return NO_CONTENT();
}

/** Deletes every version at and below the request's key, or in its bucket. */
export function* deleteByForce(call: S3Call): Task {
  const permissions = new Permissions(call);
  const results = yield* deleteAll(call, permissions, yield* forcedDeletions(call, permissions));
  const failed = results.find(({ error }) => error !== "");
  if (failed !== undefined) throw call.leaderRefusal(failed.error);
}

function deletionIn(permissions: Permissions, object: XmlListItem): Deletion | S3Error {
  const key = requiredField(object, "Object", "Key");
  try {
    if (key === "") throw new S3Error("InvalidArgument", "The key is empty.");
    const base = deletionOf(checkKey(key), checkVersionId(object["VersionId"] || null));
    const etag = object["ETag"];
    permissions.require({ action: "DeleteObject", key, versionId: base.versionId, etag });
    return conditional(base, etag, object["Size"], object["LastModifiedTime"]);
  } catch (error) {
    if (error instanceof S3Error) return error;
    throw error;
  }
}

/**
 * Deletes the items, and returns a result for each. Adjacent items share a command if they agree on
 * bypassing governance retention. The leader may stop early, and is then sent the rest.
 */
function* deleteAll(
  call: S3Call,
  permissions: Permissions,
  all: readonly Deletion[],
): Task<CommitResult["items"]> {
  const results: CommitResult["items"][number][] = [];
  const bypassing = yield* mapInSlices(
    call,
    all,
    (slice) => slice.map(({ key }) => permissions.bypassesGovernance(key)),
    ({ key }) => key,
  );
  while (results.length < all.length) {
    if (results.length > 0) yield* yieldToLoop(call);
    const [rest, bypasses = null] = [all.slice(results.length), bypassing[results.length]];
    let length = 0;
    const end = rest.findIndex(({ key }, at) => {
      length += key.length;
      const isFull = length > COMMAND_KEYS_LENGTH_MAX || at === DELETE_COUNT_MAX;
      return isFull || bypassing[results.length + at] !== bypasses;
    });
    const items = end < 0 ? rest : rest.slice(0, end);
    try {
      const command = { ...call.inBucket, items, bypasses, agreedMs: null, via: viaOf(call) };
      const done = (yield* call.commit({ kind: "delete", ...command })).items;
      results.push(...done);
      noteDeletions(call, items.slice(0, done.length), done);
    } catch (thrown) {
      noteDeletions(call, rest, asS3Error(thrown) ?? new S3Error("InternalError"));
      // Once some keys are deleted, the request as a whole can no longer be refused.
      const error = results.length === 0 ? undefined : asS3Error(thrown)?.code;
      if (error === undefined) throw thrown;
      results.push(...rest.map(() => ({ ...NO_RESULT, error })));
    }
  }
  return results;
}

/** Remembers the leader's results for some items, or the error that they share. */
function noteDeletions(
  call: S3Call,
  items: readonly Pick<Deletion, "key" | "versionId">[],
  outcome: CommitResult["items"] | S3Error,
): void {
  const errors = new Map<string, S3Error>();
  call.deletions ??= [];
  for (const [at, { key, versionId }] of items.entries()) {
    const result = outcome instanceof S3Error ? null : (outcome[at] ?? null);
    const refusal = result?.error ? errors.getOrInsertComputed(result.error, leaderError) : null;
    call.deletions.push({
      key,
      versionId: result?.versionId || versionId,
      isMarker: result?.isMarker === true,
      error: outcome instanceof S3Error ? outcome : refusal,
    });
  }
}

/** Handles DeleteObjects, and authorises each key separately. */
export function* deleteObjects(call: S3Call): Task<S3Response> {
  const { items: objects, isQuiet } = yield* readLongList(call, "Delete");
  const permissions = new Permissions(call);
  const conditions = yield* mapInSlices(
    call,
    objects,
    (slice) => slice.map((object) => ({ object, item: deletionIn(permissions, object) })),
    (object) => object["Key"],
  );
  const items = conditions.flatMap(({ item }) => (item instanceof S3Error ? [] : [item]));
  for (const { object, item } of conditions)
    if (item instanceof S3Error)
      noteDeletions(call, [{ key: object["Key"] ?? "", versionId: null }], item);
  const results = (yield* deleteAll(call, permissions, items)).values();
  const lineOf = ({ object, item }: (typeof conditions)[number]): string => {
    const named = leaf("Key", object["Key"]) + leaf("VersionId", object["VersionId"]);
    const result = item instanceof S3Error ? undefined : results.next().value;
    if (result?.error !== "") {
      const { code, message } = item instanceof S3Error ? item : leaderError(result?.error ?? "");
      return element("Error", named, leaf("Code", code), leaf("Message", message));
    }
    const marker = leaf("DeleteMarker", true) + leaf("DeleteMarkerVersionId", result.versionId);
    return isQuiet ? "" : element("Deleted", named, result.isMarker ? marker : "");
  };
  const lines = yield* mapInSlices(
    call,
    conditions,
    (slice) => [utf8(slice.map(lineOf).join(""))],
    ({ object }) => object["Key"],
  );
  const document = xmlBytes("DeleteResult", lines);
  if (document.length > LONG_RESULT_LENGTH) yield* yieldToLoop(call);
  return documentResponse(document);
}

function* setTags(call: S3Call, tags: NameValues): Task {
  const versionId = checkVersionId(call.query.get("versionId"));
  yield* call.commit({
    kind: "tag",
    ...call.inBucket,
    key: call.key,
    versionId,
    tags,
    via: viaOf(call),
  });
}

export function* putObjectTagging(call: S3Call): Task<S3Response> {
  const tags = tagsIn(yield* call.xml("Tagging"));
  const permissions = new Permissions(call, { headers: withTags(new Map(), tags) });
  const named = { key: call.key, versionId: call.query.get("versionId") };
  permissions.require({ action: "PutObjectTagging", ...named });
  if (tags.length === 0) permissions.requireNoDeny({ action: "DeleteObjectTagging", ...named });
  yield* setTags(call, tags);
  return { status: 200, headers: {} };
}

export function* deleteObjectTagging(call: S3Call): Task<S3Response> {
  yield* setTags(call, []);
  return NO_CONTENT();
}
