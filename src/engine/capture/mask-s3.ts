/**
 * Masks the rows of the S3 service for a capture (docs/design/capture.md). Every field is copied by
 * name, so the compiler flags each new one. Access keys, groups, named policies, the cluster
 * secret, the feed of changes, the settings other than lifecycle rules, and the rows of very long
 * object keys are left out.
 */
import { concatBytes, fromUtf8, lenientText, u64be, utf8 } from "../base/bytes.ts";
import { publicKeyOf } from "../base/ed25519.ts";
import { parseRecord, recordText } from "../s3/metadata/audit/record.ts";
import type { LifecycleRule } from "../s3/metadata/lifecycle.ts";
import { manifestRow, PartList } from "../s3/metadata/manifest.ts";
import { KEY_SPLIT_BYTES } from "../s3/metadata/rows.ts";
import {
  auditRow,
  classChangeRow,
  completedRow,
  type Digest,
  digestsRow,
  type Encryption,
  inlineRow,
  type NameValues,
  objectRow,
  PREFIX_BYTES,
  partRow,
  prefixes,
  type S3Part,
  settingRow,
  uploadRow,
  usageRow,
} from "../s3/metadata/schema.ts";
import type { RecordCodec } from "../wire/record.ts";
import { keepUnmasked, type Mask, type RowMaskRule } from "./mask.ts";

type Kind = keyof typeof prefixes;

const KINDS = new Map(
  Object.entries(prefixes).map(([kind, prefix]) => [fromUtf8(prefix), kind as Kind]),
);
/** The offset of the object's name in a row key, after the bucket's ID. */
const NAME_AT = PREFIX_BYTES + 8;
const STAMP_TAIL_BYTES = 9;
const NO_HASH = "0".repeat(64);
const AUDIT_SEED = new Uint8Array(32);
const AUDIT_ID = publicKeyOf(AUDIT_SEED).toHex();

const through =
  <T>(codec: RecordCodec<T>, change: (row: T) => T) =>
  (value: Uint8Array): Uint8Array =>
    codec.encode(change(codec.decode(value)));

const maskedTags = (mask: Mask, tags: NameValues): NameValues =>
  tags.map(({ name, value }) => ({ name: mask.text(name), value: mask.text(value) }));

const maskedEncryption = (encryption: Encryption | null): Encryption | null =>
  encryption && { isCustomer: encryption.isCustomer, sealedKey: new Uint8Array(0) };

const maskedDigests = (digests: readonly Digest[]): Digest[] =>
  digests.map(({ size }) => ({ size, sha256: NO_HASH }));

const maskedPart = (mask: Mask, { number, size, etag, chunk }: S3Part): S3Part => ({
  number,
  size,
  chunk,
  etag: mask.text(etag),
  checksum: null,
});

export function maskedS3Row(mask: Mask, key: Uint8Array): RowMaskRule | null {
  const kind = KINDS.get(lenientText(key.slice(0, PREFIX_BYTES)));
  if (kind === undefined || key.length > KEY_SPLIT_BYTES) return null;
  const named = (from: number, tailBytes = 0): Uint8Array => {
    const to = key.length - tailBytes;
    return concatBytes(key.slice(0, from), mask.name(key.slice(from, to)), key.slice(to));
  };
  switch (kind) {
    case "bucket":
      return { key: named(PREFIX_BYTES), value: keepUnmasked };
    case "nullVersion":
      return { key: named(NAME_AT), value: keepUnmasked };
    case "current":
      return { key: named(NAME_AT), value: maskedObject(mask) };
    case "older":
      return { key: named(NAME_AT, STAMP_TAIL_BYTES), value: maskedObject(mask) };
    case "upload":
      return { key: named(NAME_AT, STAMP_TAIL_BYTES), value: maskedUpload(mask) };
    case "setting":
      return lenientText(key.slice(NAME_AT)) === "lifecycle"
        ? { key, value: maskedLifecycle(mask) }
        : null;
    case "inline":
      // Only the length of inline data is kept. The reader fills it with zeros.
      return { key, value: (value) => u64be(inlineRow.decode(value).data.length) };
    case "part":
      return {
        key,
        value: through(partRow, (part) => ({
          ...maskedPart(mask, part),
          modifiedMs: part.modifiedMs,
          digests: part.digests && maskedDigests(part.digests),
        })),
      };
    case "manifest":
      return {
        key,
        value: through(manifestRow, ({ parts }) => ({
          parts: PartList.of(Array.from(parts, (part) => maskedPart(mask, part))),
        })),
      };
    case "completed":
      return {
        key,
        value: through(completedRow, ({ bucket, key, etag, versionId, stamp, timeMs }) => ({
          bucket,
          versionId,
          stamp,
          timeMs,
          key: mask.text(key),
          etag: mask.text(etag),
          checksum: null,
        })),
      };
    case "usage":
      // An unfinished usage count is dropped: its cursor is a key, and masked keys sort differently.
      return { key, value: (value) => (usageRow.decode(value).countedTo === null ? value : null) };
    case "audit":
      return {
        key,
        value: through(auditRow, ({ bucket, phase, first, count, logged }) => ({
          bucket: mask.text(bucket),
          phase,
          first,
          count,
          logged,
          id: AUDIT_ID,
          sealedSeed: AUDIT_SEED,
          saltKey: NO_HASH,
          head: NO_HASH,
        })),
      };
    case "record":
      return key[NAME_AT] === 0
        ? { key, value: (value) => maskedRecord(mask, value) }
        : { key, value: through(digestsRow, (row) => ({ digests: maskedDigests(row.digests) })) };
    case "classChange":
      // The walk begins again, since its cursor is an object's key.
      return {
        key,
        value: through(classChangeRow, (row) => ({
          ...row,
          from: new Uint8Array(0),
          partial: null,
        })),
      };
    case "coding":
    case "unconverted":
    case "dropped":
    case "chunk":
    case "chunkShares":
    case "manifestShares":
    case "owed":
    case "garbage":
    case "collected":
    case "boot":
    case "node":
    case "gcHold":
    case "upgraded":
    case "aclsSettled":
    case "auditWork":
      return { key, value: keepUnmasked };
    case "accessKey":
    case "identity":
    case "preset":
    case "siteHost":
    case "secret":
    case "tail":
    case "feed":
    case "change":
    case "webhook":
    case "subscription":
    case "listener":
    case "watermarks":
      return null;
  }
}

const maskedObject = (mask: Mask): ((value: Uint8Array) => Uint8Array) =>
  through(objectRow, (row) => {
    const { stamp, isNull, isMarker, modifiedMs, size, isReduced } = row;
    const { chunk, manifest, retention, isHeld, auditSeq } = row;
    return {
      stamp,
      isNull,
      isMarker,
      modifiedMs,
      size,
      isReduced,
      chunk,
      manifest,
      retention,
      isHeld,
      auditSeq,
      headers: [],
      checksum: null,
      acl: null,
      etag: mask.text(row.etag),
      tags: maskedTags(mask, row.tags),
      encryption: maskedEncryption(row.encryption),
    };
  });

const maskedUpload = (mask: Mask): ((value: Uint8Array) => Uint8Array) =>
  through(uploadRow, ({ isReduced, begunMs, activeMs, retention, isHeld, tags, encryption }) => ({
    isReduced,
    begunMs,
    activeMs,
    retention,
    isHeld,
    headers: [],
    algorithm: "",
    isFullObject: false,
    acl: null,
    conditions: null,
    isReducedAsked: false,
    tags: maskedTags(mask, tags),
    encryption: maskedEncryption(encryption),
  }));

const maskedLifecycle = (mask: Mask): ((value: Uint8Array) => Uint8Array) =>
  through(settingRow, ({ json }) => {
    const rules = (JSON.parse(json) as LifecycleRule[]).map((rule): LifecycleRule => {
      const { isEnabled, isLegacy, sizeAbove, sizeBelow, days, dateMs } = rule;
      const { expiresMarkers, noncurrentDays, noncurrentKept, abortDays } = rule;
      return {
        isEnabled,
        isLegacy,
        sizeAbove,
        sizeBelow,
        days,
        dateMs,
        expiresMarkers,
        noncurrentDays,
        noncurrentKept,
        abortDays,
        id: mask.text(rule.id),
        prefix: mask.text(rule.prefix),
        tags: maskedTags(mask, rule.tags),
      };
    });
    return { json: JSON.stringify(rules) };
  });

/** Masks an audit record. It still counts in the backlog, but its hashes prove nothing. */
function maskedRecord(mask: Mask, value: Uint8Array): Uint8Array | null {
  const record = parseRecord(lenientText(value));
  if (record === null) return null;
  const { seq, timeMs, op, version, stamp, size, parts } = record;
  return utf8(
    recordText({
      seq,
      timeMs,
      op,
      version,
      stamp,
      size,
      parts,
      prev: NO_HASH,
      salt: "",
      bucket: mask.text(record.bucket),
      by: mask.text(record.by),
      key: record.key && mask.text(record.key),
    }),
  );
}
