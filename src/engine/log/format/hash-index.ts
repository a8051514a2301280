/**
 * The index from leaf hash to entry index. It uses sorted runs, whose cost per entry does not grow
 * with the log; tests compare it with a plain row-per-hash index. An index with a damaged row is
 * emptied and rebuilt by the inserter (`hash-rebuild.ts`).
 */

import { concatBytes, dataViewOf } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { EngineError, unlessDamaged } from "../../base/errors.ts";
import { HASH_BYTES, type LogId } from "../../base/ids.ts";
import { invariant } from "../../base/invariant.ts";
import { logKeys } from "../../store/keys.ts";
import { decodeEdge } from "./append.ts";
import { FilterCache } from "./hash-filter.ts";
import { type IndexRef, indexTailKey } from "./hash-manifest.ts";
import { clearIndexOps, putRebuiltCount, rebuiltCount } from "./hash-rebuild.ts";
import type { FullHashAt, IndexSpace } from "./hash-record.ts";
import { advanceMergeOps, RUN_RECORDS_MIN, sortedRunIndex } from "./hash-runs.ts";
import {
  extendTail,
  putIndexTail,
  type ReadHashes,
  readIndexTail,
  TAIL_COUNT_MAX,
  TAIL_INSERTS_MAX,
  TailTable,
} from "./hash-tail.ts";
import { LogReader } from "./reader.ts";

/** Hashes reinserted per commit, so that other requests are answered in between. */
const REBUILD_BATCH_MAX = 8_192;

/** One filter cache per process. Its keys identify the content, so stores can share it. */
const filters = new FilterCache();
const engineIndex = sortedRunIndex(filters);
const tailTables = new Map<IndexSpace, TailTable>();

/** Thrown when a row of the hash index is unreadable. The index's writer then rebuilds the index. */
export class CorruptIndexError extends EngineError {
  constructor(cause: unknown) {
    super(
      "STORE_CORRUPT",
      `the hash index is damaged: ${cause instanceof Error ? cause.message : cause}`,
      { cause },
    );
  }
}

/** Returns each hash's index, as confirmed by `fullHashAt`, or −1. Records of truncated entries are skipped. */
export function findHashes(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  hashes: Uint8Array,
  fullHashAt: FullHashAt,
  hashesOf: ReadHashes = treeHashes(snap, log),
): Float64Array {
  const found = findRecorded(snap, { log, space }, hashes, fullHashAt);
  const tail = inIndex(() => readIndexTail(snap, { log, space }));
  if (tail === null) return found;
  const table = tailTables.getOrInsertComputed(space, () => new TailTable());
  table.search(tail, hashesOf, { hashes, view: dataViewOf(hashes), fullHashAt, found });
  return found;
}

function findRecorded(
  snap: Snapshot,
  { log, space }: IndexRef,
  hashes: Uint8Array,
  fullHashAt: FullHashAt,
): Float64Array {
  const renewed = rebuiltCount(snap, { log, space });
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
    throw new CorruptIndexError(cause);
  }
}

/**
 * Returns the writes that index `hashes` from `firstIndex` on. Call it at most once per batch and
 * index. With `mayDefer`, only their range may be recorded, as the index's tail (hash-tail.ts).
 */
export function indexInsertOps(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  hashes: Uint8Array,
  firstIndex: number,
  mayDefer = false,
  hashesOf: ReadHashes = treeHashes(snap, log),
): Op[] {
  const at = { log, space };
  const before = inIndex(() => readIndexTail(snap, at));
  if (before === null && !mayDefer)
    return inIndex(() => engineIndex.insertOps(snap, log, space, hashes, firstIndex));
  const tail = extendTail(before, hashes, firstIndex, hashesOf);
  // Merges advance while the tail grows, so that no single commit does the merge work for a whole tail.
  const sliceCount =
    Math.floor(tail.to / RUN_RECORDS_MIN) - Math.floor(firstIndex / RUN_RECORDS_MIN);
  const newCount = Math.max(1, sliceCount) * RUN_RECORDS_MIN;
  if (tail.to - tail.from < TAIL_COUNT_MAX && tail.insertCount < TAIL_INSERTS_MAX) {
    const merged =
      sliceCount === 0 ? [] : inIndex(() => advanceMergeOps(snap, at, filters, newCount));
    return [...merged, putIndexTail(at, tail)];
  }
  const all = concatBytes(hashesOf(tail.from, firstIndex), hashes);
  invariant(all.length === (tail.to - tail.from) * HASH_BYTES, "a tail has all of its hashes");
  const ops = inIndex(() => engineIndex.insertOps(snap, log, space, all, tail.from, newCount));
  return [...ops, { op: "del", key: indexTailKey(at) }];
}

/** Runs `work`, which reads only index rows, and rethrows STORE_CORRUPT as `CorruptIndexError`. */
function inIndex<T>(work: () => T): T {
  try {
    return work();
  } catch (cause) {
    throw cause instanceof EngineError && cause.code === "STORE_CORRUPT"
      ? new CorruptIndexError(cause)
      : cause;
  }
}

/** Returns a reader of the tree's leaf hashes, which are what index space `i` covers. */
const treeHashes =
  (snap: Snapshot, log: LogId): ReadHashes =>
  (from, to) => {
    const edge = snap.get("log", logKeys.edge(log));
    const size = edge === undefined ? 0 : decodeEdge(edge).size;
    return new LogReader(snap, log).indexHashes(from, Math.min(to, size));
  };

/** Operations that start rebuilding an index. Lookups fail until `rebuildStepOps` has finished. */
export function startRebuildOps(snap: Snapshot, log: LogId, space: IndexSpace): Op[] {
  return clearIndexOps(snap, { log, space });
}

/**
 * The next part of rebuilding an index from the hashes `[0, size)`; null if the index is complete.
 */
export function rebuildStepOps(
  snap: Snapshot,
  log: LogId,
  space: IndexSpace,
  size: number,
  hashesOf: ReadHashes,
): Op[] | null {
  const at = { log, space };
  const from = rebuiltCount(snap, at);
  if (from === null) return null;
  const to = Math.min(size, from + REBUILD_BATCH_MAX);
  const hashes = hashesOf(from, to);
  const ops = unlessDamaged(() => engineIndex.insertOps(snap, log, space, hashes, from));
  return ops === undefined
    ? clearIndexOps(snap, at)
    : [...ops, putRebuiltCount(at, to === size ? null : to)];
}
