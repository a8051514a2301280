/**
 * The parts of a completed upload. Their list can exceed a megabyte, so it stays encoded: one walk
 * over its bytes finds where each part is, and a part is decoded only when it is asked for.
 */
import { joinBytes, readU32be, readU64be, writeU32be } from "../../base/bytes.ts";
import { EngineError } from "../../base/errors.ts";
import { binarySearch } from "../../base/search.ts";
import { type Field, struct, WireReader, WireWriter } from "../../wire/codec.ts";
import { record } from "../../wire/record.ts";
import { type ChunkId, PART_COUNT_MAX, partFields, type S3Part } from "./schema.ts";

const COUNT_BYTES = 4;
const SIZE_AT = 4;
const ETAG_AT = 12;
const CHUNK_ID_BYTES = 16;
const partField = struct(partFields);

/** Returns the offset of the chunk flag in the encoded part that begins at `at`. */
function chunkFlagAt(raw: Uint8Array, at: number): number {
  const flagAt = afterText(raw, at + ETAG_AT);
  return raw[flagAt] === 0 ? flagAt + 1 : afterText(raw, afterText(raw, flagAt + 1));
}

const afterText = (raw: Uint8Array, at: number): number => at + 4 + readU32be(raw, at);

function endOfPart(raw: Uint8Array, at: number): number {
  const flagAt = chunkFlagAt(raw, at);
  return flagAt + 1 + (raw[flagAt] === 0 ? 0 : CHUNK_ID_BYTES);
}

export function encodePart(part: S3Part): Uint8Array {
  const to = new WireWriter();
  partField.write(to, part);
  return to.done();
}

/** Extracts a part's manifest entry from its row, where it follows the format byte. */
export const encodedPartIn = (row: Uint8Array): Uint8Array => row.slice(1, endOfPart(row, 1));

/** Reads a part's size from its row, far quicker than decoding the row. */
export function partSizeIn(row: Uint8Array): number {
  const size = readU64be(row, 1 + SIZE_AT);
  if (size === null) throw new EngineError("STORE_CORRUPT", "the size of a part is too large");
  return size;
}

export class PartList implements Iterable<S3Part> {
  readonly encoded: Uint8Array;
  readonly length: number;
  /** The offset of each part's entry in `encoded`, followed by the offset of the end. */
  private readonly offsets: Uint32Array;
  /** The offset of each part's data in the object, followed by the object's size. */
  private readonly starts: Float64Array;

  /** Indexes an encoded list, and ignores any trailing bytes. Throws FRAME_CORRUPT. */
  constructor(raw: Uint8Array) {
    const length = new WireReader(raw).u32("parts");
    if (length > PART_COUNT_MAX)
      throw new EngineError("FRAME_CORRUPT", `parts: ${length} items, at most ${PART_COUNT_MAX}`);
    this.length = length;
    this.offsets = new Uint32Array(length + 1).fill(COUNT_BYTES);
    this.starts = new Float64Array(length + 1);
    let at = COUNT_BYTES;
    for (let index = 0; index < length; index++) {
      const size = readU64be(raw, at + SIZE_AT);
      at = endOfPart(raw, at);
      if (size === null || !(at <= raw.length))
        throw new EngineError("FRAME_CORRUPT", `parts: item ${index} is cut short or too large`);
      this.offsets[index + 1] = at;
      this.starts[index + 1] = this.startOf(index) + size;
    }
    this.encoded = raw.subarray(0, at);
  }

  static of(parts: readonly S3Part[]): PartList {
    return PartList.joined(parts.map(encodePart));
  }

  static joined(encodedParts: readonly Uint8Array[], count = encodedParts.length): PartList {
    const raw = joinBytes([new Uint8Array(COUNT_BYTES), ...encodedParts]);
    writeU32be(raw, 0, count);
    return new PartList(raw);
  }

  /** The total size of the parts' data. */
  get size(): number {
    return this.startOf(this.length);
  }

  /** Where the part's data begins in the object. */
  startOf(index: number): number {
    return this.starts[index] ?? this.size;
  }

  at(index: number): S3Part | undefined {
    if (index >= this.length) return undefined;
    return partField.read(new WireReader(this.encoded, this.offsetOf(index)), "part");
  }

  chunkAt(index: number): ChunkId | null {
    const at = chunkFlagAt(this.encoded, this.offsetOf(index)) + 1;
    return this.encoded[at - 1] === 0 ? null : this.encoded.slice(at, at + CHUNK_ID_BYTES).toHex();
  }

  /** Whether the part at `index` is the one that this row stores. */
  isInRow(index: number, row: Uint8Array): boolean {
    if (index >= this.length) return false;
    const { encoded } = this;
    const from = this.offsetOf(index);
    for (let at = from, to = this.offsetOf(index + 1); at < to; at++)
      if (encoded[at] !== row[1 + at - from]) return false;
    return true;
  }

  /** The index of the part that holds this byte of the object, or `length` if none does. */
  indexOfByte(position: number): number {
    return binarySearch(0, this.length, (index) => this.startOf(index + 1) > position);
  }

  /** The index of the first part whose number is greater, or `length` if none is. */
  indexAfter(number: number): number {
    return binarySearch(
      0,
      this.length,
      (index) => readU32be(this.encoded, this.offsetOf(index)) > number,
    );
  }

  slice(from: number, to: number): PartList {
    const end = Math.min(to, this.length);
    const raw = this.encoded.subarray(this.offsetOf(from), this.offsetOf(end));
    return PartList.joined([raw], end - from);
  }

  *[Symbol.iterator](): Generator<S3Part> {
    for (let index = 0; index < this.length; index++) yield this.at(index) as S3Part;
  }

  private offsetOf(index: number): number {
    return this.offsets[index] ?? this.encoded.length;
  }
}

export const partList: Field<PartList> = {
  write: (to, list) => to.raw(list.encoded),
  read(from, what) {
    const list = new PartList(from.rest());
    from.take(list.encoded.length, what);
    return list;
  },
};

export const manifestRow = record("manifest", { parts: partList });
