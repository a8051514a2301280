/**
 * Forms the queue handler's next batch. It takes slices of the queue files in turn, by node name,
 * so an entry listed by two nodes usually appears twice in one batch. An entry that is already in
 * this batch, the batch being written or the order is a duplicate and only advances the cursor. The
 * same files always give the same batch. Hot path: hashes are compared in place, and the index is
 * queried once per slice, for hashes found nowhere else.
 */

import { markEffect } from "../../../base/effect-list.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { invariant } from "../../../base/invariant.ts";
import { pluralized } from "../../../base/text.ts";
import { ENTRY_BYTES_MAX } from "../../format/entry.ts";
import { findHashes } from "../../format/hash-index.ts";
import { LogReader } from "../../format/reader.ts";
import type { MergeConfig } from "../config.ts";
import { cursorForFile, firstSeqMax, type QueueCursor, readCursor } from "../cursor.ts";
import { emptyTable, isSameHashAt, pickHashes, tableAdd, tableFind } from "../hash-table.ts";
import {
  lineCountMax,
  type QueueHeader,
  type QueueLines,
  queuePath,
  readQueueLines,
  readQueueStart,
} from "./file.ts";
import type { QueueBatch, QueueEffect, QueueSlice, QueueSource, QueueState } from "./state.ts";

/**
 * The most entries in a sequenced batch. Compared with 4,096, this saves a quarter of the CPU per entry
 * here, and gives each later stage larger pieces.
 */
export const QUEUE_BATCH_COUNT_MAX = 16_384;
export const QUEUE_BATCH_BYTES_MAX = 8 * 1_024 * 1_024;
/** Limit on a batch's lines, duplicates included. It bounds a step that finds nothing new. */
const BATCH_LINES_MAX = 65_536;
/** Lines taken from one storage node before the next one's turn. */
const SLICE_COUNT = 2_048;
/** The maximum number of storage nodes, since each is one bit in a 32-bit mask. */
const SOURCE_COUNT_MAX = 31;

/** Opens each queue file at its cursor. */
export function openQueueFiles(
  snap: Snapshot,
  config: MergeConfig,
  notes: string[],
): QueueSource[] {
  invariant(
    config.storages.length <= SOURCE_COUNT_MAX,
    `${config.storages.length} storage nodes, at most ${SOURCE_COUNT_MAX}`,
  );
  return config.storages.map((storage) => {
    const cursor = readCursor(snap, config.log, storage);
    const start = readQueueStart(snap, config, storage);
    const source = {
      storage,
      cursor,
      nextIndex: -1,
      requestCount: 0,
      servedCount: 0,
      wanted: [],
      gone: null,
      blocked: false,
    };
    const why =
      start.kind === "missing"
        ? null
        : start.kind === "ok"
          ? gapBefore(cursor, start.value.header)
          : start.why;
    if (why !== null) notes.push(`${why}; its fetcher has to replace it`);
    if (start.kind !== "ok" || why !== null) {
      return {
        ...source,
        born: cursor?.born ?? "",
        generation: cursor?.generation ?? 0,
        offset: cursor?.offset ?? 0,
        seq: cursor?.seq ?? 0,
        limit: 0,
      };
    }
    const { header, end } = start.value;
    const limit = snap.fileSize(queuePath(config, storage)) ?? 0;
    const { born, generation, firstSeq } = header;
    const { offset, seq } = cursorForFile(cursor, header) ?? { offset: end, seq: firstSeq };
    return { ...source, born, generation, offset, seq, limit };
  });
}

function gapBefore(
  cursor: QueueCursor | null,
  { storage, born, firstSeq }: QueueHeader,
): string | null {
  const below = firstSeqMax(cursor, born);
  return firstSeq > below
    ? `queue.${storage} begins with seq ${firstSeq}, this log was made from those below ${below}`
    : null;
}

const emptyBatch = (countHint: number, readMs: number): QueueBatch => ({
  table: emptyTable(countHint),
  bytes: [],
  listers: [],
  absent: [],
  chunk: [],
  from: [],
  to: [],
  chunks: [],
  slices: [],
  held: [],
  bundles: [],
  bundledCount: 0,
  readMs,
  bytesTotal: 0,
  lineCount: 0,
  openCount: 0,
});

/** Reads the next batch from the queue files. Returns null if nothing is left. */
export function readBatch(
  state: QueueState,
  snap: Snapshot,
  effects: QueueEffect[],
): QueueBatch | null {
  const unread = state.sources.reduce(
    (total, source) => total + lineCountMax(source.limit - source.offset),
    0,
  );
  const batch = emptyBatch(Math.min(QUEUE_BATCH_COUNT_MAX, unread), state.monotonicMs);
  const reader = new LogReader(snap, state.config.log);
  if (!state.hasRequestedHeld) retryHeld(state, batch, snap, reader);
  for (let progress = true; progress;) {
    progress = false;
    for (let source = 0; source < state.sources.length; source++) {
      const room = Math.min(
        SLICE_COUNT,
        QUEUE_BATCH_COUNT_MAX - batch.table.count - batch.bundledCount,
        BATCH_LINES_MAX - batch.lineCount,
      );
      if (room <= 0 || batch.bytesTotal >= QUEUE_BATCH_BYTES_MAX) return batch;
      if (readSlice(state, batch, source, room, snap, reader, effects)) progress = true;
    }
  }
  return batch.slices.length === 0 && batch.held.length === 0 ? null : batch;
}

/** Reads one slice of a queue file into the batch. Returns false if nothing could be added. */
function readSlice(
  state: QueueState,
  batch: QueueBatch,
  at: number,
  countMax: number,
  snap: Snapshot,
  reader: LogReader,
  effects: QueueEffect[],
): boolean {
  const source = state.sources[at] as QueueSource;
  // A source blocked by too many lost entries is still read if its node answers. Those lines become
  // duplicates for the next run.
  if (source.offset >= source.limit || (source.blocked && source.gone !== null)) return false;
  const lines = fitting(
    state,
    source,
    snap,
    countMax,
    QUEUE_BATCH_BYTES_MAX - batch.bytesTotal,
    batch.table.count + batch.bundledCount === 0,
  );
  if (lines === null || !mayFollow(batch, at, lines)) return false; // the lines are left for the next batch
  const now = readQueueStart(snap, state.config, source.storage);
  if (now.kind !== "ok" || now.value.header.generation !== source.generation) {
    source.limit = source.offset; // replaced while we read: the next run begins with the new generation
    effects.push(
      markEffect("queue.replaced", `queue.${source.storage} was replaced during the run`),
    );
    return false;
  }
  if (lines.badAt !== null && lines.end === lines.badAt) {
    source.limit = lines.badAt;
    state.notes.push(
      `queue.${source.storage}: bad line at byte ${lines.badAt}; its fetcher has to replace the file`,
    );
    effects.push(markEffect("queue.bad-line", `queue.${source.storage} at byte ${lines.badAt}`));
  }
  if (lines.end === source.offset) {
    source.limit = source.offset; // a torn tail, which the fetcher drops
    return false;
  }
  const repeats = state.repeatCount;
  const isBundle = lines.bundledCount > 0;
  const firstSeq = lines.seqs[0] as number;
  const slice: QueueSlice = {
    source: at,
    offset: source.offset,
    end: lines.end,
    endSeq: lines.endSeq,
    isBundle,
    seqs: isBundle ? Float64Array.of(Math.max(firstSeq, source.seq)) : lines.seqs,
    candidates: isBundle ? null : addToBatch(state, batch, at, lines, snap, reader),
  };
  if (state.repeatCount > repeats)
    effects.push(
      markEffect(
        "queue.repeat",
        `skips ${pluralized(state.repeatCount - repeats, "duplicate")} in queue.${source.storage}`,
      ),
    );
  if (isBundle) {
    const count = lines.bundledCount;
    batch.bundles.push({ slice, firstSeq, count, hash: lines.hashes, isRequested: false });
    batch.bundledCount += count;
    batch.bytesTotal += lines.bytes[0] as number;
  }
  batch.slices.push(slice);
  batch.lineCount += lines.count;
  source.offset = lines.end;
  source.seq = lines.endSeq;
  return true;
}

/** Whether queue lines may join the batch. Bundles are sequenced last, so single lines may not follow one. */
const mayFollow = (batch: QueueBatch, source: number, { bundledCount }: QueueLines): boolean =>
  bundledCount > 0
    ? batch.table.count + batch.bundledCount + bundledCount <= QUEUE_BATCH_COUNT_MAX
    : !batch.bundles.some(({ slice }) => slice.source === source);

/** Reads as many queue lines as fit in `bytesMax`, and at least one if `isFirst`. Returns null if none fits. */
function fitting(
  state: QueueState,
  source: QueueSource,
  snap: Snapshot,
  countMax: number,
  bytesMax: number,
  isFirst: boolean,
): QueueLines | null {
  const range = { offset: source.offset, limit: source.limit, countMax };
  const lines = readQueueLines(snap, state.config, source.storage, range);
  let fit = 0;
  for (let bytes = 0; fit < lines.count; fit++) {
    bytes += lines.bytes[fit] as number;
    if (bytes > bytesMax && (fit > 0 || !isFirst)) break;
  }
  if (fit === 0 && lines.count > 0) return null;
  return fit === lines.count
    ? lines
    : readQueueLines(snap, state.config, source.storage, { ...range, countMax: fit });
}

/** Adds listed entries to the batch. Returns each entry's index in the batch, or -1 if it is already sequenced. */
export function addToBatch(
  state: QueueState,
  batch: QueueBatch,
  source: number,
  lines: Pick<QueueLines, "count" | "hashes" | "bytes">,
  snap: Snapshot,
  reader: LogReader,
): Int32Array {
  const candidates = new Int32Array(lines.count).fill(-1);
  const unknown: number[] = [];
  for (let i = 0; i < lines.count; i++) {
    const known = tableFind(batch.table, lines.hashes, i * 32);
    if (known >= 0) {
      candidates[i] = relist(state, batch, known, source, lines.bytes[i] as number);
    } else if (
      isSequenced(state, state.sources[source] as QueueSource, lines.hashes, i * 32, reader)
    )
      state.repeatCount++;
    else unknown.push(i);
  }
  const found = findOrdered(state, snap, pickHashes(lines.hashes, unknown), reader);
  for (let k = 0; k < unknown.length; k++) {
    const i = unknown[k] as number;
    const index = found[k] as number;
    if (index >= 0) {
      state.repeatCount++;
      (state.sources[source] as QueueSource).nextIndex = index + 1;
    } else
      candidates[i] = addCandidate(
        state,
        batch,
        lines.hashes,
        i * 32,
        lines.bytes[i] as number,
        source,
      );
  }
  return candidates;
}

function relist(
  state: QueueState,
  batch: QueueBatch,
  candidate: number,
  source: number,
  bytes: number,
): number {
  const more = Math.max(0, bytes - (batch.bytes[candidate] as number));
  batch.bytes[candidate] = (batch.bytes[candidate] as number) + more;
  batch.bytesTotal += more;
  batch.listers[candidate] = (batch.listers[candidate] as number) | (1 << source);
  state.repeatCount++;
  return candidate;
}

function addCandidate(
  state: QueueState,
  batch: QueueBatch,
  hashes: Uint8Array,
  at: number,
  bytes: number,
  source: number,
): number {
  const before = batch.table.count;
  const candidate = tableAdd(batch.table, hashes, at);
  if (candidate < before) return relist(state, batch, candidate, source, bytes);
  batch.bytes.push(bytes);
  batch.listers.push(1 << source);
  batch.absent.push(0);
  batch.chunk.push(-1);
  batch.from.push(0);
  batch.to.push(0);
  batch.bytesTotal += bytes;
  return candidate;
}

/** A cheap duplicate check: the entry is being written, or follows this source's previous duplicate in the log. */
function isSequenced(
  state: QueueState,
  source: QueueSource,
  hashes: Uint8Array,
  at: number,
  reader: LogReader,
): boolean {
  const table = state.writing?.table ?? null;
  if (table !== null && tableFind(table, hashes, at) >= 0) return true;
  if (source.nextIndex < 0) return false;
  const next = reader.hashAt(source.nextIndex);
  source.nextIndex = next !== null && isSameHashAt(next, 0, hashes, at) ? source.nextIndex + 1 : -1;
  return source.nextIndex >= 0;
}

function findOrdered(
  state: QueueState,
  snap: Snapshot,
  hashes: Uint8Array,
  reader: LogReader,
): Float64Array {
  if (hashes.length === 0) return new Float64Array(0);
  return findHashes(snap, state.config.log, "i", hashes, (index) =>
    reader.orderHashes(index, index + 1),
  );
}

/** Starts the batch with the entries that no node could serve earlier. A node may have regained them since. */
function retryHeld(state: QueueState, batch: QueueBatch, snap: Snapshot, reader: LogReader): void {
  state.hasRequestedHeld = true;
  for (let source = 0; source < state.sources.length; source++) {
    const held = state.sources[source]?.cursor?.held;
    if (held === undefined || held.seqs.length === 0) continue;
    const found = findOrdered(state, snap, held.hashes, reader);
    for (let i = 0; i < held.seqs.length; i++) {
      const candidate =
        (found[i] as number) >= 0
          ? -1
          : addCandidate(state, batch, held.hashes, i * 32, ENTRY_BYTES_MAX, source); // a cursor stores no lengths, so assume the maximum
      batch.held.push({ source, seq: held.seqs[i] as number, candidate });
    }
  }
}
