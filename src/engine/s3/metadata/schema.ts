/**
 * The rows of the S3 service in the replicated store, all below `table/`. docs/design/s3.md lists
 * them. A stamp names one committed command: its Paxos version and its index in that proposal.
 * Stamps are unique and increasing, and serve as bucket IDs, version IDs, upload IDs and boot numbers.
 */

import { concatBytes, fromUtf8, readU64be, u64be, utf8 } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import type { NodeId } from "../../base/ids.ts";
import { CLOCK_VERSIONS_FROM, PLAIN_VERSIONS_END } from "../../paxos/cluster/version-jump.ts";
import {
  addedField,
  addedFlag,
  addedList,
  bytes,
  type Field,
  fixed,
  flag,
  type Infer,
  list,
  nullable,
  struct,
  text,
  u8,
  u32,
  u53,
  WireReader,
} from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { chunkId, DELETE_COUNT_MAX, hex } from "../../wire/s3-messages.ts";
import {
  CODES,
  chunkOfFile,
  isShardPlace,
  SHARD_PLACES,
  type ShardPlace,
  shardPlaceOf,
} from "./codes.ts";
import { sealedSizeOf } from "./segments.ts";

export const OBJECT_KEY_BYTES_MAX = 1_024;
export const PART_COUNT_MAX = 10_000;
/** The highest allowed size limit for objects stored in the metadata. It fits one encryption segment. */
export const INLINE_BYTES_MAX = 32 * 1_024;
export const GRANT_COUNT_MAX = 100;
/** Copies of each chunk, in a cluster with at least that many members. */
export const COPY_COUNT = 3;

/**
 * The commands per Paxos version that a stamp (a command's 53-bit ID) can number. The upper half of the
 * range is for the much larger versions after a recovery (paxos/cluster/version-jump.ts), with fewer commands
 * each.
 */
const INDEX_COUNT = 65_536;
const UPPER_INDEX_COUNT = 128;
const UPPER_FROM = PLAIN_VERSIONS_END * INDEX_COUNT;

/** Returns how many S3 commands one Paxos version can contain, since each needs its own ID (stamp). */
export const stampsPerVersion = (version: number): number =>
  version < CLOCK_VERSIONS_FROM ? INDEX_COUNT : UPPER_INDEX_COUNT;

/** Packs a Paxos version and a command's index into the command's ID (stamp). Null if the version is too large. */
export function stampOf(version: number, index: number): number | null {
  if (version < PLAIN_VERSIONS_END) return version * INDEX_COUNT + index;
  const stamp = UPPER_FROM + (version - CLOCK_VERSIONS_FROM) * UPPER_INDEX_COUNT + index;
  return version >= CLOCK_VERSIONS_FROM && Number.isSafeInteger(stamp) ? stamp : null;
}

export const versionOf = (stamp: number): number =>
  stamp < UPPER_FROM
    ? Math.floor(stamp / INDEX_COUNT)
    : CLOCK_VERSIONS_FROM + Math.floor((stamp - UPPER_FROM) / UPPER_INDEX_COUNT);

export const stampText = (stamp: number): string =>
  `${versionOf(stamp)}.${stamp % stampsPerVersion(versionOf(stamp))}`;

/** Formats a command's ID (stamp) as S3 clients see it: as a version ID, or the digits of an upload ID. */
export const stampId = (stamp: number): string => stamp.toString(16).padStart(16, "0");
export function parseStampId(id: string): number | null {
  return /^00[01][0-9a-f]{13}$/.test(id) ? Number.parseInt(id, 16) : null;
}

/** A chunk's ID, in hex: the boot number of the process that wrote it, then that process's counter. A shard has one too (codes.ts). */
export type ChunkId = string;
export const chunkIdOf = (boot: number, counter: number): ChunkId =>
  stampId(boot) + stampId(counter);
/** An ID that sorts before every chunk. */
export const FIRST_CHUNK = chunkIdOf(0, 0);
export const bootOf = (id: ChunkId): number => Number.parseInt(id.slice(0, 16), 16);
export const counterOf = (id: ChunkId): number => Number.parseInt(chunkOfFile(id).slice(16), 16);

/** Names a chunk as `BOOT/COUNTER`, and one of its shards with `.DATACOUNT.POSITION` behind that. */
export function chunkName(id: ChunkId): string {
  const place = shardPlaceOf(id);
  const name = `${stampText(bootOf(id))}/${counterOf(id)}`;
  return place === null ? name : `${name}.${place.dataCount}.${place.position}`;
}

/** Names a file of a chunk in a sentence. */
export const fileText = (id: ChunkId): string =>
  `the ${shardPlaceOf(id) === null ? "copy of" : "shard"} ${chunkName(id)}`;

export const nodeName = text(32) as Field<string> as Field<NodeId>;
export const objectKey = text(OBJECT_KEY_BYTES_MAX);
export const bucketName = text(63);
export const holders = list(nodeName, 32);
export const pairs = list(struct({ name: text(1_024), value: text(65_536) }), 256);
export type NameValues = ReturnType<typeof pairs.read>;

/** An object's or part's checksum. `value` is base64, ending in `-N` if it was made from N part checksums. */
export const checksum = nullable(struct({ algorithm: text(16), value: text(128) }));
export type Checksum = NonNullable<ReturnType<typeof checksum.read>>;

export const versioning = text(16) as Field<string> as Field<"" | "Enabled" | "Suspended">;
export type LockMode = "GOVERNANCE" | "COMPLIANCE";
const lockMode = text(16) as Field<string> as Field<LockMode>;
export const retention = struct({ mode: lockMode, untilMs: u53 });
export type Retention = ReturnType<typeof retention.read>;
/** The retention of a new version whose writer names none: `count` days or years. */
export const retentionRule = struct({ mode: lockMode, count: u32, isYears: flag });
export type RetentionRule = ReturnType<typeof retentionRule.read>;
/** A bucket's Object Lock, or null without one. Once it has one, its versioning stays enabled. */
export const bucketLock = addedField(6, struct({ rule: nullable(retentionRule) }));
export const bucketRow = record("bucket", {
  id: u53,
  createdMs: u53,
  versioning,
  isPublic: flag,
  lock: bucketLock,
  /** Whether an object whose writer names no storage class gets REDUCED_REDUNDANCY. */
  isReduced: addedFlag(7),
  /** Whether a writer may name that class, although neither the bucket has it nor the cluster allows it. */
  allowsReduced: addedFlag(20),
});
export type Bucket = ReturnType<typeof bucketRow.decode>;

/** The fields of an object version that listings show. They come first, so that listings decode no more. */
const headFields = {
  stamp: u53,
  /** Whether the version's ID is "null", because it was written while versioning was not enabled. */
  isNull: flag,
  isMarker: flag,
  modifiedMs: u53,
  size: u53,
  etag: text(64),
  isReduced: flag,
};
/** The attributes that a client sets on an object. `isReduced` means the storage class REDUCED_REDUNDANCY. */
export const attributeFields = { isReduced: flag, headers: pairs, tags: pairs };
/** The name of a canned ACL, such as `public-read`. */
export const aclName = text(32);
/** An object's data key, encrypted with the customer's key or with a key derived from the cluster secret. */
export const encryption = struct({ isCustomer: flag, sealedKey: bytes(64) });
export type Encryption = ReturnType<typeof encryption.read>;
/** A version's Object Lock fields. `isHeld` is null until a legal hold is placed or lifted. */
const lockFields = { retention: addedField(6, retention), isHeld: addedField(7, flag) };
export type Locks = Infer<typeof lockFields>;
/** The fields that metadata format 3 adds to an object or upload. They follow all older fields. */
export const format3Fields = {
  acl: addedField(1, aclName),
  encryption: addedField(2, encryption),
  ...lockFields,
};
export type Attributes = Infer<typeof attributeFields & Omit<typeof format3Fields, "encryption">>;

/** The digest of an object's bytes or of one of its parts, in an audited bucket. */
const digest = struct({ size: u53, sha256: hex(32) });
export type Digest = ReturnType<typeof digest.read>;
export const digests = list(digest, PART_COUNT_MAX);
export const digestsRow = record("digests", { digests });

export const objectRow = record("object", {
  ...headFields,
  headers: pairs,
  tags: pairs,
  checksum,
  /** The chunk with the object's data. Null if it is multipart (see `manifest`), inline or empty. */
  chunk: nullable(chunkId),
  manifest: nullable(u53),
  ...format3Fields,
  /** The number of the audit record that stored or adopted this version. */
  auditSeq: addedField(5, u53),
});
export type ObjectVersion = ReturnType<typeof objectRow.decode>;
export type ObjectHead = Infer<typeof headFields>;

/** Decodes `headFields` by hand: a listing does so for each entry, and `struct` is several times slower. */
export function decodeHead(raw: Uint8Array): ObjectHead {
  const from = new WireReader(raw, 1);
  return {
    stamp: headFields.stamp.read(from, "object.stamp"),
    isNull: headFields.isNull.read(from, "object.isNull"),
    isMarker: headFields.isMarker.read(from, "object.isMarker"),
    modifiedMs: headFields.modifiedMs.read(from, "object.modifiedMs"),
    size: headFields.size.read(from, "object.size"),
    etag: headFields.etag.read(from, "object.etag"),
    isReduced: headFields.isReduced.read(from, "object.isReduced"),
  };
}
export const versionIdOf = ({ isNull, stamp }: Pick<ObjectHead, "isNull" | "stamp">): string =>
  isNull ? "null" : stampId(stamp);

/** The data of a small object, in a row of its own so that listings do not read it. */
export const inlineData = bytes(sealedSizeOf(INLINE_BYTES_MAX));
export const inlineRow = record("inline data", { data: inlineData });
export const isInline = ({ size, chunk, manifest }: ObjectVersion): boolean =>
  size > 0 && chunk === null && manifest === null;

export const uploadFields = { ...attributeFields, algorithm: text(16), isFullObject: flag };
/** The preconditions of a write. Each is an unquoted ETag or `*`. */
export const conditions = { ifMatch: nullable(text(64)), ifNoneMatch: nullable(text(64)) };
/** The preconditions with which an upload began. They must still hold when it is completed. */
export const uploadConditions = addedField(10, struct(conditions));
/** Whether the request that began an upload named the reduced class, and did not only get it from its bucket. */
export const isReducedAsked = addedFlag(20);
export const uploadRow = record("upload", {
  ...uploadFields,
  begunMs: u53,
  activeMs: u53,
  ...format3Fields,
  conditions: uploadConditions,
  isReducedAsked,
});
export type Upload = ReturnType<typeof uploadRow.decode>;

export const partFields = {
  number: u32,
  size: u53,
  etag: text(64),
  checksum,
  chunk: nullable(chunkId),
};
export type S3Part = Infer<typeof partFields>;
export const partRow = record("part", {
  ...partFields,
  modifiedMs: u53,
  digests: addedField(5, digests),
});
/** The answer to a CompleteMultipartUpload, kept for clients that repeat the request. */
export const completedRow = record("completed upload", {
  bucket: u53,
  key: objectKey,
  etag: text(64),
  checksum,
  versionId: text(16),
  stamp: u53,
  timeMs: u53,
});

const placeFields = { dataCount: u8, position: u8 };
/** Refuses to decode a shard that no code has. */
const ofKnownCode = <T extends ShardPlace>(field: Field<T>): Field<T> => ({
  write: field.write,
  read(from, what) {
    const place = field.read(from, what);
    if (isShardPlace(place)) return place;
    const text = `${what}: no code with ${place.dataCount} data shards has the position ${place.position}`;
    throw new EngineError("FRAME_CORRUPT", text);
  },
});
export const shardPlace = ofKnownCode(struct(placeFields));
const shard = ofKnownCode(struct({ ...placeFields, node: nodeName }));
export type Shard = ReturnType<typeof shard.read>;
export const shards = addedList(11, list(shard, SHARD_PLACES.length));

export const chunkRow = record("chunk", {
  size: u53,
  /** The nodes with a whole copy. */
  holders,
  shards,
  /** Whether the chunk need survive only one lost disk. */
  isReduced: addedFlag(12),
  /** Whether the chunk is marked for a conversion to its wanted form (layout.ts). */
  isUnconverted: addedFlag(13),
});
export type Chunk = ReturnType<typeof chunkRow.decode> & { readonly id: ChunkId };
/** A chunk that a writer has made durable, and that has no row yet. */
export type WrittenChunk = Pick<Chunk, "id" | "size" | "holders" | "shards">;
const freedFile = struct({ id: chunkId, size: u53, holders });
export type FreedFile = ReturnType<typeof freedFile.read>;
/** The copies and shards that one command freed or moved, each with the nodes that no longer need it. */
export const garbageRow = record("garbage", {
  chunks: list(freedFile, 4 * DELETE_COUNT_MAX * (1 + SHARD_PLACES.length)),
});
/** How many references a chunk or a manifest has besides its first. No row means none. */
export const sharesRow = record("shares", { count: u53 });

const tallyFields = { count: u53, bytes: u53 };
const tally = struct(tallyFields);
const rowKey = bytes(2 * OBJECT_KEY_BYTES_MAX);

/** The row that allows shards. The leader needs `blockBytes` to know which chunks are too short for a code. */
export const codingRow = record("erasure coding", { blockBytes: u32, isStandardCoded: flag });
export type Coding = ReturnType<typeof codingRow.decode>;
/** The number and size of the chunks that each code protects, and of those that await a conversion. */
export const codingTotalsRow = record("erasure coding totals", {
  codes: list(struct({ dataCount: u8, ...tallyFields }), CODES.length),
  unconverted: tally,
});
export type CodingTotals = ReturnType<typeof codingTotalsRow.decode>;
/** The walk over all chunks (review.ts): a digest of the rules that it applies, and its next key until it ends. */
export const chunkReviewRow = record("review of chunks", {
  basis: text(64),
  from: nullable(rowKey),
});
/** The number of chunks that have their files on the nodes which the row's key names (spreads.ts). */
export const spreadRow = record("spread", { count: u53 });
/** The walk that counts the chunks from before there were such rows: its next key, until it ends. */
export const spreadWalkRow = record("count of spreads", { from: nullable(rowKey) });
/** The walk that gives a class to a bucket's versions from before `stamp`. */
export const classChangeRow = record("change of class", {
  isReduced: flag,
  stamp: u53,
  from: rowKey,
  /** The version at `from`, if only some of its parts are done. */
  partial: nullable(struct({ stamp: u53, doneCount: u32 })),
  hasChanged: flag,
});
export type ClassChange = ReturnType<typeof classChangeRow.decode>;

export const usageRow = record("usage", {
  /** The count and size of the bucket's current versions, without delete markers. */
  current: tally,
  older: tally,
  parts: tally,
  quotaBytes: nullable(u53),
  /** Only the rows below this key are counted so far. Null once all are. */
  countedTo: nullable(rowKey),
});
export type Usage = ReturnType<typeof usageRow.decode>;

/** The keys that a gateway generates for a new audit. `id` is the public key of the sealed seed. */
export const auditKeyFields = { id: hex(32), sealedSeed: bytes(64), saltKey: hex(32) };
export const auditRow = record("audit", {
  bucket: bucketName,
  ...auditKeyFields,
  phase: text(16) as Field<string> as Field<"adopting" | "ready" | "deleted">,
  /** The number of the audit's first record under this ID. Records end at `count`, and are published to `logged`. */
  first: u53,
  count: u53,
  logged: u53,
  /** The hash of the last record. */
  head: hex(32),
});
export type Audit = ReturnType<typeof auditRow.decode>;

/** A node's current process. Its chunk IDs with a counter below `floor` can no longer be committed. */
export const bootRow = record("boot", { node: nodeName, floor: u53 });
export const stampRow = record("stamp", { stamp: u53 });

/** The row that a recovery writes at `version`. While it exists, no chunk from before then is deleted. */
export const gcHoldRow = record("garbage collection hold", { version: u53 });

/** The Paxos version that introduced metadata format 3. It is stored once the format is raised further. */
export const upgradedRow = record("upgrade", { version: u53 });

export const grants = list(text(1_200), GRANT_COUNT_MAX);
export const KEY_NAME_BYTES_MAX = 128;
export const keyName = text(KEY_NAME_BYTES_MAX);
/** Who made a change: an access key, or `ISSUER/SUBJECT`. One of over 128 bytes needs format 7. */
export const author = text(512);
export const POLICY_BYTES_MAX = 20 * 1_024;
export const INLINE_POLICY_BYTES_MAX = 4 * 1_024;
/** The most policies that a user or a group has, and the most groups that a user is in. */
export const ATTACHED_COUNT_MAX = 100;
export const identityName = text(128);
export const identityNames = list(identityName, ATTACHED_COUNT_MAX);
/** What makes an access key a user or a service account. A revoked key with these fields was deleted. */
const identity = struct({
  /** Distinguishes a user from an earlier one of the same name. A service account has its parent's, or 0. */
  generation: u53,
  isDisabled: flag,
  policies: identityNames,
  groups: identityNames,
  /** The access key whose rights a service account has, or null for a user. */
  parent: nullable(identityName),
  /** The policy that narrows those rights. */
  inlinePolicy: nullable(text(INLINE_POLICY_BYTES_MAX)),
  expiresMs: nullable(u53),
  description: text(1_024),
});
export type Identity = ReturnType<typeof identity.read>;
export const keyRow = record("access key", {
  sealed: bytes(256),
  grants,
  createdMs: u53,
  isRevoked: flag,
  name: addedField(1, keyName),
  identity: addedField(2, identity),
  /** What ends a key that stands alone, short of its revocation, or null for nothing. It needs format 9. */
  limits: addedField(3, struct({ isDisabled: flag, expiresMs: nullable(u53) })),
});
export type KeyRow = ReturnType<typeof keyRow.decode>;
/** The most earlier secrets that are kept. Each rotation of the cluster secret adds one. */
export const OLDER_SECRETS_MAX = 1_000;
export const secretId = text(32);
export const secretFields = {
  id: secretId,
  older: bytes(sealedSizeOf(32 * OLDER_SECRETS_MAX)),
  copies: list(struct({ node: nodeName, ephemeral: fixed(32), sealed: bytes(64) }), 256),
};
export const secretRow = record("cluster secret", secretFields);
export type SecretRow = Infer<typeof secretFields>;

export const SETTING_NAMES = [
  "cors",
  "lifecycle",
  "tagging",
  "policy",
  "encryption",
  "acl",
  "publicAccessBlock",
  "ownership",
  "website",
] as const;
export type SettingName = (typeof SETTING_NAMES)[number];
export const settingJson = text(1_024 * 1_024);
export const settingRow = record("bucket setting", { json: settingJson });
/** The bucket whose website has the host name in the row's key. It needs format 9. */
export const siteHostRow = record("website host", { bucket: bucketName });

/** The traits, `public` or `cors`, with which the nodes' settings have opened a bucket. */
export const openings = list(text(32), 8);
export const presetRow = record("bucket preset", { openings });

const prefixOf = (tag: string): Uint8Array => utf8(`table/${tag}/`);
export const PREFIX_BYTES = 8;
export const prefixes = {
  bucket: prefixOf("b"),
  setting: prefixOf("s"),
  current: prefixOf("o"),
  older: prefixOf("v"),
  inline: prefixOf("d"),
  nullVersion: prefixOf("u"),
  upload: prefixOf("m"),
  part: prefixOf("p"),
  manifest: prefixOf("x"),
  completed: prefixOf("f"),
  dropped: prefixOf("z"),
  chunk: prefixOf("c"),
  chunkShares: prefixOf("r"),
  manifestShares: prefixOf("y"),
  usage: prefixOf("q"),
  owed: prefixOf("w"),
  boot: prefixOf("g"),
  node: prefixOf("n"),
  accessKey: prefixOf("k"),
  secret: prefixOf("e"),
  gcHold: prefixOf("h"),
  upgraded: prefixOf("i"),
  audit: prefixOf("a"),
  auditWork: prefixOf("l"),
  record: prefixOf("j"),
  tail: prefixOf("t"),
  garbage: prefixOf("G"),
  collected: prefixOf("C"),
  preset: prefixOf("P"),
  siteHost: prefixOf("H"),
  feed: prefixOf("F"),
  change: prefixOf("E"),
  webhook: prefixOf("W"),
  subscription: prefixOf("S"),
  listener: prefixOf("L"),
  watermarks: prefixOf("M"),
  identity: prefixOf("I"),
  coding: prefixOf("K"),
  unconverted: prefixOf("U"),
  classChange: prefixOf("R"),
  aclsSettled: prefixOf("A"),
} as const;

/** Ends an object key inside a row key. Object keys contain no NUL, so the order is kept. */
const END = Uint8Array.of(0);
const newestFirst = (stamp: number): Uint8Array => u64be(Number.MAX_SAFE_INTEGER - stamp);

export const rowKeys = {
  bucket: (name: string) => concatBytes(prefixes.bucket, utf8(name)),
  /** The key of the access that settings gave a bucket. It uses the name, so it also covers a restored bucket. */
  preset: (bucket: string) => concatBytes(prefixes.preset, utf8(bucket)),
  siteHost: (host: string) => concatBytes(prefixes.siteHost, utf8(host)),
  setting: (bucket: number, name: SettingName) =>
    concatBytes(prefixes.setting, u64be(bucket), utf8(name)),
  /** The row key of an object's newest version, unless that is a delete marker. */
  current: (bucket: number, key: string) => concatBytes(prefixes.current, u64be(bucket), utf8(key)),
  /** The row key prefix of the noncurrent versions of all objects whose key begins with `prefix`. */
  olderFrom: (bucket: number, prefix: string) =>
    concatBytes(prefixes.older, u64be(bucket), utf8(prefix)),
  olderOf: (bucket: number, key: string) => concatBytes(rowKeys.olderFrom(bucket, key), END),
  /** The row key of a noncurrent version or a delete marker. Newer versions sort first. */
  older: (bucket: number, key: string, stamp: number) =>
    concatBytes(rowKeys.olderOf(bucket, key), newestFirst(stamp)),
  /** The key of the row that points to an object's "null" version while that version is noncurrent. */
  nullVersion: (bucket: number, key: string) =>
    concatBytes(prefixes.nullVersion, u64be(bucket), utf8(key)),
  inline: (stamp: number) => concatBytes(prefixes.inline, u64be(stamp)),
  uploadsFrom: (bucket: number, prefix: string) =>
    concatBytes(prefixes.upload, u64be(bucket), utf8(prefix)),
  upload: (bucket: number, key: string, upload: number) =>
    concatBytes(rowKeys.uploadsFrom(bucket, key), END, u64be(upload)),
  partsOf: (upload: number) => concatBytes(prefixes.part, u64be(upload)),
  part: (upload: number, number: number) => concatBytes(rowKeys.partsOf(upload), u64be(number)),
  manifest: (upload: number) => concatBytes(prefixes.manifest, u64be(upload)),
  completed: (upload: number) => concatBytes(prefixes.completed, u64be(upload)),
  /** The key that marks a deleted multipart object whose chunks are still to be freed. */
  dropped: (upload: number) => concatBytes(prefixes.dropped, u64be(upload)),
  chunk: (id: ChunkId) => concatBytes(prefixes.chunk, Uint8Array.fromHex(id)),
  chunksOf: (boot: number) => concatBytes(prefixes.chunk, u64be(boot)),
  chunkShares: (id: ChunkId) => concatBytes(prefixes.chunkShares, Uint8Array.fromHex(id)),
  manifestShares: (upload: number) => concatBytes(prefixes.manifestShares, u64be(upload)),
  usage: (bucket: number) => concatBytes(prefixes.usage, u64be(bucket)),
  /** The key that marks a chunk as under-replicated. */
  owed: (id: ChunkId) => concatBytes(prefixes.owed, Uint8Array.fromHex(id)),
  /** The key that marks a chunk for a conversion. */
  unconverted: (id: ChunkId) => concatBytes(prefixes.unconverted, Uint8Array.fromHex(id)),
  coding: () => prefixes.coding,
  /** The key of the empty row by which writers may name the reduced class in every bucket. */
  reducedAllowed: () => concatBytes(prefixes.coding, utf8("reduced")),
  codingTotals: () => concatBytes(prefixes.coding, utf8("totals")),
  chunkReview: () => concatBytes(prefixes.coding, utf8("review")),
  spreadWalk: () => concatBytes(prefixes.coding, utf8("spreads")),
  /** The row key prefix of the counts of all spreads. */
  spreads: () => concatBytes(prefixes.coding, utf8("spreads/")),
  classChange: (bucket: number) => concatBytes(prefixes.classChange, u64be(bucket)),
  garbage: (stamp: number) => concatBytes(prefixes.garbage, u64be(stamp)),
  /** The key of a node's position in the garbage queue. */
  collected: (node: NodeId) => concatBytes(prefixes.collected, utf8(node)),
  /** The key of the position up to which the garbage queue is erased. No node's key collides with it. */
  erased: () => prefixes.collected,
  boot: (boot: number) => concatBytes(prefixes.boot, u64be(boot)),
  /** The newest boot number of a node. */
  node: (node: string) => concatBytes(prefixes.node, utf8(node)),
  audit: (bucket: number) => concatBytes(prefixes.audit, u64be(bucket)),
  /** The key that marks an audited bucket for which the leader has background work. */
  auditWork: (bucket: number) => concatBytes(prefixes.auditWork, u64be(bucket)),
  recordsOf: (bucket: number) => concatBytes(prefixes.record, u64be(bucket)),
  recordTexts: (bucket: number) => concatBytes(rowKeys.recordsOf(bucket), Uint8Array.of(0)),
  record: (bucket: number, seq: number) => concatBytes(rowKeys.recordTexts(bucket), u64be(seq)),
  /** The key of the part digests that belong to a multipart object's audit record. */
  recordParts: (bucket: number, seq: number) =>
    concatBytes(rowKeys.recordsOf(bucket), Uint8Array.of(1), u64be(seq)),
  secret: () => prefixes.secret,
  gcHold: () => prefixes.gcHold,
  upgraded: () => prefixes.upgraded,
  aclsSettled: () => prefixes.aclsSettled,
  accessKey: (id: string) => concatBytes(prefixes.accessKey, utf8(id)),
} as const;

const KEY_AT = PREFIX_BYTES + 8;
const STAMP_TAIL_BYTES = 9;

/** Functions that extract a name, number or ID from a row key. */
export const keyParts = {
  name: (raw: Uint8Array): string => fromUtf8(raw.slice(PREFIX_BYTES)),
  number: (raw: Uint8Array): number => readU64be(raw, PREFIX_BYTES) ?? 0,
  chunk: (raw: Uint8Array): ChunkId => raw.slice(PREFIX_BYTES).toHex(),
  currentKey: (raw: Uint8Array): string => fromUtf8(raw.slice(KEY_AT)),
  /** The object key in the row key of an older version or an upload. */
  stampedKey: (raw: Uint8Array): string => fromUtf8(raw.slice(KEY_AT, -STAMP_TAIL_BYTES)),
  upload: (raw: Uint8Array): number => readU64be(raw, raw.length - 8) ?? 0,
} as const;
