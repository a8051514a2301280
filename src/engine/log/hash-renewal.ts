/**
 * A hash index with a damaged row is built anew (merge.md section 6): it is emptied, then the hashes it speaks of are inserted
 * once more, a part a commit, and a row of its own says how far that has come. All it held follows from them, so nothing is
 * lost; and nobody asks it before it is whole, for what is not there yet would be taken for new.
 */
import { readU64be, u64be } from "../base/bytes.ts";
import type { Op, Snapshot } from "../base/effects.ts";
import { unlessDamaged } from "../base/errors.ts";
import {
  type IndexAt,
  indexEnd,
  manifestKey,
  putManifest,
  readManifest,
  renewalKey,
  youngKey,
} from "./hash-manifest.ts";

/** So many hashes are in the index again; null where it is whole. */
export function renewedCount(snap: Snapshot, at: IndexAt): number | null {
  const raw = snap.get("log", renewalKey(at));
  return raw === undefined ? null : readU64be(raw);
}

/** Null: it is whole. */
export const putRenewed = (at: IndexAt, count: number | null): Op =>
  count === null
    ? { op: "del", key: renewalKey(at) }
    : { op: "put", key: renewalKey(at), value: u64be(count) };

/** Empties the index. Its runs leave bit by bit, as after a merge; where nobody knows them any more, all rows go at once. */
export function emptyOps(snap: Snapshot, at: IndexAt): Op[] {
  const before = unlessDamaged(() => readManifest(snap, at));
  if (before === undefined)
    return [{ op: "delRange", key: manifestKey(at), end: indexEnd(at) }, putRenewed(at, 0)];
  const gone = [...before.runs, ...before.merges.map((merge) => merge.output)];
  const leaving = [
    ...before.leaving,
    ...gone.map(({ id, recordCount }) => ({ id, recordCount, from: 0 })),
  ];
  return [
    { op: "del", key: youngKey(at) },
    putManifest(at, { nextId: before.nextId, runs: [], merges: [], leaving }),
    putRenewed(at, 0),
  ];
}
