/**
 * The storage role's receipts (docs/log.md). One signature covers a batch of up to 256 entries: a
 * signed note with the origin, storage node, time, promise, and the batch's size and RFC 6962 root.
 * Each receipt carries its path to that root. The note, hashes and lengths are stored, and
 * identical receipt lines can always be rebuilt from them. Hot path: lines, about 1 KB each, are
 * built in one buffer without a string per entry.
 */
import { concatBytes, fromUtf8, readU64be, toBase64, toHex, utf8 } from "../../../base/bytes.ts";
import type { Op, Snapshot } from "../../../base/effects.ts";
import type { LogId } from "../../../base/ids.ts";
import { invariant } from "../../../base/invariant.ts";
import { logKeys } from "../../../store/keys.ts";
import { bytes, hashes, type Infer, u32, u53 } from "../../../wire/codec.ts";
import { record } from "../../../wire/record.ts";
import { findHashes } from "../../format/hash-index.ts";
import { EMPTY_EDGE, extendEdge, nodeHash } from "../../format/merkle.ts";
import { parseNote, signaturesOf, signNote } from "../../format/note.ts";
import type { MergeConfig } from "../config.ts";
import { putHashHex, putNumber, putTextBytes } from "../text-bytes.ts";

/**
 * Entries per signature, which gives a path of 8 hashes. More would lengthen each receipt, and
 * fewer would cost more per entry.
 */
export const RECEIPT_BATCH_MAX = 256;

const rowFields = {
  timeMs: u53,
  promiseMs: u32,
  hashes: hashes(RECEIPT_BATCH_MAX),
  lengths: bytes(2 * RECEIPT_BATCH_MAX),
  note: bytes(8_192),
};
const receiptRecord = record("receipt batch", rowFields);
/** A stored receipt batch. `lengths` has one big-endian uint16 per hash: the entry's size in bytes. */
export type ReceiptRow = Infer<typeof rowFields>;

/**
 * The name of the receipt key. It is below the origin, so that no other note can be mistaken for a
 * receipt.
 */
export const receiptKeyName = (origin: string, storage: string): string =>
  `${origin}/receipt/${storage}`;

export const receiptCount = (row: ReceiptRow): number => row.hashes.length / 32;
export const entryLength = (row: ReceiptRow, i: number): number =>
  ((row.lengths[2 * i] as number) << 8) | (row.lengths[2 * i + 1] as number);

/**
 * The text that the note signs. Its first line is not a log's origin, so it can never be read as a
 * checkpoint.
 */
export function receiptBody(
  config: Pick<MergeConfig, "origin" | "self">,
  batch: { timeMs: number; promiseMs: number; size: number; root: Uint8Array },
): string {
  const { timeMs, promiseMs, size, root } = batch;
  return `${config.origin}/receipt\nstorage ${config.self}\ntime ${timeMs}\npromise ${promiseMs}\nsize ${size}\nroot ${toBase64(root)}\n`;
}

/** A cache of the Merkle trees of newly signed batches, which printing needs next. */
const signedLevels = new WeakMap<ReceiptRow, Uint8Array[]>();

export function signReceipts(
  config: MergeConfig,
  batch: { hashes: Uint8Array; lengths: Uint8Array; timeMs: number },
): ReceiptRow {
  invariant(
    batch.hashes.length / 32 === batch.lengths.length / 2,
    "a receipt batch has a length for each hash",
  );
  const { timeMs } = batch;
  const { promiseMs } = config;
  const levels = pathLevels(batch.hashes);
  const body = receiptBody(config, {
    timeMs,
    promiseMs,
    size: batch.hashes.length / 32,
    root: levels[levels.length - 1] as Uint8Array,
  });
  const note = signNote(body, {
    name: receiptKeyName(config.origin, config.self),
    type: 1,
    seed: config.receiptSeed,
  });
  const row = { ...batch, promiseMs, note: utf8(note) };
  signedLevels.set(row, levels);
  return row;
}

/** Whether a receipt batch's signature line names this node's current receipt key. It is not verified. */
export function isOwnReceipt(
  { origin, self, receiptKeys }: Pick<MergeConfig, "origin" | "self" | "receiptKeys">,
  { note }: ReceiptRow,
): boolean {
  const publicKey = receiptKeys[self];
  const name = receiptKeyName(origin, self);
  return (
    publicKey === undefined ||
    signaturesOf(parseNote(fromUtf8(note)), { name, type: 1, publicKey }).length > 0
  );
}

export const putReceipts = (log: LogId, firstSeq: number, row: ReceiptRow): Op => ({
  op: "put",
  key: logKeys.receipt(log, firstSeq),
  value: receiptRecord.encode(row),
});

/**
 * Revokes a batch's promise but keeps its hashes and numbers. Adding one of its entries again gets
 * a new receipt.
 */
export const revokeReceipts = (log: LogId, { firstSeq, row }: ReceiptBatch): Op =>
  putReceipts(log, firstSeq, { ...row, note: new Uint8Array(0) });
export const isReceiptRevoked = ({ note }: ReceiptRow): boolean => note.length === 0;

export const decodeReceipts = (raw: Uint8Array): ReceiptRow => receiptRecord.decode(raw);

export type ReceiptBatch = { readonly firstSeq: number; readonly row: ReceiptRow };

/** Reads the receipt batch that holds the entry with sequence number `seq`, or null. */
export function receiptsAt(snap: Snapshot, log: LogId, seq: number): ReceiptBatch | null {
  for (const [key, value] of snap.range(
    "log",
    logKeys.receipt(log, 0),
    logKeys.receipt(log, seq + 1),
    { reverse: true, limit: 1 },
  )) {
    const row = decodeReceipts(value);
    const firstSeq = keySeq(key);
    if (seq < firstSeq + receiptCount(row)) return { firstSeq, row };
  }
  return null;
}

/** Yields the receipt batches that overlap the sequence numbers `[fromSeq, toSeq)`. */
export function* receiptRows(
  snap: Snapshot,
  log: LogId,
  fromSeq: number,
  toSeq: number,
): Iterable<ReceiptBatch> {
  const first = receiptsAt(snap, log, fromSeq);
  if (first !== null) yield first;
  const from = first === null ? fromSeq : first.firstSeq + receiptCount(first.row);
  for (const [key, value] of snap.range(
    "log",
    logKeys.receipt(log, from),
    logKeys.receipt(log, Math.max(from, toSeq)),
  ))
    yield { firstSeq: keySeq(key), row: decodeReceipts(value) };
}

/** Hashes of the entries `[from, to)`, from their receipts. */
export function receiptHashes(snap: Snapshot, log: LogId, from: number, to: number): Uint8Array {
  const hashes = new Uint8Array((to - from) * 32);
  for (const { firstSeq, row } of receiptRows(snap, log, from, to)) {
    const start = Math.max(from, firstSeq);
    hashes.set(
      row.hashes.subarray((start - firstSeq) * 32, (to - firstSeq) * 32),
      (start - from) * 32,
    );
  }
  return hashes;
}

/**
 * The sequence number of each hash in the storage role's index, or -1. Entries that `isGood`
 * rejects are skipped.
 */
export function findSeqs(
  snap: Snapshot,
  log: LogId,
  hashes: Uint8Array,
  isGood: (batch: ReceiptBatch, seq: number) => boolean,
): Float64Array {
  let last: ReceiptBatch | null = null;
  const hashAt = (seq: number): Uint8Array | null => {
    if (last === null || seq < last.firstSeq || seq >= last.firstSeq + receiptCount(last.row))
      last = receiptsAt(snap, log, seq);
    const at = last === null ? 0 : (seq - last.firstSeq) * 32;
    return last !== null && isGood(last, seq) ? last.row.hashes.subarray(at, at + 32) : null;
  };
  return findHashes(snap, log, "j", hashes, hashAt, (from, to) =>
    receiptHashes(snap, log, from, to),
  );
}

function keySeq(key: Uint8Array): number {
  const seq = readU64be(key, key.length - 8);
  invariant(seq !== null, "a receipt's key ends in a sequence number");
  return seq;
}

/** A batch prepared for printing receipts: the constant parts of a line, and its tree. */
export type ReceiptPrinter = {
  readonly row: ReceiptRow;
  readonly head: Uint8Array;
  readonly middle: Uint8Array;
  readonly size: Uint8Array;
  readonly tail: Uint8Array;
  /** Nodes of each level, leaves first; a last odd one moves up unchanged, as RFC 6962 splits at the largest power of two. */
  readonly levels: readonly Uint8Array[];
};

export function receiptPrinter(
  config: Pick<MergeConfig, "origin" | "self">,
  row: ReceiptRow,
): ReceiptPrinter {
  return {
    row,
    head: utf8(
      `{"receipt":1,"log":${JSON.stringify(config.origin)},"storage":"${config.self}","leafHash":"`,
    ),
    middle: utf8(`,"timeMs":${row.timeMs},"promiseMs":${row.promiseMs},"batch":{"index":`),
    size: utf8(`,"size":${receiptCount(row)},"path":[`),
    tail: utf8(`]},"note":${JSON.stringify(fromUtf8(row.note))}}\n`),
    levels: signedLevels.get(row) ?? pathLevels(row.hashes),
  };
}

const bytesText = utf8(`","bytes":`);
const COMMA = 0x2c;
const QUOTE = 0x22;
const NUMBER_BYTES_MAX = 16;
const PATH_STEP_BYTES = 67; // quotes, 64 digits, a comma

/** Upper bound on the length of this printer's lines. */
export const lineBytesMax = (printer: ReceiptPrinter): number =>
  printer.head.length +
  64 +
  bytesText.length +
  2 * NUMBER_BYTES_MAX +
  printer.middle.length +
  printer.size.length +
  printer.levels.length * PATH_STEP_BYTES +
  printer.tail.length;

/**
 * Writes the line of entry i and returns the offset after it. `before` is the entry whose line ends
 * at `start`, or -1. The upper part of its path and the note are mostly the same, and are copied in
 * one go.
 */
export function putReceiptLine(
  to: Uint8Array,
  view: DataView,
  start: number,
  printer: ReceiptPrinter,
  i: number,
  before: number,
): number {
  let at = putTextBytes(to, start, printer.head);
  at = putHashHex(view, at, printer.row.hashes, i * 32);
  at = putNumber(to, putTextBytes(to, at, bytesText), entryLength(printer.row, i));
  at = putNumber(to, putTextBytes(to, at, printer.middle), i);
  at = putTextBytes(to, at, printer.size);
  const { levels, tail } = printer;
  const pathLevelCount = levels.length - 1;
  const sameFrom =
    before < 0 ? pathLevelCount : Math.min(pathLevelCount, 32 - Math.clz32(i ^ before));
  const sameCount = stepCount(levels, i, sameFrom);
  at = putPath(view, at, levels, i, sameFrom);
  if (sameCount === 0) return putTextBytes(to, at, tail);
  if (to[at - 1] === QUOTE) to[at++] = COMMA;
  const same = sameCount * PATH_STEP_BYTES - 1 + tail.length;
  to.copyWithin(at, start - same, start);
  return at + same;
}

/** Counts the hashes in a leaf's audit path from `fromLevel` up. A level's last odd node has no sibling. */
function stepCount(levels: readonly Uint8Array[], leaf: number, fromLevel: number): number {
  let count = 0;
  for (let level = fromLevel; level < levels.length - 1; level++)
    if (((leaf >> level) ^ 1) * 32 < (levels[level] as Uint8Array).length) count++;
  return count;
}

/**
 * One receipt line for the entries at these indexes of a batch. The note signs the size and root of
 * `leafHashes` (64 hex digits each, concatenated), from which each entry's own receipt can be
 * derived. That takes 70 bytes per entry instead of 1,000.
 */
export function batchReceiptLine(
  config: Pick<MergeConfig, "origin" | "self">,
  row: ReceiptRow,
  indexes: readonly number[],
): Uint8Array {
  const bytes: number[] = [];
  for (let i = 0; i < receiptCount(row); i++) bytes.push(entryLength(row, i));
  const line = {
    receipts: 1,
    log: config.origin,
    storage: config.self,
    timeMs: row.timeMs,
    promiseMs: row.promiseMs,
    indexes,
    bytes,
    leafHashes: toHex(row.hashes),
    note: fromUtf8(row.note),
  };
  return utf8(`${JSON.stringify(line)}\n`);
}

/** Writes a leaf's audit path below `toLevel` as JSON strings, and returns the end offset. */
function putPath(
  to: DataView,
  start: number,
  levels: readonly Uint8Array[],
  leaf: number,
  toLevel: number,
): number {
  let at = start;
  for (let level = 0; level < toLevel; level++) {
    const nodes = levels[level] as Uint8Array;
    const sibling = ((leaf >> level) ^ 1) * 32;
    if (sibling >= nodes.length) continue;
    if (at > start) to.setUint8(at++, COMMA);
    to.setUint8(at++, QUOTE);
    at = putHashHex(to, at, nodes, sibling);
    to.setUint8(at++, QUOTE);
  }
  return at;
}

/** Levels of the batch's tree from the leaves to the root. */
function pathLevels(leaves: Uint8Array): Uint8Array[] {
  const levels: Uint8Array[] = [];
  let last: Uint8Array | null = null; // the root of the incomplete subtree at the right edge
  extendEdge(EMPTY_EDGE, leaves, (_, complete) => {
    levels.push(last === null ? complete.slice() : concatBytes(complete, last));
    const odd = complete.length % 64 === 0 ? null : complete.slice(complete.length - 32);
    last = odd === null || last === null ? (odd ?? last) : nodeHash(odd, last);
  });
  if (last !== null && levels.length > 0 && (levels[levels.length - 1] as Uint8Array).length > 32)
    levels.push(last);
  return levels;
}
