/**
 * Prints the receipts of one add, in steps. For a short response the storage role runs all steps at
 * once. For a long one the log's HTTP server runs them between other work.
 */
import { concatBytes, dataViewOf } from "../../../base/bytes.ts";
import type { Snapshot } from "../../../base/effects.ts";
import { EngineError } from "../../../base/errors.ts";
import type { MergeConfig, ReceiptFormat } from "../config.ts";
import {
  batchReceiptLine,
  lineBytesMax,
  putReceiptLine,
  type ReceiptBatch,
  type ReceiptPrinter,
  receiptCount,
  receiptPrinter,
  receiptsAt,
} from "./receipt.ts";

/**
 * The size limit of a response of batch receipts. A line lists all hashes of its batch, not only those
 * added. New entries are adjacent, so their lines take about 5 MiB at most.
 */
const BATCH_LINES_BYTES_MAX = 8 * 1_024 * 1_024;
const TOO_MANY_BATCHES =
  "receipts=batch: these entries were added earlier in too many batches for one response; request receipts per entry, or send fewer entries";
/** Reading a receipt batch from disk costs as much as formatting this many receipts. */
const READ_COST = 32;
/** The bucket width of the batch cache: sequence numbers this close are mostly in the same receipt batch. */
const NEAR_COUNT = 16;

type Signer = Pick<MergeConfig, "origin" | "self" | "log">;
type BatchAt = (seq: number) => ReceiptBatch;
/** A generator of receipt text. Each step yields its cost, as a number of receipts. */
type Printing = Generator<number, Uint8Array>;

export function storedBatchAt(snap: Snapshot, { self, log }: Signer, seq: number): ReceiptBatch {
  const found = receiptsAt(snap, log, seq);
  if (found !== null) return found;
  throw new EngineError(
    "STORE_CORRUPT",
    `${self}: entry ${seq} is known, and no receipt batch holds it`,
  );
}

/** Prints the receipts for these sequence numbers. Throws USAGE if they span too many batches. */
export const printReceipts = (
  config: Signer,
  form: ReceiptFormat,
  seqs: Float64Array,
  batchAt: BatchAt,
  printers = new Map<number, ReceiptPrinter>(),
): Printing =>
  form === "batch"
    ? batchLines(config, seqs, batchAt)
    : entryLines(config, seqs, batchAt, printers);

/** Consecutive entries `[from, to)` of an add request that lie in the same receipt batch. */
type Run = ReceiptBatch & { readonly from: number; readonly to: number };

const holds = ({ firstSeq, row }: ReceiptBatch, seq: number): boolean =>
  seq >= firstSeq && seq < firstSeq + receiptCount(row);

/** Groups consecutive entries by receipt batch. Batches are cached, or a random order would read one per entry. */
function* runsOf(seqs: Float64Array, batchAt: BatchAt): Generator<Run> {
  const byFirstSeq = new Map<number, ReceiptBatch>();
  const nearby = new Map<number, ReceiptBatch>();
  for (let from = 0, to = 0; from < seqs.length; from = to) {
    const seq = seqs[from] as number;
    const place = Math.floor(seq / NEAR_COUNT);
    let batch = nearby.get(place);
    if (batch === undefined || !holds(batch, seq)) {
      const read = batchAt(seq);
      batch = byFirstSeq.get(read.firstSeq) ?? read;
      byFirstSeq.set(batch.firstSeq, batch);
      nearby.set(place, batch);
    }
    do to++;
    while (to < seqs.length && holds(batch, seqs[to] as number));
    yield { firstSeq: batch.firstSeq, row: batch.row, from, to };
  }
}

/** Formats one receipt line for each entry, in the order submitted. */
function* entryLines(
  config: Signer,
  seqs: Float64Array,
  batchAt: BatchAt,
  printers: Map<number, ReceiptPrinter>,
): Printing {
  const runs: Omit<Run, "row">[] = [];
  let bytesMax = 0;
  for (const { firstSeq, row, from, to } of runsOf(seqs, batchAt)) {
    const known = printers.get(firstSeq);
    const printer = known ?? receiptPrinter(config, row);
    printers.set(firstSeq, printer);
    runs.push({ firstSeq, from, to });
    bytesMax += (to - from) * lineBytesMax(printer);
    yield READ_COST + (known === undefined ? receiptCount(row) : 0);
  }
  const lines = new Uint8Array(bytesMax);
  const view = dataViewOf(lines);
  let at = 0;
  for (const { firstSeq, from, to } of runs) {
    const printer = printers.get(firstSeq) as ReceiptPrinter;
    for (let i = from, before = -1; i < to; i++) {
      const index = ((seqs[i] as number) - firstSeq) | 0;
      at = putReceiptLine(lines, view, at, printer, index, before);
      before = index;
    }
    yield to - from;
  }
  return lines.subarray(0, at);
}

/** Formats one receipt line for each batch that holds some of the entries, oldest first. */
function* batchLines(config: Signer, submitted: Float64Array, batchAt: BatchAt): Printing {
  const seqs = submitted.toSorted(); // sorted, so that each batch is visited once
  const lines: Uint8Array[] = [];
  let bytes = 0;
  for (const { firstSeq, row, from, to } of runsOf(seqs, batchAt)) {
    const indexes: number[] = [];
    for (let i = from; i < to; i++) indexes.push((seqs[i] as number) - firstSeq);
    const line = batchReceiptLine(config, row, indexes);
    bytes += line.length;
    if (bytes > BATCH_LINES_BYTES_MAX) throw new EngineError("USAGE", TOO_MANY_BATCHES);
    lines.push(line);
    yield READ_COST + receiptCount(row);
  }
  return concatBytes(...lines);
}
