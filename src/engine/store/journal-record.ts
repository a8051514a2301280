/**
 * Journal records (docs/design/storage.md). A record is what one fsync makes durable. Each starts
 * at a multiple of 8 bytes, and integers are big-endian.
 *
 *   record: "CJRN" | flags u32 (1: whole) | sequence u64 | body length u32
 *           | CRC-32 of everything else, u32 | body
 *   body:   batches, each as its length u32 and its encoding (store/batch.ts)
 *
 * Sequence numbers increase by one across both files, from a random start. That distinguishes the
 * next record from leftovers of an earlier pass, and from client data crafted to look like a
 * record. A "whole" record holds all rows and starts a file. Hot path: one buffer per record.
 */
import { crc32 } from "node:zlib";
import { dataViewOf, sliceOrView, writeU32be, writeU64be } from "../base/bytes.ts";
import type { WriteBatch } from "../base/effects.ts";
import { decodeBatch } from "./batch.ts";

const MAGIC = 0x434a524e; // "CJRN"
const WHOLE = 1;
const HEADER_BYTES = 24;
const CRC_AT = 20;
const ALIGN_BYTES = 8;

export type JournalRecord = {
  readonly sequence: number;
  readonly isWhole: boolean;
  readonly batches: readonly WriteBatch[];
  /** The offset at which the next record begins. */
  readonly end: number;
};

export const recordBytes = (parts: readonly Uint8Array[]): number =>
  aligned(HEADER_BYTES + parts.reduce((sum, part) => sum + 4 + part.length, 0));

/** Encodes a journal record from `parts`, which are encoded batches. */
export function encodeRecord(
  sequence: number,
  isWhole: boolean,
  parts: readonly Uint8Array[],
): Uint8Array {
  const bytes = new Uint8Array(recordBytes(parts));
  let at = HEADER_BYTES;
  for (const part of parts) {
    writeU32be(bytes, at, part.length);
    bytes.set(part, at + 4);
    at += 4 + part.length;
  }
  writeU32be(bytes, 0, MAGIC);
  writeU32be(bytes, 4, isWhole ? WHOLE : 0);
  writeU64be(bytes, 8, sequence);
  writeU32be(bytes, 16, at - HEADER_BYTES);
  writeU32be(bytes, CRC_AT, crcOf(bytes, at - HEADER_BYTES));
  return bytes;
}

type FramedRecord = {
  readonly sequence: number;
  readonly isWhole: boolean;
  readonly body: Uint8Array;
};

/**
 * The record at `at`, or null if there is no complete one or its sequence number is not `wanted`.
 * Its batches are views.
 */
export function decodeRecord(bytes: Uint8Array, at: number, wanted?: number): JournalRecord | null {
  const head =
    wanted === undefined
      ? headAt(bytes, at, 0, Number.POSITIVE_INFINITY)
      : headAt(bytes, at, wanted, wanted + 1);
  if (head === null) return null;
  const { sequence, isWhole, body } = head;
  return {
    sequence,
    isWhole,
    batches: batchesIn(body),
    end: at + aligned(HEADER_BYTES + body.length),
  };
}

/**
 * Parses the record at `at`, if its sequence number is in `[from, to)`. The number is checked before
 * the CRC, because client data could look like a long record at every offset.
 */
function headAt(bytes: Uint8Array, at: number, from: number, to: number): FramedRecord | null {
  if (at + HEADER_BYTES > bytes.length) return null;
  const head = dataViewOf(bytes.subarray(at, at + HEADER_BYTES));
  if (head.getUint32(0) !== MAGIC || head.getUint32(4) > WHOLE) return null;
  const sequence = Number(head.getBigUint64(8));
  if (sequence < from || sequence >= to) return null;
  const length = head.getUint32(16);
  if (at + HEADER_BYTES + length > bytes.length) return null;
  const record = bytes.subarray(at, at + HEADER_BYTES + length);
  if (crcOf(record, length) !== head.getUint32(CRC_AT)) return null;
  return { sequence, isWhole: head.getUint32(4) === WHOLE, body: record.subarray(HEADER_BYTES) };
}

/**
 * How many later sequence numbers to look for: too few for a client to guess one, but enough that
 * some record after a damaged one is intact.
 */
const LATER_COUNT = 1_024;

/** Whether an intact record numbered `sequence` or slightly later exists anywhere after the offset `from`. */
export function hasLaterRecord(bytes: Uint8Array, from: number, sequence: number): boolean {
  for (let at = aligned(from); at + HEADER_BYTES <= bytes.length; at += ALIGN_BYTES) {
    if (bytes[at] !== MAGIC >>> 24) continue;
    if (headAt(bytes, at, sequence, sequence + LATER_COUNT) !== null) return true;
  }
  return false;
}

function batchesIn(body: Uint8Array): WriteBatch[] {
  const batches: WriteBatch[] = [];
  const view = dataViewOf(body);
  for (let at = 0; at < body.length;) {
    const length = view.getUint32(at);
    batches.push(decodeBatch(body.subarray(at + 4, at + 4 + length)).batch);
    at += 4 + length;
  }
  return batches;
}

const crcOf = (bytes: Uint8Array, length: number): number =>
  crc32(
    sliceOrView(bytes, HEADER_BYTES, HEADER_BYTES + length),
    crc32(sliceOrView(bytes, 0, CRC_AT)),
  );
const aligned = (bytes: number): number => Math.ceil(bytes / ALIGN_BYTES) * ALIGN_BYTES;
