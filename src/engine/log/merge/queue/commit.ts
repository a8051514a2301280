/**
 * Writes one batch of the queue handler: order, entries, tiles, edge, index and cursors in one
 * commit, then `logorder`, then `currentsize`. The files are therefore never ahead of LMDB. A
 * cursor never silently passes an entry that is not in the order: one that was listed but that no
 * node has is recorded by hash, and one that could not be requested stops the cursor.
 */
import { freeBuffer, toHex } from "../../../base/bytes.ts";
import { markEffect } from "../../../base/effect-list.ts";
import type { FileChange, Op, Snapshot } from "../../../base/effects.ts";
import { invariant } from "../../../base/invariant.ts";
import { growTreeOps, putEntriesOps, putLeafHashOps } from "../../format/append.ts";
import { joinBundles } from "../../format/entry.ts";
import { indexInsertOps } from "../../format/hash-index.ts";
import { edgeRoot } from "../../format/merkle.ts";
import {
  dropWatermarks,
  NO_UNSERVED,
  putCursor,
  putWatermarks,
  type QueueCursor,
  UNSERVED_MAX,
  type Watermark,
} from "../cursor.ts";
import { currentSizeFile, readSth } from "../files.ts";
import { emptyTable, type HashTable, pickHashes, tableAdd, tableHashes } from "../hash-table.ts";
import { shouldBundle } from "../log-format.ts";
import { putEdge, readEdge } from "../records.ts";
import { readQueueLines } from "./file.ts";
import { ORDER_LINE_BYTES, orderFilePath, orderLines } from "./order-file.ts";
import type {
  QueueBatch,
  QueueEffect,
  QueueSlice,
  QueueSource,
  QueueState,
  RetriedEntry,
} from "./state.ts";

/** Builds the commit of a fully fetched batch. There is none if the batch adds nothing and moves no cursor. */
export function commitBatch(
  state: QueueState,
  batch: QueueBatch,
  snap: Snapshot,
  timeMs: number,
): QueueEffect[] {
  const got: number[] = [];
  for (let candidate = 0; candidate < batch.table.count; candidate++)
    if (batch.chunk[candidate] !== -1) got.push(candidate);
  const isWhole = got.length === batch.table.count;
  const hashes = isWhole ? tableHashes(batch.table) : pickHashes(tableHashes(batch.table), got);
  const effects: QueueEffect[] = [];
  const cursorOps = moveCursors(state, batch, isWhole, snap, effects);
  const { ops, files, size } = appendOps(state, snap, hashes, joinEntries(batch, got), timeMs);
  // The watermarks move for duplicates too: their storage node must learn that they are signed, or
  // it stops taking entries.
  if (got.length + cursorOps.length > 0)
    ops.push(
      putWatermarks(state.config.log, size, watermarksOf(state)),
      ...signedBefore(state, snap),
    );
  if (ops.length + cursorOps.length === 0) return effects;
  const ticket = ++state.lastTicket;
  state.writing = { ticket, table: isWhole ? batch.table : tableOf(hashes), size };
  state.sequencedCount += got.length;
  return [...effects, { kind: "write", ticket, db: "log", batch: [...ops, ...cursorOps], files }];
}

type Append = { readonly ops: Op[]; readonly files: FileChange[]; readonly size: number };

function appendOps(
  state: QueueState,
  snap: Snapshot,
  hashes: Uint8Array,
  bundle: Uint8Array,
  timeMs: number,
): Append {
  const { config } = state;
  const { log, epoch } = config;
  const edge = readEdge(snap, log);
  const start = edge.size;
  invariant(
    start === state.size,
    `the order ends at ${start}, the queue handler left it at ${state.size}`,
  );
  if (hashes.length === 0) return { ops: [], files: [], size: start };
  const tiles = growTreeOps(snap, log, edge, hashes);
  const { size } = tiles.edge;
  const last = { index: size - 1, hash: hashes.subarray(hashes.length - 32) };
  const lines = (): FileChange => ({
    change: "append",
    file: orderFilePath(config),
    at: start * ORDER_LINE_BYTES,
    bytes: orderLines(start, hashes),
  });
  return {
    ops: [
      ...putLeafHashOps(snap, log, start, hashes),
      ...putEntriesOps(snap, log, start, bundle),
      ...tiles.ops,
      ...indexInsertOps(snap, log, "i", hashes, start, shouldBundle(snap, config, size - start)),
      putEdge(log, tiles.edge),
    ],
    files: [
      ...(state.orderFile === "postponed" ? [] : [lines()]),
      currentSizeFile(config, { epoch, size, last, root: edgeRoot(tiles.edge), timeMs }),
    ],
    size,
  };
}

/** Joins the fetched entries into one bundle, in sequence order. Adjacent entries are copied together. */
function joinEntries(batch: QueueBatch, got: readonly number[]): Uint8Array {
  let total = 0;
  for (const candidate of got)
    total += (batch.to[candidate] as number) - (batch.from[candidate] as number);
  const bundle = new Uint8Array(total);
  let at = 0;
  for (let i = 0; i < got.length;) {
    const first = got[i++] as number;
    let end = batch.to[first] as number;
    while (
      i < got.length &&
      batch.chunk[got[i] as number] === batch.chunk[first] &&
      batch.from[got[i] as number] === end
    )
      end = batch.to[got[i++] as number] as number;
    const run = (batch.chunks[batch.chunk[first] as number] as Uint8Array).subarray(
      batch.from[first],
      end,
    );
    bundle.set(run, at);
    at += run.length;
  }
  for (const chunk of batch.chunks) freeBuffer(chunk);
  return bundle;
}

function tableOf(hashes: Uint8Array): HashTable {
  const table = emptyTable(hashes.length / 32);
  for (let at = 0; at < hashes.length; at += 32) tableAdd(table, hashes, at);
  return table;
}

/**
 * Advances each queue file's cursor past the batch's lines that were sequenced, were duplicates, or are
 * held for a retry. If every entry arrived, that is all lines.
 */
function moveCursors(
  state: QueueState,
  batch: QueueBatch,
  isWhole: boolean,
  snap: Snapshot,
  effects: QueueEffect[],
): Op[] {
  const ops: Op[] = [];
  state.sources.forEach((source, at) => {
    const slices = batch.slices.filter((slice) => slice.source === at);
    const held =
      slices.length === 0
        ? stillHeld(state, batch, source, at, effects)
        : heldOfNumbering(state, batch, source, at, effects);
    const isChanged = held.seqs.length !== (source.cursor?.held.seqs.length ?? 0);
    if (source.blocked || (slices.length === 0 && !isChanged)) return;
    let { born, generation, offset, seq } = source.cursor ?? {
      born: source.born,
      generation: source.generation,
      offset: slices[0]?.offset ?? 0,
      seq: 0,
    };
    for (const slice of slices) {
      const stop =
        isWhole && slice.candidates !== null
          ? slice.seqs.length
          : firstOpen(batch, slice, at, held);
      const toEnd = stop === slice.seqs.length;
      ({ born, generation } = source);
      offset = toEnd
        ? slice.end
        : readQueueLines(snap, state.config, source.storage, {
            offset: slice.offset,
            limit: slice.end,
            countMax: slice.isBundle ? 0 : stop,
          }).end;
      seq = toEnd ? slice.endSeq : (slice.seqs[stop] as number);
      source.blocked = !toEnd;
      if (source.blocked) break;
    }
    const heldBefore = source.cursor?.held.seqs.length ?? 0;
    source.cursor = {
      born,
      generation,
      offset,
      seq,
      held: { seqs: held.seqs, hashes: joinBundles(held.hashes) },
    };
    if (held.seqs.length > heldBefore)
      effects.push(
        markEffect(
          "queue.held",
          `${source.storage}: ${held.seqs.length - heldBefore} more entries that nobody can serve`,
        ),
      );
    ops.push(putCursor(state.config.log, source.storage, source.cursor));
  });
  return ops;
}

/** The entries that no node could serve, collected for a later retry while a queue cursor advances. */
type Holding = { readonly seqs: number[]; readonly hashes: Uint8Array[] };

/** Returns the entries still held for a retry: the earlier ones, minus those now sequenced or given up. */
function stillHeld(
  state: QueueState,
  batch: QueueBatch,
  source: QueueSource,
  at: number,
  effects: QueueEffect[],
): Holding {
  const old = source.cursor?.held ?? NO_UNSERVED;
  const holding: Holding = { seqs: [], hashes: [] };
  if (old.seqs.length === 0) return holding;
  const requests = batch.held.filter((line) => line.source === at);
  const isGone = (line: RetriedEntry): boolean =>
    line.candidate === -1 ||
    batch.chunk[line.candidate] !== -1 ||
    isGivenUp(state, batch, line, effects);
  const gone = new Set(requests.filter(isGone).map((line) => line.seq));
  old.seqs.forEach((seq, i) => {
    if (!gone.has(seq)) hold(holding, seq, old.hashes, i);
  });
  return holding;
}

/** Whether an operator gave the entry up and its storage node confirmed again that it lacks it. */
function isGivenUp(
  state: QueueState,
  batch: QueueBatch,
  { source, seq, candidate }: RetriedEntry,
  effects: QueueEffect[],
): boolean {
  const hash = toHex(pickHashes(tableHashes(batch.table), [candidate]));
  if (((batch.absent[candidate] as number) & (1 << source)) === 0 || !state.givenUp.has(hash))
    return false;
  const text = `${state.sources[source]?.storage}: seq ${seq} is given up: ${hash}`;
  state.notes.push(text);
  effects.push(markEffect("queue.given-up", text));
  return true;
}

/**
 * Returns the entries still held for a retry, or none if the storage node has started again, since
 * their numbers no longer hold. Every node that still has such an entry's receipt lists it.
 */
function heldOfNumbering(
  state: QueueState,
  batch: QueueBatch,
  source: QueueSource,
  at: number,
  effects: QueueEffect[],
): Holding {
  const held = stillHeld(state, batch, source, at, effects);
  if (source.cursor === null || source.cursor.born === source.born || held.seqs.length === 0)
    return held;
  const text = `${source.storage}: ${held.seqs.length} held entries are forgotten unless it lists them again after its restart, the first ${toHex(held.hashes[0] as Uint8Array)}`;
  state.notes.push(text);
  effects.push(markEffect("queue.given-up", text));
  return { seqs: [], hashes: [] };
}

function hold(holding: Holding, seq: number, hashes: Uint8Array, i: number): void {
  holding.seqs.push(seq);
  holding.hashes.push(hashes.slice(i * 32, i * 32 + 32));
}

/** Returns how many of a slice's entries the cursor may pass. Those that their node lacks are added to `held`. */
function firstOpen(batch: QueueBatch, slice: QueueSlice, source: number, held: Holding): number {
  if (slice.candidates === null) return 0;
  for (let i = 0; i < slice.seqs.length; i++) {
    const candidate = slice.candidates[i] as number;
    if (candidate === -1 || batch.chunk[candidate] !== -1) continue;
    const isAbsent = ((batch.absent[candidate] as number) & (1 << source)) !== 0;
    const seq = slice.seqs[i] as number;
    if (held.seqs.includes(seq)) continue;
    if (!isAbsent || held.seqs.length >= UNSERVED_MAX) return i;
    hold(held, seq, batch.table.hashes, candidate);
  }
  return slice.seqs.length;
}

/** For each storage node, the sequence number below which all its entries are sequenced after this batch. */
function watermarksOf(state: QueueState): Watermark[] {
  const coveredSeq = ({ seq, held }: QueueCursor): number =>
    held.seqs.reduce((low, each) => Math.min(low, each), seq);
  return state.sources.flatMap(({ storage, cursor }) =>
    cursor === null ? [] : [{ storage, born: cursor.born, seq: coveredSeq(cursor) }],
  );
}

/** Deletes the watermark rows for sizes below the signed size. */
function signedBefore(state: QueueState, snap: Snapshot): Op[] {
  const sth = readSth(snap, state.config);
  return sth.kind === "ok" ? dropWatermarks(snap, state.config.log, sth.value.size) : [];
}
