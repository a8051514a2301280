/**
 * CopyObject and UploadPartCopy. A copy shares the chunks of its source where it can, and otherwise
 * reads them and stores a new one. Either way the leader commits it only while the source is still the
 * version that was read, so a copy takes effect at one moment and undoes no other write.
 */

import type { Task } from "../../../host/task.ts";
import { chunkSpans } from "../../chunks/transfer/reader.ts";
import type { CopySource } from "../../metadata/commands.ts";
import { type NameValues, versionIdOf } from "../../metadata/schema.ts";
import type { CommitResult } from "../../metadata/service.ts";
import { isReducedPartCopy } from "../../metadata/uploads.ts";
import { isWithheld } from "../../policy/settings.ts";
import { type Algorithm, checksumType, parseAlgorithm } from "../../protocol/checksums.ts";
import { REWRITE_TOO_LARGE, S3Error } from "../../protocol/errors.ts";
import { copySourceOf, type S3Response } from "../../protocol/request.ts";
import { fetchAgreedTime, policyNeedsTime, withTags } from "../access/context.ts";
import { DeniedByRule } from "../access/decision.ts";
import { hideMissingBucket } from "../access/key-rights.ts";
import { aclOfNewObject } from "../access/object-acl.ts";
import { Permissions } from "../access/permissions.ts";
import { digestsOfCopy } from "../audit/digests.ts";
import { type BodySource, pipeAndHash } from "../body/payload.ts";
import { isoTime, leaf, xmlResponse } from "../body/xml.ts";
import { BODY_BYTES_MAX, findBucket, type S3Call } from "../call.ts";
import {
  clusterSealer,
  type DataKey,
  dataKeyOf,
  newDataKey,
  setEncryptionHeaders,
  type WrappingKey,
  wrapDataKey,
  wrappingKeyFor,
} from "../data/encryption.ts";
import { type ObjectRange, type ObjectSums, prepareRead, storeData } from "../data/object-data.ts";
import { attributesIn, isStoredHeader, REDIRECT_HEADER, writeConditions } from "./attributes.ts";
import { encryptedTarget, openUpload, partTargetOf, receivePart, storePart } from "./multipart.ts";
import {
  checksumXml,
  checkVersionId,
  evalPreconditions,
  type OpenedObject,
  openObject,
} from "./object-read.ts";
import { checkQuotaFor, receiveObject } from "./object-write.ts";
import { retryOnRace } from "./races.ts";
import { startKeepAlive } from "./slow-answer.ts";
import { isReducedCopy } from "./storage-class.ts";

type Original = OpenedObject & {
  readonly dataKey: DataKey | null;
  /** Whether it is a private object in a public bucket. */
  readonly isWithheld: boolean;
  mayReadTags(): boolean;
  readonly named: Omit<CopySource, "isShared" | "keepsTags">;
};

function sourceIn({ headers }: S3Call): { name: string; key: string; versionId: string | null } {
  const { bucket, key, query } = copySourceOf(headers.get("x-amz-copy-source") ?? "");
  return { name: bucket, key, versionId: checkVersionId(query.get("versionId")) };
}

/** Authorises and opens the object that `x-amz-copy-source` names. */
function openSource(call: S3Call): Original {
  const { name, key, versionId } = sourceIn(call);
  const bucket = call.read((rows) => findBucket(rows, name));
  if (bucket === null) {
    hideMissingBucket(call, name, key);
    throw new S3Error("NoSuchBucket");
  }
  const permissions = new Permissions(call, { name, bucket });
  permissions.require({ action: "GetObject", key, versionId });
  const opened = openObject(call, bucket, key, versionId);
  const dataKey = dataKeyOf(call, opened.version.encryption, "copy");
  if (evalPreconditions(call.headers, "x-amz-copy-source-", opened.version) !== "met")
    throw new S3Error("PreconditionFailed");
  if (bucket.versioning !== "")
    call.responseHeaders["x-amz-copy-source-version-id"] = versionIdOf(opened.version);
  return {
    ...opened,
    dataKey,
    isWithheld: isWithheld(bucket, opened.version),
    mayReadTags: () => permissions.allows({ action: "GetObjectTagging", key, versionId }),
    named: { bucket: name, key, versionId, stamp: opened.version.stamp },
  };
}

/** Runs `copy` on the source object, and retries with the new version if the source is replaced meanwhile. */
function* fromSource(
  call: S3Call,
  sealer: WrappingKey | null,
  copy: (original: Original) => Task<S3Response>,
): Task<S3Response> {
  using _ = startKeepAlive(call, sealer);
  if (call.agreedMs === null && policyNeedsTime(call, sourceIn(call).name))
    yield* fetchAgreedTime(call);
  return yield* retryOnRace(call, "The source was replaced during the copy.", () =>
    copy(openSource(call)),
  );
}

function dataOf(call: S3Call, original: Original, range: ObjectRange): BodySource {
  if (range.to - range.from > BODY_BYTES_MAX)
    throw new S3Error("InvalidRequest", REWRITE_TOO_LARGE);
  const { plan, open } = prepareRead(call.services, original, range, original.dataKey?.key ?? null);
  return {
    algorithm: null,
    length: range.to - range.from,
    plan: () => plan && { kind: "object", read: plan, bytesMax: BODY_BYTES_MAX },
    pipe: (sink, used) => pipeAndHash(open(), sink, used, BODY_BYTES_MAX),
  };
}

type OfClass = { readonly isReduced: boolean };

/** A copy into another storage class is written anew. One that is too large for that may share safer data. */
const maySharePieces = (source: OfClass, bytes: number, target: OfClass): boolean =>
  source.isReduced === target.isReduced || (target.isReduced && bytes > BODY_BYTES_MAX);

function replaces({ headers }: S3Call, name: string): boolean {
  const directive = headers.get(name) ?? "COPY";
  if (directive !== "COPY" && directive !== "REPLACE")
    throw new S3Error("InvalidArgument", `${name} must be COPY or REPLACE.`);
  return directive === "REPLACE";
}

const resultXml = ({ etag, checksum }: ObjectSums, { timeMs }: CommitResult): string =>
  leaf("LastModified", isoTime(timeMs)) + leaf("ETag", `"${etag}"`) + checksumXml(checksum);

const objectResult = (summary: ObjectSums, done: CommitResult): S3Response =>
  xmlResponse(
    "CopyObjectResult",
    resultXml(summary, done),
    leaf("ChecksumType", summary.checksum && checksumType(summary.checksum)),
  );

/**
 * Whether the caller may copy the source's tags, which needs permission to read and write them. Without
 * it, an untagged source can still be copied, and the copy gets no tags that are set meanwhile.
 */
function mayKeepTags(call: S3Call, { version, mayReadTags }: Original): boolean {
  const target = new Permissions(call, { headers: withTags(call.headers, version.tags) });
  const mayKeep =
    mayReadTags() && target.allows({ action: "PutObjectTagging", key: call.key }, "PutObject");
  if (version.tags.length > 0 && !mayKeep)
    throw new DeniedByRule(
      call,
      "To copy the source's tags takes s3:GetObjectTagging and s3:PutObjectTagging. With x-amz-tagging-directive: REPLACE, the copy leaves them out.",
    );
  // The request's own x-amz-tagging is not stored, so it must not satisfy a condition.
  if (!target.allowsNewObject(call.key)) throw new DeniedByRule(call);
  return mayKeep;
}

/** As in AWS, a copy has only the redirect that its request names, whatever becomes of the other headers. */
const copiedHeaders = (source: NameValues, given: NameValues): NameValues => [
  ...source.filter(({ name }) => isStoredHeader(name) && name !== REDIRECT_HEADER),
  ...given.filter(({ name }) => name === REDIRECT_HEADER),
];

function copyObject(call: S3Call): Task<S3Response> {
  const { headers, key } = call;
  const { random } = call.services;
  const asked = attributesIn(call);
  const chosen = wrappingKeyFor(call);
  const hasNewHeaders = replaces(call, "x-amz-metadata-directive");
  const hasNewTags = replaces(call, "x-amz-tagging-directive");
  const requested = headers.get("x-amz-checksum-algorithm");
  const conditions = writeConditions(call);
  return fromSource(call, chosen, function* (original) {
    const { version, named, dataKey: oldKey } = original;
    // In AWS every object is encrypted, so scripts do not ask for it again when they rename one.
    const sealer = chosen ?? (oldKey && clusterSealer(call));
    const keepsTags = !hasNewTags && mayKeepTags(call, original);
    const isTarget =
      named.bucket === call.bucketName && named.key === key && named.versionId === null;
    const isChanged =
      hasNewHeaders ||
      headers.has("x-amz-storage-class") ||
      headers.has(REDIRECT_HEADER) ||
      (requested ?? sealer ?? oldKey) !== null;
    if (isTarget && !isChanged)
      throw new S3Error("InvalidRequest", "A copy of an object onto itself must change something.");
    const given = { ...asked, isReduced: isReducedCopy(call, version) };
    const name = requested ?? version.checksum?.algorithm;
    const algorithm: Algorithm | null = name === undefined ? null : parseAlgorithm(name);
    const put = {
      kind: "put",
      ...call.inBucket,
      key,
      ...given,
      headers: hasNewHeaders ? given.headers : copiedHeaders(version.headers, given.headers),
      acl: aclOfNewObject(call, headers, key, original.isWithheld),
      tags: hasNewTags ? given.tags : version.tags,
      ...conditions,
      agreedMs: null,
    } as const;
    // A requested checksum must cover the whole object, so the source's per-part checksum cannot be
    // reused.
    const isComposite = version.checksum !== null && checksumType(version.checksum) === "COMPOSITE";
    const isShared =
      maySharePieces(version, version.size, given) &&
      !(isComposite && requested !== undefined) &&
      oldKey?.sealer.isCustomer === sealer?.isCustomer &&
      (algorithm ?? undefined) === version.checksum?.algorithm;
    const source = { ...named, isShared, keepsTags };
    if (isShared) {
      const { etag, checksum } = version;
      const encryption = wrapDataKey(oldKey && sealer && { sealer, key: oldKey.key }, random);
      const done = yield* call.commit({
        ...put,
        etag,
        checksum,
        chunk: null,
        shards: [],
        inline: null,
        digests: yield* digestsOfCopy(call, named.bucket, original),
        encryption,
        source,
      });
      setEncryptionHeaders(call, sealer);
      return objectResult(version, done);
    }
    checkQuotaFor(call, key, version.size);
    const dataKey = newDataKey(sealer, random);
    const stored = yield* storeData(call, dataOf(call, original, { from: 0, to: version.size }), {
      algorithm,
      dataKey,
      isPart: false,
      isReduced: given.isReduced,
      command: (data, summary) => ({
        ...put,
        ...summary,
        ...data,
        encryption: wrapDataKey(dataKey, random),
        source,
      }),
    });
    return objectResult(stored, stored.done);
  });
}

function rangeIn({ headers }: S3Call, size: number): ObjectRange {
  const header = headers.get("x-amz-copy-source-range");
  if (header === undefined) return { from: 0, to: size };
  const [, first, last] = /^bytes=(\d{1,15})-(\d{1,15})$/.exec(header) ?? [];
  if (first === undefined || Number(last) < Number(first))
    throw new S3Error("InvalidArgument", "x-amz-copy-source-range must be bytes=FIRST-LAST.");
  if (Number(last) >= size) throw new S3Error("InvalidRange");
  return { from: Number(first), to: Number(last) + 1 };
}

/** Handles UploadPartCopy. The part shares a chunk if it is exactly that chunk, and neither side is encrypted. */
function copyPart(call: S3Call): Task<S3Response> {
  const { algorithm, named, dataKey } = partTargetOf(call);
  const result = ({ etag, checksum }: ObjectSums, done: CommitResult): S3Response =>
    xmlResponse("CopyPartResult", resultXml({ etag, checksum: algorithm && checksum }, done));
  return fromSource(call, dataKey?.sealer ?? null, function* (original) {
    // Another part may have changed the upload's encryption or class since the last attempt.
    const found = partTargetOf(call);
    // The upload's ACL was decided before anything was known of its source.
    if (original.isWithheld && call.bucket.isPublic && !isWithheld(call.bucket, found))
      throw new S3Error(
        "AccessDenied",
        "The source is private, and this upload would publish it. Give the copy the ACL private, or make the source public first.",
      );
    const range = rangeIn(call, original.version.size);
    const target = original.dataKey === null ? found : yield* encryptedTarget(call, found);
    const [span, ...others] = chunkSpans(
      original.parts ?? [original.version],
      range.from,
      range.to,
    );
    const isWhole = span?.from === 0 && span.to === span.size && others.length === 0;
    const { parts, version } = original;
    const first = parts?.at(parts.indexOfByte(range.from)) ?? version;
    const ofClass = { isReduced: isReducedPartCopy(openUpload(call, named.upload), version) };
    const isShared =
      isWhole &&
      maySharePieces(version, range.to - range.from, ofClass) &&
      (original.dataKey ?? target.dataKey ?? call.audit()) === null &&
      (algorithm === null || algorithm === first.checksum?.algorithm);
    const piece = isShared ? first : undefined;
    const source = { ...original.named, isShared: piece !== undefined, keepsTags: false };
    if (piece === undefined || span === undefined) {
      const stored = yield* storePart(
        call,
        { ...target, ...ofClass },
        dataOf(call, original, range),
        range.to - range.from,
        source,
      );
      return result(stored, stored.done);
    }
    const { etag, checksum } = piece;
    const chunk = { id: span.id, size: span.size, holders: [] };
    return result(
      piece,
      yield* call.commit({
        kind: "part",
        ...named,
        etag,
        checksum,
        chunk,
        shards: [],
        source,
        digests: null,
        isEncrypted: false,
      }),
    );
  });
}

const isCopy = ({ headers }: S3Call): boolean => headers.has("x-amz-copy-source");

export const putObject = (call: S3Call): Task<S3Response> =>
  isCopy(call) ? copyObject(call) : receiveObject(call);

export const uploadPart = (call: S3Call): Task<S3Response> =>
  isCopy(call) ? copyPart(call) : receivePart(call);
