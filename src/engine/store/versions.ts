/**
 * The replicated history as rows (docs/design/storage.md): an encoded batch under each
 * `paxos/<version>`, chained by hash to the previous one, and the range `[first, last]` that the
 * store holds. Paxos and store sync both read and apply versions through this file.
 */
import { equalBytes, readU64be, u64be, writeU64be } from "../base/bytes.ts";
import type { Op, Snapshot, WriteBatch } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import type { Hash } from "../base/ids.ts";
import { sha256 } from "../base/sha256.ts";
import { opCountIn } from "./batch.ts";
import { replicatedKeys } from "./keys.ts";

/** Read access to the `replicated` database, through a step's snapshot or a long-lived one. */
export type ReplicatedReader = { get(key: Uint8Array): Uint8Array | undefined };
/** The range `[first, last]` of committed versions that a store holds. It is empty if `last < first`. */
export type VersionRange = { readonly first: number; readonly last: number };

/** The chain's hash before the first version. */
export const ZERO_HASH: Hash = new Uint8Array(32);
/** The byte limit of the versions in one catch-up reply, unless it holds a single larger version. */
const RECENT_BYTES_MAX = 1_024 * 1_024;
const RECENT_OPS_MAX = 8_192;

export const replicatedOf = (snap: Snapshot): ReplicatedReader => ({
  get: (key) => snap.get("replicated", key),
});

/** Reads the range of versions that a store holds. Throws STORE_CORRUPT if a bound is malformed. */
export const versionRangeOf = (rows: ReplicatedReader): VersionRange => ({
  first: storedNumber(rows.get(replicatedKeys.first())) ?? 1,
  last: storedNumber(rows.get(replicatedKeys.last())) ?? 0,
});
export const versionsIn = (snap: Snapshot): VersionRange => versionRangeOf(replicatedOf(snap));

/** The encoded batch of a version. */
export const batchOf = (rows: ReplicatedReader, version: number): Uint8Array | undefined =>
  rows.get(replicatedKeys.version(version));

/** The chain's hash of an encoded batch. */
export const batchHash = (batch: Uint8Array): Hash => sha256(batch);

/** The hash of a version in the history's hash chain, or null if the store lacks that version. */
export function chainHashAt(rows: ReplicatedReader, version: number): Hash | null {
  if (version === 0) return ZERO_HASH;
  const batch = batchOf(rows, version);
  return batch === undefined ? null : batchHash(batch);
}

/**
 * The encoded batches from `from` up to `last` or the first missing one: at most `countMax`, 1 MiB
 * and 8,192 operations, which the receiver decodes in one step, but at least one.
 */
export function recentBatches(
  batchAt: (version: number) => Uint8Array | undefined,
  from: number,
  last: number,
  countMax: number,
): Uint8Array[] {
  const batches: Uint8Array[] = [];
  let bytes = 0;
  let opCount = 0;
  for (let version = from; version <= last && batches.length < countMax; version++) {
    const batch = batchAt(version);
    if (batch === undefined) break;
    bytes += batch.length;
    opCount += opCountIn(batch);
    if (batches.length > 0 && (bytes > RECENT_BYTES_MAX || opCount > RECENT_OPS_MAX)) break;
    batches.push(batch);
  }
  return batches;
}

/**
 * What applying a version writes, except for the new `last`: its operations and its own row, each
 * stamped with that version. Operations are absolute, so applying twice or over a newer copy is
 * harmless.
 */
export function versionOps(version: number, encoded: Uint8Array, batch: WriteBatch): Op[] {
  const ops: Op[] = batch.map((op) =>
    op.op === "put" ? { op: "put", key: op.key, value: op.value, wroteAt: version } : op,
  );
  ops.push({ op: "put", key: replicatedKeys.version(version), value: encoded, wroteAt: version });
  return ops;
}

/** The most rows that consecutive history trims may delete individually, rather than as a range. */
export const SINGLE_DELETES_MAX = 4_096;
const NUMBER_BYTES = 8;

/**
 * A range of numbered keys (`<prefix><u64>`: versions, history rows) as single deletions, or null
 * if it is not such a range or is too long. The store does single deletions in the background; a
 * range must be read first, which blocks the process.
 */
export function expandRangeDelete(from: Uint8Array, end: Uint8Array): Op[] | null {
  const span = numberedSpan(from, end);
  if (span === null || span.count > SINGLE_DELETES_MAX) return null;
  const ops: Op[] = [];
  for (let at = 0; at < span.count; at++) {
    const key = from.slice();
    writeU64be(key, key.length - NUMBER_BYTES, span.first + at);
    ops.push({ op: "del", key });
  }
  return ops;
}

/** Returns the numbers in a range of numbered keys, or null for any other range. */
export function numberedSpan(
  from: Uint8Array,
  end: Uint8Array,
): { readonly first: number; readonly count: number } | null {
  const at = from.length - NUMBER_BYTES;
  if (
    at < 1 ||
    end.length !== from.length ||
    !equalBytes(from.subarray(0, at), end.subarray(0, at))
  )
    return null;
  const [first, last] = [readU64be(from, at), readU64be(end, at)];
  return first === null || last === null ? null : { first, count: last - first };
}

/** Whether a disaster recovery skipped this version number, because only lost disks could have used it. */
export function isSkippedVersion(rows: ReplicatedReader, version: number): boolean {
  const raw = rows.get(replicatedKeys.passedOver()) ?? new Uint8Array(0);
  for (let at = 0; at < raw.length; at += 16)
    if (version >= (readU64be(raw, at) ?? 0) && version < (readU64be(raw, at + 8) ?? 0))
      return true;
  return false;
}

/** The first version after the last restore or recovery, or 0 if there was none. */
export function lastJumpOf(rows: ReplicatedReader): number {
  const raw = rows.get(replicatedKeys.passedOver());
  return raw ? (readU64be(raw, raw.length - 8) ?? 0) : 0;
}

export const putLastVersion = (version: number): Op => ({
  op: "put",
  key: replicatedKeys.last(),
  value: u64be(version),
  wroteAt: version,
});

/** Decodes a stored u64. Returns null for a missing row, and throws STORE_CORRUPT for a malformed one. */
export function storedNumber(raw: Uint8Array | undefined): number | null {
  if (raw === undefined) return null;
  const value = raw.length === 8 ? readU64be(raw) : null;
  if (value === null)
    throw new EngineError(
      "STORE_CORRUPT",
      `a version of ${raw.length} bytes: ${raw.toHex().slice(0, 32)}`,
    );
  return value;
}

export const putNumber = (key: Uint8Array, value: number): Op => ({
  op: "put",
  key,
  value: u64be(value),
});
