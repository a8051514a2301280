/**
 * The index from leaf hash to entry index. It uses sorted runs, whose cost per entry does not grow
 * with the log; tests compare it with a plain row-per-hash index. An index with a damaged row is
 * emptied and rebuilt by the inserter (`hash-renewal.ts`).
 */
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import type { LogId } from "../../base/ids.ts";
import type { FullHashAt, IndexSpace } from "./hash-record.ts";
import { emptyOps, putRenewed, renewedCount } from "./hash-renewal.ts";
import { runsIndex } from "./hash-runs.ts";

/** Hashes reinserted per commit, so that other requests are answered in between. */
const RENEWED_COUNT_MAX = 8_192;

/** One filter cache per process. Its keys identify the content, so stores can share it. */
const engineIndex = runsIndex();

/** A row of the index itself is unreadable. The index's writer then rebuilds it. */
export class DamagedIndex extends EngineError {
  constructor(cause: unknown) {
    super(
      "STORE_CORRUPT",
      `the hash index is damaged: ${cause instanceof Error ? cause.message : cause}`,
      { cause },
    );
  }
}

/**
 * For each hash, the smallest index that `fullHashAt` confirms, or −1. Stale records from a
 * truncated end of the log are skipped.
 */
export function find(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  hashes: Uint8Array,
  fullHashAt: FullHashAt,
): Float64Array {
  const renewed = renewedCount(snap, { log, space });
  if (renewed !== null)
    throw new EngineError(
      "STORE_CORRUPT",
      `the hash index was damaged and is being rebuilt: ${renewed} hashes so far`,
    );
  try {
    return engineIndex.find(snap, log, space, hashes, fullHashAt);
  } catch (cause) {
    // the unreadable row may belong to the data compared, not to the index
    if (unlessDamaged(() => engineIndex.find(snap, log, space, hashes, () => null)) !== undefined)
      throw cause;
    throw new DamagedIndex(cause);
  }
}

/**
 * Operations that index these hashes from `firstIndex` on. At most one call per batch, log and
 * space.
 */
export function insertOps(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  hashes: Uint8Array,
  firstIndex: number,
): Op[] {
  try {
    return engineIndex.insertOps(snap, log, space, hashes, firstIndex);
  } catch (cause) {
    throw cause instanceof EngineError && cause.code === "STORE_CORRUPT"
      ? new DamagedIndex(cause)
      : cause;
  }
}

/** Operations that start rebuilding an index. Lookups fail until `renewalOps` has finished. */
export function renewOps(snap: Snapshot, log: LogId, space: IndexSpace): Op[] {
  return emptyOps(snap, { log, space });
}

/**
 * The next part of rebuilding an index from the hashes `[0, size)`; null if the index is complete.
 */
export function renewalOps(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  size: number,
  hashesOf: (from: number, to: number) => Uint8Array,
): Op[] | null {
  const at = { log, space };
  const from = renewedCount(snap, at);
  if (from === null) return null;
  const to = Math.min(size, from + RENEWED_COUNT_MAX);
  const hashes = hashesOf(from, to);
  const ops = unlessDamaged(() => engineIndex.insertOps(snap, log, space, hashes, from));
  return ops === undefined ? emptyOps(snap, at) : [...ops, putRenewed(at, to === size ? null : to)];
}
