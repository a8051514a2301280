/**
 * Multipart uploads, as the master changes them. Each part is one chunk. Completing an upload
 * writes the object and removes the upload in one command, so no expiry can abort a finished object.
 */
import { mutant } from "../base/mutant.ts";
import { type Change, Refusal, type Result } from "./change.ts";
import type { CommandOf } from "./commands.ts";
import { addVersion, checkConditions } from "./objects.ts";
import {
  type Bucket,
  type ChunkId,
  completedRow,
  manifestRow,
  partRow,
  rowKeys,
  type Upload,
  uploadRow,
} from "./schema.ts";

type Named = { readonly bucketId: number; readonly key: string; readonly upload: number };

const keyOf = ({ bucketId, key, upload }: Named): Uint8Array =>
  rowKeys.upload(bucketId, key, upload);

function openUpload({ rows }: Change, named: Named): Upload {
  const upload = rows.get(keyOf(named), uploadRow);
  if (upload === null) throw new Refusal("NoSuchUpload");
  return upload;
}

/** Removes the upload and its parts, and frees every chunk that is not in `kept`. */
function closeUpload(change: Change, named: Named, kept: ReadonlySet<ChunkId | null>): void {
  for (const { key, value } of [...change.rows.scan(rowKeys.partsOf(named.upload))]) {
    const { chunk } = partRow.decode(value);
    if (!kept.has(chunk)) change.dropChunk(chunk);
    change.rows.delete(key);
  }
  change.rows.delete(keyOf(named));
}

export function beginUpload({ rows, stamp, timeMs }: Change, command: CommandOf<"begin">): void {
  const upload = { ...command, begunMs: timeMs, activeMs: timeMs };
  rows.put(keyOf({ ...command, upload: stamp }), uploadRow.encode(upload));
}

export function putPart(change: Change, command: CommandOf<"part">): void {
  const { rows, timeMs } = change;
  const { chunk } = command;
  const upload = openUpload(change, command);
  change.addChunk(chunk);
  const key = rowKeys.part(command.upload, command.number);
  change.dropChunk(rows.get(key, partRow)?.chunk ?? null);
  const part = { ...command, size: chunk?.size ?? 0, chunk: chunk?.id ?? null, modifiedMs: timeMs };
  rows.put(key, partRow.encode(part));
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
  const { isReduced, headers, tags, acl } = openUpload(change, command);
  checkConditions(rows, command);
  for (const { number, chunk } of parts) {
    const stored = rows.get(rowKeys.part(upload, number), partRow);
    if (stored?.chunk !== chunk && !mutant("table.parts-not-checked"))
      throw new Refusal("InvalidPart");
  }
  closeUpload(change, command, new Set(parts.map(({ chunk }) => chunk)));
  rows.put(rowKeys.manifest(upload), manifestRow.encode({ parts }));
  const result = addVersion(change, bucket, key, {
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
  });
  const answer = { bucket: bucket.id, key, etag, checksum, ...result, stamp, timeMs };
  rows.put(rowKeys.completed(upload), completedRow.encode(answer));
  return result;
}

export function abortUpload(change: Change, command: CommandOf<"abort" | "expire-upload">): void {
  const { activeMs } = openUpload(change, command);
  if (command.kind === "expire-upload" && command.activeMs !== activeMs)
    throw new Refusal("PreconditionFailed");
  closeUpload(change, command, new Set());
}
