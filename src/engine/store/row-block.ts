/**
 * A block of consecutive rows in one reusable buffer, for sending or digesting a whole store
 * without an object per row. Rows are laid out as operation 5 of an encoded batch, so a block is a
 * chunk except for its last four bytes. Refilling a block overwrites its contents. Hot path.
 */
import { compareBytes, equalBytes, readU32be, writeU32be } from "../base/bytes.ts";
import { BATCH_HEADER_BYTES, finishBatch, PUT_STORED } from "./batch.ts";
import { checkStored, isValidStored, STORED_HEADER_BYTES } from "./value.ts";

/** Limits on a block of rows: its bytes (unless it has one row), its row count, and an exclusive end key. */
export type BlockLimits = {
  readonly bytes: number;
  readonly keys: number;
  readonly to?: Uint8Array | undefined;
};
/** Called for each row in the block. Only the key is a copy that the callee may keep. */
export type OnRow = (key: Uint8Array, bytes: Uint8Array, storedAt: number) => void;

/** The offset of a row's key, after its tag and its key length. */
const ROW_KEY_AT = 3;
const LENGTH_BYTES = 4;
const FIRST_BYTES = 65_536;

export class RowBlock {
  count = 0;
  bytes = new Uint8Array(FIRST_BYTES);
  private used = BATCH_HEADER_BYTES;
  private limits: BlockLimits = { bytes: 0, keys: 0 };
  /** Offset of the row being added. */
  private rowAt = 0;
  /** The key of the first row that did not fit. Nothing is added after it. */
  refused: Uint8Array | null = null;

  clear(limits: BlockLimits): void {
    this.limits = limits;
    this.count = 0;
    this.used = BATCH_HEADER_BYTES;
    this.refused = null;
  }

  /** Begins a row with the key in `source[from, to)`. Its value must be added next. */
  addKey(source: Uint8Array, from: number, to: number): void {
    const length = to - from;
    this.rowAt = this.used;
    this.ensureCapacity(ROW_KEY_AT + length + LENGTH_BYTES);
    const { bytes, rowAt } = this;
    bytes[rowAt] = PUT_STORED;
    bytes[rowAt + 1] = length >> 8;
    bytes[rowAt + 2] = length;
    for (let i = 0; i < length; i++) bytes[rowAt + ROW_KEY_AT + i] = source[from + i] as number;
    this.used = rowAt + ROW_KEY_AT + length;
  }

  /**
   * Reserves `length` bytes for the stored value, and returns the offset in `bytes` where the
   * caller writes it. Null if it does not fit.
   */
  addValue(length: number): number | null {
    const end = this.used + LENGTH_BYTES + length;
    const { bytes, keys, to } = this.limits;
    const isFull = this.count > 0 && (this.count === keys || end - BATCH_HEADER_BYTES > bytes);
    if (
      isFull ||
      (to !== undefined &&
        compareBytes(this.bytes.subarray(this.rowAt + ROW_KEY_AT, this.used), to) >= 0)
    ) {
      this.refused = this.bytes.slice(this.rowAt + ROW_KEY_AT, this.used);
      this.used = this.rowAt;
      return null;
    }
    this.ensureCapacity(LENGTH_BYTES + length);
    writeU32be(this.bytes, this.used, length);
    this.used = end;
    this.count++;
    return end - length;
  }

  /** Adds rows until one does not fit. */
  addRows(rows: Iterable<readonly [Uint8Array, Uint8Array]>): void {
    for (const [key, stored] of rows) {
      this.addKey(key, 0, key.length);
      const at = this.addValue(stored.length);
      if (at === null) return;
      this.bytes.set(stored, at);
    }
  }

  /** Throws STORE_CORRUPT, naming store and key, at the first row that is not what was written under its key. */
  check(store: string, onRow: OnRow): void {
    const { bytes, used } = this;
    for (let at = BATCH_HEADER_BYTES; at < used;) {
      const keyEnd =
        at + ROW_KEY_AT + (((bytes[at + 1] as number) << 8) | (bytes[at + 2] as number));
      const key = bytes.slice(at + ROW_KEY_AT, keyEnd);
      const storedAt = keyEnd + LENGTH_BYTES;
      const end = storedAt + readU32be(bytes, keyEnd);
      if (
        end - storedAt < STORED_HEADER_BYTES ||
        !isValidStored(key, bytes.subarray(storedAt + STORED_HEADER_BYTES, end), bytes, storedAt)
      )
        checkStored(store, key, bytes.subarray(storedAt, end)); // throws with the details
      onRow(key, bytes, storedAt);
      at = end;
    }
  }

  /** Whether both hold the same rows, byte for byte. */
  equals(other: RowBlock): boolean {
    return equalBytes(
      this.bytes.subarray(BATCH_HEADER_BYTES, this.used),
      other.bytes.subarray(BATCH_HEADER_BYTES, other.used),
    );
  }

  /** Returns a copy of the rows as an encoded batch. */
  encode(): Uint8Array {
    this.ensureCapacity(LENGTH_BYTES);
    return finishBatch(this.bytes, this.used, this.count);
  }

  private ensureCapacity(length: number): void {
    const needed = this.used + length;
    if (needed <= this.bytes.length) return;
    const grown = new Uint8Array(Math.max(needed, this.bytes.length * 2));
    grown.set(this.bytes.subarray(0, this.used));
    this.bytes = grown;
  }
}
