/**
 * Merges sorted runs of the hash index one slice at a time, so that no insert pays for a whole
 * merge. A slice reads as many blocks as it will write, resumes after the last record written, and
 * saves its own last record as the new position. The sources stay readable until the output is
 * complete. All state is in the manifest and the rows.
 */
import { dataViewOf, keySuccessor } from "../../base/bytes.ts";
import type { Op, Snapshot } from "../../base/effects.ts";
import { type BloomProbe, FilterWriter, fillBloomProbe } from "./hash-filter.ts";
import {
  blockKey,
  filterKey,
  type IndexRef,
  type RunMerge,
  type SortedRun,
} from "./hash-manifest.ts";
import { asInt32s, compareRecords, copyRecord, prefixHigh, RECORD_BYTES } from "./hash-record.ts";

/** The records per block. Their 4,000 bytes and the store's overhead fit one page. */
const BLOCK_RECORDS = 250;
const STAMP_LIMIT = 2 ** 48;

/** The records that one merge step has read from one input run, starting near the merge position. */
type Source = {
  readonly view: DataView;
  readonly words: Int32Array;
  /** The first 6 bytes of each record, which almost always decide a comparison. */
  readonly highs: Float64Array;
  /** The index of the next record to merge. */
  next: number;
  /** Whether the run continues after what was read. */
  readonly more: boolean;
};

/** Appends records to a run's blocks and filter, and returns the updated run. */
export function appendRecords(
  snap: Snapshot,
  at: IndexRef,
  run: SortedRun,
  records: Uint8Array,
): { ops: Op[]; run: SortedRun } {
  const ops: Op[] = [];
  const view = dataViewOf(records);
  const filter = new FilterWriter(snap, (row) => filterKey(at, run.id, row), run.filterBlockCount);
  const probe: BloomProbe = { lead: 0, start: 0, step: 0 };
  let stamp = run.stamp;
  for (let offset = 0; offset < records.length; offset += RECORD_BYTES) {
    const high = prefixHigh(view, offset);
    fillBloomProbe(probe, view, offset);
    filter.add(probe);
    stamp += high;
    if (stamp >= STAMP_LIMIT) stamp -= STAMP_LIMIT;
  }
  for (let offset = 0; offset < records.length; offset += BLOCK_RECORDS * RECORD_BYTES) {
    const block = records.subarray(offset, offset + BLOCK_RECORDS * RECORD_BYTES);
    ops.push({
      op: "put",
      key: blockKey(at, run.id, block.subarray(0, RECORD_BYTES)),
      value: block,
    });
  }
  return {
    ops: [...ops, ...filter.ops()],
    run: { ...run, recordCount: run.recordCount + records.length / RECORD_BYTES, stamp },
  };
}

/**
 * Advances a merge by up to `recordsMax` records. `done` is true once the output has all source
 * records.
 */
export function stepRunMerge(
  snap: Snapshot,
  at: IndexRef,
  merge: RunMerge,
  recordsMax: number,
): { ops: Op[]; merge: RunMerge; done: boolean } {
  const blockCount = Math.ceil(recordsMax / BLOCK_RECORDS);
  const sources = merge.sources.map((id) =>
    openSource(snap, at, id, merge, Math.ceil(blockCount / merge.sources.length) + 2),
  );
  const records = new Uint8Array(blockCount * BLOCK_RECORDS * RECORD_BYTES);
  if (merge.output.recordCount > 0)
    for (const source of sources) skip(source, dataViewOf(merge.position));
  const end = fill(records, sources) * RECORD_BYTES;
  if (end > 0)
    for (const source of sources)
      skip(source, dataViewOf(records.subarray(end - RECORD_BYTES, end)));
  const done = sources.every((source) => !source.more && source.next === source.highs.length);
  if (end === 0) return { ops: [], merge, done };
  const { ops, run } = appendRecords(snap, at, merge.output, records.subarray(0, end));
  return {
    ops,
    merge: { ...merge, output: run, position: records.slice(end - RECORD_BYTES, end) },
    done,
  };
}

/**
 * Reads `blockCount` blocks of a run, starting with the one that may contain the merge position.
 */
function openSource(
  snap: Snapshot,
  at: IndexRef,
  id: number,
  merge: RunMerge,
  blockCount: number,
): Source {
  const first = blockKey(at, id, new Uint8Array(0));
  const end = blockKey(at, id + 1, new Uint8Array(0));
  let from = first;
  if (merge.output.recordCount > 0)
    for (const [key] of snap.range("log", first, keySuccessor(blockKey(at, id, merge.position)), {
      reverse: true,
      limit: 1,
    }))
      from = key;
  const blocks: Uint8Array[] = [];
  let length = 0;
  for (const [, block] of snap.range("log", from, end, { limit: blockCount })) {
    blocks.push(block);
    length += block.length;
  }
  const bytes = new Uint8Array(length);
  let offset = 0;
  for (const block of blocks) {
    bytes.set(block, offset);
    offset += block.length;
  }
  const view = dataViewOf(bytes);
  const highs = new Float64Array(length / RECORD_BYTES);
  for (let i = 0; i < highs.length; i++) highs[i] = prefixHigh(view, i * RECORD_BYTES);
  return { view, words: asInt32s(bytes), highs, next: 0, more: blocks.length === blockCount };
}

/**
 * Repeatedly takes the smallest record of all sources, until `records` is full or a source must be
 * read further. Duplicates are taken once. Returns the number of records.
 */
function fill(records: Uint8Array, sources: readonly Source[]): number {
  const view = dataViewOf(records);
  const words = asInt32s(records);
  const room = records.length / RECORD_BYTES;
  let count = 0;
  while (count < room) {
    const least = leastOf(sources);
    if (least === null) break;
    const repeated =
      count > 0 &&
      compareRecords(view, (count - 1) * RECORD_BYTES, least.view, least.next * RECORD_BYTES) === 0;
    if (!repeated) copyRecord(least.words, least.next, words, count++);
    least.next++;
  }
  return count;
}

/** Skips records up to and including `position`. */
function skip(source: Source, position: DataView): void {
  while (
    source.next < source.highs.length &&
    compareRecords(source.view, source.next * RECORD_BYTES, position, 0) <= 0
  )
    source.next++;
}

/** The source with the smallest next record; null at the end, or where a source must be read further first. */
function leastOf(sources: readonly Source[]): Source | null {
  let least: Source | null = null;
  let high = 0;
  for (const source of sources) {
    if (source.next === source.highs.length) {
      if (source.more) return null;
      continue;
    }
    const own = source.highs[source.next] as number;
    if (
      least === null ||
      own < high ||
      (own === high &&
        compareRecords(
          source.view,
          source.next * RECORD_BYTES,
          least.view,
          least.next * RECORD_BYTES,
        ) < 0)
    ) {
      least = source;
      high = own;
    }
  }
  return least;
}
