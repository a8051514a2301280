/**
 * The metadata changes that a gateway sends to the leader. A command names
 * chunks, and carries only the data of an inline object. `by` is the access key that asked, so that the leader can
 * refuse a key that the sending node does not yet know to be revoked; it is empty for a node's own work.
 */

import {
  addedField,
  addedFlag,
  addedList,
  bytes,
  flag,
  list,
  type MessageOf,
  messages,
  nullable,
  struct,
  text,
  u8,
  u32,
  u53,
} from "../../wire/codec.ts";
import { AUDIT_ITEMS_MAX, chunkId, DELETE_COUNT_MAX } from "../../wire/s3-messages.ts";
import {
  copyPurpose,
  eventRules,
  progressFields,
  relayed,
  SUBSCRIBERS_MAX,
  SWEPT_COUNT_MAX,
  subscriberKind,
  subscriberName,
  subscriberRef,
  WEBHOOKS_MAX,
} from "./feed/schema.ts";
import { watermarkFields } from "./feed/watermarks.ts";
import { identityWrites } from "./identities.ts";
import { partList } from "./manifest.ts";
import type { RowGuard } from "./rows.ts";
import {
  aclName,
  attributeFields,
  auditKeyFields,
  author,
  bucketLock,
  bucketName,
  checksum,
  conditions,
  digests,
  encryption,
  format3Fields,
  grants,
  holders,
  inlineData,
  isReducedAsked,
  keyName,
  nodeName,
  OBJECT_KEY_BYTES_MAX,
  objectKey,
  openings,
  pairs,
  retention,
  retentionRule,
  SETTING_NAMES,
  secretFields,
  secretId,
  settingJson,
  shardPlace,
  shards,
  uploadConditions,
  uploadFields,
  versioning,
} from "./schema.ts";

const accessKey = text(128);
const sealed = bytes(256);
const settingName = text(32);
const etag = text(64);
const versionId = nullable(text(16));
/** The fields of a command on a bucket. The ID distinguishes it from an earlier bucket of the same name. */
const inBucket = { by: author, bucket: bucketName, bucketId: u53 };
const ofUpload = { ...inBucket, key: objectKey, upload: u53 };
const chunk = nullable(struct({ id: chunkId, size: u53, holders }));
/**
 * The version that a copy has read. The copy is committed only while that is still there.
 * `isShared`: the command's data is that of the source, and not a new chunk.
 */
const source = struct({
  bucket: bucketName,
  key: objectKey,
  versionId,
  stamp: u53,
  isShared: flag,
  keepsTags: flag,
});
const copied = { source: addedField(3, source) };
/** The digests of the body or of each part, in an audited bucket. A customer key leaves them empty. */
const digested = { digests: addedField(5, digests) };
/** The time on which the voters agree, in a bucket with Object Lock. `chunks/clock.ts` fills it in. */
const dated = { agreedMs: addedField(8, u53) };
/** The fields that let a command end a retention: the agreed time, and an authorised governance bypass. */
const release = { ...dated, bypasses: addedField(9, flag) };
const adopted = struct({ key: objectKey, versionId: text(16), stamp: u53, digests });
const deletion = struct({
  key: objectKey,
  versionId,
  ifMatch: nullable(etag),
  ifSize: nullable(u53),
  ifModifiedS: nullable(u53),
  /** If set, only the version with this stamp is deleted. Lifecycle expiry uses it to spare newer writes. */
  ifStamp: nullable(u53),
});

export const commands = messages({
  boot: [1, { node: nodeName }],
  floor: [2, { boot: u53, floor: u53 }],
  /** Invalidates the chunk IDs of a vanished node's process, so that its uncommitted chunks become garbage. */
  fence: [3, { boot: u53 }],
  /** Lists a node's copy or shard. `guard` is a fresh chunk ID, by which the sender can void a late command. */
  placed: [
    4,
    {
      guard: chunkId,
      chunk: chunkId,
      node: nodeName,
      replaces: holders,
      shard: addedField(1, shardPlace),
      /** The chunk's nodes that do not answer. No old file is dropped on the strength of theirs. */
      down: addedList(2, holders),
    },
  ],
  /** Removes a batch of a finished or aborted upload's leftovers: its part rows, or its unused chunks. */
  "drop-manifest": [5, { upload: u53 }],
  "forget-completed": [6, { uploads: list(u53, DELETE_COUNT_MAX) }],
  "expire-upload": [7, { bucketId: u53, key: objectKey, upload: u53, activeMs: u53 }],
  "create-key": [8, { accessKey, sealed, grants, name: addedField(1, keyName) }],
  "revoke-key": [9, { accessKey }],
  "create-bucket": [
    10,
    {
      by: author,
      bucket: bucketName,
      isPublic: flag,
      settings: addedField(
        1,
        list(struct({ name: settingName, json: settingJson }), SETTING_NAMES.length),
      ),
      lock: bucketLock,
    },
  ],
  "delete-bucket": [11, inBucket],
  "set-bucket": [12, { ...inBucket, versioning: nullable(versioning), isPublic: nullable(flag) }],
  configure: [13, { ...inBucket, name: settingName, json: nullable(settingJson) }],
  put: [
    14,
    {
      ...inBucket,
      key: objectKey,
      ...attributeFields,
      etag,
      checksum,
      chunk,
      ...conditions,
      ...format3Fields,
      ...copied,
      /** The data of an inline object, in place of `chunk`. */
      inline: addedField(4, inlineData),
      ...digested,
      ...dated,
      shards,
    },
  ],
  delete: [15, { ...inBucket, items: list(deletion, DELETE_COUNT_MAX), ...release, ...relayed }],
  tag: [16, { ...inBucket, key: objectKey, versionId, tags: pairs, ...relayed }],
  begin: [
    17,
    {
      ...inBucket,
      key: objectKey,
      ...uploadFields,
      ...format3Fields,
      conditions: uploadConditions,
      isReducedAsked,
    },
  ],
  part: [
    18,
    {
      ...ofUpload,
      number: u32,
      etag,
      checksum,
      chunk,
      ...copied,
      ...digested,
      shards,
      /** It is said only where `encryptsUploadsLate`. */
      isEncrypted: addedFlag(20),
    },
  ],
  complete: [
    19,
    { ...ofUpload, parts: partList, etag, checksum, ...conditions, ...digested, ...dated },
  ],
  abort: [20, ofUpload],
  /** Raises the S3 metadata format. `readers` are the nodes that have confirmed that they can read it. */
  upgrade: [21, { format: u8, readers: list(nodeName, 256), blockBytes: addedField(1, u32) }],
  /** Sets an object's ACL. With `ifStamp`, only the version that the sender examined is changed. */
  "set-acl": [
    22,
    { ...inBucket, key: objectKey, versionId, acl: nullable(aclName), ifStamp: nullable(u53) },
  ],
  /** Begins to count the bucket's usage, or counts some more of its rows. */
  count: [23, inBucket],
  /** Sets the quota of a bucket that has been counted. Null removes the counts too. */
  "set-quota": [24, { ...inBucket, quotaBytes: nullable(u53) }],
  /** Lets garbage collection delete chunks from before a recovery, which are kept until this command. */
  "release-gc": [25, {}],
  /** Sets the cluster secret, as a compare-and-swap: `replaces` is the current secret's ID, or null at first. */
  "set-secret": [
    26,
    {
      replaces: nullable(secretId),
      ...secretFields,
      oldRoot: nullable(struct({ accessKey, sealed, grants })),
    },
  ],
  reseal: [
    27,
    {
      items: list(
        struct({ key: bytes(2 * OBJECT_KEY_BYTES_MAX), was: sealed, now: sealed }),
        DELETE_COUNT_MAX,
      ),
    },
  ],
  /**
   * Starts an audit. `replaces` is the current audit's ID, or null. `isKeyLost` means that nobody can
   * sign for that ID.
   */
  "audit-start": [
    28,
    {
      ...inBucket,
      ...auditKeyFields,
      replaces: nullable(auditKeyFields.id),
      isKeyLost: addedField(1, flag),
    },
  ],
  /** Records versions from before the audit. `isLast` means that all of them have now been sent. */
  "audit-adopt": [
    29,
    { ...inBucket, id: auditKeyFields.id, items: list(adopted, AUDIT_ITEMS_MAX), isLast: flag },
  ],
  /** Records that the log has published the first `count` audit records of each of these buckets. */
  "audit-logged": [30, { items: list(struct({ bucketId: u53, count: u53 }), AUDIT_ITEMS_MAX) }],
  /** Turns Object Lock on, or changes the default retention. */
  "set-lock": [31, { ...inBucket, rule: nullable(retentionRule) }],
  retain: [
    32,
    {
      ...inBucket,
      key: objectKey,
      versionId,
      retention: nullable(retention),
      ...release,
      ...relayed,
    },
  ],
  hold: [33, { ...inBucket, key: objectKey, versionId, isHeld: flag, ...relayed }],
  /** Gives a data key to an upload that has neither one nor any part. */
  "encrypt-upload": [34, { ...ofUpload, encryption }],
  /** Updates an access key. A null field stays unchanged, and an empty name removes the name. */
  "update-key": [40, { accessKey, grants: nullable(grants), name: nullable(keyName) }],
  /** Reports that a node has durably deleted its chunks in the garbage queue before position `below`. */
  collected: [41, { node: nodeName, below: u53 }],
  /** Records which of `public` and `cors` the node settings gave a bucket. An empty list removes the record. */
  preset: [42, { name: bucketName, openings }],
  /** Writes users, groups and named policies, unless they have changed since the sender read `revision`. */
  identities: [43, { by: author, revision: u53, writes: identityWrites }],
  /** Says whether standard chunks are coded, where the cluster has the members for that. */
  "set-coding": [50, { isStandardCoded: flag }],
  /** Sets a bucket's default storage class, and begins to give it to the bucket's versions. */
  "set-class": [51, { ...inBucket, isReduced: flag }],
  /** Says whether writers may name the reduced class in every bucket, or in one. Both need format 9. */
  "allow-reduced": [58, { isAllowed: flag }],
  "allow-reduced-in": [59, { ...inBucket, isAllowed: flag }],
  /** Goes on with the walk that marks chunks for a conversion. */
  review: [52, {}],
  /** Drops the old files of chunks whose wanted form is complete. */
  tidy: [
    53,
    {
      chunks: list(chunkId, DELETE_COUNT_MAX),
      /** The forms to keep in its place, each by its number of data shards, or 1 for copies. It needs format 9. */
      keeps: addedList(1, list(u8, 4)),
    },
  ],
  /** Replaces a bucket's notification rules, which are grouped by the webhook that they name. */
  "set-webhooks": [
    60,
    {
      ...inBucket,
      webhooks: list(struct({ name: subscriberName, rules: eventRules }), WEBHOOKS_MAX),
    },
  ],
  /** Adds a subscription or a listener to a bucket's feed, or with `bucketId` 0 to that of all buckets. */
  subscribe: [61, { ...inBucket, type: subscriberKind, name: subscriberName, ...copyPurpose }],
  unsubscribe: [62, { items: list(struct(subscriberRef), SWEPT_COUNT_MAX) }],
  "feed-ack": [
    63,
    { items: list(struct({ ...subscriberRef, ...progressFields }), SUBSCRIBERS_MAX) },
  ],
  /** Removes some of the changes that no subscriber needs, or that lie before the newest `keptCount`. */
  "feed-trim": [64, { feeds: list(u53, SWEPT_COUNT_MAX), keptCount: u53 }],
  /** Records how far a watched copy into the bucket has got. It needs `keepsWatermarks`. */
  "set-watermark": [65, { ...inBucket, ...watermarkFields }],
});

export const rowGuard = struct({ key: bytes(2 * OBJECT_KEY_BYTES_MAX), digest: text(64) });

/** The leader refuses a command with `ifRow` if that row has changed. `dated.ts` encodes it. */
export type S3Command = MessageOf<typeof commands> & { readonly ifRow?: RowGuard | undefined };
export type CommandOf<Kind extends S3Command["kind"]> = Extract<S3Command, { kind: Kind }>;
export type CopySource = ReturnType<typeof source.read>;
export type AdoptedVersion = ReturnType<typeof adopted.read>;
export type Deletion = ReturnType<typeof deletion.read>;

export const deletionOf = (key: string, versionId: string | null = null): Deletion => ({
  key,
  versionId,
  ifMatch: null,
  ifSize: null,
  ifModifiedS: null,
  ifStamp: null,
});
