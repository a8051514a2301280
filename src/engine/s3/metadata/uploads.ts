/**
 * Multipart uploads, as the leader changes them. Each part is one chunk. Completing an upload
 * writes the object and removes the upload in one command, so no expiry can abort a finished object.
 * The rows of many parts outlast their upload. They then hold no reference, and later commands remove them.
 */
import { FREED_CHUNKS_MAX, type KeyResult, type MetadataTxn } from "./change.ts";
import { chunkAt } from "./chunk-table.ts";
import type { CommandOf } from "./commands.ts";
import { encryptsUploadsLate } from "./format.ts";
import { checkLockable, newLocks } from "./locks.ts";
import { encodedPartIn, manifestRow, PartList } from "./manifest.ts";
import { addVersion, checkConditions, requireCopySource } from "./objects.ts";
import { LeaderRefusal } from "./refusal.ts";
import { type Bucket, completedRow, partRow, rowKeys, type Upload, uploadRow } from "./schema.ts";
import { plainSizeOf } from "./segments.ts";

type Named = { readonly bucketId: number; readonly key: string; readonly upload: number };

const keyOf = ({ bucketId, key, upload }: Named): Uint8Array =>
  rowKeys.upload(bucketId, key, upload);

function openUpload({ rows }: MetadataTxn, named: Named): Upload {
  const upload = rows.get(keyOf(named), uploadRow);
  if (upload === null) throw new LeaderRefusal("NoSuchUpload");
  return upload;
}

/** Removes the upload, and frees the chunk of every part that is not in `kept`. */
function closeUpload(change: MetadataTxn, named: Named, kept: PartList): void {
  const { rows, meter } = change;
  const others: Uint8Array[] = [];
  let keptCount = 0;
  for (const { value } of rows.scan(rowKeys.partsOf(named.upload))) {
    if (kept.isInRow(keptCount, value)) keptCount++;
    else others.push(encodedPartIn(value));
  }
  if (keptCount < kept.length) throw new LeaderRefusal("InvalidPart");
  const unused = PartList.joined(others);
  meter.account("parts", keyOf(named), -(kept.length + unused.length), kept.size + unused.size);
  change.dropParts(unused);
  rows.delete(keyOf(named));
  removePartRows(change, named.upload);
}

function removePartRows({ rows }: MetadataTxn, upload: number): void {
  const prefix = rowKeys.partsOf(upload);
  for (const { key } of rows.page(prefix, prefix, FREED_CHUNKS_MAX)) rows.delete(key);
}

/** Removes some leftovers of an upload. The sender has seen that it is closed, and an upload never reopens. */
export function sweepUpload(change: MetadataTxn, upload: number): void {
  if (change.rows.has(rowKeys.dropped(upload))) change.shortenDropped(upload);
  else removePartRows(change, upload);
}

export function beginUpload(
  { rows, stamp, timeMs }: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"begin">,
): void {
  checkLockable(bucket, command);
  if (command.conditions !== null) checkConditions(rows, { ...command, ...command.conditions });
  const upload = { ...command, begunMs: timeMs, activeMs: timeMs };
  rows.put(keyOf({ ...command, upload: stamp }), uploadRow.encode(upload));
}

/** Gives an upload a data key, unless it has one. All parts of an object are encrypted, or none. */
export function encryptUpload(change: MetadataTxn, command: CommandOf<"encrypt-upload">): void {
  const { rows } = change;
  const upload = openUpload(change, command);
  if (upload.encryption !== null) return;
  if (rows.first(rowKeys.partsOf(command.upload)) !== null)
    throw new LeaderRefusal("InvalidRequest");
  rows.put(keyOf(command), uploadRow.encode({ ...upload, encryption: command.encryption }));
}

/** Whether a part that is copied from `source` is reduced. It is weaker than its source only if the upload asked for that. */
export const isReducedPartCopy = (
  upload: Pick<Upload, "isReduced" | "isReducedAsked">,
  source: { readonly isReduced: boolean },
): boolean => upload.isReduced && (upload.isReducedAsked || source.isReduced);

/**
 * Makes an upload standard, with the parts that it has, since no standard version may have a reduced
 * chunk. One that has too many parts for one command stays reduced, and only its copied parts are standard.
 */
function strengthened({ rows, chunks }: MetadataTxn, named: Named, upload: Upload): Upload {
  const prefix = rowKeys.partsOf(named.upload);
  const parts = rows.page(prefix, prefix, FREED_CHUNKS_MAX + 1);
  if (parts.length > FREED_CHUNKS_MAX) return upload;
  for (const { value } of parts) {
    const id = partRow.decode(value).chunk;
    const chunk = id === null ? null : chunkAt(rows, id);
    if (chunk?.isReduced === true) chunks.put({ ...chunk, isReduced: false }, chunk);
  }
  return { ...upload, isReduced: false };
}

export function putPart(change: MetadataTxn, command: CommandOf<"part">): void {
  const { rows, timeMs } = change;
  const { chunk, source } = command;
  const begun = openUpload(change, command);
  // The upload has got its data key while this part was written. The gateway repeats a copy, and the client any other.
  if (begun.encryption !== null && !command.isEncrypted && encryptsUploadsLate(rows))
    throw new LeaderRefusal(source === null ? "SlowDown" : "ConditionalRequestConflict");
  const original = source && requireCopySource(rows, source);
  const isReduced = original === null ? begun.isReduced : isReducedPartCopy(begun, original);
  const upload = isReduced === begun.isReduced ? begun : strengthened(change, command, begun);
  if (original !== null && source?.isShared === true) change.requireAsSafe(original, isReduced);
  // The chunks of a version never change, so the source still has the one that the sender saw.
  if (source?.isShared === true) change.share({ chunk: chunk?.id ?? null, manifest: null });
  else change.addChunk(command, isReduced);
  const key = rowKeys.part(command.upload, command.number);
  const replaced = rows.get(key, partRow);
  if (replaced !== null) {
    change.dropChunk(replaced.chunk);
    change.meter.account("parts", keyOf(command), -1, replaced.size);
  }
  const size = plainSizeOf(chunk, upload.encryption !== null);
  rows.put(key, partRow.encode({ ...command, size, chunk: chunk?.id ?? null, modifiedMs: timeMs }));
  change.meter.account("parts", keyOf(command), 1, size);
  rows.put(keyOf(command), uploadRow.encode({ ...upload, activeMs: timeMs }));
}

/** Completes an upload. The gateway has validated the list, so this checks only that no part was replaced since. */
export function completeUpload(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"complete">,
): KeyResult {
  const { rows, stamp, timeMs } = change;
  const { key, upload, parts, etag, checksum } = command;
  const done = rows.get(rowKeys.completed(upload), completedRow);
  if (done?.etag === etag && done.key === key && done.bucket === bucket.id)
    return { versionId: done.versionId, isMarker: false };
  const { isReduced, headers, tags, acl, encryption, retention, isHeld, conditions } = openUpload(
    change,
    command,
  );
  checkConditions(rows, command);
  if (conditions !== null) checkConditions(rows, { ...command, ...conditions });
  closeUpload(change, command, parts);
  rows.put(rowKeys.manifest(upload), manifestRow.encode({ parts }));
  const result = addVersion(
    change,
    bucket,
    key,
    {
      isMarker: false,
      size: parts.size,
      etag,
      isReduced,
      headers,
      tags,
      checksum,
      chunk: null,
      manifest: upload,
      acl,
      encryption,
      ...newLocks(bucket, { retention, isHeld }, command.agreedMs),
    },
    command.digests,
    "s3:ObjectCreated:CompleteMultipartUpload",
  );
  const answer = { bucket: bucket.id, key, etag, checksum, ...result, stamp, timeMs };
  rows.put(rowKeys.completed(upload), completedRow.encode(answer));
  return result;
}

export function abortUpload(
  change: MetadataTxn,
  command: CommandOf<"abort" | "expire-upload">,
): void {
  const { activeMs } = openUpload(change, command);
  if (command.kind === "expire-upload" && command.activeMs !== activeMs)
    throw new LeaderRefusal("PreconditionFailed");
  closeUpload(change, command, PartList.of([]));
}
