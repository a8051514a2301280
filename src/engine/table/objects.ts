/**
 * Objects and their versions, as the master changes them. The newest version of a key is its
 * `current` row, unless it is a delete marker. All other versions and all markers are `older` rows,
 * so that ListObjects never steps over them.
 */
import { mutant } from "../base/mutant.ts";
import { type Change, NO_RESULT, Refusal, type Result } from "./change.ts";
import type { CommandOf, Deletion } from "./commands.ts";
import type { Rows } from "./rows.ts";
import {
  type Attributes,
  type Bucket,
  type ObjectVersion,
  objectRow,
  parseStampId,
  rowKeys,
  stampRow,
  versionIdOf,
} from "./schema.ts";

type Content = Omit<ObjectVersion, "stamp" | "isNull" | "modifiedMs">;
type Located = { readonly version: ObjectVersion; readonly isCurrent: boolean };

const MARKER: Content = {
  isMarker: true,
  size: 0,
  etag: "",
  isReduced: false,
  headers: [],
  tags: [],
  checksum: null,
  chunk: null,
  manifest: null,
  acl: null,
};

function newestOlder(rows: Rows, bucket: number, key: string): ObjectVersion | null {
  const row = rows.first(rowKeys.olderOf(bucket, key));
  return row === null ? null : objectRow.decode(row.value);
}

/** The version with this ID, or the newest one. It may be a delete marker. */
export function findVersion(
  rows: Rows,
  { id: bucket, versioning }: Bucket,
  key: string,
  versionId: string | null,
): Located | null {
  const current = rows.get(rowKeys.current(bucket, key), objectRow);
  if (current !== null && (versionId === null || versionId === versionIdOf(current)))
    return { version: current, isCurrent: true };
  if (versioning === "") return null;
  if (versionId === null) {
    const version = newestOlder(rows, bucket, key);
    return version && { version, isCurrent: false };
  }
  const stamp =
    versionId === "null"
      ? (rows.get(rowKeys.nullVersion(bucket, key), stampRow)?.stamp ?? null)
      : parseStampId(versionId);
  const version = stamp === null ? null : rows.get(rowKeys.older(bucket, key, stamp), objectRow);
  return version !== null && versionIdOf(version) === versionId
    ? { version, isCurrent: false }
    : null;
}

function link(rows: Rows, bucket: number, key: string, { version, isCurrent }: Located): void {
  const value = objectRow.encode(version);
  if (isCurrent) rows.put(rowKeys.current(bucket, key), value);
  else {
    rows.put(rowKeys.older(bucket, key, version.stamp), value);
    if (version.isNull) rows.put(rowKeys.nullVersion(bucket, key), stampRow.encode(version));
  }
}

function unlink(rows: Rows, bucket: number, key: string, { version, isCurrent }: Located): void {
  if (isCurrent) rows.delete(rowKeys.current(bucket, key));
  else {
    rows.delete(rowKeys.older(bucket, key, version.stamp));
    if (version.isNull) rows.delete(rowKeys.nullVersion(bucket, key));
  }
}

function erase(change: Change, bucket: number, key: string, found: Located): void {
  unlink(change.rows, bucket, key, found);
  if (!mutant("table.old-chunk-kept")) change.dropChunk(found.version.chunk);
  if (found.version.manifest !== null) change.dropManifest(found.version.manifest);
}

/** Makes this the newest version of the key. Without versioning it replaces the "null" version. */
export function addVersion(change: Change, bucket: Bucket, key: string, content: Content): Result {
  const { rows, stamp, timeMs } = change;
  const isNull = bucket.versioning !== "Enabled";
  const replaced = isNull ? findVersion(rows, bucket, key, "null") : null;
  if (replaced !== null) erase(change, bucket.id, key, replaced);
  const current =
    bucket.versioning === "" ? null : rows.get(rowKeys.current(bucket.id, key), objectRow);
  if (current !== null) {
    unlink(rows, bucket.id, key, { version: current, isCurrent: true });
    link(rows, bucket.id, key, { version: current, isCurrent: false });
  }
  const version = { ...content, stamp, isNull, modifiedMs: timeMs };
  link(rows, bucket.id, key, { version, isCurrent: !content.isMarker });
  const isNamed = !isNull || content.isMarker;
  return { versionId: isNamed ? versionIdOf(version) : "", isMarker: content.isMarker };
}

const matches = (wanted: string, { etag }: ObjectVersion): boolean =>
  wanted === "*" || wanted === etag;

export function checkConditions(
  rows: Rows,
  { bucketId, key, ifMatch, ifNoneMatch }: CommandOf<"put" | "complete">,
): void {
  if (ifMatch === null && ifNoneMatch === null) return;
  const current = rows.get(rowKeys.current(bucketId, key), objectRow);
  if (ifMatch !== null && current === null) throw new Refusal("NoSuchKey");
  if (current === null) return;
  if (ifMatch !== null && !matches(ifMatch, current)) throw new Refusal("PreconditionFailed");
  if (ifNoneMatch !== null && matches(ifNoneMatch, current))
    throw new Refusal("PreconditionFailed");
}

export function putObject(change: Change, bucket: Bucket, command: CommandOf<"put">): Result {
  const { key, chunk, etag, checksum, isReduced, headers, tags, acl } = command;
  checkConditions(change.rows, command);
  change.addChunk(chunk);
  return addVersion(change, bucket, key, {
    isMarker: false,
    size: chunk?.size ?? 0,
    etag,
    isReduced,
    headers,
    tags,
    checksum,
    chunk: chunk?.id ?? null,
    manifest: null,
    acl,
  });
}

/** As in S3, conditions on ETag, size and time hold for a key or version that does not exist. */
function mayDelete(item: Deletion, found: ObjectVersion | undefined): boolean {
  if (item.ifStamp !== null) return found?.stamp === item.ifStamp;
  if (found === undefined) return true;
  return (
    (item.ifMatch === null || matches(item.ifMatch, found)) &&
    (item.ifSize === null || item.ifSize === found.size) &&
    (item.ifModifiedS === null || item.ifModifiedS === Math.floor(found.modifiedMs / 1_000))
  );
}

/** Returns null, and changes nothing, if a condition fails. */
export function deleteObject(change: Change, bucket: Bucket, item: Deletion): Result | null {
  const { rows } = change;
  const { key, versionId } = item;
  const found = findVersion(rows, bucket, key, versionId);
  if (!mayDelete(item, found?.version)) return null;
  // Expiry names only noncurrent versions. This one has become current again since the scan.
  if (item.ifStamp !== null && versionId !== null && found?.isCurrent === true) return null;
  const isConditional = (item.ifMatch ?? item.ifSize ?? item.ifModifiedS) !== null;
  if (found === null && isConditional) return NO_RESULT;
  if (versionId === null && bucket.versioning !== "")
    return addVersion(change, bucket, key, MARKER);
  if (found !== null) erase(change, bucket.id, key, found);
  if (versionId === null) return NO_RESULT;
  const next = found === null ? null : findVersion(rows, bucket, key, null);
  if (next !== null && !next.isCurrent && !next.version.isMarker) {
    unlink(rows, bucket.id, key, next);
    link(rows, bucket.id, key, { version: next.version, isCurrent: true });
  }
  return { versionId, isMarker: found?.version.isMarker === true };
}

/** Changes attributes of a version in place. Its stamp and time stay. */
function amend(
  { rows }: Change,
  bucket: Bucket,
  { key, versionId }: CommandOf<"tag" | "set-acl">,
  ifStamp: number | null,
  changed: Partial<Attributes>,
): Result {
  const found = findVersion(rows, bucket, key, versionId);
  if (found === null) throw new Refusal(versionId === null ? "NoSuchKey" : "NoSuchVersion");
  if (found.version.isMarker) throw new Refusal("MethodNotAllowed");
  if (ifStamp !== null && ifStamp !== found.version.stamp) throw new Refusal("PreconditionFailed");
  link(rows, bucket.id, key, { ...found, version: { ...found.version, ...changed } });
  return { versionId: bucket.versioning === "" ? "" : versionIdOf(found.version), isMarker: false };
}

export const tagObject = (change: Change, bucket: Bucket, command: CommandOf<"tag">): Result =>
  amend(change, bucket, command, null, { tags: command.tags });

export const setAcl = (change: Change, bucket: Bucket, command: CommandOf<"set-acl">): Result =>
  amend(change, bucket, command, command.ifStamp, { acl: command.acl });
