/**
 * The durable state of a sync, as rows of `local` under `sync/`: the in-progress flag, the floor (the
 * version that the copy must reach) and the copy's cursor (docs/design/store-sync.md). Also replays one
 * version over a copy. `store/versions.ts` reads the replicated history itself.
 */
import { equalBytes, joinBytes, u64be, utf8 } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import type { Hash } from "../base/ids.ts";
import { sha256 } from "../base/sha256.ts";
import { type DecodedBatch, decodeBatch } from "../store/batch.ts";
import { localKeys } from "../store/keys.ts";
import { putLastVersion, storedNumber, versionOps, ZERO_HASH } from "../store/versions.ts";
import { bytes, fixed, flag, type Infer, nullable, text, u53 } from "../wire/codec.ts";
import { record } from "../wire/record.ts";

const flagFields = {
  provider: text(32),
  transfer: fixed(8),
  /** Whether the sync was forced rather than caused by lag, so that this store may hold data that others lack. */
  isForced: flag,
  /**
   * Whether the store is no longer intact. It is set by the commit that clears the store, or before
   * a delta copy applies its first difference.
   */
  isCleared: flag,
};
const flagRecord = record("synchronizing", flagFields);
/**
 * The sync flag. While this row exists, keys may be missing or inconsistent, and the node does not
 * vote, lead, serve or provide.
 */
export type SyncFlag = Infer<typeof flagFields>;

const cursorFields = {
  transfer: fixed(8),
  /** The version of this copy's first snapshot. Replay starts after it. */
  oldest: u53,
  oldestHash: fixed(32),
  /** The version of the newest snapshot from which rows were copied. */
  version: u53,
  /** Rows with keys below `cursor` are stored; null means all rows. */
  cursor: nullable(bytes(1_024)),
  /** The number of this transfer's chunks that are stored. */
  number: u53,
  digest: fixed(32),
  /** Versions up to `position` were replayed over the copy. Invariant: oldest ≤ position. */
  position: u53,
  positionHash: fixed(32),
  /** Whether this is a delta copy. Nothing was cleared, and after a restart it compares from the first key again. */
  isDelta: flag,
};
const cursorRecord = record("sync cursor", cursorFields);
/** How far the copy is durable. Written in the same commit as the rows that it covers. */
export type CursorRow = Infer<typeof cursorFields>;

/**
 * What another provider needs to resume a copy: every version after `oldest`, and `version` itself.
 */
export type ResumePoint = Pick<CursorRow, "oldest" | "oldestHash" | "version" | "cursor">;

/**
 * A copy resumes after its first snapshot or, once all rows are stored, after the last replayed
 * version.
 */
export const resumePoint = ({
  cursor,
  oldest,
  oldestHash,
  version,
  position,
  positionHash,
}: CursorRow): ResumePoint =>
  cursor === null
    ? { oldest: position, oldestHash: positionHash, version: Math.max(version, position), cursor }
    : { oldest, oldestHash, version, cursor };

export const syncRows = {
  flag(snap: Snapshot): SyncFlag | null {
    const raw = snap.get("local", localKeys.synchronizing());
    return raw === undefined ? null : flagRecord.decode(raw);
  },
  putFlag: (row: SyncFlag): Op => ({
    op: "put",
    key: localKeys.synchronizing(),
    value: flagRecord.encode(row),
  }),
  dropFlag: (): Op => ({ op: "del", key: localKeys.synchronizing() }),
  floor: (snap: Snapshot): number => storedNumber(snap.get("local", localKeys.syncFloor())) ?? 0,
  putFloor: (floor: number): Op => ({ op: "put", key: localKeys.syncFloor(), value: u64be(floor) }),
  cursor(snap: Snapshot): CursorRow | null {
    const raw = snap.get("local", localKeys.syncCursor());
    if (raw === undefined) return null;
    const row = cursorRecord.decode(raw);
    return { ...row, cursor: row.cursor?.slice() ?? null };
  },
  putCursor: (row: CursorRow): Op => ({
    op: "put",
    key: localKeys.syncCursor(),
    value: cursorRecord.encode(row),
  }),
  dropCursor: (): Op => ({ op: "del", key: localKeys.syncCursor() }),
} as const;

/** Whether this disk must not vote, lead, serve or provide. */
export const hasSyncFlag = (snap: Snapshot): boolean => syncRows.flag(snap) !== null;

/**
 * The running digest over a copy's chunks, which detects missing, duplicate or reordered ones:
 * SHA-256 of the previous digest and the chunk's XXH3. SHA-256 of the chunk itself would be the
 * most expensive step on both sides. It detects mistakes only; link encryption and the root protect
 * against tampering.
 */
export const runningDigest = (before: Hash, batch: Uint8Array): Hash =>
  chainHash(before, utf8(Bun.hash.xxHash3(batch).toString(16)));

/** SHA-256 of the concatenated parts. */
export const chainHash = (...parts: readonly Uint8Array[]): Hash => sha256(joinBytes(parts));

/** Decodes a version's batch. Throws PAXOS_FORK unless it chains to `hashBefore`. */
export function decodeChained(raw: Uint8Array, version: number, hashBefore: Hash): DecodedBatch {
  const decoded = decodeBatch(raw);
  const prev = decoded.prev ?? ZERO_HASH;
  if (!equalBytes(prev, hashBefore))
    throw new EngineError(
      "PAXOS_FORK",
      `version ${version} follows ${prev.toHex().slice(0, 16)}, the one before it here is ${hashBefore.toHex().slice(0, 16)}`,
    );
  return decoded;
}

/** The store operations that replay one version. */
export const replayOps = (version: number, raw: Uint8Array, { batch }: DecodedBatch): Op[] => [
  ...versionOps(version, raw, batch),
  putLastVersion(version),
];
