/**
 * The encoded batch: the value that Paxos decides, sync transfers and the history stores
 * (docs/design/storage.md). Integers are big-endian.
 *
 *   batch: "CBAT" | format u8 = 1 | flags u8 (1: prev follows) | prev 32 bytes | op count u32
 *          | ops | CRC-32 of all preceding bytes, u32
 *   op:    tag u8, key length u16, key, and then by tag:
 *          1 put: value length u32, value
 *          2 del: nothing
 *          3 delRange: end length u16, end
 *          4 put of a copied row: version that wrote it u64, then as put
 *          5 the same in stored form: length u32, then as in `store/value.ts`
 *
 * Each batch has one encoding, and only copies contain operation 5 (`store/row-block.ts`). `prev`
 * is the SHA-256 of the previous encoded batch, which makes the history a hash chain. A decoder
 * checks each length against its limit and the remaining input before it allocates.
 */
import { crc32 } from "node:zlib";
import {
  readU32be,
  readU64be,
  sliceOrView,
  writeU16be,
  writeU32be,
  writeU64be,
} from "../base/bytes.ts";
import type { CopiedRows, Op, WriteBatch } from "../base/effects.ts";
import { EngineError } from "../base/errors.ts";
import { HASH_BYTES, type Hash } from "../base/ids.ts";
import { invariant, unreachable } from "../base/invariant.ts";
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from "./limits.ts";
import { isValidStored, STORED_HEADER_BYTES, wroteAtOf } from "./value.ts";

/** The size limit of one proposal: a batch travels in one frame of at most 16 MiB. */
export const STORE_BATCH_BYTES_MAX = 8 * 1_024 * 1_024;
export const BATCH_OPS_MAX = 65_536;

export type DecodedBatch = { readonly batch: WriteBatch; readonly prev: Hash | null };

const MAGIC = 0x43424154; // "CBAT"
const FORMAT = 1;
const HAS_PREV = 1;
const PUT = 1;
const DEL = 2;
const DEL_RANGE = 3;
const PUT_AT = 4;
export const PUT_STORED = 5;
const VERSION_BYTES = 8;
export const BATCH_HEADER_BYTES = 10; // magic, format, flags, op count
const OP_BYTES_MIN = 3;
const CRC_BYTES = 4;

/**
 * Checks the store's size limits, which our own cores must keep. This is the only place that checks
 * them.
 */
export function checkBatch(batch: WriteBatch): void {
  for (const op of batch) {
    const keyBytes = op.key.length;
    // Messages with numbers are built only on failure: building one per row cost 1% of a put.
    if (op.op === "delRange")
      invariant(
        keyBytes <= KEY_BYTES_MAX && op.end.length <= KEY_BYTES_MAX,
        `bounds of at most ${KEY_BYTES_MAX} bytes`,
      );
    else if (keyBytes < 1 || keyBytes > KEY_BYTES_MAX)
      invariant(false, `a key of 1 to ${KEY_BYTES_MAX} bytes, not ${keyBytes}`);
    else if (op.op === "put" && op.value.length > VALUE_BYTES_MAX)
      invariant(false, `a value of at most ${VALUE_BYTES_MAX} bytes, not ${op.value.length}`);
  }
}

/** The encoded size of a batch, so that a proposer can stop packing before it encodes. */
export function encodedBatchBytes(batch: WriteBatch, prev: Hash | null): number {
  let total = BATCH_HEADER_BYTES + (prev === null ? 0 : HASH_BYTES) + CRC_BYTES;
  for (const op of batch) total += encodedOpBytes(op);
  return total;
}

export function encodedOpBytes(op: Op): number {
  if (op.op === "put")
    return (
      OP_BYTES_MIN +
      op.key.length +
      (op.wroteAt === undefined ? 0 : VERSION_BYTES) +
      4 +
      op.value.length
    );
  return OP_BYTES_MIN + op.key.length + (op.op === "delRange" ? 2 + op.end.length : 0);
}

export function encodeBatch(batch: WriteBatch, prev: Hash | null): Uint8Array {
  checkBatch(batch);
  invariant(prev === null || prev.length === HASH_BYTES, "prev is a SHA-256");
  const bytes = new Uint8Array(encodedBatchBytes(batch, prev));
  invariant(
    bytes.length <= STORE_BATCH_BYTES_MAX && batch.length <= BATCH_OPS_MAX,
    "a batch within its limits",
  );
  writeU32be(bytes, 0, MAGIC);
  bytes[4] = FORMAT;
  bytes[5] = prev === null ? 0 : HAS_PREV;
  let at = 6;
  if (prev !== null) {
    bytes.set(prev, at);
    at += HASH_BYTES;
  }
  writeU32be(bytes, at, batch.length);
  at += 4;
  for (const op of batch) at = writeOp(bytes, at, op);
  writeU32be(bytes, at, crc32(sliceOrView(bytes, 0, at)));
  return bytes;
}

/**
 * Adds the header (without `prev`) and CRC to the operations in `[BATCH_HEADER_BYTES, end)`, and
 * returns a copy.
 */
export function finishBatch(bytes: Uint8Array, end: number, count: number): Uint8Array {
  writeU32be(bytes, 0, MAGIC);
  bytes[4] = FORMAT;
  bytes[5] = 0;
  writeU32be(bytes, 6, count);
  writeU32be(bytes, end, crc32(bytes.subarray(0, end)));
  return bytes.slice(0, end + CRC_BYTES);
}

/** The number of operations that an encoded batch announces. Nothing is checked. */
export const opCountIn = (bytes: Uint8Array): number =>
  readU32be(bytes, bytes[5] === HAS_PREV ? 6 + HASH_BYTES : 6);

/** Decodes a batch, whose keys and values are views of `bytes`. Throws FRAME_CORRUPT. */
export function decodeBatch(bytes: Uint8Array): DecodedBatch {
  const { from, prev, count } = openBatch(bytes);
  const batch: Op[] = [];
  for (let i = 0; i < count; i++) batch.push(readOp(from));
  if (from.left() > 0) throw wrong(`${from.left()} bytes too many`);
  return { batch, prev };
}

/** Decodes the chunks of a store sync into put operations. */
export const copiedOps = (copied: CopiedRows): WriteBatch =>
  copied.flatMap((bytes) => decodeBatch(bytes).batch);

/**
 * Iterates in place over an encoded batch that holds only rows in stored form (operation 5),
 * without an object per row. Throws FRAME_CORRUPT. The CRC is checked unless `isProved`; the rows'
 * checksums are not.
 */
export class CopiedRowCursor {
  readonly bytes: Uint8Array;
  readonly count: number;
  /** The row under the cursor: its key is `[keyAt, keyEnd)`, its stored value `[storedAt, storedEnd)`. */
  keyAt = 0;
  keyEnd = 0;
  storedAt = 0;
  storedEnd = 0;
  private readonly from: Cursor;
  private readCount = 0;
  constructor(bytes: Uint8Array, isProved: boolean) {
    const { from, prev, count } = openBatch(bytes, isProved);
    if (prev !== null) throw wrong("copied rows follow no batch");
    this.bytes = bytes;
    this.count = count;
    this.from = from;
  }

  /** Advances to the next row, and returns false at the end. */
  next(): boolean {
    const { from } = this;
    if (this.readCount++ >= this.count) {
      if (from.left() > 0) throw wrong(`${from.left()} bytes too many`);
      return false;
    }
    const tag = from.u8("tag");
    if (tag !== PUT_STORED) throw wrong(`operation ${tag} among copied rows`);
    const keyLength = from.length(2, 1, KEY_BYTES_MAX, "key");
    this.keyAt = from.skip(keyLength, "key");
    this.keyEnd = this.keyAt + keyLength;
    const storedLength = from.storedLength();
    this.storedAt = from.skip(storedLength, "stored value");
    this.storedEnd = this.storedAt + storedLength;
    return true;
  }
}

/** Parses and checks the header. */
function openBatch(
  bytes: Uint8Array,
  isProved = false,
): { readonly from: Cursor; readonly prev: Hash | null; readonly count: number } {
  if (bytes.length > STORE_BATCH_BYTES_MAX)
    throw wrong(`${bytes.length} bytes, at most ${STORE_BATCH_BYTES_MAX}`);
  if (bytes.length < BATCH_HEADER_BYTES + CRC_BYTES)
    throw wrong(`${bytes.length} bytes, at least ${BATCH_HEADER_BYTES + CRC_BYTES}`);
  const body = bytes.length - CRC_BYTES;
  if (readU32be(bytes, 0) !== MAGIC) throw wrong("does not start with CBAT");
  if (bytes[4] !== FORMAT) throw wrong(`format ${bytes[4]}, this build knows ${FORMAT}`);
  const kept = readU32be(bytes, body);
  const computed = isProved ? kept : crc32(sliceOrView(bytes, 0, body));
  if (kept !== computed)
    throw wrong(`CRC-32 ${kept.toString(16)} kept, ${computed.toString(16)} computed`);
  const flags = bytes[5] as number;
  if (flags > HAS_PREV) throw wrong(`flags ${flags}`);
  const from = new Cursor(bytes, 6, body);
  const prev = flags === HAS_PREV ? from.take(HASH_BYTES, "prev") : null;
  const count = from.u32("op count");
  if (count > BATCH_OPS_MAX || count * OP_BYTES_MIN > from.left())
    throw wrong(`${count} operations announced in ${from.left()} bytes`);
  return { from, prev, count };
}

function writeOp(bytes: Uint8Array, start: number, op: Op): number {
  let at = start;
  bytes[at] = tagOf(op);
  writeU16be(bytes, at + 1, op.key.length);
  bytes.set(op.key, at + 3);
  at += OP_BYTES_MIN + op.key.length;
  switch (op.op) {
    case "put":
      if (op.wroteAt !== undefined) {
        writeU64be(bytes, at, op.wroteAt);
        at += VERSION_BYTES;
      }
      writeU32be(bytes, at, op.value.length);
      bytes.set(op.value, at + 4);
      return at + 4 + op.value.length;
    case "del":
      return at;
    case "delRange":
      writeU16be(bytes, at, op.end.length);
      bytes.set(op.end, at + 2);
      return at + 2 + op.end.length;
    default:
      return unreachable(op);
  }
}

function tagOf(op: Op): number {
  if (op.op === "put") return op.wroteAt === undefined ? PUT : PUT_AT;
  return op.op === "del" ? DEL : DEL_RANGE;
}

function readOp(from: Cursor): Op {
  const tag = from.u8("tag");
  if (tag < PUT || tag > PUT_STORED) throw wrong(`operation ${tag} is unknown`);
  const key = from.take(from.length(2, tag === DEL_RANGE ? 0 : 1, KEY_BYTES_MAX, "key"), "key");
  if (tag === PUT_STORED) return readStored(from, key);
  if (tag === PUT) return { op: "put", key, value: readValue(from) };
  if (tag === PUT_AT)
    return { op: "put", key, wroteAt: from.u53("version"), value: readValue(from) };
  if (tag === DEL) return { op: "del", key };
  return { op: "delRange", key, end: from.take(from.length(2, 0, KEY_BYTES_MAX, "end"), "end") };
}

const readValue = (from: Cursor): Uint8Array =>
  from.take(from.length(4, 0, VALUE_BYTES_MAX, "value"), "value");

/** Reads a row in stored form and verifies its checksum. */
function readStored(from: Cursor, key: Uint8Array): Op {
  const stored = from.view(from.storedLength(), "stored value");
  const value = stored.subarray(STORED_HEADER_BYTES);
  const wroteAt = wroteAtOf(stored);
  if (!isValidStored(key, value, stored, 0) || !Number.isSafeInteger(wroteAt))
    throw wrong(`key ${key.toHex()}: not what a store holds under it`);
  return { op: "put", key, value, wroteAt };
}

/** A reader over an encoded batch. It reads numbers in place, since creating small views would dominate the cost. */
class Cursor {
  private readonly bytes: Uint8Array;
  private at: number;
  private readonly end: number;
  constructor(bytes: Uint8Array, at: number, end: number) {
    this.bytes = bytes;
    this.at = at;
    this.end = end;
  }
  left(): number {
    return this.end - this.at;
  }
  /** Skips `length` bytes and returns their offset. */
  skip(length: number, what: string): number {
    if (length > this.left())
      throw wrong(`${what}: ${length} bytes announced, ${this.left()} left`);
    this.at += length;
    return this.at - length;
  }
  /** Read-only bytes: a view if they are many, otherwise a copy. */
  take(length: number, what: string): Uint8Array {
    const at = this.skip(length, what);
    return sliceOrView(this.bytes, at, at + length);
  }
  view(length: number, what: string): Uint8Array {
    const at = this.skip(length, what);
    return this.bytes.subarray(at, at + length);
  }
  u8(what: string): number {
    return this.bytes[this.skip(1, what)] as number;
  }
  u32(what: string): number {
    return readU32be(this.bytes, this.skip(4, what));
  }
  u53(what: string): number {
    const value = readU64be(this.bytes, this.skip(8, what));
    if (value === null) throw wrong(`${what}: a number above 2^53 - 1`);
    return value;
  }
  storedLength(): number {
    return this.length(
      4,
      STORED_HEADER_BYTES,
      STORED_HEADER_BYTES + VALUE_BYTES_MAX,
      "stored value",
    );
  }
  /** A length field of 2 or 4 bytes, within its bounds. */
  length(width: 2 | 4, min: number, max: number, what: string): number {
    const at = this.skip(width, what);
    const length =
      width === 2
        ? ((this.bytes[at] as number) << 8) | (this.bytes[at + 1] as number)
        : readU32be(this.bytes, at);
    if (length < min || length > max)
      throw wrong(`${what}: ${length} bytes, expected ${min} to ${max}`);
    return length;
  }
}

const wrong = (what: string): EngineError => new EngineError("FRAME_CORRUPT", `batch: ${what}`);
