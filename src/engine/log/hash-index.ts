/**
 * The index from leaf hash to entry index. It uses sorted runs, whose cost per entry does not grow
 * with the log; tests compare it with a plain row-per-hash index. An index with a damaged row is
 * emptied and rebuilt by the inserter (`hash-renewal.ts`).
 */
import type { Op, Snapshot } from "../base/effects.ts";
import { EngineError, unlessDamaged } from "../base/errors.ts";
import type { LogId } from "../base/ids.ts";
import type { FullHashAt, IndexSpace } from "./hash-record.ts";
import { emptyOps, putRenewed, renewedCount } from "./hash-renewal.ts";
import { runsIndex } from "./hash-runs.ts";

/** Hashes inserted again in one commit: others are answered in between. */
const RENEWED_COUNT_MAX = 8_192;

/** One cache of filters for the process: what it holds follows from what is stored, whoever's store it is. */
const engineIndex = runsIndex();

/** A row of the index itself does not read: who writes to it begins it anew. */
export class DamagedIndex extends EngineError {
  constructor(cause: unknown) {
    super(
      "STORE_CORRUPT",
      `the hash index is damaged: ${cause instanceof Error ? cause.message : cause}`,
      { cause },
    );
  }
}

/** For each hash the smallest index where `fullHashAt` confirms it, or −1. What an earlier end of the log left behind is passed over. */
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
    // what it is compared with may be what does not read
    if (unlessDamaged(() => engineIndex.find(snap, log, space, hashes, () => null)) !== undefined)
      throw cause;
    throw new DamagedIndex(cause);
  }
}

/** Operations that make these hashes found at `firstIndex` and on. At most one call a batch, log and space. */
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

/** Operations with which an index begins anew: nothing is found before `renewalOps` came to its end. */
export function renewOps(snap: Snapshot, log: LogId, space: IndexSpace): Op[] {
  return emptyOps(snap, { log, space });
}

/** The next part of an index that is being built anew from the hashes `[0, size)`; null where it is whole. */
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
