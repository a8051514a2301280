/**
 * Packs a chunk for store sync: the rows of a snapshot from a given key on, as one encoded batch,
 * with the key range that it covers. A chunk is limited in bytes and keys, or holds one larger row.
 * Rows are copied from the store's pages in stored form, and keep the version that wrote them.
 * Never reads beyond one chunk.
 */
import { compareSlices } from "../base/bytes.ts";
import { EngineError } from "../base/errors.ts";
import { CopiedRowCursor } from "../store/batch.ts";
import { type OnRow, RowBlock } from "../store/row-block.ts";
import type { StoreSnapshot } from "../store/types.ts";

export type ChunkLimits = { readonly chunkBytes: number; readonly chunkKeys: number };
/** A packed chunk. `hi` is the first key after it, or null if there is none. */
export type PackedChunk = {
  readonly batch: Uint8Array;
  readonly hi: Uint8Array | null;
  readonly keyCount: number;
};

/** Reused for every chunk: allocating a megabyte costs more than filling it. */
const block = new RowBlock();

export function packChunk(
  view: StoreSnapshot,
  lo: Uint8Array,
  { chunkBytes, chunkKeys }: ChunkLimits,
  onRow: OnRow,
): PackedChunk {
  const hi = view.fill(block, lo, { bytes: chunkBytes, keys: chunkKeys }, onRow);
  return { batch: block.encode(), hi, keyCount: block.count };
}

/**
 * How many rows a chunk has. Throws FRAME_CORRUPT unless they are copied rows in key order within `[lo, hi)`. Their checksums
 * are compared when the copy is read back.
 */
export function countRows(raw: Uint8Array, lo: Uint8Array, hi: Uint8Array | null): number {
  const rows = new CopiedRowCursor(raw, false);
  const wrong = (at: number, end: number): EngineError =>
    new EngineError("FRAME_CORRUPT", `key ${raw.subarray(at, end).toHex()} lies outside its chunk`);
  let [beforeAt, beforeEnd] = [0, 0];
  while (rows.next()) {
    const { keyAt, keyEnd } = rows;
    const isBehind =
      beforeEnd === 0
        ? compareSlices(raw, keyAt, keyEnd, lo) >= 0
        : compareSlices(raw, keyAt, keyEnd, raw, beforeAt, beforeEnd) > 0;
    if (!isBehind) throw wrong(keyAt, keyEnd);
    [beforeAt, beforeEnd] = [keyAt, keyEnd];
  }
  if (hi !== null && beforeEnd > 0 && compareSlices(raw, beforeAt, beforeEnd, hi) >= 0)
    throw wrong(beforeAt, beforeEnd);
  return rows.count;
}
