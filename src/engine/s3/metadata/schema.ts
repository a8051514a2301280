/**
 * The rows of the S3 service in the replicated store, all below `table/`. docs/design/s3.md lists
 * them. A stamp names one committed command: its Paxos version and its index in that proposal.
 * Stamps are unique and increasing, and serve as bucket IDs, version IDs, upload IDs and boot numbers.
 */

import { concatBytes, fromUtf8, readU64be, u64be, utf8 } from "../../base/bytes.ts";
import type { NodeId } from "../../base/ids.ts";
import { CLOCK_VERSIONS_FROM, PLAIN_VERSIONS_END } from "../../paxos/version-jump.ts";
import {
  addedField,
  bytes,
  type Field,
  fixed,
  flag,
  type Infer,
  list,
  nullable,
  struct,
  text,
  u32,
  u53,
  WireReader,
} from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { chunkId, DELETE_COUNT_MAX, hex } from "../../wire/s3-messages.ts";
import { sealedSizeOf } from "./segments.ts";

export const OBJECT_KEY_BYTES_MAX = 1_024;
export const PART_COUNT_MAX = 10_000;
/** The highest setting for the size of an inline object. With encryption it is still one segment. */
export const INLINE_BYTES_MAX = 32 * 1_024;
export const GRANT_COUNT_MAX = 100;
/** Copies of each chunk, in a cluster with at least that many members. */
export const COPY_COUNT = 3;

/**
 * A stamp has 53 bits. Their lower half numbers the versions that count up from 1. The upper half
 * numbers the much larger ones that follow a recovery (paxos/version-jump.ts), with fewer bits for the index.
 */
const INDEX_COUNT = 65_536;
const UPPER_INDEX_COUNT = 128;
const UPPER_FROM = PLAIN_VERSIONS_END * INDEX_COUNT;

/** How many commands of this version can have a stamp. */
export const indexCountAt = (version: number): number =>
  version < CLOCK_VERSIONS_FROM ? INDEX_COUNT : UPPER_INDEX_COUNT;

/** The stamp of a command, or null if the version is too large to have stamps. */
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
  `${versionOf(stamp)}.${stamp % indexCountAt(versionOf(stamp))}`;

/** A stamp as S3 clients see it: a version ID, or the digits of an upload ID. */
export const stampId = (stamp: number): string => stamp.toString(16).padStart(16, "0");
export function parseStampId(id: string): number | null {
  return /^00[01][0-9a-f]{13}$/.test(id) ? Number.parseInt(id, 16) : null;
}

/** The boot number of the gateway that wrote the chunk, then its counter, in hex. */
export type ChunkId = string;
export const chunkIdOf = (boot: number, counter: number): ChunkId =>
  stampId(boot) + stampId(counter);
/** An ID that sorts before every chunk. */
export const FIRST_CHUNK = chunkIdOf(0, 0);
export const bootOf = (id: ChunkId): number => Number.parseInt(id.slice(0, 16), 16);
export const counterOf = (id: ChunkId): number => Number.parseInt(id.slice(16), 16);
export const chunkName = (id: ChunkId): string => `${stampText(bootOf(id))}/${counterOf(id)}`;

export const nodeName = text(32) as Field<string> as Field<NodeId>;
export const objectKey = text(OBJECT_KEY_BYTES_MAX);
export const bucketName = text(63);
export const holders = list(nodeName, 32);
export const pairs = list(struct({ name: text(1_024), value: text(65_536) }), 256);
export type NameValues = ReturnType<typeof pairs.read>;

/** `value` is base64, with `-N` appended where it was computed from N part checksums. */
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
});
export type Bucket = ReturnType<typeof bucketRow.decode>;

/** What a listing shows of a version. These fields come first, so that it need not decode more. */
const headFields = {
  stamp: u53,
  /** The version ID is "null": it was written while versioning was not enabled. */
  isNull: flag,
  isMarker: flag,
  modifiedMs: u53,
  size: u53,
  etag: text(64),
  isReduced: flag,
};
/** The attributes that a client sets on an object. `isReduced` means the storage class REDUCED_REDUNDANCY. */
export const attributeFields = { isReduced: flag, headers: pairs, tags: pairs };
/** The canned ACL that the client named; null if it named none. */
export const aclName = text(32);
/** The key of the data, sealed with the client's key or else with one from the cluster secret. */
const encryption = struct({ isCustomer: flag, sealedKey: bytes(64) });
export type Encryption = ReturnType<typeof encryption.read>;
/** `isHeld` is null until a legal hold is placed or lifted. */
const lockFields = { retention: addedField(6, retention), isHeld: addedField(7, flag) };
export type Locks = Infer<typeof lockFields>;
/** What format 3 adds to an object or upload. These fields end a row or a command. */
export const addedFields = {
  acl: addedField(1, aclName),
  encryption: addedField(2, encryption),
  ...lockFields,
};
export type Attributes = Infer<typeof attributeFields & Omit<typeof addedFields, "encryption">>;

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
  /** The data is one chunk, or the manifest of an upload. With neither it is inline, or empty. */
  chunk: nullable(chunkId),
  manifest: nullable(u53),
  ...addedFields,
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
export const uploadRow = record("upload", {
  ...uploadFields,
  begunMs: u53,
  activeMs: u53,
  ...addedFields,
  conditions: uploadConditions,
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

export const chunkRow = record("chunk", { size: u53, holders });
export type Chunk = ReturnType<typeof chunkRow.decode> & { readonly id: ChunkId };
/** The chunks that one command freed or moved, each with the nodes that no longer need their copy. */
export const garbageRow = record("garbage", {
  chunks: list(struct({ id: chunkId, size: u53, holders }), 4 * DELETE_COUNT_MAX),
});
/** How many references a chunk or a manifest has besides its first. No row means none. */
export const sharesRow = record("shares", { count: u53 });

const tally = struct({ count: u53, bytes: u53 });
export const usageRow = record("usage", {
  /** Delete markers are not counted. */
  current: tally,
  older: tally,
  parts: tally,
  quotaBytes: nullable(u53),
  /** Only the rows below this key are counted so far. Null once all are. */
  countedTo: nullable(bytes(2 * OBJECT_KEY_BYTES_MAX)),
});
export type Usage = ReturnType<typeof usageRow.decode>;

/** The keys that a gateway generates for a new audit. `id` is the public key of the sealed seed. */
export const auditKeyFields = { id: hex(32), sealedSeed: bytes(64), saltKey: hex(32) };
export const auditRow = record("audit", {
  bucket: bucketName,
  ...auditKeyFields,
  phase: text(16) as Field<string> as Field<"adopting" | "ready" | "deleted">,
  /** The records `[first, count)` are under this ID. Those below `logged` are published. */
  first: u53,
  count: u53,
  logged: u53,
  /** The hash of the last record. */
  head: hex(32),
});
export type Audit = ReturnType<typeof auditRow.decode>;

/** Chunks of this boot with a counter below `floor` can no longer be committed. */
export const bootRow = record("boot", { node: nodeName, floor: u53 });
export const stampRow = record("stamp", { stamp: u53 });

/** Written by the recovery at `version`. While it exists, no chunk from before then is deleted. */
export const gcHoldRow = record("garbage collection hold", { version: u53 });

/** The version that raised the rows to format 3, once the format has been raised again. */
export const upgradedRow = record("upgrade", { version: u53 });

export const grants = list(text(1_200), GRANT_COUNT_MAX);
export const KEY_NAME_BYTES_MAX = 128;
export const keyName = text(KEY_NAME_BYTES_MAX);
export const keyRow = record("access key", {
  sealed: bytes(256),
  grants,
  createdMs: u53,
  isRevoked: flag,
  name: addedField(1, keyName),
});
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

export const FIRST_SETTING_NAMES = ["cors", "lifecycle", "tagging"] as const;
/** All bucket settings. Those beyond `FIRST_SETTING_NAMES` need format 3. */
export const SETTING_NAMES = [
  ...FIRST_SETTING_NAMES,
  "policy",
  "encryption",
  "acl",
  "publicAccessBlock",
  "ownership",
] as const;
export type SettingName = (typeof SETTING_NAMES)[number];
export const settingJson = text(1_024 * 1_024);
export const settingRow = record("bucket setting", { json: settingJson });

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
} as const;

/** Ends an object key inside a row key. Object keys contain no NUL, so the order is kept. */
const END = Uint8Array.of(0);
const newestFirst = (stamp: number): Uint8Array => u64be(Number.MAX_SAFE_INTEGER - stamp);

export const rowKeys = {
  bucket: (name: string) => concatBytes(prefixes.bucket, utf8(name)),
  /** A preset is keyed by name, so that it also holds for a bucket that is restored in this one's place. */
  preset: (bucket: string) => concatBytes(prefixes.preset, utf8(bucket)),
  setting: (bucket: number, name: SettingName) =>
    concatBytes(prefixes.setting, u64be(bucket), utf8(name)),
  /** The newest version of a key, unless that is a delete marker. */
  current: (bucket: number, key: string) => concatBytes(prefixes.current, u64be(bucket), utf8(key)),
  /** The start of all older versions whose key has this prefix. It lacks a key's end and stamp. */
  olderFrom: (bucket: number, prefix: string) =>
    concatBytes(prefixes.older, u64be(bucket), utf8(prefix)),
  olderOf: (bucket: number, key: string) => concatBytes(rowKeys.olderFrom(bucket, key), END),
  /** Noncurrent versions and all delete markers. */
  older: (bucket: number, key: string, stamp: number) =>
    concatBytes(rowKeys.olderOf(bucket, key), newestFirst(stamp)),
  /** The stamp of the "null" version, while that is among the older ones. */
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
  /** A manifest that no object uses any more, and whose chunk rows are still to be deleted. */
  dropped: (upload: number) => concatBytes(prefixes.dropped, u64be(upload)),
  chunk: (id: ChunkId) => concatBytes(prefixes.chunk, Uint8Array.fromHex(id)),
  chunksOf: (boot: number) => concatBytes(prefixes.chunk, u64be(boot)),
  chunkShares: (id: ChunkId) => concatBytes(prefixes.chunkShares, Uint8Array.fromHex(id)),
  manifestShares: (upload: number) => concatBytes(prefixes.manifestShares, u64be(upload)),
  usage: (bucket: number) => concatBytes(prefixes.usage, u64be(bucket)),
  /** The key that marks a chunk as under-replicated. */
  owed: (id: ChunkId) => concatBytes(prefixes.owed, Uint8Array.fromHex(id)),
  garbage: (stamp: number) => concatBytes(prefixes.garbage, u64be(stamp)),
  /** The stamp below which a node has collected the queued garbage. */
  collected: (node: NodeId) => concatBytes(prefixes.collected, utf8(node)),
  /** The stamp below which the queue is erased. No node has an empty name. */
  erased: () => prefixes.collected,
  boot: (boot: number) => concatBytes(prefixes.boot, u64be(boot)),
  /** The newest boot number of a node. */
  node: (node: string) => concatBytes(prefixes.node, utf8(node)),
  audit: (bucket: number) => concatBytes(prefixes.audit, u64be(bucket)),
  /** An audited bucket for which the leader has work. */
  auditWork: (bucket: number) => concatBytes(prefixes.auditWork, u64be(bucket)),
  recordsOf: (bucket: number) => concatBytes(prefixes.record, u64be(bucket)),
  recordTexts: (bucket: number) => concatBytes(rowKeys.recordsOf(bucket), Uint8Array.of(0)),
  record: (bucket: number, seq: number) => concatBytes(rowKeys.recordTexts(bucket), u64be(seq)),
  /** The parts that the record of a multipart object covers. */
  recordParts: (bucket: number, seq: number) =>
    concatBytes(rowKeys.recordsOf(bucket), Uint8Array.of(1), u64be(seq)),
  secret: () => prefixes.secret,
  gcHold: () => prefixes.gcHold,
  upgraded: () => prefixes.upgraded,
  accessKey: (id: string) => concatBytes(prefixes.accessKey, utf8(id)),
} as const;

const KEY_AT = PREFIX_BYTES + 8;
const STAMP_TAIL_BYTES = 9;

/** The parts of row keys. */
export const keyParts = {
  name: (raw: Uint8Array): string => fromUtf8(raw.slice(PREFIX_BYTES)),
  number: (raw: Uint8Array): number => readU64be(raw, PREFIX_BYTES) ?? 0,
  chunk: (raw: Uint8Array): ChunkId => raw.slice(PREFIX_BYTES).toHex(),
  currentKey: (raw: Uint8Array): string => fromUtf8(raw.slice(KEY_AT)),
  /** The object key in the row key of an older version or an upload. */
  stampedKey: (raw: Uint8Array): string => fromUtf8(raw.slice(KEY_AT, -STAMP_TAIL_BYTES)),
  upload: (raw: Uint8Array): number => readU64be(raw, raw.length - 8) ?? 0,
} as const;
