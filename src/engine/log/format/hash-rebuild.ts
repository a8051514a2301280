/**
 * Rebuilds a hash index that has a damaged row. The index is emptied and its hashes are reinserted,
 * one part per commit, with the progress in a row of its own. Nothing is lost, since the index is
 * derived from those hashes. It is not queried until it is complete, because a missing hash would
 * be taken for a new one.
 */
import { readU64be, u64be } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { unlessDamaged } from "../../base/errors.ts";
import {
  type IndexRef,
  indexBufferKey,
  indexEnd,
  indexTailKey,
  manifestKey,
  putManifest,
  readManifest,
  rebuildKey,
} from "./hash-manifest.ts";

/** The number of hashes reinserted so far; null if the index is complete. */
export function rebuiltCount(snap: Snapshot, at: IndexRef): number | null {
  const raw = snap.get("log", rebuildKey(at));
  return raw === undefined ? null : readU64be(raw);
}

/** Records the progress of an index rebuild. A null count marks the index as complete. */
export const putRebuiltCount = (at: IndexRef, count: number | null): Op =>
  count === null
    ? { op: "del", key: rebuildKey(at) }
    : { op: "put", key: rebuildKey(at), value: u64be(count) };

/** Empties the index by removing all its rows at once. */
export const eraseIndexOps = (at: IndexRef): Op[] => [
  { op: "delRange", key: manifestKey(at), end: indexEnd(at) },
  putRebuiltCount(at, 0),
];

/**
 * Empties the index. Its runs are removed gradually, as after a merge. If the manifest is
 * unreadable, all rows are removed at once.
 */
export function clearIndexOps(snap: Snapshot, at: IndexRef): Op[] {
  const before = unlessDamaged(() => readManifest(snap, at));
  if (before === undefined) return eraseIndexOps(at);
  const gone = [...before.runs, ...before.merges.map((merge) => merge.output)];
  const leaving = [
    ...before.leaving,
    ...gone.map(({ id, recordCount }) => ({ id, recordCount, from: 0 })),
  ];
  return [
    { op: "del", key: indexBufferKey(at) },
    { op: "del", key: indexTailKey(at) },
    putManifest(at, { nextId: before.nextId, runs: [], merges: [], leaving }),
    putRebuiltCount(at, 0),
  ];
}
