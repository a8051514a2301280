/**
 * Groups ranges of blocks for the calls that take them: batches for reads, and spans for requests
 * of table entries. Either way a call costs about as much as the blocks that were asked for.
 */
import { DATA_BLOCKS_MAX } from "../../wire/volume-messages.ts";
import { PAGE_BLOCKS } from "../mirror/table-page.ts";
import type { BlockRange } from "../runs.ts";

/** A range that covers its `parts` and the short gaps between them. */
export type BlockSpan = { first: number; count: number; readonly parts: BlockRange[] };

/** Groups ranges into batches that one read can carry. `blocksMax` is called for each batch. */
export function* batchesOf(
  ranges: readonly BlockRange[],
  blocksMax: () => number = () => DATA_BLOCKS_MAX,
): Generator<BlockRange[], undefined> {
  let batch: BlockRange[] = [];
  let room = 0;
  for (const { first, count } of ranges)
    for (let done = 0; done < count;) {
      if (batch.length === 0) room = blocksMax();
      const taken = Math.min(room, count - done);
      batch.push({ first: first + done, count: taken });
      done += taken;
      room -= taken;
      if (room > 0) continue;
      yield batch;
      batch = [];
    }
  if (batch.length > 0) yield batch;
}

/** Covers ranges, which may overlap, with ascending spans of at most `blocksMax` blocks. */
export function coverWithSpans(ranges: readonly BlockRange[], blocksMax: number): BlockSpan[] {
  const spans: BlockSpan[] = [];
  let covered = 0;
  for (const range of ranges.toSorted((a, b) => a.first - b.first)) {
    const end = range.first + range.count;
    for (let first = Math.max(range.first, covered); first < end; first = covered) {
      let span = spans.at(-1);
      if (span === undefined || first - covered >= PAGE_BLOCKS || first - span.first >= blocksMax) {
        span = { first, count: 0, parts: [] };
        spans.push(span);
      }
      covered = Math.min(end, span.first + blocksMax);
      span.count = covered - span.first;
      span.parts.push({ first, count: covered - first });
    }
  }
  return spans;
}

/** Copies the block table entries from a mirror's reply into an aligned array of 32-bit words. */
export const entryWordsOf = (entries: Uint8Array): Uint32Array =>
  new Uint32Array(new Uint8Array(entries).buffer);
