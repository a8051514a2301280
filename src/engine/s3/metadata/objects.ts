/**
 * Objects and their versions, as the leader changes them. The newest version of a key is its
 * `current` row, unless it is a delete marker. All other versions and all markers are `older` rows,
 * so that ListObjects never steps over them.
 */

import { hasAuditRecord } from "./audit/trail.ts";
import { type KeyResult, type MetadataTxn, NO_RESULT } from "./change.ts";
import type { CommandOf, CopySource, Deletion } from "./commands.ts";
import { recordChange } from "./feed/write.ts";
import {
  blockingLock,
  checkLockable,
  checkNewRetention,
  locksText,
  NO_LOCKS,
  newLocks,
  type RetentionOverride,
} from "./locks.ts";
import { LeaderRefusal } from "./refusal.ts";
import type { S3Rows } from "./rows.ts";
import {
  type Attributes,
  type Bucket,
  bucketRow,
  type Digest,
  inlineRow,
  isInline,
  type ObjectVersion,
  objectRow,
  parseStampId,
  rowKeys,
  stampRow,
  versionIdOf,
} from "./schema.ts";
import { plainSizeOf } from "./segments.ts";

type Content = Omit<ObjectVersion, "stamp" | "isNull" | "modifiedMs" | "auditSeq">;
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
  encryption: null,
  ...NO_LOCKS,
};

/**
 * A delete command stops after writing this many bytes, or after `PROMOTED_COUNT_MAX` keys have lost
 * their newest version. Otherwise deletes in a versioned bucket could exceed the size of a proposal.
 */
const DELETE_BYTES_MAX = 256 * 1_024;
const PROMOTED_COUNT_MAX = 64;

/** The newest noncurrent version or delete marker of a key with a stamp up to `stampMax`. */
function newestOlder(
  rows: S3Rows,
  bucket: number,
  key: string,
  stampMax = Number.MAX_SAFE_INTEGER,
): ObjectVersion | null {
  const row = rows.first(rowKeys.olderOf(bucket, key), rowKeys.older(bucket, key, stampMax));
  return row === null ? null : objectRow.decode(row.value);
}

/** The version with this ID, or the newest one. It may be a delete marker. */
export function findVersion(
  rows: S3Rows,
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

/** Returns the data of an object that is stored in the metadata, still encrypted if it was; otherwise null. */
export const inlineDataOf = (rows: S3Rows, version: ObjectVersion): Uint8Array | null =>
  isInline(version) ? (rows.get(rowKeys.inline(version.stamp), inlineRow)?.data ?? null) : null;

const rowOf = (bucket: number, key: string, { version, isCurrent }: Located): Uint8Array =>
  isCurrent ? rowKeys.current(bucket, key) : rowKeys.older(bucket, key, version.stamp);

function link({ rows, meter }: MetadataTxn, bucket: number, key: string, located: Located): void {
  const { version, isCurrent } = located;
  const row = rowOf(bucket, key, located);
  rows.put(row, objectRow.encode(version));
  if (version.isNull && !isCurrent)
    rows.put(rowKeys.nullVersion(bucket, key), stampRow.encode(version));
  if (!version.isMarker) meter.account(isCurrent ? "current" : "older", row, 1, version.size);
}

function unlink({ rows, meter }: MetadataTxn, bucket: number, key: string, located: Located): void {
  const { version, isCurrent } = located;
  const row = rowOf(bucket, key, located);
  rows.delete(row);
  if (version.isNull && !isCurrent) rows.delete(rowKeys.nullVersion(bucket, key));
  if (!version.isMarker) meter.account(isCurrent ? "current" : "older", row, -1, version.size);
}

function erase(change: MetadataTxn, bucket: number, key: string, found: Located): void {
  unlink(change, bucket, key, found);
  if (isInline(found.version)) change.rows.delete(rowKeys.inline(found.version.stamp));
  change.dropChunk(found.version.chunk);
  if (found.version.manifest !== null) change.dropManifest(found.version.manifest);
}

/** Makes this the newest version of the key. Without versioning it replaces the "null" version. */
export function addVersion(
  change: MetadataTxn,
  bucket: Bucket,
  key: string,
  content: Content,
  digests: readonly Digest[] | null,
  event: string,
): KeyResult {
  const { rows, stamp, timeMs } = change;
  const isNull = bucket.versioning !== "Enabled";
  const replaced = isNull ? findVersion(rows, bucket, key, "null") : null;
  if (replaced !== null) erase(change, bucket.id, key, replaced);
  const current =
    bucket.versioning === "" ? null : rows.get(rowKeys.current(bucket.id, key), objectRow);
  if (current !== null) {
    unlink(change, bucket.id, key, { version: current, isCurrent: true });
    link(change, bucket.id, key, { version: current, isCurrent: false });
  }
  const version = {
    ...content,
    stamp,
    isNull,
    modifiedMs: timeMs,
    auditSeq: null as number | null,
  };
  version.auditSeq = change.trail.recordVersion("put", key, version, digests);
  link(change, bucket.id, key, { version, isCurrent: !content.isMarker });
  const before = replaced?.isCurrent ? replaced.version : current;
  recordChange(change, bucket, event, key, version, before);
  const isNamed = !isNull || content.isMarker;
  return { versionId: isNamed ? versionIdOf(version) : "", isMarker: content.isMarker };
}

const matches = (wanted: string, { etag }: ObjectVersion): boolean =>
  wanted === "*" || wanted === etag;

export function checkConditions(
  rows: S3Rows,
  {
    bucketId,
    key,
    ifMatch,
    ifNoneMatch,
  }: Pick<CommandOf<"put">, "bucketId" | "key" | "ifMatch" | "ifNoneMatch">,
): void {
  if (ifMatch === null && ifNoneMatch === null) return;
  const current = rows.get(rowKeys.current(bucketId, key), objectRow);
  if (ifMatch !== null && current === null) throw new LeaderRefusal("NoSuchKey");
  if (current === null) return;
  if (ifMatch !== null && !matches(ifMatch, current)) throw new LeaderRefusal("PreconditionFailed");
  if (ifNoneMatch !== null && matches(ifNoneMatch, current))
    throw new LeaderRefusal("PreconditionFailed");
}

/** Returns a copy's source version. Refuses the copy if the source was replaced or deleted since it was read. */
export function requireCopySource(
  rows: S3Rows,
  { bucket: name, key, versionId, stamp }: CopySource,
): ObjectVersion {
  const bucket = rows.get(rowKeys.bucket(name), bucketRow);
  const version = bucket && findVersion(rows, bucket, key, versionId)?.version;
  if (version?.stamp !== stamp) throw new LeaderRefusal("ConditionalRequestConflict");
  return version;
}

export function putObject(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"put">,
): KeyResult {
  const { key, chunk, source, etag, checksum, isReduced, headers, acl, encryption } = command;
  const original = source && requireCopySource(change.rows, source);
  checkConditions(change.rows, command);
  const shared = source?.isShared === true ? original : null;
  if (shared !== null) change.requireAsSafe(shared, isReduced);
  // Add the reference before removing the old version, which may be the copy's source.
  if (shared === null) change.addChunk(command, isReduced);
  else change.share(shared);
  const data = shared === null ? command.inline : inlineDataOf(change.rows, shared);
  if (data !== null) change.rows.put(rowKeys.inline(change.stamp), inlineRow.encode({ data }));
  return addVersion(
    change,
    bucket,
    key,
    {
      isMarker: false,
      size:
        shared?.size ??
        plainSizeOf(data === null ? chunk : { size: data.length }, encryption !== null),
      etag,
      isReduced,
      headers,
      tags: original !== null && source?.keepsTags === true ? original.tags : command.tags,
      checksum,
      chunk: shared === null ? (chunk?.id ?? null) : shared.chunk,
      manifest: shared?.manifest ?? null,
      acl,
      encryption,
      ...newLocks(bucket, command, command.agreedMs),
    },
    command.digests,
    source === null ? "s3:ObjectCreated:Put" : "s3:ObjectCreated:Copy",
  );
}

/** Whether a delete's preconditions hold. As at AWS, one on the ETag needs an object, and those on size and time do not. */
function mayDelete(item: Deletion, found: ObjectVersion | undefined): boolean {
  if (item.ifStamp !== null) return found?.stamp === item.ifStamp;
  const isMissing = found === undefined || (found.isMarker && item.versionId === null);
  if (isMissing && item.ifMatch !== null) return false;
  if (found === undefined) return true;
  return (
    (item.ifMatch === null || matches(item.ifMatch, found)) &&
    (item.ifSize === null || item.ifSize === found.size) &&
    (item.ifModifiedS === null || item.ifModifiedS === Math.floor(found.modifiedMs / 1_000))
  );
}

/** Keys whose newest version a command has deleted, with the stamp that it had. */
type Headless = Map<string, number>;

/**
 * Deletes objects, and returns a result or an error code for each. It may stop early, and the sender
 * then resends the rest. A key's next version becomes current once, at the end: to look for it after
 * each item would step over all the rows deleted so far.
 */
export function deleteObjects(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"delete">,
): (KeyResult | string)[] {
  const { rows } = change;
  const results: (KeyResult | string)[] = [];
  const headless: Headless = new Map();
  for (const item of command.items) {
    const needsNewest = item.versionId === null || item.ifStamp !== null;
    const isFull = rows.writtenBytes >= DELETE_BYTES_MAX || headless.size >= PROMOTED_COUNT_MAX;
    if (isFull || (needsNewest && headless.has(item.key))) break;
    results.push(deleteObject(change, bucket, item, command, headless));
  }
  for (const [key, stamp] of headless) {
    const version = newestOlder(change.rows, bucket.id, key, stamp);
    if (version === null || version.isMarker) continue;
    unlink(change, bucket.id, key, { version, isCurrent: false });
    link(change, bucket.id, key, { version, isCurrent: true });
  }
  return results;
}

function deleteObject(
  change: MetadataTxn,
  bucket: Bucket,
  item: Deletion,
  release: RetentionOverride,
  headless: Headless,
): KeyResult | string {
  const { rows } = change;
  const { key, versionId } = item;
  const found = findVersion(rows, bucket, key, versionId);
  if (!mayDelete(item, found?.version)) return "PreconditionFailed";
  // Expiry names only noncurrent versions. This one has become current again since the scan.
  if (item.ifStamp !== null && versionId !== null && found?.isCurrent === true)
    return "PreconditionFailed";
  if (item.ifStamp !== null) change.trail.by = "lifecycle";
  const isConditional = (item.ifSize ?? item.ifModifiedS) !== null;
  if (found === null && isConditional) return NO_RESULT;
  if (versionId === null && bucket.versioning !== "")
    return addVersion(change, bucket, key, MARKER, null, "s3:ObjectRemoved:DeleteMarkerCreated");
  if (found === null) return versionId === null ? NO_RESULT : { versionId, isMarker: false };
  const lock = blockingLock(found.version, release);
  if (lock !== null) return lock;
  const { stamp, isMarker } = found.version;
  if (bucket.versioning !== "" && !headless.has(key)) {
    const isNewest =
      found.isCurrent ||
      (isMarker && findVersion(rows, bucket, key, null)?.version.stamp === stamp);
    if (isNewest) headless.set(key, stamp);
  }
  erase(change, bucket.id, key, found);
  const isBypassed = blockingLock(found.version, { ...release, bypasses: false }) !== null;
  change.trail.notBefore(release.agreedMs);
  change.trail.recordChange(
    "delete",
    key,
    found.version,
    isBypassed ? "retention bypassed" : undefined,
  );
  recordChange(change, bucket, "s3:ObjectRemoved:Delete", key, found.version, found.version);
  return versionId === null ? NO_RESULT : { versionId, isMarker };
}

const UPDATE_EVENTS = {
  tag: "s3:ObjectCreated:PutTagging",
  untag: "s3:ObjectCreated:DeleteTagging",
  retain: "s3:ObjectCreated:PutRetention",
  hold: "s3:ObjectCreated:PutLegalHold",
  "set-acl": "s3:ObjectAcl:Put",
} as const;

/** Changes attributes of a version in place, unless `changes` refuses. Its stamp and time stay. */
function updateVersion(
  change: MetadataTxn,
  bucket: Bucket,
  { kind, key, versionId }: CommandOf<"tag" | "set-acl" | "retain" | "hold">,
  changes: (version: ObjectVersion) => Partial<Attributes>,
  detail?: string,
): KeyResult {
  const { rows, trail } = change;
  const found = findVersion(rows, bucket, key, versionId);
  if (found === null) throw new LeaderRefusal(versionId === null ? "NoSuchKey" : "NoSuchVersion");
  if (found.version.isMarker) throw new LeaderRefusal("MethodNotAllowed");
  const version = { ...found.version, ...changes(found.version) };
  checkLockable(bucket, version);
  rows.put(rowOf(bucket.id, key, found), objectRow.encode(version));
  trail.recordChange(kind, key, version, detail);
  const isUntagged = kind === "tag" && version.tags.length === 0;
  recordChange(change, bucket, UPDATE_EVENTS[isUntagged ? "untag" : kind], key, version, null);
  return { versionId: bucket.versioning === "" ? "" : versionIdOf(version), isMarker: false };
}

export const tagObject = (
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"tag">,
): KeyResult => updateVersion(change, bucket, command, () => ({ tags: command.tags }));

export function setAcl(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"set-acl">,
): KeyResult {
  const { acl, ifStamp } = command;
  const changes = ({ stamp }: ObjectVersion): Partial<Attributes> => {
    if (ifStamp !== null && ifStamp !== stamp) throw new LeaderRefusal("PreconditionFailed");
    return { acl };
  };
  return updateVersion(change, bucket, command, changes, acl ?? undefined);
}

export function setRetention(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"retain">,
): KeyResult {
  const { retention } = command;
  const changes = (version: ObjectVersion): Partial<Attributes> => {
    checkNewRetention(version.retention, retention, command);
    return { retention };
  };
  change.trail.notBefore(command.agreedMs);
  const detail = locksText({ ...NO_LOCKS, retention }) ?? "retention removed";
  return updateVersion(change, bucket, command, changes, detail);
}

export function setLegalHold(
  change: MetadataTxn,
  bucket: Bucket,
  command: CommandOf<"hold">,
): KeyResult {
  const { isHeld } = command;
  return updateVersion(
    change,
    bucket,
    command,
    () => ({ isHeld }),
    locksText({ ...NO_LOCKS, isHeld }),
  );
}

/** Records the versions from before the audit that are still there, each once. */
export function adoptVersions(
  { rows, trail }: MetadataTxn,
  bucket: Bucket,
  { id, items, isLast }: CommandOf<"audit-adopt">,
): void {
  const { audit } = trail;
  if (audit?.id !== id || audit.phase !== "adopting") throw new LeaderRefusal("OperationAborted");
  trail.by = "cairn";
  for (const { key, versionId, stamp, digests } of items) {
    const found = findVersion(rows, bucket, key, versionId);
    if (found?.version.stamp !== stamp || hasAuditRecord(audit, found.version)) continue;
    const auditSeq = trail.recordVersion("adopt", key, found.version, digests);
    rows.put(rowOf(bucket.id, key, found), objectRow.encode({ ...found.version, auditSeq }));
  }
  if (isLast) trail.enter("ready");
}
