/**
 * Multipart uploads, as the master changes them. Each part is one chunk. Completing an upload
 * writes the object and removes the upload in one command, so no expiry can abort a finished object.
 */
import type { Change, Result } from "./change.ts";
import type { CommandOf } from "./commands.ts";
import { checkLockable, newLocks } from "./locks.ts";
import { addVersion, checkConditions, sourceOf } from "./objects.ts";
import { Refusal } from "./refusal.ts";
import {
  type Bucket,
  completedRow,
  manifestRow,
  type Part,
  partRow,
  rowKeys,
  type Upload,
  uploadRow,
} from "./schema.ts";
import { dataSizeOf } from "./segments.ts";

type Named = { readonly bucketId: number; readonly key: string; readonly upload: number };

const keyOf = ({ bucketId, key, upload }: Named): Uint8Array =>
  rowKeys.upload(bucketId, key, upload);

function openUpload({ rows }: Change, named: Named): Upload {
  const upload = rows.get(keyOf(named), uploadRow);
  if (upload === null) throw new Refusal("NoSuchUpload");
  return upload;
}

/** Removes the upload and its parts, and frees the chunk of every part that is not in `kept`. */
function closeUpload(change: Change, named: Named, kept: readonly Part[]): void {
  const row = keyOf(named);
  const unseen = new Map(kept.map(({ number, chunk }) => [number, chunk]));
  let isIntact = true;
  for (const { key, value } of [...change.rows.scan(rowKeys.partsOf(named.upload))]) {
    const { number, chunk, size } = partRow.decode(value);
    if (!unseen.has(number)) change.dropChunk(chunk);
    else isIntact &&= unseen.get(number) === chunk;
    unseen.delete(number);
    change.rows.delete(key);
    change.meter.note("parts", row, -1, size);
  }
  if (!isIntact || unseen.size > 0) throw new Refusal("InvalidPart");
  change.rows.delete(row);
}

export function beginUpload(
  { rows, stamp, timeMs }: Change,
  bucket: Bucket,
  command: CommandOf<"begin">,
): void {
  checkLockable(bucket, command);
  const upload = { ...command, begunMs: timeMs, activeMs: timeMs };
  rows.put(keyOf({ ...command, upload: stamp }), uploadRow.encode(upload));
}

export function putPart(change: Change, command: CommandOf<"part">): void {
  const { rows, timeMs } = change;
  const { chunk, source } = command;
  const upload = openUpload(change, command);
  if (source !== null) sourceOf(rows, source);
  // The chunks of a version never change, so the source still has the one that the sender saw.
  if (source?.isShared === true) change.share({ chunk: chunk?.id ?? null, manifest: null });
  else change.addChunk(chunk);
  const key = rowKeys.part(command.upload, command.number);
  const replaced = rows.get(key, partRow);
  if (replaced !== null) {
    change.dropChunk(replaced.chunk);
    change.meter.note("parts", keyOf(command), -1, replaced.size);
  }
  const size = dataSizeOf(chunk, upload.encryption !== null);
  rows.put(key, partRow.encode({ ...command, size, chunk: chunk?.id ?? null, modifiedMs: timeMs }));
  change.meter.note("parts", keyOf(command), 1, size);
  rows.put(keyOf(command), uploadRow.encode({ ...upload, activeMs: timeMs }));
}

/** The gateway has validated the list. The master checks that no part was replaced since. */
export function completeUpload(
  change: Change,
  bucket: Bucket,
  command: CommandOf<"complete">,
): Result {
  const { rows, stamp, timeMs } = change;
  const { key, upload, parts, etag, checksum } = command;
  const done = rows.get(rowKeys.completed(upload), completedRow);
  if (done?.etag === etag && done.key === key && done.bucket === bucket.id)
    return { versionId: done.versionId, isMarker: false };
  const { isReduced, headers, tags, acl, encryption, retention, isHeld } = openUpload(
    change,
    command,
  );
  checkConditions(rows, command);
  closeUpload(change, command, parts);
  rows.put(rowKeys.manifest(upload), manifestRow.encode({ parts }));
  const result = addVersion(
    change,
    bucket,
    key,
    {
      isMarker: false,
      size: parts.reduce((sum, { size }) => sum + size, 0),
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
  );
  const answer = { bucket: bucket.id, key, etag, checksum, ...result, stamp, timeMs };
  rows.put(rowKeys.completed(upload), completedRow.encode(answer));
  return result;
}

export function abortUpload(change: Change, command: CommandOf<"abort" | "expire-upload">): void {
  const { activeMs } = openUpload(change, command);
  if (command.kind === "expire-upload" && command.activeMs !== activeMs)
    throw new Refusal("PreconditionFailed");
  closeUpload(change, command, []);
}
