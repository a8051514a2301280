/**
 * Prepares a batch for LMDB: it is encoded when requested and applied when its transaction runs.
 * LMDB's writer reads the bytes from another thread, so they are kept in one private buffer. Copied
 * rows stay in the chunk that delivered them, which nothing modifies. Hot path: one allocation per
 * batch, none per copied row.
 */
import { compareBytes } from "../../base/bytes.ts";
import type { CopiedRows, Op, WriteBatch } from "../../base/effects.ts";
import { CopiedRowCursor, checkBatch } from "../batch.ts";
import { STORED_HEADER_BYTES, writeStored } from "../value.ts";
import { BorrowedRow, type LmdbHandle } from "./read.ts";

/** What one commit does to one database, as the bytes that LMDB will read. */
export type EncodedOps = {
  readonly count: number;
  readonly bytes: number;
  readonly hasRange: boolean;
  readonly hasPut: boolean;
  /** Bytes of the longest value, in stored form. */
  longest(): number;
  /** The first key of copied rows, which are in key order. Null for other operations. */
  readonly copiedFrom: Uint8Array | null;
  /** The private buffer, which nothing reads after the commit. */
  readonly buffer?: Uint8Array;
  /** The deferred steps that copy a long batch's values. All must run before `apply`. */
  readonly copies: (() => void)[];
  /** Applies the operations within an LMDB transaction or write batch. A range delete needs a transaction. */
  apply(db: LmdbHandle, append: boolean, onErased: () => void): void;
};
export type DatabaseWrite = { readonly db: LmdbHandle; readonly encoded: EncodedOps };

/**
 * An operation in the buffer: its key, followed by its stored value or the end key of its range.
 */
type Encoded = {
  readonly op: Op["op"];
  readonly keyAt: number;
  readonly keyEnd: number;
  readonly end: number;
};

const APPEND = { append: true };
/**
 * Keys listed at a time for a range deletion. It bounds the list and the pages mapped for it, not
 * the range.
 */
const RANGE_KEYS_MAX = 512;

/** A large batch that the caller keeps unchanged (`isLent`) is copied in steps of about this size. */
const COPY_BYTES = 2 * 1_024 * 1_024;

/** The encoded operations for one database, in order. With `isLent`, the batch must not change until it is committed. */
export function encodeWrites(
  db: LmdbHandle,
  wroteAt: number,
  batch: WriteBatch = [],
  copied: CopiedRows = [],
  isLent = false,
): DatabaseWrite[] {
  checkBatch(batch);
  const parts: DatabaseWrite[] = [];
  if (copied.length > 0) parts.push({ db, encoded: encodeCopied(copied) });
  if (batch.length > 0) parts.push({ db, encoded: encodeOps(batch, wroteAt, isLent) });
  return parts;
}

/** Copies into a private buffer, so the caller may modify a batch that it has not lent. */
function encodeOps(batch: WriteBatch, wroteAt: number, isLent: boolean): EncodedOps {
  let bytes = 0;
  for (const op of batch)
    bytes +=
      op.key.length +
      (op.op === "put"
        ? STORED_HEADER_BYTES + op.value.length
        : op.op === "delRange"
          ? op.end.length
          : 0);
  const buffer = new Uint8Array(bytes);
  let at = 0;
  const copy = (part: Uint8Array): number => {
    buffer.set(part, at);
    at += part.length;
    return at;
  };
  const isInSteps = isLent && bytes > COPY_BYTES;
  let hasRange = false;
  let hasPut = false;
  const ops = batch.map((op): Encoded => {
    const keyAt = at;
    const keyEnd = copy(op.key);
    if (op.op === "put" && isInSteps) at += STORED_HEADER_BYTES + op.value.length;
    else if (op.op === "put") at = writeStored(buffer, at, op.key, op.value, op.wroteAt ?? wroteAt);
    else if (op.op === "delRange") copy(op.end);
    hasPut ||= op.op === "put";
    hasRange ||= op.op === "delRange";
    return { op: op.op, keyAt, keyEnd, end: at };
  });
  const copies: (() => void)[] = [];
  if (isInSteps)
    for (const some of Map.groupBy(batch.entries(), ([index]) =>
      Math.floor((ops[index] as Encoded).keyEnd / COPY_BYTES),
    ).values())
      copies.push(() => {
        for (const [index, op] of some)
          if (op.op === "put")
            writeStored(
              buffer,
              (ops[index] as Encoded).keyEnd,
              op.key,
              op.value,
              op.wroteAt ?? wroteAt,
            );
      });
  const apply = (db: LmdbHandle, _append: boolean, onErased: () => void): void => {
    const lent = new BorrowedRow(buffer);
    for (const { op, keyAt, keyEnd, end } of ops) {
      const row = lent.move(keyAt, keyEnd, keyEnd, end);
      if (op === "put") void db.put(row, row);
      else if (op === "del") void db.remove(row);
      else deleteRange(db, buffer.subarray(keyAt, keyEnd), buffer.subarray(keyEnd, end), onErased);
    }
  };
  const longest = (): number =>
    ops.reduce(
      (length, { op, keyEnd, end }) => (op === "put" ? Math.max(length, end - keyEnd) : length),
      0,
    );
  return {
    count: ops.length,
    bytes,
    hasRange,
    hasPut,
    longest,
    copiedFrom: null,
    buffer,
    copies,
    apply,
  };
}

/** Prepares a store sync's rows for LMDB, without copying them out of their chunks. */
function encodeCopied(copied: CopiedRows): EncodedOps {
  const cursors = (): CopiedRowCursor[] => copied.map((chunk) => new CopiedRowCursor(chunk, true));
  let [count, bytes] = [0, 0];
  let copiedFrom: Uint8Array | null = null;
  for (const rows of cursors()) {
    count += rows.count;
    bytes += rows.bytes.length;
    if (copiedFrom === null && rows.next()) copiedFrom = rows.bytes.slice(rows.keyAt, rows.keyEnd);
  }
  const longest = (): number => {
    let length = 0;
    for (const rows of cursors())
      while (rows.next()) length = Math.max(length, rows.storedEnd - rows.storedAt);
    return length;
  };
  const apply = (db: LmdbHandle, append: boolean): void => {
    for (const rows of cursors()) {
      const lent = new BorrowedRow(rows.bytes);
      while (rows.next()) {
        const row = lent.move(rows.keyAt, rows.keyEnd, rows.storedAt, rows.storedEnd);
        void db.put(row, row, append ? APPEND : undefined);
      }
    }
  };
  return {
    count,
    bytes,
    hasRange: false,
    hasPut: count > 0,
    longest,
    copiedFrom,
    copies: [],
    apply,
  };
}

/**
 * Whether copied rows come after the last existing row. LMDB can then append without searching and
 * fills its pages, so 1 KiB rows take a third less space. Called before the transaction, by the
 * database's only writer.
 */
export function canAppendRows(db: LmdbHandle, { copiedFrom: first }: EncodedOps): boolean {
  if (first === null) return false;
  const last = lastKeyIn(db);
  return last === undefined || compareBytes(last, first) < 0;
}

function deleteRange(db: LmdbHandle, from: Uint8Array, to: Uint8Array, onErased: () => void): void {
  if (to.length === 0 || compareBytes(from, to) >= 0) return;
  const start = from.length === 0 ? Uint8Array.of(0) : from;
  if (isWithin(db, start, to)) {
    db.clearSync(); // page by page instead of key by key: a store is emptied before a copy
    return;
  }
  for (let full = true; full;) {
    const keys = Array.from(db.getKeys({ start, end: to, limit: RANGE_KEYS_MAX }));
    for (const key of keys) {
      void db.remove(key);
      onErased();
    }
    full = keys.length === RANGE_KEYS_MAX;
  }
}

/** Whether a range holds every row that there is. */
function isWithin(db: LmdbHandle, from: Uint8Array, to: Uint8Array): boolean {
  const [first] = db.getKeys({ start: Uint8Array.of(0), end: undefined, limit: 1 });
  const last = lastKeyIn(db);
  return (
    first !== undefined &&
    last !== undefined &&
    compareBytes(from, first) <= 0 &&
    compareBytes(last, to) < 0
  );
}

function lastKeyIn(db: LmdbHandle): Uint8Array | undefined {
  const [last] = db.getKeys({
    start: undefined,
    end: Uint8Array.of(0),
    reverse: true,
    inclusiveEnd: true,
    limit: 1,
  });
  return last;
}
