/**
 * Multipart uploads. The gateway validates the list of a CompleteMultipartUpload and computes the
 * object's ETag and checksum, so that the leader only has to check that no part changed since.
 */

import { invariant } from "../../../base/invariant.ts";
import { catching, type Task } from "../../../host/task.ts";
import { readBarrier } from "../../chunks/deps.ts";
import type { CommandOf, CopySource } from "../../metadata/commands.ts";
import { encryptsUploadsLate, parseUploadId, uploadIdOf } from "../../metadata/format.ts";
import { manifestRow } from "../../metadata/manifest.ts";
import {
  type Checksum,
  completedRow,
  partRow,
  rowKeys,
  type Upload,
  uploadRow,
} from "../../metadata/schema.ts";
import {
  ALGORITHM_NAMES,
  type Algorithm,
  checksumHeaderOf,
  checksumIn,
  checksumType,
  isCrc,
  parseAlgorithm,
} from "../../protocol/checksums.ts";
import { S3Error } from "../../protocol/errors.ts";
import type { XmlListItem } from "../../protocol/plans.ts";
import { parseS3Count, type S3Response } from "../../protocol/request.ts";
import { digestsOfParts } from "../audit/digests.ts";
import { readLongList } from "../body/long-lists.ts";
import type { BodySource } from "../body/payload.ts";
import { element, isoTime, leaf, xmlResponse } from "../body/xml.ts";
import type { S3Call } from "../call.ts";
import { OBJECT_BYTES_MAX } from "../call.ts";
import {
  checkCustomerKey,
  clusterSealer,
  type DataKey,
  dataKeyOf,
  newDataKey,
  setEncryptionHeaders,
  wrapDataKey,
  wrappingKeyFor,
} from "../data/encryption.ts";
import {
  checkQuota,
  type ObjectSums,
  PART_CHECKSUM,
  type StoredObject,
  storeData,
} from "../data/object-data.ts";
import { checkSameLocks } from "../lock/headers.ts";
import { attributesIn, NO_CONTENT, OWNER, storageClassOf, writeConditions } from "./attributes.ts";
import {
  etagOf,
  manifestOf,
  matchListedParts,
  objectChecksum,
  uploadedParts,
} from "./listed-parts.ts";
import { checksumXml, partNumberOf } from "./object-read.ts";
import { dataPayload } from "./object-write.ts";
import { rethrowAsRace, retryOnRace } from "./races.ts";
import { startKeepAlive } from "./slow-answer.ts";
import { asksReducedUpload } from "./storage-class.ts";

const PARTS_PAGE = 1_000;

const typeText = ({ isFullObject }: Pick<Upload, "isFullObject">): string =>
  isFullObject ? "FULL_OBJECT" : "COMPOSITE";

function uploadIn({ query }: S3Call): number {
  const id = parseUploadId(query.get("uploadId") ?? "");
  if (id === null) throw new S3Error("NoSuchUpload");
  return id;
}

export function openUpload(call: S3Call, id: number): Upload {
  const key = rowKeys.upload(call.bucket.id, call.key, id);
  const upload = call.read((rows) => rows.get(key, uploadRow));
  if (upload === null) throw new S3Error("NoSuchUpload");
  return upload;
}

export function* createUpload(call: S3Call): Task<S3Response> {
  const { headers, key, bucketName } = call;
  const [name, type] = [
    headers.get(checksumHeaderOf("algorithm")),
    headers.get(checksumHeaderOf("type")),
  ];
  const algorithm = name === undefined ? null : parseAlgorithm(name);
  const isFullObject = type === undefined ? algorithm === "CRC64NVME" : type === "FULL_OBJECT";
  const isPossible =
    algorithm !== null && (isFullObject ? isCrc(algorithm) : algorithm !== "CRC64NVME");
  if (type !== undefined && (!isPossible || type !== typeText({ isFullObject })))
    throw new S3Error("InvalidRequest", "The checksum type does not suit the checksum algorithm.");
  const { random } = call.services;
  const sealer = wrappingKeyFor(call);
  const conditions = writeConditions(call);
  const upload = {
    ...attributesIn(call),
    conditions: (conditions.ifMatch ?? conditions.ifNoneMatch) === null ? null : conditions,
    algorithm: algorithm ?? "",
    isFullObject,
    isReducedAsked: asksReducedUpload(call),
    encryption: wrapDataKey(newDataKey(sealer, random), random),
  };
  const { stamp } = yield* call.commit({ kind: "begin", ...call.inBucket, key, ...upload });
  setEncryptionHeaders(call, sealer);
  if (algorithm !== null) {
    call.responseHeaders[checksumHeaderOf("algorithm")] = algorithm;
    call.responseHeaders[checksumHeaderOf("type")] = typeText(upload);
  }
  return xmlResponse(
    "InitiateMultipartUploadResult",
    leaf("Bucket", bucketName),
    leaf("Key", key),
    leaf(
      "UploadId",
      call.services.table.deps.read((rows) => uploadIdOf(rows, stamp)),
    ),
  );
}

/** The part that a request writes, and what its upload demands of it. */
export type PartTarget = {
  readonly acl: string | null;
  readonly named: Pick<
    CommandOf<"part">,
    "by" | "bucket" | "bucketId" | "key" | "upload" | "number"
  >;
  readonly algorithm: Algorithm | null;
  readonly dataKey: DataKey | null;
  readonly isReduced: boolean;
};

export function partTargetOf(call: S3Call): PartTarget {
  const number = partNumberOf(call.query.get("partNumber"));
  if (number === null) throw new S3Error("InvalidArgument", "partNumber is missing.");
  const upload = uploadIn(call);
  const { algorithm, encryption, isReduced, acl } = openUpload(call, upload);
  return {
    acl,
    isReduced,
    named: { ...call.inBucket, key: call.key, upload, number },
    algorithm: algorithm === "" ? null : parseAlgorithm(algorithm),
    dataKey: dataKeyOf(call, encryption, "part"),
  };
}

/**
 * Gives SSE-S3 to an upload that has no encryption, before an encrypted object is copied into it. Clients
 * copy a large object in parts, and begin the upload without a word about their source.
 */
export function* encryptedTarget(call: S3Call, target: PartTarget): Task<PartTarget> {
  if (target.dataKey !== null || !call.read(encryptsUploadsLate)) return target;
  const { random } = call.services;
  const encryption = wrapDataKey(newDataKey(clusterSealer(call), random), random);
  invariant(encryption !== null, "a sealer gives a data key");
  yield* catching(call.commit({ kind: "encrypt-upload", ...target.named, encryption }), (error) => {
    if (!(error instanceof S3Error) || error.code !== "InvalidRequest") throw error;
    throw new S3Error(
      "InvalidRequest",
      "The source is encrypted, and this upload has parts that are not. Ask for encryption when you create the upload.",
    );
  });
  yield* readBarrier(call.services.table.deps);
  const encrypted = partTargetOf(call);
  invariant(encrypted.dataKey !== null, "an upload keeps its data key");
  return encrypted;
}

export function storePart(
  call: S3Call,
  { named, algorithm, dataKey, isReduced }: PartTarget,
  data: BodySource,
  size: number,
  source: CopySource | null,
): Task<StoredObject> {
  if (algorithm !== null && (data.algorithm ?? algorithm) !== algorithm)
    throw new S3Error("InvalidRequest", `The upload was created for ${algorithm} checksums.`);
  checkQuota(
    call,
    size,
    (rows) => rows.get(rowKeys.part(named.upload, named.number), partRow)?.size ?? 0,
  );
  return storeData(call, data, {
    algorithm: algorithm ?? data.algorithm,
    dataKey,
    isPart: true,
    isReduced,
    command: ({ chunk, shards, digests }, summary) => ({
      kind: "part",
      ...named,
      ...summary,
      chunk,
      shards,
      source,
      digests,
      isEncrypted: dataKey !== null && call.read(encryptsUploadsLate),
    }),
  });
}

export function* receivePart(call: S3Call): Task<S3Response> {
  const target = partTargetOf(call);
  const payload = dataPayload(call);
  const { etag, checksum } = yield* storePart(call, target, payload, payload.length ?? 0, null);
  const shown = (target.algorithm ?? payload.algorithm) && checksum;
  const sums = shown === null ? {} : { [checksumHeaderOf(shown.algorithm)]: shown.value };
  return { status: 200, headers: { etag: `"${etag}"`, ...sums } };
}

function checkObject({ headers }: S3Call, checksum: Checksum | null, size: number): void {
  if (size > OBJECT_BYTES_MAX) throw new S3Error("EntityTooLarge");
  const sizeName = "x-amz-mp-object-size";
  if ((parseS3Count(sizeName, headers.get(sizeName)) ?? size) !== size)
    throw new S3Error("InvalidRequest", `${sizeName} is not the size of the parts.`);
  const given = checksumIn(headers);
  if (given === null) return;
  const values = [checksum?.value, checksum?.value.replace(/-.*/, "")];
  if (given.algorithm !== checksum?.algorithm || !values.includes(given.value))
    throw new S3Error(
      "BadDigest",
      `The ${given.algorithm} you specified does not match the parts.`,
    );
}

export function* completeUpload(call: S3Call): Task<S3Response> {
  const id = uploadIn(call);
  const { items } = yield* readLongList(call, "CompleteMultipartUpload");
  return yield* retryOnRace(call, "A part was replaced during the completion.", () =>
    completeListed(call, id, items),
  );
}

function* completeListed(
  call: S3Call,
  id: number,
  listed: readonly XmlListItem[],
): Task<S3Response> {
  const { key, bucket } = call;
  const uploadKey = rowKeys.upload(bucket.id, key, id);
  const stored = call.read((rows) => rows.has(uploadKey)) ? yield* uploadedParts(call, id) : [];
  const upload = call.read((rows) => rows.get(uploadKey, uploadRow));
  if (upload === null) {
    const { completed, kept } = call.read((rows) => ({
      completed: rows.get(rowKeys.completed(id), completedRow),
      kept: rows.has(rowKeys.dropped(id)) ? null : rows.get(rowKeys.manifest(id), manifestRow),
    }));
    const isRepeat = completed?.bucket === bucket.id && completed.key === key;
    if (
      !isRepeat ||
      (kept && etagOf(yield* matchListedParts(call, listed, kept.parts)) !== completed.etag)
    )
      throw new S3Error("NoSuchUpload");
    if (completed.versionId !== "") call.responseHeaders["x-amz-version-id"] = completed.versionId;
    return completion(call, completed, namesChecksum(call, listed));
  }
  checkCustomerKey(call, upload.encryption);
  checkSameLocks(call.headers, upload);
  using _ = startKeepAlive(call, upload.encryption);
  const parts = yield* matchListedParts(call, listed, stored);
  const result = { etag: etagOf(parts), checksum: yield* objectChecksum(call, upload, parts) };
  const size = parts.reduce((sum, part) => sum + part.size, 0);
  checkObject(call, result.checksum, size);
  const type = call.headers.get(checksumHeaderOf("type"));
  if (type !== undefined && upload.algorithm !== "" && type !== typeText(upload))
    throw new S3Error(
      "BadDigest",
      `The upload was created with the checksum type ${typeText(upload)}.`,
    );
  const named = { ...call.inBucket, key, upload: id };
  const conditions = writeConditions(call);
  const digests = call.audit() && (yield* digestsOfParts(call.services, upload, parts));
  const committing = call.commit({
    kind: "complete",
    ...named,
    parts: yield* manifestOf(call, parts),
    ...result,
    ...conditions,
    digests,
    agreedMs: null,
  });
  yield* catching(committing, rethrowAsRace("InvalidPart"));
  setEncryptionHeaders(call, upload.encryption);
  return completion(call, result, upload.algorithm !== "" || namesChecksum(call, listed));
}

const namesChecksum = ({ headers }: S3Call, listed: readonly XmlListItem[]): boolean =>
  ALGORITHM_NAMES.some(
    (name) => headers.has(checksumHeaderOf(name)) || listed[0]?.[`Checksum${name}`],
  );

/**
 * Builds the completion's response. Only a client that uses checksums gets the default one, which
 * MinIO's Java client cannot parse.
 */
function completion(
  call: S3Call,
  { etag, checksum: stored }: ObjectSums,
  usesChecksums: boolean,
): S3Response {
  const checksum = usesChecksums || stored?.algorithm !== PART_CHECKSUM ? stored : null;
  return xmlResponse(
    "CompleteMultipartUploadResult",
    leaf("Location", call.urlOf(call.key)),
    leaf("Bucket", call.bucketName),
    leaf("Key", call.key),
    leaf("ETag", `"${etag}"`),
    checksumXml(checksum),
    leaf("ChecksumType", checksum && checksumType(checksum)),
  );
}

export function* abortUpload(call: S3Call): Task<S3Response> {
  yield* call.commit({ kind: "abort", ...call.inBucket, key: call.key, upload: uploadIn(call) });
  return NO_CONTENT();
}

export const uploadXml = (upload: Upload): string =>
  element("Initiator", OWNER) +
  element("Owner", OWNER) +
  leaf("StorageClass", storageClassOf(upload)) +
  (upload.algorithm === ""
    ? ""
    : leaf("ChecksumAlgorithm", upload.algorithm) + leaf("ChecksumType", typeText(upload)));

export function listParts(call: S3Call): S3Response {
  const { query } = call;
  const id = uploadIn(call);
  const upload = openUpload(call, id);
  checkCustomerKey(call, upload.encryption);
  const marker = parseS3Count("part-number-marker", query.get("part-number-marker")) ?? 0;
  const countMax = Math.min(
    parseS3Count("max-parts", query.get("max-parts")) ?? PARTS_PAGE,
    PARTS_PAGE,
  );
  const found = call.read((rows) =>
    rows.page(rowKeys.partsOf(id), rowKeys.part(id, marker + 1), countMax + 1),
  );
  const parts = found.slice(0, countMax).map(({ value }) => partRow.decode(value));
  // Some SDKs require a next marker on a first page, which MinIO's for Java asks for with the marker 0.
  // JavaScript's sends the text back for as long as it gets one, so "00" lets it end.
  const given = query.get("part-number-marker") ?? "";
  const markerOfEmptyPage = given === "" || given === "0" ? `0${given}` : null;
  return xmlResponse(
    "ListPartsResult",
    leaf("Bucket", call.bucketName),
    leaf("Key", call.key),
    leaf("UploadId", query.get("uploadId")),
    uploadXml(upload),
    leaf("PartNumberMarker", marker),
    leaf("NextPartNumberMarker", parts.at(-1)?.number ?? markerOfEmptyPage),
    leaf("MaxParts", countMax),
    leaf("IsTruncated", found.length > countMax),
    ...parts.map((part) =>
      element(
        "Part",
        leaf("PartNumber", part.number),
        leaf("LastModified", isoTime(part.modifiedMs)),
        leaf("ETag", `"${part.etag}"`),
        leaf("Size", part.size),
        upload.algorithm === "" ? "" : checksumXml(part.checksum),
      ),
    ),
  );
}
