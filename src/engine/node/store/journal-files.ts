/**
 * Reads a journal's two files (`journal.ts`) as a start does. The result is the rows as of the
 * newest complete record, or the file that is missing acknowledged records. Never writes.
 */
import { existsSync, readFileSync } from "node:fs";
import type { Op, WriteBatch } from "../../base/effects.ts";
import { EngineError } from "../../base/errors.ts";
import { decodeRecord, hasLaterRecord, type JournalRecord } from "../../store/journal-record.ts";
import { applyBatch } from "../../store/memory.ts";
import { errnoOf } from "../../store/os/file-system.ts";
import { type ByteTree, emptyTree, treeBytes } from "../../store/tree.ts";

/** The journal may switch files once it is this long and at least twice the size of its rows. */
export const SEGMENT_BYTES = 4 * 1_024 * 1_024;
export const mayRotateJournal = (end: number, rows: () => ByteTree): boolean =>
  end >= SEGMENT_BYTES && end >= 2 * treeBytes(rows());
/** The file length at which the journal rotates however many rows must be copied. */
export const OVERDUE_BYTES = 2 * SEGMENT_BYTES;
/** Journal files grow in steps of this size, so that most flushes need not write file metadata. */
export const GROW_BYTES = 1_024 * 1_024;

export const journalExists = (path: string): boolean =>
  existsSync(`${path}.0`) || existsSync(`${path}.1`);

export type RecoveredJournal = {
  readonly current: 0 | 1;
  readonly root: ByteTree;
  readonly sequence: number;
  readonly end: number;
  readonly last: Uint8Array;
};

/** Replays a journal's files. Throws STORE_CORRUPT or STORE_TRUNCATED. */
export function recoverJournal(path: string): RecoveredJournal {
  const files = ([0, 1] as const).map((number) => {
    const bytes = readOr(`${path}.${number}`);
    return { number, bytes, first: beginning(bytes) };
  });
  const [newer, older] = files.toSorted(
    (a, b) => (b.first?.sequence ?? 0) - (a.first?.sequence ?? 0),
  ) as [(typeof files)[0], (typeof files)[0]];
  if (newer.first === null)
    throw new EngineError(
      "STORE_CORRUPT",
      `${path}: ${journalExists(path) ? "neither file begins with a whole record" : `neither ${path}.0 nor ${path}.1 is there`}`,
    );
  let root: ByteTree = emptyTree;
  let sequence = newer.first.sequence;
  let end = 0;
  const ends: number[] = [];
  let isLeft = false;
  for (
    let next: JournalRecord | null = newer.first;
    next !== null;
    next = decodeRecord(newer.bytes, end, sequence + 1)
  ) {
    for (const batch of next.batches) root = applyBatch(root, copied(batch), 0);
    ({ sequence, end } = next);
    ends.push(end);
    isLeft = !next.isWhole && next.batches.length === 0;
  }
  mustHaveGrown(`${path}.${newer.number}`, newer.bytes.length, ends);
  // only the last record can be torn, since nothing is written after it
  if (hasLaterRecord(newer.bytes, end, sequence + 1))
    throw new EngineError(
      "STORE_CORRUPT",
      `${path}.${newer.number}: record ${sequence + 1} at ${end} is damaged`,
    );
  if (older.first === null && hasLaterRecord(older.bytes, 0, sequence + 1))
    throw new EngineError("STORE_CORRUPT", `${path}.${older.number}: its first record is damaged`);
  if (older.first === null && mayRotateJournal(end, () => root))
    mustBeLeftWhole(`${path}.${older.number}`, older.bytes.length, newer.first);
  if (isLeft)
    throw new EngineError(
      "STORE_TRUNCATED",
      `${path}.${older.number} has only ${older.bytes.length} bytes, although writing had moved to it from ${path}.${newer.number}`,
    );
  return {
    current: newer.number,
    root,
    sequence,
    end,
    last: newer.bytes.subarray(ends.at(-2) ?? 0, end),
  };
}

/** Why the records in `[0, end)` of a file cannot be read back, or null if they can. */
export function journalFaultBefore(path: string, end: number): string | null {
  const bytes = readOr(path);
  for (let at = 0; at < end;) {
    const record = decodeRecord(bytes, at);
    if (record === null) return `${path}: the record at ${at} is damaged`;
    at = record.end;
  }
  return null;
}

/**
 * Throws STORE_TRUNCATED if a journal file was cut short. Files grow durably in whole steps before they
 * are written, so only the journal's very first record may end beyond the last whole step.
 */
function mustHaveGrown(path: string, bytes: number, ends: readonly number[]): void {
  const grown = bytes - (bytes % GROW_BYTES);
  const beyond = ends.filter((end) => end > grown).length;
  if (beyond > (grown === 0 ? 1 : 0))
    throw new EngineError(
      "STORE_TRUNCATED",
      `${path}: ${bytes} bytes, and it was ${grown + GROW_BYTES} at least when the last of ${ends.length} records was written`,
    );
}

/**
 * Throws STORE_TRUNCATED if the journal's other file is too short to be a torn rotation, and so may
 * have lost acknowledged records. Once the journal has rotated, both files are long and never shrink.
 * Gap: after a kill during the first rotation, before `leave`, a lost file looks like an unused one.
 */
function mustBeLeftWhole(path: string, bytes: number, first: JournalRecord): void {
  if (first.batches.length > 0 && bytes < SEGMENT_BYTES)
    throw new EngineError(
      "STORE_TRUNCATED",
      `${path}: ${bytes} bytes, and it was ${SEGMENT_BYTES} at least when the other file took over`,
    );
}

function beginning(bytes: Uint8Array): JournalRecord | null {
  const first = decodeRecord(bytes, 0);
  return first?.isWhole === true ? first : null;
}

/** Copies the keys, because rows outlive the buffer that they were read from. */
const copied = (batch: WriteBatch): WriteBatch =>
  batch.map((op): Op => (op.op === "put" ? { ...op, key: op.key.slice() } : op));

function readOr(path: string): Uint8Array {
  try {
    return new Uint8Array(readFileSync(path));
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return new Uint8Array(0);
    throw error;
  }
}
